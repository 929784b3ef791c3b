//! Simulated time: a true clock that no simulated process can read, and the drifting clocks that they do read.

use std::time::Duration;

use crate::clock::BootInstant;

/// True time, in nanoseconds since the start.
pub(crate) type Time = u64;

pub(crate) const MS: Time = 1_000_000;
pub(crate) const S: Time = 1_000 * MS;

/// The server's wall clock at the start, in microseconds.
const BEGINNING_US: u64 = 1_700_000_000_000_000;

/// A simulated clock that runs fast by `ppm` parts per million.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) ppm: i64,
    /// How far the clock is ahead of true time at the start, in nanoseconds.
    pub(crate) ahead: u64,
}

impl Clock {
    fn rate(self) -> u128 {
        u128::from((1_000_000 + self.ppm).unsigned_abs())
    }

    fn read(self, at: Time) -> u64 {
        self.ahead + u64::try_from(u128::from(at) * self.rate() / 1_000_000).expect("a time")
    }

    /// The first true time at which the clock reads `shown`.
    fn when(self, shown: u64) -> Time {
        let run = u128::from(shown.saturating_sub(self.ahead));
        u64::try_from((run * 1_000_000).div_ceil(self.rate())).unwrap_or(Time::MAX)
    }

    /// Reads this clock as a client's boot clock, at the true time `at`.
    pub(crate) fn boot(self, at: Time) -> BootInstant {
        BootInstant::at(Duration::from_nanos(self.read(at)))
    }

    /// Returns the true time at which the boot clock reads `shown`.
    pub(crate) fn when_boot(self, shown: BootInstant) -> Time {
        self.when(nanos(shown.since_boot()))
    }

    /// Reads this clock as the server's wall clock, in microseconds, at the true time `at`.
    pub(crate) fn wall_us(self, at: Time) -> u64 {
        BEGINNING_US + self.read(at) / 1000
    }

    /// The true time at which the server reads `shown`.
    pub(crate) fn when_wall_ms(self, shown: u64) -> Time {
        self.when((shown * 1000).saturating_sub(BEGINNING_US) * 1000)
    }
}

pub(crate) fn nanos(time: Duration) -> Time {
    u64::try_from(time.as_nanos()).unwrap_or(Time::MAX)
}

pub(crate) fn seconds(time: Time) -> f64 {
    Duration::from_nanos(time).as_secs_f64()
}
