//! Compacts a log: folds its appended items into a new head, and applies the retention limits.
//!
//! Each round is one transaction of at most 45 items, and takes under 2 MiB, so that a run under a tight `ulimit -v`
//! can work off any backlog. If the server refuses a transaction as too large, the rounds are halved until they fit.

use super::history::StoredLog;
use super::log::{Head, Part};
use super::name::HEAD;
use super::old_log::{self, OldLog};
use super::read::{read, read_all, spelling};
use super::time::{self, Now};
use super::{ABSENT, MOST_AT_ONCE, RecordChange, RecordName, RecordStore, envelope};
use crate::clock::BootInstant;
use crate::job::{Retention, Totals};
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, ProcessLimit};
use crate::store::{StoreError, StoreResult};

/// How many records must have been appended to a log before compacting it is worth the write.
const LEAST_ITEMS: usize = 16;
/// The most appended log records that one transaction compacts. The rest of the transaction is reserved for writing the
/// log's summary record, and for writing and deleting batches of older entries.
pub(super) const MOST_ITEMS: usize = MOST_AT_ONCE - 1 - 2 * (MOST_WRITTEN + MOST_DELETED);
const MOST_WRITTEN: usize = 4;
const MOST_DELETED: usize = 5;

/// The size of a round, as the number by which the limits above are divided.
#[derive(Clone, Copy)]
pub(super) struct RoundSize(usize);

impl RoundSize {
    pub(super) const FULL: Self = Self(1);

    fn of(self, limit: usize) -> usize {
        (limit / self.0).max(1)
    }

    /// Calls `work` with rounds of the full size, and then of half the last size while the server refuses them.
    fn fit(mut work: impl FnMut(Self) -> StoreResult<()>) -> StoreResult<()> {
        let mut size = Self::FULL;
        loop {
            match work(size) {
                Err(error) if error.is_too_large() && size.of(MOST_ITEMS) > 1 => size.0 *= 2,
                done => return done,
            }
        }
    }
}

/// Compacts the log of `key` if enough records have been appended to it.
pub(super) fn compact(store: &mut dyn RecordStore, key: &Key, deadline: BootInstant) -> StoreResult<()> {
    RoundSize::fit(|size| compact_in_rounds(store, key, size, deadline))
}

fn compact_in_rounds(
    store: &mut dyn RecordStore,
    key: &Key,
    size: RoundSize,
    deadline: BootInstant,
) -> StoreResult<()> {
    let name = &spelling(store, key);
    let least = size.of(LEAST_ITEMS);
    let mut log = StoredLog::read(store, name, size.of(MOST_ITEMS), deadline)?;
    if log.items.len() < least {
        return Ok(());
    }
    let now = Now::of(store, deadline)?;
    let old = match OldLog::read(store, name, deadline) {
        // Ignore an unreadable version 1 log: it matters only for a claim that appears in both logs.
        Err(StoreError { kind: Config | ProcessLimit, .. }) => OldLog::default(),
        old => old?,
    };
    log = log.continuing(old);
    while log.items.len() >= least {
        let mut changes = log.count();
        if log.unread == 0 && log.head.has_open_runs() {
            log.head.settle(&store.inspect(key, deadline)?.holders, time::now_ms(store));
        }
        changes.extend(move_parts(store, name, &mut log.head, size, now, deadline)?);
        changes.push(RecordChange::put(RecordName::in_log(name, HEAD), log.version, envelope::encode(&log.head, None)));
        let is_stored = store.commit(&changes, deadline)?;
        // Stop after a conflict: the run that won continues the compaction.
        if !is_stored || log.unread < least {
            break;
        }
        log = StoredLog::read(store, name, size.of(MOST_ITEMS), deadline)?.continuing(log.old);
    }
    Ok(())
}

