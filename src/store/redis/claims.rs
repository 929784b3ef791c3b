//! What a store remembers about each of its claims, which decides how it waits for them.

use std::collections::HashMap;

use super::recovery::SEEN_BY_ALL;
use crate::claim::{AcquireResult, ClaimId, Entry, Limit, Op, OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::timing;

/// The states of a claim that affect how it waits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimState {
    Holds,
    /// First in the queue, behind another program's lock.
    BehindForeign,
}

/// A claim whose last acquire request was answered with its place in the queue.
struct QueuedClaim {
    id: ClaimId,
    position: usize,
    answered: BootInstant,
    /// Since when it has kept its place, with nothing to gain from asking but what a wake-up or an expiry would tell.
    idle_since: BootInstant,
}

/// The claims on one server, as its last replies have shown them.
#[derive(Default)]
pub(super) struct Claims {
    /// The last known state of each claim.
    states: HashMap<ClaimId, ClaimState>,
    /// The entry of each holder whose last acquire request or renewal succeeded.
    renewed: HashMap<ClaimId, Entry>,
    /// The claim that is queued. Keys are acquired one by one, so there is at most one.
    waiter: Option<QueuedClaim>,
}

impl Claims {
    /// Records the claim's state after `result`. Returns false if that tells nothing of it.
    pub(super) fn record_state(&mut self, op: &Op, result: &StoreResult<OpResult>) -> bool {
        let state = match (op, result) {
            _ if is_leased(op, result) => Some(ClaimState::Holds),
            (Op::Ask(_), Ok(OpResult::Ask(AcquireResult::Waiting { position: 1, count: 0, .. }))) => {
                Some(ClaimState::BehindForeign)
            }
            (Op::Ask(_), Ok(_)) | (Op::Drop { .. }, _) => None,
            _ => return false,
        };
        match state {
            Some(state) => self.states.insert(op.id(), state),
            None => self.states.remove(&op.id()),
        };
        true
    }

    pub(super) fn forget_state(&mut self, id: ClaimId) {
        self.states.remove(&id);
    }

    pub(super) fn holds(&self, id: ClaimId) -> bool {
        self.states.get(&id) == Some(&ClaimState::Holds)
    }

    pub(super) fn is_behind_foreign(&self, id: ClaimId) -> bool {
        self.states.get(&id) == Some(&ClaimState::BehindForeign)
    }

    pub(super) fn is_any_behind_foreign(&self) -> bool {
        self.states.values().any(|state| *state == ClaimState::BehindForeign)
    }

    /// Remembers the claim's `own` entry from a request that has succeeded, and forgets it otherwise.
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
        let (Op::Ask(request), Ok(OpResult::Ask(AcquireResult::Waiting { position, count, holders, .. }))) =
            (op, result)
        else {
            return;
        };
        let position = *position;
        let answered = BootInstant::now();
        // If only waiters are in the way, they may be dead, and nothing tells of that.
        let limit = holders.iter().map(|held| held.limit).fold(request.limit, Limit::stricter);
        let is_behind_holders = position == 1 || !limit.allows(count + 1);
        // One that knows more holders than the others must report their loss within the grace.
        let is_idle = is_behind_holders && !is_recovering && holders.len() <= SEEN_BY_ALL;
        let kept = before.filter(|before| is_idle && position <= before.position);
        let idle_since = kept.map_or(answered, |before| before.idle_since);
        self.waiter = Some(QueuedClaim { id: request.id, position, answered, idle_since });
    }

    /// Whether the waiter can ask less often.
    pub(super) fn is_in_long_wait(&self) -> bool {
        self.waiter.as_ref().is_some_and(|waiter| waiter.answered.since(waiter.idle_since) >= timing::LONG_WAIT)
    }

    /// The waiter among `claims`, and its position in the queue.
    pub(super) fn position(&self, claims: &[(&Key, ClaimId)]) -> Option<(ClaimId, usize)> {
        self.waiter_among(claims).map(|waiter| (waiter.id, waiter.position))
    }

    /// The waiter among `claims`, and from when it may refresh its place early.
    pub(super) fn early_refresh(&self, claims: &[(&Key, ClaimId)]) -> Option<(ClaimId, BootInstant)> {
        self.waiter_among(claims).map(|waiter| (waiter.id, waiter.answered + timing::EARLY_REFRESH))
    }

    fn waiter_among(&self, claims: &[(&Key, ClaimId)]) -> Option<&QueuedClaim> {
        self.waiter.as_ref().filter(|waiter| claims.iter().any(|(_, id)| *id == waiter.id))
    }
}

/// Whether `result` is a lease that replicas must have. A finish is answered like a renewal, but needs none.
pub(super) fn is_leased(op: &Op, result: &StoreResult<OpResult>) -> bool {
    matches!(
        (op, result),
        (Op::Ask(_), Ok(OpResult::Ask(AcquireResult::Granted { .. })))
            | (Op::Renew(_), Ok(OpResult::Renew(RenewResult::Renewed { .. })))
    )
}
