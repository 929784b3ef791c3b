//! Finds the remedies for each problem, each as narrow as it can be.

use std::collections::BTreeSet;

use super::dismissal::RetireTarget;
use super::{Deadline, Failure, Health, OnceId, Owing, Problem, attempts_left, host_of};
use crate::claim::ClaimId;
use crate::job::schedule::period::is_period;
use crate::job::{Cause, JobSchedule, KeySet, LogEntry};

pub(crate) enum Remedy {
    Retry(OnceId),
    /// Run the job again for an ID that is done, although its run has failed.
    Repeat(OnceId),
    /// Run the job for a past period, which counts only for that period.
    Backfill(OnceId),
    /// Start the job as its scheduler does. No ID is known that would make a second start harmless.
    RunOwnLine,
    /// The same, for a job that would start nothing, because its ID has no attempts left.
    RunWithoutAttempts,
    /// The same, for a job that would start nothing, because its cron expression is new.
    RunAgain,
    /// Put `>` inside the command, and write the file again. With `true`, the job has an ID, which may be done.
    MoveRedirection(bool),
    /// Give the job a `--name`, without which it would be refused again.
    AddName,
    MarkDone(OnceId),
    /// Run `rlock retire` with these options on these keys.
    Retire(RetireTarget, KeySet),
    ForceRelease(ClaimId),
    /// Free the key: its holder may hang, or keep the job from running.
    FreeKey,
    /// Interrupt the call of `freeze`, or stop the run that it waits for.
    InterruptFreeze,
    /// Edit the config file: the expectation comes from the key's table there.
    EditConfig,
}