/// Merges the imported `totals` into the log of `key`.
/// Compacts the whole log first, since an older run that was counted afterwards would set them back.
pub(super) fn merge(
    store: &mut dyn RecordStore,
    key: &Key,
    totals: &Totals,
    retention: Retention,
    deadline: BootInstant,
) -> StoreResult<()> {
    let name = &spelling(store, key);
    RoundSize::fit(|size| {
        loop {
            let log = StoredLog::read_both(store, name, size.of(MOST_ITEMS), deadline)?;
            let is_whole = log.unread == 0;
            let now = Now::of(store, deadline)?;
            let changes = merged(store, name, log, (totals, retention), size, now, deadline)?;
            let is_stored = changes.is_empty() || store.commit(&changes, deadline)?;
            if is_stored && is_whole {
                return Ok(());
            }
        }
    })
}

/// Returns the changes that compact `log`. If all of it has been read, they also merge the imported `totals`, and there
/// are none if those add nothing.
pub(super) fn merged(
    store: &mut dyn RecordStore,
    name: &str,
    mut log: StoredLog,
    (totals, retention): (&Totals, Retention),
    size: RoundSize,
    now: Now,
    deadline: BootInstant,
) -> StoreResult<Vec<RecordChange>> {
    let mut changes = log.count();
    if log.unread == 0 {
        let has_changed = log.head.merge(totals, retention.into(), time::now_ms(store));
        if !has_changed {
            return Ok(Vec::new());
        }
    }
    changes.extend(move_parts(store, name, &mut log.head, size, now, deadline)?);
    changes.push(RecordChange::put(RecordName::in_log(name, HEAD), log.version, envelope::encode(&log.head, None)));
    Ok(changes)
}

/// Returns the changes that delete batches of log entries beyond the retention limits, and write newly filled batches.
fn move_parts(
    store: &mut dyn RecordStore,
    key: &str,
    head: &mut Head,
    size: RoundSize,
    now: Now,
    deadline: BootInstant,
) -> StoreResult<Vec<RecordChange>> {
    let oldest_ms = head.expire(now.earliest_ms);
    let mut changes = Vec::new();
    for (at, (stream, most)) in head.streams.iter_mut().zip(head.bounds.of_streams()).enumerate() {
        for _ in 0..size.of(MOST_DELETED) {
            let Some(name) = stream.oldest_leaf(at).map(|leaf| RecordName::in_parts(key, &leaf)) else { break };
            let (record, part): (_, Part) = read(store, &name, deadline)?;
            let is_dropped = stream.drop_oldest(&part, most, oldest_ms);
            if !is_dropped {
                break;
            }
            changes.extend((record.version != ABSENT).then(|| RecordChange::delete(name, record.version)));
        }
        for (leaf, part) in std::iter::from_fn(|| stream.seal(at, most)).take(size.of(MOST_WRITTEN)) {
            let name = RecordName::in_parts(key, &leaf);
            // This batch of entries may already exist if the log's summary record was deleted by
            // hand, so read its version.
            let version = store.read_record(&name, deadline)?.version;
            changes.push(RecordChange::put(name, version, envelope::encode(&part, None)));
        }
    }
    Ok(changes)
}

/// Deletes the log of `key` if it has expired, and returns whether it did. Otherwise compacts it.
pub(super) fn sweep(store: &mut dyn RecordStore, key: &Key, now: Now, deadline: BootInstant) -> StoreResult<bool> {
    let name = &spelling(store, key);
    let mut log = StoredLog::read(store, name, MOST_ITEMS, deadline)?;
    if log.items.len() >= LEAST_ITEMS {
        return compact(store, key, deadline).map(|()| false);
    }
    let items = log.count();
    if log.head.expires_ms() > now.earliest_ms {
        return Ok(false);
    }
    // Delete the oldest records first.
    let Some(mut deletions) = old_log::deletions(store, name, now, deadline)? else { return Ok(false) };
    if log.version != ABSENT {
        let parts = read_all(store, &RecordName::in_parts(name, ""), |_| true, deadline)?;
        let parts: Vec<_> = parts.into_iter().map(|(name, part)| RecordChange::delete(name, part.version)).collect();
        store.commit_in_batches(&parts, deadline)?;
        deletions.push(RecordChange::delete(RecordName::in_log(name, HEAD), log.version));
    }
    deletions.extend(items);
    Ok(!deletions.is_empty() && store.commit_in_batches(&deletions, deadline)?)
}
