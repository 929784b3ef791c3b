//! The log of a key: its latest entries, and totals that outlast them. No clock, no I/O.
//!
//! A store writes an entry for each event of the locking rule. A client adds *notes*, `finished` and `condemned`, which
//! travel with one of its operations. Several entries may tell of the end of one run, such as `lost` by the next holder
//! and `finished` by the loser. Only the first keeps its `result`, unless a later one says that the command ended by
//! itself.
//!
//! A *skip* is a run that neither started its command nor waited in vain. A frequent schedule makes far more skips than
//! other runs, so their entries are *minor*, and have a bound of their own. The last failures are kept with the totals.
//!
//! A *step* is a run that has adopted the claim of an `acquire`. Its entry has no result: the claim counts, once.

mod dismissal;
pub(crate) mod due;
pub(crate) mod expectation;
pub(crate) mod jobs;
mod join;
mod mended;
mod span;
pub(crate) mod timetable;
mod totals;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

pub(crate) use self::dismissal::Ends;
use self::due::Due;
pub(crate) use self::mended::Mended;
pub(crate) use self::span::Span;
pub use self::totals::{BUCKETS_MS, Histogram, Totals};
use crate::claim::{ClaimId, Entry, Limit, metadata};
use crate::exit::ExitKind;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The most entries that a log can be set to keep. At 1.5 KiB each, they fit in one reply of 16 MiB.
pub const MOST_ENTRIES: usize = 10_000;
/// The most minor entries that a log keeps.
pub(crate) const MOST_MINOR_ENTRIES: usize = 500;
/// How many of its last failures a log keeps, however many entries follow them.
pub(crate) const KEPT_FAILURES: usize = 20;
/// Of how many runs the totals keep the result, however old they are.
pub(crate) const RECENT_RUNS: usize = 10;
/// How long the totals outlive the last run, at least, if a success is expected or a failure awaits one.
pub(crate) const FAILURE_KEPT_FOR: Duration = DAY.saturating_mul(400);
/// The outcome of a run that found its ID done.
pub(crate) const ALREADY_DONE: &str = "already_done";
/// The event of a step.
const STEP: &str = "step";
/// The names of rlock's own fields in [`LogEntry::unknown`].
const CAUSE: &str = "cause";
const COMMAND_CODE: &str = "command_code";
const DUE: &str = "due";
const EARLIER: &str = "earlier";
const ENDS: &str = "ends";
const KILLED_LATE_MS: &str = "killed_late_ms";
const RELEASED_BY: &str = "released_by";
const SIGNAL: &str = "signal";
const STDERR: &str = "stderr";

/// How much of a log is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of entries; 0 turns the log and the totals off.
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
    /// How long the totals outlive the last run: at least 45 days, so that a monthly job can be checked.
    pub fn of_totals(self) -> Duration {
        self.age.max(45 * DAY)
    }
}

/// What an entry records.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogEvent {
    /// The key was granted.
    Acquired,
    /// The holder was removed.
    Released,
    /// A renewal put back a claim that the store had lost.
    Restored,
    /// The lease expired.
    Lost,
    /// force-release revoked the claim.
    Condemned,
    /// A run reported its own end.
    #[default]
    Finished,
    /// An event of a newer rlock.
    #[serde(untagged)]
    Other(String),
}

/// What a run counts as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunResult {
    /// The command exited with 0 under its lock.
    Succeeded,
    /// The command failed, or the run ended in an error or a signal.
    Failed,
    /// The lock was not obtained.
    Busy,
    /// The lease was lost, or rlock was killed.
    Lost,
    /// force-release took the key away.
    ForceReleased,
    /// The lock was released without an exit code, as after acquire.
    #[serde(other)]
    Released,
}

/// What users are shown as the result of a run. The log stores a run that was already done as busy, with an outcome of
/// its own, since earlier releases would misread a new result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunVerdict {
    /// `--once` found its ID done.
    AlreadyDone,
    /// Any other run.
    #[serde(untagged)]
    Result(RunResult),
}

impl RunVerdict {
    /// In the order in which the metrics list them.
    pub(crate) const ALL: [Self; 7] = [
        Self::Result(RunResult::Succeeded),
        Self::Result(RunResult::Failed),
        Self::Result(RunResult::Busy),
        Self::Result(RunResult::Lost),
        Self::Result(RunResult::ForceReleased),
        Self::Result(RunResult::Released),
        Self::AlreadyDone,
    ];
}

