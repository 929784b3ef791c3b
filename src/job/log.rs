//! The log of a key: its latest entries, and totals that outlast them. No clock, no I/O.
//!
//! A store writes an entry for each event of the locking rule. A client adds *notes*, `finished` and `condemned`, which
//! are sent with one of its operations. Several entries may report the end of one run, such as `lost` by the next
//! holder and `finished` by the loser. Only the first keeps its `result`, unless a later one says that the command
//! ended by itself.
//!
//! A *skip* is a run that neither started its command nor timed out waiting. A frequent schedule makes far more skips
//! than other runs, so their entries are *minor*, and have a bound of their own. The last failures are kept with the
//! totals.
//!
//! A *step* is a run that has adopted the claim of an `acquire`. Its entry has no result, since the whole claim counts
//! as one run.

mod dismissal;
mod emptied;
mod join;
mod kinds;
mod loss;
mod outlived;
mod span;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

pub(crate) use self::dismissal::RetiredItems;
pub use self::kinds::{Cause, LogEvent, RunResult, RunVerdict};
pub use self::loss::LossDating;
pub(crate) use self::loss::{LeaseEnd, Losses};
pub(crate) use self::span::Span;
use super::schedule::due::Due;
use super::{JobSchedule, Totals, is_default};
use crate::claim::Owner;
use crate::claim::{ClaimId, Entry, Limit, metadata};
use crate::exit::ExitKind;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The most entries that a log can be set to keep. At 1.5 KiB each, they fit in one reply of 16 MiB.
pub const MOST_ENTRIES: usize = 10_000;
/// The most minor entries (those of skipped runs) that a log keeps.
pub(crate) const MOST_MINOR_ENTRIES: usize = 500;
/// How many of its last failures a log keeps, however many entries follow them.
pub(crate) const KEPT_FAILURES: usize = 20;
/// How many of a key's latest run results the store keeps for the RECENT column of `status`, regardless of age.
pub(crate) const RECENT_RUNS: usize = 10;
/// How long at least a key's totals outlive its last run, if a success is expected or a failure is unresolved.
pub(crate) const FAILURE_KEPT_FOR: Duration = DAY.saturating_mul(400);
/// The outcome of a run that found its ID done.
pub(crate) const ALREADY_DONE: &str = "already_done";
/// The members of a log entry that are read from [`LogEntry::unknown`] on demand. So a malformed value counts as
/// absent, and a newer rlock's value is passed on unchanged.
const ATTEMPTS_LEFT: &str = "attempts_left";
const CAUSE: &str = "cause";
const COMMAND_CODE: &str = "command_code";
const DUE: &str = "due";
const EARLIER: &str = "earlier";
const EMPTIED: &str = "emptied";
const ENDS: &str = "ends";
const HOLDER: &str = "holder";
const KILLED_LATE_MS: &str = "killed_late_ms";
pub(super) const LEFT_MS: &str = "left_ms";
const LOSS: &str = "loss";
const MARKED: &str = "marked";
const OWED: &str = "owed";
pub(super) const PLAIN_CMD: &str = "plain_cmd";
pub(super) const RECORDED: &str = "recorded";
const RELEASED_BY: &str = "released_by";
const SAME_PROGRAM: &str = "same_program";
const SIGNAL: &str = "signal";
pub(super) const STDERR: &str = "stderr";
const KNOWN_FIELDS: [&str; 19] = [
    ATTEMPTS_LEFT,
    CAUSE,
    COMMAND_CODE,
    DUE,
    EARLIER,
    EMPTIED,
    ENDS,
    HOLDER,
    KILLED_LATE_MS,
    LEFT_MS,
    LOSS,
    MARKED,
    OWED,
    PLAIN_CMD,
    RECORDED,
    RELEASED_BY,
    SAME_PROGRAM,
    SIGNAL,
    STDERR,
];

/// How much of a log is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// How many entries a key's log keeps; 0 turns off both the log and the key's totals.
    pub entries: usize,
    /// The age at which an entry is removed.
    pub age: Duration,
}

impl Default for Retention {
    fn default() -> Self {
        Self { entries: 64, age: 7 * DAY }
    }
}

impl Retention {
    /// How long a key's totals outlive its last run: at least 45 days, so that a monthly job can be checked.
    pub fn of_totals(self) -> Duration {
        self.age.max(45 * DAY)
    }
}

/// Counts of skipped runs, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Skips {
    /// Runs that were skipped because the key was busy.
    pub(crate) busy: u64,
    /// Runs that were skipped because their `--once` ID was done.
    pub(crate) already_done: u64,
}

/// A snapshot of a key's totals just before a run. Readers use it to work out what was trimmed from the log, and
/// how many skips followed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Earlier {
    /// The number of skips before this run.
    #[serde(flatten)]
    pub(super) skips: Skips,
    /// When the previous run other than a skip ended; 0 if none is known.
    pub(super) run_ms: u64,
}

