//! Client-side state of each claim, which decides how the store waits for that claim.

use std::collections::{HashMap, HashSet};

use super::recovery::SEEN_BY_ALL;
use crate::claim::{AcquireResult, ClaimId, Entry, Limit, Op, OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::timing;

/// A claim whose last acquire request was answered with its place in the queue.
struct QueuedClaim {
    id: ClaimId,
    position: usize,
    answered: BootInstant,
    /// Since when polling has been unnecessary: the claim has kept its place, and only a wake-up or an expiry can
    /// unblock it.
    idle_since: BootInstant,
}

/// The claims on one server, as its last replies have shown them.
#[derive(Default)]
pub(super) struct Claims {
    holding: HashSet<ClaimId>,
    /// The claims that are first in their queues, behind another program's lock.
    behind_foreign: HashSet<ClaimId>,
    /// The entry of each holder whose last acquire request or renewal succeeded.
    renewed: HashMap<ClaimId, Entry>,
    /// The claim that is queued. Keys are acquired one by one, so there is at most one.
    waiter: Option<QueuedClaim>,
}

impl Claims {
    /// Updates the claim's state from `result`. Returns false if `result` does not reveal the state.
    pub(super) fn record_state(&mut self, op: &Op, result: &StoreResult<OpResult>) -> bool {
        let holds = is_leased(op, result);
        if !holds && !matches!((op, result), (Op::Acquire(_), Ok(_)) | (Op::Release { .. }, _)) {
            return false;
        }
        self.forget_state(op.id());
        if holds {
            self.holding.insert(op.id());
        } else if matches!(result, Ok(OpResult::Acquire(AcquireResult::Waiting { position: 1, count: 0, .. }))) {
            self.behind_foreign.insert(op.id());
        }
        true
    }

    pub(super) fn forget_state(&mut self, id: ClaimId) {
        self.holding.remove(&id);
        self.behind_foreign.remove(&id);
    }

    pub(super) fn holds(&self, id: ClaimId) -> bool {
        self.holding.contains(&id)
    }

    pub(super) fn is_behind_foreign(&self, id: ClaimId) -> bool {
        self.behind_foreign.contains(&id)
    }

    pub(super) fn is_any_behind_foreign(&self) -> bool {
        !self.behind_foreign.is_empty()
    }

    /// Stores the claim's `own` entry after a successful request, or forgets the entry if `own` is `None`.
    pub(super) fn record_entry(&mut self, id: ClaimId, own: Option<Entry>) {
        match own {
            Some(own) => self.renewed.insert(id, own),
            None => self.renewed.remove(&id),
        };
    }

    pub(super) fn renewed(&self, id: ClaimId) -> Option<&Entry> {
        self.renewed.get(&id)
    }

    /// Remembers the claim of `op` if `result` leaves it queued, and forgets it otherwise.
    pub(super) fn record_waiter(&mut self, op: &Op, result: &StoreResult<OpResult>, is_recovering: bool) {
        let before = self.waiter.take_if(|waiter| waiter.id == op.id());
        let (Op::Acquire(request), Ok(OpResult::Acquire(AcquireResult::Waiting { position, count, holders, .. }))) =
            (op, result)
        else {
            return;
        };
        let position = *position;
        let answered = BootInstant::now();
        // Keep polling often if only other waiters block this claim: no wake-up reports that they have died.
        let limit = holders.iter().map(|held| held.limit).fold(request.limit, Limit::stricter);
        let is_behind_holders = position == 1 || !limit.allows(count + 1);
        // The first waiters are told of more holders than the others. Such a waiter must poll often, to report those
        // holders within the grace if the server loses them.
        let is_idle = is_behind_holders && !is_recovering && holders.len() <= SEEN_BY_ALL;
        let kept = before.filter(|before| is_idle && position <= before.position);
        let idle_since = kept.map_or(answered, |before| before.idle_since);
        self.waiter = Some(QueuedClaim { id: request.id, position, answered, idle_since });
    }

    /// Whether the queued claim has been idle for long enough to poll less often.
    pub(super) fn is_in_long_wait(&self) -> bool {
        self.waiter.as_ref().is_some_and(|waiter| waiter.answered.since(waiter.idle_since) >= timing::LONG_WAIT)
    }

    /// The waiter among `claims`, and its position in the queue.
    pub(super) fn position(&self, claims: &[(&Key, ClaimId)]) -> Option<(ClaimId, usize)> {
        self.waiter_among(claims).map(|waiter| (waiter.id, waiter.position))
    }

    /// Returns the waiter among `claims`, and the earliest time at which it may refresh its place in the queue.
    pub(super) fn early_refresh(&self, claims: &[(&Key, ClaimId)]) -> Option<(ClaimId, BootInstant)> {
        self.waiter_among(claims).map(|waiter| (waiter.id, waiter.answered + timing::EARLY_REFRESH))
    }

    fn waiter_among(&self, claims: &[(&Key, ClaimId)]) -> Option<&QueuedClaim> {
        self.waiter.as_ref().filter(|waiter| claims.iter().any(|(_, id)| *id == waiter.id))
    }
}

/// Whether `result` grants, renews or amends a lease, which must be replicated. `Op::Finish` gets the same reply as a
/// renewal, but needs no replication.
pub(super) fn is_leased(op: &Op, result: &StoreResult<OpResult>) -> bool {
    matches!(
        (op, result),
        (Op::Acquire(_), Ok(OpResult::Acquire(AcquireResult::Granted { .. })))
            | (Op::Renew(_) | Op::Amend(_), Ok(OpResult::Renew(RenewResult::Renewed { .. })))
    )
}
