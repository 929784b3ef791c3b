//! What a freeze does to a job's deadlines. It postpones alarms, and cancels no work of a day or longer.

use std::iter::successors;
use std::time::Duration;

use super::{Deadline, Health, OnceId};
use crate::claim::freeze::Freeze;
use crate::clock::ms;
use crate::job::schedule::timetable::SHORTEST_DAY_MS;
use crate::job::{Cause, Job, JobSchedule, LogEntry};

/// The shortest period that is still owed after a freeze.
const OWED_MS: u64 = SHORTEST_DAY_MS;

impl Health<'_> {
    /// Adds the freezes that hold the key or wait for it. Only those that are complete postpone alarms.
    pub(crate) fn with_freezes(mut self, freezes: Vec<Freeze>) -> Self {
        let (waiting, complete): (Vec<_>, Vec<_>) = freezes.into_iter().partition(|freeze| freeze.is_waiting);
        self.waiting_freezes = waiting;
        self.frozen_until_ms = complete.iter().map(|freeze| freeze.until_ms).max();
        if let Some((grant, until_ms)) = self.acquired.first().zip(self.frozen_until_ms) {
            self.freezes.set(grant.at_ms, until_ms);
        }
        self
    }

    /// When the key's last freeze ends.
    pub(crate) fn frozen_until_ms(&self) -> Option<u64> {
        self.frozen_until_ms
    }

    /// How old the success at `success_ms` may get, if it should be followed by another within `usual`.
    pub(crate) fn allowed_age(&self, success_ms: u64, usual: Duration) -> Duration {
        let mut limit_ms = success_ms.saturating_add(ms(usual));
        let mut postponed_by = None;
        for window in self.freezes.iter() {
            if postponed_by.is_some_and(|earlier| !self.jobs().any(|(line, _)| self.has_tried(&line, earlier, window)))
            {
                break;
            }
            let is_held_up = self.jobs().any(|(line, _)| self.has_held_up(&line, window));
            let later_ms = interval_limit_ms(limit_ms, ms(usual), window, is_held_up);
            if later_ms > limit_ms {
                postponed_by = Some(window);
            }
            limit_ms = later_ms;
        }
        Duration::from_millis(limit_ms - success_ms)
    }

    /// Postpones `deadline` by each window in turn. A job that has died is postponed only once, or a freeze every night
    /// would hide it.
    pub(super) fn after_freezes(&self, mut deadline: Deadline) -> Deadline {
        let mut postponed_by = None;
        for window in self.freezes.iter() {
            if postponed_by.is_some_and(|earlier| !self.has_tried(&deadline.job(), earlier, window)) {
                break;
            }
            let before_ms = deadline.overdue_at_ms;
            deadline = self.after_freeze(deadline, window);
            if deadline.overdue_at_ms > before_ms {
                postponed_by = Some(window);
            }
        }
        deadline
    }

    /// Whether the job has tried to run since the `earlier` window began, so that a `later` one may postpone it again.
    fn has_tried(&self, line: &JobSchedule, [from_ms, _]: [u64; 2], [_, until_ms]: [u64; 2]) -> bool {
        // A run that waits behind the present freeze has logged nothing yet.
        let is_waiting = self.log.now_ms < until_ms && self.queued.iter().any(|run| run.name() == line.name());
        let last_ms = match self.job(line) {
            Some(job) => Some(job.at_ms()),
            // Only the config file expects this job, such as a `hold`, so any run on the key counts.
            None => self.log.entries.iter().filter(|run| run.result.is_some()).map(|run| run.at_ms).max(),
        };
        is_waiting || last_ms >= Some(from_ms)
    }

    fn after_freeze(&self, mut deadline: Deadline, [from_ms, until_ms]: [u64; 2]) -> Deadline {
        // A job that was overdue before stays so, and one that is next due afterwards has lost nothing.
        if deadline.overdue_at_ms < from_ms || deadline.next_ms >= Some(until_ms) {
            return deadline;
        }

        if deadline.next_ms.is_none() {
            let is_held_up = self.has_held_up(&deadline.job(), [from_ms, until_ms]);
            let limit_ms =
                interval_limit_ms(deadline.overdue_at_ms, deadline.every_ms, [from_ms, until_ms], is_held_up);
            deadline.is_postponed |= deadline.overdue_at_ms <= until_ms;
            return Deadline { overdue_at_ms: limit_ms, ..deadline };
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
        let (timetable, next_ms) = self.timetable(&deadline.job()).zip(deadline.next_ms)?;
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

    /// Whether `failure` is a wait that has run out in a freeze, and hides no other failure of its job. Only earlier
    /// releases log that as a failure.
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

    /// Whether the job has tried to run since the freeze began, and has not succeeded.
    fn has_held_up(&self, line: &JobSchedule, [from_ms, _]: [u64; 2]) -> bool {
        // The grant of a run that is going has updated `at_ms` too.
        self.job(line).is_some_and(|job| job.at_ms() >= from_ms && job.success_ms() < Some(from_ms))
    }

    /// The deadlines of the jobs that still owe a period of a day or longer after the last freeze: it has postponed
    /// them, or turned their run away.
    pub(crate) fn owed(&self) -> Vec<&Deadline> {
        let Some(freeze @ [_, until_ms]) = self.freezes.iter().last() else { return Vec::new() };
        let is_owed = |deadline: &&Deadline| {
            let is_open = deadline.next_ms.map_or(deadline.every_ms >= OWED_MS, |next_ms| next_ms < until_ms);
            is_open && (deadline.is_postponed || self.has_held_up(&deadline.job(), freeze))
        };
        self.deadlines().iter().filter(is_owed).collect()
    }

    /// The IDs of `--once-per` that the job of an owed `deadline` lacks, oldest first and up to the present period.
    pub(crate) fn owed_ids(&self, deadline: &Deadline) -> Vec<OnceId> {
        let line = deadline.job();
        let Some((present, once_per)) = self.present_id(&line).zip(self.once_per(&line)) else { return Vec::new() };
        // If the job was overdue before the freeze, begin with the freeze: `status` already reports earlier periods.
        let frozen_ms = self.freezes.iter().last().map(|[from_ms, _]| from_ms);
        let since_ms = deadline.next_ms.filter(|_| deadline.is_postponed).or(deadline.next_ms.max(frozen_ms));
        let first = since_ms.and_then(|at_ms| once_per.at(at_ms));
        let periods = successors(first, |period| once_per.at(period.end_ms()));
        let begun = periods.take_while(|period| period.start_ms() <= self.log.now_ms);
        let open = begun.filter(|period| !self.job(&line).is_some_and(|job| job.has_done(period)));
        let long = open.filter(|period| period.end_ms() - period.start_ms() >= OWED_MS);
        long.map(|period| OnceId { id: period.id.clone(), period: Some(period), ..present.clone() }).collect()
    }
}

/// Postpones `limit_ms`, by which a job that should succeed `every_ms` is overdue. `is_held_up` is whether the freeze
/// has kept one of its runs from starting.
fn interval_limit_ms(limit_ms: u64, every_ms: u64, [from_ms, until_ms]: [u64; 2], is_held_up: bool) -> u64 {
    let afresh_ms = until_ms.saturating_add(every_ms);
    let is_short = every_ms < OWED_MS;
    match limit_ms {
        _ if limit_ms < from_ms || limit_ms > afresh_ms => limit_ms,
        _ if limit_ms <= until_ms || is_short && is_held_up => afresh_ms,
        // The job's host may have been down for the maintenance, so that time does not count.
        _ if is_short => afresh_ms.min(limit_ms.saturating_add(until_ms.saturating_sub(from_ms))),
        _ => limit_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::ClaimId;
    use crate::exit::ExitKind;
    use crate::job::Configured;
    use crate::job::History;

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
            let health = Health::new(&log, Vec::new(), false, &configured);
            assert_eq!(!health.failures().is_empty(), is_failing, "{code_before} {timeout_ms}");
        }
    }
}
