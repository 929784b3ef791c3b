//! Reads as little of a long list as an acquire needs: its head, which has the holders, and the claim's neighbours.
//!
//! Leaving entries out never hides a grant: a claim that waits in part of the list waits in all of it. A grant itself
//! always rests on one read of everything ahead.

use serde_json::Value;

use crate::claim::{AcquireRequest, Limit};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::etcd::Etcd;
use crate::store::etcd::client::api::{self, RangeResponse};
use crate::store::etcd::layout::{self, Listing};

/// How many entries one read takes beyond the claim's limit.
const SPARE: u32 = 5;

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
                    self.client.range(&names, deadline)?.kvs.iter().filter_map(|kv| layout::limit_on(key, kv)).count()
                }
            };
            self.claim_state(key, request.id).gap = Some(Gap { length: listing.skipped, oldest, total });
        }
        listing.all.extend(Listing::new(key, near.kvs, near.header).all);
        Ok(listing)
    }

    /// The whole list.
    pub(crate) fn read_listing(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Listing> {
        let found = self.client.range(&layout::tickets(key), deadline)?;
        Ok(Listing::new(key, found.kvs, found.header))
    }
}
