//! Reads logs, and finds the keys that have one.

use std::collections::BTreeSet;

use super::envelope::Unreadable;
use super::log::{Head, Item, Part};
use super::name::{self, HEAD, ITEM, LOG, OLD_LOG, ONCE, RecordName, SUPERSEDE};
use super::old_log::OldLog;
use super::read::{content, read_all, read_oldest, spelling};
use super::{Record, RecordChange, RecordStore, time};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::job::{History, keep_newest};
use crate::key::Key;
use crate::store::{Found, KeyStatus, SearchQuery, StoreResult, Visit, glob};

/// A key's log as it is stored: a compacted summary, and the records that runs have appended since.
#[derive(Default)]
pub(super) struct StoredLog {
    pub(super) head: Head,
    pub(super) version: u64,
    /// The appended items, oldest first, each with the change that deletes it.
    pub(super) items: Vec<(Item, RecordChange)>,
    /// How many newer items were left out of `items`.
    pub(super) unread: usize,
    /// The key's log of version 1, which this log continues.
    pub(super) old: OldLog,
}

impl StoredLog {
    /// Reads a log's compacted summary, and the `most` oldest records appended since.
    /// Starts over if a concurrent compaction deletes one of them.
    pub(super) fn read(
        store: &mut dyn RecordStore,
        key: &str,
        most: usize,
        deadline: BootInstant,
    ) -> StoreResult<Self> {
        let (records, unread) = read_oldest(store, &RecordName::in_log(key, ""), is_in_log, most, deadline)?;
        Ok(Self { unread, ..Self::decode(store, records)? })
    }

    /// Like [`Self::read`], together with the log of version 1.
    pub(super) fn read_both(
        store: &mut dyn RecordStore,
        key: &str,
        most: usize,
        deadline: BootInstant,
    ) -> StoreResult<Self> {
        let old = OldLog::read(store, key, deadline)?;
        Ok(Self::read(store, key, most, deadline)?.continuing(old))
    }

    /// Makes this log the continuation of `old`. Call it before [`Self::count`].
    pub(super) fn continuing(mut self, old: OldLog) -> Self {
        old.hand_over(&mut self.head, self.items.iter_mut().map(|(item, _)| item));
        Self { old, ..self }
    }

    /// Decodes a log from `records`: its compacted summary, and then the appended records from oldest to newest.
    pub(super) fn decode(store: &dyn RecordStore, records: Vec<(RecordName, Record)>) -> StoreResult<Self> {
        let mut log = Self::default();
        for (name, record) in records {
            if name.leaf == HEAD {
                log.head = content(store, &name, &record)?;
                log.version = record.version;
            } else {
                let damaged = || Unreadable::Damaged.error(&store.name(), &store.record_path(&name));
                let item = Item::decode(&record.value).ok_or_else(damaged)?;
                log.items.push((item, RecordChange::delete(name, record.version)));
            }
        }
        Ok(log)
    }

    /// Folds the appended records into the log's summary, and returns the changes that delete them.
    pub(super) fn count(&mut self) -> Vec<RecordChange> {
        let mut deletions = Vec::new();
        for (item, deletion) in self.items.drain(..) {
            self.head.add(&item);
            deletions.push(deletion);
        }
        deletions
    }

    /// Returns the runs whose end is not logged. Call it after [`Self::count`].
    pub(super) fn open_runs(&self) -> Vec<ClaimId> {
        self.head.open.keys().copied().chain(self.old.open_runs(&self.head)).collect()
    }

    /// Turns the counted log and its older entries in `parts` into a history with the `newest` entries.
    /// The runs in `missing` no longer hold the key, and count as lost unless their end is logged.
    pub(super) fn into_history(mut self, parts: Vec<Part>, missing: &[ClaimId], newest: usize, now_ms: u64) -> History {
        let history = self.head.take_history(parts, missing, now_ms);
        let mut history = self.old.add_to(history, &self.head, missing);
        self.head.limit(&mut history);
        keep_newest(&mut history.entries, newest, newest);
        history
    }
}

pub(super) fn is_in_log(leaf: &str) -> bool {
    leaf == HEAD || leaf.starts_with(ITEM)
}

fn read_counted(store: &mut dyn RecordStore, key: &str, deadline: BootInstant) -> StoreResult<StoredLog> {
    let mut log = StoredLog::read_both(store, key, usize::MAX, deadline)?;
    log.count();
    Ok(log)
}

/// Reads the history of one key. See [`Records::history`](crate::store::Records::history).
pub(super) fn history(
    store: &mut dyn RecordStore,
    key: &Key,
    newest: usize,
    deadline: BootInstant,
) -> StoreResult<History> {
    let name = &spelling(store, key);
    let mut log = read_counted(store, name, deadline)?;
    let mut missing = log.open_runs();
    if !missing.is_empty() {
        let status = store.inspect(key, deadline)?;
        missing.retain(|id| status.holders.iter().all(|held| held.id != *id));
    }
    // While the store cannot log, a run without an end may have ended well.
    if !missing.is_empty() && store.write_fault(Some(key), deadline).is_some() {
        missing.clear();
    }
    if !missing.is_empty() {
        // Reread the log: a run may have ended between reading the log and reading the holders.
        log = read_counted(store, name, deadline)?;
    }
    let needed: BTreeSet<_> = log.head.parts_with(newest).flatten().collect();
    let mut parts = Vec::new();
    if !needed.is_empty() {
        for (name, record) in read_all(store, &RecordName::in_parts(name, ""), |leaf| needed.contains(leaf), deadline)?
        {
            parts.push(content(store, &name, &record)?);
        }
    }
    Ok(log.into_history(parts, &missing, newest, time::now_ms(store)))
}

/// Finds the keys that have a log. The scope may add the keys with `--once` IDs or build numbers.
pub(super) fn search(store: &mut dyn RecordStore, query: SearchQuery<'_>, on_event: Visit<'_>) -> StoreResult<()> {
    let pattern = query.pattern.map(|pattern| store.canonical_pattern(pattern));
    let deadline = || BootInstant::now() + query.request_timeout;
    let mut folders = vec![LOG, OLD_LOG];
    let mut keys = BTreeSet::new();
    if query.scope.has_recorded_keys() {
        folders.push(ONCE);
        match store.own_builds() {
            Some(builds) => keys.extend(builds.keys_with_builds(deadline())?),
            None => folders.push(SUPERSEDE),
        }
    }
    for folder in folders {
        let leaves = store.list_records(&RecordName::of_key(folder, glob::literal_prefix(pattern)), deadline())?;
        // Strip the `.PART` suffix from the name of a `--once` record.
        keys.extend(leaves.iter().filter_map(|leaf| name::key_of(leaf.split('.').next()?)));
    }
    let free = KeyStatus { is_unordered: !store.features().ordered, ..KeyStatus::default() };
    for key in keys.into_iter().filter(|key| glob::selects(pattern, key.as_str())) {
        if !on_event(Found::Key(key, free.clone())) {
            break;
        }
    }
    Ok(())
}
