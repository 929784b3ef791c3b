//! The liveness invariant: once faults end and all holders have released, the first waiter is served within the grace.
//!
//! It also applies per permit: a waiter that fits beside the holders is served, unless the server has lost a holder.
//!
//! A claim counts as *released* if the server has received its release and lost nothing since. After a loss, a released
//! claim looks like a partitioned holder, so it counts as a holder while any client reports that it may hold. Two more
//! cases are exempt: a key whose hash of holders is lost, and a claim that is revoked while its entry is missing, since
//! a run may have adopted it.

use std::collections::{BTreeMap, BTreeSet};

use crate::claim::{AcquireResult, ClaimId, Entry, Limit, Op, OpResult};
use crate::store::redis::recovery::Witness;
use crate::store::redis::recovery::model::{Awaited, Keys};

#[derive(Default)]
pub(super) struct Progress {
    /// The latest end that each claim's lease can have, by what the server has stored or been told.
    may_hold_until_ms: BTreeMap<ClaimId, u64>,
    /// When each claim was last stored as a holder.
    stored_at_ms: BTreeMap<ClaimId, u64>,
    released: BTreeSet<ClaimId>,
    /// The clients that have reached the server since the last data loss. A client's first request may reveal the loss.
    heard: BTreeSet<ClaimId>,
    /// Since when the first waiter has been refused with no holder in its way.
    refused_since_ms: Option<u64>,
}

impl Progress {
    pub(super) fn on_loss(&mut self) {
        self.released.clear();
        self.heard.clear();
    }

    /// Extends the latest possible lease end of each of `holders`, which the server stores or a client reports.
    pub(super) fn note_holders(&mut self, now_ms: u64, holders: &[Entry]) {
        for held in holders {
            let renewed_until_ms = if held.process { now_ms + held.ttl_ms } else { 0 };
            let until_ms = self.may_hold_until_ms.entry(held.id).or_default();
            *until_ms = held.until_ms.max(renewed_until_ms).max(*until_ms);
        }
    }

    /// Returns how long the first waiter has been refused although nobody blocks it. `keys` is the state after `op`.
    pub(super) fn needless_wait_ms(
        &mut self,
        now_ms: u64,
        keys: &Keys,
        op: &Op,
        witness: Option<&Witness>,
        result: &OpResult,
    ) -> u64 {
        self.note_holders(now_ms, &keys.state.holders);
        self.note_holders(now_ms, witness.map_or(&[], |witness| &witness.holders));
        self.stored_at_ms.extend(keys.state.holders.iter().map(|held| (held.id, now_ms)));
        if let Some(witness) = witness.filter(|witness| witness.count > witness.holders.len()) {
            self.note_counted(now_ms, witness);
        }
        let is_first_request = self.heard.insert(op.id());
        if is_first_request {
            self.refused_since_ms = None;
        }
        match (op, result) {
            (Op::Acquire(request), OpResult::Acquire(AcquireResult::Waiting { position: 1, .. }))
                if keys.marker_until_ms.is_none() && self.has_room(now_ms, keys, request.limit) =>
            {
                return now_ms - *self.refused_since_ms.get_or_insert(now_ms);
            }
            (_, OpResult::Acquire(AcquireResult::Waiting { position: 1, .. } | AcquireResult::Granted { .. })) => {
                self.refused_since_ms = None;
            }
            (Op::Revoke { id, .. }, _) if keys.awaited.contains_key(&Awaited::Claim(*id)) => {}
            (Op::Release { id, .. } | Op::Revoke { id, .. }, _) => {
                self.released.insert(*id);
            }
            _ => {}
        }
        0
    }

    /// Extends the possible lease of every claim stored since a waiter saw the holders in `witness`. Any of those
    /// claims may be among the holders that the waiter only counted and cannot name.
    fn note_counted(&mut self, now_ms: u64, witness: &Witness) {
        let longest_ms = witness.holders.iter().map(|seen| seen.ttl_ms).max().unwrap_or_default();
        for (id, until_ms) in &mut self.may_hold_until_ms {
            if self.stored_at_ms.get(id) >= Some(&witness.seen_ms) {
                *until_ms = (now_ms + longest_ms).max(*until_ms);
            }
        }
    }

    fn has_room(&self, now_ms: u64, keys: &Keys, limit: Limit) -> bool {
        let may_hold = |(id, until_ms): &(&ClaimId, &u64)| **until_ms > now_ms && !self.released.contains(id);
        let stored: Option<Vec<_>> =
            self.may_hold_until_ms.iter().filter(may_hold).map(|(id, _)| keys.holder(*id)).collect();
        stored.is_some_and(|all| all.iter().map(|held| held.limit).fold(limit, Limit::stricter).allows(all.len() + 1))
    }
}
