//! Decides where a failure is kept, and which success ends it.
//!
//! A failure is kept in up to five [`FailureScope`]s, and is *open* while any of them has it. Each scope has room
//! for one failure, so a later one takes its place.
//!
//! | scope | which failures | what shows as `failing` |
//! |---|---|---|
//! | the key, once for readers and once for writers | all | each |
//! | the program | see [`LogEntry::failed_program`] | each, for 24 hours |
//! | the command line | see [`LogEntry::has_failed_for_line`] | a repeated one, for 24 hours |
//! | the job | see [`Run::has_failed_for_job`] | each |
//! | the job's host | see [`Run::has_failed_for_host`] | a repeated one, for a week plus two periods |
//!
//! [`Success::ends`] is the only rule for successes, and `streaks.rs` says which failures are repeated. `rlock retire`
//! also ends failures, and `health/failures.rs` hides those that need nobody's attention.
//! `once/attempt/objections.rs` decides which run is refused for lack of a name.

mod lines;
mod programs;
mod resolution;
mod streaks;

pub(super) use self::lines::FailedLines;
pub(super) use self::programs::FailedPrograms;
pub(crate) use self::programs::OUTLASTS_MS;
pub(crate) use self::resolution::ResolutionTimes;
pub(super) use self::streaks::Streaks;
use super::once::job::MARK;
use super::{Cause, LogEntry, Run, RunResult};
use crate::claim::Owner;
use crate::exit::ExitKind;

/// Where a failure is kept, as seen from a success.
#[derive(Clone, Copy)]
pub(super) enum FailureScope {
    Key,
    Program,
    Line {
        /// Whether the success is of this line, with a name or without.
        is_own: bool,
    },
    Job {
        /// Whether the success counts for this job, as `identity.rs` decides.
        is_own: bool,
    },
    /// A job in which a host has gone from the failure's program to that of the success, or the other way.
    Rollout,
    /// A host of a job that the success counts for.
    Host {
        /// Whether the success was on this host.
        is_own: bool,
    },
}

/// The ways to end well.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SuccessKind {
    /// The command of a run has succeeded.
    Run,
    /// The command of a step has succeeded.
    Step,
    /// An `acquire` or a `hold` was released.
    Release,
}

/// Something that has ended well, and so may end failures.
pub(super) struct Success<'a> {
    kind: SuccessKind,
    is_reader: bool,
    /// `None` if only the time of the success is known, as in the totals of another store.
    entry: Option<&'a LogEntry>,
}

impl<'a> Success<'a> {
    /// `None` for a failure or a skip, even one that has found its ID done.
    pub(super) fn of(entry: &'a LogEntry) -> Option<Self> {
        let kind = match entry.result {
            Some(RunResult::Succeeded) => SuccessKind::Run,
            Some(RunResult::Released) => SuccessKind::Release,
            None if entry.is_step() && entry.has_run_well() => SuccessKind::Step,
            _ => return None,
        };
        Some(Self { kind, is_reader: entry.is_reader(), entry: Some(entry) })
    }

    pub(super) fn without_entry(kind: SuccessKind, is_reader: bool) -> Self {
        Self { kind, is_reader, entry: None }
    }

