//! The entries that the script has counted, and no client has folded into the totals yet. No I/O.
//!
//! The script knows no rule about jobs. It logs an entry, counts it, and puts it into the member `queue` of the totals,
//! where it is as safe from eviction as they are. Its reply has the totals whenever a fold is due, and `ops/fold.rs`
//! stores the result. A reader folds in memory.
//!
//! A fold replaces the items that it has seen, and keeps the later ones. So a crowd of runs cannot starve it. The queue
//! fills only if folds fail. Beyond 256 items, it then drops the least urgent, but never a failure.
//!
//! 0.8.0 reads no queue, and folds its own runs in its script. The *previews* of an item show it what matters most, and
//! the values that they hide return before a fold. Once 0.8.0 has written, the items so far are *late*.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::claim::Limit;
use crate::clock::ms;
use crate::job::{FAILURE_KEPT_FOR, FoldUrgency, LogEntry, LogEvent, Preview, QueuedEntry, RunResult, Totals};

/// The end of the totals' text if this release's script has written it. Every other writer drops it.
const SIGNATURE: char = '\n';

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredQueue {
    /// Changes with each fold, and when another writer has overtaken the queue.
    version: u64,
    /// How many items it has ever had.
    count: u64,
    items: Vec<QueueItem>,
    /// The members of the totals that previews have replaced, each by its path as JSON.
    hidden: BTreeMap<String, HiddenMember>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct QueueItem {
    /// The log entry. It is JSON text, because Lua would round its token.
    entry: String,
    was_lost: bool,
    is_late: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HiddenMember {
    /// `None` if the member was absent.
    value: Option<Value>,
}

impl HiddenMember {
    fn put_back(self, totals: &mut Map<String, Value>, path: &str) -> Option<Value> {
        let mut path: Vec<String> = serde_json::from_slice(path.as_bytes()).ok()?;
        let name = path.pop()?;
        let parent = path.iter().try_fold(totals, |object, name| object.get_mut(name)?.as_object_mut())?;
        match self.value {
            Some(value) => parent.insert(name, value),
            None => parent.remove(&name),
        }
    }
}

/// What the script is to do with an entry, besides logging it.
#[derive(Serialize)]
struct Filing {
    /// The number of its [`FoldUrgency`].
    priority: u8,
    /// Count it as the end of a run, and queue it only if that run was not counted before.
    is_end: bool,
    /// Queue it even so.
    is_always_queued: bool,
    /// Copy it, with its stderr, to the stream of the last failures.
    is_copied: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    previews: Vec<Preview>,
}

impl Filing {
    fn of(entry: &LogEntry) -> Self {
        let priority = match entry.urgency() {
            FoldUrgency::Never => 0,
            FoldUrgency::IfWatched => 1,
            FoldUrgency::AtOnce => 2,
            FoldUrgency::Vital => 3,
        };
        Self {
            priority,
            is_end: entry.is_end_of_run(),
            is_always_queued: entry.moves_freeze(),
            is_copied: entry.is_failure(),
            previews: entry.previews(),
        }
    }

    fn of_loss(limit: Limit) -> Self {
        let result = Some(RunResult::Lost);
        Self::of(&LogEntry { event: LogEvent::Lost, limit: Some(limit), result, ..LogEntry::default() })
    }
}

/// Tells the script how to file a loss that it may find, and the entry `note`. Each has a line of JSON, so that the
/// script decodes only what it needs.
pub(super) fn filings(note: Option<&LogEntry>) -> String {
    static LOSSES: LazyLock<String> = LazyLock::new(|| {
        let [other, shared] = [Limit::EXCLUSIVE, Limit::SHARED].map(Filing::of_loss);
        json!({"other": other, "shared": shared}).to_string()
    });
    format!("{}\n{}", *LOSSES, json!(note.map(Filing::of)))
}

/// A key's totals as Redis has them.
pub(super) struct QueuedTotals {
    /// The counters, and the state of the jobs as of the last fold.
    totals: Totals,
    queued: Vec<QueuedEntry>,
    version: u64,
    /// The number of the last item.
    last: u64,
}

impl QueuedTotals {
    /// Parses the stored `text`. What is damaged counts as empty.
    pub(super) fn parse(text: &str) -> Self {
        let mut members: Map<String, Value> = serde_json::from_slice(text.as_bytes()).unwrap_or_default();
        members.remove("expires_ms");
        let queue = members.remove("queue").and_then(|queue| StoredQueue::deserialize(queue).ok()).unwrap_or_default();

        // Another writer has built on the previews, so they stay.
        let is_overtaken = !text.ends_with(SIGNATURE);
        if !is_overtaken {
            // In this order, an object comes after its members.
            for (path, hidden) in queue.hidden {
                hidden.put_back(&mut members, &path);
            }
        }

        let queued = queue.items.into_iter().filter_map(|item| {
            let entry = serde_json::from_slice(item.entry.as_bytes()).ok()?;
            Some(QueuedEntry { entry, was_lost: item.was_lost, is_late: item.is_late || is_overtaken })
        });
        Self {
            totals: serde_json::from_value(members.into()).unwrap_or_default(),
            queued: queued.collect(),
            version: queue.version,
            last: queue.count,
        }
    }

    pub(super) fn folded(mut self) -> Totals {
        self.totals.fold_queue(&self.queued);
        self.totals
    }

    /// The argument with which the script stores the fold. Unless it `is_demanded`, a fold that changes no alarm waits.
    pub(super) fn fold_to_store(self, is_demanded: bool) -> Option<String> {
        let Self { version, last, .. } = self;
        let before = self.totals.watched();
        let totals = self.folded();
        let watched = totals.watched();
        if !is_demanded && watched == before {
            return None;
        }

        let extra = totals.kept_for(Duration::ZERO, false).checked_sub(FAILURE_KEPT_FOR);
        let mut fold = json!({
            "version": version,
            "last": last,
            "totals": totals,
            "extra_ms": extra.map(ms),
            "is_watched": !watched.is_empty(),
        });
        remove_unset(&mut fold);
        Some(fold.to_string())
    }
}

/// Recursively removes null members and a zero `due_ms`, which a script, and that of 0.8.0, would take for set.
pub(super) fn remove_unset(value: &mut Value) {
    let Some(members) = value.as_object_mut() else { return };
    members.retain(|name, value| !(value.is_null() || name == "due_ms" && *value == 0));
    members.values_mut().for_each(remove_unset);
}
