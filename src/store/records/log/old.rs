//! A log of version 1: one record, which release 0.2.0 rewrites with each run. Later releases only read it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::OpenRun;
use crate::claim::ClaimId;
use crate::job::{History, LogEntry, LogEvent, LossDating, ResolutionTimes, RunResult, Totals};
use crate::store::records::envelope::Content;

#[derive(Default, Serialize, Deserialize)]
pub(in crate::store::records) struct OldLog {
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
    /// Returns the run `id` if it was open at `at_ms`, even if it was logged as lost later.
    /// Release 0.2.0 does not see a run's end in the new log, and so logs a loss at its next grant.
    pub(super) fn open_run(&self, id: ClaimId, at_ms: u64) -> Option<OpenRun> {
        self.open.get(&id).cloned().or_else(|| {
            let own = || self.entries.iter().filter(|entry| entry.id == Some(id));
            let loss = own().find(|entry| entry.event == LogEvent::Lost && entry.at_ms >= at_ms)?;
            Some(OpenRun { grant: own().next()?.clone(), until_ms: loss.at_ms })
        })
    }

    /// Removes the losses that were wrongly logged for runs that have `ended` in the new log.
    pub(super) fn retract_losses(&mut self, ended: &BTreeSet<ClaimId>) {
        let is_wrong = |entry: &mut LogEntry| {
            entry.event == LogEvent::Lost && entry.result.is_some() && entry.id.is_some_and(|id| ended.contains(&id))
        };
        for loss in self.entries.extract_if(.., is_wrong) {
            self.totals.retract_loss(&loss);
        }
    }

    pub(super) fn open_runs(&self) -> impl Iterator<Item = ClaimId> {
        self.open.keys().copied()
    }

    /// Returns the result of a claim that began in the new log, if release 0.2.0 has logged its end in this log.
    pub(super) fn result_of(&self, id: ClaimId) -> Option<RunResult> {
        if self.entries.iter().any(|entry| entry.id == Some(id) && entry.event == LogEvent::Revoked) {
            return Some(RunResult::ForceReleased);
        }
        self.totals.has_finished(id).then_some(RunResult::Released)
    }

    /// Counts each run among `ids` as lost, unless its end is logged.
    pub(super) fn close<'a>(&mut self, ids: impl Iterator<Item = &'a ClaimId>, now_ms: u64) {
        let runs = ids.filter_map(|id| self.open.remove(id));
        let mut losses: Vec<_> = runs.map(|run| run.loss(run.until_ms.min(now_ms))).collect();
        losses.sort_by_cached_key(|loss| loss.at_ms);
        self.entries.extend(losses.into_iter().filter_map(|loss| self.totals.add(loss, true)));
    }

    pub(in crate::store::records) fn has_failure(&self) -> bool {
        self.totals.last_failure_ms().is_some()
    }

    /// Converts this log into a history, without expired entries and without the failures that the
    /// new log has resolved.
    pub(super) fn into_history(mut self, mended: ResolutionTimes, now_ms: u64) -> History {
        mended.apply_to(&mut self.totals);
        let oldest_ms = now_ms.saturating_sub(self.age_ms);
        self.entries.retain(|entry| entry.at_ms >= oldest_ms);
        self.totals.keep_failures(&self.entries);
        self.totals.forget_failures_before(oldest_ms);
        History { entries: self.entries, totals: self.totals, now_ms, loss_dating: LossDating::WithoutRenewals }
    }
}
