//! Finds the narrowest remedy for each problem, and the jobs and failures that the options of `rlock retire` select.

use std::collections::BTreeSet;

use super::{Deadline, Failure, Health, Problem, host_of};
use crate::claim::ClaimId;
use crate::history::jobs::JobSchedule;
use crate::history::{LogEntry, LogEvent, RetiredItems};
use crate::settings::RetireTarget;

pub(crate) enum Remedy {
    Retire(RetireTarget),
    ForceRelease(ClaimId),
    /// Free the key: an `acquire` or another program keeps the job from running.
    FreeKey,
    /// Edit the config file: the expectation comes from the key's table there.
    EditConfig,
}

impl Health<'_> {
    /// Returns the remedy to suggest for `problem`; `None` if the problem's own message already suggests a fix.
    pub(crate) fn remedy(&self, problem: &Problem<'_>) -> Option<Remedy> {
        match problem {
            Problem::Misconfigured(_) | Problem::DatedAhead(_) => None,
            Problem::Failing(failure) => Some(self.remedy_for_failure(failure)),
            Problem::Stuck(grant, _) => grant.id.map(Remedy::ForceRelease),
            Problem::Overdue(deadline) => Some(self.remedy_for_deadline(deadline)),
            Problem::Missing => Some(Remedy::EditConfig),
        }
    }

    fn remedy_for_failure(&self, Failure { run, line, .. }: &Failure) -> Remedy {
        let is_other = |other: &LogEntry| host_of(other) == host_of(run) && !self.line_of(other).matches(line);
        let job = self.stored_failures().iter().any(is_other).then(|| self.label(line));
        Remedy::Retire(RetireTarget { job, host: Some(host_of(run).unwrap_or_default()) })
    }

    fn remedy_for_deadline(&self, deadline: &Deadline) -> Remedy {
        let has_table = self.configured.every.is_some();
        match &deadline.line {
            _ if self.is_held => Remedy::FreeKey,
            Some(line) if self.is_kept_by_table(line) => Remedy::EditConfig,
            Some(line) if has_table || self.has_others(line) => {
                Remedy::Retire(RetireTarget { job: Some(self.label(line)), host: None })
            }
            None if has_table => Remedy::EditConfig,
            _ => Remedy::Retire(RetireTarget::default()),
        }
    }

    /// Whether the job that `line` names would still be expected after `rlock retire`: the config file expects it, and
    /// that expectation applies when the key has no other scheduled job.
    pub(crate) fn is_kept_by_table(&self, line: &JobSchedule) -> bool {
        self.is_configured(line) && self.jobs().all(|(other, _)| !other.is_scheduled() || other.matches(line))
    }

    /// The names and schedules of the key's jobs, and of the failures that belong to no job.
    fn lines(&self) -> Vec<JobSchedule> {
        let of_failures = self.log.totals.failures().into_iter().map(|failure| self.line_of(&failure));
        self.jobs().map(|(line, _)| line).chain(of_failures).collect()
    }

    fn has_others(&self, line: &JobSchedule) -> bool {
        self.lines().iter().any(|other| !other.matches(line))
    }

    /// The shortest value of `retire --job` that selects only the job with the name and schedule in `line`.
    fn label(&self, line: &JobSchedule) -> String {
        let has_namesake = self.lines().iter().any(|other| other.name() == line.name() && !other.matches(line));
        if line.name().is_empty() || has_namesake { line.label() } else { line.name().into() }
    }

    /// The values that `retire --job` can take.
    pub(crate) fn labels(&self) -> BTreeSet<String> {
        self.lines().iter().map(|line| self.label(line)).collect()
    }

    /// The jobs and failures that `retire` clears for `target`. Both lists are empty if the whole key is retired.
    pub(crate) fn ends(&self, target: &RetireTarget) -> RetiredItems {
        let RetireTarget { job, host } = target;
        let stored = self.stored_failures();
        let lost = ids(stored.iter().chain(self.log.totals.kept_failures()).filter(|run| run.event == LogEvent::Lost));
        if target.is_whole_key() {
            return RetiredItems { lost, ..RetiredItems::default() };
        }
        let is_of_job = |line: &JobSchedule| job.as_ref().is_none_or(|job| job == line.name() || *job == line.label());
        let is_on_host = |run: &LogEntry| host.as_ref().is_none_or(|host| *host == host_of(run).unwrap_or_default());
        RetiredItems {
            jobs: self.jobs().map(|(line, _)| line).filter(|line| host.is_none() && is_of_job(line)).collect(),
            failures: ids(stored.iter().filter(|run| is_on_host(run) && is_of_job(&self.line_of(run)))),
            lost,
            host: host.clone(),
        }
    }
}

/// The distinct claims of these runs.
fn ids<'a>(runs: impl Iterator<Item = &'a LogEntry>) -> Vec<ClaimId> {
    runs.filter_map(|run| run.id).collect::<BTreeSet<_>>().into_iter().collect()
}
