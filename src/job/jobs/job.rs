//! What the store keeps of one job under one schedule: when it is due, and how its runs have ended on each host.

mod merge;
mod owed;
mod periods;

use serde::{Deserialize, Serialize};

use self::periods::MissedSpan;
use super::commands::Commands;
use super::manual::ManualRuns;
use super::owed::OwedRun;
use super::successes::{ProgramSuccess, Successes};
use crate::job::failures::{FailureScope, Streaks, Success, refused_run};
use crate::job::identity::Edits;
use crate::job::schedule::due::Due;
use crate::job::schedule::expectation::Expectation;
use crate::job::schedule::timetable::Timetable;
use crate::job::{DeclaredRun, JobSchedule, LogEntry, OncePer, Run, RunResult, Unknown, is_default, remembered_for_ms};

/// The stored state of one job under one schedule. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    /// When the job's last run or skip ended, or when the job was retired.
    at_ms: u64,
    /// The checksum of the scheduled times. This field and the next seven come from the metadata of the latest run with
    /// this name and schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    timetable: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    overdue_after_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    own_ttl: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::job) cmd: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    args: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    once_per: Option<OncePer>,
    /// The last run that has started the command, if that is in the config file.
    #[serde(skip_serializing_if = "Option::is_none")]
    declared: Option<DeclaredRun>,
    /// The ID of the last period of `--once-per` that is known to be done.
    #[serde(skip_serializing_if = "Option::is_none")]
    done: Option<String>,
    /// Whether the job is no longer monitored, because it is retired or was stored as replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::job) replaced: bool,
    #[serde(skip_serializing_if = "is_default")]
    edits: Edits,
    /// The host of the job's last run.
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    success_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    successes: Successes,
    /// When a manual run, one without the job's schedule, last succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::job) by_hand_ms: Option<u64>,
    /// When the last success without any schedule, and without the ID of a period, began.
    #[serde(skip_serializing_if = "Option::is_none")]
    by_hand_began_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::job) manual: ManualRuns,
    /// The log entry of the job's last failure, as JSON text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::job) failure: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    expected: Expectation,
    #[serde(skip_serializing_if = "Option::is_none")]
    due: Option<Due>,
    /// When `--overdue-after` makes the job overdue, as long as all its runs have found the key busy.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_limit_ms: Option<u64>,
    /// The first scheduled time in the job's latest series of missed periods.
    #[serde(skip_serializing_if = "Option::is_none")]
    missed_ms: Option<u64>,
    /// When the first success after the job's latest series of missed periods ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    resumed_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gap: Option<MissedSpan>,
    /// The hosts whose last run has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::job) hosts: Streaks,
    #[serde(skip_serializing_if = "is_default")]
    commands: Commands,
    #[serde(skip_serializing_if = "Option::is_none")]
    owed: Option<OwedRun>,
    /// The members of a newer rlock.
    #[serde(flatten)]
    unknown: Unknown,
}

impl Job {
    /// Creates the placeholder for a retired job. If the job were deleted, an import or a skip would bring it back.
    pub(super) fn retired(line: &JobSchedule, at_ms: u64) -> Self {
        Self {
            at_ms,
            timetable: line.timetable(),
            schedule: line.schedule().map(Into::into),
            replaced: true,
            expected: Expectation { every_ms: line.every_ms().unwrap_or(0), ..Expectation::retired_at(at_ms) },
            ..Self::default()
        }
    }

    pub(super) fn line(&self, name: &str) -> JobSchedule {
        JobSchedule::new(name.into(), self.timetable, self.schedule.clone(), Some(self.expected.every_ms))
    }

    pub(crate) fn is_command_of(&self, run: &Run<'_>) -> bool {
        self.has_command(run.owner.cmd.as_ref(), run.owner.args)
    }

    /// Whether `run` has the job's program, with the arguments that the job has on its host, as in `backup web1`.
    pub(in crate::job) fn is_command_on_host_of(&self, run: &Run<'_>) -> bool {
        self.cmd == run.owner.cmd && self.commands.is_line_of_host(run)
    }

    pub(in crate::job) fn commands(&self) -> &Commands {
        &self.commands
    }

    /// Notes the command line of a run that has the job's own name and schedule.
    pub(super) fn add_command(&mut self, run: &Run<'_>) {
        self.commands.add(run);
    }

    pub(super) fn has_other_periods_than(&self, run: &Run<'_>) -> bool {
        self.once_per.as_ref().zip(OncePer::of(&run.owner)).is_some_and(|(own, other)| !own.has_periods_of(&other))
    }

    pub(crate) fn has_command_of(&self, other: &Self) -> bool {
        self.has_command(other.cmd.as_ref(), other.args)
    }

    /// Whether the job has this command. Compares only the programs if a checksum of the command line is absent.
    fn has_command(&self, cmd: Option<&String>, args: Option<u64>) -> bool {
        self.args.zip(args).map_or(self.cmd.as_ref() == cmd, |(own, other)| own == other)
    }

