//! The failures of the programs that run on a key without a `--name`. Nothing shows whether two such programs are one
//! job, so the success of one hides the failure of the other only after a day, when the morning check has seen it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{FailureScope, Success};
use crate::job::{History, LogEntry, MOST_PROGRAMS, make_room};

/// For how long a failure outlasts the successes of other programs.
pub(crate) const OUTLASTS_MS: u64 = 24 * 3_600_000;

/// The last failure of each program, by its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(in crate::job) struct FailedPrograms(BTreeMap<String, FailedProgram>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct FailedProgram {
    at_ms: u64,
    /// The log entry, as JSON text.
    failure: String,
}

impl FailedPrograms {
    /// Applies the end of a run or step.
    pub(in crate::job) fn add(&mut self, run: &LogEntry) {
        self.0.retain(|_, failed| run.at_ms < failed.at_ms.saturating_add(OUTLASTS_MS));
        if let Some(success) = Success::of(run) {
            self.retain(|failure| !success.ends(failure, FailureScope::Program));
        }
        if let Some(program) = run.failed_program() {
            self.0.remove(&program);
            make_room(&mut self.0, MOST_PROGRAMS, |failed| failed.at_ms);
            self.0.insert(program, FailedProgram { at_ms: run.at_ms, failure: run.to_json() });
        }
    }

    /// Adds the failures of `other`, which has other programs.
    pub(in crate::job) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(in crate::job) fn retain(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        self.0.retain(|_, failed| LogEntry::from_json(&failed.failure).is_some_and(|run| is_kept(&run)));
    }

    pub(in crate::job) fn failures(&self) -> impl Iterator<Item = LogEntry> {
        self.0.values().filter_map(|failed| LogEntry::from_json(&failed.failure))
    }
}

impl History {
    /// The failures that are open for the key, for a program or for a command line, oldest first.
    pub(crate) fn open_failures(&self) -> Vec<LogEntry> {
        let of_key = self.totals.failures();
        let mut failures = of_key.clone();
        for failure in self.totals.failed_programs() {
            let is_listed = of_key.iter().any(|listed| listed.has_program_of(&failure));
            if !is_listed && self.is_open(&failure, FailureScope::Program) {
                failures.push(failure);
            }
        }
        for failure in self.totals.failed_lines() {
            let is_listed = failures.iter().any(|listed| listed.id == failure.id);
            if !is_listed && self.is_open(&failure, FailureScope::Line { is_own: false }) {
                failures.push(failure);
            }
        }
        failures.sort_by_cached_key(|failure| failure.at_ms);
        failures
    }

    /// Whether a `failure` in `scope` has not lapsed, and no entry ends it. A quorum has the entries of all its
    /// servers, but the programs and lines of only one, which may have missed that success.
    fn is_open(&self, failure: &LogEntry, scope: FailureScope) -> bool {
        let later = self.entries.iter().filter(|entry| entry.at_ms > failure.at_ms);
        self.now_ms < failure.at_ms.saturating_add(OUTLASTS_MS)
            && !later.filter_map(Success::of).any(|success| success.ends(failure, scope))
    }
}

impl LogEntry {
    pub(crate) fn program(&self) -> Option<String> {
        self.owner()?.cmd
    }

    /// Whether both runs have the same program, name and kind of lock.
    pub(crate) fn has_program_of(&self, other: &Self) -> bool {
        self.limit == other.limit && self.program() == other.program() && self.line().name() == other.line().name()
    }
}
