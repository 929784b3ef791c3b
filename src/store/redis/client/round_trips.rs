//! Estimates the round trip to a server.

use std::time::Duration;

/// The last two round trips, newest first.
#[derive(Clone, Copy, Default)]
pub(super) struct RoundTrips([Option<Duration>; 2]);

impl RoundTrips {
    pub(super) fn add(&mut self, one: Duration) {
        self.0 = [Some(one), self.0[0]];
    }

    /// Returns the shorter of the last two round trips: one slow reply must not lengthen every later timeout.
    pub(super) fn shorter(self) -> Option<Duration> {
        self.0.into_iter().flatten().min()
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