    pub(in crate::job) fn edits(&self) -> &Edits {
        &self.edits
    }

    pub(super) fn edits_mut(&mut self) -> &mut Edits {
        &mut self.edits
    }

    /// When the job would be overdue if its last run had succeeded.
    pub(super) fn lapses_ms(&self) -> Option<u64> {
        self.expected.overdue_at_ms(Some(self.at_ms))
    }

    /// Changes the job's name and schedule from `old` to `new`. Its successes and failures stay.
    pub(super) fn edit(&mut self, old: JobSchedule, new: &JobSchedule) {
        // Keep the deadline if only the `--expect` interval changes: every success counts for it, so a job has just one
        // interval.
        let keeps_deadline = old.has_schedule_of(new) || old.is_interval() && new.is_interval();
        self.gap = None;
        if !keeps_deadline {
            self.schedule = None;
            self.expected = Expectation::default();
            self.due = None;
            self.first_limit_ms = None;
        }
        if old.is_scheduled() && !(keeps_deadline && old.name() == new.name()) {
            self.edits.add(old);
        }
    }

    /// Applies a run that has the job's own name and schedule.
    pub(super) fn add_own(&mut self, run: &Run<'_>) {
        let Run { entry, owner, line, .. } = run;
        self.at_ms = entry.at_ms;
        self.replaced = false;
        self.timetable = owner.timetable;
        if owner.schedule.is_some() {
            self.schedule.clone_from(&owner.schedule);
            self.zone.clone_from(&owner.zone);
            self.overdue_after_ms = owner.overdue_after_ms;
        }
        self.own_ttl = owner.own_ttl;
        self.declared = self.declared_after(run).map(|declared| DeclaredRun { job_args: owner.args, ..declared });
        self.cmd.clone_from(&owner.cmd);
        self.args = owner.args;
        self.once_per = OncePer::of(owner);
        self.edits.on_present(run);
        self.follow_owed(run);
        if let Some(skip) = self.commands.take_lost_skip(run) {
            self.failure = Some(skip.to_json());
        }
        if line.is_scheduled() {
            self.follow_schedule(run);
        }
    }

    /// The run that shows where the job's command is, once `run` has ended.
    fn declared_after(&self, run: &Run<'_>) -> Option<DeclaredRun> {
        if !run.entry.is_skip() || self.host.is_none() {
            return DeclaredRun::of(&run.owner);
        }
        // A skip may be somebody's trial of another command. It only shows that the job's host has moved its line.
        let is_moved = self.host == run.owner.host && self.args == run.owner.args;
        self.declared().cloned().or_else(|| DeclaredRun::of(&run.owner).filter(|_| is_moved))
    }

    /// Applies a manual run, which can satisfy the job's expectation but never changes it. `has_period` is whether the
    /// run has done one of the job's periods, for which alone it then counts.
    pub(super) fn add_by_hand(&mut self, run: &Run<'_>, has_period: bool) {
        let Run { entry, owner, line, .. } = run;
        self.at_ms = entry.at_ms;
        if entry.result != Some(RunResult::Succeeded) || has_period && owner.backfill {
            return;
        }
        let until_ms = if has_period {
            self.caught_up_ms()
        } else if line.is_scheduled() {
            Some(entry.at_ms)
        } else {
            self.by_hand_began_ms = Some(entry.began_ms());
            // Work that has IDs is that of the period in which it began.
            if self.once_per.is_some() || owner.once.is_some() { self.by_hand_began_ms } else { Some(entry.at_ms) }
        };
        self.by_hand_ms = Some(entry.at_ms);
        self.manual.set_until_ms(self.by_hand_ms, until_ms);
    }

    pub(super) fn mark_done(&mut self, run: &Run<'_>) {
        self.done.clone_from(&run.owner.once);
    }

    fn follow_schedule(&mut self, run: &Run<'_>) {
        let Run { entry, owner, .. } = run;
        let has_succeeded = entry.result == Some(RunResult::Succeeded);
        let is_done = run.is_done();
        if is_done && owner.once_per.is_some() {
            self.mark_done(run);
        }
        if let Some(new) = entry.due() {
            let missed_ms = self.due.and_then(|old| old.missed_before(new));
            if is_done && missed_ms.is_some() {
                self.gap = self.gap_before(new.period_ms, entry.at_ms).or(self.gap);
            }
            if has_succeeded && missed_ms > self.by_hand_ms {
                self.missed_ms = missed_ms;
                self.resumed_ms = Some(entry.at_ms);
            }
            self.due = Some(self.due.map_or(new.first(is_done), |old| old.followed_by(new, is_done)));
        }
        self.expected = self.expected.after(entry);
        let first_limit_ms = self.first_limit_ms.into_iter().chain(owner.overdue_ms).min();
        self.first_limit_ms = if self.due.is_none() && !is_done { first_limit_ms } else { None };
    }

