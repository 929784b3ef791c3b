//! Decides what the first run under a new `--once-per` does. No clock, no I/O.
//!
//! A schedule is *new* if the job has no record under it, or has none for its previous period and has succeeded under
//! another in a period that this one has missed. An edited line of a crontab looks the same as a second line, so its
//! run starts, whatever another schedule has done. But as under cron, a new expression does not catch up a time before
//! it was installed, unless `catch_up.rs` finds that work owed.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

use super::OnceRecord;
use super::job::{FormerPeriod, JobMatch, JobNote, StoredId};
use crate::job::schedule::cron::ON_TIME;
use crate::job::schedule::period::{Interval, Period, is_period};

/// A run's `--once-per` schedule, with the current time and period.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cadence {
    period: Period,
    zone: TimeZone,
    now: Timestamp,
    present: Interval,
}

/// What is special about the first run under a new schedule.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum FirstRun {
    /// The scheduled time is long past, so the run closes the period instead of starting.
    Late,
    /// The same, and the run that the job has missed belongs to the next scheduled time.
    Moved(Option<FormerPeriod>),
    /// The same, but the store has no record at all, so the period stays owed.
    Unrecorded,
    /// The scheduled time is long past, but its work is owed, so the run starts.
    CatchesUp(Option<FormerPeriod>),
    /// This record shows that the job has done the period before it got its name.
    DoneWithoutName(Box<OnceRecord>),
    /// The scheduled time is long past. This record of the old schedule shows that the job has used up its attempts.
    UsedUp(Box<OnceRecord>),
    /// The run starts, although the job has succeeded for this ID of another schedule, whose period is not over.
    Repeats(String),
}

impl Cadence {
    /// Finds the period that contains `now`; `None` beyond the calendar's range.
    pub(crate) fn new(period: Period, zone: TimeZone, now: Timestamp) -> Option<Self> {
        Some(Self { present: period.at(now, &zone)?, period, zone, now })
    }

    pub(super) fn present(&self) -> &Interval {
        &self.present
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.now.as_millisecond().try_into().unwrap_or_default()
    }

    pub(crate) fn ends_ms(&self) -> Option<u64> {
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

    /// Judges the run by a key's `records`, oldest first; `None` if it starts as usual. `note` and `name` identify the
    /// job, and `most_attempts` is the run's `--attempts`.
    pub(super) fn first_run(
        &self,
        records: &[OnceRecord],
        (note, name): (&JobNote, Option<&str>),
        most_attempts: Option<u32>,
    ) -> Option<FirstRun> {
        let has_name = |record: &OnceRecord| StoredId::parse(&record.id).name == name;
        let has_keys = |record: &&OnceRecord| record.job.as_ref().is_none_or(|job| job.keys == note.keys);
        let periods = records.iter().filter(has_keys).filter(|record| is_period(period_id(record)));
        let (own, others): (Vec<_>, Vec<_>) = periods.partition(|record| has_name(record) && self.has_written(record));

        let is_first_period = name.is_some() && own.is_empty() && !others.iter().any(|record| has_name(record));
        if is_first_period && let Some(success) = self.unnamed_success(&others, note) {
            return Some(FirstRun::DoneWithoutName(success.clone().into()));
        }

        // The job's starts under another schedule or name.
        let is_namesake = |record: &OnceRecord| has_name(record) && note.match_record(record) == JobMatch::Same;
        let starts = others.into_iter().filter(|it| !it.is_closed() && (is_namesake(it) || note.has_command_of(it)));
        // Two names with one command may be two jobs, as on two hosts.
        let is_same_job = |it: &OnceRecord| is_namesake(it) || name.and(StoredId::parse(&it.id).name).is_none();
        if let Some(last) = own.last() {
            let is_missed = |period: Interval| own.iter().all(|record| period_id(record) != period.id);
            // A second line's success in an outage's first or last period says nothing about this line.
            let is_instead =
                |it: &OnceRecord| it.at_ms > last.at_ms && self.past_period_at(it.at_ms).is_some_and(is_missed);
            if !is_missed(self.previous()?) || !starts.clone().any(|it| it.done && is_same_job(it) && is_instead(it)) {
                return None;
            }
        }

        if !self.is_late_for_cron() {
            let success = starts.clone().rfind(|it| it.done && is_namesake(it) && self.is_current(it))?;
            return Some(FirstRun::Repeats(period_id(success).into()));
        }
        let Some(failure) = starts.clone().next_back().filter(|latest| !latest.done) else {
            return Some(FirstRun::Late);
        };
        let is_used_up = self.is_current(failure) && most_attempts.is_some_and(|most| failure.attempts >= most);
        is_used_up.then(|| FirstRun::UsedUp(failure.clone().into()))
    }

    /// The success of the present period among `records`, if it is that of the `note`'s command line without a name.
    fn unnamed_success<'a>(&self, records: &[&'a OnceRecord], note: &JobNote) -> Option<&'a OnceRecord> {
        let unnamed = || records.iter().copied().filter(|it| StoredId::parse(&it.id).name.is_none() && !it.is_closed());
        let success = unnamed().find(|it| it.done && period_id(it) == self.present.id)?;
        if note.has_command_of(success) {
            return Some(success);
        }
        // A manual run or a mark stands in for the line that the schedule has started last.
        let is_scheduled =
            |it: &OnceRecord| it.job.as_ref().is_some_and(|job| job.begins_ms.is_some() && !job.is_mark());
        let last = unnamed().rfind(|it| is_scheduled(it) && self.has_written(it))?;
        (!is_scheduled(success) && note.has_command_of(last)).then_some(success)
    }

    /// When the next period begins.
    pub(super) fn next(&self) -> ZonedDateTime {
        ZonedDateTime::new(self.present.end, self.zone.clone())
    }

    /// Whether a clock that is `ahead_ms` ahead was in the same period at the run's start.
    pub(super) fn is_same_period_after(&self, ahead_ms: i64) -> bool {
        let then = self.now.checked_add(SignedDuration::from_millis(ahead_ms));
        then.is_ok_and(|then| (self.present.start..self.present.end).contains(&then))
    }

    fn past_period_at(&self, at_ms: u64) -> Option<Interval> {
        let at = Timestamp::from_millisecond(at_ms.try_into().ok()?).ok().filter(|at| *at < self.present.start)?;
        self.period.at(at, &self.zone)
    }

    /// Whether the record's period contains the current time.
    fn is_current(&self, record: &OnceRecord) -> bool {
        Interval::named(period_id(record), &self.zone).is_some_and(|it| (it.start..it.end).contains(&self.now))
    }

    pub(super) fn is_late_for_cron(&self) -> bool {
        matches!(self.period, Period::Cron(_)) && self.now.duration_since(self.present.start).unsigned_abs() > ON_TIME
    }
}

fn period_id(record: &OnceRecord) -> &str {
    StoredId::parse(&record.id).id
}
