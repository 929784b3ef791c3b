//! A key's *totals*: counters and job state over all its runs.
//!
//! A run counts twice only if it was counted as lost, and its command then turns out to have ended by itself: after a
//! pause, or because the release came late. Such a success hides no failure of a later run.

mod excerpt;
mod freezes;
mod holds;
mod merge;
mod queue;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(crate) use self::excerpt::Excerpt;
pub(super) use self::freezes::{FreezeReasons, Freezes};
use self::holds::Holds;
pub(crate) use self::queue::{FoldUrgency, QueuedEntry};
use super::failures::{FailedLines, FailedPrograms, FailureScope, Success, SuccessKind};
use super::log::{Earlier, FAILURE_KEPT_FOR, STDERR, Skips};
use super::schedule::expectation::Expectation;
use super::{
    Cause, Job, JobSchedule, Jobs, KEPT_FAILURES, LogEntry, LogEvent, RECENT_RUNS, RunResult, RunVerdict, Unknown,
    is_default, make_room,
};
use crate::claim::{ClaimId, metadata};

/// The upper bounds of a [`Histogram`]'s buckets: 0.1 s, 1 s, 10 s, 1, 5 and 15 minutes, 1, 4 and 24 hours.
pub const BUCKETS_MS: [u64; 9] = [100, 1000, 10_000, 60_000, 300_000, 900_000, 3_600_000, 14_400_000, 86_400_000];
/// The maximum length in bytes of the list of finished claims, and of lost claims, in [`Totals`]: 32 claims, each as 12
/// digits and a space.
const REMEMBERED: usize = 32 * 13;
/// How many of the failures that users have dismissed are remembered for each key.
const MOST_DISMISSED: usize = 32;

/// A distribution of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Histogram {
    /// For each bound in [`BUCKETS_MS`], the number of durations up to that bound.
    pub buckets: [u64; BUCKETS_MS.len()],
    /// The number of durations.
    pub count: u64,
    /// The sum of the durations.
    pub sum_ms: u64,
}

impl Histogram {
    fn add(&mut self, ms: Option<u64>) {
        self.change(ms, u64::saturating_add);
    }

    fn change(&mut self, ms: Option<u64>, how: fn(u64, u64) -> u64) {
        let Some(ms) = ms else { return };
        for (count, bound) in self.buckets.iter_mut().zip(BUCKETS_MS) {
            *count = how(*count, (ms <= bound).into());
        }
        self.count = how(self.count, 1);
        self.sum_ms = how(self.sum_ms, ms);
    }

    fn add_all(&mut self, other: &Self) {
        for (count, more) in self.buckets.iter_mut().zip(other.buckets) {
            *count = count.saturating_add(more);
        }
        self.count = self.count.saturating_add(other.count);
        self.sum_ms = self.sum_ms.saturating_add(other.sum_ms);
    }
}

/// The counters and job state for all runs of a key, including runs whose log entries were trimmed.
///
/// A *reader* is a run with a shared lock, and a *writer* any other. Once a key has had a writer, the successes of
/// readers no longer count as the key's, since they would hide a writer that fails.
///
/// `stored.rs` implements the traits of serde. The inherent `Totals::deserialize` converts no old data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Totals {
    /// When the last successful run ended, in milliseconds since 1970.
    pub last_success_ms: Option<u64>,
    /// For how many milliseconds after the last run the totals are kept, at least.
    pub kept_ms: Option<u64>,
    /// The number of runs by result, without those that were already done.
    pub runs: BTreeMap<RunResult, u64>,
    /// How long the runs held the key.
    pub held: Histogram,
    /// How long the runs waited for the key.
    pub waited: Histogram,
    /// How often a claim was restored although somebody else may have held the key meanwhile.
    #[serde(skip_serializing_if = "is_default")]
    pub unproven_reclaims: u64,
    /// How many runs found their ID done.
    pub(crate) already_done: u64,
    /// How many of the busy runs waited until `--wait` expired.
    pub(crate) timeouts: u64,
    /// When the last run other than a skip ended.
    pub(crate) last_run_ms: Option<u64>,
    /// When a run last skipped or gave up because somebody held the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) blocked_ms: Option<u64>,
    pub(crate) has_writer: bool,
    pub(crate) reader_success_ms: Option<u64>,
    /// The log entry of the last failed shared run while that is open for the key, as JSON text.
    pub(super) reader_failure: Option<String>,
    /// The same for the last failed writer.
    pub(super) writer_failure: Option<String>,
    /// The shortened ids of the latest claims that finished, to detect duplicate `finished` entries.
    finished: String,
    /// The shortened ids of the latest claims that expired or were revoked, and have not finished since.
    lost: String,
    /// The last failures, oldest first. Redis has them in a stream of their own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failed: Vec<LogEntry>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) expected: Expectation,
    /// When the key was last retired, so that an import brings back nothing older.
    #[serde(skip_serializing_if = "Option::is_none")]
    retired_ms: Option<u64>,
    /// When the failure of each claim was dismissed, so that an import does not bring it back.
    #[serde(skip_serializing_if = "is_default")]
    dismissed: BTreeMap<ClaimId, u64>,
    /// For the label of each job whose problems were dismissed, the time up to which it owes no success.
    #[serde(skip_serializing_if = "is_default")]
    excused: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) freezes: Freezes,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) freeze_reasons: FreezeReasons,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) programs: FailedPrograms,
    #[serde(skip_serializing_if = "is_default")]
    lines: FailedLines,
    /// The results of the last runs, oldest first and without skips.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) recent: Vec<RunResult>,
    /// The start and end times of the last `hold` that was released.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_hold_ms: Option<[u64; 2]>,
    #[serde(skip_serializing_if = "is_default")]
    holds: Holds,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) jobs: Jobs,
    /// The value of `last_success_ms` when `jobs` was last updated. Only `stored.rs` reads it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) jobs_success_ms: Option<u64>,
    /// The members of a newer rlock.
    #[serde(flatten)]
    unknown: Unknown,
}

