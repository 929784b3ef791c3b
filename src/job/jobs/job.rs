//! What the store keeps of one job under one schedule: when it is due, and how its runs have ended on each host.

mod merge;
mod periods;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::periods::MissedSpan;
use super::manual::ManualRuns;
use super::successes::{ProgramSuccess, Successes};
use super::{MOST_HOSTS, make_room};
use crate::claim::{Owner, metadata};
use crate::job::identity::Edits;
use crate::job::log::rewrite;
use crate::job::once::job::MARK;
use crate::job::schedule::due::Due;
use crate::job::schedule::expectation::Expectation;
use crate::job::schedule::timetable::Timetable;
use crate::job::{Cause, JobSchedule, LogEntry, OncePer, Run, RunResult, is_default};

/// How long a missed period or a host's failure is remembered, in addition to twice the job's interval.
const REMEMBERED_MS: u64 = 7 * 24 * 3_600_000;

/// The stored state of one job under one schedule. Times are milliseconds since 1970. Failures are kept as JSON text,
/// because Lua would round their tokens.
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
    cmd: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    args: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    once_per: Option<OncePer>,
    /// The ID of the last period of `--once-per` that is known to be done.
    #[serde(skip_serializing_if = "Option::is_none")]
    done: Option<String>,
    /// Whether the job is no longer monitored, because it is retired or rlock 0.4.0 took another job to replace it.
    #[serde(skip_serializing_if = "is_default")]
    replaced: bool,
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
    by_hand_ms: Option<u64>,
    /// When the last success without any schedule, and without the ID of a period, began.
    #[serde(skip_serializing_if = "Option::is_none")]
    by_hand_began_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    manual: ManualRuns,
    /// The log entry of the job's last failure, as JSON. A success clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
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
    hosts: BTreeMap<String, FailedHost>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct FailedHost {
    at_ms: u64,
    failure: String,
    /// Whether the host failed both before and after a success elsewhere, which points to a cause on this host.
    #[serde(skip_serializing_if = "is_default")]
    repeated: bool,
    /// When `repeated` was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    repeated_ms: Option<u64>,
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

    pub(crate) fn has_command_of(&self, other: &Self) -> bool {
        self.has_command(other.cmd.as_ref(), other.args)
    }

    /// Whether the job has this command. Compares only the programs if an earlier release stored no checksum of the
    /// command line.
    fn has_command(&self, cmd: Option<&String>, args: Option<u64>) -> bool {
        self.args.zip(args).map_or(self.cmd.as_ref() == cmd, |(own, other)| own == other)
    }

    pub(super) fn has_replaced(&self, line: &JobSchedule) -> bool {
        self.edits.has(line)
    }

    /// Whether the run uses a former name or schedule of this job, now called `name`. One of the two must still match.
    pub(crate) fn is_successor_of(&self, name: &str, run: &Run<'_>) -> bool {
        let is_same = run.owner.once_name.is_some() || self.is_command_of(run);
        let is_close = name == run.line.name() || self.line(name).has_schedule_of(&run.line);
        self.is_monitored() && self.has_replaced(&run.line) && is_same && is_close
    }

    /// Flags this job as replaced if `run` comes from 0.4.0, which treated a new job with the same period as an edit.
    /// Most stores replay their latest runs on every read, so such a run must keep that effect after an upgrade.
    pub(super) fn keep_replaced_for_0_4(&mut self, name: &str, run: &Run<'_>) {
        let is_of_0_4 = run.owner.timetable.is_some() && run.owner.schedule.is_none();
        let are_unnamed = name.is_empty() && run.line.name().is_empty();
        let is_renamed = name != run.line.name() && self.is_command_of(run) && self.failure.is_none();
        self.replaced |=
            is_of_0_4 && run.owner.expect_ms == Some(self.expected.every_ms) && (are_unnamed || is_renamed);
    }

    /// Whether the host of a `run` under a former name or schedule had already used the current one.
    pub(crate) fn is_edited_on_host_of(&self, run: &Run<'_>) -> bool {
        self.edits.has_reached(run)
    }

    pub(crate) fn takes_turns_with(&self, run: &Run<'_>) -> bool {
        self.edits.takes_turns_with(run)
    }

    /// When the job would be overdue if its last run had succeeded.
    pub(super) fn lapses_ms(&self) -> Option<u64> {
        self.expected.overdue_at_ms(Some(self.at_ms))
    }

    /// Notes that the last edit went back to `line`. `lapses_ms` is [`Self::lapses_ms`] before the edit.
    pub(super) fn note_reversal(&mut self, line: &JobSchedule, lapses_ms: Option<u64>) {
        self.edits.note_reversal(line, lapses_ms);
    }

    pub(super) fn note_host_behind(&mut self, run: &Run<'_>) {
        self.edits.note_behind(run);
    }

    pub(super) fn forget_replaced(&mut self, line: &JobSchedule) {
        self.edits.forget(line);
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
        let Run { entry, owner, line } = run;
        self.at_ms = entry.at_ms;
        self.replaced = false;
        self.timetable = owner.timetable;
        if owner.schedule.is_some() {
            self.schedule.clone_from(&owner.schedule);
            self.zone.clone_from(&owner.zone);
            self.overdue_after_ms = owner.overdue_after_ms;
        }
        self.own_ttl = owner.own_ttl;
        self.cmd.clone_from(&owner.cmd);
        self.args = owner.args;
        self.once_per = OncePer::of(owner);
        self.edits.on_present(run);
        if line.is_scheduled() {
            self.follow_schedule(run);
        }
    }

    /// Applies a manual run, which can satisfy the job's expectation but never changes it. `has_period` is whether the
    /// run has done one of the job's periods, for which alone it then counts.
    pub(super) fn add_by_hand(&mut self, run: &Run<'_>, has_period: bool) {
        let Run { entry, owner, line } = run;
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

    /// Updates the job's successes and failures with the result of a run that was not skipped.
    pub(super) fn add_result(&mut self, run: &Run<'_>) {
        let Run { entry, owner, .. } = run;
        let host = run.host();
        if entry.result == Some(RunResult::Succeeded) {
            let is_since_success = |failed: &FailedHost| Some(failed.at_ms) > self.success_ms;
            if self.hosts.values().filter(|failed| is_since_success(failed)).count() > 1 {
                // Hosts that failed together met an outage, so only those that already kept failing are to blame.
                let kept_failing = |failed: &FailedHost| failed.repeated && failed.repeated_ms <= self.success_ms;
                self.hosts.retain(|_, failed| kept_failing(failed) || !is_since_success(failed));
            }
            self.hosts.remove(&host);
            self.success_ms = Some(entry.at_ms);
            if let Some((program, longest_ms)) = owner.cmd.as_ref().zip(entry.held_ms) {
                self.successes.add(program, ProgramSuccess { at_ms: entry.at_ms, longest_ms });
            }
            self.failure.take_if(|failure| refused_run(failure).is_none());
        } else if entry.is_failure() && (owner.once.is_some() || owner.once_name.is_some() || owner.expect_ms.is_some())
        {
            // Keep only failures of runs with `--once`, a name or an expectation. Other runs may be manual and never
            // repeated.
            self.failure = Some(entry.to_json());
        }
        if matches!(entry.result, Some(RunResult::Failed | RunResult::Lost)) && !entry.was_told_to_stop() {
            let earlier = self.hosts.remove(&host).filter(|failed| self.remembers(failed.at_ms, entry.at_ms));
            let repeated = earlier.as_ref().is_some_and(|it| it.repeated || self.success_ms > Some(it.at_ms));
            let repeated_ms =
                earlier.filter(|it| it.repeated).map_or(repeated.then_some(entry.at_ms), |it| it.repeated_ms);
            make_room(&mut self.hosts, MOST_HOSTS, |host| host.at_ms);
            self.hosts.insert(host, FailedHost { at_ms: entry.at_ms, failure: entry.to_json(), repeated, repeated_ms });
        }
        self.host.clone_from(&owner.host);
    }

    /// Clears the failure of a second job without a name, if `succeeded` has run its program or has marked its ID.
    pub(super) fn clear_refusal(&mut self, succeeded: &Owner) {
        let is_cured = |refused: Owner| succeeded.cmd == refused.cmd || marks(succeeded, &refused);
        self.failure.take_if(|failure| refused_run(failure).is_some_and(is_cured));
    }

    pub(super) fn retain_failures(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        let is_kept = |text: &str| parsed(text).is_some_and(|failure| is_kept(&failure));
        self.failure.take_if(|text| !is_kept(text));
        self.hosts.retain(|_, host| is_kept(&host.failure));
    }

    pub(super) fn remove_shell(&mut self) {
        let is_nameless = |run: LogEntry| run.owner().is_some_and(|owner| owner.cmd.is_none());
        let has_lost_name = self.failures().filter(|run| Some(run.at_ms) > self.success_ms).any(is_nameless);
        self.cmd.take_if(|cmd| has_lost_name || metadata::may_be_shell(cmd));
        self.failure.iter_mut().chain(self.hosts.values_mut().map(|host| &mut host.failure)).for_each(rewrite);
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

    pub(crate) fn by_hand_began_ms(&self) -> Option<u64> {
        self.by_hand_began_ms
    }

    pub(crate) fn program(&self) -> Option<&str> {
        self.cmd.as_deref()
    }

    /// A host that recently ran the job under a former name or schedule, and has not used the current one.
    pub(crate) fn host_behind(&self, now_ms: u64) -> Option<&str> {
        self.edits.behind().filter(|(_, at_ms)| self.remembers(*at_ms, now_ms)).map(|(host, _)| host.as_str())
    }

    /// Whether an event at `at_ms` is recent enough to report. Events expire because their host may never run again.
    pub(crate) fn remembers(&self, at_ms: u64, now_ms: u64) -> bool {
        now_ms.saturating_sub(at_ms) <= REMEMBERED_MS.saturating_add(self.expected.every_ms.saturating_mul(2))
    }

    pub(crate) fn failure(&self) -> Option<LogEntry> {
        parsed(self.failure.as_ref()?)
    }

    /// The last run of each failing host, and whether the failure is specific to that host.
    pub(crate) fn failed_hosts(&self) -> impl Iterator<Item = (LogEntry, bool)> {
        self.hosts.values().filter_map(|host| Some((parsed(&host.failure)?, host.repeated)))
    }

    /// The job's own failure, and those of its hosts.
    pub(crate) fn failures(&self) -> impl Iterator<Item = LogEntry> {
        self.failure().into_iter().chain(self.failed_hosts().map(|(run, _)| run))
    }
}

/// The run, if it has failed for lack of a name. The other program's success does not make up for that.
fn refused_run(failure: &str) -> Option<Owner> {
    let entry = parsed(failure).filter(|run| run.cause() == Some(Cause::UnnamedJob))?;
    entry.owner().filter(|run| run.cmd.is_some())
}

/// Whether `run` only marks the ID of `other` as done, or any period of its `--once-per`.
fn marks(run: &Owner, other: &Owner) -> bool {
    let has_same_id = run.once == other.once || run.once_per.is_some() && run.once_per == other.once_per;
    run.cmd.as_deref() == Some(MARK) && run.once_name == other.once_name && has_same_id
}

fn parsed(failure: &str) -> Option<LogEntry> {
    serde_json::from_slice(failure.as_bytes()).ok()
}
