//! What a freeze does to a job's deadlines. It postpones alarms, and cancels no work of a day or longer.

use std::time::Duration;

use super::{Deadline, Health};
use crate::clock::ms;
use crate::history::jobs::{Job, JobSchedule};
use crate::history::timetable::SHORTEST_DAY_MS;
use crate::history::{Cause, LogEntry};

/// The shortest period that is still owed after a freeze.
const OWED_MS: u64 = SHORTEST_DAY_MS;

impl Health<'_> {
    /// When the freeze that has the key ends.
    pub(crate) fn frozen_until_ms(&self) -> Option<u64> {
        self.frozen_until_ms
    }

    /// How old the success at `success_ms` may get, if it should be followed by another within `usual`.
    pub(crate) fn allowed_age(&self, success_ms: u64, usual: Duration) -> Duration {
        let limit_ms =
            self.freezes.iter().fold(success_ms.saturating_add(ms(usual)), |limit_ms, [from_ms, until_ms]| {
                let is_postponed = limit_ms >= from_ms && (limit_ms <= until_ms || ms(usual) < OWED_MS);
                if is_postponed { limit_ms.max(until_ms.saturating_add(ms(usual))) } else { limit_ms }
            });
        Duration::from_millis(limit_ms - success_ms)
    }

    pub(super) fn after_freezes(&self, deadline: Deadline) -> Deadline {
        self.freezes.iter().fold(deadline, |deadline, freeze| self.after_freeze(deadline, freeze))
    }

    fn after_freeze(&self, mut deadline: Deadline, [from_ms, until_ms]: [u64; 2]) -> Deadline {
        // A job that was overdue before stays so, and one that is next due afterwards has lost nothing.
        if deadline.overdue_at_ms < from_ms || deadline.next_ms >= Some(until_ms) {
            return deadline;
        }

        if let Some(excused_ms) = self.excused_by_freeze(&deadline, until_ms) {
            let excused = self.deadlines_if(&|_| Some(excused_ms)).into_iter().find(|it| it.line == deadline.line);
            deadline = excused.filter(|it| it.overdue_at_ms > deadline.overdue_at_ms).unwrap_or(deadline);
        }

        let is_due_inside = deadline.next_ms.is_some_and(|next_ms| (from_ms..until_ms).contains(&next_ms));
        if is_due_inside || deadline.overdue_at_ms <= until_ms {
            deadline.overdue_at_ms = until_ms.saturating_add(deadline.allowance_ms);
            deadline.is_postponed = true;
        }
        deadline
    }

    /// The time up to which the job's periods are shorter than a day, but at most `until_ms`. `None` if the first
    /// period that it owes is a longer one.
    fn excused_by_freeze(&self, deadline: &Deadline, until_ms: u64) -> Option<u64> {
        let Some((timetable, next_ms)) = self.timetable(&deadline.job()).zip(deadline.next_ms) else {
            return (deadline.every_ms < OWED_MS).then_some(until_ms);
        };
        // A schedule with both kinds, such as twice on working days, has its long period last, or runs again after it.
        let is_short = |at_ms| timetable.around(at_ms).is_some_and(|(start_ms, end_ms)| end_ms - start_ms < OWED_MS);
        if is_short(until_ms) {
            Some(until_ms)
        } else {
            timetable.before_period_of(until_ms).filter(|at_ms| *at_ms >= next_ms && is_short(*at_ms))
        }
    }

    /// When the job's last series of missed periods began, and when it succeeded again, unless a freeze excuses it.
    pub(crate) fn missed_ms(&self, line: &JobSchedule, job: &Job) -> Option<(u64, u64)> {
        let is_excused = |(start_ms, end_ms): (u64, u64)| {
            let is_frozen = self.freezes.iter().any(|[from_ms, until_ms]| from_ms < end_ms && start_ms < until_ms);
            is_frozen && end_ms - start_ms < OWED_MS
        };
        let period = |at_ms| self.timetable(line)?.around(at_ms);
        job.missed_ms().filter(|(missed_ms, _)| !period(*missed_ms).is_some_and(is_excused))
    }

    /// Whether `failure` is a wait that has run out in a freeze, which earlier releases count as a failure, and hides no
    /// other failure of its job.
    pub(super) fn has_only_met_freezes(&self, failure: &LogEntry, line: &JobSchedule) -> bool {
        let has_met_freeze = |run: &LogEntry| {
            run.cause() == Some(Cause::TimedOut)
                && self.freezes.iter().any(|[from_ms, until_ms]| (from_ms..=until_ms).contains(&run.at_ms))
        };
        let job = self.job(line);
        let of_hosts: Vec<_> = job.iter().flat_map(|job| job.failures()).collect();
        let known = self.log.totals.kept_failures().iter().chain(&of_hosts);
        let mut since_success = known.filter(|run| Some(run.at_ms) > job.and_then(Job::success_ms));
        has_met_freeze(failure) && since_success.all(|run| has_met_freeze(run) || run.line().name() != line.name())
    }

    /// The deadlines of the jobs that still owe a period of a day or longer after the last freeze: it has postponed
    /// them, or turned their run away.
    pub(crate) fn owed(&self) -> Vec<Deadline> {
        let Some([from_ms, until_ms]) = self.freezes.iter().last() else { return Vec::new() };
        let is_owed = |deadline: &Deadline| {
            let job = self.job(&deadline.job());
            let was_turned_away = job.is_some_and(|job| job.at_ms() >= from_ms && job.success_ms() < Some(from_ms));
            let is_open = deadline.next_ms.map_or(deadline.every_ms >= OWED_MS, |next_ms| next_ms < until_ms);
            is_open && (deadline.is_postponed || was_turned_away)
        };
        self.deadlines().into_iter().filter(is_owed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::ClaimId;
    use crate::exit::ExitKind;
    use crate::history::History;
    use crate::settings::Configured;

    #[test]
    fn a_wait_of_an_earlier_release_that_runs_out_in_a_freeze_is_no_failure() {
        for (code_before, timeout_ms, is_failing) in [(0, 50, false), (1, 50, true), (0, 200, true)] {
            let mut log = History { now_ms: 300, ..History::default() };
            let frozen = LogEntry::frozen(ClaimId::from_bits(0), String::new(), 100);
            let timeout = LogEntry::finished(ExitKind::Busy, 75).with_cause(Some(Cause::TimedOut));
            for (at_ms, entry) in
                [(1, LogEntry::finished(ExitKind::Ok, code_before)), (2, frozen), (timeout_ms, timeout)]
            {
                let id = Some(ClaimId::from_bits(at_ms.into()));
                log.totals.add(LogEntry { at_ms, id, metadata: r#""pid":1,"cmd":"a""#.into(), ..entry }, false);
            }
            let configured = Configured::default();
            let failures = Health::new(&log, Vec::new(), false, &configured).failures();
            assert_eq!(!failures.is_empty(), is_failing, "{code_before} {timeout_ms}");
        }
    }
}
