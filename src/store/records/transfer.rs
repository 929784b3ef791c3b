//! Export and import of many keys in few requests. A merge that is not stored in bulk is then applied alone.

use std::collections::HashSet;
use std::time::Duration;

use super::bulk::stored_logs;
use super::compact::RoundSize;
use super::name::SUPERSEDE;
use super::once::OnceParts;
use super::read::{read_of_keys, spelling};
use super::time::Now;
use super::{MOST_AT_ONCE, RecordChange, RecordStore, compact, once, supersede};
use crate::clock::BootInstant;
use crate::job::Retention;
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::bulk::BulkValues;
use crate::store::transfer::Merge;

/// The most bytes of values in one transaction. Consul takes 512 KiB in all, and sends values in base64.
const MOST_BYTES: usize = 256 << 10;

/// Changes that must be stored together.
type Unit = Vec<RecordChange>;
/// The merges that must be applied alone.
type Rest<'a> = Vec<&'a (Key, Merge)>;

/// For each of `keys`, the claim metadata of its highest build, if it has one.
pub(super) fn builds(
    store: &mut dyn RecordStore,
    keys: &[Key],
    deadline: BootInstant,
) -> StoreResult<BulkValues<Option<String>>> {
    if let Some(own) = store.own_builds() {
        return own.builds(keys, deadline);
    }
    if !store.features().ordered {
        return Ok(vec![Some(None); keys.len()]);
    }
    let names: Vec<_> = keys.iter().map(|key| spelling(store, key)).collect();
    let records = read_of_keys(store, SUPERSEDE, &names, deadline)?;
    Ok(records.iter().map(|record| supersede::highest_in(store, record).ok()).collect())
}

/// See [`Transfers::merge`](crate::store::transfer::Transfers::merge). Each request may take as long as `allowed`.
pub(super) fn merge(
    store: &mut dyn RecordStore,
    merges: &[(Key, Merge)],
    retention: Retention,
    allowed: Duration,
) -> StoreResult<()> {
    let rest = match merge_together(store, merges, retention, allowed) {
        Ok(Some(rest)) => rest,
        Err(error) if error.is_transient() => return Err(error),
        Ok(None) | Err(_) => merges.iter().collect(),
    };
    for (key, merge) in rest {
        let deadline = BootInstant::now() + allowed;
        match (merge, store.own_builds()) {
            (Merge::Once(records), _) => once::merge(store, key, records, deadline)?,
            (Merge::Build(metadata), Some(own)) => own.merge_build(key, metadata, deadline)?,
            (Merge::Build(metadata), None) => supersede::merge(store, key, metadata, deadline)?,
            (Merge::Totals(totals), _) => compact::merge(store, key, totals, retention, deadline)?,
        }
    }
    Ok(())
}

/// Stores what can be merged in bulk, and returns the other merges. Returns `None` if all must be applied alone.
fn merge_together<'a>(
    store: &mut dyn RecordStore,
    merges: &'a [(Key, Merge)],
    retention: Retention,
    allowed: Duration,
) -> StoreResult<Option<Rest<'a>>> {
    if merges.iter().all(|(key, _)| *key == merges[0].0) {
        return Ok(None);
    }
    let (units, rest) = plan(store, merges, retention, allowed)?;
    // An import may have a key twice, but a transaction cannot change a record twice.
    let mut names = HashSet::new();
    if !units.iter().flatten().all(|change| names.insert(change.name.to_string())) {
        return Ok(None);
    }
    for changes in packed(units) {
        let is_stored = store.commit(&changes, BootInstant::now() + allowed)?;
        if !is_stored {
            return Ok(None);
        }
    }
    Ok(Some(rest))
}

/// Reads what `merges` concern. Returns the changes that they make, and the merges that must be applied alone.
fn plan<'a>(
    store: &mut dyn RecordStore,
    merges: &'a [(Key, Merge)],
    retention: Retention,
    allowed: Duration,
) -> StoreResult<(Vec<Unit>, Rest<'a>)> {
    let deadline = || BootInstant::now() + allowed;
    let keys_with = |is_kind: fn(&Merge) -> bool| merges.iter().filter(move |(_, it)| is_kind(it)).map(|(key, _)| key);
    let with_ids: Vec<_> = keys_with(|merge| matches!(merge, Merge::Once(_))).cloned().collect();
    let with_totals: Vec<_> =
        keys_with(|merge| matches!(merge, Merge::Totals(_))).map(|key| spelling(store, key)).collect();
    let mut with_builds: Vec<_> =
        keys_with(|merge| matches!(merge, Merge::Build(_))).map(|key| spelling(store, key)).collect();
    if store.own_builds().is_some() {
        with_builds.clear();
    }

    let mut parts = OnceParts::of_all(store, &with_ids, deadline())?.into_iter();
    let mut builds = read_of_keys(store, SUPERSEDE, &with_builds, deadline())?.into_iter();
    let mut logs = stored_logs(store, &with_totals, deadline())?.into_iter();
    let now = Now::of(store, deadline())?;

    let mut units = Vec::new();
    let mut rest = Vec::new();
    for one @ (key, merge) in merges {
        match merge {
            Merge::Once(records) => {
                let changes = parts.next().into_iter().flat_map(|parts| parts.merged(store, key, records, now));
                units.extend(changes.map(|change| vec![change]));
            }
            Merge::Build(metadata) => match builds.next() {
                Some(stored) => units.push(Vec::from_iter(supersede::merged(store, stored, metadata, now)?)),
                None => rest.push(one),
            },
            Merge::Totals(totals) => match logs.next().flatten().filter(|log| log.items.len() <= compact::MOST_ITEMS) {
                Some(log) => {
                    let name = spelling(store, key);
                    units.push(compact::merged(
                        store,
                        &name,
                        log,
                        (totals, retention),
                        RoundSize::FULL,
                        now,
                        deadline(),
                    )?);
                }
                None => rest.push(one),
            },
        }
    }
    Ok((units, rest))
}

/// Joins `units` into as few transactions as the stores' limits allow.
fn packed(units: Vec<Unit>) -> Vec<Unit> {
    let bytes = |unit: &Unit| unit.iter().flat_map(|change| &change.value).map(Vec::len).sum::<usize>();
    let mut all = Vec::<Unit>::new();
    for unit in units.into_iter().filter(|unit| !unit.is_empty()) {
        match all.last_mut() {
            Some(last) if last.len() + unit.len() <= MOST_AT_ONCE && bytes(last) + bytes(&unit) <= MOST_BYTES => {
                last.extend(unit);
            }
            _ => all.push(unit),
        }
    }
    all
}
