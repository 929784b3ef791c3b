//! Decides when a job begins to owe a run, so that neither an edit nor an empty store drops it.

use super::Job;
use crate::job::jobs::owed::{OwedCause, OwedRun};
use crate::job::schedule::due::Due;
use crate::job::{Cause, JobSchedule, OncePer, Run, RunResult, RunVerdict};

impl Job {
    pub(in crate::job) fn owed(&self) -> Option<&OwedRun> {
        // A merge may have brought a success from another store.
        self.owed.as_ref().filter(|owed| self.success_ms < Some(owed.noted_ms))
    }

    /// Keeps the run that the job has missed under its `old` line, which `run` is about to edit.
    pub(in crate::job::jobs) fn keep_missed_run(&mut self, old: &JobSchedule, run: &Run<'_>) {
        if self.owed().is_some_and(|owed| owed.cause != OwedCause::TurnedAway) {
            return;
        }
        self.owed = self.missed_run(old, run);
    }

    fn missed_run(&self, line: &JobSchedule, run: &Run<'_>) -> Option<OwedRun> {
        let once_per = self.once_per.clone()?;
        let (open_ms, noted_ms) = (self.first_open_ms(&once_per)?, run.entry.began_ms());
        let next_ms = if self.would_repeat(&once_per, open_ms) { once_per.at(open_ms)?.end_ms() } else { open_ms };
        if run.owner.once_per.is_none() || next_ms > noted_ms {
            return None;
        }

        let usual_ms = self.expected.overdue_at_ms(self.timed_success_ms())?;
        let (due, first_limit_ms) = self.due(None);
        let overdue_ms = first_limit_ms.unwrap_or(due.map_or(usual_ms, |due| due.overdue_at_ms(usual_ms, false)));
        let allowance_ms = overdue_ms.saturating_sub(open_ms);
        Some(OwedRun { cause: OwedCause::Edited, line: line.clone(), once_per, next_ms, allowance_ms, noted_ms })
    }

    /// Whether the job's last success was before an edit to `once_per`, and belongs to its time `at_ms` or a later one.
    /// If `0 9 1 * *` has run and then becomes `0 10 1 * *`, that day's 10:00 is a repeat, which nobody owes.
    fn would_repeat(&self, once_per: &OncePer, at_ms: u64) -> bool {
        let before_edit = self.success_ms.filter(|success_ms| Some(*success_ms) < self.edits.since_ms());
        before_edit.and_then(|success_ms| once_per.nearest_ms(success_ms)) >= Some(at_ms)
    }

    /// The start of the first period of `once_per` that neither the schedule nor a manual run has done.
    fn first_open_ms(&self, once_per: &OncePer) -> Option<u64> {
        let scheduled_ms = match self.last_done_period(once_per) {
            Some(period) => period.end_ms(),
            None => once_per.at(self.due.map_or(self.expected.at_ms, Due::next_ms))?.start_ms(),
        };
        let by_hand = self.caught_up_ms().and_then(|at_ms| once_per.at(at_ms));
        let by_id = self.last_manual_period().map(|(period, _)| period);
        by_hand.into_iter().chain(by_id).map(|period| period.end_ms()).chain([scheduled_ms]).max()
    }

    /// Updates what the job owes after `run`, which has the job's own line.
    pub(super) fn follow_owed(&mut self, run: &Run<'_>) {
        let Run { entry, owner, line, .. } = run;
        let cause = if run.is_done() && entry.cause() != Some(Cause::NewSchedule) {
            // The job has succeeded, here or on a host whose success is not logged.
            self.owed = None;
            return;
        } else if entry.is_owed() {
            OwedCause::Unrecorded
        } else if entry.verdict() == Some(RunVerdict::Result(RunResult::Busy))
            && matches!(entry.cause(), None | Some(Cause::TimedOut | Cause::Frozen))
        {
            OwedCause::TurnedAway
        } else {
            return;
        };

        let (Some(once_per), Some(id)) = (self.once_per.clone(), &owner.once) else { return };
        let Some(period) = once_per.named(id) else { return };
        // An expression that has a record catches up by itself, and so does every other kind of period.
        let may_be_new = once_per.is_cron() && self.last_done_period(&once_per).is_none();
        let is_done = self.success_ms >= Some(period.start_ms()) || self.would_repeat(&once_per, period.start_ms());
        if !is_done && self.owed().is_none() && (may_be_new || cause == OwedCause::Unrecorded) {
            let (next_ms, noted_ms) = (period.start_ms(), entry.began_ms());
            self.owed = Some(OwedRun { cause, line: line.clone(), once_per, next_ms, allowance_ms: 0, noted_ms });
        }
    }
}