impl Health<'_> {
    /// Whether `problem` is only a consequence of its job's latest failure, whose remedies end it too.
    pub(crate) fn is_implied(&self, problem: &Problem<'_>) -> bool {
        match problem {
            Problem::Failing(failure) => self.failure_of(&failure.line).is_some_and(|run| run.id != failure.run.id),
            Problem::Overdue(deadline) => self.failure_of(&deadline.job()).is_some(),
            _ => false,
        }
    }

    /// The remedies to suggest for `problem`, best first. There are none if its own message suggests a fix.
    pub(crate) fn remedies(&self, problem: &Problem<'_>) -> Vec<Remedy> {
        match problem {
            Problem::Misconfigured(_) | Problem::DatedAhead(_) => Vec::new(),
            Problem::Failing(failure) if failure.run.is_emptying() => self.for_emptied_file(failure),
            Problem::Failing(failure) if failure.is_of_host => vec![self.dismissal_on_host(failure)],
            Problem::Failing(failure) => self.for_failure(&failure.line),
            Problem::Stuck(grant, _) | Problem::KeptOpen(grant, _) => {
                Vec::from_iter(grant.id.map(Remedy::ForceRelease))
            }
            Problem::WaitingFreeze(_) => vec![Remedy::InterruptFreeze],
            Problem::Overdue(deadline) => self.for_overdue(deadline),
            Problem::Missing => vec![Remedy::RunOwnLine, Remedy::EditConfig],
        }
    }

    fn for_emptied_file(&self, failure: &Failure) -> Vec<Remedy> {
        let has_id = failure.run.owner().is_some_and(|run| run.once.is_some());
        let dismissal =
            if failure.is_of_host { self.dismissal_on_host(failure) } else { self.dismissal(&failure.line) };
        vec![Remedy::MoveRedirection(has_id), dismissal]
    }

    fn for_failure(&self, line: &JobSchedule) -> Vec<Remedy> {
        if self.closed_period(line).is_some_and(|period| self.log.now_ms < period.end_ms()) {
            return vec![self.for_closed_period(line), self.dismissal(line)];
        }
        // A retry would be refused too, or skipped.
        match self.failure_of(line).and_then(|run| run.cause()).filter(|cause| cause.refusal().is_some()) {
            Some(Cause::UnusableName) => {
                let job = self.has_others(line).then(|| self.label(line));
                let retirement = Remedy::Retire(RetireTarget { job, ..RetireTarget::default() }, KeySet::default());
                return vec![Remedy::RunOwnLine, retirement];
            }
            Some(Cause::UnnamedJob) => return vec![Remedy::AddName, self.dismissal(line)],
            // The mistake is in the crontab line. One in the config file is gone for a retry too, once it is corrected.
            Some(_) if self.declared(line).is_none() => return vec![Remedy::RunOwnLine, self.dismissal(line)],
            _ => {}
        }
        let mut remedies = self.retries(line);
        let is_outdated = !line.is_scheduled() && self.relative(line).is_some_and(|it| it.later_success_ms.is_some());
        remedies.insert(if is_outdated { 0 } else { remedies.len() }, self.dismissal(line));
        let is_blocked = self.is_held || self.running.contains(line);
        is_blocked.then_some(Remedy::FreeKey).into_iter().chain(remedies).collect()
    }

    /// How to run a job whose present period is closed. Unlike `--again`, its ID repeats no work. But 0.8.0 skips that
    /// ID, and only a command in the config file shows that the job's host has a later release.
    fn for_closed_period(&self, line: &JobSchedule) -> Remedy {
        self.declared(line).and_then(|_| self.present_id(line)).map_or(Remedy::RunAgain, Remedy::Retry)
    }

    fn for_overdue(&self, deadline: &Deadline) -> Vec<Remedy> {
        let line = deadline.job();
        if self.is_of_missed_period(deadline) {
            return self.missed_id(deadline).map(Remedy::Backfill).into_iter().chain([self.dismissal(&line)]).collect();
        }
        match deadline.owing {
            // A run now would be repeated at that time.
            Some(Owing::Moved(at_ms)) if at_ms > self.log.now_ms => return vec![self.dismissal(&line)],
            // The present period is closed, so the job's usual command would be skipped.
            Some(_) if self.open_id(&line).is_none() => {
                return vec![self.for_closed_period(&line), self.dismissal(&line)];
            }
            _ => {}
        }
        let mut remedies = self.retries(&line);
        remedies.push(self.dismissal(&line));
        if let Some(end) = self.end_of_expectation(deadline) {
            let may_be_gone = self.relative(&line).is_some();
            remedies.insert(if may_be_gone { 0 } else { remedies.len() }, end);
        }
        let is_blocked = self.is_held || !self.runs.is_empty();
        is_blocked.then_some(Remedy::FreeKey).into_iter().chain(remedies).collect()
    }

    fn retries(&self, line: &JobSchedule) -> Vec<Remedy> {
        let once_per = self.once_per(line);
        let failed = self.failure_of(line).and_then(|run| run.owner());
        let failed_id = failed.and_then(|run| run.once);
        let has_id = once_per.is_some() || failed_id.as_ref().is_some_and(|id| !line.is_scheduled() || !is_period(id));
        match self.open_id(line) {
            _ if self.running.contains(line) => Vec::new(),
            Some(open) if self.is_done_by_twin(&open) => vec![Remedy::RunOwnLine],
            Some(open) => {
                let backfill = self.backfill(&open).filter(|past| !self.is_done_by_twin(past));
                backfill.map(Remedy::Backfill).into_iter().chain([Remedy::Retry(open)]).collect()
            }
            None if has_id => Vec::from_iter(self.done_despite_failure(line).map(Remedy::Repeat)),
            None if failed_id.is_some_and(|id| attempts_left(self.log, &id, line) == Some(0)) => {
                vec![Remedy::RunWithoutAttempts]
            }
            None => vec![Remedy::RunOwnLine],
        }
    }

    /// Dismisses the job's problems on all its keys, if a name or a schedule can select it on the other keys.
    fn dismissal(&self, line: &JobSchedule) -> Remedy {
        let logged_keys = || Some(KeySet::of(&self.latest_run(line)?.owner()?));
        let keys = self.once_per(line).map(|it| it.keys().clone()).or_else(logged_keys).unwrap_or_default();
        let target = |job| RetireTarget { job, dismiss: true, ..RetireTarget::default() };
        if keys != KeySet::default() && *line != JobSchedule::default() {
            return Remedy::Retire(target(Some(line.label())), keys);
        }
        Remedy::Retire(target(self.has_others(line).then(|| self.label(line))), KeySet::default())
    }

    fn dismissal_on_host(&self, Failure { run, line, .. }: &Failure) -> Remedy {
        let is_other = |other: &LogEntry| host_of(other) == host_of(run) && !self.line_of(other).matches(line);
        let job = self.stored_failures().iter().any(is_other).then(|| self.label(line));
        let host = Some(host_of(run).unwrap_or_default());
        Remedy::Retire(RetireTarget { job, host, ..RetireTarget::default() }, KeySet::default())
    }

    /// How to stop expecting an overdue job. `None` if a failure, an `acquire` or another program explains the delay.
    fn end_of_expectation(&self, deadline: &Deadline) -> Option<Remedy> {
        let job = deadline.job();
        if self.is_held || self.failures().iter().any(|it| it.line.matches(&job)) {
            return None;
        }
        let has_table = self.configured.every.is_some();
        let retire = |job| Remedy::Retire(RetireTarget { job, ..RetireTarget::default() }, KeySet::default());
        Some(match &deadline.line {
            Some(line) if self.is_kept_by_table(line) => Remedy::EditConfig,
            Some(line) if has_table || self.has_others(line) => retire(Some(self.label(line))),
            None if has_table => Remedy::EditConfig,
            _ => retire(None),
        })
    }

    /// Whether the job that `line` names would still be expected after `rlock retire`: the config file expects it, and
    /// that expectation applies when the key has no other scheduled job.
    pub(crate) fn is_kept_by_table(&self, line: &JobSchedule) -> bool {
        self.is_configured(line) && self.jobs().all(|(other, _)| !other.is_scheduled() || other.matches(line))
    }

    /// The names and schedules of the key's jobs, and of the failures that belong to no job.
    fn lines(&self) -> Vec<JobSchedule> {
        let of_failures = self.log.open_failures().into_iter().map(|failure| self.line_of(&failure));
        self.jobs().map(|(line, _)| line).chain(of_failures).collect()
    }

    fn has_others(&self, line: &JobSchedule) -> bool {
        self.lines().iter().any(|other| !other.matches(line))
    }

    /// The shortest value of `retire --job` that selects only the job with the name and schedule in `line`.
    pub(crate) fn label(&self, line: &JobSchedule) -> String {
        let has_namesake = self.lines().iter().any(|other| other.name() == line.name() && !other.matches(line));
        if line.name().is_empty() || has_namesake { line.label() } else { line.name().into() }
    }

    /// The values that `retire --job` can take.
    pub(crate) fn labels(&self) -> BTreeSet<String> {
        self.lines().iter().map(|line| self.label(line)).collect()
    }
}
