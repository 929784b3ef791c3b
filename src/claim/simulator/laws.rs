//! The invariants of a single operation of the locking rule, judged from the states before and after it.

use crate::claim::{AcquireRequest, ClaimId, Entry, Op, State, Tombstone};

/// The invariant that `op` violated at `now_ms`, if any.
pub(crate) fn broken(old: &State, new: &State, op: &Op, now_ms: u64) -> Option<&'static str> {
    let laws = [
        ("the holders exceed a limit", new.holders.iter().all(|held| new.holders.len() <= capacity(held))),
        ("a claim appears twice", all_different(new)),
        ("the head of the queue could have been granted", head_is_blocked(new, now_ms)),
        ("a holder was removed", holders_stay(old, new, op, now_ms)),
        ("a waiter was removed", waiters_stay(old, new, op, now_ms)),
        ("a waiter was overtaken", order_is_kept(old, new, op.id())),
        ("a lease was shortened", leases_grow(old, new, op)),
        ("the token fell, was reused or was raised needlessly", tokens_grow(old, new, op)),
        ("a tombstone was lost or ignored", tombstones_persist(old, new, now_ms)),
        ("a tombstone is missing or too short", tombstones_are_left(old, new, op, now_ms)),
    ];
    laws.into_iter().find(|(_, kept)| !kept).map(|(law, _)| law)
}

/// How many holders the claim allows; unbounded for a shared lock.
fn capacity(entry: &Entry) -> usize {
    match u32::from(entry.limit) {
        0 => usize::MAX,
        limit => limit as usize,
    }
}

fn find(entries: &[Entry], id: ClaimId) -> Option<&Entry> {
    entries.iter().find(|entry| entry.id == id)
}

fn tombstone(state: &State, id: ClaimId) -> Option<&Tombstone> {
    state.tombstones.iter().find(|tombstone| tombstone.id == id)
}

fn all_different(new: &State) -> bool {
    let mut ids: Vec<_> = new.holders.iter().chain(&new.queue).map(|entry| entry.id).collect();
    ids.sort();
    ids.windows(2).all(|pair| pair[0] != pair[1])
}

fn head_is_blocked(new: &State, now_ms: u64) -> bool {
    let none_lapsed = new.holders.iter().all(|held| held.until_ms > now_ms);
    let together = new.holders.len() + 1;
    none_lapsed
        && new.queue.first().is_none_or(|head| {
            head.until_ms > now_ms
                && (together > capacity(head) || new.holders.iter().any(|held| together > capacity(held)))
        })
}

fn holders_stay(old: &State, new: &State, op: &Op, now_ms: u64) -> bool {
    let by = op.id();
    old.holders.iter().all(|held| {
        let own = held.id == by
            && match op {
                Op::Release { .. } => true,
                Op::Finish { left_ms, .. } => *left_ms == 0 || tombstone(old, by).is_some_and(|before| before.revoked),
                Op::Revoke { .. } => !held.process,
                Op::Acquire(_) | Op::Renew(_) | Op::Amend(_) => false,
            };
        held.until_ms <= now_ms || own || find(&new.holders, held.id).is_some()
    })
}

fn waiters_stay(old: &State, new: &State, op: &Op, now_ms: u64) -> bool {
    old.queue.iter().all(|waiter| {
        let own = waiter.id == op.id() && !matches!(op, Op::Acquire(AcquireRequest { wait: true, .. }) | Op::Renew(_));
        let is_present = find(&new.queue, waiter.id).or_else(|| find(&new.holders, waiter.id)).is_some();
        waiter.until_ms <= now_ms || own || is_present
    })
}

