//! A log of version 1: one record, which release 0.2.0 rewrote with each run. Later releases only read it.
//!
//! A claim may have begun in that log and ended in the present one, or the reverse. [`OldLog::hand_over`] settles that
//! when the logs are read, so that folding the present log needs no knowledge of the old one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::envelope::{self, Content};
use super::log::{Head, Item, OpenRun};
use super::name::{self, OLD_LOG};
use super::read::{content, read, read_of_keys};
use super::time::Now;
use super::{RecordChange, RecordName, RecordStore};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::job::{History, LogEntry, LogEvent, LossDating, RunResult, Totals};
use crate::store::StoreResult;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct OldLog {
    /// The maximum age of entries, as configured by the last writer.
    age_ms: u64,
    totals: Totals,
    open: BTreeMap<ClaimId, OpenRun>,
    entries: Vec<LogEntry>,
}

impl Content for OldLog {
    const VERSION: u32 = 1;
}

impl OldLog {
    /// Reads the old log of the key that is spelled as `key`. Nearly every key has an empty one.
    pub(super) fn read(store: &mut dyn RecordStore, key: &str, deadline: BootInstant) -> StoreResult<Self> {
        Ok(read(store, &RecordName::of_key(OLD_LOG, key), deadline)?.1)
    }

    /// Like [`Self::read`] for many keys.
    pub(super) fn read_all(
        store: &mut dyn RecordStore,
        keys: &[String],
        deadline: BootInstant,
    ) -> StoreResult<Vec<Self>> {
        let records = read_of_keys(store, OLD_LOG, keys, deadline)?;
        records.iter().map(|(name, record)| content(store, name, record)).collect()
    }

    /// Completes the present log, a `head` and the `items` yet to be folded, for the claims that both logs have.
    pub(super) fn hand_over<'a>(&self, head: &mut Head, items: impl Iterator<Item = &'a mut Item>) {
        for (id, run) in &mut head.open {
            run.known_result = self.result_of(*id);
            // The present log has granted the claim again, and so will count it.
            if self.open_run(*id, run.grant.at_ms).is_some() {
                head.taken_over.insert(*id);
            }
        }

        for item in items {
            if let Some(run) = &mut item.grant
                && let Some(id) = run.grant.id
            {
                run.known_result = self.result_of(id);
                if self.open_run(id, run.grant.at_ms).is_some() {
                    head.taken_over.insert(id);
                }
            }

            // 0.2.0 has made the claim, and a later release has ended it.
            if let Some(id) = item.ended_claim()
                && !head.taken_over.contains(&id)
                && let Some(run) = self.open_run(id, item.at_ms())
            {
                head.taken_over.insert(id);
                head.open.entry(id).or_insert(run);
            }
        }
    }

    /// Returns the run `id` if it was open at `at_ms`, even if it was logged as lost later.
    /// Release 0.2.0 did not see a run's end in the present log, and so logged a loss at its next grant.
    fn open_run(&self, id: ClaimId, at_ms: u64) -> Option<OpenRun> {
        if let Some(run) = self.open.get(&id) {
            return Some(run.clone());
        }
        let own = || self.entries.iter().filter(|entry| entry.id == Some(id));
        let loss = own().find(|entry| entry.event == LogEvent::Lost && entry.at_ms >= at_ms)?;
        Some(OpenRun::new(own().next()?.clone(), loss.at_ms))
    }

    /// Returns the result of a claim that began in the present log, if release 0.2.0 has logged its end in this log.
    fn result_of(&self, id: ClaimId) -> Option<RunResult> {
        if self.entries.iter().any(|entry| entry.id == Some(id) && entry.event == LogEvent::Revoked) {
            return Some(RunResult::ForceReleased);
        }
        self.totals.has_finished(id).then_some(RunResult::Released)
    }

    /// Returns the runs that began in this log, and have ended neither here nor in the present log with this `head`.
    pub(super) fn open_runs<'a>(&'a self, head: &'a Head) -> impl Iterator<Item = ClaimId> {
        self.open.keys().copied().filter(|id| !head.taken_over.contains(id))
    }

    /// Adds this log to `history`, that of the present log with this `head`. The runs in `missing` no longer hold the
    /// key, and count as lost unless their end is logged.
    pub(super) fn add_to(mut self, history: History, head: &Head, missing: &[ClaimId]) -> History {
        let now_ms = history.now_ms;
        self.retract_losses(&head.taken_over);
        self.close(missing.iter().filter(|id| !head.taken_over.contains(id)), now_ms);

        // A head that 0.3.0 has compacted lacks the times of resolution, so the entries must supply them.
        let mut mended = head.mended;
        for entry in &history.entries {
            mended.add(entry);
        }
        mended.apply_to(&mut self.totals);

        let oldest_ms = now_ms.saturating_sub(self.age_ms);
        self.entries.retain(|entry| entry.at_ms >= oldest_ms);
        self.totals.keep_failures(&self.entries);
        self.totals.forget_failures_before(oldest_ms);
        let own =
            History { entries: self.entries, totals: self.totals, now_ms, loss_dating: LossDating::WithoutRenewals };
        if head.is_blank() { own } else { history.joined(own) }
    }

    /// Removes the losses that were wrongly logged for runs that the present log has `taken_over`.
    fn retract_losses(&mut self, taken_over: &BTreeSet<ClaimId>) {
        let is_wrong = |entry: &mut LogEntry| {
            entry.event == LogEvent::Lost
                && entry.result.is_some()
                && entry.id.is_some_and(|id| taken_over.contains(&id))
        };
        for loss in self.entries.extract_if(.., is_wrong) {
            self.totals.retract_loss(&loss);
        }
    }

    /// Counts each run among `ids` as lost, unless its end is logged.
    fn close<'a>(&mut self, ids: impl Iterator<Item = &'a ClaimId>, now_ms: u64) {
        let runs = ids.filter_map(|id| self.open.remove(id));
        let mut losses: Vec<_> = runs.map(|run| run.loss(run.until_ms.min(now_ms))).collect();
        losses.sort_by_cached_key(|loss| loss.at_ms);
        self.entries.extend(losses.into_iter().filter_map(|loss| self.totals.add(loss, true)));
    }
}

/// Returns what must be deleted before the present log of `key`, or `None` if that log must stay. An old log with a
/// failure must not outlast it, or a resolved failure would reappear.
pub(super) fn deletions(
    store: &mut dyn RecordStore,
    key: &str,
    now: Now,
    deadline: BootInstant,
) -> StoreResult<Option<Vec<RecordChange>>> {
    let name = RecordName::of_key(OLD_LOG, key);
    let record = store.read_record(&name, deadline)?;
    let has_failure = envelope::decode(&record.value).is_ok_and(|old: OldLog| old.totals.last_failure_ms().is_some());
    if !has_failure {
        return Ok(Some(Vec::new()));
    }
    if envelope::expires_ms(&record.value).is_some_and(|at_ms| at_ms > now.earliest_ms) {
        return Ok(None);
    }
    Ok(Some(vec![RecordChange::delete(name, record.version)]))
}

/// Whether `name` is an old log whose key also has a present log, so that its totals are still needed.
pub(super) fn is_continued(store: &mut dyn RecordStore, name: &RecordName, deadline: BootInstant) -> StoreResult<bool> {
    if name.folder != OLD_LOG {
        return Ok(false);
    }
    let Some(key) = name::key_of(&name.leaf) else { return Ok(false) };
    Ok(!store.list_records(&RecordName::in_log(key.as_str(), ""), deadline)?.is_empty())
}
