//! Deletes expired records of any key. Server-side leases cannot: etcd restarts them at each election, and the other
//! stores have none that last long enough.
//!
//! Each sweep resumes where the last sweep stopped, so it takes no longer in a store with many records.
//! Together with compaction it usually takes milliseconds, and 5 seconds at most.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::iter;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::envelope::{self, Content};
use super::name::{self, LOG, OLD_LOG, ONCE, SUPERSEDE};
use super::time::Now;
use super::{MOST_AT_ONCE, RecordChange, RecordName, RecordStore, compact, old_log};
use crate::clock::BootInstant;
use crate::store::StoreErrorKind::Config;
use crate::store::{StoreError, StoreResult};

/// How long deleting expired records may delay a run's exit. `LAST_REQUEST` of that is reserved for
/// saving the progress.
const TIMEOUT: Duration = Duration::from_secs(3);
const LAST_REQUEST: Duration = Duration::from_millis(500);
/// A sweep moves on to the next folder once it has found nothing to delete for this long.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// The free memory without which expired records are not deleted: enough to list 100,000 names, or read a batch of the
/// largest records.
const MEMORY: usize = 64 << 20;

/// Where the search for expired records resumes: for each folder, the last name that was visited.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Progress(BTreeMap<String, String>);

impl Content for Progress {
    const VERSION: u32 = 2;
}

/// Deletes expired records until the time runs out.
/// `random` picks the first folder, since one folder may use all the time.
pub(super) fn sweep(store: &mut dyn RecordStore, random: usize) -> StoreResult<()> {
    envelope::check_memory(MEMORY)?;
    let deadline = BootInstant::now() + TIMEOUT;
    let name = RecordName::state("sweep");
    let record = store.read_record(&name, deadline)?;
    let before: Progress = envelope::decode(&record.value).unwrap_or_default();
    let now = Now::of(store, deadline)?;
    let mut sweep = Sweep { store, now, deadline: deadline.before(LAST_REQUEST), progress: before.clone() };
    let mut folders = [LOG, OLD_LOG, ONCE, SUPERSEDE];
    folders.rotate_left(random % 4);
    let swept = folders.into_iter().try_for_each(|folder| sweep.folder(folder));
    if sweep.progress != before {
        let change = RecordChange::put(name, record.version, envelope::encode(&sweep.progress, None));
        sweep.store.commit(&[change], deadline)?;
    }
    swept
}

struct Sweep<'a> {
    store: &'a mut dyn RecordStore,
    now: Now,
    deadline: BootInstant,
    progress: Progress,
}

impl Sweep<'_> {
    fn folder(&mut self, folder: &str) -> StoreResult<()> {
        let leaf = self.progress.0.get(folder).cloned().unwrap_or_default();
        let after = RecordName { folder: folder.into(), leaf };
        let (leaves, has_more) = self.store.list_after(&after, self.deadline)?;
        // Sort only the names that are visited: sorting a very large folder could use up the time.
        let mut leaves: BinaryHeap<_> = leaves.into_iter().map(Reverse).collect();
        let at_once = if folder == LOG { 1 } else { MOST_AT_ONCE };
        let mut stop_at = BootInstant::now() + IDLE_TIMEOUT;
        while !leaves.is_empty() {
            let chunk: Vec<_> = iter::from_fn(|| Some(leaves.pop()?.0)).take(at_once).collect();
            if BootInstant::now() >= stop_at.min(self.deadline) {
                return Ok(());
            }
            // Advance the progress first, so that records which make a request fail do not stop every sweep.
            self.progress.0.extend(chunk.last().map(|leaf| (folder.into(), leaf.clone())));
            let names: Vec<_> = chunk.iter().map(|leaf| after.sibling(leaf.clone())).collect();
            let has_deleted = if folder == LOG { self.log(&chunk[0])? } else { self.records(names)? };
            if has_deleted {
                stop_at = BootInstant::now() + IDLE_TIMEOUT;
            }
        }
        if !has_more {
            self.progress.0.remove(folder);
        }
        Ok(())
    }

    fn log(&mut self, leaf: &str) -> StoreResult<bool> {
        let Some(key) = name::key_of(leaf) else { return Ok(false) };
        match compact::sweep(self.store, &key, self.now, self.deadline) {
            // Skip a log that cannot be decoded.
            Err(StoreError { kind: Config, .. }) => Ok(false),
            swept => swept,
        }
    }

    fn records(&mut self, mut names: Vec<RecordName>) -> StoreResult<bool> {
        names.retain(|name| !name.leaf.ends_with('/'));
        let records = self.store.read_records(&names, self.deadline)?.unwrap_or_default();
        let mut deletions = Vec::new();
        for (name, record) in names.into_iter().zip(records) {
            let has_expired = envelope::expires_ms(&record.value).is_some_and(|at| at <= self.now.earliest_ms);
            if has_expired && !old_log::is_continued(self.store, &name, self.deadline)? {
                deletions.push(RecordChange::delete(name, record.version));
            }
            // Stop early on a slow link, to leave time to commit the deletions found so far.
            if self.deadline.left() < LAST_REQUEST {
                break;
            }
        }
        Ok(!deletions.is_empty() && self.store.commit_in_batches(&deletions, self.deadline)?)
    }
}