/// One log entry, in its stored form. Durations and times are milliseconds. `stored.rs` implements the traits of serde.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct LogEntry {
    /// When the entry was written, since 1970 on the store's clock. The store sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub at_ms: u64,
    /// The kind of event.
    pub event: LogEvent,
    /// The claim that the entry is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<ClaimId>,
    /// The most holders that the claim allows, itself included.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<Limit>,
    /// The token of the claim's grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// How long the claim held the key. In an entry that a client sends to the store, `None` means that it never did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_ms: Option<u64>,
    /// How long the claim waited for the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// The claim's metadata, which describes its owner.
    #[serde(rename = "record")]
    pub metadata: String,
    /// The result under which the run is counted. The store clears it if an earlier entry has counted the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<RunResult>,
    /// The outcome, as in the run's report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// The exit code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<u8>,
    /// How often the lease was renewed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewals: Option<u64>,
    /// The metadata of the user who revoked the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The reason for a revocation or a refusal, or the text that names background processes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The members that only some entries have, and those of a newer rlock.
    #[serde(flatten)]
    pub unknown: BTreeMap<String, serde_json::Value>,
}

impl LogEntry {
    /// The outcome logged when a holder reclaims a lock that the store lost, and another may have held it meanwhile.
    pub(crate) const UNPROVEN: &str = "unproven";

    /// An entry about `claim`, without durations.
    pub fn about(event: LogEvent, claim: &Entry) -> Self {
        let id = Some(claim.id);
        let limit = Some(claim.limit);
        let token = Some(claim.token);
        Self { event, id, limit, token, metadata: claim.metadata.clone(), ..Self::default() }
    }

    /// Creates the `finished` entry of a run that ends with this outcome and exit code.
    pub fn finished(outcome: ExitKind, code: u8) -> Self {
        let result = match outcome {
            ExitKind::Ok if code == 0 => RunResult::Succeeded,
            ExitKind::Busy => RunResult::Busy,
            ExitKind::Lost => RunResult::Lost,
            _ => RunResult::Failed,
        };
        Self { result: Some(result), outcome: Some(word(outcome)), code: Some(code), ..Self::default() }
            .with_field(PLAIN_CMD, (outcome == ExitKind::NotFound).then_some(true))
    }

    /// What the claim's metadata says about its run; `None` if that is not JSON.
    pub(crate) fn owner(&self) -> Option<Owner> {
        Owner::of(&self.metadata)
    }

    pub(super) fn field<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Option<T> {
        T::deserialize(self.unknown.get(name)?).ok()
    }

    pub(super) fn with_field(mut self, name: &str, value: Option<impl Serialize>) -> Self {
        self.unknown.extend(value.map(|value| (name.into(), json!(value))));
        self
    }

    /// Why the run ended as it did, where its outcome and exit code do not show that.
    pub(crate) fn cause(&self) -> Option<Cause> {
        self.field(CAUSE)
    }

    pub(crate) fn with_cause(mut self, cause: Option<Cause>) -> Self {
        if cause == Some(Cause::Superseded) {
            self.outcome = cause.map(word);
        }
        self.with_field(CAUSE, cause)
    }

    /// The command's own exit code, if `--success-codes` has made `code` 0.
    pub(crate) fn command_code(&self) -> Option<u8> {
        self.field(COMMAND_CODE)
    }

    pub(crate) fn with_command_code(self, code: Option<u8>) -> Self {
        self.with_field(COMMAND_CODE, code)
    }

    /// The signal that killed the command, or ended the wait.
    pub(crate) fn signal(&self) -> Option<i32> {
        self.field(SIGNAL)
    }

    pub(crate) fn with_signal(self, signal: Option<i32>) -> Self {
        self.with_field(SIGNAL, signal)
    }

    /// How long after the end of the lease the last KILL was sent.
    pub(crate) fn killed_late_ms(&self) -> Option<u64> {
        self.field(KILLED_LATE_MS)
    }

    pub(crate) fn with_killed_late_ms(self, late_ms: Option<u64>) -> Self {
        self.with_field(KILLED_LATE_MS, late_ms)
    }

    /// The kind of reason for which the run lost its lease. It is a phrase, which is printed as it is.
    pub(crate) fn loss(&self) -> Option<&str> {
        self.field(LOSS)
    }

    pub(crate) fn with_loss(self, reason: Option<&str>) -> Self {
        if self.reports_loss() { self.with_field(LOSS, reason) } else { self }
    }

    /// The metadata of the `release` call, if it ran on another host than the `acquire`.
    pub(crate) fn released_by(&self) -> Option<&str> {
        self.field(RELEASED_BY)
    }

    pub(crate) fn with_released_by(self, metadata: Option<String>) -> Self {
        self.with_field(RELEASED_BY, metadata)
    }

