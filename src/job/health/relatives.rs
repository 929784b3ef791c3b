//! Finds the job that may do the work of a failing or overdue job. Only the advice depends on this.

use super::Health;
use crate::job::{Job, JobSchedule};

/// A scheduled job that may do the same work as a job with a problem.
pub(crate) struct Relative {
    pub(crate) line: JobSchedule,
    /// When it last succeeded, if that was after the other job's failure, or else after its last start.
    pub(crate) later_success_ms: Option<u64>,
}

impl Health<'_> {
    /// For a scheduled job, returns its other schedule if that was in use later. For a failed run without a schedule,
    /// returns the job from one of whose past periods it has its ID.
    pub(crate) fn relative(&self, line: &JobSchedule) -> Option<Relative> {
        let failure = self.failure_of(line);
        let own = self.job(line);
        // An edit hands the last success on to the new schedule, so an older success may not be the relative's own.
        let since_ms = failure.as_ref().map(|run| run.at_ms).or(own.map(Job::at_ms));
        let failed_id = failure.and_then(|run| run.owner()?.once);
        let is_related = |(other, job): &(JobSchedule, &Job)| match own {
            Some(own) if line.is_scheduled() => {
                let is_same_job = line.given_name().is_some() || job.has_command_of(own);
                is_same_job && (job.at_ms() > own.at_ms() || job.success_ms() > since_ms)
            }
            _ => failed_id.as_ref().is_some_and(|id| self.past_period(other, id).is_some()),
        };
        let others = self.jobs().filter(|(it, _)| it.is_scheduled() && it.name() == line.name() && !it.matches(line));
        let (line, job) = others.filter(is_related).max_by_key(|(_, job)| job.success_ms())?;
        Some(Relative { line, later_success_ms: job.success_ms().filter(|at_ms| Some(*at_ms) > since_ms) })
    }
}
