//! When each job of a key is overdue.

use super::{MOST_AHEAD_MS, dated_ahead, minute, named};
use crate::clock::ms;
use crate::history::due::Due;
use crate::history::expectation::Expectation;
use crate::history::{History, Totals};
use crate::report::HolderView;
use crate::report::failure::MOST_SHOWN;
use crate::settings::Configured;
use crate::text::{short_ms, shown};

/// What is expected of one job. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(super) struct Deadline {
    name: String,
    /// That of its last run.
    pub(super) host: Option<String>,
    pub(super) every_ms: u64,
    pub(super) overdue_at_ms: u64,
    /// The first scheduled time that has no success.
    pub(super) next_ms: Option<u64>,
}

impl Deadline {
    /// Of all that the log expects, the earliest first. Until a run has ended with an expectation, its word as the
    /// holder counts, or else that of the config file.
    pub(super) fn all(log: &History, run: Option<&HolderView>, configured: &Configured) -> Vec<Self> {
        let totals = &log.totals;
        let mut all = Vec::new();
        for (name, job) in totals.jobs().filter(|(_, job)| !job.is_replaced()) {
            let own_run = run.filter(|run| run.who.once_name.as_deref().unwrap_or_default() == name);
            let Some(usual) = Self::new(job.expected(), job.success_ms(), job.due(), own_run.is_some()) else {
                continue;
            };
            // No run has ended with a note of its timetable.
            let own_limit_ms = own_run.and_then(|run| run.who.overdue_ms).filter(|_| job.due().is_none());
            let first_limit_ms = own_limit_ms.into_iter().chain(job.first_limit_ms()).min();
            let overdue_at_ms = first_limit_ms.unwrap_or(usual.overdue_at_ms);
            all.push(Self { name: name.into(), host: job.host().map(Into::into), overdue_at_ms, ..usual });
        }
        if all.iter().all(|deadline| deadline.next_ms.is_none()) {
            // It also knows the runs of earlier releases.
            let of_key = Self::new(totals.expected, totals.last_success_ms, None, false);
            all.extend(of_key.filter(|of_key| all.iter().all(|it| of_key.overdue_at_ms < it.overdue_at_ms)));
        }
        if all.is_empty() {
            all.extend(run.and_then(|run| Self::of_first_run(log, run, configured)));
        }
        if all.is_empty() {
            all.extend(Self::of_config_file(totals, configured));
        }
        all.sort_by_key(|deadline| deadline.overdue_at_ms);
        all
    }

    fn new(expected: Expectation, success_ms: Option<u64>, due: Option<Due>, is_running: bool) -> Option<Self> {
        let usual_ms = expected.overdue_at_ms(success_ms)?;
        Some(Self {
            every_ms: expected.every_ms,
            overdue_at_ms: due.map_or(usual_ms, |due| due.overdue_at_ms(usual_ms, is_running)),
            next_ms: due.map(Due::next_ms),
            ..Self::default()
        })
    }

    fn of_first_run(log: &History, run: &HolderView, configured: &Configured) -> Option<Self> {
        let began_ms = log.now_ms.saturating_sub(run.held_ms);
        let every_ms = run.who.expect_ms.or(configured.every.map(ms))?;
        let due_ms = run.who.due_ms.unwrap_or(began_ms.saturating_add(every_ms));
        let expected = Expectation { every_ms, due_ms, ..Expectation::default() };
        let usual = Self::new(expected, log.totals.last_success_ms, None, true)?;
        let limit_ms = run.who.overdue_ms.or_else(|| configured.timetable.as_ref()?.first_limit_ms(began_ms));
        Some(Self { overdue_at_ms: limit_ms.unwrap_or(usual.overdue_at_ms), host: run.who.host.clone(), ..usual })
    }

    /// A `hold` cannot succeed, so a job that has only those is expected to run.
    fn of_config_file(totals: &Totals, configured: &Configured) -> Option<Self> {
        let expected = Expectation { every_ms: ms(configured.every?), ..Expectation::default() };
        let (began_ms, ended_ms) = match totals.last_success_ms {
            None => totals.last_hold_ms.map(|[began_ms, ended_ms]| (began_ms, ended_ms)).unzip(),
            success_ms => (None, success_ms),
        };
        let due = ended_ms.and_then(|end| configured.timetable.as_ref()?.due(began_ms.unwrap_or(end), began_ms, end));
        Self::new(expected, ended_ms, due, false)
    }

    /// Why the job is overdue, if it is.
    pub(super) fn complaint(&self, log: &History) -> Option<String> {
        let ahead_ms = log.totals.last_success_ms.unwrap_or(0).saturating_sub(log.now_ms);
        if ahead_ms > MOST_AHEAD_MS {
            return Some(dated_ahead(ahead_ms));
        }
        let host = self.host.as_ref().map(|host| format!(", last run on {}", shown(host, MOST_SHOWN)));
        (log.now_ms > self.overdue_at_ms).then(|| self.text(log.now_ms) + &host.unwrap_or_default())
    }

    pub(super) fn text(&self, now_ms: u64) -> String {
        let text = match self.next_ms {
            None => format!("expected every {}", short_ms(self.every_ms)),
            Some(next_ms) if next_ms > now_ms => format!("next due {}", minute(next_ms)),
            Some(next_ms) => format!("due since {}", minute(next_ms)),
        };
        named(&self.name, &text)
    }
}