    /// The end of a failed command's stderr, for `--keep-stderr`. To save space, only a key's last failures keep it.
    pub(crate) fn stderr(&self) -> Option<&str> {
        self.field(STDERR)
    }

    pub(crate) fn with_stderr(self, text: Option<&str>) -> Self {
        self.with_field(STDERR, text)
    }

    /// When the job is next due and overdue, as of the end of this run.
    pub(super) fn due(&self) -> Option<Due> {
        self.field(DUE)
    }

    pub(crate) fn with_due(self, due: Option<Due>) -> Self {
        self.with_field(DUE, due)
    }

    /// How many of its `--attempts` the run's ID had left after the run, if that failed or found none left.
    pub(crate) fn attempts_left(&self) -> Option<u32> {
        if self.cause() == Some(Cause::NoAttemptsLeft) { Some(0) } else { self.field(ATTEMPTS_LEFT) }
    }

    pub(crate) fn with_attempts_left(self, left: Option<u32>) -> Self {
        if self.is_failure() { self.with_field(ATTEMPTS_LEFT, left) } else { self }
    }

    /// The text that names the background work which rlock has stopped, if this is the end of a run.
    pub(crate) fn stopped_work(&self) -> Option<&str> {
        if matches!(self.event, LogEvent::Finished | LogEvent::Step) { self.reason.as_deref() } else { None }
    }

    pub(crate) fn with_stopped_work(self, text: Option<String>) -> Self {
        Self { reason: text.filter(|_| self.is_failure()), ..self }
    }

    /// The exact reason for which rlock refused the run, where its cause and outcome leave several open.
    pub(crate) fn why_refused(&self) -> Option<&str> {
        self.reason.as_deref().filter(|_| self.has_vague_refusal())
    }

    pub(crate) fn with_why_refused(self, text: Option<String>) -> Self {
        if self.has_vague_refusal() { Self { reason: text, ..self } } else { self }
    }

    fn has_vague_refusal(&self) -> bool {
        let is_config = self.outcome == Some(word(ExitKind::Config)) && self.code == Some(ExitKind::Config.number());
        self.cause().map_or(is_config, |cause| cause == Cause::UnusableName)
    }

    /// The jobs whose present period this run has marked as done, although it may have another command.
    pub(super) fn marked(&self) -> Vec<JobSchedule> {
        self.field(MARKED).unwrap_or_default()
    }

    pub(crate) fn with_marked(self, jobs: &[JobSchedule]) -> Self {
        self.with_field(MARKED, (!jobs.is_empty()).then_some(jobs))
    }

    /// Whether the run has skipped a period that may be owed, since the store had no record of it.
    pub(super) fn is_owed(&self) -> bool {
        self.field(OWED) == Some(true)
    }

    pub(crate) fn with_owed(self, is_owed: bool) -> Self {
        self.with_field(OWED, is_owed.then_some(true))
    }

    /// Whether the run was refused its period for another command line of its own program.
    pub(super) fn has_same_program(&self) -> bool {
        self.field(SAME_PROGRAM) == Some(true)
    }

    pub(crate) fn with_same_program(self, is_same: bool) -> Self {
        self.with_field(SAME_PROGRAM, is_same.then_some(true))
    }

    /// The key's totals just before this run. The store adds them to the entry of every counted run except skips.
    pub(super) fn earlier(&self) -> Option<Earlier> {
        self.field(EARLIER)
    }

    pub(super) fn set_earlier(&mut self, earlier: Earlier) {
        self.unknown.insert(EARLIER.into(), json!(earlier));
    }

    /// The fields that only a newer rlock knows.
    pub(crate) fn newer_fields(&self) -> BTreeMap<&str, &serde_json::Value> {
        let fields = self.unknown.iter().map(|(name, value)| (name.as_str(), value));
        fields.filter(|(name, _)| !KNOWN_FIELDS.contains(name)).collect()
    }

    /// Converts a run's entry into a step's entry, which has no result.
    pub(crate) fn into_step(self) -> Self {
        Self { event: LogEvent::Step, result: None, ..self }
    }

    pub(crate) fn is_step(&self) -> bool {
        self.event == LogEvent::Step
    }

    /// Whether the claim is for a shared lock.
    pub(crate) fn is_reader(&self) -> bool {
        self.limit == Some(Limit::SHARED)
    }

    /// Whether the entry is about an `acquire` or a `hold`, which can be released but never succeed.
    pub(super) fn cannot_succeed(&self) -> bool {
        metadata::is_acquire_or_hold(&self.metadata)
    }

    /// Whether the command ran to its end and exited with 0.
    pub(crate) fn has_run_well(&self) -> bool {
        self.outcome == Some(word(ExitKind::Ok)) && self.code == Some(0) && self.cause().is_none()
    }

