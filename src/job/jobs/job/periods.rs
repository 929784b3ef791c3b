//! Decides which of a job's periods are done, and which it has passed over.

use std::cmp::Reverse;
use std::iter::successors;

use serde::{Deserialize, Serialize};

use super::Job;
use crate::job::schedule::due::Due;
use crate::job::schedule::period::Interval;
use crate::job::schedule::timetable::SHORTEST_DAY_MS;
use crate::job::{KeySet, OncePer, Run};

/// How many periods are searched for the first that no manual run has done.
const MOST_SEARCHED: usize = 10;

/// A day or more in which the job's schedule brought no success. Manual runs may have done some of its periods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_field_names, reason = "JSON names end in their unit")]
pub(super) struct MissedSpan {
    from_ms: u64,
    /// The start of the period that was done next.
    until_ms: u64,
    /// When that period was done.
    closed_ms: u64,
}

impl MissedSpan {
    pub(super) fn contains(self, at_ms: u64) -> bool {
        (self.from_ms..self.until_ms).contains(&at_ms)
    }

    /// Orders gaps by their end, and prefers the shorter.
    pub(super) fn rank(self) -> impl Ord {
        (self.until_ms, self.from_ms, Reverse(self.closed_ms))
    }
}

impl Job {
    /// The ID of a period that `run` has done with `--once`, if it belongs to this job, whose IDs have this `name`.
    pub(in crate::job) fn period_done_by<'a>(&self, name: &str, run: &'a Run<'_>) -> Option<&'a str> {
        let id = run.period_id().filter(|_| run.is_done() && self.is_monitored())?;
        let has_keys = self.once_per.as_ref()?.keys().matches(&KeySet::of(&run.owner));
        (has_keys && run.owner.once_name.as_deref().unwrap_or_default() == name).then_some(id)
    }

    pub(in crate::job::jobs) fn add_period(&mut self, id: &str, at_ms: u64) {
        self.manual.add_id(id, at_ms);
    }

    /// The gap before the period that begins at `until_ms`, which was done at `closed_ms`. There is none while the job
    /// has time left, as after the partial period of its first run.
    pub(super) fn gap_before(&self, until_ms: u64, closed_ms: u64) -> Option<MissedSpan> {
        let from_ms = self.due?.next_ms();
        let is_gap = until_ms >= self.expected.due_ms.max(from_ms.saturating_add(SHORTEST_DAY_MS));
        is_gap.then_some(MissedSpan { from_ms, until_ms, closed_ms })
    }

    /// The last gap that a scheduled run has closed, and one that only a manual run has closed so far.
    fn gaps(&self) -> impl Iterator<Item = MissedSpan> {
        let open = self.last_manual_period().and_then(|(period, at_ms)| self.gap_before(period.start_ms(), at_ms));
        self.gap.into_iter().chain(open)
    }

    pub(crate) fn has_gap(&self) -> bool {
        self.gaps().next().is_some()
    }

    /// The last period that is known to be done, unless that is of another schedule than `once_per`.
    pub(super) fn last_done_period(&self, once_per: &OncePer) -> Option<Interval> {
        once_per.named(self.done.as_ref()?)
    }

    /// The periods that runs with `--once` have done, and when.
    fn manual_periods(&self) -> impl Iterator<Item = (Interval, u64)> {
        self.manual.ids().filter_map(|(id, at_ms)| Some((self.once_per.as_ref()?.named(id)?, at_ms)))
    }

    /// The last of these periods, apart from those that were done in advance.
    pub(super) fn last_manual_period(&self) -> Option<(Interval, u64)> {
        let begun = self.manual_periods().filter(|(period, at_ms)| period.start_ms() <= *at_ms);
        begun.max_by_key(|(period, _)| period.start_ms())
    }

    /// The time up to which manual runs without the ID of a period count for all scheduled times.
    pub(super) fn caught_up_ms(&self) -> Option<u64> {
        self.manual.until_ms()
    }

    /// Whether a manual run counts for the scheduled time `at_ms`.
    fn is_made_up(&self, at_ms: u64) -> bool {
        self.caught_up_ms() >= Some(at_ms)
            || self.manual_periods().any(|(period, _)| (period.start_ms()..period.end_ms()).contains(&at_ms))
    }

    /// Whether the period that began at `start_ms` has no success, and was overdue when the job went on to a later one.
    pub(crate) fn has_passed_over(&self, start_ms: u64) -> bool {
        let limit_ms = start_ms.saturating_add(self.overdue_after_ms.unwrap_or(0));
        self.gaps().any(|gap| gap.contains(start_ms) && gap.closed_ms > limit_ms) && !self.is_made_up(start_ms)
    }

    /// When the job's last series of missed periods began, and when it succeeded again.
    pub(crate) fn missed_ms(&self) -> Option<(u64, u64)> {
        // The stored times lack a series that began or ended with a manual run.
        let later = self.gaps().filter(|gap| Some(gap.closed_ms) > self.resumed_ms);
        let first_missed = |gap: MissedSpan| {
            let timetable = self.stored_timetable()?;
            let next = |at_ms: &u64| Some(timetable.following(*at_ms)?.0);
            let times = successors(Some(gap.from_ms.max(self.caught_up_ms().unwrap_or(0))), next);
            let missed_ms = times.take(MOST_SEARCHED).find(|at_ms| !self.is_made_up(*at_ms))?;
            gap.contains(missed_ms).then_some((missed_ms, gap.closed_ms))
        };
        later.filter_map(first_missed).max().or(self.missed_ms.zip(self.resumed_ms))
    }

    /// Returns when the job is next due and, if no run has got the key yet, when it is overdue. Manual successes move
    /// these times, and a `hold` or a dismissal at `settled_ms` satisfies every scheduled time before it.
    pub(crate) fn due(&self, settled_ms: Option<u64>) -> (Option<Due>, Option<u64>) {
        let of_id = self.last_manual_period().map(|(period, _)| period.end_ms().saturating_sub(1));
        // A first run may have been skipped for a manual run, which began before it.
        let last_ms = |done_ms| if self.due.is_some() { done_ms } else { self.by_hand_ms.unwrap_or(0).max(done_ms) };
        let since_ms = self.due.map_or(self.expected.at_ms, Due::next_ms);
        let done_ms = self.caught_up_ms().max(of_id).max(settled_ms);
        let Some(done_ms) = done_ms.filter(|at_ms| last_ms(*at_ms) >= since_ms) else {
            return (self.due, self.first_limit_ms);
        };
        let chosen = Due { after_ms: self.overdue_after_ms, chosen: true, ..Due::default() };
        let next_period = || self.stored_timetable()?.following(done_ms);
        (next_period().map(|period| self.due.unwrap_or(chosen).moved_to(period)), None)
    }

    /// When the last success ended, if the job's next deadline counts from then. A run of `--once-per` counts for the
    /// period of its ID instead.
    pub(crate) fn timed_success_ms(&self) -> Option<u64> {
        self.success_ms.filter(|_| self.once_per.is_none() || self.due.is_none())
    }

    /// Whether a run has marked `period` as done. Without `done`, only the job's due time shows that.
    pub(crate) fn has_done(&self, period: &Interval) -> bool {
        self.done.as_ref() == Some(&period.id)
            || self.manual.ids().any(|(id, _)| id == period.id)
            || self.due.is_some_and(|due| due.next_ms() >= period.end_ms())
    }
}
