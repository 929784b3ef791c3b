//! Finds the freeze that has turned away the run for which a job is overdue.

use super::{Deadline, Health};
use crate::job::Job;

/// A freeze that has kept a job from running.
#[derive(Clone, Debug)]
pub(crate) struct BlockingFreeze {
    /// When it began, in milliseconds since 1970.
    pub(crate) from_ms: u64,
    pub(crate) reason: Option<String>,
}

impl Health<'_> {
    /// Adds to a `deadline` that has passed the freeze that explains this.
    pub(super) fn with_blocking_freeze(&self, deadline: Deadline) -> Deadline {
        if self.log.now_ms <= deadline.overdue_at_ms {
            return deadline;
        }
        let freeze = self.vain_starts(&deadline).into_iter().filter_map(|at_ms| self.freeze_at(at_ms));
        Deadline { freeze: freeze.max_by_key(|freeze| freeze.from_ms), ..deadline }
    }

    /// The times at which the job has tried in vain to do the run that `deadline` asks for.
    fn vain_starts(&self, deadline: &Deadline) -> Vec<u64> {
        let line = deadline.job();
        let job = self.job(&line);
        let timetable = self.timetable(&line);

        // Only the config file expects a `hold`, so any skip on the key counts.
        let skips = self.log.entries.iter().filter(|run| run.is_skip() && (job.is_none() || run.line().matches(&line)));
        let mut starts: Vec<_> = skips.map(|run| run.at_ms).collect();
        // The job's last start outlasts the log.
        starts.extend(job.map(Job::at_ms));

        let Some(next_ms) = deadline.next_ms else {
            // `--expect 26h` owes a run since its last success.
            let hold_ms = self.log.totals.last_hold_ms.map(|[_, ended_ms]| ended_ms);
            let done_ms = job.map_or(self.log.totals.last_success_ms.max(hold_ms), Job::success_ms);
            starts.retain(|at_ms| Some(*at_ms) > done_ms);
            return starts;
        };
        starts.retain(|at_ms| *at_ms >= next_ms);

        if let Some(timetable) = timetable.filter(|_| self.is_of_missed_period(deadline)) {
            // `--once-per day` has gone on to Tuesday, so only Monday's starts count.
            starts.retain(|at_ms| timetable.around(*at_ms).is_some_and(|(start_ms, _)| start_ms == next_ms));
            // `--once-per '0 2 * * *'` was to start at 02:00, even if the log no longer has that skip.
            starts.extend(timetable.is_cron().then_some(next_ms));
        }
        starts
    }

    fn freeze_at(&self, at_ms: u64) -> Option<BlockingFreeze> {
        let window @ [from_ms, _] =
            self.freezes.iter().find(|[from_ms, until_ms]| (from_ms..=until_ms).contains(&&at_ms))?;
        // 0.8.0 keeps a reason only in the log.
        let mut reasons = self.log.totals.freeze_reasons.clone();
        for entry in &self.log.entries {
            reasons.add(entry);
        }
        Some(BlockingFreeze { from_ms, reason: reasons.at(at_ms, window).map(Into::into) })
    }
}