    /// Whether a stop signal ended the run's command or its wait.
    pub(crate) fn was_told_to_stop(&self) -> bool {
        self.cause() == Some(Cause::Stopped) || self.outcome == Some(word(ExitKind::Interrupted))
    }

    /// Whether both entries report the same end of a run. Ignores timestamps, which may differ between servers.
    pub(crate) fn is_same_end(&self, other: &Self) -> bool {
        (self.id, &self.event, self.result, &self.metadata) == (other.id, &other.event, other.result, &other.metadata)
            && (!self.is_step() || self.held_ms == other.held_ms)
    }

    /// The run's result as users see it; `None` if this entry has no result.
    pub(crate) fn verdict(&self) -> Option<RunVerdict> {
        let result = self.result?;
        Some(if self.outcome.as_deref() == Some(ALREADY_DONE) {
            RunVerdict::AlreadyDone
        } else {
            RunVerdict::Result(result)
        })
    }

    /// Whether the entry is a skip: a busy run, unless its `--wait` timed out.
    pub(crate) fn is_skip(&self) -> bool {
        self.result == Some(RunResult::Busy) && self.cause() != Some(Cause::TimedOut)
    }

    /// Whether the entry reports a run or step that failed, was lost or revoked, or timed out waiting.
    pub(crate) fn is_failure(&self) -> bool {
        match self.result {
            None => self.is_step() && !self.has_run_well(),
            Some(RunResult::Succeeded | RunResult::Released) => false,
            Some(_) => !self.is_skip(),
        }
    }

    /// Whether the entry is a skip, or a grant or release that may belong to a skipped run.
    pub(crate) fn is_minor(&self) -> bool {
        let is_grant_or_release =
            matches!(self.event, LogEvent::Acquired | LogEvent::Released) && self.result.is_none();
        self.is_skip() || is_grant_or_release && metadata::may_skip_after_grant(&self.metadata)
    }

    /// Whether a claim was restored although somebody else may have held the key meanwhile.
    pub(crate) fn is_unproven(&self) -> bool {
        self.event == LogEvent::Restored && self.outcome.as_deref() == Some(Self::UNPROVEN)
    }

    pub(super) fn from_json(text: &str) -> Option<Self> {
        serde_json::from_slice(text.as_bytes()).ok()
    }

    /// Compact JSON, without the fields that are not set.
    pub fn to_json(&self) -> String {
        // Serialization cannot fail, because all map keys are strings.
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// The stored name of an event, a result or an outcome.
pub fn word(value: impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_owned()
}

/// Trims `entries` to the newest `most_minor` minor entries (those of skips) and the newest `most_major` others.
pub(crate) fn keep_newest(entries: &mut Vec<LogEntry>, mut most_major: usize, mut most_minor: usize) {
    let mut kept = Vec::new();
    for entry in entries.drain(..).rev() {
        let room = if entry.is_minor() { &mut most_minor } else { &mut most_major };
        if *room > 0 {
            *room -= 1;
            kept.push(entry);
        }
    }
    entries.extend(kept.into_iter().rev());
}

/// A key's log as it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The entries, oldest first.
    pub entries: Vec<LogEntry>,
    /// The key's totals and last results, which also cover runs whose entries were trimmed from the log.
    pub totals: Totals,
    /// The store's clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// How the store dates the losses among the entries.
    pub loss_dating: LossDating,
}

impl History {
    /// Whether the key has a log. A store reads a missing log as an empty one.
    pub(crate) fn exists(&self) -> bool {
        !self.entries.is_empty() || self.totals.count() > 0 || self.totals.kept_ms.is_some()
    }

    /// How many of the runs that the store has counted for the key have been trimmed from its log.
    pub fn cut_off(&self) -> u64 {
        let kept = self.entries.iter().filter(|entry| entry.result.is_some()).count();
        self.totals.count().saturating_sub(kept as u64)
    }

    /// Adds the expired leases in `losses` that are not logged yet, as the store's next operation will.
    pub(crate) fn add_losses(&mut self, mut losses: Vec<LogEntry>) {
        losses.sort_by_cached_key(|loss| loss.at_ms);
        for loss in losses {
            let is_logged = loss.id.is_some_and(|id| self.totals.has_finished(id) || self.totals.has_lost(id));
            if !is_logged {
                self.entries.extend(self.totals.add(loss, true));
            }
        }
    }

    /// The entry that says who force-released the claim.
    pub fn revocation(&self, id: ClaimId) -> Option<&LogEntry> {
        self.entries.iter().find(|entry| entry.id == Some(id) && entry.by.is_some())
    }

    /// The milliseconds since the last success.
    pub fn last_success_age_ms(&self) -> Option<u64> {
        self.totals.last_success_ms.map(|then_ms| self.now_ms.saturating_sub(then_ms))
    }
}
