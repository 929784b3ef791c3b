//! Records on etcd: keys under `:rlock1:/`, whose version is the revision of their last write.

use super::Etcd;
use super::client::{Client, api};
use super::layout::ROOT;
use crate::clock::BootInstant;
use crate::store::records::{Record, RecordName, RecordStore};
use crate::store::{ClaimOutcome, PastClaim, Query, StoreResult, Visit};

impl Etcd {
    fn for_records<T>(&mut self, request: impl FnOnce(&mut Client) -> StoreResult<T>) -> StoreResult<T> {
        self.client.is_for_records = true;
        let result = request(&mut self.client);
        self.client.is_for_records = false;
        result
    }
}

impl RecordStore for Etcd {
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record> {
        let path = self.record_path(name);
        let found = self.for_records(|client| client.range(&api::single(path.as_bytes()), deadline));
        let kv = found?.kvs.pop().unwrap_or_default();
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
        let done = self.for_records(|client| {
            client.txn(&api::txn(&[api::is_at(&path, version.cast_signed())], &[write], &[]), deadline)
        })?;
        Ok(done.succeeded.then_some(done.header.revision.unsigned_abs()))
    }

    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let prefix = self.record_path(start);
        let found = self.for_records(|client| client.names(api::prefixed(&prefix), deadline))?;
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
