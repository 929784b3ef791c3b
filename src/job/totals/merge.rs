//! Merges the totals that two stores have of one key. They may have counted the same runs, so nothing is added
//! up: the higher counter and the newer value win.

use std::cmp::max_by_key;

use super::{Histogram, Totals};
use crate::job::failures::{FailureScope, Success, SuccessKind};
use crate::job::schedule::expectation::Expectation;
use crate::job::{Jobs, LogEntry};

impl Totals {
    /// Clears the fields that are meaningful only in the store that wrote them.
    pub(crate) fn for_export(mut self) -> Self {
        self.remove_shell();
        Self { kept_ms: None, finished: String::new(), lost: String::new(), ..self }
    }

    /// Merges `other` into these totals, and returns whether anything changed.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let own = self.clone();
        self.merge_counters(other);
        self.merge_unknown(other);
        self.merge_times(other);
        self.expected = max_by_key(other.expected, own.expected, |expected| expected.at_ms);
        self.end_retirement_after_run();
        let mut failures = [other.failures_beside(&own), own.failures_beside(other)].concat();
        failures.sort_by_cached_key(|failure| failure.at_ms);
        self.set_failures(&failures);
        self.keep_failures(&other.failed);
        self.set_jobs(own.jobs_beside(other).with_imported(&other.jobs_beside(&own)));
        *self != own
    }

    /// Ends the key's retirement if a run that did not know of it has followed.
    pub(in crate::job) fn end_retirement_after_run(&mut self) {
        if let Some(at_ms) = self.last_run_ms.filter(|at_ms| self.expected.retired && *at_ms > self.expected.at_ms) {
            self.expected = Expectation { at_ms, ..Expectation::default() };
        }
    }

    fn merge_counters(&mut self, other: &Self) {
        for (result, theirs) in &other.runs {
            let count = self.runs.entry(*result).or_default();
            *count = (*count).max(*theirs);
        }
        self.held.raise_to(&other.held);
        self.waited.raise_to(&other.waited);
        self.already_done = self.already_done.max(other.already_done);
        self.timeouts = self.timeouts.max(other.timeouts);
        self.unproven_reclaims = self.unproven_reclaims.max(other.unproven_reclaims);
        if other.last_run_ms > self.last_run_ms {
            self.recent.clone_from(&other.recent);
            self.programs.clone_from(&other.programs);
            self.lines.clone_from(&other.lines);
        }
    }

    /// Adds the unknown members of `other`. Those of the store with the later run win.
    fn merge_unknown(&mut self, other: &Self) {
        for (name, value) in &other.unknown {
            if other.last_run_ms > self.last_run_ms || !self.unknown.contains_key(name) {
                self.unknown.insert(name.clone(), value.clone());
            }
        }
    }

    /// The time of the last success. `None` if this store has seen only shared runs while the other store has seen a
    /// run that is not shared (`has_writer`).
    fn success_ms(&self, has_writer: bool) -> Option<u64> {
        if self.has_writer || !has_writer { self.last_success_ms } else { None }
    }

    /// Keeps the later value of each timestamp.
    pub(in crate::job) fn merge_times(&mut self, other: &Self) {
        self.last_success_ms = self.success_ms(other.has_writer).max(other.success_ms(self.has_writer));
        self.has_writer |= other.has_writer;
        self.reader_success_ms = self.reader_success_ms.max(other.reader_success_ms);
        self.last_run_ms = self.last_run_ms.max(other.last_run_ms);
        self.blocked_ms = self.blocked_ms.max(other.blocked_ms);
        self.last_hold_ms = self.last_hold_ms.max(other.last_hold_ms);
        self.retired_ms = self.retired_ms.max(other.retired_ms);
        self.merge_holds(other);
        self.merge_excuses(other);
        for (id, at_ms) in &other.dismissed {
            self.remember_dismissal(*id, *self.dismissed.get(id).unwrap_or(at_ms).max(at_ms));
        }
    }

    /// When the key was last retired. A quorum may take the expectation from a server with a later retirement.
    pub(crate) fn last_retirement_ms(&self) -> Option<u64> {
        self.retired_ms.max(self.expected.retired.then_some(self.expected.at_ms))
    }

    /// Whether a user has dismissed `failure` in this store, or a later failure that had taken its place among the
    /// unresolved failures in `open`.
    fn has_dismissed(&self, failure: &LogEntry, open: &[LogEntry]) -> bool {
        let is_among = |all: &[LogEntry]| all.iter().any(|it| it.is_same_end(failure));
        let has_later = self.dismissed.values().any(|at_ms| *at_ms > failure.at_ms);
        self.is_dismissed(failure) || has_later && is_among(&self.failed) && !is_among(open)
    }

    /// The failures in this store that no success, retirement or dismissal in the `other` store has ended.
    fn failures_beside(&self, other: &Self) -> Vec<LogEntry> {
        let theirs = other.failures();
        let mut failures = self.failures();
        failures.retain(|failure| {
            let is_open_there = theirs.iter().any(|it| it.is_same_end(failure));
            let has_ended = !is_open_there && other.may_have_ended(failure, self.has_writer);
            !has_ended && !other.has_dismissed(failure, &theirs)
        });
        failures
    }

    /// Whether these totals have something later that ends a `failure` of another store, which `has_writer` or not.
    fn may_have_ended(&self, failure: &LogEntry, has_writer: bool) -> bool {
        let successes = [
            (self.success_ms(has_writer), Success::without_entry(SuccessKind::Run, false)),
            (self.reader_success_ms, Success::without_entry(SuccessKind::Run, true)),
            // A step or a release leaves no time of its own, so the last run may have been either.
            (self.last_run_ms, Success::without_entry(SuccessKind::Step, failure.is_reader())),
            (self.last_run_ms, Success::without_entry(SuccessKind::Release, failure.is_reader())),
        ];
        let failed_ms = Some(failure.at_ms);
        self.last_retirement_ms() > failed_ms
            || successes.iter().any(|(at_ms, success)| *at_ms > failed_ms && success.ends(failure, FailureScope::Key))
    }

    /// The jobs to keep in a merge with `other`. A retirement there, or a success that counted for no job, makes the
    /// jobs from before it stale.
    fn jobs_beside(&self, other: &Self) -> Jobs {
        let unknown_success_ms = if other.jobs.iter().next().is_none() { other.success_ms(true) } else { None };
        let mut jobs = self.jobs.clone();
        let theirs = other.jobs.failures();
        jobs.retain_failures(|failure| !other.has_dismissed(failure, &theirs));
        jobs.seen_after(other.last_retirement_ms().max(unknown_success_ms))
    }
}

impl Histogram {
    fn raise_to(&mut self, other: &Self) {
        for (count, theirs) in self.buckets.iter_mut().zip(other.buckets) {
            *count = theirs.max(*count);
        }
        self.count = self.count.max(other.count);
        self.sum_ms = self.sum_ms.max(other.sum_ms);
    }
}
