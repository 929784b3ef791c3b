//! Reads records, reads logs, and finds the keys that have one.

use std::time::Duration;

use serde::de::DeserializeOwned;

use super::log::Log;
use super::name::{self, RecordName};
use super::{ABSENT, Record, RecordStore, envelope};
use crate::clock::{BootInstant, wall_ms};
use crate::history::History;
use crate::key::Key;
use crate::store::{Found, Inspection, StoreError, StoreResult, Visit, glob};

/// The text under which the records of `key` are kept, whichever of its spellings it is.
pub(super) fn spelling(store: &impl RecordStore, key: &Key) -> String {
    store.canonical(key).as_ref().unwrap_or(key).to_string()
}

/// The version and the content of a record. One that cannot be read is an error, so that it is never overwritten.
pub(super) fn read<T: DeserializeOwned + Default>(
    store: &mut impl RecordStore,
    name: &RecordName,
    deadline: BootInstant,
) -> StoreResult<(u64, T)> {
    let record = store.read_record(name, deadline)?;
    Ok((record.version, content(store, name, &record)?))
}

pub(super) fn content<T: DeserializeOwned + Default>(
    store: &impl RecordStore,
    name: &RecordName,
    record: &Record,
) -> StoreResult<T> {
    let content = if record.version == ABSENT { Some(T::default()) } else { envelope::decode(&record.value) };
    content.ok_or_else(|| {
        let path = store.record_path(name);
        StoreError::Config(format!("{}: {path} is damaged, or a newer rlock's; upgrade, or delete it", store.name()))
    })
}

/// See [`Records::history`](crate::store::Records::history).
pub(super) fn history(
    store: &mut impl RecordStore,
    key: &Key,
    newest: usize,
    deadline: BootInstant,
) -> StoreResult<History> {
    let name = RecordName::log(&spelling(store, key));
    let (_, mut log): (_, Log) = read(store, &name, deadline)?;
    let status = if log.has_open_runs() { Some(store.inspect(key, deadline)?) } else { None };
    let missing = status.map(|status| log.missing_from(&status.holders)).unwrap_or_default();
    if !missing.is_empty() {
        // A run may have ended between the two reads.
        (_, log) = read(store, &name, deadline)?;
    }
    Ok(log.into_history(newest, &missing, wall_ms()))
}

/// Finds the keys that have a log.
pub(super) fn search(
    store: &mut impl RecordStore,
    pattern: Option<&str>,
    request_timeout: Duration,
    on_event: Visit<'_>,
) -> StoreResult<()> {
    let pattern = pattern.map(|pattern| store.canonical_pattern(pattern));
    let start = RecordName::log(glob::literal_prefix(pattern));
    let leaves = store.list_records(&start, BootInstant::now() + request_timeout)?;
    let keys = leaves.iter().filter_map(|leaf| name::key_of(leaf));
    for key in keys.filter(|key| glob::selects(pattern, key.as_str())) {
        if !on_event(Found::Key(key, Inspection::default())) {
            break;
        }
    }
    Ok(())
}
