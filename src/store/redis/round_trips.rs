//! What the replies so far say about the distance to a server.

use std::time::Duration;

use crate::timing;

/// How many replies, all slow, show that a server is distant and not just busy.
const PROOF: u8 = 3;

/// The measured round trips.
#[derive(Clone, Copy, Default)]
pub(super) struct RoundTrips {
    /// Newest first.
    last: [Option<Duration>; 2],
    count: u8,
    was_quick: bool,
}

impl RoundTrips {
    pub(super) fn add(&mut self, one: Duration) {
        self.last = [Some(one), self.last[0]];
        self.count = self.count.saturating_add(1);
        self.was_quick |= one < timing::DISTANT;
    }

    /// The shorter of the last two: one slow reply must not lengthen every later timeout.
    pub(super) fn shorter(self) -> Option<Duration> {
        self.last.into_iter().flatten().min()
    }

    /// `None` if it takes more replies to tell.
    pub(super) fn is_distant(self) -> Option<bool> {
        (self.was_quick || self.count >= PROOF).then_some(!self.was_quick)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
