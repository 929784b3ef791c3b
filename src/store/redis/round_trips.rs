//! What the replies so far say about the distance to a server.

use std::time::Duration;

use crate::timing;

/// How many equally slow replies show that a server is distant. A busy host delays each by a different amount.
const PROOF: u8 = 3;
/// After this many replies without that proof, none is requested for its sake.
const MOST_SOUNDINGS: u8 = 8;

/// The measured round trips.
#[derive(Clone, Copy, Default)]
pub(super) struct RoundTrips {
    /// Newest first.
    last: [Option<Duration>; 2],
    count: u8,
    least: Option<Duration>,
    /// How many were within a tenth of the least.
    alike: u8,
}

impl RoundTrips {
    pub(super) fn add(&mut self, one: Duration) {
        self.last = [Some(one), self.last[0]];
        self.count = self.count.saturating_add(1);
        let least = self.least.unwrap_or(one);
        if one.abs_diff(least) <= least / 10 {
            self.alike = self.alike.saturating_add(1);
        } else if one < least {
            self.alike = 1;
        }
        self.least = Some(least.min(one));
    }

    /// The shorter of the last two: one slow reply must not lengthen every later timeout.
    pub(super) fn shorter(self) -> Option<Duration> {
        self.last.into_iter().flatten().min()
    }

    /// `None` if it takes more replies to tell.
    pub(super) fn is_distant(self) -> Option<bool> {
        if self.least? < timing::DISTANT {
            return Some(false);
        }
        (self.alike >= PROOF || self.count >= MOST_SOUNDINGS).then_some(self.alike >= PROOF)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_host_is_not_taken_for_distance() {
        let after = |all: &[u64]| {
            let mut round_trips = RoundTrips::default();
            for ms in all {
                round_trips.add(Duration::from_millis(*ms));
            }
            round_trips.is_distant()
        };
        assert_eq!(
            [after(&[10, 10]), after(&[30, 10, 11, 50, 10]), after(&[9, 9, 9, 1])],
            [None, Some(true), Some(false)]
        );
        assert_eq!(after(&[40, 40, 12, 28, 8, 16, 8, 20]), Some(false));
    }

    #[test]
    fn one_slow_reply_does_not_raise_the_round_trip() {
        let ms = Duration::from_millis;
        let mut round_trips = RoundTrips::default();
        assert_eq!(round_trips.shorter(), None);
        for (one, shorter) in [(900, 900), (2, 2), (3, 2), (900, 3), (4, 4), (900, 4), (800, 800), (850, 800)] {
            round_trips.add(ms(one));
            assert_eq!(round_trips.shorter(), Some(ms(shorter)));
        }
    }
}
