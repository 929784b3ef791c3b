//! One of a log's two streams of entries: minor entries such as skips, or all others.
//! The latest entries are in the log's summary record, and older entries in immutable batches called parts.

use serde::{Deserialize, Serialize};

use crate::job::LogEntry;
use crate::store::records::envelope::Content;

/// How many older log entries are stored together in one record.
const PART: usize = 32;

/// A batch of log entries, each with a sequence number that orders it within the whole log.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::store::records) struct Part(pub(super) Vec<(u64, LogEntry)>);

impl Content for Part {
    const VERSION: u32 = 2;
}

#[derive(Default, Serialize, Deserialize)]
pub(in crate::store::records) struct LogStream {
    /// The number of the oldest stored batch of log entries. The batches are numbered `first..next`.
    first: u32,
    next: u32,
    recent: Part,
}

/// The record name of batch `number` of a log's entries. `index` is 1 for minor entries such as skips, and otherwise 0.
fn leaf(index: usize, number: u32) -> String {
    format!("{index}-{number:08x}")
}

impl LogStream {
    pub(super) fn push(&mut self, number: u64, entry: LogEntry) {
        self.recent.0.push((number, entry));
    }

    pub(super) fn recent(&self) -> &[(u64, LogEntry)] {
        &self.recent.0
    }

    pub(super) fn forget_before(&mut self, oldest_ms: u64) {
        self.recent.0.retain(|(_, entry)| entry.at_ms >= oldest_ms);
    }

    /// The number of the oldest stored batch that has any of the `newest` log entries.
    fn first_of(&self, newest: usize) -> u32 {
        let count = newest.saturating_sub(self.recent.0.len()).div_ceil(PART);
        self.next.saturating_sub(count.try_into().unwrap_or(u32::MAX)).max(self.first)
    }

    /// The names of the stored batches that have any of the `newest` log entries.
    /// `index` is 1 for the stream of minor entries such as skips, and otherwise 0.
    pub(in crate::store::records) fn leaves(&self, index: usize, newest: usize) -> impl Iterator<Item = String> {
        (self.first_of(newest)..self.next).map(move |number| leaf(index, number))
    }

    pub(in crate::store::records) fn oldest_leaf(&self, index: usize) -> Option<String> {
        (self.first < self.next).then(|| leaf(index, self.first))
    }

    /// Drops the `oldest` part if all its entries are beyond the newest `most` or older than `oldest_ms`.
    /// Returns whether it did.
    pub(in crate::store::records) fn drop_oldest(&mut self, oldest: &Part, most: usize, oldest_ms: u64) -> bool {
        let is_spare = self.first < self.first_of(most) || oldest.0.iter().all(|(_, entry)| entry.at_ms < oldest_ms);
        self.first += u32::from(is_spare);
        is_spare
    }

    /// Takes a full batch out of the log's recent entries, and returns it with the name under which to store it.
    pub(in crate::store::records) fn seal(&mut self, index: usize, most: usize) -> Option<(String, Part)> {
        let entries = &mut self.recent.0;
        // Trim the recent entries only if no batches of older entries are stored, since that would leave a gap.
        if self.first == self.next {
            entries.drain(..entries.len().saturating_sub(most));
        }
        if entries.len() < PART {
            return None;
        }
        let number = self.next;
        self.next = number.checked_add(1)?;
        Some((leaf(index, number), Part(entries.drain(..PART).collect())))
    }
}
