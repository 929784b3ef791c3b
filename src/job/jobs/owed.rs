//! A run of `--once-per` that a job has missed, although its present schedule may count that period as skipped.

use serde::{Deserialize, Serialize};

use crate::job::schedule::period::Interval;
use crate::job::schedule::timetable::LONGEST_DAY_MS;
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
        // April 1 and May 1 were missed, and on May 3 the job gets `0 9 5 * *`. May must not run twice.
        let present = new.at(self.noted_ms)?;
        let is_long = present.end_ms() - present.start_ms() > LONGEST_DAY_MS;
        if is_long && self.twin_of(present.end_ms(), new).is_some_and(|twin| twin.start_ms() <= self.noted_ms) {
            return Some(present.end_ms());
        }
        self.time_of(&self.once_per.at(self.next_ms)?, new)
    }

    /// The time of the `new` schedule that the run of this `period` of the old one belongs to.
    pub(in crate::job) fn time_of(&self, period: &Interval, new: &OncePer) -> Option<u64> {
        let around = new.at(period.start_ms())?;
        let (before_ms, after_ms) = (around.start_ms(), around.end_ms());
        if before_ms == period.start_ms() {
            return Some(before_ms);
        }

        if !self.once_per.is_cron() {
            // `month` names no time, so under `0 9 25 * *` the run of March is that of March 25. But if the new
            // schedule has no time today, today's run of `day` may have been yet to come.
            return (after_ms < period.end_ms() || period.end_ms() <= self.noted_ms).then_some(after_ms);
        }

        let previous_ms = self.once_per.at(period.start_ms().checked_sub(1)?)?.start_ms();
        if new.nearest_ms(previous_ms)? >= before_ms {
            // A daily job has done March 1, has missed March 2, and is now monthly. March must not run twice.
            return Some(after_ms);
        }
        // March 1 at 09:00 belongs to 08:00 on that day, to March 5, or to February 25.
        new.nearest_ms(period.start_ms())
    }

    /// The period of the old schedule whose run is the same as the `new` one's at `time_ms`: each is nearest to the other.
    pub(in crate::job) fn twin_of(&self, time_ms: u64, new: &OncePer) -> Option<Interval> {
        let period = self.once_per.at(time_ms)?;
        let is_nearest = !self.once_per.is_cron() || self.once_per.nearest_ms(time_ms) == Some(period.start_ms());
        (is_nearest && self.time_of(&period, new) == Some(time_ms)).then_some(period)
    }
}