impl Totals {
    /// Counts a run's result, a step or an entry of `retire`. `is_open` is whether the claim was granted and this is
    /// the first report of its end. Returns the entry to log, or `None` for a duplicate.
    pub fn add(&mut self, mut entry: LogEntry, is_open: bool) -> Option<LogEntry> {
        let stderr = entry.unknown.remove(STDERR);
        let was_lost = entry.id.is_some_and(|id| self.has_lost(id));
        if entry.is_end_of_run() {
            entry = self.count_end(entry, is_open)?;
        }

        self.fold(&entry, was_lost);
        if entry.is_failure() {
            self.failed.push(entry.clone().with_field(STDERR, stderr));
            self.failed.drain(..self.failed.len().saturating_sub(KEPT_FAILURES));
        }
        Some(entry)
    }

    /// Applies a counted entry to the state of the key's jobs. It neither reads nor changes the counters. `was_lost` is
    /// whether the entry's run had been counted as lost before.
    pub(super) fn fold(&mut self, entry: &LogEntry, was_lost: bool) {
        if entry.is_retirement() {
            self.expected = Expectation::retired_at(entry.at_ms);
            self.retired_ms = Some(entry.at_ms);
            self.set_failures(&[]);
            self.programs = FailedPrograms::default();
            self.holds = Holds::default();
            self.lines = FailedLines::default();
            self.set_jobs(Jobs::default());
        } else if entry.is_dismissal() {
            self.dismiss(entry);
        } else if entry.is_step() {
            self.fold_failures(entry);
        } else if let Some(result) = entry.result {
            self.fold_run(entry, result, was_lost);
        }
        if entry.moves_freeze() {
            self.freezes.add(entry);
            self.freeze_reasons.add(entry);
        }
    }

    fn dismiss(&mut self, note: &LogEntry) {
        let ends = note.ends();
        let mut jobs = mem::take(&mut self.jobs);
        for line in &ends.jobs {
            jobs.retire(line, note.at_ms);
        }
        let is_ended = |failure: &LogEntry| failure.id.is_some_and(|id| ends.failures.contains(&id));
        jobs.retain_failures(|failure| !is_ended(failure));
        self.set_jobs(jobs);
        self.lines.retain(|failure| !is_ended(failure));
        for failure in [&mut self.reader_failure, &mut self.writer_failure] {
            failure.take_if(|text| LogEntry::from_json(text).is_some_and(|failure| is_ended(&failure)));
        }
        for id in ends.failures {
            self.remember_dismissal(id, note.at_ms);
        }
        self.excuse(&ends.excused);
    }

    fn excuse(&mut self, jobs: &BTreeMap<String, u64>) {
        for (label, until_ms) in jobs {
            let stored_ms = self.excused.entry(label.clone()).or_default();
            *stored_ms = (*stored_ms).max(*until_ms);
        }
        for _ in jobs {
            make_room(&mut self.excused, MOST_DISMISSED + 1, |until_ms| *until_ms);
        }
    }

