//! What a log entry says about the job of its run.

use super::{Job, JobSchedule, LogEntry, RunResult, RunVerdict, SHARED, stored};
use crate::claim::Owner;

/// A run that has ended, or that holds the key.
pub(crate) struct Run<'a> {
    pub(super) entry: &'a LogEntry,
    pub(super) owner: Owner,
    /// The name and the schedule that the run has stated.
    pub(super) line: JobSchedule,
    /// The jobs whose present period has the run's `--once` ID, as the run has read in the log.
    pub(super) marked: Vec<JobSchedule>,
}

impl<'a> Run<'a> {
    /// Extracts the run's metadata, job name and schedule from `entry`; `None` if the metadata cannot be parsed.
    pub(super) fn of(entry: &'a LogEntry) -> Option<Self> {
        let owner = entry.owner()?;
        let name = owner.once_name.clone().unwrap_or_else(|| default_name(entry).into());
        let line = JobSchedule::new(name, owner.timetable, owner.schedule.clone(), stored::interval_ms(&owner));
        Some(Self { entry, owner, line, marked: entry.marked() })
    }

    /// Whether the run has marked the present period of `job`, which has this `line`, as done.
    pub(super) fn has_marked(&self, line: &JobSchedule, job: &Job) -> bool {
        job.is_monitored() && self.marked.iter().any(|marked| marked.matches(line))
    }

    pub(super) fn host(&self) -> String {
        self.owner.host.clone().unwrap_or_default()
    }

    /// Whether the run has succeeded, or has found its ID done.
    pub(super) fn is_done(&self) -> bool {
        matches!(self.entry.verdict(), Some(RunVerdict::AlreadyDone | RunVerdict::Result(RunResult::Succeeded)))
    }

    /// The ID of `--once`, if it begins with a year, as that of a period does.
    pub(super) fn period_id(&self) -> Option<&str> {
        let id = self.owner.once.as_deref().filter(|_| self.owner.once_per.is_none())?;
        let (year, _) = id.split_once('-')?;
        (year.len() == 4 && year.bytes().all(|byte| byte.is_ascii_digit())).then_some(id)
    }

    /// The name under which the store may know the job from before it had a `--name`.
    pub(super) fn name_before(&self) -> Option<&'static str> {
        self.owner.once_name.as_ref().map(|_| default_name(self.entry))
    }
}

fn default_name(entry: &LogEntry) -> &'static str {
    if entry.is_reader() { SHARED } else { "" }
}

impl LogEntry {
    /// When the run asked for the lock.
    pub(crate) fn began_ms(&self) -> u64 {
        [self.held_ms, self.waited_ms].into_iter().flatten().fold(self.at_ms, u64::saturating_sub)
    }

    /// The name and the schedule that the run has stated.
    pub(crate) fn line(&self) -> JobSchedule {
        Run::of(self).map(|run| run.line).unwrap_or_default()
    }
}
