//! Reads as little of a long queue as an acquire needs: its head, which has the holders, and the claim's neighbours.
//!
//! Leaving entries out never hides a grant: a claim that is blocked by part of the queue is blocked by all of it.
//! A grant is always based on a single read of everything ahead.

use serde_json::Value;

use crate::claim::{AcquireRequest, Limit};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::etcd::Etcd;
use crate::store::etcd::client::PAGE;
use crate::store::etcd::client::api::{self, KeyValue, RangeResponse};
use crate::store::etcd::layout::{self, Listing};
use crate::store::{StoreError, StoreResult};

/// How many more entries than the claim's holder limit a partial read of the queue fetches.
const SPARE: u32 = 5;
/// How many values the first read fetches, before sizes are known.
/// At etcd's limit of 1.5 MiB each, they fit in a reply.
const FIRST_VALUES: usize = 8;
/// The target size in bytes of each further page of values. Each value is assumed to take at least `USUAL_BYTES`.
const PAGE_BYTES: usize = 256 << 10;
const USUAL_BYTES: usize = 512;

/// The cached number of unread entries between the queue's head and a claim's neighbours, with the queue's state then.
#[derive(Clone, Copy)]
pub(crate) struct Gap {
    length: usize,
    /// The creation revision of the oldest claim when the gap was counted.
    oldest: i64,
    total: usize,
}

/// Returns a range request for the oldest claims on `key`: `limit` holders and a few more.
pub(super) fn head(key: &Key, limit: Limit) -> Value {
    api::oldest(layout::tickets(key), u32::from(limit).saturating_add(SPARE))
}

impl Etcd {
    /// Extends the queue's `head` with the entries needed to decide `request`. `created` is the creation revision of
    /// the claim's etcd entry, or 0 if it is not stored.
    pub(super) fn complete_listing(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        head: RangeResponse,
        created: i64,
        deadline: BootInstant,
    ) -> StoreResult<Listing> {
        let read = head.kvs.len();
        let last = head.kvs.last().map_or(0, |kv| kv.create_revision);
        let mut listing = Listing { is_partial: head.more, ..Listing::new(key, head.kvs, head.header) };
        if !head.more || listing.find(key, request.id).is_some() {
            return Ok(listing);
        }
        if listing.holding == listing.all.len() {
            return self.read_listing(key, deadline);
        }
        if created <= last {
            return Ok(listing);
        }
        let nearest = api::with(self::head(key, request.limit), [("sort_order", "DESCEND".into())]);
        let near = self.client.range(&api::created_between(nearest, last + 1, created), deadline)?;
        if near.more
            && let Some(farthest) = near.kvs.last()
        {
            let oldest = listing.all[0].0.create_revision;
            let total = head.count;
            // Estimate the unread waiters ahead.
            // Only the reported position uses this; it may be too high until a hand-over.
            listing.skipped = match self.claim_state(key, request.id).gap {
                None => total.saturating_sub(read + near.kvs.len()),
                Some(gap) if gap.oldest == oldest && gap.total <= total => gap.length,
                Some(_) => {
                    let between = api::created_between(layout::tickets(key), last + 1, farthest.create_revision - 1);
                    let names = api::with(between, [("keys_only", true.into())]);
                    let found = self.client.range(&names, deadline)?;
                    found.kvs.iter().filter(|kv| layout::may_be_claim(key, kv, false)).count()
                }
            };
            self.claim_state(key, request.id).gap = Some(Gap { length: listing.skipped, oldest, total });
        }
        listing.all.extend(Listing::new(key, near.kvs, near.header).all);
        Ok(listing)
    }

    /// Reads all current claims on `key`.
    pub(crate) fn read_listing(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Listing> {
        self.read_listing_at(key, 0, deadline)
    }

    /// Reads all claims on `key` at `revision`, or now for 0. Applications may keep any amount of data under the key,
    /// so this reads the names first, and then only the values that may be claims.
    pub(crate) fn read_listing_at(&mut self, key: &Key, revision: i64, deadline: BootInstant) -> StoreResult<Listing> {
        let names = self.client.names(api::as_of(layout::tickets(key), revision), PAGE, deadline)?;
        let is_lease_known = names.kvs.iter().any(|kv| kv.lease != 0)
            || revision == 0 && names.kvs.len() > FIRST_VALUES && self.has_no_lease(key, deadline)?;
        let revision = if revision == 0 { names.header.revision } else { revision };
        let is_wanted = |kv: &KeyValue| layout::may_be_claim(key, kv, is_lease_known);
        let mut claims = Vec::new();
        for mut rest in names.kvs.split(|kv| !is_wanted(kv)) {
            let mut count = FIRST_VALUES;
            while let Some(page @ [first, ..]) = rest.split_off(..count.min(rest.len())) {
                let end = api::just_after(&page[page.len() - 1].key);
                let range = api::as_of(api::with(api::single(&first.key), [("range_end", end)]), revision);
                let kvs = self.client.range(&range, deadline)?.kvs;
                let largest = kvs.iter().map(|kv| kv.value.len()).max().unwrap_or(0);
                count = (PAGE_BYTES / largest.max(USUAL_BYTES)).max(FIRST_VALUES);
                claims.extend(kvs.into_iter().filter(|kv| layout::limit_on(key, kv).is_some()));
            }
        }
        Ok(Listing::new(key, claims, names.header))
    }

    /// Whether nothing under `key` has a lease. The server answers that without sending the values.
    fn has_no_lease(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<bool> {
        match self.client.txn(&api::txn(&[api::none_leased(layout::tickets(key))], &[], &[]), deadline) {
            // A full database refuses all transactions, so assume that there may be leases.
            Err(StoreError { kind: Unavailable, .. }) => Ok(false),
            done => Ok(done?.succeeded),
        }
    }
}
