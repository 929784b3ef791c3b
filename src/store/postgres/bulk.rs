//! Reads the rows of many keys in one request.

use super::inspect::add;
use super::layout::Snapshot;
use super::records::{LAST, record};
use super::{Postgres, sql};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::bulk::BulkValues;
use crate::store::records::{Leaves, MOST_TOGETHER, RecordName};

impl Postgres {
    /// Reads the rows of each key, with up to `waiter_limit` waiters.
    pub(super) fn snapshots(
        &mut self,
        keys: &[Key],
        waiter_limit: usize,
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Snapshot>> {
        let queries: Vec<_> = keys.iter().map(|key| self.snapshot_query(key, None, waiter_limit)).collect();
        self.read_snapshots(&queries, deadline)
    }

    /// Runs `queries`, each of which yields a snapshot.
    pub(super) fn read_snapshots(
        &mut self,
        queries: &[String],
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Snapshot>> {
        let rows = self.client.read(&queries.join("; "), deadline)?;
        let decode = |rows: &[_]| {
            let mut snapshot = Snapshot::default();
            rows.iter().try_for_each(|row| add(&mut snapshot, row))?;
            Some(snapshot)
        };
        let snapshots: Option<Vec<_>> = rows.chunk_by(|_, row| row.text(0) != "clock").map(decode).collect();
        // One damaged row discards every snapshot: it may sort before the row that starts its key's
        // group, so its key is unknown.
        let mut snapshots = snapshots.into_iter().flatten();
        Ok(queries.iter().map(|_| snapshots.next()).collect())
    }

    pub(super) fn records_by_prefix(
        &mut self,
        starts: &[RecordName],
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Leaves>> {
        let statement = format!(
            "SELECT version, created, encode(value, 'base64'), name, nth - 1 \
             FROM unnest({}) WITH ORDINALITY wanted (start, nth), LATERAL ( \
               SELECT * FROM {}.rlock_records WHERE name BETWEEN start AND start || '{LAST}' \
               ORDER BY name LIMIT {MOST_TOGETHER} \
             ) found",
            sql::array("text", starts),
            self.schema()
        );
        let mut found: Vec<_> = starts.iter().map(|_| Leaves::new()).collect();
        for row in self.client.read(&statement, deadline)? {
            let nth: usize = row.parse(4)?;
            if let Some((start, leaves)) = starts.get(nth).zip(found.get_mut(nth)) {
                leaves.push((row.text(3).get(start.folder.len() + 1..).unwrap_or_default().into(), record(&row)?));
            }
        }
        Ok(found.into_iter().map(|leaves| (leaves.len() < MOST_TOGETHER).then_some(leaves)).collect())
    }
}
