//! Finds multi-key jobs whose keys are only partly exported. After an import, they would repeat finished work. No I/O.

use std::collections::{BTreeSet, HashMap};

use crate::job::once::OnceRecord;
use crate::key::Key;

/// The exported keys of each multi-key job, indexed by the digest and the size of the job's full key set.
#[derive(Default)]
pub(super) struct KeySets(HashMap<(String, usize), BTreeSet<Key>>);

impl KeySets {
    pub(super) fn add(&mut self, key: &Key, records: &[OnceRecord]) {
        for job in records.iter().filter_map(|record| record.job.as_ref()).filter(|job| job.key_count > 1) {
            self.0.entry((job.keys.clone(), job.key_count)).or_default().insert(key.clone());
        }
    }

    /// Returns the exported keys of the jobs that also have keys missing from the export.
    pub(super) fn incomplete(&self) -> BTreeSet<&Key> {
        self.0.iter().filter(|((_, count), keys)| keys.len() < *count).flat_map(|(_, keys)| keys).collect()
    }
}