    /// Adds the missed runs that users have dismissed in `other`, and its freezes.
    pub(crate) fn merge_excuses(&mut self, other: &Self) {
        self.freezes.merge(&other.freezes);
        self.freeze_reasons.merge(&other.freeze_reasons);
        self.excuse(&other.excused);
    }

    /// The time up to which a user has dismissed the missed runs of `job`.
    pub(crate) fn excused_ms(&self, job: &JobSchedule) -> Option<u64> {
        self.excused.get(&job.label()).copied()
    }

    fn remember_dismissal(&mut self, id: ClaimId, at_ms: u64) {
        self.dismissed.insert(id, at_ms);
        make_room(&mut self.dismissed, MOST_DISMISSED + 1, |at_ms| *at_ms);
    }

    pub(super) fn is_dismissed(&self, failure: &LogEntry) -> bool {
        failure.id.and_then(|id| self.dismissed.get(&id)) >= Some(&failure.at_ms)
    }

    fn fold_run(&mut self, entry: &LogEntry, result: RunResult, was_lost: bool) {
        let mut jobs = mem::take(&mut self.jobs);
        let sets_expectation =
            if self.expected.retired { !entry.is_skip() } else { !entry.is_reader() || !self.has_writer };
        if sets_expectation {
            self.expected = self.expected.after(entry);
        }
        // A late success of a run that lost its lease must not hide the failure of a run that followed it.
        let is_overtaken = was_lost && self.failures().iter().any(|failure| failure.id != entry.id);
        let is_latest = !(is_overtaken && result == RunResult::Succeeded);
        if is_latest {
            self.note_times(entry, result);
            self.fold_failures(entry);
        }
        if !self.expected.retired {
            jobs.add(entry, is_latest && !entry.is_skip());
        }
        self.set_jobs(jobs);
    }

    /// Counts the end of a run, and clears the entry's result if an earlier entry has counted the run. `None` for a
    /// duplicate.
    fn count_end(&mut self, mut entry: LogEntry, is_open: bool) -> Option<LogEntry> {
        let id = entry.id?;
        let result = entry.result?;
        let tag = tag(id);
        let is_finished = entry.event == LogEvent::Finished;
        let was_lost = self.lost.contains(&tag);
        // Do not count a claim as still running if it was counted as lost, even if the store has restored it since.
        let is_open = is_open && !was_lost;
        let remember = |list: &mut String| *list = tag.chars().chain(list.chars()).take(REMEMBERED).collect();
        if is_finished && self.finished.contains(&tag) {
            return None;
        } else if is_finished {
            remember(&mut self.finished);
            self.lost = self.lost.replace(&tag, "");
        } else if is_open {
            remember(&mut self.lost);
        }
        // Count a command's own exit even after its lease was lost. Also count a loss that only the run itself reports.
        let has_ended_itself = matches!(result, RunResult::Succeeded | RunResult::Failed);
        let is_uncounted = entry.held_ms.is_none() || has_ended_itself || entry.renewals.is_some() && !was_lost;
        if (is_open || is_finished && is_uncounted) && !metadata::is_freeze(&entry.metadata) {
            self.count_run(&mut entry, result);
        } else {
            entry.result = None;
        }
        Some(entry)
    }

    fn count_run(&mut self, entry: &mut LogEntry, result: RunResult) {
        if !entry.is_skip() {
            entry.set_earlier(self.earlier());
            self.last_run_ms = Some(entry.at_ms);
            self.recent.push(result);
            self.recent.drain(..self.recent.len().saturating_sub(RECENT_RUNS));
        }
        let is_done = entry.verdict() == Some(RunVerdict::AlreadyDone);
        if result == RunResult::Busy && !is_done && matches!(entry.cause(), None | Some(Cause::TimedOut)) {
            self.blocked_ms = Some(entry.at_ms);
        }
        let count = if is_done { &mut self.already_done } else { self.runs.entry(result).or_default() };
        *count = count.saturating_add(1);
        self.timeouts = self.timeouts.saturating_add((entry.cause() == Some(Cause::TimedOut)).into());
        self.held.add(entry.held_ms);
        self.waited.add(entry.waited_ms);
    }

    /// Undoes a `loss` that was counted by mistake.
    pub(crate) fn retract_loss(&mut self, loss: &LogEntry) {
        self.runs.entry(RunResult::Lost).and_modify(|count| *count = count.saturating_sub(1));
        self.held.change(loss.held_ms, u64::saturating_sub);
        let mut failures = self.failures();
        failures.retain(|failure| failure.id != loss.id);
        self.set_failures(&failures);
        self.jobs.retain_failures(|failure| failure.id != loss.id);
        self.programs.retain(|failure| failure.id != loss.id);
        self.lines.retain(|failure| failure.id != loss.id);
        if let Some(at) = self.recent.iter().rposition(|result| *result == RunResult::Lost) {
            self.recent.remove(at);
        }
    }