    /// Whether this success ends an earlier `failure` in `scope`.
    pub(super) fn ends(&self, failure: &LogEntry, scope: FailureScope) -> bool {
        let is_run = self.kind == SuccessKind::Run;
        let has_same_lock = self.is_reader == failure.is_reader();
        // `--shared -- report` has only read what `backup` has failed to write.
        let is_lesser = self.is_reader && !failure.is_reader();
        // A step may be only part of its pipeline, so it does the work only of an earlier pipeline's step.
        let repeats_step = failure.is_step() && self.entry.is_none_or(|step| step.id != failure.id);

        // `--skip -- dump > file` has emptied the file under a `dump` that was still writing it.
        if self.entry.is_some_and(|run| run.is_spoiled_by(failure)) {
            return false;
        }

        match scope {
            FailureScope::Key => match self.kind {
                // `bakup` was not found, and then `backup` or any other command succeeds.
                SuccessKind::Run => !is_lesser,
                // Yesterday's pipeline has failed in a step, and today's gets through one.
                SuccessKind::Step => has_same_lock && repeats_step,
                // A script with `hold` was killed, and the next one ends cleanly. A `hold` never succeeds.
                SuccessKind::Release => has_same_lock && failure.cannot_succeed(),
            },

            // `backup` has failed. `vacuum` on the same key does not end that, but the next `backup` does.
            FailureScope::Program => match self.kind {
                SuccessKind::Run => !is_lesser && self.does_work_of(failure),
                SuccessKind::Step => !is_lesser && repeats_step && self.does_work_of(failure),
                SuccessKind::Release => false,
            },

            // `make backup` keeps failing. `make prune` does not end that, but the next `make backup` does.
            FailureScope::Line { is_own } => is_run && !is_lesser && (is_own || self.stands_for_line_of(failure)),

            FailureScope::Job { is_own } => match refused_run(failure) {
                // `--once-per day -- vacuum` was refused, since `backup` has taken the day's ID. Both look like one
                // job, so the next `backup` must not end that. `vacuum` does, under whichever name it has got.
                Some(refused) => is_run && self.cures_refusal_of(&refused, failure.has_same_program()),
                // `--name dump` has failed. Only `--name dump` ends that, on any host and with any command.
                None => is_run && is_own,
            },

            // `backup` on web2 was refused for `backup-v2`, which has since turned out to be the same job.
            FailureScope::Rollout => is_run,

            // web2 has failed. A success on web1 does not show that web2 works.
            FailureScope::Host { is_own } => is_run && is_own,
        }
    }

    /// [`Self::ends`] for a failure that is stored as JSON text. Damaged text ends with any success.
    pub(super) fn ends_stored(&self, failure: &str, scope: FailureScope) -> bool {
        LogEntry::from_json(failure).is_none_or(|failure| self.ends(&failure, scope))
    }

    /// Whether the success has done what `failure` was to do.
    fn does_work_of(&self, failure: &LogEntry) -> bool {
        let (Some(own), Some(failed)) = (self.entry.and_then(Run::of), failure.owner()) else { return false };

        // The steps `--name deploy` and `--name rollback` differ, although both run `make`.
        if own.owner.once_name.is_some() && failed.once_name.is_some() {
            return own.owner.once_name == failed.once_name;
        }
        // `backup --full` has failed, and `backup --quick` succeeds.
        if own.owner.cmd == failed.cmd {
            return true;
        }
        if has_same_table(&own.owner, &failed) {
            return true;
        }
        // `rlock run -k db -- true` says that somebody has seen to it.
        if own.owner.cmd.as_deref() == Some(MARK) {
            return true;
        }
        // `--once v7 -- deploy` has failed, and `--once v7 -- repair` succeeds. Or a period is marked as done.
        if failed.once.is_some() && own.owner.once_name.is_none() {
            return own.owner.once == failed.once || !own.marked.is_empty();
        }
        false
    }

    /// Whether the success shows that the command line of `failure` needs no more attention.
    fn stands_for_line_of(&self, failure: &LogEntry) -> bool {
        let (Some(own), Some(failed)) = (self.entry.and_then(LogEntry::owner), failure.owner()) else { return false };

        // The very same line has succeeded, or `true` says that somebody has seen to it.
        if own.args == failed.args || own.cmd.as_deref() == Some(MARK) {
            return true;
        }
        if has_same_table(&own, &failed) {
            return true;
        }
        // `--once-per day -- backup` has failed, and `--once 2027-03-01 -- repair` makes up its period.
        if failed.once_per.is_some() && own.once_per.is_none() && own.once_name.is_none() && own.once == failed.once {
            return true;
        }
        // `sync web2` has timed out while `sync web1` did the work.
        !failure.is_fault_of_run() && own.host != failed.host
    }

