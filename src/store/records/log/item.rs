//! What one claim appends to a log. It is stored as plain JSON, which compression would not make smaller.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::claim::{ClaimId, Limit};
use crate::clock::ms;
use crate::job::{LogEntry, LogEvent, MOST_MINOR_ENTRIES, Retention, RunResult};

const FORMAT: u32 = 2;

/// A run whose end is not logged yet.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::store::records) struct OpenRun {
    pub(in crate::store::records) grant: LogEntry,
    /// The latest known end of the run's lease. Renewals are not logged.
    pub(in crate::store::records) until_ms: u64,
    /// The run's result, if that is known from elsewhere. Otherwise a run that vanishes counts as lost.
    #[serde(skip)]
    pub(in crate::store::records) known_result: Option<RunResult>,
}

impl OpenRun {
    pub(in crate::store::records) fn new(grant: LogEntry, until_ms: u64) -> Self {
        Self { grant, until_ms, known_result: None }
    }

    pub(in crate::store::records) fn loss(&self, at_ms: u64) -> LogEntry {
        let held_ms = Some(self.until_ms.min(at_ms).saturating_sub(self.grant.at_ms));
        let result = Some(RunResult::Lost);
        LogEntry { at_ms, event: LogEvent::Lost, result, held_ms, waited_ms: None, ..self.grant.clone() }
    }

    pub(super) fn is_exclusive(&self) -> bool {
        self.grant.limit.is_some_and(Limit::is_exclusive)
    }
}

/// The part of a log item that says a holder has released its key.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::store::records) struct LoggedRelease {
    pub(in crate::store::records) id: ClaimId,
    pub(in crate::store::records) at_ms: u64,
    /// How long the key stays held after the release, for `--hold-at-least`.
    pub(in crate::store::records) kept_ms: u64,
}

/// A log's limits on the number and age of its entries: a [`Retention`] as it is stored.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store::records) struct Bounds {
    entries: usize,
    pub(super) age_ms: u64,
}

impl From<Retention> for Bounds {
    fn from(retention: Retention) -> Self {
        Self { entries: retention.entries, age_ms: ms(retention.age) }
    }
}

/// The retention limits of an appended log record that stores none. They are part of the format,
/// whatever the options default to.
impl Default for Bounds {
    fn default() -> Self {
        Self { entries: 64, age_ms: 7 * 86_400_000 }
    }
}

impl Bounds {
    pub(super) fn retention(self) -> Retention {
        Retention { entries: self.entries, age: Duration::from_millis(self.age_ms) }
    }

    /// Returns how many major entries a log keeps, and how many minor entries, such as skips.
    pub(in crate::store::records) fn of_streams(self) -> [usize; 2] {
        [self.entries, self.entries.min(MOST_MINOR_ENTRIES)]
    }

    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::store::records) struct Item {
    rlock: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::store::records) grant: Option<OpenRun>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::store::records) note: Option<LogEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::store::records) release: Option<LoggedRelease>,
    #[serde(default, skip_serializing_if = "Bounds::is_default")]
    pub(in crate::store::records) bounds: Bounds,
}

impl Item {
    pub(in crate::store::records) fn empty(bounds: Bounds) -> Self {
        Self { rlock: FORMAT, grant: None, note: None, release: None, bounds }
    }

    pub(in crate::store::records) fn is_empty(&self) -> bool {
        self.grant.is_none() && self.note.is_none() && self.release.is_none()
    }

    /// Returns the claim that the item ends. A step leaves its claim held.
    pub(in crate::store::records) fn ended_claim(&self) -> Option<ClaimId> {
        match (&self.release, &self.note) {
            (Some(release), _) => Some(release.id),
            (None, Some(note)) if !note.is_step() => note.id,
            (None, _) => None,
        }
    }

    /// Returns the time of the item's latest event.
    pub(in crate::store::records) fn at_ms(&self) -> u64 {
        let entries = self.grant.iter().map(|run| &run.grant).chain(&self.note);
        entries.map(|entry| entry.at_ms).chain(self.release.map(|release| release.at_ms)).max().unwrap_or(0)
    }

    pub(in crate::store::records) fn encode(&self) -> Vec<u8> {
        // Serialisation cannot fail, since all map keys are strings.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Parses a stored item. Returns `None` if the value is damaged, or in a later format.
    pub(in crate::store::records) fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok().filter(|item: &Self| item.rlock == FORMAT)
    }
}
