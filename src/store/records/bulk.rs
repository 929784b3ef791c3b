//! Reads the logs of many keys in a few requests, by the same steps as [`super::history`] takes for one key.

use std::collections::{BTreeMap, HashMap};

use super::history::{StoredLog, is_in_log};
use super::log::Part;
use super::name::RecordName;
use super::old_log::OldLog;
use super::read::{PER_RECORD, common_start, content, sort_by_age, spelling};
use super::{MOST_AT_ONCE, Record, RecordStore, envelope, time};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::job::History;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::bulk::BulkValues;

/// Each key's counted log, by the key's canonical spelling.
type Logs = BTreeMap<String, StoredLog>;

/// Reads the histories of `keys` in bulk. See [`Records::history`](crate::store::Records::history).
pub(super) fn histories(
    store: &mut dyn RecordStore,
    keys: &[Key],
    newest: usize,
    deadline: BootInstant,
) -> StoreResult<BulkValues<History>> {
    envelope::check_memory(keys.len() * MOST_AT_ONCE * PER_RECORD)?;
    let names: Vec<_> = keys.iter().map(|key| spelling(store, key)).collect();
    let mut logs = read_logs(store, &names, deadline)?;
    let mut missing = missing_runs(store, keys, &mut logs, deadline)?;
    // While the store cannot log, a run without an end may have ended well.
    if !missing.is_empty() && store.write_fault(keys.first(), deadline).is_some() {
        missing.clear();
    }
    // Reread each log with a run that seems lost: it may have ended between reading its log and reading the holders.
    logs.retain(|name, _| !missing.contains_key(name));
    logs.extend(read_logs(store, &missing.keys().cloned().collect::<Vec<_>>(), deadline)?);
    let mut parts = read_parts(store, &mut logs, newest, deadline)?;
    let history = |name: &String| {
        let missing = missing.get(name).map_or(&[][..], Vec::as_slice);
        Some(logs.remove(name)?.into_history(
            parts.remove(name).unwrap_or_default(),
            missing,
            newest,
            time::now_ms(store),
        ))
    };
    Ok(names.iter().map(history).collect())
}

fn read_logs(store: &mut dyn RecordStore, names: &[String], deadline: BootInstant) -> StoreResult<Logs> {
    let mut logs = Logs::new();
    for (name, stored) in names.iter().zip(stored_logs(store, names, deadline)?) {
        let Some(mut log) = stored else { continue };
        log.count();
        logs.insert(name.clone(), log);
    }
    Ok(logs)
}

/// Reads the log of each key that is spelled as in `names`.
pub(super) fn stored_logs(
    store: &mut dyn RecordStore,
    names: &[String],
    deadline: BootInstant,
) -> StoreResult<BulkValues<StoredLog>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let old_logs = OldLog::read_all(store, names, deadline)?;
    let starts: Vec<_> = names.iter().map(|name| RecordName::in_log(name, "")).collect();
    let found = store.read_in_bulk(&starts, deadline)?;
    let decode = |((start, found), old): ((&RecordName, Option<_>), OldLog)| {
        let Some(found) = found else { return Ok(None) };
        let mut records = named(start, found, is_in_log);
        sort_by_age(&mut records);
        Ok(Some(StoredLog::decode(store, records)?.continuing(old)))
    };
    starts.iter().zip(found).zip(old_logs).map(decode).collect()
}

/// Returns, by key, the runs that no longer hold although their end is not logged.
/// Removes a key from `logs` if its holders could not be read.
fn missing_runs(
    store: &mut dyn RecordStore,
    keys: &[Key],
    logs: &mut Logs,
    deadline: BootInstant,
) -> StoreResult<BTreeMap<String, Vec<ClaimId>>> {
    let open_runs = |key: &Key| {
        let open = logs.get(&spelling(store, key))?.open_runs();
        (!open.is_empty()).then(|| (key.clone(), open))
    };
    let (keys, open): (Vec<_>, Vec<_>) = keys.iter().filter_map(open_runs).unzip();
    let holders = if keys.is_empty() { Vec::new() } else { store.holders_in_bulk(&keys, deadline)? };
    let mut missing = BTreeMap::new();
    for ((key, mut open), holders) in keys.iter().zip(open).zip(holders) {
        let name = spelling(store, key);
        let Some(holders) = holders else {
            logs.remove(&name);
            continue;
        };
        open.retain(|id| !holders.contains(id));
        if !open.is_empty() {
            missing.insert(name, open);
        }
    }
    Ok(missing)
}

/// Reads the log parts that contain each key's `newest` entries. Removes a key from `logs` if its parts were not read.
fn read_parts(
    store: &mut dyn RecordStore,
    logs: &mut Logs,
    newest: usize,
    deadline: BootInstant,
) -> StoreResult<HashMap<String, Vec<Part>>> {
    let mut starts = Vec::new();
    let mut wanted = Vec::new();
    for (name, log) in &*logs {
        for leaves in log.head.parts_with(newest) {
            let Some(start) = common_start(&leaves) else { continue };
            starts.push(RecordName::in_parts(name, &start));
            wanted.push((name.clone(), leaves));
        }
    }
    let found = if starts.is_empty() { Vec::new() } else { store.read_in_bulk(&starts, deadline)? };
    let mut parts = HashMap::<_, Vec<_>>::new();
    for (((name, leaves), start), found) in wanted.into_iter().zip(&starts).zip(found) {
        let Some(found) = found else {
            logs.remove(&name);
            continue;
        };
        for (part, record) in named(start, found, |leaf| leaves.contains(leaf)) {
            parts.entry(name.clone()).or_default().push(content(store, &part, &record)?);
        }
    }
    Ok(parts)
}

/// Keeps the `found` records whose short name is `wanted`, and gives them their full names in the folder of `start`.
fn named(start: &RecordName, found: Vec<(String, Record)>, wanted: impl Fn(&str) -> bool) -> Vec<(RecordName, Record)> {
    found.into_iter().filter(|(leaf, _)| wanted(leaf)).map(|(leaf, record)| (start.sibling(leaf), record)).collect()
}
