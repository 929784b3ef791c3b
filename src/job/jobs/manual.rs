//! Remembers which of a job's scheduled times its manual runs count for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::make_room;

const MOST_IDS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::job) struct ManualRuns {
    /// The job's `by_hand_ms` when `until_ms` was set. Only `stored.rs` reads it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::job) by_hand_ms: Option<u64>,
    /// The time up to which the successes without the ID of a period count for all scheduled times.
    #[serde(skip_serializing_if = "Option::is_none")]
    until_ms: Option<u64>,
    /// When each of the last IDs was done with `--once`. Each counts for its own period.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    ids: BTreeMap<String, u64>,
}

impl ManualRuns {
    pub(super) fn until_ms(&self) -> Option<u64> {
        self.until_ms
    }

    pub(in crate::job) fn set_until_ms(&mut self, by_hand_ms: Option<u64>, until_ms: Option<u64>) {
        self.by_hand_ms = by_hand_ms;
        self.until_ms = until_ms;
    }

    pub(super) fn add_id(&mut self, id: &str, at_ms: u64) {
        let at_ms = self.ids.remove(id).map_or(at_ms, |earlier_ms| earlier_ms.max(at_ms));
        make_room(&mut self.ids, MOST_IDS, |at_ms| *at_ms);
        self.ids.insert(id.into(), at_ms);
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = (&str, u64)> {
        self.ids.iter().map(|(id, at_ms)| (id.as_str(), *at_ms))
    }
}
