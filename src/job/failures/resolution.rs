//! Tracks when a key was last released or retired. Like a success, these events can resolve a failure in another log of
//! the same key, but joining the two logs' totals does not take them into account.

use serde::{Deserialize, Serialize};

use crate::claim::Limit;
use crate::job::{LogEntry, RunResult, Totals};

/// When a shared lock on the key was last released, when any other lock was, and when the key was last retired. The
/// times are milliseconds since 1970; 0 for never.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ResolutionTimes {
    reader_release: u64,
    writer_release: u64,
    retirement: u64,
}

impl ResolutionTimes {
    /// Notes the time of `entry` if it is a release or a retirement.
    pub(crate) fn add(&mut self, entry: &LogEntry) {
        let latest_ms = match entry.result {
            Some(RunResult::Released) if entry.limit == Some(Limit::SHARED) => &mut self.reader_release,
            Some(RunResult::Released) => &mut self.writer_release,
            _ if entry.is_retirement() => &mut self.retirement,
            _ => return,
        };
        *latest_ms = entry.at_ms.max(*latest_ms);
    }

    /// Removes from `other`, the run counters of another log, the failures that a release or retirement has resolved.
    pub(crate) fn apply_to(self, other: &mut Totals) {
        let mut failures = other.failures();
        failures.retain(|failure| !self.ends(failure));
        other.set_failures(&failures);
    }

    fn ends(self, failure: &LogEntry) -> bool {
        let is_reader = failure.limit == Some(Limit::SHARED);
        let released_ms = if is_reader { self.reader_release } else { self.writer_release };
        failure.at_ms <= self.retirement || failure.cannot_succeed() && failure.at_ms <= released_ms
    }
}
