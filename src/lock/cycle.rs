//! Finds a deadlock among the waiters of several keys, and chooses the waiter that gives up. No I/O.
//!
//! A waiter whose wait has no limit lists in its metadata the claims that it *keeps*: those that stay held for as long
//! as it waits. Every other holder is expected to leave, and every other waiter to get its turn or give up. A cycle is
//! a deadlock only if all its claims must stay held. If some only may, it is named, and everybody keeps waiting.
//!
//! Runs that take keys in sorted order cannot deadlock. So in each cycle, some waiter keeps a key that sorts after the
//! key that it waits for. Of those waiters, the one with the highest claim id gives up.

pub(crate) mod survey;
#[cfg(test)]
mod tests;
pub(super) mod watch;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::iter;

use super::inherited::ClaimList;
use crate::claim::metadata::KeptReferences;
use crate::claim::{ClaimId, Entry, Limit, metadata};
use crate::key::Key;
use crate::store::KeyStatus;

/// One step of a cycle: a waiter, and the key that it waits for. The next step's waiter is in its way.
#[derive(Clone, Debug)]
pub struct KeyWait {
    pub(crate) key: Key,
    pub(crate) waiter: Entry,
}

/// How sure it is that claims stay held, and so that a cycle through them never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CycleCertainty {
    Certain,
    Possible,
}

/// The claims that the waiter with this `metadata` keeps with at least this `certainty`. A freeze gives way by itself,
/// and so keeps nothing.
fn kept_by(metadata: &str, certainty: CycleCertainty) -> ClaimList {
    let mut kept = if metadata::is_freeze(metadata) { KeptReferences::default() } else { metadata::kept(metadata) };
    if certainty == CycleCertainty::Possible {
        kept.certain.extend(kept.possible);
    }
    ClaimList::parse(&kept.certain.join(",")).unwrap_or_default()
}

/// The keys that the waiter with this `metadata` may keep.
fn keys_kept_by(metadata: &str) -> Vec<Key> {
    kept_by(metadata, CycleCertainty::Possible).0.into_iter().map(|(_, key)| key).collect()
}

/// A waiter that keeps claims.
struct KeepingWaiter<'a> {
    key: &'a Key,
    status: &'a KeyStatus,
    position: usize,
    kept: ClaimList,
}

/// For each waiter that cannot get its key, the waiters in its way.
type InTheWay = BTreeMap<ClaimId, Vec<ClaimId>>;

impl KeepingWaiter<'_> {
    fn entry(&self) -> &Entry {
        &self.status.queue[self.position]
    }

    /// Whether this waiter keeps a holder of the key that `other` waits for.
    fn keeps_key_of(&self, other: &Self) -> bool {
        other.staying_holders().any(|holder| self.keeps(holder))
    }

    fn keeps(&self, holder: &Entry) -> bool {
        self.kept.0.iter().any(|(id, _)| *id == holder.id)
    }

    /// The holders of this waiter's key, without those that leave whoever keeps them.
    fn staying_holders(&self) -> impl Iterator<Item = &Entry> {
        self.status.holders.iter().filter(|holder| {
            (holder.process || holder.owner().acquired)
                && !holder.is_freeze()
                && !self.status.revoked.contains(&holder.id)
        })
    }

    /// Those of the `stuck` waiters that block this waiter. Empty if it gets its key once all other claims have left.
    fn blockers(&self, stuck: &[Self]) -> Vec<ClaimId> {
        let kept: Vec<_> = self.staying_holders().filter(|held| stuck.iter().any(|it| it.keeps(held))).collect();
        let strictest = kept.iter().map(|held| held.limit).fold(self.entry().limit, Limit::stricter);
        let has_room = strictest.allows(kept.len() + 1);
        let blocks = |other: &&Self| {
            if has_room { other.key == self.key && other.position < self.position } else { other.keeps_key_of(self) }
        };
        stuck.iter().filter(blocks).map(|other| other.entry().id).collect()
    }
}

/// The waiters of one deadlock.
struct Knot<'a> {
    waiters: Vec<KeepingWaiter<'a>>,
    in_the_way: InTheWay,
}

impl<'a> Knot<'a> {
    /// Finds the waiters that wait for `own` and that `own` waits for, directly or not, if they alone keep each other
    /// waiting. A waiter that is only stuck behind a deadlock is no part of it.
    fn around(own: ClaimId, keys: &'a BTreeMap<Key, KeyStatus>, certainty: CycleCertainty) -> Option<Self> {
        let of_key = |(key, status): (&'a Key, &'a KeyStatus)| {
            let waiter = move |(position, it): (_, &Entry)| KeepingWaiter {
                key,
                status,
                position,
                kept: kept_by(&it.metadata, certainty),
            };
            status.queue.iter().enumerate().map(waiter)
        };
        let mut waiters: Vec<_> = keys.iter().flat_map(of_key).filter(|it| !it.kept.0.is_empty()).collect();
        loop {
            let in_the_way: InTheWay = waiters.iter().map(|it| (it.entry().id, it.blockers(&waiters))).collect();
            let ahead = reached(own, |id| in_the_way.get(&id).cloned().unwrap_or_default());
            let behind = reached(own, |id| in_the_way.iter().filter(|it| it.1.contains(&id)).map(|it| *it.0).collect());
            let count = waiters.len();
            waiters.retain(|it| ahead.contains_key(&it.entry().id) && behind.contains_key(&it.entry().id));
            if waiters.len() == count {
                return (count > 0).then_some(Self { waiters, in_the_way });
            }
        }
    }

    /// The waiter that gives up.
    fn loser(&self) -> Option<ClaimId> {
        let is_out_of_order = |waiter: &&KeepingWaiter<'_>| {
            self.waiters.iter().any(|other| other.key > waiter.key && waiter.keeps_key_of(other))
        };
        self.waiters.iter().filter(is_out_of_order).map(|waiter| waiter.entry().id).max()
    }

    /// The shortest cycle through the waiter `own`, which comes first.
    fn cycle(&self, own: ClaimId) -> Vec<KeyWait> {
        let before = reached(own, |id| self.in_the_way.get(&id).cloned().unwrap_or_default());
        let others = iter::successors(before.get(&own), |id| before.get(*id)).take_while(|id| **id != own);
        let backwards: Vec<_> = others.chain([&own]).collect();
        let waiters = backwards.iter().rev().filter_map(|id| self.waiters.iter().find(|it| it.entry().id == **id));
        waiters.map(|it| KeyWait { key: it.key.clone(), waiter: it.entry().clone() }).collect()
    }
}

/// Searches breadth first from `start`. Returns each claim that one or more steps lead to, with the claim before it.
fn reached(start: ClaimId, next: impl Fn(ClaimId) -> Vec<ClaimId>) -> HashMap<ClaimId, ClaimId> {
    let mut before = HashMap::new();
    let mut pending = VecDeque::from([start]);
    while let Some(from) = pending.pop_front() {
        for id in next(from) {
            before.entry(id).or_insert_with(|| {
                pending.push_back(id);
                from
            });
        }
    }
    before
}
