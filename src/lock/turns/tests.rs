//! Turns on a real claim file. Each `Turns` has descriptors of its own, as a process would.

use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use super::*;
use crate::sys;

/// A claim whose file is removed at the end.
struct Adopted(ClaimId, ClaimFile);

impl Adopted {
    fn new() -> Self {
        let id = crate::run::new_claim_id().unwrap();
        Self(id, ClaimFile::create(id).unwrap())
    }

    fn adopter(&self) -> Turns {
        Turns::under(self.0, &ClaimFile::find(self.0).unwrap()).unwrap()
    }

    /// A run with the turn `number`, if there is room.
    fn take(&self, number: u32, parent: ClaimId, limit: u32) -> Option<(Turns, Turn)> {
        let turns = self.adopter();
        let ancestors = turns.join(&[vec![parent]], soon()).unwrap();
        let limit = Limit::of(limit);
        let wanted = Turn::new(turns.new_id(number), self.0, ancestors.first(), (limit, limit));
        let turn = turns.take(&wanted, true, soon()).unwrap()?;
        Some((turns, turn))
    }
}

impl Drop for Adopted {
    fn drop(&mut self) {
        self.1.remove();
    }
}

fn soon() -> BootInstant {
    BootInstant::now() + Duration::from_secs(30)
}

#[test]
fn the_smallest_limit_applies_and_slots_are_reused() {
    let claim = Adopted::new();
    let [first, second] = [(1, 0), (2, 2)].map(|(number, limit)| claim.take(number, claim.0, limit).unwrap());
    assert_eq!([first.1.slot, second.1.slot], [Some(1), Some(2)]);
    assert!(claim.take(3, claim.0, 0).is_none());
    first.0.leave();
    assert!(claim.take(3, claim.0, 1).is_none());
    assert_eq!(claim.take(3, claim.0, 0).unwrap().1.slot, Some(1));
}

#[test]
fn a_turn_lasts_as_long_as_the_turns_inside_it() {
    let claim = Adopted::new();
    let outer = claim.take(1, claim.0, 1).unwrap();
    let middle = claim.take(2, outer.1.id, 1).unwrap();
    let inner = claim.take(3, middle.1.id, 1).unwrap();
    let ids = [vec![outer.1.id], vec![ClaimId::from_bits(7), inner.1.id], vec![claim.0]];
    assert_eq!(claim.adopter().lineage(&ids).unwrap().len(), 3);
    assert_eq!(claim.adopter().holders().len(), 3);
    outer.0.leave();
    middle.0.leave();
    assert!(claim.take(4, claim.0, 1).is_none());
    inner.0.leave();
    assert!(claim.take(4, claim.0, 1).is_some());
}

#[test]
fn every_turn_lasts_as_long_as_a_turn_far_inside_it() {
    // The chain ends at the turn with the limit 2.
    for limits in [[1; 12], [1, 1, 1, 1, 1, 2, 1, 1, 1, 1, 1, 1]] {
        for ended in 0..limits.len() - 1 {
            let claim = Adopted::new();
            let mut runs: Vec<(Turns, Turn)> = Vec::new();
            for (number, limit) in (1..).zip(limits) {
                runs.push(claim.take(number, runs.last().map_or(claim.0, |run| run.1.id), limit).unwrap());
            }
            let (innermost, between) = runs[ended..].split_last().unwrap();
            for (turns, _) in between {
                turns.leave();
            }

            let sibling = |limit| claim.take(100, runs[ended].1.parent, limit).is_some();
            assert_eq!([sibling(1), sibling(0)], [false, limits[ended] == 2], "{limits:?} {ended}");
            innermost.0.leave();
            assert!(sibling(1), "{limits:?} {ended}");
        }
    }
}

#[test]
fn a_lock_on_the_whole_file_hides_no_turn() {
    let claim = Adopted::new();
    assert!(sys::set_file_lock(claim.1.as_raw_fd(), libc::F_RDLCK));
    let first = claim.take(1, claim.0, 1).unwrap();
    assert!(claim.take(2, claim.0, 1).is_none());
    first.0.leave();
    assert!(claim.take(2, claim.0, 1).is_some());
}

#[test]
fn runs_that_race_never_exceed_the_limit() {
    let claim = Adopted::new();
    let running = AtomicU32::new(0);
    let race = |number| {
        for _ in 0..100 {
            let (turns, _) = std::iter::repeat_with(|| claim.take(number, claim.0, 2)).flatten().next().unwrap();
            assert!(running.fetch_add(1, Ordering::SeqCst) < 2);
            thread::yield_now();
            running.fetch_sub(1, Ordering::SeqCst);
            turns.leave();
        }
    };
    thread::scope(|scope| (1..=4).for_each(|number| drop(scope.spawn(move || race(number)))));
}
