//! Finds the ID of `--once` or `--once-per` that a job has yet to do.

use jiff::tz::TimeZone;

use super::Health;
use crate::claim::Owner;
use crate::job::schedule::period::{Interval, is_period};
use crate::job::{Cause, History, JobSchedule, KeySet, LogEntry, OncePer, RunResult, RunVerdict};

/// An ID of a job, with all that a run needs to mark it as done.
#[derive(Clone)]
pub(crate) struct OnceId {
    pub(crate) id: String,
    pub(crate) job: JobSchedule,
    pub(crate) keys: KeySet,
    /// The period of `--once-per` that has this ID.
    pub(crate) period: Option<Interval>,
}

impl OnceId {
    /// Whether the success of a run with this metadata marks the ID as done for the job.
    pub(super) fn is_marked_by(&self, run: &Owner) -> bool {
        has_id(run, &self.id, &self.job) && self.keys.matches(&KeySet::of(run))
    }
}

impl Health<'_> {
    /// The job's `--once-per`. If the job does not say, its last entry may.
    pub(super) fn once_per(&self, line: &JobSchedule) -> Option<OncePer> {
        self.job(line)?.once_per().cloned().or_else(|| OncePer::in_entry(&self.latest_run(line)?))
    }

    /// The last run with the job's own name and schedule, or else its failure, which outlasts the log.
    pub(super) fn latest_run(&self, line: &JobSchedule) -> Option<LogEntry> {
        let logged =
            self.log.entries.iter().rfind(|run| run.result.is_some() && !run.is_emptying() && run.line().matches(line));
        logged.cloned().or_else(|| self.job(line)?.failure())
    }

    /// The period that the job's last run has skipped, because its cron expression was new.
    pub(crate) fn closed_period(&self, line: &JobSchedule) -> Option<Interval> {
        let skip = self.latest_run(line).filter(|run| run.cause() == Some(Cause::NewSchedule))?;
        Interval::named(&skip.owner()?.once?, &self.zone(line)?)
    }

    /// The time zone in which the job's scheduled times count.
    pub(crate) fn zone(&self, line: &JobSchedule) -> Option<TimeZone> {
        self.once_per(line).and_then(|it| it.zone()).or_else(|| Some(self.timetable(line)?.zone()))
    }

    /// The job's present period of `--once-per`, whether or not it is done.
    pub(super) fn present_id(&self, line: &JobSchedule) -> Option<OnceId> {
        let once_per = self.once_per(line)?;
        let period = once_per.at(self.log.now_ms)?;
        Some(OnceId { id: period.id.clone(), job: line.clone(), keys: once_per.keys().clone(), period: Some(period) })
    }

    /// The job's present period, or else the ID of its failed run. `None` if that is done, or the job has no ID.
    pub(crate) fn open_id(&self, line: &JobSchedule) -> Option<OnceId> {
        // A run that lacked a name, or that has only emptied a file, has left its ID as it was.
        let failure = self.failure_of(line).filter(|run| run.cause() != Some(Cause::UnnamedJob) && !run.is_emptying());
        let failed = failure.as_ref().and_then(LogEntry::owner);
        let done_id = self.done_despite_failure(line).map(|done| done.id);
        let failed_ms = failure.map_or(0, |run| run.at_ms);
        if let Some(present) = self.present_id(line) {
            // A failed run with `--again` has reopened a period that was done.
            let is_reopened = failed.is_some_and(|run| has_id(&run, &present.id, line));
            let is_done = !is_reopened && self.job(line)?.has_done(present.period.as_ref()?);
            let is_done = is_done || done_id.as_ref() == Some(&present.id);
            return (!is_done && !self.is_done_since(&present, failed_ms)).then_some(present);
        }
        let failed = failed.filter(|_| done_id.is_none())?;
        // A scheduled job that makes its own IDs from the clock may have gone on to the next ID.
        let id = failed.once.clone().filter(|id| !line.is_scheduled() || !is_period(id))?;
        let open = OnceId { id, job: line.clone(), keys: KeySet::of(&failed), period: None };
        (!self.is_done_since(&open, failed_ms)).then_some(open)
    }

    /// The ID of the job's failed run, if `--max-runtime` has stopped only background work, so that the ID is done.
    pub(super) fn done_despite_failure(&self, line: &JobSchedule) -> Option<OnceId> {
        let failure = self.failure_of(line).filter(LogEntry::is_done_despite_failure)?;
        let run = failure.owner()?;
        let period = self.zone(line).and_then(|zone| Interval::named(run.once.as_ref()?, &zone));
        Some(OnceId { job: line.clone(), keys: KeySet::of(&run), period, id: run.once? })
    }

    /// The job's period that has this `id`, if it is over.
    pub(super) fn past_period(&self, line: &JobSchedule, id: &str) -> Option<Interval> {
        self.once_per(line)?.named(id).filter(|period| period.end_ms() <= self.log.now_ms)
    }

    /// The period before the `present` one in which the job has failed, or else the last that it has missed.
    /// `None` for a cron expression, whose present period begins with its own missed run.
    pub(super) fn backfill(&self, present: &OnceId) -> Option<OnceId> {
        let line = &present.job;
        let once_per = self.once_per(line).filter(|once_per| !once_per.is_cron())?;
        let failure = self.failure_of(line);
        let period = if let Some(run) = &failure {
            if run.is_done_despite_failure() {
                return None;
            }
            self.past_period(line, &run.owner()?.once?)?
        } else {
            let previous = once_per.at(present.period.as_ref()?.start_ms().checked_sub(1)?)?;
            let job = self.job(line)?;
            (!job.has_done(&previous) && job.by_hand_began_ms() < Some(previous.start_ms())).then_some(previous)?
        };
        let past = OnceId { id: period.id.clone(), period: Some(period), ..present.clone() };
        (!self.is_done_since(&past, failure.map_or(0, |run| run.at_ms))).then_some(past)
    }

    /// Whether another job with the same command has done the period of `open`, as after a change of its name.
    pub(super) fn is_done_by_twin(&self, open: &OnceId) -> bool {
        let Some((own, period)) = self.job(&open.job).zip(open.period.as_ref()) else { return false };
        let mut others = self.jobs().filter(|(line, _)| line.name() != open.job.name());
        others.any(|(_, other)| other.has_command_of(own) && other.has_done(period))
    }

    /// Whether the log shows the ID as done after `since_ms`.
    fn is_done_since(&self, open: &OnceId, since_ms: u64) -> bool {
        let is_done = |run: &&LogEntry| {
            matches!(run.verdict(), Some(RunVerdict::AlreadyDone | RunVerdict::Result(RunResult::Succeeded)))
        };
        let later = self.log.entries.iter().filter(|run| run.at_ms > since_ms).filter(is_done);
        later.filter_map(LogEntry::owner).any(|run| open.is_marked_by(&run))
    }

    /// The present periods that a job's schedule may run again, since the job's success by hand has not marked them.
    pub(crate) fn still_due(&self) -> Vec<OnceId> {
        let jobs = self.jobs().filter(|(_, job)| job.failure().is_none());
        let by_hand = jobs.filter_map(|(line, job)| {
            let began_ms = job.by_hand_began_ms()?;
            let open = self.open_id(&line)?;
            (open.period.as_ref()?.start_ms() <= began_ms).then_some(open)
        });
        by_hand.collect()
    }
}

fn has_id(run: &Owner, id: &str, job: &JobSchedule) -> bool {
    run.once.as_deref() == Some(id) && run.once_name.as_deref() == job.name_of_ids()
}

/// How many of its `--attempts` a job has left for `id`, according to the last run that says so.
pub(crate) fn attempts_left(log: &History, id: &str, job: &JobSchedule) -> Option<u32> {
    let unresolved = log.totals.failures();
    let runs = unresolved.iter().chain(log.totals.kept_failures()).chain(&log.entries);
    let stating = runs.filter(|run| run.attempts_left().is_some());
    let of_id = stating.filter(|run| run.owner().is_some_and(|run| has_id(&run, id, job)));
    of_id.max_by_key(|run| run.at_ms)?.attempts_left()
}
