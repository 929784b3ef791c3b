//! Reads records, and decodes them. One that cannot be decoded is an error, so that it is never overwritten.

use super::envelope::{self, Content};
use super::{ABSENT, MOST_AT_ONCE, Record, RecordName, RecordStore};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreResult;

/// The bytes of memory that a record of a log usually takes on its way, with as much to spare.
const PER_RECORD: usize = 8 << 10;

/// The text under which the records of `key` are kept, whichever of its spellings it is.
pub(super) fn spelling(store: &impl RecordStore, key: &Key) -> String {
    store.canonical(key).as_ref().unwrap_or(key).to_string()
}

/// A record and its content, which is the default if it is absent.
pub(super) fn read<T: Content + Default>(
    store: &mut impl RecordStore,
    name: &RecordName,
    deadline: BootInstant,
) -> StoreResult<(Record, T)> {
    let record = store.read_record(name, deadline)?;
    let content = content(store, name, &record)?;
    Ok((record, content))
}

pub(super) fn content<T: Content + Default>(
    store: &impl RecordStore,
    name: &RecordName,
    record: &Record,
) -> StoreResult<T> {
    let content = if record.version == ABSENT { Ok(T::default()) } else { envelope::decode(&record.value) };
    content.map_err(|why| why.error(&store.name(), &store.record_path(name)))
}

/// The `wanted` records among those that begin like `start`, in the order of their names. Starts over if one is deleted
/// meanwhile.
pub(super) fn read_all(
    store: &mut impl RecordStore,
    start: &RecordName,
    wanted: impl Fn(&str) -> bool,
    deadline: BootInstant,
) -> StoreResult<Vec<(RecordName, Record)>> {
    'listing: loop {
        let leaves = store.list_records(start, deadline)?.into_iter().filter(|leaf| wanted(leaf));
        let names: Vec<_> = leaves.map(|leaf| start.sibling(leaf)).collect();
        envelope::check_memory(envelope::WORKING_MEMORY + names.len() * PER_RECORD)?;
        let mut records = Vec::new();
        for chunk in names.chunks(MOST_AT_ONCE) {
            let Some(read) = store.read_records(chunk, deadline)? else { continue 'listing };
            records.extend(read);
        }
        return Ok(names.into_iter().zip(records).collect());
    }
}
