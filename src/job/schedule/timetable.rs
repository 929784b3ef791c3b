//! When a job should run, by `--once-per` or by the cron expression of `--expect`, and how late it may be.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use ring::digest::{SHA256, digest};

use super::due::Due;
use crate::clock::ms;
use crate::job::schedule::cron::ON_TIME;
use crate::job::schedule::period::Period;

/// How long after its scheduled time a job is overdue without `--overdue-after`. It applies only to a job that starts
/// within `ON_TIME`: a later one is probably not started by the cron expression that rlock was given.
const USUAL_LIMIT: Duration = Duration::from_secs(3600);
/// How early a scheduler may fire if it follows another host's clock.
const EARLY_MS: u64 = 5000;
/// The length of the day on which summer time begins.
pub(crate) const SHORTEST_DAY_MS: u64 = 23 * 3_600_000;
/// The length of the day on which it ends.
pub(crate) const LONGEST_DAY_MS: u64 = 25 * 3_600_000;

#[derive(Clone, Debug)]
pub(crate) struct Timetable {
    period: Period,
    zone: TimeZone,
    /// The zone as a POSIX rule, which other hosts can read.
    posix_zone: Option<String>,
    /// Whether a run counts only for the period in which it started, as with `--once-per`. Otherwise a success also
    /// satisfies the scheduled times that passed while it ran.
    is_once: bool,
    overdue_after: Option<Duration>,
    jitter: Duration,
}

impl Timetable {
    pub(crate) fn of_once_per(zone: TimeZone, period: Period) -> Self {
        Self { period, zone, posix_zone: None, is_once: true, overdue_after: None, jitter: Duration::ZERO }
    }

    pub(crate) fn of_expect(zone: TimeZone, period: Period) -> Self {
        Self { is_once: false, ..Self::of_once_per(zone, period) }
    }

    pub(crate) fn with_limits(self, overdue_after: Option<Duration>, jitter: Duration) -> Self {
        Self { overdue_after, jitter, ..self }
    }

    pub(crate) fn with_posix_zone(self, posix_zone: String) -> Self {
        Self { posix_zone: Some(posix_zone), ..self }
    }

    /// Rebuilds the scheduled times from the [`Self::schedule`] and the [`Self::posix_zone`] that a run has stored.
    pub(in crate::job) fn stored(schedule: &str, posix_zone: &str) -> Option<Self> {
        Some(Self::of_once_per(TimeZone::posix(posix_zone).ok()?, Period::from_text(schedule)?))
    }

    pub(crate) fn schedule(&self) -> String {
        self.period.text()
    }

    pub(crate) fn posix_zone(&self) -> Option<String> {
        self.posix_zone.clone()
    }

    pub(crate) fn overdue_after_ms(&self) -> Option<u64> {
        self.overdue_after.map(ms)
    }

    /// Whether `--expect` or `--overdue-after` was given.
    pub(crate) fn is_asked_for(&self) -> bool {
        !self.is_once || self.overdue_after.is_some()
    }

    /// The start and the end of the period that contains `at_ms`.
    pub(crate) fn around(&self, at_ms: u64) -> Option<(u64, u64)> {
        let at_ms = at_ms.saturating_add(self.early_ms());
        let period = self.period.at(Timestamp::from_millisecond(at_ms.try_into().ok()?).ok()?, &self.zone)?;
        Some((period.start_ms(), period.end_ms()))
    }

    /// The start and the end of the period after that of `at_ms`.
    pub(crate) fn following(&self, at_ms: u64) -> Option<(u64, u64)> {
        self.around(self.around(at_ms)?.1)
    }

    /// The last instant before the period of `at_ms`.
    pub(crate) fn before_period_of(&self, at_ms: u64) -> Option<u64> {
        Some(self.around(at_ms)?.0.saturating_sub(self.early_ms() + 1))
    }

    pub(crate) fn is_cron(&self) -> bool {
        matches!(self.period, Period::Cron(_))
    }

    pub(crate) fn zone(&self) -> TimeZone {
        self.zone.clone()
    }

    fn early_ms(&self) -> u64 {
        if self.is_once { 0 } else { EARLY_MS }
    }

    /// The longest time between two successes, if the second is in the period of `at_ms`.
    pub(crate) fn longest_gap(&self, at_ms: u64) -> Option<Duration> {
        let (_, end_ms) = self.around(at_ms)?;
        let (previous_ms, _) = self.around(self.before_period_of(at_ms)?)?;
        Some(Duration::from_millis(end_ms - previous_ms))
    }

    /// When `--overdue-after` makes a job overdue whose first run was launched at `launched_ms`.
    pub(crate) fn first_limit_ms(&self, launched_ms: u64) -> Option<u64> {
        Some(launched_ms.saturating_add(ms(self.overdue_after?)))
    }

    /// Computes when the job is next due and overdue, after a run with these times. `granted_ms` is `None` if the
    /// command did not start.
    pub(crate) fn due(&self, launched_ms: u64, granted_ms: Option<u64>, ended_ms: u64) -> Option<Due> {
        let (period_ms, end_ms) = self.around(launched_ms)?;
        let next_ms = if self.is_once { end_ms } else { self.around(ended_ms)?.1.max(end_ms) };
        let next_end_ms = if next_ms > end_ms { Some(self.around(next_ms)?.1) } else { None };
        let is_on_time = granted_ms.is_some_and(|at_ms| at_ms <= period_ms + ms(ON_TIME + self.jitter));
        let usual = (is_on_time && self.is_cron()).then(|| USUAL_LIMIT + self.jitter);
        let after_ms = self.overdue_after.or(usual).map(ms);
        let chosen = self.overdue_after.is_some();
        Some(Due { timetable: self.checksum(), period_ms, next_ms, next_end_ms, after_ms, chosen })
    }

    /// A checksum of a sample of the scheduled times and of `--overdue-after`. Neither the expression's spelling nor
    /// the zone's name affects it.
    pub(crate) fn checksum(&self) -> u32 {
        const FROM_MS: u64 = 1_767_225_600_000;
        const STEP_MS: u64 = 37 * 3_600_000 + 17 * 60_000;
        let periods = (0..16).filter_map(|step| self.around(FROM_MS + step * STEP_MS));
        let numbers = periods.flat_map(<[u64; 2]>::from).chain(self.overdue_after.map(ms));
        let bytes: Vec<_> = numbers.flat_map(u64::to_be_bytes).collect();
        u32::from_be_bytes(digest(&SHA256, &bytes).as_ref().first_chunk().copied().unwrap_or_default())
    }
}
