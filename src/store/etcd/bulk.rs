//! Reads the ranges of many keys in one transaction.

use serde_json::Value;

use super::Etcd;
use super::client::Client;
use super::client::api::{self, KeyValue, RangeResponse};
use super::layout::{self, Listing};
use super::records::record;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::bulk::BulkValues;
use crate::store::records::{Leaves, MOST_TOGETHER, RecordName, RecordStore as _};

/// A server's default for `--max-txn-ops`.
const MOST_OPS: usize = 128;
/// The most entries per key in a bulk read. A key with more is read separately.
const MOST_ENTRIES: usize = 64;

/// Reads `ranges` in transactions. The result is `None` for a range that has more keys than its limit.
fn read(client: &mut Client, ranges: &[Value], deadline: BootInstant) -> StoreResult<BulkValues<RangeResponse>> {
    let mut all = Vec::new();
    let mut most = MOST_OPS;
    while all.len() < ranges.len() {
        let reads: Vec<_> = ranges[all.len()..].iter().take(most).map(api::get).collect();
        match client.txn(&api::txn(&[], &reads, &[]), deadline) {
            Err(error) if error.is_too_large() && reads.len() > 1 => most = reads.len() / 2,
            done => {
                let mut responses = done?.reads();
                all.extend(reads.iter().map(|_| responses.next().filter(|response| !response.more)));
            }
        }
    }
    Ok(all)
}

impl Etcd {
    /// Reads the claims of many keys, names first, like [`Self::read_listing`].
    /// Yields `None` for a key that also has an application's data.
    pub(super) fn listings(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Listing>> {
        let names = |key| api::with(layout::tickets(key), [("keys_only", true.into()), ("limit", MOST_ENTRIES.into())]);
        let names = read(&mut self.client, &keys.iter().map(names).collect::<Vec<_>>(), deadline)?;
        let values = |(key, names): (&Key, Option<RangeResponse>)| {
            let names = names.filter(|names| names.kvs.iter().all(|kv| layout::may_be_claim(key, kv, false)))?;
            Some(api::as_of(layout::tickets(key), names.header.revision))
        };
        let ranges: Vec<_> = keys.iter().zip(names).map(values).collect();
        let wanted: Vec<_> = ranges.iter().flatten().cloned().collect();
        let mut found = read(&mut self.client, &wanted, deadline)?.into_iter();
        let listing = |(key, range): (&Key, Option<Value>)| {
            let values = range.and_then(|_| found.next()?)?;
            Some(Listing::new(key, values.kvs, values.header))
        };
        Ok(keys.iter().zip(ranges).map(listing).collect())
    }

    pub(super) fn records_by_prefix(
        &mut self,
        starts: &[RecordName],
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Leaves>> {
        let range = |start| api::with(api::prefixed(&self.record_path(start)), [("limit", MOST_TOGETHER.into())]);
        let ranges: Vec<_> = starts.iter().map(range).collect();
        let found = self.for_records(|client| read(client, &ranges, deadline))?;
        let leaves = |(start, found): (&RecordName, Option<RangeResponse>)| {
            let folder = self.record_path(&start.sibling(String::new()));
            let leaf = |kv: KeyValue| Some((str::from_utf8(&kv.key).ok()?.strip_prefix(&folder)?.into(), record(kv)));
            found?.kvs.into_iter().map(leaf).collect()
        };
        Ok(starts.iter().zip(found).map(leaves).collect())
    }
}
