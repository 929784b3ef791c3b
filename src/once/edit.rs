//! Decides whether a job's records under another schedule count for the current period. No clock, no I/O.
//!
//! At its first run, an edited line of a crontab looks the same as a second line. So the run starts, whatever another
//! schedule has done. The one exception: a new cron expression does not catch up a time before it was installed.
//! A schedule that the job has had before is not new. A login that may not list records sees no other schedule.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

use super::OnceRecord;
use super::ambiguity::Ambiguity;
use super::job::{JobMatch, JobNote, StoredId};
use super::period::{Interval, Period};
use super::schedule::ON_TIME;

/// A run's `--once-per` schedule, with the current time and period.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cadence {
    period: Period,
    zone: TimeZone,
    now: Timestamp,
    present: Interval,
}

/// The job's record under another schedule, for a period that is not over.
#[derive(Clone, Debug)]
pub(super) struct PriorRecord {
    pub(super) record: OnceRecord,
    /// Whether the record counts for the current period. If not, the run starts and may repeat the work.
    pub(super) counts: bool,
    pub(super) ambiguity: Ambiguity,
}

impl Cadence {
    /// Finds the period that contains `now`; `None` beyond the calendar's range.
    pub(crate) fn new(period: Period, zone: TimeZone, now: Timestamp) -> Option<Self> {
        Some(Self { present: period.at(now, &zone)?, period, zone, now })
    }

    pub(super) fn ends_ms(&self) -> Option<u64> {
        self.present.end.as_millisecond().try_into().ok()
    }

    /// The checksum of the cron expression, if the schedule is one.
    pub(super) fn checksum(&self) -> Option<u16> {
        if let Period::Cron(schedule) = &self.period { Some(schedule.checksum()) } else { None }
    }

    pub(super) fn previous(&self) -> Option<Interval> {
        self.period.at(self.present.start.checked_sub(SignedDuration::from_secs(1)).ok()?, &self.zone)
    }

    /// Whether a run under this schedule has written the record. Two cron expressions can share some of their IDs.
    pub(super) fn has_written(&self, record: &OnceRecord) -> bool {
        let checksum = record.job.as_ref().and_then(|job| job.schedule);
        (checksum.is_none() || checksum == self.checksum()) && self.period.has_id(period_id(record))
    }

    /// Finds the job's record under another schedule among a key's `records`; `None` unless this schedule is new to the
    /// job. `note` and `name` identify the job, and `most_attempts` is the run's `--attempts`.
    pub(super) fn prior_record(
        &self,
        records: &[OnceRecord],
        (note, name): (&JobNote, Option<&str>),
        most_attempts: Option<u32>,
    ) -> Option<PriorRecord> {
        let has_keys = |record: &&OnceRecord| record.job.as_ref().is_none_or(|job| job.keys == note.keys);
        let of_job = records.iter().filter(|record| StoredId::parse(&record.id).name == name).filter(has_keys);
        if of_job.clone().any(|record| self.has_written(record)) {
            return None;
        }
        // Ignore successes with zero attempts, which are copies from another schedule.
        let has_succeeded = |record: &OnceRecord| record.done && record.attempts > 0;
        let is_used_up = |record: &OnceRecord| most_attempts.is_some_and(|most| record.attempts >= most);
        let record = of_job
            .filter(|record| note.match_record(record) == JobMatch::Same && self.is_current(record))
            .filter(|record| has_succeeded(record) || is_used_up(record))
            .max_by_key(|record| record.done)?;
        let other_id = period_id(record).to_owned();
        if self.is_late_for_cron() {
            let next = ZonedDateTime::new(self.present.end, self.zone.clone());
            return Some(PriorRecord {
                record: record.clone(),
                counts: true,
                ambiguity: Ambiguity::Counted { other_id, next },
            });
        }
        record.done.then(|| PriorRecord {
            record: record.clone(),
            counts: false,
            ambiguity: Ambiguity::NotCounted(other_id),
        })
    }

    /// Whether the record's period contains the current time.
    fn is_current(&self, record: &OnceRecord) -> bool {
        Interval::named(period_id(record), &self.zone).is_some_and(|it| (it.start..it.end).contains(&self.now))
    }

    fn is_late_for_cron(&self) -> bool {
        matches!(self.period, Period::Cron(_)) && self.now.duration_since(self.present.start).unsigned_abs() > ON_TIME
    }
}

fn period_id(record: &OnceRecord) -> &str {
    StoredId::parse(&record.id).id
}
