//! Appends one claim's entries to its key's log.

use super::log::Item;
use super::name::ITEM;
use super::read::spelling;
use super::{ABSENT, RecordChange, RecordName, RecordStore};
use crate::clock::BootInstant;
use crate::job::Retention;
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused, Unavailable};
use crate::store::{StoreError, StoreResult, policy};

/// Buffers one claim's log entries, and appends them to its key's log.
pub(super) struct LogWriter {
    key: Key,
    pub(super) unlogged: Item,
    /// The item that was appended last.
    written: Option<RecordName>,
    /// Why the last write failed. A refusal or a configuration error is not retried.
    pub(super) failure: Option<StoreError>,
}

impl LogWriter {
    pub(super) fn new(key: &Key, retention: Retention) -> Self {
        Self { key: key.clone(), unlogged: Item::empty(retention.into()), written: None, failure: None }
    }

    /// Whether entries are waiting to be written, and no write has failed permanently.
    pub(super) fn is_due(&self) -> bool {
        !self.unlogged.is_empty() && !matches!(self.failure, Some(StoreError { kind: Refused | Config, .. }))
    }

    /// Whether an item has been written, and no entries are still buffered.
    pub(super) fn has_logged(&self) -> bool {
        self.written.is_some() && self.unlogged.is_empty()
    }

    /// Writes the buffered entries. After a failure they stay buffered for the next call.
    pub(super) fn flush(&mut self, store: &mut dyn RecordStore, deadline: BootInstant) {
        if self.is_due() && !deadline.left().is_zero() {
            self.failure = self.append(store, deadline).err();
        }
    }

    /// Returns the change that stores the buffered entries as one item. Its name is a hash of its content, so a retry
    /// creates no duplicate.
    pub(super) fn change(&self, store: &dyn RecordStore) -> RecordChange {
        let value = self.unlogged.encode();
        let hash = policy::fnv1a(value.iter().copied().map(u64::from));
        let name = RecordName::in_log(&spelling(store, &self.key), &format!("{ITEM}{:012x}", hash >> 16));
        RecordChange::put(name, ABSENT, value)
    }

    /// Notes that the buffered entries are stored as the item `name`.
    pub(super) fn note_written(&mut self, name: RecordName) {
        self.unlogged = Item::empty(self.unlogged.bounds);
        self.written = Some(name);
        self.failure = None;
    }

    fn append(&mut self, store: &mut dyn RecordStore, deadline: BootInstant) -> StoreResult<()> {
        let change = [self.change(store)];
        let name = change[0].name.clone();
        loop {
            // If the write failed and the item is absent, retry: ZooKeeper may have just removed the empty folder.
            let is_stored = store.commit(&change, deadline)? || store.read_record(&name, deadline)?.version != ABSENT;
            if is_stored {
                break;
            }
        }
        self.note_written(name);
        Ok(())
    }

    /// Deletes the item that was written last, unless it has been compacted. Best effort.
    pub(super) fn undo(&mut self, store: &mut dyn RecordStore, deadline: BootInstant) {
        let Some(name) = self.written.take() else { return };
        let _ = store.discard(name, deadline);
    }

    /// Gives up on the end of a run that is still buffered, and returns the warning about that.
    ///
    /// A start without an end looks like a lost lease, so the start is taken back, unless the run has failed.
    pub(super) fn abandon_end(&mut self, store: &mut dyn RecordStore, deadline: BootInstant) -> Option<String> {
        let end = self.unlogged.note.take_if(|note| policy::is_own_end(note))?;
        let error = self.failure.clone().unwrap_or_else(|| Unavailable.error("no time was left"));
        if error.kind == Unavailable && !end.is_failure() {
            self.undo(store, deadline);
        }
        // A login may be meant only for locks, but not if somebody expects the job's successes in the log.
        let is_expected = end.owner().is_some_and(|owner| owner.expect_ms.is_some());
        (error.kind != Refused || is_expected).then(|| policy::not_logged(&self.key, &error))
    }
}
