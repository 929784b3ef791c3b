//! The records of `--once`. A key's IDs are spread over [`PARTS`] records by hash, so that each write stays small.

use std::collections::BTreeMap;
use std::slice;

use super::envelope::{self, Content};
use super::read::{content, read, spelling};
use super::time::{self, Now};
use super::{Record, RecordChange, RecordName, RecordStore};
use crate::clock::BootInstant;
use crate::job::once::{self, KEPT_FOR, KEPT_RECORDS, OnceRecord};
use crate::key::Key;
use crate::store::{StoreResult, policy};

const PARTS: usize = 16;
/// How many `--once` IDs are kept (125) in each of the records over which a key's IDs are spread by hash.
/// That is twice the average share, or eight standard deviations above it.
const KEPT_IN_PART: usize = 2 * KEPT_RECORDS / PARTS;
/// How many records of `--once` IDs one request writes, limited by Consul's transaction size.
const WRITTEN_TOGETHER: usize = 4;

impl Content for Vec<OnceRecord> {
    const VERSION: u32 = 1;
}

fn part_of(id: &str) -> u64 {
    // IDs differ in their last bytes, which only a further multiplication carries into the top bits.
    policy::fnv1a(id.bytes().map(u64::from)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - PARTS.ilog2())
}

fn name_of(store: &dyn RecordStore, key: &Key, id: &str) -> RecordName {
    let start = RecordName::once(&spelling(store, key));
    start.sibling(format!("{}{:x}", start.leaf, part_of(id)))
}

pub(super) fn find(
    store: &mut dyn RecordStore,
    key: &Key,
    id: &str,
    deadline: BootInstant,
) -> StoreResult<Option<OnceRecord>> {
    envelope::check_memory(envelope::WORKING_MEMORY)?;
    store.confirm(deadline)?;
    peek(store, key, id, deadline)
}

/// Like [`find`], without the confirmation, which may take a write.
pub(super) fn peek(
    store: &mut dyn RecordStore,
    key: &Key,
    id: &str,
    deadline: BootInstant,
) -> StoreResult<Option<OnceRecord>> {
    let name = name_of(store, key, id);
    let (_, records): (_, Vec<OnceRecord>) = read(store, &name, deadline)?;
    Ok(records.into_iter().find(|record| record.id == id))
}

/// Stores `offer` unless the ID's stored record takes precedence, and returns the record that stands.
/// See [`Records::offer_once`](crate::store::Records::offer_once).
pub(super) fn offer(
    store: &mut dyn RecordStore,
    key: &Key,
    offer: &OnceRecord,
    deadline: BootInstant,
) -> StoreResult<OnceRecord> {
    let name = name_of(store, key, &offer.id);
    envelope::check_memory(envelope::WORKING_MEMORY)?;
    loop {
        let (part, mut records): (_, Vec<OnceRecord>) = read(store, &name, deadline)?;
        if let Some(stored) = records.iter().find(|stored| stored.id == offer.id && !offer.replaces(stored)) {
            return store.confirm(deadline).map(|()| stored.clone());
        }
        let now = Now::of(store, deadline)?;
        let record = offer.dated(time::now_ms(store));
        records.retain(|other| other.id != record.id);
        records.push(record.clone());
        once::keep_latest(&mut records, KEPT_IN_PART, now.earliest_ms);
        let value = envelope::encode(&records, now.expiry(KEPT_FOR, &part.value));
        let is_stored = store.commit(&[RecordChange::put(name.clone(), part.version, value)], deadline)?;
        if is_stored {
            return Ok(record);
        }
    }
}

/// The records over which a key's `--once` IDs are spread, by the last component of their names.
pub(super) struct OnceParts(BTreeMap<String, (Record, Vec<OnceRecord>)>);

