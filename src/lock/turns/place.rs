//! A place in the queue for a turn, as one number that sorts in the order of the queue. No I/O.
//!
//! From its highest bits down, it says whether the run lacks `--next`, gives its ticket, and gives the second at which
//! it last asked. A suspended run stops asking, and the others pass it.

use super::board::GREATEST_VALUE;
use crate::timing;

const SECOND_BITS: u32 = 8;
const SECONDS: u32 = 1 << SECOND_BITS;
/// The first place of the runs that lack `--next`.
const ORDINARY: u32 = GREATEST_VALUE / 2 + 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TurnPlace(pub(super) u32);

impl TurnPlace {
    /// The last place of the runs that have `--next`, or of all runs.
    pub(super) fn last(is_next: bool) -> Self {
        Self(if is_next { ORDINARY - 1 } else { GREATEST_VALUE })
    }

    /// The place behind the `others` that go first. Runs share the last ticket if a queue has not been empty for half a
    /// million turns.
    pub(super) fn behind(others: &[Self], is_next: bool) -> Self {
        let first = if is_next { SECONDS } else { ORDINARY };
        let next = others.iter().map(|other| other.0 + SECONDS).fold(first, u32::max);
        Self(next.min(Self::last(is_next).0))
    }

    /// The same place, of a run that has asked at `now_ms`.
    pub(super) fn asked_at(self, now_ms: u64) -> Self {
        Self(self.ticket() << SECOND_BITS | second_of(now_ms))
    }

    /// The last place that goes before this one.
    pub(super) fn last_ahead(self) -> Self {
        Self((self.ticket() << SECOND_BITS).saturating_sub(1))
    }

    pub(super) fn ticket(self) -> u32 {
        self.0 >> SECOND_BITS
    }

    /// Whether the run has asked recently. It may have done so just after `now_ms` was read.
    pub(super) fn is_kept(self, now_ms: u64) -> bool {
        let age = (second_of(now_ms) + 1).wrapping_sub(self.0) % SECONDS;
        u64::from(age) <= 1 + timing::WINDOW.as_secs()
    }
}

fn second_of(now_ms: u64) -> u32 {
    u32::try_from(now_ms / 1000 % u64::from(SECONDS)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_sort_by_next_and_then_by_arrival() {
        let first = TurnPlace::behind(&[], false).asked_at(200_000);
        let second = TurnPlace::behind(&[first], false).asked_at(1000);
        let urgent = TurnPlace::behind(&[], true).asked_at(255_000);
        assert!(urgent <= first.last_ahead() && first <= second.last_ahead() && urgent > urgent.last_ahead());
        for is_next in [false, true] {
            let last = TurnPlace::last(is_next);
            assert_eq!(TurnPlace::behind(&[last], is_next).ticket(), last.ticket());
        }
    }

    #[test]
    fn a_run_that_no_longer_asks_loses_its_place() {
        for asked in [5_u64, 250, 255, 1_000_000] {
            let place = TurnPlace::behind(&[], false).asked_at(asked * 1000);
            let kept = [asked - 1, asked, asked + 3, asked + 4, asked + 200].map(|now| place.is_kept(now * 1000));
            assert_eq!(kept, [true, true, true, false, false]);
        }
    }
}
