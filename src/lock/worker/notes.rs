//! Keeps the entry that names a run's background work among the newest of its key's log, which `status` reads.

use std::collections::HashMap;
use std::slice;

use super::StoreWorker;
use crate::clock::BootInstant;
use crate::job::{LogEntry, RECENT_RUNS};
use crate::store::StoreError;
use crate::store::StoreErrorKind::Cancelled;

/// How far back the entry may be. It is half of what `status` reads, so the entry is repeated before it is out of
/// sight.
const NEWEST: usize = 2 * RECENT_RUNS;

/// The entries about background work, by the index of their claim.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) due: Vec<(usize, Box<LogEntry>)>,
    /// The reason that was last logged.
    logged: HashMap<usize, Option<String>>,
}

impl Notes {
    pub(super) fn plan(&mut self, at: usize, entry: Box<LogEntry>) {
        self.due.retain(|(other, _)| *other != at);
        self.due.push((at, entry));
    }
}

impl StoreWorker {
    pub(super) fn keep_logged(&mut self, at: usize, entry: Box<LogEntry>) {
        let key = &self.claims[at].key;
        let deadline = BootInstant::now() + self.claims[at].claimant.try_limit(&self.store.connection());

        // A user who may not read the log still writes each reason once.
        if self.notes.logged.get(&at) == Some(&entry.reason) {
            let logs = self.store.history(slice::from_ref(key), NEWEST, deadline).unwrap_or_default();
            if logs.iter().all(|log| log.has_wait(&entry)) {
                return;
            }
        }
        match self.store.append(key, &entry, deadline).result {
            Ok(_) => drop(self.notes.logged.insert(at, entry.reason)),
            Err(StoreError { kind: Cancelled, .. }) => {
                self.notes.plan(at, entry);
                self.interrupted();
            }
            Err(_) => {}
        }
    }
}
