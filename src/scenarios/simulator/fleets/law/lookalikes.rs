//! The exceptions to the law: fleets whose hosts and command lines look like those of other fleets, for which the
//! opposite answer is right. `--name` removes most of them.

use std::ops::Range;

use super::Law;
use crate::scenarios::simulator::calendar::MINUTE;
use crate::scenarios::simulator::fleets::draw::{Draw, Part, Style, Unit, Varying};
use crate::scenarios::simulator::fleets::history::{Start, StartResult};

impl Law<'_> {
    /// Whether no two runs have the same command line.
    fn has_unique_lines(&self) -> bool {
        match self.draw.varying {
            Some(Varying::ByBuild | Varying::ByTempFile) => true,
            Some(Varying::ByHost) => self.draw.has_pods,
            Some(Varying::ByDate) | None => false,
        }
    }

    /// Whether a healthy fleet may raise an alarm `at` this time.
    pub(super) fn looks_unhealthy(&self, at: u64) -> bool {
        let Some(change) = self.draw.change.as_ref().filter(|change| change.at < at) else { return false };
        let is_unnamed = self.draw.jobs[change.job].line.name.is_none();

        match change.part {
            // A job that has moved from the 1st to the 10th looks dead until its new line has started.
            Part::Time if !self.starts(change.job).any(|start| (change.at..at).contains(&start.at)) => true,
            // `backup 7` at 02:00 and then `backup 8` at 03:00 look like two jobs, of which the first has died.
            Part::Time | Part::Name => is_unnamed && self.has_unique_lines(),
            // No pod has gone from `backup` to `new-backup`, so a canary among pods looks like a second job.
            Part::Program if self.draw.has_pods => is_unnamed && change.canary.is_some(),
            Part::Program | Part::Arguments => is_unnamed && self.is_brief_canary(),
        }
    }

    /// Whether the canary has started both lines in one period, and both again in the next, as two jobs do.
    fn is_brief_canary(&self) -> bool {
        let Some(change) = &self.draw.change else { return false };
        let has_both = |period| {
            let starts = || self.starts(change.job).filter(|start| start.period == period);
            starts()
                .any(|new| *new.line == change.line && starts().any(|old| old.host == new.host && old.line != new.line))
        };
        super::PERIODS.into_iter().any(|period| has_both(period) && has_both(period + 1))
    }

    /// Whether the `second` run may repeat the work of the `first`.
    pub(super) fn looks_undone(&self, first: &Start<'_>, second: &Start<'_>) -> bool {
        let Draw { unit, style, change, .. } = self.draw;
        let scheduled = unit.beginning(second.period) + second.line.offset;
        // A month is never caught up on a guess.
        let may_guess = *unit == Unit::Day || *style != Style::Cron || second.at <= scheduled + 30 * MINUTE;

        if self.emptied().is_some_and(|emptied| (first.at..second.at).contains(&emptied)) {
            // An empty store cannot know that the work is done.
            may_guess
        } else if first.line.name != second.line.name {
            // `--name backup -- backup 8` after `backup 7` looks like a new job.
            may_guess && self.has_unique_lines()
        } else {
            // At 03:00 the job is moved from 02:00 to 04:00. It runs again, as under cron.
            first.line.offset != second.line.offset && change.as_ref().is_some_and(|change| change.at < scheduled)
        }
    }

    /// Whether the work of `period` may stay undone without an alarm `during` this time, which begins when it was due.
    pub(super) fn looks_healthy(&self, job: usize, period: usize, during: Range<u64>) -> bool {
        let draw = self.draw;

        // On an empty store, a job looks new, unless it starts on time or within its `--overdue-after`.
        if let Some(emptied) = self.emptied().filter(|emptied| *emptied < during.end) {
            let in_time = emptied..during.start + draw.overdue_after.unwrap_or(30 * MINUTE);
            if !self.starts(job).any(|start| start.result != StartResult::Lost && in_time.contains(&start.at)) {
                return true;
            }
        }
        if draw.has_shared_ids() && draw.has_shared_program && !self.has_failed(job, period) {
            // No host is skipped twice for the same line of its own, just as if one job's arguments varied by host.
            if draw.has_pods || draw.has_separate_hosts() {
                return true;
            }
        }
        // A line that loses a single period to another looks like an edit.
        let is_done_next = self.starts_with(StartResult::Worked, job, period + 1).count() > 0;
        draw.has_shared_ids() && is_done_next && (draw.style != Style::Id || self.has_failed(job, period))
    }

    fn has_failed(&self, job: usize, period: usize) -> bool {
        self.starts_with(StartResult::Failed, job, period).count() > 0
    }

    /// By how many periods the alarm for the work of `period` may be late.
    pub(super) fn periods_of_doubt(&self, job: usize, period: usize) -> usize {
        let draw = self.draw;
        let has_failed = draw.has_two_unnamed_jobs() && self.has_failed(job, period);
        // Lines that fail together on several hosts look like an outage, until their third time.
        let do_hosts_differ = draw.varying == Some(Varying::ByHost) || self.has_unique_lines();
        let is_joint = has_failed && do_hosts_differ && draw.jobs[job].hosts.len() > 1;
        // An edit of a line that fails or loses its ID looks like the cure, so the count begins again.
        let starts: Vec<_> = self.starts(job).filter(|start| (period..period + 3).contains(&start.period)).collect();
        let is_edited =
            (has_failed || draw.has_shared_ids()) && starts.iter().any(|start| start.line != starts[0].line);
        usize::from(is_joint) + 2 * usize::from(is_edited)
    }

    /// Whether `make backup` may fail on web1 unseen: the line succeeds on web2, and web1 succeeds with `make prune`.
    pub(super) fn has_mixed_hosts(&self) -> bool {
        let draw = self.draw;
        draw.has_two_unnamed_jobs() && !draw.has_separate_hosts() && draw.has_one_schedule()
    }
}
