//! Decides whether a run that is late for a new cron expression catches up all the same, because its work is owed.

use super::OnceRecord;
use super::edit::{Cadence, FirstRun};
use super::job::{FormerPeriod, JobNote, StoredId};
use crate::job::schedule::period::Interval;
use crate::job::schedule::timetable::LONGEST_DAY_MS;
use crate::job::{Job, LogEntry, OwedCause, OwedRun, Totals};

/// A late run, and what the store knows of its key.
pub(super) struct LateRun<'a> {
    pub(super) cadence: &'a Cadence,
    pub(super) note: &'a JobNote,
    /// The run, as its log entry will describe it.
    pub(super) entry: &'a LogEntry,
    pub(super) records: &'a [OnceRecord],
    pub(super) totals: &'a Totals,
}

impl LateRun<'_> {
    pub(super) fn judge(&self) -> FirstRun {
        let job = self.totals.job_of(self.entry);
        if let Some(job) = &job
            && let Some(verdict) = self.for_owed_run(job)
        {
            return verdict;
        }

        let present = self.cadence.present();
        let is_done = job.is_some_and(|job| job.success_ms() >= Some(present.start_ms()) || job.has_done(present));
        if is_done || !self.is_key_empty() || !self.is_within_limit() {
            // A monthly job was installed on the 15th.
            FirstRun::Late
        } else if present.end_ms() - present.start_ms() <= LONGEST_DAY_MS {
            // Redis was down at 02:30, and has come back empty at 03:10.
            FirstRun::CatchesUp(None)
        } else {
            // The month's invoices may have been sent just before the store lost its data.
            FirstRun::Unrecorded
        }
    }

    /// `None` if `job` owes no run that this one could make up.
    fn for_owed_run(&self, job: &Job) -> Option<FirstRun> {
        let owed = job.owed().filter(|owed| owed.cause != OwedCause::Unrecorded)?;
        let excused_ms = self.totals.excused_ms(&owed.line).max(self.totals.excused_ms(&self.entry.line()));
        let owed = owed.after(excused_ms.max(self.last_success_ms(owed)))?;

        let once_per = job.once_per()?;
        let time_ms = owed.time_in(once_per)?;
        if time_ms <= self.cadence.present().start_ms() {
            // The run of March 1 at 09:00 was missed, and the job now has `0 8 1 * *`.
            let former = owed.once_per.at(self.cadence.now_ms());
            let former = former
                .filter(|it| owed.time_of(it, once_per).is_some_and(|at_ms| at_ms < self.cadence.present().end_ms()));
            Some(FirstRun::CatchesUp(former.and_then(|period| self.former(&owed, &period))))
        } else {
            // The job now has `0 9 5 * *`, and it is March 3.
            Some(FirstRun::Moved(owed.twin_of(time_ms, once_per).and_then(|period| self.former(&owed, &period))))
        }
    }

    /// Up to when the records show the job as done. The log may lack a success, but they do not.
    fn last_success_ms(&self, owed: &OwedRun) -> Option<u64> {
        let mut latest_ms = None;
        for record in self.records.iter().filter(|record| record.done && !record.is_closed()) {
            let StoredId { id, name, .. } = StoredId::parse(&record.id);
            let period = if name == owed.line.name_of_ids() { owed.once_per.named(id) } else { None };
            if let Some(period) = period {
                // Any command has done a period of the former line.
                latest_ms = latest_ms.max(Some(period.start_ms()));
            } else if self.is_own(record) {
                latest_ms = latest_ms.max(Some(record.at_ms));
            }
        }
        latest_ms
    }

    /// Names a `period` of the former line, unless its ID is this run's own, or is taken.
    fn former(&self, owed: &OwedRun, period: &Interval) -> Option<FormerPeriod> {
        let id = StoredId { id: &period.id, name: owed.line.name_of_ids(), keys: None }.to_string();
        let is_own = period.id == self.cadence.present().id && owed.line.name() == self.entry.line().name();
        let is_taken = is_own || self.records.iter().any(|record| record.id == id);
        (!is_taken).then(|| FormerPeriod { id, begins_ms: period.start_ms(), ends_ms: period.end_ms() })
    }

    /// Whether the key had no record when the period began. Since then, only other jobs may have written some.
    fn is_key_empty(&self) -> bool {
        self.records.iter().all(|record| record.at_ms >= self.cadence.present().start_ms() && !self.is_own(record))
    }

    fn is_own(&self, record: &OnceRecord) -> bool {
        let (own, other) = (self.entry.line(), StoredId::parse(&record.id).name);
        match own.name_of_ids().zip(other) {
            Some((own, other)) => own == other,
            None => self.note.has_command_of(record),
        }
    }

    fn is_within_limit(&self) -> bool {
        let late_ms = self.cadence.now_ms().saturating_sub(self.cadence.present().start_ms());
        self.entry.owner().and_then(|owner| owner.overdue_after_ms) >= Some(late_ms)
    }
}
