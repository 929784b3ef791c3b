//! Merges what two stores, or two servers of a quorum, know of one job.

use std::cmp::{Reverse, max_by_key};

use super::{Job, MissedSpan};
use crate::job::Unknown;
use crate::job::failures::{FailureScope, Streaks, Success, SuccessKind};
use crate::job::jobs::manual::ManualRuns;

impl Job {
    /// Returns the newer state from two servers, each of which may have missed some runs.
    pub(in crate::job::jobs) fn latest(&self, other: &Self) -> Self {
        // Prefer a job with a schedule: a server that lost its data may have seen only a manual run.
        let later = max_by_key(other, self, |job| (job.line("").is_scheduled(), job.at_ms));
        let successes = self.successes.merged_with(&other.successes);
        let manual = self.manual_runs_with(other, later.by_hand_ms);
        let unknown = self.unknown_with(other);
        Self { success_ms: self.success_ms.max(other.success_ms), successes, manual, unknown, ..later.clone() }
    }

    /// Takes the last gap that `needed` of the job's `copies` on the servers have. A server that was down has seen no
    /// run in that time.
    pub(in crate::job::jobs) fn confirm_gap(&mut self, copies: &[&Self], needed: usize) {
        let mut gaps: Vec<_> = copies.iter().filter_map(|copy| copy.gap).collect();
        gaps.sort_by_key(|gap| Reverse(gap.rank()));
        self.gap = gaps.get(needed.saturating_sub(1)).copied();
    }

    /// Merges the job's state from two stores that may have seen different runs, keeping the newer value of each field.
    pub(in crate::job::jobs) fn merged_with(&self, other: &Self) -> Self {
        let later = max_by_key(other, self, |job| (job.at_ms, job.replaced));
        if self.is_retired() || other.is_retired() {
            return later.clone();
        }
        let scheduled = max_by_key(other, self, |job| (job.expected.at_ms, job.at_ms));
        let failed = max_by_key(other, self, |job| job.failed_ms());
        let last_run = max_by_key(other, self, |job| job.failed_ms().max(job.success_ms));
        let resumed = max_by_key(other, self, |job| job.resumed_ms);
        let success_ms = self.success_ms.max(other.success_ms);
        let by_hand_ms = self.by_hand_ms.max(other.by_hand_ms);
        Self {
            at_ms: later.at_ms,
            replaced: later.replaced,
            host: last_run.host.clone(),
            success_ms,
            successes: self.successes.merged_with(&other.successes),
            by_hand_ms,
            by_hand_began_ms: self.by_hand_began_ms.max(other.by_hand_began_ms),
            manual: self.manual_runs_with(other, by_hand_ms),
            failure: failed.failure_since(success_ms),
            done: max_by_key(other, self, |job| (job.success_ms, &job.done)).done.clone(),
            missed_ms: resumed.missed_ms,
            resumed_ms: resumed.resumed_ms,
            gap: self.gap_beside(other).into_iter().chain(other.gap_beside(self)).max_by_key(|gap| gap.rank()),
            hosts: self.hosts_beside(other).merged_with(other.hosts_beside(self)),
            unknown: self.unknown_with(other),
            ..scheduled.clone()
        }
    }

    /// The manual runs of both, for a job with this `by_hand_ms`.
    fn manual_runs_with(&self, other: &Self, by_hand_ms: Option<u64>) -> ManualRuns {
        if self.manual == other.manual {
            return self.manual.clone();
        }
        let mut manual = ManualRuns::default();
        let mut ids: Vec<_> = self.manual.ids().chain(other.manual.ids()).collect();
        ids.sort_by_key(|(id, at_ms)| (*at_ms, *id));
        for (id, at_ms) in ids {
            manual.add_id(id, at_ms);
        }
        manual.set_until_ms(by_hand_ms, self.caught_up_ms().max(other.caught_up_ms()));
        manual
    }

    /// The job's gap, unless it has succeeded in the `other` store meanwhile.
    fn gap_beside(&self, other: &Self) -> Option<MissedSpan> {
        self.gap.filter(|gap| !other.success_ms.is_some_and(|at_ms| gap.contains(at_ms)))
    }

    fn failed_ms(&self) -> Option<u64> {
        self.failure().map(|failure| failure.at_ms)
    }

    /// The job's failure, unless it has succeeded since, at `success_ms`. A merge knows nothing else of that success.
    fn failure_since(&self, success_ms: Option<u64>) -> Option<String> {
        let failure = self.failure.as_ref()?;
        if self.failed_ms() >= success_ms {
            return Some(failure.clone());
        }
        // A success that only the other store has seen may have been any, even the cure of a refusal.
        if self.success_ms < success_ms {
            return None;
        }
        let success = Success::without_entry(SuccessKind::Run, false);
        if success.ends_stored(failure, FailureScope::Job { is_own: true }) { None } else { Some(failure.clone()) }
    }

    /// The failed hosts that remain after a merge with `other`.
    fn hosts_beside(&self, other: &Self) -> Streaks {
        self.hosts.clone().after_imported_success(self.success_ms, other.success_ms, other.host())
    }

    /// The unknown members of both jobs. Those of the job that ran last win.
    fn unknown_with(&self, other: &Self) -> Unknown {
        let [earlier, later] = if other.at_ms > self.at_ms { [self, other] } else { [other, self] };
        earlier.unknown.clone().into_iter().chain(later.unknown.clone()).collect()
    }
}
