//! The log of a key: its latest entries, and totals that outlast them. No clock, no I/O.
//!
//! A store writes an entry for each event of the locking rule. A client adds *notes*, `finished` and `condemned`, which
//! travel with one of its operations. Several entries may tell of the end of one run, such as `lost` by the next holder
//! and `finished` by the loser. Only the first keeps its `result`, so counting results counts each run once.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::claim::{ClaimId, Entry, Limit};
use crate::exit::ExitKind;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The upper bounds of a [`Histogram`]'s buckets: 0.1 s, 1 s, 10 s, 1, 5 and 15 minutes, 1, 4 and 24 hours.
pub const BUCKETS_MS: [u64; 9] = [100, 1000, 10_000, 60_000, 300_000, 900_000, 3_600_000, 14_400_000, 86_400_000];
/// The most entries that a log can be set to keep. At 1.5 KiB each, they fit in one reply of 16 MiB.
pub const MOST_ENTRIES: usize = 10_000;
/// The length of a list of claims in [`Totals`]: the last 32, each as 12 digits and a blank.
const REMEMBERED: usize = 32 * 13;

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
    /// The fields of a newer rlock.
    #[serde(flatten)]
    pub unknown: BTreeMap<String, serde_json::Value>,
}

impl LogEntry {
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

    /// Whether a claim was restored although somebody else may have held the key meanwhile.
    pub(crate) fn is_unproven(&self) -> bool {
        self.event == LogEvent::Restored && self.outcome.as_deref() == Some("unproven")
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
    serde_json::json!(value).as_str().unwrap_or_default().to_owned()
}

/// A distribution of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Histogram {
    /// For each of [`BUCKETS_MS`], how many were no longer than that.
    pub buckets: [u64; BUCKETS_MS.len()],
    /// How many there were.
    pub count: u64,
    /// Their sum.
    pub sum_ms: u64,
}

impl Histogram {
    fn add(&mut self, ms: Option<u64>) {
        let Some(ms) = ms else { return };
        for (count, bound) in self.buckets.iter_mut().zip(BUCKETS_MS) {
            *count = count.saturating_add((ms <= bound).into());
        }
        self.count = self.count.saturating_add(1);
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }
}

/// What is known of all runs of a key, including those whose entries were cut off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// When the last successful run ended, in milliseconds since 1970.
    pub last_success_ms: Option<u64>,
    /// For how many milliseconds after the last run the totals are kept.
    pub kept_ms: Option<u64>,
    /// The number of runs by result.
    pub runs: BTreeMap<RunResult, u64>,
    /// How long they held the key.
    pub held: Histogram,
    /// How long they waited.
    pub waited: Histogram,
    /// How often a claim was restored although somebody else may have held the key meanwhile.
    #[serde(skip_serializing_if = "is_default")]
    pub unproven_reclaims: u64,
    /// The latest claims that finished, to recognise a repeated note.
    finished: String,
    /// The latest claims that expired or were revoked, and have not finished since.
    lost: String,
}

impl Totals {
    /// Takes an entry that has a result, as `store/redis/lua/log.lua` does. `is_open`: the claim was granted, and this
    /// is the first report of its end. Returns the entry as it is to be logged, or `None` for a repeated note.
    pub fn add(&mut self, mut entry: LogEntry, is_open: bool) -> Option<LogEntry> {
        let id = entry.id?;
        let result = entry.result?;
        let tag = tag(id);
        let is_finished = entry.event == LogEvent::Finished;
        // A claim that was counted as lost is open again once it is restored.
        let is_open = is_open && !self.lost.contains(&tag);
        let remember = |list: &mut String| *list = tag.chars().chain(list.chars()).take(REMEMBERED).collect();
        if is_finished && self.finished.contains(&tag) {
            return None;
        } else if is_finished {
            remember(&mut self.finished);
            self.lost = self.lost.replace(&tag, "");
        } else if is_open {
            remember(&mut self.lost);
        }
        if result == RunResult::Succeeded {
            self.last_success_ms = Some(entry.at_ms);
        }
        if is_open || is_finished && entry.held_ms.is_none() {
            let runs = self.runs.entry(result).or_default();
            *runs = runs.saturating_add(1);
            self.held.add(entry.held_ms);
            self.waited.add(entry.waited_ms);
        } else {
            entry.result = None;
        }
        Some(entry)
    }

    /// The number of runs.
    pub fn count(&self) -> u64 {
        self.runs.values().copied().fold(0, u64::saturating_add)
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

/// The last 48 bits of an id, which tell it from 32 others.
fn tag(id: ClaimId) -> String {
    format!("{:012x} ", id.bits() & 0xffff_ffff_ffff)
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

    /// The entry that says who force-released the claim.
    pub fn revocation(&self, id: ClaimId) -> Option<&LogEntry> {
        self.entries.iter().find(|entry| entry.id == Some(id) && entry.by.is_some())
    }

    /// The milliseconds since the last success.
    pub fn last_success_age_ms(&self) -> Option<u64> {
        self.totals.last_success_ms.map(|then_ms| self.now_ms.saturating_sub(then_ms))
    }
}
