//! Reads and decodes records. An undecodable record is an error, so that it is never overwritten.

use std::collections::{BTreeSet, HashMap};

use super::envelope::{self, Content};
use super::name::HEAD;
use super::{ABSENT, MOST_AT_ONCE, Record, RecordName, RecordStore};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;
use crate::text::common_prefix;

/// Twice the memory, in bytes, that reading and decoding one log record usually takes.
pub(super) const PER_RECORD: usize = 8 << 10;

/// Returns the canonical spelling of `key`, under which its records are stored.
pub(super) fn spelling(store: &dyn RecordStore, key: &Key) -> String {
    store.canonical(key).as_ref().unwrap_or(key).to_string()
}

/// Reads a record and decodes its content. A missing record has the default content.
pub(super) fn read<T: Content + Default>(
    store: &mut dyn RecordStore,
    name: &RecordName,
    deadline: BootInstant,
) -> StoreResult<(Record, T)> {
    let record = store.read_record(name, deadline)?;
    let content = content(store, name, &record)?;
    Ok((record, content))
}

pub(super) fn content<T: Content + Default>(
    store: &dyn RecordStore,
    name: &RecordName,
    record: &Record,
) -> StoreResult<T> {
    let content = if record.version == ABSENT { Ok(T::default()) } else { envelope::decode(&record.value) };
    content.map_err(|why| why.error(&store.name(), &store.record_path(name)))
}

/// Reads the record in `folder` of each key that is spelled as in `keys`, with one listing. Suits a folder in which few
/// keys have a record.
pub(super) fn read_of_keys(
    store: &mut dyn RecordStore,
    folder: &str,
    keys: &[String],
    deadline: BootInstant,
) -> StoreResult<Vec<(RecordName, Record)>> {
    let names: Vec<_> = keys.iter().map(|key| RecordName::of_key(folder, key)).collect();
    let leaves: BTreeSet<_> = names.iter().map(|name| name.leaf.clone()).collect();
    let Some(leaf) = common_start(&leaves) else { return Ok(Vec::new()) };
    let start = RecordName { folder: folder.into(), leaf };
    let found = read_all(store, &start, |leaf| leaves.contains(leaf), deadline)?;
    let found: HashMap<_, _> = found.into_iter().map(|(name, record)| (name.leaf, record)).collect();
    let with_record = |name: RecordName| {
        let record = found.get(&name.leaf).cloned().unwrap_or_default();
        (name, record)
    };
    Ok(names.into_iter().map(with_record).collect())
}

/// Returns the longest common prefix of `leaves`, or `None` if the set is empty.
pub(super) fn common_start(leaves: &BTreeSet<String>) -> Option<String> {
    Some(common_prefix(leaves.first()?, leaves.last()?).into())
}

/// Sorts a log's records: its compacted summary first, and then the others from oldest to newest.
pub(super) fn sort_by_age(records: &mut [(RecordName, Record)]) {
    records.sort_by_key(|(name, record)| (name.leaf != HEAD, record.created));
}

/// Reads all records with the prefix `start` whose name's last component is `wanted`.
pub(super) fn read_all(
    store: &mut dyn RecordStore,
    start: &RecordName,
    wanted: impl Fn(&str) -> bool,
    deadline: BootInstant,
) -> StoreResult<Vec<(RecordName, Record)>> {
    Ok(read_oldest(store, start, wanted, usize::MAX, deadline)?.0)
}

/// Reads the `most` oldest `wanted` records with the prefix `start`, plus any log summary, and counts those left out.
/// A listing shows no ages, so all records are read, in batches. Starts over if a record is deleted meanwhile.
pub(super) fn read_oldest(
    store: &mut dyn RecordStore,
    start: &RecordName,
    wanted: impl Fn(&str) -> bool,
    most: usize,
    deadline: BootInstant,
) -> StoreResult<(Vec<(RecordName, Record)>, usize)> {
    'listing: loop {
        let mut leaves = store.list_records(start, deadline)?;
        leaves.retain(|leaf| wanted(leaf));
        let kept = most.saturating_add(leaves.iter().any(|leaf| leaf == HEAD).into());
        let at_once = leaves.len().min(kept.saturating_add(MOST_AT_ONCE));
        envelope::check_memory(envelope::WORKING_MEMORY + at_once * PER_RECORD)?;
        let mut records = Vec::new();
        for chunk in leaves.chunks(MOST_AT_ONCE) {
            let names: Vec<_> = chunk.iter().map(|leaf| start.sibling(leaf.clone())).collect();
            let Some(read) = store.read_records(&names, deadline)? else { continue 'listing };
            records.extend(names.into_iter().zip(read));
            sort_by_age(&mut records);
            records.truncate(kept);
        }
        let left_out = leaves.len() - records.len();
        return Ok((records, left_out));
    }
}
