//! Records on etcd: keys under `:rlock1:/`, whose version is the revision of their last write.

use super::Etcd;
use super::client::api;
use super::layout::ROOT;
use crate::clock::BootInstant;
use crate::store::records::{Record, RecordName, RecordStore};
use crate::store::{ClaimOutcome, Locking as _, PastClaim, Query, StoreError, StoreResult, Visit};

impl Etcd {
    fn explain_refusal(&self, error: StoreError) -> StoreError {
        match error {
            StoreError::Refused(text) if text.contains("denies permission") => StoreError::Refused(format!(
                "{} denies this user the log and the records of --once; grant them with: etcdctl role \
                 grant-permission ROLE --prefix readwrite {ROOT}",
                self.name()
            )),
            error => error,
        }
    }
}

impl RecordStore for Etcd {
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record> {
        let found = self.client.range(&api::single(self.record_path(name).as_bytes()), deadline);
        let kv = found.map_err(|error| self.explain_refusal(error))?.kvs.pop().unwrap_or_default();
        Ok(Record { version: kv.mod_revision.unsigned_abs(), value: kv.value })
    }

    fn swap_record(
        &mut self,
        name: &RecordName,
        version: u64,
        value: Option<&[u8]>,
        deadline: BootInstant,
    ) -> StoreResult<Option<u64>> {
        let path = self.record_path(name).into_bytes();
        let write = value.map_or_else(|| api::delete(&path), |value| api::put(&path, value, 0));
        let done = self.client.txn(&api::txn(&[api::is_at(&path, version.cast_signed())], &[write], &[]), deadline);
        let done = done.map_err(|error| self.explain_refusal(error))?;
        Ok(done.succeeded.then_some(done.header.revision.unsigned_abs()))
    }

    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let prefix = self.record_path(start);
        let found = self.client.names(api::prefixed(&prefix), deadline).map_err(|error| self.explain_refusal(error))?;
        let leaves = found.kvs.iter().filter_map(|kv| kv.key.get(prefix.len() - start.leaf.len()..));
        Ok(leaves.map(|leaf| String::from_utf8_lossy(leaf).into()).collect())
    }

    fn search_keys(&mut self, query: Query<'_>, visit: Visit<'_>) -> StoreResult<()> {
        self.find_keys(query.pattern, query.request_timeout, visit)
    }

    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        self.outcome(claim.key, claim.id, claim.grant, deadline)
    }

    fn record_path(&self, name: &RecordName) -> String {
        format!("{ROOT}{name}")
    }
}