/// What the outcome and the exit code of a run leave unsaid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The run was busy because `--wait` ran out.
    TimedOut,
    /// The run was busy because `--attempts` were used up.
    NoAttemptsLeft,
    /// The run was busy because another with `--supersede` took its place. This is also its outcome.
    Superseded,
    /// A stop signal reached the running command, so it failed whatever its exit code.
    Stopped,
    /// A cause of a newer rlock.
    #[serde(other)]
    Other,
}

/// A number of skips.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Skips {
    /// Those that ended as busy.
    pub(crate) busy: u64,
    /// Those that found their ID done.
    pub(crate) already_done: u64,
}

/// What came before a run. It tells a reader what has been cut off, and how many skips have followed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Earlier {
    /// All skips until then.
    #[serde(flatten)]
    skips: Skips,
    /// When the previous run other than a skip ended; 0 if none is known.
    run_ms: u64,
}

/// One entry, in its stored form. Durations and times are milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogEntry {
    /// When it was written, since 1970 on the store's clock. The store sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub at_ms: u64,
    /// What happened.
    pub event: LogEvent,
    /// The claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<ClaimId>,
    /// Its limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<Limit>,
    /// The token of its grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// How long it held the key; `None` in a note means that it never did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_ms: Option<u64>,
    /// How long it waited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// The record of its owner.
    pub record: String,
    /// What the run counts as. The store removes it from a note if the run has been counted.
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
    /// The record of whoever revoked the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The reason that they gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The fields that were added after this type was released, and those of a newer rlock.
    #[serde(flatten)]
    pub unknown: BTreeMap<String, serde_json::Value>,
}

impl LogEntry {
    /// The outcome of a reclaim before which somebody else may have held the key.
    pub(crate) const UNPROVEN: &str = "unproven";

    /// An entry about `claim`, without durations.
    pub fn about(event: LogEvent, claim: &Entry) -> Self {
        let id = Some(claim.id);
        let limit = Some(claim.limit);
        let token = Some(claim.number);
        Self { event, id, limit, token, record: claim.record.clone(), ..Self::default() }
    }

    /// The note of a run that ends with this outcome and exit code.
    pub fn finished(outcome: ExitKind, code: u8) -> Self {
        let result = match outcome {
            ExitKind::Ok if code == 0 => RunResult::Succeeded,
            ExitKind::Busy => RunResult::Busy,
            ExitKind::Lost => RunResult::Lost,
            _ => RunResult::Failed,
        };
        Self { result: Some(result), outcome: Some(word(outcome)), code: Some(code), ..Self::default() }
    }

    fn field<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Option<T> {
        T::deserialize(self.unknown.get(name)?).ok()
    }

    fn with_field(mut self, name: &str, value: Option<impl Serialize>) -> Self {
        self.unknown.extend(value.map(|value| (name.into(), json!(value))));
        self
    }

    /// What the outcome and the code leave unsaid.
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

    /// The record of a `release` on another host than that of the `acquire`.
    pub(crate) fn released_by(&self) -> Option<&str> {
        self.field(RELEASED_BY)
    }

    pub(crate) fn with_released_by(self, record: Option<String>) -> Self {
        self.with_field(RELEASED_BY, record)
    }

    /// The end of a failed command's stderr. It is stored only with the kept failures, which bounds its cost.
    pub(crate) fn stderr(&self) -> Option<&str> {
        self.field(STDERR)
    }

    pub(crate) fn with_stderr(self, text: Option<&str>) -> Self {
        self.with_field(STDERR, text)
    }

    /// Where the run leaves its job in its timetable.
    fn due(&self) -> Option<Due> {
        self.field(DUE)
    }

    pub(crate) fn with_due(self, due: Option<Due>) -> Self {
        self.with_field(DUE, due)
    }

    /// What came before. The store sets it when it counts a run that was no skip.
    fn earlier(&self) -> Option<Earlier> {
        self.field(EARLIER)
    }

    fn set_earlier(&mut self, earlier: Earlier) {
        self.unknown.insert(EARLIER.into(), json!(earlier));
    }

