//! What the success of a run that is about to start would mean for the jobs of its key.

use super::{Health, JobState, OnceId};
use crate::claim::{Limit, Owner};
use crate::job::{Job, JobSchedule, LogEntry};

/// A way in which the success of a run would leave a job as it is.
pub(crate) struct Caveat {
    pub(crate) job: JobSchedule,
    /// The problem that stays, because the run does not count for the job.
    pub(crate) problem: Option<JobState>,
    /// The period of `--once-per` that stays due.
    pub(crate) open: Option<OnceId>,
    /// Whether the ID of the run names a past period.
    pub(crate) is_backfill: bool,
}

impl Health<'_> {
    /// The jobs whose present period the success of `run` would mark as done.
    pub(crate) fn marked_by(&self, run: &LogEntry) -> Vec<JobSchedule> {
        let Some(owner) = run.owner() else { return Vec::new() };
        let open = self.jobs().filter_map(|(line, _)| self.present_id(&line).or_else(|| self.open_id(&line)));
        let marked: Vec<_> = open.filter(|open| open.is_marked_by(&owner)).collect();
        // Along with a period, a success ends the failure of an earlier retry that had another command.
        let has_period = marked.iter().any(|open| open.period.is_some());
        if has_period { marked.into_iter().map(|open| open.job).collect() } else { Vec::new() }
    }

    /// What `success` would not achieve. If it counts for a named or scheduled job, other jobs are not meant.
    pub(crate) fn caveats(&self, success: &LogEntry) -> Vec<Caveat> {
        let Some(owner) = success.owner() else { return Vec::new() };
        let counted = self.jobs.clone().add(success, true);
        let has_no_job = counted.iter().all(|line| *line == JobSchedule::default());
        let caveat = |(line, job): (JobSchedule, &Job)| {
            // A reader does not mean to do a writer's job.
            let is_stray = has_no_job && (success.limit != Some(Limit::SHARED) || line.name() == success.line().name());
            let counts = counted.iter().any(|it| it.matches(&line)) || self.is_made_up_by(&line, &owner);
            let problem = if is_stray && !counts { self.problem_of(&line, job) } else { None };
            let has_same_program = is_stray && owner.once.is_none() && job.program() == owner.cmd.as_deref();
            let open = self.open_id(&line).filter(|open| open.period.is_some() && !open.is_marked_by(&owner));
            let stays_due =
                open.is_some() && owner.once_per.is_none() && !owner.backfill && (counts || has_same_program);
            (problem.is_some() || stays_due).then_some(Caveat { job: line, problem, open, is_backfill: owner.backfill })
        };
        self.jobs().filter_map(caveat).collect()
    }

    /// Whether the success of `run` would do a past period that the job still owes.
    fn is_made_up_by(&self, line: &JobSchedule, run: &Owner) -> bool {
        let missed = self.deadlines().iter().filter(|it| it.job() == *line).find_map(|it| self.missed_id(it));
        missed.or_else(|| self.backfill(&self.open_id(line)?)).is_some_and(|past| past.is_marked_by(run))
    }

    fn problem_of(&self, line: &JobSchedule, job: &Job) -> Option<JobState> {
        if job.failure().is_some() {
            return Some(JobState::Failing);
        }
        let deadline = self.deadlines().iter().find(|it| it.line.as_ref() == Some(line))?;
        (self.log.now_ms > deadline.overdue_at_ms).then_some(JobState::Overdue)
    }
}
