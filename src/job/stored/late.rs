//! Folds entries after later ones. That happens on Redis, where 0.8.0 folds its own runs past those in the queue.

use std::cmp::max_by_key;

use crate::job::failures::{FailureScope, Success, SuccessKind};
use crate::job::{Jobs, LogEntry, QueuedEntry, Totals};

impl Totals {
    /// Folds the `late` entries, and then takes back what they have done to anything newer.
    pub(in crate::job) fn fold_late(&mut self, late: &[QueuedEntry]) {
        // A retirement has ended all that came before it, apart from freezes.
        let is_relevant = |entry: &LogEntry| entry.moves_freeze() || Some(entry.at_ms) > self.last_retirement_ms();
        let late: Vec<_> = late.iter().filter(|it| is_relevant(&it.entry)).collect();
        let Some(last_ms) = late.iter().map(|it| it.entry.at_ms).max() else { return };

        // Remove the previews among the programs.
        self.programs.retain(|failure| !late.iter().any(|it| it.entry.is_same_end(failure)));
        let newer = self.clone();
        for queued in late {
            self.fold(&queued.entry, queued.was_lost);
        }

        self.restore_failures(&newer, last_ms);
        self.merge_times(&newer);
        for [from_ms, until_ms] in newer.freezes.iter().filter(|[from_ms, _]| *from_ms > last_ms) {
            self.freezes.set(from_ms, until_ms);
        }
        self.expected = max_by_key(self.expected, newer.expected, |expected| expected.at_ms);
        self.end_retirement_after_run();
        self.restore_jobs(&newer);
    }

    /// Puts back the failures of the key and its programs that `newer` has from `last_ms` on.
    fn restore_failures(&mut self, newer: &Self, last_ms: u64) {
        // `newer` has had each late failure as a preview. If it no longer has one, a later run has ended or replaced it.
        let open = self.failures();
        let mut failures = newer.failures();
        failures.retain(|failure| failure.at_ms >= last_ms || open.iter().any(|it| it.is_same_end(failure)));
        self.set_failures(&failures);

        for failure in newer.programs.failures().filter(|failure| failure.at_ms >= last_ms) {
            self.programs.add(&failure);
        }
    }

    /// Merges in the jobs of `newer`, without what a late `retire` has ended.
    fn restore_jobs(&mut self, newer: &Self) {
        let retired_ms = self.last_retirement_ms();
        let mut jobs = self.jobs().clone();
        jobs.retain_failures(|failure| !newer.has_succeeded_after(failure));
        jobs = jobs.with_imported(&newer.jobs().clone().seen_after(retired_ms));
        jobs.retain_failures(|failure| Some(failure.at_ms) > retired_ms && !self.is_dismissed(failure));
        self.set_jobs(if self.expected.retired { Jobs::default() } else { jobs });
    }

    /// Whether `failure` is unknown to its job, and a later success of that job would have ended it.
    fn has_succeeded_after(&self, failure: &LogEntry) -> bool {
        let Some((_, job)) = self.jobs().iter().find(|(line, _)| line.matches(&failure.line())) else { return false };
        let is_known = job.failures().any(|known| known.is_same_end(failure));
        let success = Success::without_entry(SuccessKind::Run, false);
        !is_known && job.success_ms() > Some(failure.at_ms) && success.ends(failure, FailureScope::Job { is_own: true })
    }
}
