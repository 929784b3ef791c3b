//! Tracks when a key was last released or retired. Like a success, these events can resolve a failure in another log of
//! the same key, but joining the two logs' totals does not take them into account.

use serde::{Deserialize, Serialize};

use super::{FailureScope, Success, SuccessKind};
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
            Some(RunResult::Released) if entry.is_reader() => &mut self.reader_release,
            Some(RunResult::Released) => &mut self.writer_release,
            _ if entry.is_retirement() => &mut self.retirement,
            _ => return,
        };
        *latest_ms = entry.at_ms.max(*latest_ms);
    }

    /// Removes from `other`, the totals of another log, the failures that a release or retirement has resolved.
    pub(crate) fn apply_to(self, other: &mut Totals) {
        let mut failures = other.failures();
        failures.retain(|failure| !self.has_ended(failure));
        other.set_failures(&failures);
    }

    fn has_ended(self, failure: &LogEntry) -> bool {
        if failure.at_ms <= self.retirement {
            return true;
        }
        [(true, self.reader_release), (false, self.writer_release)].into_iter().any(|(is_reader, at_ms)| {
            failure.at_ms <= at_ms
                && Success::without_entry(SuccessKind::Release, is_reader).ends(failure, FailureScope::Key)
        })
    }
}
