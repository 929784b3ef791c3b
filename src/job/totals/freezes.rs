//! When a key was frozen. The totals keep these times, because a freeze postpones alarms beyond its own end.

use serde::{Deserialize, Serialize};

use crate::claim::ClaimId;
use crate::job::log::LEFT_MS;
use crate::job::{LogEntry, LogEvent, RunResult};

/// How many of its last freezes a key remembers.
const MOST_FREEZES: usize = 8;

impl LogEntry {
    /// Creates the entry that says for how much longer the key is frozen. `id` is the freeze's claim, so earlier
    /// releases take the first such entry for its release, and do not count its expiry as a failure.
    pub(crate) fn frozen(id: ClaimId, metadata: String, left_ms: u64) -> Self {
        Self { event: LogEvent::Frozen, id: Some(id), metadata, result: Some(RunResult::Released), ..Self::default() }
            .with_left_ms(left_ms)
    }

    /// For how long after this entry its freeze lasts.
    pub(crate) fn left_ms(&self) -> Option<u64> {
        self.field(LEFT_MS)
    }

    pub(crate) fn with_left_ms(self, left_ms: u64) -> Self {
        self.with_field(LEFT_MS, Some(left_ms))
    }
}

/// The start and the end of each freeze in milliseconds since 1970, oldest first. They do not overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Freezes(Vec<[u64; 2]>);

impl Freezes {
    /// Applies the entry `frozen`, or the force-release of a freeze. Either moves the end of a freeze that is in force.
    pub(crate) fn add(&mut self, entry: &LogEntry) {
        let from_ms = entry.at_ms.saturating_sub(entry.held_ms.unwrap_or(0));
        self.set(from_ms, entry.at_ms.saturating_add(entry.left_ms().unwrap_or(0)));
    }

    /// Makes the last freeze end at `until_ms`, and cover the time since `from_ms`.
    pub(crate) fn set(&mut self, mut from_ms: u64, until_ms: u64) {
        while let Some([earlier_ms, _]) = self.0.pop_if(|[_, end_ms]| *end_ms >= from_ms) {
            from_ms = from_ms.min(earlier_ms);
        }
        self.0.push([from_ms, until_ms]);
        self.0.drain(..self.0.len().saturating_sub(MOST_FREEZES));
    }

    /// Takes the freezes of `other` if it has a later one. Of two ends of the same freeze, its own stays.
    pub(crate) fn merge(&mut self, other: &Self) {
        if other.0.last().map(|[from_ms, _]| from_ms) > self.0.last().map(|[_, until_ms]| until_ms) {
            self.clone_from(other);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = [u64; 2]> {
        self.0.iter().copied()
    }
}