/// Checks that waiters keep their order, with a newcomer at the tail. A served waiter was ahead of all remaining ones,
/// and a claim is granted without queueing only if the queue is empty.
fn order_is_kept(old: &State, new: &State, by: ClaimId) -> bool {
    // A waiter that lost its place and queued again is a newcomer.
    let old_place =
        |entry: &Entry| old.queue.iter().position(|old| old.id == entry.id && old.since_ms == entry.since_ms);
    let places: Vec<_> = new.queue.iter().map(|waiter| old_place(waiter).unwrap_or(usize::MAX)).collect();
    let newcomers = places.iter().filter(|place| **place == usize::MAX).count();
    let in_order = newcomers <= 1 && places.windows(2).all(|pair| pair[0] < pair[1]);
    let arrived = new.holders.iter().filter(|held| find(&old.holders, held.id).is_none());
    let none_passed = arrived.into_iter().all(|held| match old.queue.iter().position(|waiter| waiter.id == held.id) {
        Some(served) => places.iter().all(|waiting| served < *waiting),
        None => held.id == by && new.queue.is_empty(),
    });
    in_order && none_passed
}

fn leases_grow(old: &State, new: &State, op: &Op) -> bool {
    old.holders.iter().all(|before| {
        let Some(after) = find(&new.holders, before.id) else { return true };
        let granted_anew = after.since_ms > before.since_ms;
        let finished = matches!(op, Op::Finish { .. }) && before.id == op.id();
        let same = after.until_ms == before.until_ms;
        let grown = after.until_ms > before.until_ms && tombstone(old, before.id).is_none();
        granted_anew || finished || same || grown
    })
}

fn tokens_grow(old: &State, new: &State, op: &Op) -> bool {
    let by = op.id();
    let mut arrived = new.holders.iter().filter(|held| find(&old.holders, held.id).is_none());
    // A renewal may raise its own claim's token.
    let raised = |before: &Entry| match op {
        Op::Renew(renew) if renew.id == before.id && tombstone(old, by).is_none() => {
            before.token.max(renew.token.unwrap_or(0))
        }
        _ => before.token,
    };
    let kept = old.holders.iter().all(|before| {
        find(&new.holders, before.id)
            .is_none_or(|after| after.token == raised(before) || after.since_ms > before.since_ms)
    });
    // The token may rise without a new holder: one operation can both grant a claim and remove it.
    let own = matches!(op, Op::Renew(_)) || find(&old.queue, by).is_some_and(|waiter| waiter.limit.is_exclusive());
    let exclusive = |held: &Entry| held.limit.is_exclusive() && held.token == new.last_token;
    let due = new.last_token == old.last_token || own || new.holders.iter().any(exclusive);
    let given = arrived.all(|held| match op {
        Op::Renew(_) => held.token >= old.last_token,
        _ if held.limit.is_exclusive() => held.token > old.last_token && held.token == new.last_token,
        _ => held.token <= new.last_token,
    });
    new.last_token >= old.last_token && kept && given && due
}

/// Checks that tombstones, the notes of released and revoked claims, last until they expire and keep those claims from
/// returning, and that a release never reverts to a revocation.
fn tombstones_persist(old: &State, new: &State, now_ms: u64) -> bool {
    let persist = old.tombstones.iter().filter(|before| before.until_ms > now_ms).all(|before| {
        tombstone(new, before.id)
            .is_some_and(|after| after.until_ms >= before.until_ms && (before.revoked || !after.revoked))
    });
    let out = new.queue.iter().all(|waiter| tombstone(new, waiter.id).is_none());
    let kept_out = |id| tombstone(old, id).is_some_and(|before| before.until_ms > now_ms);
    let held = new.holders.iter().all(|held| !kept_out(held.id) || find(&old.holders, held.id).is_some());
    persist && out && held
}

/// Checks that the store remembers a released or revoked claim for at least a minute beyond its lease.
fn tombstones_are_left(old: &State, new: &State, op: &Op, now_ms: u64) -> bool {
    let by = op.id();
    let lease = find(&old.holders, by).map_or(0, |held| held.until_ms).max(now_ms);
    let left = tombstone(new, by).is_some_and(|after| after.until_ms >= lease + 60_000);
    let is_released = left && tombstone(new, by).is_some_and(|after| !after.revoked);
    match op {
        Op::Release { .. } | Op::Finish { .. } => is_released,
        Op::Revoke { .. } => left,
        Op::Acquire(_) | Op::Renew(_) | Op::Amend(_) => true,
    }
}
