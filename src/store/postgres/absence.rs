//! Keeps the place and the grant of a waiter that rests without a connection. No clock, no I/O.
//!
//! Before it logs out, the waiter moves the end of its place to [`timing::HEARTBEAT`] after its return. If it is
//! granted the key meanwhile, its time to confirm that counts from its return too. So it does not miss its turn, and a
//! dead waiter holds up the queue until [`timing::WINDOW`] after it should have returned.

use std::collections::HashMap;
use std::time::Duration;

use super::layout::Snapshot;
use crate::claim::{ClaimId, Entry, State};
use crate::clock::ms;
use crate::timing;

/// A waiter must return while the store still remembers that it was removed or superseded.
pub(super) const LONGEST_ABSENCE: Duration = timing::TOMBSTONE.saturating_sub(timing::HEARTBEAT);

/// Returns how long a waiter whose place ends at `until_ms` is still away. More than a waiter can announce means that
/// the clock was set back, and counts as nothing.
pub(super) fn left(until_ms: u64, now_ms: u64) -> Duration {
    let left = Duration::from_millis(until_ms.saturating_sub(now_ms)).saturating_sub(timing::HEARTBEAT);
    if left > LONGEST_ABSENCE { Duration::ZERO } else { left }
}

/// Gives the absent claims of `snapshot` their time in `state`, to which an operation of the claim `own` has led.
/// The locking rule knows no absence, and shortens it as if the clock had been set back.
pub(super) fn honour(snapshot: &Snapshot, own: ClaimId, state: &mut State) {
    let now_ms = snapshot.now_ms();
    let others = || snapshot.rows.iter().filter(|row| row.id != own).map(|row| &row.claim);
    let return_of = |waiter: &Entry| (waiter.id, now_ms + ms(left(waiter.until_ms, now_ms)));
    let returns: HashMap<_, _> = others().filter_map(|claim| claim.waits.as_ref()).map(return_of).collect();
    let return_ms = |id| returns.get(&id).copied().filter(|return_ms| *return_ms > now_ms);

    let may_be_absent = |held: &&Entry| {
        held.since_ms <= now_ms && held.until_ms.saturating_sub(held.since_ms) <= ms(LONGEST_ABSENCE + timing::WINDOW)
    };
    let granted = others().filter_map(|claim| claim.holds.as_ref()).filter(may_be_absent);
    let grants: HashMap<_, _> = granted.map(|held| (held.id, held.until_ms)).collect();

    for waiter in &mut state.queue {
        waiter.until_ms = return_ms(waiter.id).map_or(waiter.until_ms, |at_ms| at_ms + ms(timing::HEARTBEAT));
    }
    for held in &mut state.holders {
        let window_end = return_ms(held.id).map(|at_ms| at_ms + held.ttl_ms.min(ms(timing::WINDOW)));
        held.until_ms = window_end.or(grants.get(&held.id).copied()).unwrap_or(held.until_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{AcquireRequest, Limit, Op};
    use crate::clock::BootInstant;
    use crate::store::postgres::plan::Plan;
    use crate::store::postgres::plan::tests::commit;
    use crate::store::postgres::recovery::decide;

    const START_MS: u64 = 10_000_000;

    fn acquire(claim: u128) -> Op {
        let id = ClaimId::from_bits(claim);
        let metadata = String::new();
        Op::Acquire(AcquireRequest { id, limit: Limit::EXCLUSIVE, ttl_ms: 5000, process: true, wait: true, metadata })
    }

    /// Applies `op` at `now_ms`. Returns the holder, and the time at which its lease ends.
    fn apply(tables: &mut Snapshot, op: &Op, now_ms: u64) -> (u128, u64) {
        tables.now_us = now_ms * 1000;
        let decision = decide(tables, op, None, Duration::ZERO, BootInstant::at(Duration::ZERO)).unwrap();
        let plan = Plan::of(tables, op, &decision, now_ms);
        assert!(commit(tables, plan));
        let held = &tables.state().holders[0];
        (held.id.bits(), held.until_ms)
    }

    /// Returns a key whose holder has just passed it to claim 2, which is away for 40 s. Claim 3 waits behind it.
    fn granted_in_absence() -> Snapshot {
        let mut tables = Snapshot { epoch: Some(0), ..Snapshot::default() };
        for claim in 1..=2 {
            apply(&mut tables, &acquire(claim), START_MS);
        }
        tables.rows[1].claim.waits.as_mut().unwrap().until_ms += 40_000;
        apply(&mut tables, &acquire(3), START_MS + 1);
        let release = Op::Release { id: ClaimId::from_bits(1), ttl_ms: 0 };
        assert_eq!(apply(&mut tables, &release, START_MS + 2), (2, START_MS + 43_000));
        tables
    }

    #[test]
    fn a_grant_waits_for_an_absent_waiter_whatever_its_ttl() {
        let mut tables = granted_in_absence();
        assert_eq!(apply(&mut tables, &acquire(3), START_MS + 1000), (2, START_MS + 43_000));
        assert_eq!(apply(&mut tables, &acquire(2), START_MS + 42_000), (2, START_MS + 47_000));
    }

    #[test]
    fn a_waiter_that_returns_early_gets_only_its_ttl() {
        assert_eq!(apply(&mut granted_in_absence(), &acquire(2), START_MS + 1000), (2, START_MS + 6000));
    }

    #[test]
    fn a_dead_waiter_is_passed_one_window_after_it_should_have_returned() {
        let mut tables = granted_in_absence();
        assert_eq!(apply(&mut tables, &acquire(3), START_MS + 42_999).0, 2);
        assert_eq!(apply(&mut tables, &acquire(3), START_MS + 43_000).0, 3);
    }

    #[test]
    fn a_clock_that_was_set_back_shortens_places_and_leases() {
        let mut tables = granted_in_absence();
        let now_ms = START_MS - 3_600_000;
        assert_eq!(apply(&mut tables, &acquire(4), now_ms), (2, now_ms + 5000));
        assert_eq!(tables.state().queue[0].until_ms, now_ms + ms(timing::HEARTBEAT));
    }
}
