//! Gives imported keys the spelling under which their jobs look for them. No I/O.
//!
//! On ZooKeeper and Consul, `/a/b` is another spelling of `a/b`. Elsewhere they are two keys. A record of `--once` has a
//! digest of its job's keys, which must change with them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;

use super::file::Exported;
use crate::job::once::OnceRecord;
use crate::job::once::job::{JobNote, StoredId, keys_digest};
use crate::key::Key;

const UNKNOWN_SPELLING: &str = "the old store ignores a leading slash, but the new store does not; make sure that each \
    job writes the key exactly as shown, or it repeats its work";
const MISSING_KEYS: &str = "the new store spells it differently, so a job that locks it with other keys would repeat its \
    work; import all keys of that job together";

/// An imported key as the new store spells it, such as `a/b` for `/a/b`, with its records and any warning for the user.
pub(super) struct Respelled {
    pub(super) key: Key,
    pub(super) exported: Exported,
    pub(super) remark: Option<&'static str>,
    is_changed: bool,
}

/// Converts imported keys to the new store's spelling. Buffers the keys of multi-key jobs until the input ends.
#[derive(Default)]
pub(super) struct Respeller {
    held_back: Vec<Respelled>,
    /// For each multi-key job, by the hash of its keys, a map from their names in the export to those in the new store.
    key_sets: HashMap<String, BTreeMap<Key, Key>>,
}

impl Respeller {
    /// Converts a key to the new store's spelling, such as `a/b` for `/a/b`. Returns `None` if the key is buffered
    /// until `finish`. `canonical` gives that spelling, if the store has a canonical form.
    pub(super) fn add(
        &mut self,
        old_key: Key,
        mut exported: Exported,
        source_merges: bool,
        canonical: impl Fn(&Key) -> Option<Key>,
    ) -> Option<Respelled> {
        let target_merges = canonical(&old_key).is_some();
        if !source_merges && !target_merges {
            return Some(Respelled { key: old_key, exported, remark: None, is_changed: false });
        }
        let spellings = if source_merges { spellings_in(&exported) } else { vec![old_key.clone()] };
        let written = spellings.last().unwrap_or(&old_key);
        let is_certain = !spellings.is_empty() && spellings.iter().all(|spelling| spelling == written);
        let key = canonical(written).unwrap_or_else(|| written.clone());
        let mut has_other_keys = false;
        for record in &mut exported.work.once {
            let Some(job) = &mut record.job else { continue };
            if source_merges != target_merges {
                job.spelling = target_merges.then(|| written.to_string());
            }
            if job.key_count > 1 {
                has_other_keys = true;
                self.key_sets.entry(job.keys.clone()).or_default().insert(old_key.clone(), key.clone());
            } else {
                set_keys(record, &BTreeSet::from([&key]));
            }
        }
        let remark = (!is_certain && !target_merges).then_some(UNKNOWN_SPELLING);
        let respelled = Respelled { is_changed: key != old_key, key, exported, remark };
        if !has_other_keys {
            return Some(respelled);
        }
        self.held_back.push(respelled);
        None
    }

    /// Returns the buffered keys of multi-key jobs, after updating the hash of the job's keys in each `--once` record.
    pub(super) fn finish(&mut self) -> Vec<Respelled> {
        let mut all = mem::take(&mut self.held_back);
        for Respelled { exported, remark, is_changed, .. } in &mut all {
            for record in &mut exported.work.once {
                let Some(JobNote { keys, key_count: count @ 2.., .. }) = &record.job else { continue };
                match self.key_sets.get(keys).filter(|set| set.len() == *count) {
                    Some(set) => set_keys(record, &set.values().collect()),
                    None if *is_changed => *remark = Some(MISSING_KEYS),
                    None => {}
                }
            }
        }
        all
    }
}

/// Returns how jobs spelled the key, such as `/a/b` for `a/b`, according to its `--once` records, oldest first.
fn spellings_in(exported: &Exported) -> Vec<Key> {
    exported.work.once.iter().filter_map(|record| Key::parse(record.job.as_ref()?.spelling.as_ref()?).ok()).collect()
}

/// Rewrites a `--once` record for a job that locks `keys`: their count, and their hash, which its ID may also contain.
fn set_keys(record: &mut OnceRecord, keys: &BTreeSet<&Key>) {
    let Some(job) = &mut record.job else { return };
    job.keys = keys_digest(keys.iter().copied());
    job.key_count = keys.len();
    let id = StoredId::parse(&record.id);
    record.id = StoredId { keys: id.keys.and(Some(&job.keys)), ..id }.to_string();
}