    /// The fields that only a newer rlock knows.
    pub(crate) fn newer_fields(&self) -> BTreeMap<&str, &serde_json::Value> {
        let fields = self.unknown.iter().map(|(name, value)| (name.as_str(), value));
        fields
            .filter(|(name, _)| {
                ![CAUSE, COMMAND_CODE, DUE, EARLIER, ENDS, KILLED_LATE_MS, RELEASED_BY, SIGNAL, STDERR].contains(name)
            })
            .collect()
    }

    /// The note of a run, as that of a step.
    pub(crate) fn into_step(self) -> Self {
        Self { event: LogEvent::Other(STEP.into()), result: None, ..self }
    }

    pub(crate) fn is_step(&self) -> bool {
        matches!(&self.event, LogEvent::Other(name) if name == STEP)
    }

    /// Whether it is about an `acquire` or a `hold`.
    fn cannot_succeed(&self) -> bool {
        metadata::is_acquire_or_hold(&self.record)
    }

    /// Whether it tells of a command that ran to its end and exited with 0.
    pub(crate) fn has_run_well(&self) -> bool {
        self.outcome == Some(word(ExitKind::Ok)) && self.code == Some(0) && self.cause().is_none()
    }

    /// Whether a stop signal has ended its command or its wait.
    pub(crate) fn was_told_to_stop(&self) -> bool {
        self.cause() == Some(Cause::Stopped) || self.outcome == Some(word(ExitKind::Interrupted))
    }

    /// Whether both tell of the same end of a run. Two servers may have logged it at different times.
    pub(crate) fn is_same_end(&self, other: &Self) -> bool {
        (self.id, &self.event, self.result, &self.record) == (other.id, &other.event, other.result, &other.record)
            && (!self.is_step() || self.held_ms == other.held_ms)
    }

    /// What the run counts as, if this entry counts it.
    pub(crate) fn verdict(&self) -> Option<RunVerdict> {
        let result = self.result?;
        Some(if self.outcome.as_deref() == Some(ALREADY_DONE) {
            RunVerdict::AlreadyDone
        } else {
            RunVerdict::Result(result)
        })
    }

    /// Whether it counts a skip.
    pub(crate) fn is_skip(&self) -> bool {
        self.result == Some(RunResult::Busy) && self.cause() != Some(Cause::TimedOut)
    }

    /// Whether it tells of a run or a step that should have done its work, and has not.
    pub(crate) fn is_failure(&self) -> bool {
        match self.result {
            None => self.is_step() && !self.has_run_well(),
            Some(RunResult::Succeeded | RunResult::Released) => false,
            Some(_) => !self.is_skip(),
        }
    }

    /// Whether it is a skip, or may belong to one.
    pub(crate) fn is_minor(&self) -> bool {
        let is_grant_or_release =
            matches!(self.event, LogEvent::Acquired | LogEvent::Released) && self.result.is_none();
        self.is_skip() || is_grant_or_release && metadata::may_skip_after_grant(&self.record)
    }

    /// Whether a claim was restored although somebody else may have held the key meanwhile.
    pub(crate) fn is_unproven(&self) -> bool {
        self.event == LogEvent::Restored && self.outcome.as_deref() == Some(Self::UNPROVEN)
    }

    /// Compact JSON, without the fields that are not set.
    pub fn to_json(&self) -> String {
        // Only a map whose keys are not strings could fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The stored name of an event, a result or an outcome.
pub fn word(value: impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_owned()
}

/// Keeps the newest entries: so many of those that are *minor*, and so many of the others.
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
    /// The totals.
    pub totals: Totals,
    /// The store's clock, in milliseconds since 1970.
    pub now_ms: u64,
}

impl History {
    /// How many runs are in the totals but no longer among the entries.
    pub fn cut_off(&self) -> u64 {
        let kept = self.entries.iter().filter(|entry| entry.result.is_some()).count();
        self.totals.count().saturating_sub(kept as u64)
    }

    /// Adds the `losses` that no operation has logged yet, as the next one will.
    pub(crate) fn add_losses(&mut self, mut losses: Vec<LogEntry>) {
        losses.sort_by_key(|loss| loss.at_ms);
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
