//! Computes when Debian's cron would run a schedule in Berlin, without using rlock's code.

use jiff::ToSpan as _;
use jiff::civil::{Date, DateTime, date};
use jiff::tz::{AmbiguousOffset, TimeZone};

pub(super) const SECOND: u64 = 1000;
pub(super) const MINUTE: u64 = 60 * SECOND;
pub(super) const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;
/// Midnight before 1 January 2027. All times are milliseconds since 1970.
pub(super) const BEGINNING: u64 = 1_798_758_000_000;
pub(super) const END: u64 = BEGINNING + 365 * DAY;
pub(super) const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

fn berlin() -> TimeZone {
    TimeZone::posix(BERLIN).unwrap()
}

fn local(at: u64) -> DateTime {
    berlin().to_datetime(jiff::Timestamp::from_millisecond(at.cast_signed()).unwrap())
}

pub(super) fn shown(at: u64) -> String {
    local(at).strftime("%a %F %T").to_string()
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Days {
    All,
    /// An inclusive range of weekdays, where Monday is 1.
    OfWeek(i8, i8),
    OfMonth(i8),
}

impl Days {
    fn has(self, day: Date) -> bool {
        match self {
            Self::All => true,
            Self::OfWeek(first, last) => (first..=last).contains(&day.weekday().to_monday_one_offset()),
            Self::OfMonth(number) => day.day() == number,
        }
    }
}

/// The sorted times of a schedule, from well before the simulated year to well after it.
#[derive(Clone, Debug)]
pub(super) struct Times(Vec<u64>);

impl Times {
    pub(super) fn new(minute: i8, hours: &[i8], days: Days) -> Self {
        let zone = berlin();
        let instant = |day: Date, hour: i8| {
            let time = zone.to_ambiguous_timestamp(day.at(hour, minute, 0, 0));
            match time.offset() {
                // When the clock jumps from 02:00 to 03:00, cron starts the skipped jobs at 03:00.
                AmbiguousOffset::Gap { .. } => zone.to_timestamp(day.at(3, 0, 0, 0)),
                // When the clock is set back, cron does not start a job again in the repeated hour.
                _ => time.earlier(),
            }
        };
        let all_days = date(2026, 11, 1).series(1.day()).take(550).filter(|day| days.has(*day));
        let times = all_days.flat_map(|day| hours.iter().map(move |hour| instant(day, *hour)));
        Self(times.map(|time| time.unwrap().as_millisecond().unsigned_abs()).collect())
    }

    /// Returns the last scheduled time at or before `at`.
    pub(super) fn latest(&self, at: u64) -> u64 {
        self.0[self.0.partition_point(|time| *time <= at) - 1]
    }

    /// Returns the first scheduled time after `at`.
    pub(super) fn next(&self, at: u64) -> u64 {
        self.0[self.0.partition_point(|time| *time <= at)]
    }

    /// Returns the scheduled time that is nearest to `at`.
    pub(super) fn nearest(&self, at: u64) -> u64 {
        std::cmp::min_by_key(self.latest(at), self.next(at), |time| time.abs_diff(at))
    }

    /// Returns the shortest and the longest gap between consecutive scheduled times.
    pub(super) fn gaps(&self) -> [u64; 2] {
        let gaps = || self.0.windows(2).map(|pair| pair[1] - pair[0]);
        [gaps().min().unwrap(), gaps().max().unwrap()]
    }
}
