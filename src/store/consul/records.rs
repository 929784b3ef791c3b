//! Records on Consul: keys under `PREFIX/.rlock1/`, whose version is their `ModifyIndex`.

use super::client::{Client, Commit};
use super::layout::{KvOp, KvPair, ROOT};
use super::{Consul, bulk};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, ServerClock, wall_ms};
use crate::key::Key;
use crate::store::bulk::BulkValues;
use crate::store::records::{Leaves, Record, RecordChange, RecordName, RecordStore};
use crate::store::{BackendUrl as _, Batches, ClaimOutcome, KeyStatus, PastClaim, SearchQuery, StoreResult, Visit};

impl Consul {
    fn for_records<T>(&mut self, request: impl FnOnce(&mut Client) -> StoreResult<T>) -> StoreResult<T> {
        self.client.is_for_records = true;
        let result = request(&mut self.client);
        self.client.is_for_records = false;
        result
    }
}

pub(super) fn record(pair: &KvPair) -> Record {
    Record { version: pair.modify_index, created: pair.create_index, value: pair.bytes() }
}

impl RecordStore for Consul {
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record> {
        let path = self.record_path(name);
        let found =
            self.for_records(|client| client.get::<[KvPair; 1]>(&format!("kv/{path}"), "consistent", deadline))?;
        Ok(found.map(|[pair]| record(&pair)).unwrap_or_default())
    }

    fn read_records(&mut self, names: &[RecordName], deadline: BootInstant) -> StoreResult<Option<Vec<Record>>> {
        let ops: Vec<_> = names.iter().map(|name| KvOp::new("get", &self.record_path(name))).collect();
        Ok(match self.for_records(|client| client.fetch(&ops, deadline))? {
            Commit::Done(pairs) if pairs.len() == names.len() => Some(pairs.iter().map(record).collect()),
            _ => None,
        })
    }

    fn commit(&mut self, changes: &[RecordChange], deadline: BootInstant) -> StoreResult<bool> {
        let op = |change: &RecordChange| {
            KvOp::swap(&self.record_path(&change.name), change.version, change.value.as_deref())
        };
        let ops: Vec<_> = changes.iter().map(op).collect();
        Ok(matches!(self.for_records(|client| client.write(&ops, deadline))?, Commit::Done(())))
    }

    fn read_in_bulk(&mut self, starts: &[RecordName], deadline: BootInstant) -> StoreResult<BulkValues<Leaves>> {
        let prefixes: Vec<_> = starts.iter().map(|start| self.record_path(start)).collect();
        let found = self.for_records(|client| {
            let found = bulk::read(client, &prefixes, deadline)?;
            let empty = prefixes.iter().zip(&found).filter(|(_, pairs)| pairs.as_ref().is_some_and(Vec::is_empty));
            bulk::check_readable(client, empty.map(|(prefix, _)| prefix.clone()), deadline)?;
            Ok(found)
        })?;
        let leaves = |(start, pairs): (&RecordName, Option<Vec<KvPair>>)| {
            let folder = self.record_path(&start.sibling(String::new()));
            let leaf = |pair: &KvPair| Some((pair.key.strip_prefix(&folder)?.into(), record(pair)));
            pairs?.iter().map(leaf).collect()
        };
        Ok(starts.iter().zip(found).map(leaves).collect())
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        super::inspect::statuses(&mut self.client, keys, deadline)
    }

    fn holders_in_bulk(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Vec<ClaimId>>> {
        let holders = |lock: bulk::Lock| lock.tree.holders(wall_ms()).map(|holder| holder.claim.id).collect();
        Ok(bulk::locks(&mut self.client, keys, deadline)?.into_iter().map(|lock| lock.map(holders)).collect())
    }

    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let prefix = self.record_path(start);
        let query = "keys&separator=/&consistent";
        let names = self.for_records(|client| client.get::<Vec<String>>(&format!("kv/{prefix}"), query, deadline));
        let names = names?.unwrap_or_default();
        if names.is_empty() {
            // Consul silently filters a listing by the ACL, so check an empty listing with a read,
            // which can be refused.
            self.read_record(start, deadline)?;
        }
        Ok(names.iter().filter_map(|name| name.get(prefix.len() - start.leaf.len()..)).map(Into::into).collect())
    }

    fn clock(&self) -> ServerClock {
        self.client.http.clock
    }

    fn may_share_clock(&self) -> bool {
        true
    }

    fn search_keys(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        super::inspect::find_keys(&mut self.client, query.pattern, query.request_timeout, visit)
    }

    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        super::history::outcome(&mut self.client, claim.key, claim.id, claim.grant, deadline)
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        self.claims.is_empty().then_some(self)
    }

    fn record_path(&self, name: &RecordName) -> String {
        format!("{}{ROOT}{name}", self.client.url.prefix)
    }

    fn canonical(&self, key: &Key) -> Option<Key> {
        self.client.url.canonical(key)
    }

    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        self.client.url.canonical_pattern(pattern)
    }
}
