//! Divides a key's health among the rows of `status`: one for each `--name`, and one for all jobs without a name.

use std::collections::BTreeSet;

use super::{Deadline, Failure, Health, JobState, Problem};
use crate::claim::Limit;
use crate::job::{JobSchedule, LogEntry, ProgramSuccess, RunResult, SHARED};

/// The health of the job that has this name, under all its schedules.
pub(crate) struct NamedJob<'a> {
    pub(crate) name: Option<String>,
    pub(crate) state: JobState,
    /// The job's own problems and those of the whole key, worst first.
    pub(crate) problems: Vec<&'a Problem<'a>>,
    /// The earliest of the job's deadlines.
    pub(crate) deadline: Option<&'a Deadline>,
}

/// A job that is failing or overdue, with its own last success.
pub(crate) struct TroubledJob {
    pub(crate) line: JobSchedule,
    pub(crate) success_ms: Option<u64>,
    pub(crate) is_shared: bool,
}

impl NamedJob<'_> {
    pub(crate) fn has(&self, line: &JobSchedule) -> bool {
        line.given_name() == self.name.as_deref()
    }
}

impl Health<'_> {
    /// The job that `problem` belongs to. `None` if it concerns every job of the key.
    fn job_with(&self, problem: &Problem<'_>) -> Option<JobSchedule> {
        match problem {
            Problem::Failing(failure) => Some(failure.line.clone()),
            Problem::Stuck(grant, _) | Problem::KeptOpen(grant, _) => Some(grant.line()),
            Problem::Overdue(deadline) => Some(self.job_due(deadline)),
            Problem::Misconfigured(_) | Problem::WaitingFreeze(_) | Problem::DatedAhead(_) | Problem::Missing => None,
        }
    }

    /// The job that must meet `deadline`. Only the config file names a job that has not run yet.
    fn job_due(&self, deadline: &Deadline) -> JobSchedule {
        deadline.line.clone().or_else(|| self.configured.line.clone()).unwrap_or_default()
    }

    /// Divides the key's `problems` and `deadlines` among its jobs, worst job first. There is at least one job.
    pub(crate) fn by_name<'a>(&self, problems: &'a [Problem<'a>], deadlines: &'a [Deadline]) -> Vec<NamedJob<'a>> {
        let problems: Vec<_> = problems.iter().map(|problem| (problem, self.job_with(problem))).collect();
        let running: Vec<_> = self.runs.iter().map(LogEntry::line).collect();
        let lines = self.jobs().map(|(line, _)| line).chain(running.iter().cloned());
        let lines = lines.chain(problems.iter().filter_map(|(_, line)| line.clone()));
        let lines = lines.chain(deadlines.iter().map(|deadline| self.job_due(deadline)));
        let mut names: BTreeSet<_> = lines.map(|line| line.given_name().map(String::from)).collect();
        names.extend(names.is_empty().then_some(None));

        let activity = self.activity();
        let job = |name: Option<String>| {
            let is_own = |line: &JobSchedule| line.given_name() == name.as_deref();
            let own = problems.iter().filter(|(_, line)| line.as_ref().is_none_or(is_own));
            let problems: Vec<_> = own.map(|(problem, _)| *problem).collect();
            let state = if let Some(worst) = problems.first() {
                worst.state()
            } else if !matches!(activity, JobState::Running | JobState::Ok | JobState::Idle) {
                // A freeze or an `acquire` concerns every job of the key.
                activity
            } else if running.iter().any(is_own) {
                JobState::Running
            } else if self.success_of(name.as_deref()).is_some() {
                // `--name prune` is ok while `--name dump` is running.
                JobState::Ok
            } else {
                JobState::Idle
            };
            let deadline = deadlines.iter().find(|deadline| is_own(&self.job_due(deadline)));
            NamedJob { name, state, problems, deadline }
        };
        let mut jobs: Vec<_> = names.into_iter().map(job).collect();
        jobs.sort_by_cached_key(|job| job.state);
        jobs
    }

    /// When the job with this `name` last succeeded. Without a name, shared runs count only if there are no others.
    pub(crate) fn success_of(&self, name: Option<&str>) -> Option<u64> {
        let has_writer = self.jobs().any(|(line, _)| line.name().is_empty());
        let name = name.unwrap_or(if has_writer { "" } else { SHARED });
        self.last_success(&|line| line.name() == name)
    }

    /// The last success of the jobs that `is_meant` selects. `retire` erases it, but the log may still have it.
    fn last_success(&self, is_meant: &dyn Fn(&JobSchedule) -> bool) -> Option<u64> {
        let stored = self.jobs().filter(|(line, _)| is_meant(line)).filter_map(|(_, job)| job.success_ms()).max();
        stored.or_else(|| {
            let retired_ms = self.log.totals.last_retirement_ms()?;
            let mut earlier = self.log.entries.iter().filter(|run| run.at_ms <= retired_ms);
            Some(earlier.rfind(|run| run.result == Some(RunResult::Succeeded) && is_meant(&run.line()))?.at_ms)
        })
    }

    /// The successes of each program that has run under the name of `line`, with any schedule.
    pub(super) fn stored_successes(&self, line: &JobSchedule) -> impl Iterator<Item = (&str, ProgramSuccess)> {
        self.jobs().filter(|(other, _)| other.name() == line.name()).flat_map(|(_, job)| job.successes().iter())
    }

    /// The command of a `failure` that only other commands' successes have followed. The log adds the successes that
    /// the job lacks.
    fn troubled_program(&self, failure: &Failure) -> Option<TroubledJob> {
        let Failure { run, line, .. } = failure;
        self.end_of(failure)?;
        let program = run.program();
        let stored = self.stored_successes(line).filter(|(it, _)| Some(*it) == program.as_deref());
        let stored_ms = stored.map(|(_, success)| success.at_ms).max();

        let is_of_program = |it: &&LogEntry| it.result == Some(RunResult::Succeeded) && it.has_program_of(run);
        let mut logged = self.log.entries.iter().rev().filter(is_of_program);
        let success_ms = if self.is_of_line(failure) {
            // `make backup` keeps failing, and the successes of `make` are those of `make prune`.
            let args = |it: &LogEntry| it.owner().and_then(|owner| owner.args);
            logged.find(|it| args(it) == args(run)).map(|it| it.at_ms)
        } else {
            stored_ms.max(logged.next().map(|it| it.at_ms))
        };
        Some(TroubledJob { line: line.clone(), success_ms, is_shared: run.limit == Some(Limit::SHARED) })
    }

    /// The failing and the overdue jobs on record, the one with the oldest success first. Here jobs without a name
    /// differ by their schedules.
    pub(crate) fn troubled_jobs(&self) -> Vec<TroubledJob> {
        let problems = self.problems();
        let problems = problems.iter().filter(|it| matches!(it.state(), JobState::Failing | JobState::Overdue));
        let mut jobs: Vec<_> = self.failures().iter().filter_map(|failure| self.troubled_program(failure)).collect();
        for line in problems.filter_map(|problem| self.job_with(problem)).filter(|line| self.job(line).is_some()) {
            let is_same = |other: &JobSchedule| {
                line.given_name().map_or_else(|| other.matches(&line), |name| other.name() == name)
            };
            if !jobs.iter().any(|job| is_same(&job.line)) {
                let limit = self.latest_run(&line).and_then(|run| run.limit);
                let is_shared = line.name() == SHARED || limit == Some(Limit::SHARED);
                jobs.push(TroubledJob { success_ms: self.last_success(&is_same), is_shared, line });
            }
        }
        jobs.sort_by_cached_key(|job| job.success_ms);
        jobs
    }
}