    /// Removes the failures that the `success` of `run` ends. `is_own` is whether the run counts for this job.
    pub(super) fn end_failures(&mut self, success: &Success<'_>, run: &Run<'_>, is_own: bool) {
        let refused = self.failure().as_ref().and_then(refused_run).and_then(|refused| refused.cmd);
        let scope = match refused.zip(run.owner.cmd.as_ref()) {
            Some((refused, own)) if is_own && self.commands.are_one_job([&refused, own], None) => FailureScope::Rollout,
            _ => FailureScope::Job { is_own },
        };
        self.failure.take_if(|failure| success.ends_stored(failure, scope));

        if is_own {
            let own = run.host();
            let ends =
                |host: &str, failure: &str| success.ends_stored(failure, FailureScope::Host { is_own: host == own });
            self.hosts.end(&own, self.success_ms, ends);
        }
    }

    /// Keeps the success or the failure of a run that was not skipped.
    pub(super) fn add_result(&mut self, run: &Run<'_>) {
        let Run { entry, owner, .. } = run;
        if entry.result == Some(RunResult::Succeeded) {
            self.success_ms = Some(entry.at_ms);
            self.owed = None;
            if let Some((program, longest_ms)) = owner.cmd.as_ref().zip(entry.held_ms) {
                self.successes.add(program, ProgramSuccess { at_ms: entry.at_ms, longest_ms });
            }
        }
        if run.has_failed_for_job() {
            self.failure = Some(entry.to_json());
        }
        if run.has_failed_for_host() {
            self.hosts.add(run.host(), entry, self.success_ms, self.remembered_ms());
        }
        self.host.clone_from(&owner.host);
    }

    pub(super) fn retain_failures(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        if self.failure().is_none_or(|failure| !is_kept(&failure)) {
            self.failure = None;
        }
        self.hosts.retain(is_kept);
    }

    /// The job's eviction rank on a key with too many jobs, lowest first. Jobs with an expectation stay longest, then
    /// failed jobs.
    pub(super) fn importance(&self) -> (bool, bool, u64) {
        (self.is_monitored() && self.expected.every_ms > 0, self.failure.is_some(), self.at_ms)
    }

    pub(crate) fn at_ms(&self) -> u64 {
        self.at_ms
    }

    pub(crate) fn is_monitored(&self) -> bool {
        !self.replaced
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.replaced && self.expected.retired
    }

    pub(crate) fn has_own_ttl(&self) -> bool {
        self.own_ttl
    }

    pub(crate) fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    pub(crate) fn success_ms(&self) -> Option<u64> {
        self.success_ms
    }

    pub(crate) fn successes(&self) -> &Successes {
        &self.successes
    }

    pub(crate) fn expected(&self) -> Expectation {
        self.expected
    }

    pub(crate) fn stored_timetable(&self) -> Option<Timetable> {
        Timetable::stored(self.schedule.as_ref()?, self.zone.as_ref()?)
    }

    pub(crate) fn once_per(&self) -> Option<&OncePer> {
        self.once_per.as_ref()
    }

    /// The job's last run that was not skipped, if its command came from the config file.
    pub(crate) fn declared(&self) -> Option<&DeclaredRun> {
        // On Redis, 0.8.0 keeps this member when it stores a run with another command.
        self.declared.as_ref().filter(|run| run.job_args == self.args)
    }

    pub(crate) fn by_hand_began_ms(&self) -> Option<u64> {
        self.by_hand_began_ms
    }

    pub(crate) fn program(&self) -> Option<&str> {
        self.cmd.as_deref()
    }

    /// The checksum of the command line.
    pub(crate) fn args(&self) -> Option<u64> {
        self.args
    }

    /// A host that recently ran the job under a former name or schedule, and has not used the current one.
    pub(crate) fn host_behind(&self, now_ms: u64) -> Option<&str> {
        self.edits.behind().filter(|(_, at_ms)| self.remembers(*at_ms, now_ms)).map(|(host, _)| host.as_str())
    }

    /// Whether an event at `at_ms` is recent enough to report. Events expire because their host may never run again.
    pub(crate) fn remembers(&self, at_ms: u64, now_ms: u64) -> bool {
        now_ms.saturating_sub(at_ms) <= self.remembered_ms()
    }

    fn remembered_ms(&self) -> u64 {
        remembered_for_ms(self.expected.every_ms)
    }

    pub(crate) fn failure(&self) -> Option<LogEntry> {
        LogEntry::from_json(self.failure.as_ref()?)
    }

    /// The last run of each failing host, and whether the failure is specific to that host.
    pub(crate) fn failed_hosts(&self) -> impl Iterator<Item = (LogEntry, bool)> {
        self.hosts.iter()
    }

    /// The job's own failure, and those of its hosts.
    pub(crate) fn failures(&self) -> impl Iterator<Item = LogEntry> {
        self.failure().into_iter().chain(self.failed_hosts().map(|(run, _)| run))
    }
}