    /// Whether the success makes up for a run that was `refused` for lack of a name. `has_same_program` is whether that
    /// run's own program had taken its period.
    fn cures_refusal_of(&self, refused: &Owner, has_same_program: bool) -> bool {
        let Some(own) = self.entry.and_then(LogEntry::owner) else { return false };

        // `--name vacuum --once-per day -- vacuum`: the line has got its name. But `make backup` without a name does
        // nothing for `make prune`.
        let may_be_rival = has_same_program && own.once_name.is_none() && own.args != refused.args;
        if own.cmd == refused.cmd && !may_be_rival {
            return true;
        }
        // `--once-per day -- true`: somebody has marked the refused ID as done, or a later period.
        let has_same_periods = own.once_per.is_some() && own.once_per == refused.once_per;
        let has_same_id = own.once_name == refused.once_name && (own.once == refused.once || has_same_periods);
        own.cmd.as_deref() == Some(MARK) && has_same_id
    }
}

/// Whether both runs are of one job, and have taken its command from one table on one host. The command may
/// have been corrected meanwhile.
fn has_same_table(one: &Owner, other: &Owner) -> bool {
    let has_same_file = one.declared.as_ref().zip(other.declared.as_ref()).is_some_and(|(a, b)| a.config == b.config);
    has_same_file && one.host == other.host && one.set == other.set && one.once_name == other.once_name
}

/// The owner of `failure`, if that was refused because another command without a name has its ID.
pub(super) fn refused_run(failure: &LogEntry) -> Option<Owner> {
    if failure.cause() != Some(Cause::UnnamedJob) {
        return None;
    }
    failure.owner().filter(|owner| owner.cmd.is_some())
}

impl LogEntry {
    /// The program for which this failure is kept, if any.
    fn failed_program(&self) -> Option<String> {
        if !self.is_failure() || self.cannot_succeed() {
            return None;
        }
        // A misspelled program never runs again, and a stop was somebody's decision.
        if self.is_not_found() || self.was_told_to_stop() {
            return None;
        }
        // A run that was refused its ID is kept for the job, with a rule of its own.
        if self.cause() == Some(Cause::UnnamedJob) {
            return None;
        }

        let owner = self.owner()?;
        match owner.once_name {
            None => owner.cmd,
            // A step counts for no job, so its name stands in for a program. No program has a slash in its name.
            Some(name) if self.is_step() => Some(format!("/{name}")),
            Some(_) => None,
        }
    }

    /// Whether this failure is kept for its command line. With a name, the job keeps it.
    fn has_failed_for_line(&self) -> bool {
        if !self.is_failure() || self.is_step() || self.cannot_succeed() {
            return false;
        }
        // A stop was somebody's decision, and a run that was refused its ID has a rule of its own.
        if self.was_told_to_stop() || self.cause() == Some(Cause::UnnamedJob) {
            return false;
        }
        self.owner().is_some_and(|owner| owner.once_name.is_none())
    }

    /// Whether the run has failed by itself, and not for a timeout, a force-release or a stop.
    fn is_fault_of_run(&self) -> bool {
        matches!(self.result, Some(RunResult::Failed | RunResult::Lost)) && !self.was_told_to_stop()
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.code == Some(ExitKind::NotFound.number())
    }
}

impl Run<'_> {
    /// Whether the run's failure is kept for its job. A run without an ID, a name or an expectation may be manual, and
    /// never be repeated.
    pub(super) fn has_failed_for_job(&self) -> bool {
        let Owner { once, once_name, expect_ms, .. } = &self.owner;
        self.entry.is_failure() && (once.is_some() || once_name.is_some() || expect_ms.is_some())
    }

    /// Whether the run's failure is kept for its host. The lack of a name is not the host's fault.
    pub(super) fn has_failed_for_host(&self) -> bool {
        self.entry.is_fault_of_run() && self.entry.cause() != Some(Cause::UnnamedJob)
    }
}
