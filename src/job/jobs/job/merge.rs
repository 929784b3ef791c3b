//! Merges what two stores, or two servers of a quorum, know of one job.

use std::cmp::{Reverse, max_by_key};

use super::{FailedHost, Job, MissedSpan};
use crate::job::jobs::manual::ManualRuns;
use crate::job::jobs::{MOST_HOSTS, make_room};

impl Job {
    /// Returns the newer state from two servers, each of which may have missed some runs.
    pub(in crate::job::jobs) fn latest(&self, other: &Self) -> Self {
        // Prefer a job with a schedule: a server that lost its data may have seen only a manual run.
        let later = max_by_key(other, self, |job| (job.line("").is_scheduled(), job.at_ms));
        let successes = self.successes.merged_with(&other.successes);
        let manual = self.manual_runs_with(other, later.by_hand_ms);
        Self { success_ms: self.success_ms.max(other.success_ms), successes, manual, ..later.clone() }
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
        let mut hosts: Vec<_> = self.hosts_beside(other).chain(other.hosts_beside(self)).collect();
        hosts.sort_by_key(|(_, host)| (host.at_ms, host.repeated));
        let mut job = Self {
            at_ms: later.at_ms,
            replaced: later.replaced,
            host: last_run.host.clone(),
            success_ms,
            successes: self.successes.merged_with(&other.successes),
            by_hand_ms,
            by_hand_began_ms: self.by_hand_began_ms.max(other.by_hand_began_ms),
            manual: self.manual_runs_with(other, by_hand_ms),
            failure: if failed.failed_ms() >= success_ms { failed.failure.clone() } else { None },
            done: max_by_key(other, self, |job| (job.success_ms, &job.done)).done.clone(),
            missed_ms: resumed.missed_ms,
            resumed_ms: resumed.resumed_ms,
            gap: self.gap_beside(other).into_iter().chain(other.gap_beside(self)).max_by_key(|gap| gap.rank()),
            hosts: hosts.into_iter().collect(),
            ..scheduled.clone()
        };
        while job.hosts.len() > MOST_HOSTS {
            make_room(&mut job.hosts, MOST_HOSTS, |host| host.at_ms);
        }
        job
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

    /// The failed hosts that remain after a merge with `other`. A later success there may have been on any host, so it
    /// clears `repeated`, the flag that blames a failure on its host.
    fn hosts_beside(&self, other: &Self) -> impl Iterator<Item = (String, FailedHost)> {
        self.hosts.iter().filter_map(|(name, host)| {
            let may_be_resolved = other.success_ms > self.success_ms.max(Some(host.at_ms));
            let is_resolved = may_be_resolved && other.host.as_ref() == Some(name);
            (!is_resolved)
                .then(|| (name.clone(), FailedHost { repeated: host.repeated && !may_be_resolved, ..host.clone() }))
        })
    }
}
