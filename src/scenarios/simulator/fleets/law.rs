//! The law for a drawn fleet. It knows what was drawn, and none of rlock's rules:
//!
//! - Each period's work is done, or an alarm is raised by the end of the next period.
//! - A host that fails in three successive periods raises an alarm.
//! - No period's work is done twice.
//! - No alarm is raised before something has gone wrong.
//!
//! An alarm is a problem in `status`, or a run that rlock refuses. `lookalikes.rs` has all exceptions.

mod lookalikes;

use super::super::calendar::MINUTE;
use super::draw::{Draw, PERIODS, Trouble};
use super::history::{History, LOOKS, Start, StartResult, shown};

pub(super) struct Violation {
    /// When it is certain.
    pub(super) at: u64,
    pub(super) text: String,
}

struct Law<'a> {
    draw: &'a Draw,
    history: &'a History<'a>,
}

pub(super) fn judge(draw: &Draw, history: &History<'_>) -> Result<(), Violation> {
    let law = Law { draw, history };
    law.no_false_alarm()?;
    for job in 0..draw.jobs.len() {
        for period in PERIODS {
            law.no_repeat(job, period)?;
            law.no_silent_loss(job, period)?;
            law.no_hidden_host(job, period)?;
        }
    }
    Ok(())
}

impl Law<'_> {
    fn starts(&self, job: usize) -> impl Iterator<Item = &Start<'_>> {
        self.history.starts.iter().filter(move |start| start.job == job)
    }

    fn starts_with(&self, result: StartResult, job: usize, period: usize) -> impl Iterator<Item = &Start<'_>> {
        self.starts(job).filter(move |start| start.period == period && start.result == result)
    }

    /// When the store has returned empty.
    fn emptied(&self) -> Option<u64> {
        self.draw.span_of(Trouble::DataLoss).map(|span| span.end)
    }

    fn violation(&self, at: u64, job: usize, period: usize, what: &str) -> Result<(), Violation> {
        let day = shown(self.draw.unit.beginning(period), "%m-%d");
        Err(Violation { at, text: format!("{} of {day} {what}", self.draw.jobs[job].task) })
    }

    fn no_false_alarm(&self) -> Result<(), Violation> {
        use StartResult::{Failed, Lost, Refused, TurnedAway};

        let starts = &self.history.starts;
        let mishaps = starts.iter().filter(|start| matches!(start.result, Failed | Lost | TurnedAway));
        let healthy_until = match mishaps.map(|start| start.at).chain(self.emptied()).min() {
            _ if self.draw.has_shared_ids() => 0,
            first => first.unwrap_or(u64::MAX),
        };

        let refusals = starts.iter().filter(|start| start.result == Refused).map(|start| start.at);
        let alarms = self.history.alarms.iter().copied().chain(refusals);
        match alarms.filter(|at| *at < healthy_until && !self.looks_unhealthy(*at)).min() {
            Some(at) => Err(Violation { at, text: "a healthy fleet raises an alarm".into() }),
            None => Ok(()),
        }
    }

    fn no_repeat(&self, job: usize, period: usize) -> Result<(), Violation> {
        let works: Vec<_> = self.starts_with(StartResult::Worked, job, period).collect();
        match works.windows(2).find(|pair| self.draw.style.is_once() && !self.looks_undone(pair[0], pair[1])) {
            Some(pair) => self.violation(pair[1].at, job, period, "is done twice"),
            None => Ok(()),
        }
    }

    fn no_silent_loss(&self, job: usize, period: usize) -> Result<(), Violation> {
        let unit = self.draw.unit;
        let Some(due) = self.due(job, period) else { return Ok(()) };
        let deadline = self.deadline(period + self.periods_of_doubt(job, period));
        if deadline > unit.beginning(PERIODS.end) || self.starts_with(StartResult::Worked, job, period).count() > 0 {
            return Ok(());
        }

        // An alarm does not count if it vanishes within the period, although the work stays undone.
        let last_look = unit.beginning(period) + unit.days().last().unwrap() + LOOKS[1];
        let is_shown = self.history.alarms.iter().any(|at| (last_look..deadline).contains(at));
        let is_refused =
            self.starts(job).any(|start| start.result == StartResult::Refused && (due..deadline).contains(&start.at));
        if is_shown || is_refused || self.looks_healthy(job, period, due..deadline) {
            return Ok(());
        }
        self.violation(deadline, job, period, "is not done, and raises no alarm")
    }

    /// When cron was to start `job` in this `period`. `None` if the job owes no work for it.
    fn due(&self, job: usize, period: usize) -> Option<u64> {
        let beginning = self.draw.unit.beginning(period);
        // A job that is moved from 04:00 to 02:00 at 03:00 has no time on that day, as under cron.
        let start = self.starts(job).find(|start| start.at / MINUTE == (beginning + start.line.offset) / MINUTE)?;

        // Without an expectation, rlock is not asked to notice that a run is absent.
        let is_absent = matches!(start.result, StartResult::Lost | StartResult::TurnedAway);
        (self.draw.style.has_expectation() || !is_absent).then_some(start.at)
    }

    /// The end of the period after `period`, or after the freeze or outage that reaches into those two.
    fn deadline(&self, period: usize) -> u64 {
        let unit = self.draw.unit;
        let pauses = [Trouble::Outage, Trouble::DataLoss, Trouble::Freeze].map(|trouble| self.draw.span_of(trouble));
        let pauses = pauses.into_iter().flatten().filter(|pause| pause.start < unit.beginning(period + 2));
        unit.beginning(pauses.map(|pause| unit.period_at(pause.end)).fold(period, usize::max) + 2)
    }

    fn no_hidden_host(&self, job: usize, period: usize) -> Result<(), Violation> {
        let unit = self.draw.unit;
        if self.draw.has_pods || self.has_mixed_hosts() || period < PERIODS.start + 2 || period + 1 == PERIODS.end {
            return Ok(());
        }
        let failure =
            |host, period| self.starts_with(StartResult::Failed, job, period).find(|start| start.host == host);

        for &host in &self.draw.jobs[job].hosts {
            let [Some(first), Some(_), Some(third)] = [period - 2, period - 1, period].map(|it| failure(host, it))
            else {
                continue;
            };
            let end = unit.beginning(period + 2);
            let is_forgotten = self.emptied().is_some_and(|emptied| (first.at..end).contains(&emptied));
            if !is_forgotten && !self.history.alarms.iter().any(|at| (third.at..end).contains(at)) {
                return self.violation(end, job, period, &format!("fails on web{host} again, and raises no alarm"));
            }
        }
        Ok(())
    }
}
