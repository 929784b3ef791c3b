//! Finds the jobs, failures and missed runs that the options of `rlock retire` select.

use std::collections::{BTreeMap, BTreeSet};

use super::{Deadline, Health, host_of};
use crate::claim::ClaimId;
use crate::job::log::RetiredItems;
use crate::job::{JobSchedule, LogEntry, LogEvent};

/// The job and host that `retire` is limited to. Without any option, it retires the whole key.
#[derive(Clone, Debug, Default)]
pub struct RetireTarget {
    pub(crate) job: Option<String>,
    /// The value of `--host`. An empty string selects runs whose host is unknown.
    pub(crate) host: Option<String>,
    /// Whether the jobs stay expected, and only their present problems end.
    pub(crate) dismiss: bool,
}

impl RetireTarget {
    pub(crate) fn is_whole_key(&self) -> bool {
        self.job.is_none() && self.host.is_none() && !self.dismiss
    }

    /// Whether `--job` is absent, or names this job.
    pub(crate) fn selects(&self, line: &JobSchedule) -> bool {
        self.job.as_ref().is_none_or(|job| job == line.name() || *job == line.label())
    }
}

impl Health<'_> {
    /// What `retire` clears for `target`. It lists no job and no failure if the whole key is retired.
    pub(crate) fn ends(&self, target: &RetireTarget) -> RetiredItems {
        let RetireTarget { host, dismiss, .. } = target;
        let stored = self.stored_failures();
        let lost = ids(stored.iter().chain(self.log.totals.kept_failures()).filter(|run| run.event == LogEvent::Lost));
        if target.is_whole_key() {
            return RetiredItems { lost, ..RetiredItems::default() };
        }
        let is_on_host = |run: &LogEntry| host.as_ref().is_none_or(|host| *host == host_of(run).unwrap_or_default());
        let is_retired = |line: &JobSchedule| host.is_none() && !dismiss && target.selects(line);
        RetiredItems {
            jobs: self.jobs().map(|(line, _)| line).filter(is_retired).collect(),
            failures: ids(stored.iter().filter(|run| is_on_host(run) && target.selects(&self.line_of(run)))),
            lost,
            host: host.clone(),
            excused: if *dismiss { self.excuses(target) } else { BTreeMap::new() },
        }
    }

    fn excuses(&self, target: &RetireTarget) -> BTreeMap<String, u64> {
        let selected = self.deadlines().iter().filter(|deadline| target.selects(&deadline.job()));
        selected.filter_map(|deadline| Some((deadline.job().label(), self.excuse(deadline)?))).collect()
    }

    /// The time up to which a job that is failing or overdue must be excused, so that only a further missed run makes
    /// it overdue. Of the failed run, the past periods and the present, that is the earliest that is enough.
    fn excuse(&self, deadline: &Deadline) -> Option<u64> {
        let now_ms = self.log.now_ms;
        let job = deadline.job();
        let failed = self.failure_of(&job);
        if failed.is_none() && now_ms <= deadline.overdue_at_ms {
            return None;
        }
        let (failed_ms, past_ms) = match self.timetable(&job) {
            // The next run of a cron expression is at its next time, whereas today's run of `day` may be yet to come.
            Some(timetable) if timetable.is_cron() => (None, None),
            Some(timetable) => (failed.map(|run| run.began_ms()), timetable.before_period_of(now_ms)),
            None => (failed.map(|run| run.at_ms), None),
        };
        let is_enough = |until_ms: &u64| {
            let moved = self.deadlines_if(&|_| Some(*until_ms));
            moved.iter().any(|it| it.line == deadline.line && it.overdue_at_ms > now_ms)
        };
        Some(failed_ms.into_iter().chain(past_ms).find(is_enough).unwrap_or(now_ms))
    }
}

/// The distinct claims of these runs.
fn ids<'a>(runs: impl Iterator<Item = &'a LogEntry>) -> Vec<ClaimId> {
    runs.filter_map(|run| run.id).collect::<BTreeSet<_>>().into_iter().collect()
}