    pub(crate) fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// The job of a run that has just begun, as it is once the store knows of that run.
    pub(super) fn job_of(&self, run: &LogEntry) -> Option<Job> {
        let mut jobs = self.jobs.clone();
        jobs.add(run, false);
        let handle = jobs.handle_of(&run.line())?;
        jobs.0.remove(&handle).filter(Job::is_monitored)
    }

    /// Replaces the key's jobs. A retired key has none.
    pub(crate) fn set_jobs(&mut self, jobs: Jobs) {
        self.jobs = if self.expected.retired { Jobs::default() } else { jobs };
        self.jobs_success_ms = self.last_success_ms;
    }

    /// The number of skips so far and the time of the last run, to store in the next run's log entry.
    pub(super) fn earlier(&self) -> Earlier {
        Earlier { skips: self.skips(), run_ms: self.last_run_ms.unwrap_or(0) }
    }

    /// Notes when a run has succeeded, and when a `hold` has ended.
    fn note_times(&mut self, entry: &LogEntry, result: RunResult) {
        let is_reader = entry.is_reader();
        if !is_reader && !self.has_writer && result != RunResult::Released {
            self.has_writer = true;
            self.last_success_ms = self.last_success_ms.filter(|at_ms| Some(*at_ms) != self.reader_success_ms);
        }

        if result == RunResult::Released && metadata::is_hold(&entry.metadata) {
            self.add_hold(entry);
        }
        if result == RunResult::Succeeded && is_reader {
            self.reader_success_ms = Some(entry.at_ms);
        }
        if result == RunResult::Succeeded && !(is_reader && self.has_writer) {
            self.last_success_ms = Some(entry.at_ms);
        }
    }

    /// Applies the end of a run or step to the failures that are kept for the key, its programs and its lines.
    fn fold_failures(&mut self, entry: &LogEntry) {
        if entry.is_failure() {
            self.keep_failure(entry);
        }
        if let Some(success) = Success::of(entry) {
            for slot in [&mut self.reader_failure, &mut self.writer_failure] {
                slot.take_if(|failure| success.ends_stored(failure, FailureScope::Key));
            }
        }
        self.programs.add(entry);
        self.lines.add(entry);
    }

    fn keep_failure(&mut self, entry: &LogEntry) {
        let slot = if entry.is_reader() { &mut self.reader_failure } else { &mut self.writer_failure };
        *slot = Some(entry.to_json());
    }

    /// The most recent failures, resolved or not, oldest first.
    pub(crate) fn kept_failures(&self) -> &[LogEntry] {
        &self.failed
    }

    /// Adds the failures among `entries` to the kept failures, skipping duplicates.
    pub(crate) fn keep_failures(&mut self, entries: &[LogEntry]) {
        for failure in entries.iter().rev().filter(|entry| entry.is_failure()).take(KEPT_FAILURES) {
            if !self.failed.iter().any(|known| known.is_same_end(failure)) {
                self.failed.insert(0, failure.clone());
            }
        }
        self.failed.sort_by_cached_key(|failure| failure.at_ms);
        self.failed.drain(..self.failed.len().saturating_sub(KEPT_FAILURES));
    }

    pub(crate) fn forget_failures_before(&mut self, oldest_ms: u64) {
        self.failed.retain(|failure| failure.at_ms >= oldest_ms);
    }

    /// Adds up these totals and `other`, which must cover different runs.
    pub(super) fn joined(mut self, other: Self) -> Self {
        let mut failures = [self.failures(), other.failures()].concat();
        self.merge_times(&other);
        self.drop_stale_jobs();
        let reader = Success::without_entry(SuccessKind::Run, true);
        failures.retain(|failure| {
            Some(failure.at_ms) >= self.reader_success_ms || !reader.ends(failure, FailureScope::Key)
        });
        failures.sort_by_cached_key(|failure| failure.at_ms);
        self.set_failures(&failures);
        self.keep_failures(&other.failed);
        for (result, more) in other.runs {
            let count = self.runs.entry(result).or_default();
            *count = count.saturating_add(more);
        }
        self.held.add_all(&other.held);
        self.waited.add_all(&other.waited);
        self.already_done = self.already_done.saturating_add(other.already_done);
        self.timeouts = self.timeouts.saturating_add(other.timeouts);
        self.unproven_reclaims = self.unproven_reclaims.saturating_add(other.unproven_reclaims);
        self.finished += &other.finished;
        self.lost += &other.lost;
        self
    }

