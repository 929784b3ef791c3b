//! Exports and imports each key's highest `--supersede` build, which is stored in the key's row.

use super::ops::new_version;
use super::plan::Plan;
use super::{Postgres, layout, sql};
use crate::claim::{ClaimId, HighestBuild};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::bulk::BulkValues;
use crate::store::records::OwnBuilds;
use crate::store::transfer::is_higher;

impl OwnBuilds for Postgres {
    fn keys_with_builds(&mut self, deadline: BootInstant) -> StoreResult<Vec<Key>> {
        let statement = format!(
            r#"SELECT encode(key, 'base64') FROM {}.rlock_keys WHERE position('"highest":{{' IN value) > 0"#,
            self.schema()
        );
        self.read_keys(&statement, deadline)
    }

    fn builds(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Option<String>>> {
        let highest = |snapshot: layout::Snapshot| snapshot.header.memory.highest.map(|highest| highest.metadata);
        Ok(self.snapshots(keys, 0, deadline)?.into_iter().map(|snapshot| snapshot.map(highest)).collect())
    }

    fn merge_build(&mut self, key: &Key, metadata: &str, deadline: BootInstant) -> StoreResult<()> {
        loop {
            let snapshot = self.prepared_snapshot(key, None, 0, deadline)?;
            let mut header = snapshot.header.clone();
            let stored =
                header.memory.highest.replace(HighestBuild { metadata: metadata.into(), at_ms: snapshot.now_ms() });
            if !is_higher(metadata, stored.map(|stored| stored.metadata).as_deref()) {
                return Ok(());
            }
            let plan = Plan::of_header(&snapshot, header, new_version()?);
            let commit = sql::commit(self.schema(), key, &plan, ClaimId::from_bits(0), &[], layout::NUMBER_LIMIT);
            let is_stored = self.client.write(&commit, deadline)?.len() == 2;
            if is_stored {
                return Ok(());
            }
        }
    }
}