impl OnceParts {
    /// Reads the parts of each of `keys`.
    pub(super) fn of_all(store: &mut dyn RecordStore, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Self>> {
        let starts: Vec<_> = keys.iter().map(|key| RecordName::once(&spelling(store, key))).collect();
        let ends: Vec<_> = (0..PARTS).map(|part| format!("{part:x}")).collect();
        let found = if keys.is_empty() { Vec::new() } else { store.read_named(&starts, &ends, deadline)? };
        let mut all = Vec::new();
        for (start, found) in starts.iter().zip(found) {
            let mut found = found.map(BTreeMap::from_iter);
            let mut parts = BTreeMap::new();
            for name in ends.iter().map(|end| start.sibling(format!("{}{end}", start.leaf))) {
                let record = match &mut found {
                    Some(found) => found.remove(&name.leaf).unwrap_or_default(),
                    None => store.read_record(&name, deadline)?,
                };
                let records = content(store, &name, &record)?;
                parts.insert(name.leaf, (record, records));
            }
            all.push(Self(parts));
        }
        Ok(all)
    }

    pub(super) fn of(store: &mut dyn RecordStore, key: &Key, deadline: BootInstant) -> StoreResult<Self> {
        Ok(Self::of_all(store, slice::from_ref(key), deadline)?.remove(0))
    }

    pub(super) fn into_records(self) -> Vec<OnceRecord> {
        self.0.into_values().flat_map(|(_, records)| records).collect()
    }

    /// Returns the changes that merge `imported` into these parts of `key`. Each may be stored without the others.
    pub(super) fn merged(
        mut self,
        store: &dyn RecordStore,
        key: &Key,
        imported: &[OnceRecord],
        now: Now,
    ) -> Vec<RecordChange> {
        let stored: Vec<_> = self.0.values().flat_map(|(_, records)| records).cloned().collect();
        let mut by_part = BTreeMap::<_, Vec<_>>::new();
        for record in once::merge::merged(&stored, imported) {
            by_part.entry(part_of(&record.id)).or_default().push(record);
        }
        let mut changes = Vec::new();
        for mut records in by_part.into_values() {
            let name = name_of(store, key, &records[0].id);
            let (part, before) = self.0.remove(&name.leaf).unwrap_or_default();
            once::keep_latest(&mut records, KEPT_IN_PART, now.earliest_ms);
            if records != before {
                let value = envelope::encode(&records, now.expiry(KEPT_FOR, &part.value));
                changes.push(RecordChange::put(name, part.version, value));
            }
        }
        changes
    }
}

/// Imports the `--once` records of one key.
pub(super) fn merge(
    store: &mut dyn RecordStore,
    key: &Key,
    imported: &[OnceRecord],
    deadline: BootInstant,
) -> StoreResult<()> {
    'reading: loop {
        let parts = OnceParts::of(store, key, deadline)?;
        let now = Now::of(store, deadline)?;
        for changes in parts.merged(store, key, imported, now).chunks(WRITTEN_TOGETHER) {
            let is_stored = store.commit_in_batches(changes, deadline)?;
            if !is_stored {
                continue 'reading;
            }
        }
        return Ok(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::schedule::period::Period;

    fn id_at(period: &Period, secs: u64) -> String {
        period.at(jiff::Timestamp::from_second(secs.cast_signed()).unwrap(), &jiff::tz::TimeZone::UTC).unwrap().id
    }

    #[test]
    fn no_part_overflows_with_the_usual_kinds_of_id() {
        let kinds: [fn(u64) -> String; 4] = [
            |at| at.to_string(),
            |at| format!("v1.{at}.0"),
            |at| id_at(&Period::Day, at * 86_400),
            |at| id_at(&Period::Fixed(60), at * 60),
        ];
        for id in kinds {
            for first in (0..20_000).step_by(500) {
                let mut counts = [0; PARTS];
                for at in (first..).take(KEPT_RECORDS) {
                    counts[usize::try_from(part_of(&id(at))).unwrap()] += 1;
                }
                assert!(counts.iter().all(|count| *count <= KEPT_IN_PART), "{}: {counts:?}", id(first));
            }
        }
    }

    #[test]
    fn an_id_stays_in_the_part_that_it_was_stored_in() {
        assert_eq!(["a", "2026-03-01"].map(part_of), [6, 5]);
    }
}