    /// The key's unresolved failures, oldest first. There are at most two: the latest among runs that took a shared
    /// lock, and the latest among all other runs.
    pub(crate) fn failures(&self) -> Vec<LogEntry> {
        let texts = [&self.reader_failure, &self.writer_failure].into_iter().flatten();
        let mut failures: Vec<_> = texts.filter_map(|text| LogEntry::from_json(text)).collect();
        // A quorum takes the failures and the times from different servers, so a failure may be older than the last
        // success or the retirement. Also use the time of the preceding run, in case the clock was set back.
        let latest_ms = |failure: &LogEntry| failure.at_ms.max(failure.earlier().unwrap_or_default().run_ms);
        failures.retain(|failure| Some(latest_ms(failure)) >= self.last_success_ms);
        failures.retain(|failure| !self.expected.retired || failure.at_ms > self.expected.at_ms);
        failures.retain(|failure| !self.is_dismissed(failure));
        failures.sort_by_cached_key(|failure| failure.at_ms);
        failures
    }

    /// The last failure of each program without a name, unless it has succeeded since or a user has ended the failure.
    pub(super) fn failed_programs(&self) -> impl Iterator<Item = LogEntry> {
        self.programs.failures().filter(|run| !self.is_ended_by_user(run))
    }

    /// The same for each command line that keeps failing.
    pub(super) fn failed_lines(&self) -> impl Iterator<Item = LogEntry> {
        self.lines.failures().filter(|run| !self.is_ended_by_user(run))
    }

    fn is_ended_by_user(&self, failure: &LogEntry) -> bool {
        Some(failure.at_ms) <= self.last_retirement_ms() || self.is_dismissed(failure)
    }

    /// Replaces the unresolved failures with at most two of `failures`: the last shared run and the last other run.
    pub(crate) fn set_failures(&mut self, failures: &[LogEntry]) {
        self.reader_failure = None;
        self.writer_failure = None;
        for failure in failures {
            self.keep_failure(failure);
        }
    }

    /// When the last run failed, unless a success has followed.
    pub(crate) fn last_failure_ms(&self) -> Option<u64> {
        self.failures().last().map(|failure| failure.at_ms)
    }

    /// When the job is overdue, if its runs have said how often it should succeed.
    pub(crate) fn overdue_at_ms(&self) -> Option<u64> {
        self.expected.overdue_at_ms(self.last_success_ms)
    }

    /// How long to keep the totals after the last run: `usual`, or longer if a run is in progress, or if the key
    /// or any of its jobs expects a success or has an unresolved failure.
    pub(crate) fn kept_for(&self, usual: Duration, has_open_run: bool) -> Duration {
        let mut every_ms = self.expected.every_ms;
        let mut is_failing = self.last_failure_ms().is_some() || self.programs.failures().next().is_some();
        for (_, job) in self.jobs.iter().filter(|(_, job)| job.is_monitored()) {
            every_ms = every_ms.max(job.expected().every_ms);
            is_failing |= job.failure().is_some();
        }
        let is_awaited = has_open_run || every_ms > 0 || is_failing;
        if is_awaited { usual.max(FAILURE_KEPT_FOR).saturating_add(Duration::from_millis(every_ms)) } else { usual }
    }

    /// The number of runs.
    pub fn count(&self) -> u64 {
        self.runs.values().copied().fold(self.already_done, u64::saturating_add)
    }

    /// The number of runs with this verdict.
    pub(crate) fn count_of(&self, verdict: RunVerdict) -> u64 {
        match verdict {
            RunVerdict::Result(result) => self.runs.get(&result).copied().unwrap_or(0),
            RunVerdict::AlreadyDone => self.already_done,
        }
    }

    pub(crate) fn skips(&self) -> Skips {
        let busy = self.count_of(RunVerdict::Result(RunResult::Busy)).saturating_sub(self.timeouts);
        Skips { busy, already_done: self.already_done }
    }

    /// Whether the claim is one of the last 32 that finished.
    pub fn has_finished(&self, id: ClaimId) -> bool {
        self.finished.contains(&tag(id))
    }

    /// Whether the claim is one of the last 32 that expired or were revoked, and has not finished since.
    pub fn has_lost(&self, id: ClaimId) -> bool {
        self.lost.contains(&tag(id))
    }
}

/// Formats the last 48 bits of `id`, which are enough to distinguish it in a list of 32 claims.
fn tag(id: ClaimId) -> String {
    format!("{:012x} ", id.bits() & 0xffff_ffff_ffff)
}
