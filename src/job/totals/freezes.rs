//! When and why a key was frozen. The totals keep that, because a freeze postpones and explains alarms beyond its own
//! end.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::claim::ClaimId;
use crate::job::log::LEFT_MS;
use crate::job::{LogEntry, LogEvent, RunResult};
use crate::text::cut_with_ellipsis;

/// How many of its last freezes a key remembers.
const MOST_FREEZES: usize = 8;
/// How many bytes of a freeze's reason it remembers.
const LONGEST_REASON: usize = 160;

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

/// The `--reason` of each of the last freezes that had one, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct FreezeReasons(BTreeSet<FreezeReason>);

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
struct FreezeReason {
    /// When the freeze was logged, and until when the key was then frozen.
    at_ms: u64,
    until_ms: u64,
    text: String,
}

impl FreezeReasons {
    /// Notes the reason in `entry`, if that freezes the key.
    pub(crate) fn add(&mut self, entry: &LogEntry) {
        let Some(left_ms @ 1..) = entry.left_ms() else { return };
        let Some(label) = entry.owner().and_then(|owner| owner.label) else { return };
        let text = cut_with_ellipsis(&label, LONGEST_REASON);
        self.insert(FreezeReason { at_ms: entry.at_ms, until_ms: entry.at_ms.saturating_add(left_ms), text });
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for reason in &other.0 {
            self.insert(reason.clone());
        }
    }

    fn insert(&mut self, reason: FreezeReason) {
        self.0.insert(reason);
        while self.0.len() > MOST_FREEZES {
            self.0.pop_first();
        }
    }

    /// Why the key was frozen at `at_ms`, which lies in this window. Freezes that overlap are one window.
    pub(crate) fn at(&self, at_ms: u64, [from_ms, until_ms]: [u64; 2]) -> Option<&str> {
        let mut of_window = self.0.iter().filter(|it| (from_ms..=until_ms).contains(&it.at_ms));
        let in_force = of_window.clone().find(|it| it.until_ms >= at_ms);
        // `renew` lengthens a freeze without repeating its reason.
        in_force.or_else(|| of_window.next_back()).map(|it| it.text.as_str())
    }
}
