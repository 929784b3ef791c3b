//! The part of a key's totals that decides which failures are open. The file of `run --metrics` keeps one, and so
//! judges the runs of its host as `status` does, without the store.

use serde::{Deserialize, Serialize};

use super::Totals;
use crate::claim::{Declaration, Owner};
use crate::job::failures::{FailedLines, FailedPrograms};
use crate::job::{Configured, Failure, Health, History, JobSchedule, Jobs, LogEntry, RunResult, is_default};

/// The failures and the jobs of a key. It has nothing that only the store's readers may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Excerpt {
    /// The failures that are kept for the key as a whole, oldest first.
    #[serde(skip_serializing_if = "is_default")]
    failures: Vec<LogEntry>,
    #[serde(skip_serializing_if = "is_default")]
    programs: FailedPrograms,
    #[serde(skip_serializing_if = "is_default")]
    lines: FailedLines,
    #[serde(skip_serializing_if = "is_default")]
    jobs: Jobs,
}

impl Excerpt {
    /// Applies the end of a run or step.
    pub(crate) fn add(&mut self, entry: &LogEntry) {
        let mut totals = self.totals();
        totals.fold(&public_part(entry), false);
        if entry.result == Some(RunResult::Succeeded) && !entry.is_reader() {
            forget_vanished(&mut totals.jobs, entry.at_ms);
        }
        *self = Self { failures: totals.failures(), programs: totals.programs, lines: totals.lines, jobs: totals.jobs };
    }

    /// Applies a `skip` that has found its ID done since `done_ms`, perhaps by another host. It counts as that
    /// `success`, unless it would then end a later failure.
    pub(crate) fn add_done(&mut self, skip: &LogEntry, success: &LogEntry, done_ms: u64) {
        let mut after = self.clone();
        after.add(success);

        let left: Vec<_> = after.open_failures(skip.at_ms).iter().map(|failure| failure.run.id).collect();
        let open = self.open_failures(skip.at_ms);
        if open.iter().any(|failure| failure.run.at_ms > done_ms && !left.contains(&failure.run.id)) {
            self.add(skip);
        } else {
            *self = after;
        }
    }

    /// The failures that `status` would show at `now_ms`, latest first.
    pub(crate) fn open_failures(&self, now_ms: u64) -> Vec<Failure> {
        let log = History { totals: self.totals(), now_ms, ..History::default() };
        Health::new(&log, Vec::new(), false, &Configured::default()).failures().to_vec()
    }

    /// Adds `other`, which has other jobs of the same key.
    pub(crate) fn join(&mut self, other: Self) {
        self.failures.extend(other.failures);
        self.failures.sort_by_key(|failure| failure.at_ms);
        self.programs.extend(other.programs);
        self.lines.extend(other.lines);
        self.jobs = std::mem::take(&mut self.jobs).with_imported(&other.jobs);
    }

    /// The jobs that `is_wanted` selects, with their open failures.
    pub(crate) fn part(&self, is_wanted: impl Fn(&JobSchedule) -> bool, now_ms: u64) -> Self {
        let open = self.open_failures(now_ms);
        let is_of_wanted = |run: &LogEntry| match open.iter().find(|failure| failure.run.is_same_end(run)) {
            // A job that has got a name has taken over the failures from before.
            Some(failure) => is_wanted(&failure.line),
            None => is_wanted(&run.line()),
        };

        let mut part = self.clone();
        part.failures.retain(is_of_wanted);
        part.programs.retain(is_of_wanted);
        part.lines.retain(is_of_wanted);
        part.jobs.retain(is_wanted);
        part
    }

    /// Whether a job has a schedule or an open failure.
    pub(crate) fn awaits_success(&self, now_ms: u64) -> bool {
        let is_expected = self.jobs.iter().any(|(line, job)| job.is_monitored() && line.is_scheduled());
        is_expected || !self.open_failures(now_ms).is_empty()
    }

    /// The last failure of any command line that has not succeeded since.
    pub(crate) fn last_failed_line_ms(&self) -> Option<u64> {
        self.lines.last_failure_ms()
    }

    /// Whether the run that has ended at `at_ms` counts for one of these jobs.
    pub(crate) fn has_run(&self, at_ms: u64) -> bool {
        self.jobs.iter().any(|(_, job)| job.is_monitored() && job.at_ms() == at_ms)
    }

    /// The command and the schedule of the job without a name that ran last. One with a schedule is preferred.
    pub(crate) fn unnamed_job(&self) -> Option<Owner> {
        let unnamed = self.jobs.iter().filter(|(line, job)| job.is_monitored() && line.given_name().is_none());
        let (line, job) = unnamed.max_by_key(|(line, job)| (line.is_scheduled(), job.at_ms()))?;
        Some(Owner {
            cmd: job.program().map(Into::into),
            args: job.args(),
            timetable: line.timetable(),
            expect_ms: line.every_ms(),
            ..Owner::default()
        })
    }

    fn totals(&self) -> Totals {
        // Another host may be the key's writer, so the success of a reader is never the key's.
        let (programs, lines) = (self.programs.clone(), self.lines.clone());
        let mut totals = Totals { has_writer: true, programs, lines, ..Totals::default() };
        totals.set_failures(&self.failures);
        totals.set_jobs(self.jobs.clone());
        totals
    }
}

/// Ends the failure of a job without a name that has not run for a week and two periods. The file does not see `retire`,
/// and other jobs share it, so nothing else would.
fn forget_vanished(jobs: &mut Jobs, now_ms: u64) {
    let mut vanished = Vec::new();
    for (line, job) in jobs.iter() {
        if let Some(failure) = job.failure()
            && line.given_name().is_none()
            && !job.remembers(failure.at_ms, now_ms)
        {
            vanished.push(failure.id);
        }
    }
    jobs.retain_failures(|failure| !vanished.contains(&failure.id));
}

/// What the rules for identity and failures read of `entry`. It lists each member, so that a new one stays private.
fn public_part(entry: &LogEntry) -> LogEntry {
    let owner = entry.owner().unwrap_or_default();
    let owner = Owner {
        // A word that was not found may be anything, even a password.
        cmd: if entry.is_not_found() { None } else { owner.cmd },
        args: owner.args,
        // A second checksum would make a secret argument easier to guess. So all dated lines count as one.
        words: owner.dated.map(|_| 0),
        dated: owner.dated,
        once: owner.once,
        once_name: owner.once_name,
        once_per: owner.once_per,
        backfill: owner.backfill,
        ahead: owner.ahead,
        declared: owner.declared.map(|it| Declaration { config: it.config, ..Declaration::default() }),
        set: owner.set,
        set_size: owner.set_size,
        expect_ms: owner.expect_ms,
        due_ms: owner.due_ms,
        timetable: owner.timetable,
        schedule: owner.schedule,
        // `claim/metadata.rs` finds a member by the comma before it, so `cmd` must not come first.
        pid: Some(0),
        ..Owner::default()
    };
    let public = LogEntry {
        at_ms: entry.at_ms,
        event: entry.event.clone(),
        id: entry.id,
        limit: entry.limit,
        held_ms: entry.held_ms,
        waited_ms: entry.waited_ms,
        metadata: owner.to_members(),
        result: entry.result,
        outcome: entry.outcome.clone(),
        code: entry.code,
        ..LogEntry::default()
    };
    public.with_cause(entry.cause()).with_marked(&entry.marked()).with_same_program(entry.has_same_program())
}
