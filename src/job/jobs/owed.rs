//! A run of `--once-per` that a job has missed, although its present schedule may count that period as skipped.

use serde::{Deserialize, Serialize};

use crate::job::{JobSchedule, OncePer};

/// Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::job) struct OwedRun {
    pub(in crate::job) cause: OwedCause,
    /// The name and the schedule under which the run was missed.
    pub(in crate::job) line: JobSchedule,
    pub(in crate::job) once_per: OncePer,
    /// The start of the first period without a success.
    pub(in crate::job) next_ms: u64,
    /// How long after that the job is overdue.
    pub(in crate::job) allowance_ms: u64,
    /// When the run began that has revealed this.
    pub(in crate::job) noted_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::job) enum OwedCause {
    /// The job's schedule or name was edited after the miss.
    Edited,
    /// The first run of a new cron expression has found the key busy or frozen.
    TurnedAway,
    /// The store had no record of a long period, so nobody knows whether it is done.
    #[default]
    #[serde(other)]
    Unrecorded,
}

impl OwedRun {
    /// What is still owed if nothing is owed up to `settled_ms`.
    pub(in crate::job) fn after(&self, settled_ms: Option<u64>) -> Option<Self> {
        let Some(settled_ms) = settled_ms.filter(|at_ms| *at_ms >= self.next_ms) else { return Some(self.clone()) };
        // February's run was dismissed, but March's was missed too.
        let next_ms = self.once_per.at(settled_ms)?.end_ms();
        (next_ms <= self.noted_ms).then(|| Self { next_ms, ..self.clone() })
    }

    /// The time of the `new` schedule that the missed run belongs to. `None` if it is not missed yet.
    pub(in crate::job) fn time_in(&self, new: &OncePer) -> Option<u64> {
        let around = new.at(self.next_ms)?;
        let (before_ms, after_ms) = (around.start_ms(), around.end_ms());
        if before_ms == self.next_ms {
            return Some(before_ms);
        }

        if !self.once_per.is_cron() {
            // `month` names no time, so under `0 9 25 * *` the run of March is that of March 25. But if the new
            // schedule has no time today, today's run of `day` may have been yet to come.
            let end_ms = self.once_per.at(self.next_ms)?.end_ms();
            return (after_ms < end_ms || end_ms <= self.noted_ms).then_some(after_ms);
        }

        let previous_ms = self.once_per.at(self.next_ms.checked_sub(1)?)?.start_ms();
        if nearest_ms(new, previous_ms)? >= before_ms {
            // A daily job has done March 1, has missed March 2, and is now monthly. March must not run twice.
            return Some(after_ms);
        }
        // March 1 at 09:00 belongs to 08:00 on that day, to March 5, or to February 25.
        nearest_ms(new, self.next_ms)
    }
}

/// The time of `schedule` that is nearest to `at_ms`. Of two, the later.
fn nearest_ms(schedule: &OncePer, at_ms: u64) -> Option<u64> {
    let around = schedule.at(at_ms)?;
    Some(if at_ms - around.start_ms() < around.end_ms() - at_ms { around.start_ms() } else { around.end_ms() })
}
