//! What is known of all runs of a key. `store/redis/lua/log.lua` keeps the same totals on Redis.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Cause, Earlier, LogEntry, LogEvent, RunResult, RunVerdict, Skips, is_default};
use crate::claim::{ClaimId, Limit};

/// The upper bounds of a [`Histogram`]'s buckets: 0.1 s, 1 s, 10 s, 1, 5 and 15 minutes, 1, 4 and 24 hours.
pub const BUCKETS_MS: [u64; 9] = [100, 1000, 10_000, 60_000, 300_000, 900_000, 3_600_000, 14_400_000, 86_400_000];
/// The length of a list of claims in [`Totals`]: the last 32, each as 12 digits and a blank.
const REMEMBERED: usize = 32 * 13;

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
///
/// A *reader* is a run with a shared lock, and a *writer* any other. Once a key has had a writer, the successes of
/// readers no longer count as the key's, since they would hide a writer that fails.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// When the last successful run ended, in milliseconds since 1970.
    pub last_success_ms: Option<u64>,
    /// For how many milliseconds after the last run the totals are kept, at least.
    pub kept_ms: Option<u64>,
    /// The number of runs by result, without those that were already done.
    pub runs: BTreeMap<RunResult, u64>,
    /// How long they held the key.
    pub held: Histogram,
    /// How long they waited.
    pub waited: Histogram,
    /// How often a claim was restored although somebody else may have held the key meanwhile.
    #[serde(skip_serializing_if = "is_default")]
    pub unproven_reclaims: u64,
    /// How many runs found their ID done.
    pub(crate) already_done: u64,
    /// How many of the busy runs had waited in vain.
    pub(crate) timeouts: u64,
    /// When the last run that was no skip ended.
    pub(crate) last_run_ms: Option<u64>,
    pub(crate) has_writer: bool,
    pub(crate) reader_success_ms: Option<u64>,
    /// The entry of the last reader that failed, until a run succeeds. It is text, because Lua would round its token.
    reader_failure: Option<String>,
    /// The same for writers, until a writer succeeds.
    writer_failure: Option<String>,
    /// The latest claims that finished, to recognise a repeated note.
    finished: String,
    /// The latest claims that expired or were revoked, and have not finished since.
    lost: String,
}

impl Totals {
    /// Takes an entry that has a result. `is_open`: the claim was granted, and this is the first report of its end.
    /// Returns the entry as it is to be logged, or `None` for a repeated note.
    pub fn add(&mut self, mut entry: LogEntry, is_open: bool) -> Option<LogEntry> {
        let id = entry.id?;
        let result = entry.result?;
        let tag = tag(id);
        let is_finished = entry.event == LogEvent::Finished;
        let was_lost = self.lost.contains(&tag);
        // A claim that was counted as lost is open again once it is restored.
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
        // The end of a command counts even after a loss of its lease. So does a loss that only the run itself reports.
        let has_ended_itself = matches!(result, RunResult::Succeeded | RunResult::Failed);
        let is_news = entry.held_ms.is_none() || has_ended_itself || entry.renewals.is_some() && !was_lost;
        if is_open || is_finished && is_news {
            self.count_run(&mut entry, result);
            // The work of a run that lost its lease came before that of the runs that followed.
            let is_overtaken = was_lost && self.failures().iter().any(|failure| failure.id != entry.id);
            if !(is_overtaken && result == RunResult::Succeeded) {
                self.track_health(&entry, result);
            }
        } else {
            entry.result = None;
        }
        Some(entry)
    }

    fn count_run(&mut self, entry: &mut LogEntry, result: RunResult) {
        if !entry.is_skip() {
            entry.set_earlier(Earlier { skips: self.skips(), run_ms: self.last_run_ms.unwrap_or(0) });
            self.last_run_ms = Some(entry.at_ms);
        }
        let is_done = entry.verdict() == Some(RunVerdict::AlreadyDone);
        let count = if is_done { &mut self.already_done } else { self.runs.entry(result).or_default() };
        *count = count.saturating_add(1);
        self.timeouts = self.timeouts.saturating_add((entry.cause() == Some(Cause::TimedOut)).into());
        self.held.add(entry.held_ms);
        self.waited.add(entry.waited_ms);
    }

    fn track_health(&mut self, entry: &LogEntry, result: RunResult) {
        let is_reader = entry.limit == Some(Limit::SHARED);
        if !is_reader && !self.has_writer && result != RunResult::Released {
            self.has_writer = true;
            self.last_success_ms = self.last_success_ms.filter(|at_ms| Some(*at_ms) != self.reader_success_ms);
        }
        if entry.is_failure() {
            self.keep_failure(entry);
        }
        if result != RunResult::Succeeded {
            return;
        }
        self.reader_failure = None;
        if is_reader {
            self.reader_success_ms = Some(entry.at_ms);
        } else {
            self.writer_failure = None;
        }
        if !is_reader || !self.has_writer {
            self.last_success_ms = Some(entry.at_ms);
        }
    }

    fn keep_failure(&mut self, entry: &LogEntry) {
        let is_reader = entry.limit == Some(Limit::SHARED);
        let slot = if is_reader { &mut self.reader_failure } else { &mut self.writer_failure };
        *slot = Some(entry.to_json());
    }

    /// The failures that no success has followed, oldest first: at most a reader's and a writer's.
    pub(crate) fn failures(&self) -> Vec<LogEntry> {
        let texts = [&self.reader_failure, &self.writer_failure].into_iter().flatten();
        let mut failures: Vec<LogEntry> = texts.filter_map(|text| serde_json::from_str(text).ok()).collect();
        // A success under version 0.1 leaves them in place. The run before a failure tells if the clock was set back.
        let latest_ms = |failure: &LogEntry| failure.at_ms.max(failure.earlier().unwrap_or_default().run_ms);
        failures.retain(|failure| Some(latest_ms(failure)) >= self.last_success_ms);
        failures.sort_by_key(|failure| failure.at_ms);
        failures
    }

    /// Takes the failures among `entries` that version 0.1 has counted, and so has not kept.
    pub(crate) fn adopt_failures(&mut self, entries: &[LogEntry]) {
        let mut failures = self.failures();
        let is_new = |entry: &&LogEntry| Some(entry.at_ms) > self.last_success_ms.max(self.reader_success_ms);
        failures.extend(
            entries.iter().filter(|entry| entry.is_failure() && entry.earlier().is_none()).filter(is_new).cloned(),
        );
        failures.sort_by_key(|failure| failure.at_ms);
        self.set_failures(&failures);
    }

    /// Replaces the failures. Of several of a kind, the last stays.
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

/// The last 48 bits of an id, which tell it from 32 others.
fn tag(id: ClaimId) -> String {
    format!("{:012x} ", id.bits() & 0xffff_ffff_ffff)
}
