//! The command lines without a `--name` that keep failing on a key. `make prune` ends one failure of `make backup`,
//! since it may be the corrected line. But if `make backup` then fails again, it is still in use.

use std::mem;

use serde::{Deserialize, Serialize};

use super::{FailureScope, Streaks, Success};
use crate::clock::ms;
use crate::job::{LogEntry, Retention, RunResult, is_default, remembered_for_ms};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::job) struct FailedLines {
    /// The streaks, by the [`names`] of their command line.
    streaks: Streaks,
    /// When any run last succeeded, if that was during a streak.
    #[serde(skip_serializing_if = "Option::is_none")]
    success_ms: Option<u64>,
}

impl FailedLines {
    /// Applies the end of a run. A step is only a part of its pipeline, so it counts for no line.
    pub(in crate::job) fn add(&mut self, run: &LogEntry) {
        if let Some(success) = Success::of(run)
            && run.result == Some(RunResult::Succeeded)
            && !is_default(&self.streaks)
        {
            self.streaks.retain(|failure| run.at_ms.saturating_sub(failure.at_ms) <= remembered_ms(failure));
            let own = names(run);
            let ends = |name: &str, failure: &str| {
                success.ends_stored(failure, FailureScope::Line { is_own: own.iter().any(|own| own == name) })
            };
            self.streaks.end(own.first().map_or("", String::as_str), self.success_ms, ends);
            self.success_ms = Some(run.at_ms);
            self.forget_if_empty();
        }
        if run.has_failed_for_line() {
            for name in names(run) {
                self.streaks.add(name, run, self.success_ms, remembered_ms(run));
            }
        }
    }

    /// Adds the streaks of `other`, which has other lines.
    pub(in crate::job) fn extend(&mut self, other: Self) {
        self.streaks = mem::take(&mut self.streaks).merged_with(other.streaks);
        self.success_ms = self.success_ms.max(other.success_ms);
    }

    pub(in crate::job) fn retain(&mut self, is_kept: impl Fn(&LogEntry) -> bool) {
        self.streaks.retain(is_kept);
        self.forget_if_empty();
    }

    fn forget_if_empty(&mut self) {
        self.success_ms.take_if(|_| is_default(&self.streaks));
    }

    pub(in crate::job) fn last_failure_ms(&self) -> Option<u64> {
        self.streaks.iter().map(|(run, _)| run.at_ms).max()
    }

    /// The last failure of each line that keeps failing.
    pub(in crate::job) fn failures(&self) -> impl Iterator<Item = LogEntry> {
        self.streaks.iter().filter(|(_, is_repeated)| *is_repeated).map(|(run, _)| run)
    }
}

/// For how long a `failure` counts towards the next. Without an expectation, the line may be a monthly one.
fn remembered_ms(failure: &LogEntry) -> u64 {
    let every_ms = failure.owner().and_then(|owner| owner.expect_ms);
    every_ms.map_or_else(|| ms(Retention::default().of_totals()), remembered_for_ms)
}

/// The checksum of the run's command line. If that has a build number or a temporary file, it may never recur, so its
/// program and its lasting words are a second name.
fn names(run: &LogEntry) -> Vec<String> {
    let owner = run.owner().unwrap_or_default();
    let of_words = owner.words.map(|words| format!("{}/{words}", owner.cmd.unwrap_or_default()));
    owner.args.map(|args| args.to_string()).into_iter().chain(of_words).collect()
}
