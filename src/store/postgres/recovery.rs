//! Lets holders reclaim the locks that a promotion has lost, and grants nothing new meanwhile. No clock, no I/O.

use std::mem;
use std::time::Duration;

use super::absence;
use super::layout::{Header, Snapshot};
use crate::claim::{AcquireResult, Applied, ClaimOptions, Entry, EventKind, Op, OpResult, RenewResult, State, order};
use crate::clock::{BootInstant, ms};
use crate::store::Recovery;

/// A holder's own entry as it was last stored, and the end of that lease by its own clock.
#[derive(Clone)]
pub(super) struct KnownLease {
    pub(super) entry: Entry,
    pub(super) epoch: u64,
    pub(super) ends: BootInstant,
}

impl KnownLease {
    /// Remembers the lease of `entry`, counting from `sent`, the time at which `snapshot` was requested.
    pub(super) fn of(entry: Entry, snapshot: &Snapshot, sent: BootInstant) -> Self {
        let ends = sent + Duration::from_millis(entry.until_ms.saturating_sub(snapshot.now_ms()));
        Self { entry, epoch: snapshot.epoch.unwrap_or(0), ends }
    }
}

/// The result of applying an operation to a snapshot, with the key's new state.
pub(super) struct Decision {
    pub(super) state: State,
    pub(super) header: Header,
    pub(super) applied: Applied,
    pub(super) recovery: Option<Recovery>,
}

pub(super) fn grace_left(snapshot: &Snapshot, grace: Duration) -> Duration {
    grace.saturating_sub(snapshot.epoch_age())
}

/// Applies the locking rule. `None` if the operation has to wait for the end of the `grace`.
pub(super) fn decide(
    snapshot: &Snapshot,
    op: &Op,
    known: Option<&KnownLease>,
    grace: Duration,
    now: BootInstant,
) -> Option<Decision> {
    let is_in_grace = !grace_left(snapshot, grace).is_zero();
    let known = known.filter(|known| Some(known.epoch) != snapshot.epoch);
    let lease = known.filter(|known| now < known.ends);
    let reclaimed = lease.and_then(|lease| with_reclaimed(snapshot, &lease.entry, lease.ends.since(now)));
    let has_reclaimed = reclaimed.is_some();
    let mut state = reclaimed.unwrap_or_else(|| snapshot.state());
    if let Some(lease) = lease {
        restore_renewals(&mut state, &lease.entry, snapshot.now_ms(), lease.ends.since(now));
    }

    // During the grace, hide the queue from the locking rule, so that no waiter is granted the key.
    let hides_queue = is_in_grace && !matches!(op, Op::Acquire(_));
    let hidden = if hides_queue { mem::take(&mut state.queue) } else { Vec::new() };
    let mut memory = snapshot.header.memory.clone();
    let mut applied = memory.apply(&mut state, op, snapshot.now_us);
    state.queue.extend(hidden.into_iter().filter(|waiter| waiter.id != op.id()));
    absence::honour(snapshot, op.id(), &mut state);
    if is_in_grace && grants(&applied) {
        return None;
    }

    let mut recovery = None;
    if let OpResult::Renew(RenewResult::Renewed { restored, .. }) = &mut applied.result {
        *restored |= has_reclaimed;
        let held = state.holders.iter().find(|held| held.id == op.id());
        let was_restored = known.zip(held).is_some_and(|(known, held)| known.entry.since_ms != held.since_ms);
        if *restored && known.is_some() && !is_in_grace {
            recovery = Some(Recovery::UnprovenReclaim);
        } else if was_restored {
            recovery = Some(Recovery::UnseenReclaim);
        }
    }
    Some(Decision { header: Header { token: state.last_token, memory }, state, applied, recovery })
}

/// Extends the stored lease of `own` to `left`, the time that the holder relies on.
/// The locking rule would refuse if a promotion lost the renewal and the claim was revoked afterwards.
fn restore_renewals(state: &mut State, own: &Entry, now_ms: u64, left: Duration) {
    let is_own = |held: &&mut Entry| (held.id, held.since_ms) == (own.id, own.since_ms) && held.until_ms > now_ms;
    if let Some(held) = state.holders.iter_mut().find(is_own) {
        held.until_ms = held.until_ms.max(now_ms + ms(left));
    }
}

fn grants(applied: &Applied) -> bool {
    matches!(applied.result, OpResult::Acquire(AcquireResult::Granted { .. }))
        || applied.events.iter().any(|event| matches!(event.what, EventKind::Served | EventKind::Restored))
}

/// Returns the state with the holder `own` restored for `left`, or `None` if it is present, has ended or was replaced.
///
/// Conflicting holders from before the last crash or promotion are evicted, since their release may have been lost.
/// An evicted holder that is still running reclaims its lock in turn.
fn with_reclaimed(snapshot: &Snapshot, own: &Entry, left: Duration) -> Option<State> {
    let now_ms = snapshot.now_ms();
    let mut state = snapshot.state();
    state.holders.retain(|held| held.until_ms > now_ms);
    let is_there = state.holders.iter().any(|held| (held.id, held.since_ms) == (own.id, own.since_ms));
    let has_ended = state.tombstones.iter().any(|it| it.id == own.id && !it.revoked);
    if is_there || has_ended || state.last_token > own.token {
        return None;
    }
    state.queue.retain(|waiter| waiter.id != own.id);
    state.holders.retain(|held| held.id != own.id);

    let slot = ClaimOptions::of(&own.metadata).slot;
    let has_slot = |held: &Entry| slot.is_some() && ClaimOptions::of(&held.metadata).slot == slot;
    let is_rival = |held: &Entry| has_slot(held) || held.limit.is_exclusive() || own.limit.is_exclusive();
    state.holders.retain(|held| !(is_rival(held) && snapshot.is_old(held.id)));
    if state.holders.iter().any(is_rival) {
        return None;
    }
    while order::holding(state.holders.iter().chain([own]).map(|held| held.limit)) <= state.holders.len() {
        // Evict claims that no process renews, such as those of `rlock acquire`, last: nothing would reclaim them.
        let old = state
            .holders
            .iter()
            .filter(|held| snapshot.is_old(held.id))
            .min_by_key(|held| (!held.process, held.until_ms))?
            .id;
        state.holders.retain(|held| held.id != old);
    }
    state.last_token = own.token;
    state.holders.push(Entry { until_ms: now_ms + ms(left), ..own.clone() });
    Some(state)
}
