//! Tracks the events that resolve a failure in another log of the same key but, unlike a success, leave no trace in the
//! totals.

use serde::{Deserialize, Serialize};

use super::{LogEntry, RunResult, Totals};
use crate::claim::Limit;

/// The times of the last shared release, other release and retirement, in milliseconds since 1970; 0 for never.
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

    /// Removes the resolved failures from the totals of the `other` log.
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
