//! Keeps a job overdue for a day after a missed period of a day or more, so that its next success hides that from no
//! daily check.

use super::{Deadline, Health, OnceId};
use crate::job::JobSchedule;
use crate::job::schedule::timetable::SHORTEST_DAY_MS;

/// For how long a missed period keeps its job overdue after its end, or after a deadline that a freeze has postponed.
const REPORTED_MS: u64 = 24 * 3_600_000;

impl Health<'_> {
    /// The `next` deadline of a job or, unless that has passed, the earlier one of a period that the job has missed.
    pub(super) fn or_missed(&self, next: Deadline) -> Deadline {
        let missed = if self.log.now_ms > next.overdue_at_ms { None } else { self.missed(&next) };
        missed.filter(|missed| missed.overdue_at_ms < next.overdue_at_ms).unwrap_or(next)
    }

    /// The deadline of a period of a day or more that the job has passed over, for as long as that is reported.
    fn missed(&self, next: &Deadline) -> Option<Deadline> {
        let line = next.line.as_ref()?;
        let job = self.job(line).filter(|job| job.has_gap())?;
        let timetable = job.stored_timetable()?;
        let now_ms = self.log.now_ms;

        // Such a period contains one of these times if it has ended in the last 24 hours, or a freeze has postponed it.
        let recent = [REPORTED_MS, SHORTEST_DAY_MS].map(|ago_ms| now_ms.saturating_sub(ago_ms));
        let frozen =
            self.freezes.iter().flat_map(|[_, until_ms]| [timetable.before_period_of(until_ms), Some(until_ms)]);
        let periods = recent.into_iter().chain(frozen.flatten()).filter_map(|at_ms| timetable.around(at_ms));

        let is_owed = |&(start_ms, end_ms): &(u64, u64)| {
            end_ms - start_ms >= SHORTEST_DAY_MS && job.has_passed_over(start_ms) && !self.is_settled(line, start_ms)
        };
        let reported = periods.filter(is_owed).filter_map(|(start_ms, end_ms)| {
            let ended =
                Deadline { overdue_at_ms: end_ms, next_ms: Some(start_ms), is_postponed: false, ..next.clone() };
            let deadline = self.after_freezes(ended);
            (now_ms < end_ms.max(deadline.overdue_at_ms).saturating_add(REPORTED_MS)).then_some(deadline)
        });
        reported.min_by_key(|deadline| deadline.overdue_at_ms)
    }

    /// Whether a dismissal or a `hold` has satisfied the job's scheduled time `at_ms`.
    fn is_settled(&self, line: &JobSchedule, at_ms: u64) -> bool {
        let totals = &self.log.totals;
        let hold = totals.last_hold_ms.filter(|_| self.configured.counts_holds && self.is_configured(line));
        totals.excused_ms(line).max(hold.map(|[_, ended_ms]| ended_ms)) >= Some(at_ms)
    }

    /// Whether `deadline` is that of a period which its job has passed over.
    pub(super) fn is_of_missed_period(&self, deadline: &Deadline) -> bool {
        self.job(&deadline.job()).zip(deadline.next_ms).is_some_and(|(job, start_ms)| job.has_passed_over(start_ms))
    }

    /// The ID that makes up the period of such a `deadline`, if the job has `--once-per`.
    pub(super) fn missed_id(&self, deadline: &Deadline) -> Option<OnceId> {
        let present = self.present_id(&deadline.job()).filter(|_| self.is_of_missed_period(deadline))?;
        let id = self.once_per(&present.job)?.at(deadline.next_ms?)?.id;
        Some(OnceId { period: Some(self.past_period(&present.job, &id)?), id, ..present })
    }
}
