//! The clock for leases: `CLOCK_BOOTTIME`, which keeps running during suspend.
//!
//! `std::time::Instant` does not, so a lease timed with it could look valid long after the key has passed on.

mod server;

use std::ops::Add;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::poll::PollTimeout;

pub(crate) use self::server::ServerClock;
use crate::sys;

/// An instant of `CLOCK_BOOTTIME`, as the time since boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootInstant(Duration);

impl BootInstant {
    /// Later than any other instant.
    pub(crate) const NEVER: Self = Self(Duration::MAX);

    /// The current instant.
    pub fn now() -> Self {
        #[cfg(test)]
        if let Some(since_boot) = crate::testing::host::read(|host| host.since_boot) {
            return Self(since_boot);
        }
        Self(sys::clock::since_boot())
    }

    /// The instant this long after boot.
    pub const fn at(since_boot: Duration) -> Self {
        Self(since_boot)
    }

    /// The time since boot.
    pub const fn since_boot(self) -> Duration {
        self.0
    }

    /// The time from `earlier` to this instant, zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// The time from now to this instant, zero if it has passed.
    pub fn left(self) -> Duration {
        self.since(Self::now())
    }

    /// The instant `time` before this one, saturating at boot.
    #[must_use]
    pub const fn before(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(time))
    }
}

impl Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

/// `left` as a `poll` timeout, at most 24 days. Rounds up: rounding down would spin through the last millisecond.
pub fn poll_timeout(left: Duration) -> PollTimeout {
    PollTimeout::try_from(left + Duration::from_millis(1)).unwrap_or(PollTimeout::MAX)
}

/// A duration in whole milliseconds, as stored and reported.
pub fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A duration in whole microseconds.
pub fn us(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The wall clock, as the time since 1970. It can jump, so it must not time a lease.
pub fn wall() -> Duration {
    #[cfg(test)]
    if let Some(wall) = crate::testing::host::read(|host| host.wall) {
        return wall;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// [`wall`] in milliseconds.
pub fn wall_ms() -> u64 {
    ms(wall())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_never_go_below_zero() {
        let a = BootInstant::at(Duration::from_secs(5));
        let b = BootInstant::at(Duration::from_secs(7));
        assert_eq!(b.since(a), Duration::from_secs(2));
        assert_eq!(a.since(b), Duration::ZERO);
        assert_eq!(a.before(Duration::from_secs(9)), BootInstant::at(Duration::ZERO));
        assert_eq!(a + Duration::MAX, BootInstant::at(Duration::MAX));
    }

    #[test]
    fn the_clock_runs() {
        let first = BootInstant::now();
        assert!(first.since_boot() > Duration::ZERO);
        assert!(BootInstant::now() >= first);
    }
}
