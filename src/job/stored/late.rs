//! Folds entries after later ones. That happens on Redis, where 0.8.0 folds its own runs past those in the queue.

use std::cmp::max_by_key;

use crate::job::{LogEntry, QueuedEntry, Totals};

impl Totals {
    /// Folds the `late` entries, and then takes back what they have done to anything newer.
    pub(in crate::job) fn fold_late(&mut self, late: &[QueuedEntry]) {
        // A retirement has ended all that came before it, apart from freezes.
        let is_relevant = |entry: &LogEntry| entry.moves_freeze() || Some(entry.at_ms) > self.last_retirement_ms();
        let late: Vec<_> = late.iter().filter(|it| is_relevant(&it.entry)).collect();
        let Some(last_ms) = late.iter().map(|it| it.entry.at_ms).max() else { return };
        let newer = self.clone();
        for queued in late {
            self.fold(&queued.entry, queued.was_lost);
        }
        let open = self.failures();

        self.merge_times(&newer);
        for [from_ms, until_ms] in newer.freezes.iter().filter(|[from_ms, _]| *from_ms > last_ms) {
            self.freezes.set(from_ms, until_ms);
        }
        self.expected = max_by_key(self.expected, newer.expected, |expected| expected.at_ms);

        // The newer totals have seen each late failure in its preview. What they lack of those has ended.
        let is_newer = |failure: &LogEntry| failure.at_ms >= last_ms;
        let mut failures = newer.failures();
        failures.retain(|failure| is_newer(failure) || open.iter().any(|it| it.is_same_end(failure)));
        self.set_failures(&failures);
        for failure in newer.programs.failures().filter(is_newer) {
            self.programs.add(&failure);
        }

        let mut jobs = self.jobs().clone().with_imported(newer.jobs());
        jobs.retain_failures(|failure| !self.is_dismissed(failure));
        self.set_jobs(jobs);
    }
}
