//! Reads as little of a long list as an acquire needs: its head, which has the holders, and the claim's neighbours.
//!
//! Leaving entries out never hides a grant: a claim that waits in part of the list waits in all of it. A grant itself
//! always rests on one read of everything ahead.

use serde_json::Value;

use crate::claim::{AcquireRequest, Limit};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::etcd::Etcd;
use crate::store::etcd::client::api::{self, KeyValue, RangeResponse};
use crate::store::etcd::layout::{self, Listing};
use crate::store::{StoreError, StoreResult};

/// How many entries one read takes beyond the claim's limit.
const SPARE: u32 = 5;
/// How many values of unknown size one read takes. At etcd's limit of 1.5 MiB each, they still fit in a reply.
const FIRST_VALUES: usize = 8;
/// Later reads aim at this many bytes, and allow each value at least the size of a ticket.
const PAGE_BYTES: usize = 256 << 10;
const USUAL_BYTES: usize = 512;

/// The number of entries between the head and a claim's neighbours, and the state of the list in which it was counted.
#[derive(Clone, Copy)]
pub(crate) struct Gap {
    length: usize,
    /// The first revision of the oldest claim.
    oldest: i64,
    total: usize,
}

/// The request for the head of the list.
pub(super) fn head(key: &Key, limit: Limit) -> Value {
    api::oldest(layout::tickets(key), u32::from(limit).saturating_add(SPARE))
}

impl Etcd {
    /// Adds to the `head` what is needed to answer the claim that was `created` at this revision; 0 if it is not
    /// stored.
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
            // Only the position depends on this. If it errs it is too high, and only until the key changes hands.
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

    /// The whole list.
    pub(crate) fn read_listing(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Listing> {
        self.read_listing_at(key, 0, deadline)
    }

    /// The whole list at `revision`, or now for 0. Applications may keep any amount of data under the key, so this reads
    /// the names first, and then only the values that may be claims.
    pub(crate) fn read_listing_at(&mut self, key: &Key, revision: i64, deadline: BootInstant) -> StoreResult<Listing> {
        let names = self.client.names(api::as_of(layout::tickets(key), revision), deadline)?;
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
            // A full database takes no transaction.
            Err(StoreError::Unavailable(_)) => Ok(false),
            done => Ok(done?.succeeded),
        }
    }
}
