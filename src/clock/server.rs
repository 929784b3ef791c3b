//! Estimates a server's wall clock from its replies.

use std::time::Duration;

use super::{BootInstant, ms, wall_ms};

/// Lower and upper bounds on the server's time at the local instant `at`.
#[derive(Clone, Copy)]
struct ClockReading {
    at: BootInstant,
    earliest_ms: u64,
    latest_ms: u64,
}

impl ClockReading {
    fn range_at(self, now: BootInstant) -> (u64, u64) {
        let elapsed_ms = ms(now.since(self.at));
        (self.earliest_ms.saturating_add(elapsed_ms), self.latest_ms.saturating_add(elapsed_ms))
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct ServerClock(Option<ClockReading>);

impl ServerClock {
    /// Notes the time `server_ms` from a reply that arrived at `now`. That time may be behind by up to `lag`.
    pub(crate) fn note(&mut self, server_ms: u64, lag: Duration, now: BootInstant) {
        let new = ClockReading { at: now, earliest_ms: server_ms, latest_ms: server_ms.saturating_add(ms(lag) + 1) };
        // Keep the old estimate of the server's time if this reply agrees, so that rounding never makes it go back.
        let agrees = |(earliest_ms, latest_ms)| earliest_ms <= new.latest_ms && new.earliest_ms <= latest_ms;
        if !self.0.is_some_and(|old| agrees(old.range_at(now))) {
            self.0 = Some(new);
        }
    }

    /// The server's estimated time in milliseconds since 1970; `None` before the first reading.
    pub(crate) fn now_ms(self) -> Option<u64> {
        self.nearest_to(wall_ms(), BootInstant::now())
    }

    /// Clamps `host_ms` to the bounds on the server's time. A correct host clock is more precise than the replies.
    fn nearest_to(self, host_ms: u64, now: BootInstant) -> Option<u64> {
        let (earliest_ms, latest_ms) = self.0?.range_at(now);
        Some(host_ms.clamp(earliest_ms, latest_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_time_counts_only_where_the_server_allows_it() {
        let at = |ms| BootInstant::at(Duration::from_millis(ms));
        let mut clock = ServerClock::default();
        assert_eq!(clock.nearest_to(1, at(0)), None);
        clock.note(5000, Duration::from_secs(1), at(0));
        clock.note(5000, Duration::from_secs(1), at(300));
        assert_eq!([0, 5700, 99_000].map(|host_ms| clock.nearest_to(host_ms, at(400))), [5400, 5700, 6401].map(Some));
        clock.note(1000, Duration::ZERO, at(500));
        assert_eq!(clock.nearest_to(0, at(500)), Some(1000));
    }
}
