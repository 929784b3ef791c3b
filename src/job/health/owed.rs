//! Keeps a job overdue for a missed run that its present schedule has skipped as new.

use super::{Deadline, Health};
use crate::job::{Job, OwedCause};

/// Why a job's schedule has not made up a missed run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owing {
    /// The store had no record of the period.
    Unrecorded,
    /// The run belongs to this time of the job's edited schedule.
    Moved(u64),
}

impl Health<'_> {
    /// The deadline of the run that `job` owes, or else its `usual` one. Nothing is owed up to `excused_ms`.
    pub(super) fn or_owed(&self, usual: Deadline, job: &Job, excused_ms: Option<u64>) -> Deadline {
        let owed = self.owed_deadline(&usual, job, excused_ms);
        owed.filter(|owed| owed.overdue_at_ms < usual.overdue_at_ms).unwrap_or(usual)
    }

    fn owed_deadline(&self, usual: &Deadline, job: &Job, excused_ms: Option<u64>) -> Option<Deadline> {
        let owed = job.owed()?;
        let owed = owed.after(excused_ms.max(self.log.totals.excused_ms(&owed.line)))?;
        let overdue_at_ms = owed.next_ms.saturating_add(owed.allowance_ms);

        let owing = match owed.cause {
            // The job's first deadline still covers that run.
            OwedCause::TurnedAway => return None,
            OwedCause::Unrecorded => Owing::Unrecorded,
            OwedCause::Edited => {
                let moved_ms = owed.time_in(job.once_per()?)?;
                // `0 2 * * *` became `0 5 * * *` just before 02:00, so nothing is late.
                if moved_ms > owed.noted_ms && overdue_at_ms >= owed.noted_ms {
                    return None;
                }
                Owing::Moved(moved_ms)
            }
        };
        let (next_ms, allowance_ms) = (Some(owed.next_ms), owed.allowance_ms);
        Some(Deadline { overdue_at_ms, next_ms, allowance_ms, owing: Some(owing), ..usual.clone() })
    }
}
