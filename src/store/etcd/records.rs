//! Records on etcd: keys under `:rlock1:/`, whose version is the revision of their last write.

use super::Etcd;
use super::client::api::{self, KeyValue, RangeResponse};
use super::client::{Client, PAGE};
use super::layout::{Listing, ROOT, Ticket};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, ServerClock};
use crate::key::Key;
use crate::store::bulk::BulkValues;
use crate::store::records::{Leaves, Record, RecordChange, RecordName, RecordStore};
use crate::store::{Batches, ClaimOutcome, KeyStatus, PastClaim, SearchQuery, StoreResult, Visit, lockstep};

impl Etcd {
    pub(super) fn for_records<T>(&mut self, request: impl FnOnce(&mut Client) -> StoreResult<T>) -> StoreResult<T> {
        self.client.is_for_records = true;
        let result = request(&mut self.client);
        self.client.is_for_records = false;
        result
    }
}

pub(super) fn record(kv: KeyValue) -> Record {
    Record { version: kv.mod_revision.unsigned_abs(), created: kv.create_revision.unsigned_abs(), value: kv.value }
}

/// Returns the distinct direct children of `folder` among `names`. A subfolder's name ends in a slash.
fn leaves(folder: &str, names: &[KeyValue]) -> Vec<String> {
    let leaf = |kv: &KeyValue| {
        let leaf = kv.key.get(folder.len()..)?.split_inclusive(|byte| *byte == b'/').next()?;
        Some(String::from_utf8_lossy(leaf).into_owned())
    };
    let mut leaves: Vec<_> = names.iter().filter_map(leaf).collect();
    leaves.dedup();
    leaves
}

impl RecordStore for Etcd {
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record> {
        let path = self.record_path(name);
        let found = self.for_records(|client| client.range(&api::single(path.as_bytes()), deadline));
        Ok(found?.kvs.pop().map(record).unwrap_or_default())
    }

    fn read_records(&mut self, names: &[RecordName], deadline: BootInstant) -> StoreResult<Option<Vec<Record>>> {
        let paths: Vec<_> = names.iter().map(|name| self.record_path(name).into_bytes()).collect();
        let Some((first, last)) = paths.first().zip(paths.last()) else { return Ok(Some(Vec::new())) };
        let range = api::with(api::single(first), [("range_end", api::just_after(last))]);
        let mut found = self.for_records(|client| client.range(&range, deadline))?.kvs;
        found.retain(|kv| paths.contains(&kv.key));
        Ok((found.len() == paths.len()).then(|| found.into_iter().map(record).collect()))
    }

    fn commit(&mut self, changes: &[RecordChange], deadline: BootInstant) -> StoreResult<bool> {
        let mut conditions = Vec::new();
        let mut writes = Vec::new();
        for RecordChange { name, version, value } in changes {
            let path = self.record_path(name).into_bytes();
            conditions.push(api::is_at(&path, version.cast_signed()));
            writes.push(value.as_ref().map_or_else(|| api::delete(&path), |value| api::put(&path, value, 0)));
        }
        Ok(self.for_records(|client| client.txn(&api::txn(&conditions, &writes, &[]), deadline))?.succeeded)
    }

    /// Uses no transaction, since a full etcd refuses even one that only deletes.
    fn discard(&mut self, name: RecordName, deadline: BootInstant) -> StoreResult<()> {
        let range = api::single(self.record_path(&name).as_bytes());
        self.for_records(|client| client.call::<RangeResponse>("kv/deleterange", &range, deadline)).map(drop)
    }

    fn read_in_bulk(&mut self, starts: &[RecordName], deadline: BootInstant) -> StoreResult<BulkValues<Leaves>> {
        self.records_by_prefix(starts, deadline)
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        let allowed = deadline.left();
        let listings = self.listings(keys, deadline)?;
        let status = |store: &mut Self, listing: &Option<Listing>, deadline| {
            listing.as_ref().map(|listing| store.status_of(listing, deadline)).transpose()
        };
        lockstep::run(self, &listings, allowed, status).into_iter().collect()
    }

    fn holders_in_bulk(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Vec<ClaimId>>> {
        let holders = |Listing { all, holding, .. }| {
            all.iter().take(holding).filter_map(|(kv, _)| Ticket::parse(kv)).map(|ticket| ticket.claim.id).collect()
        };
        Ok(self.listings(keys, deadline)?.into_iter().map(|listing| listing.map(holders)).collect())
    }

    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let prefix = self.record_path(start);
        // The server counts the rest of the range for each page, so a listing of all keys' records takes large pages.
        let page = if start.is_nested() { PAGE } else { 10 * PAGE };
        let found = self.for_records(|client| client.names(api::prefixed(&prefix), page, deadline))?;
        Ok(leaves(&prefix[..prefix.len() - start.leaf.len()], &found.kvs))
    }

    fn list_after(&mut self, after: &RecordName, deadline: BootInstant) -> StoreResult<(Vec<String>, bool)> {
        let path = self.record_path(after);
        let folder = &path[..path.len() - after.leaf.len()];
        // Skip a whole subfolder: `0` is the character after `/`, so it sorts after every name inside.
        let first = match after.leaf.strip_suffix('/') {
            Some(inner) => api::encoded(format!("{folder}{inner}0").as_bytes()),
            None => api::just_after(path.as_bytes()),
        };
        let range =
            api::with(api::prefixed(folder), [("key", first), ("keys_only", true.into()), ("limit", PAGE.into())]);
        let found = self.for_records(|client| client.range(&range, deadline))?;
        Ok((leaves(folder, &found.kvs), found.more))
    }

    fn clock(&self) -> ServerClock {
        self.client.http.clock
    }

    fn may_share_clock(&self) -> bool {
        false
    }

    fn search_keys(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        self.find_keys(query.pattern, query.request_timeout, visit)
    }

    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        self.outcome(claim.key, claim.id, claim.grant, deadline)
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        self.claims.is_empty().then_some(self)
    }

    fn record_path(&self, name: &RecordName) -> String {
        format!("{ROOT}{name}")
    }
}
