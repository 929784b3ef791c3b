//! Reads many keys in few requests, for a subcommand that handles one key after the other.

use std::collections::{HashMap, VecDeque};

use super::client::RetryingClient;
use crate::clock::BootInstant;
use crate::job::History;
use crate::key::Key;
use crate::report;
use crate::report::job::RECENT_ENTRIES;
use crate::store::bulk::{BulkValues, MOST_KEYS};
use crate::store::transfer::Work;
use crate::store::{Backend, KeyStatus, StoreResult};

/// How many whole logs, or whole sets of `--once` records, one request reads. They are in memory at the same time.
const LARGE_AT_ONCE: usize = 16;

/// How many logs one request reads, if it asks for their `newest` entries.
pub(super) fn logs_at_once(newest: usize) -> usize {
    if newest <= RECENT_ENTRIES { MOST_KEYS } else { LARGE_AT_ONCE }
}

/// Values of the keys that a subcommand will ask for. A key that a bulk read does not return is read alone, and only
/// that read reports an error.
pub(super) struct ReadAhead<T> {
    /// The keys that have not been read, in the order in which they will be asked for.
    coming: VecDeque<Key>,
    read: HashMap<Key, T>,
}

impl<T> ReadAhead<T> {
    pub(super) fn new<'a>(keys: impl IntoIterator<Item = &'a Key>) -> Self {
        Self { coming: keys.into_iter().cloned().collect(), read: HashMap::new() }
    }

    /// Takes the value of `key`. If it is still to come, first reads it with the keys after it, `at_once` in all.
    fn take(
        &mut self,
        client: &mut RetryingClient<'_>,
        key: &Key,
        at_once: usize,
        send: impl FnOnce(&mut dyn Backend, &[Key], BootInstant) -> StoreResult<BulkValues<T>>,
    ) -> Option<T> {
        if let Some(value) = self.read.remove(key) {
            return Some(value);
        }
        let at = self.coming.iter().position(|coming| coming == key)?;
        self.coming.drain(..=at);
        if !client.may_use_bulk() || self.coming.is_empty() {
            return None;
        }

        let keys: Vec<_> = [key].into_iter().chain(&self.coming).take(at_once).cloned().collect();
        let values = match client.try_in_bulk(|store, deadline| send(store, &keys, deadline)) {
            // The next key tries again, with more time.
            Err(error) if error.is_transient() => return None,
            values => values.unwrap_or_default(),
        };
        self.coming.drain(..keys.len() - 1);
        self.read = keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect();
        self.read.remove(key)
    }
}

impl ReadAhead<KeyStatus> {
    /// See [`RetryingClient::inspect`].
    pub(super) fn inspect(&mut self, client: &mut RetryingClient<'_>, key: &Key) -> anyhow::Result<KeyStatus> {
        let status = self.take(client, key, MOST_KEYS, |store, keys, deadline| store.statuses(keys, deadline));
        let status = status.inspect(|status| report::trace_status(key.as_str(), status, None));
        status.map_or_else(|| client.inspect(key), Ok)
    }
}

impl ReadAhead<History> {
    /// See [`RetryingClient::history`]. `newest` must be the same for all keys.
    pub(super) fn history(
        &mut self,
        client: &mut RetryingClient<'_>,
        key: &Key,
        newest: usize,
    ) -> anyhow::Result<History> {
        let log = self.take(client, key, logs_at_once(newest), |store, keys, deadline| {
            Ok(store.history(keys, newest, deadline)?.into_iter().map(Some).collect())
        });
        log.map_or_else(|| client.history(key, newest), Ok)
    }
}

impl ReadAhead<Work> {
    /// Reads the `--once` records and the build of `key`.
    pub(super) fn work(&mut self, client: &mut RetryingClient<'_>, key: &Key) -> anyhow::Result<Work> {
        let work = self.take(client, key, LARGE_AT_ONCE, |store, keys, deadline| {
            Ok(store.read_work(keys, deadline)?.into_iter().map(Some).collect())
        });
        let alone = |store: &mut dyn Backend, deadline| store.read_work(std::slice::from_ref(key), deadline);
        work.map_or_else(|| Ok(client.request(alone)?.pop().unwrap_or_default()), Ok)
    }
}
