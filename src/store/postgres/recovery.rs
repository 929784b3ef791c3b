//! Lets holders reclaim what a promoted standby lacks, and grants nothing new meanwhile. No clock, no I/O.

use std::mem;
use std::time::Duration;

use super::layout::{Excerpt, Header};
use crate::claim::{AcquireResult, Applied, ClaimOptions, Entry, EventKind, Op, OpResult, RenewResult, State, order};
use crate::clock::{BootInstant, ms};
use crate::store::Recovery;

/// A holder's own entry as it was last stored, and the end of that lease by its own clock.
#[derive(Clone)]
pub(super) struct Witness {
    pub(super) entry: Entry,
    pub(super) epoch: u64,
    pub(super) ends: BootInstant,
}

impl Witness {
    /// For an `entry` that rests on `excerpt`, whose request was `sent` then.
    pub(super) fn of(entry: Entry, excerpt: &Excerpt, sent: BootInstant) -> Self {
        let ends = sent + Duration::from_millis(entry.until_ms.saturating_sub(excerpt.now_ms()));
        Self { entry, epoch: excerpt.epoch.unwrap_or(0), ends }
    }
}

/// An excerpt after an operation.
pub(super) struct Decision {
    pub(super) state: State,
    pub(super) header: Header,
    pub(super) applied: Applied,
    pub(super) recovery: Option<Recovery>,
}

pub(super) fn grace_left(excerpt: &Excerpt, grace: Duration) -> Duration {
    let now_ms = excerpt.now_ms();
    grace.saturating_sub(Duration::from_millis(now_ms - excerpt.epoch.unwrap_or(now_ms)))
}

/// Applies the locking rule. `None` if the operation has to wait for the end of the `grace`.
pub(super) fn decide(
    excerpt: &Excerpt,
    op: &Op,
    witness: Option<&Witness>,
    grace: Duration,
    now: BootInstant,
) -> Option<Decision> {
    let is_in_grace = !grace_left(excerpt, grace).is_zero();
    let witness = witness.filter(|witness| Some(witness.epoch) != excerpt.epoch);
    let lease = witness.filter(|witness| now < witness.ends);
    let reclaimed = lease.and_then(|lease| with_reclaimed(excerpt, &lease.entry, lease.ends.since(now)));
    let has_reclaimed = reclaimed.is_some();
    let mut state = reclaimed.unwrap_or_else(|| excerpt.state());
    if let Some(lease) = lease {
        restore_renewals(&mut state, &lease.entry, excerpt.now_ms(), lease.ends.since(now));
    }

    // Without its queue the rule serves nobody.
    let hides_queue = is_in_grace && !matches!(op, Op::Ask(_));
    let hidden = if hides_queue { mem::take(&mut state.queue) } else { Vec::new() };
    let mut memory = excerpt.header.memory.clone();
    let mut applied = memory.apply(&mut state, op, excerpt.now_us);
    state.queue.extend(hidden.into_iter().filter(|waiter| waiter.id != op.id()));
    if is_in_grace && grants(&applied) {
        return None;
    }

    let mut recovery = None;
    if let OpResult::Renew(RenewResult::Renewed { restored, .. }) = &mut applied.result {
        *restored |= has_reclaimed;
        let held = state.holders.iter().find(|held| held.id == op.id());
        let was_restored = witness.zip(held).is_some_and(|(witness, held)| witness.entry.since_ms != held.since_ms);
        if *restored && witness.is_some() && !is_in_grace {
            recovery = Some(Recovery::UnprovenReclaim);
        } else if was_restored {
            recovery = Some(Recovery::UnseenReclaim);
        }
    }
    Some(Decision { header: Header { token: state.number, memory }, state, applied, recovery })
}

/// Gives the holder `own` the time that it counts on. The rule would not, if it has been revoked since a lost renewal.
fn restore_renewals(state: &mut State, own: &Entry, now_ms: u64, left: Duration) {
    let is_own = |held: &&mut Entry| (held.id, held.since_ms) == (own.id, own.since_ms) && held.until_ms > now_ms;
    if let Some(held) = state.holders.iter_mut().find(is_own) {
        held.until_ms = held.until_ms.max(now_ms + ms(left));
    }
}

fn grants(applied: &Applied) -> bool {
    matches!(applied.result, OpResult::Ask(AcquireResult::Granted { .. }))
        || applied.events.iter().any(|event| matches!(event.what, EventKind::Served | EventKind::Restored))
}

/// The state with the holder `own` put back for `left`. `None` if it is there, has ended, or has lost its place.
///
/// Holders from an earlier epoch make room, since their release may be lost. One that still holds reclaims in its turn.
fn with_reclaimed(excerpt: &Excerpt, own: &Entry, left: Duration) -> Option<State> {
    let now_ms = excerpt.now_ms();
    let mut state = excerpt.state();
    state.holders.retain(|held| held.until_ms > now_ms);
    let is_there = state.holders.iter().any(|held| (held.id, held.since_ms) == (own.id, own.since_ms));
    let has_ended = state.traces.iter().any(|mark| mark.id == own.id && !mark.condemned);
    if is_there || has_ended || state.number > own.number {
        return None;
    }
    state.queue.retain(|waiter| waiter.id != own.id);
    state.holders.retain(|held| held.id != own.id);

    let slot = ClaimOptions::of(&own.record).slot;
    let has_slot = |held: &Entry| slot.is_some() && ClaimOptions::of(&held.record).slot == slot;
    let is_rival = |held: &Entry| has_slot(held) || held.limit.is_exclusive() || own.limit.is_exclusive();
    state.holders.retain(|held| !(is_rival(held) && excerpt.is_old(held.id)));
    if state.holders.iter().any(is_rival) {
        return None;
    }
    while order::holding(state.holders.iter().chain([own]).map(|held| held.limit)) <= state.holders.len() {
        // Nobody would reclaim a claim without a process.
        let old = state
            .holders
            .iter()
            .filter(|held| excerpt.is_old(held.id))
            .min_by_key(|held| (!held.process, held.until_ms))?
            .id;
        state.holders.retain(|held| held.id != old);
    }
    state.number = own.number;
    state.holders.push(Entry { until_ms: now_ms + ms(left), ..own.clone() });
    Some(state)
}
