//! When each job of a key is overdue.

use super::turned_away::BlockingFreeze;
use super::{Health, Owing, host_of};
use crate::claim::metadata;
use crate::clock::ms;
use crate::job::schedule::due::Due;
use crate::job::schedule::expectation::Expectation;
use crate::job::schedule::timetable::Timetable;
use crate::job::{Job, JobSchedule};

/// When one job must next succeed. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deadline {
    /// The job's name and schedule; `None` if the expectation is that of the config file or the whole key.
    pub(crate) line: Option<JobSchedule>,
    /// The host on which the job is running, or else that of its last run.
    pub(crate) host: Option<String>,
    pub(crate) every_ms: u64,
    pub(crate) overdue_at_ms: u64,
    /// The first scheduled time that has no success.
    pub(crate) next_ms: Option<u64>,
    /// How long the job has for a success, from `next_ms` or else from its last success.
    pub(super) allowance_ms: u64,
    /// Whether a freeze has postponed the deadline without excusing the run.
    pub(super) is_postponed: bool,
    /// If the job is overdue, the freeze that has turned its run away.
    pub(crate) freeze: Option<BlockingFreeze>,
    /// Set if the run is owed although the job's schedule counts its period as skipped.
    pub(crate) owing: Option<Owing>,
}

impl Deadline {
    /// The job's name and schedule, which are empty if no run has stated them.
    pub(crate) fn job(&self) -> JobSchedule {
        self.line.clone().unwrap_or_default()
    }

    fn new(expected: Expectation, success_ms: Option<u64>, due: Option<Due>, is_running: bool) -> Option<Self> {
        let usual_ms = expected.overdue_at_ms(success_ms)?;
        let overdue_at_ms = due.map_or(usual_ms, |due| due.overdue_at_ms(usual_ms, is_running));
        Some(Self {
            every_ms: expected.every_ms,
            overdue_at_ms,
            allowance_ms: due.map_or(expected.every_ms, |due| overdue_at_ms.saturating_sub(due.next_ms())),
            next_ms: due.map(Due::next_ms),
            ..Self::default()
        })
    }
}

impl Health<'_> {
    /// The deadlines of all jobs, earliest first. Falls back to the config file if no run has stated an expectation.
    pub(crate) fn deadlines(&self) -> &[Deadline] {
        self.known.deadlines.get_or_init(|| {
            let usual = self.deadlines_if(&|job| self.log.totals.excused_ms(job));
            let mut all: Vec<_> = usual
                .into_iter()
                .map(|deadline| self.with_blocking_freeze(self.or_missed(self.after_freezes(deadline))))
                .collect();
            all.sort_by_cached_key(|deadline| deadline.overdue_at_ms);
            all
        })
    }

    /// The deadlines without freezes, if each job owed no success up to its `excused_ms`.
    pub(super) fn deadlines_if(&self, excused_ms: &dyn Fn(&JobSchedule) -> Option<u64>) -> Vec<Deadline> {
        let totals = &self.log.totals;
        let mut all: Vec<_> =
            self.jobs().filter_map(|(line, job)| self.deadline_of(excused_ms(&line), line, job)).collect();
        let excused_ms = excused_ms(&JobSchedule::default());
        if !totals.jobs().iter().any(|(line, _)| line.is_scheduled()) {
            // Fall back to the single expectation of the whole key.
            all.extend(Deadline::new(totals.expected, totals.last_success_ms.max(excused_ms), None, false));
        }
        if all.is_empty() {
            all.extend(self.deadline_of_holder(excused_ms).or_else(|| self.deadline_of_table(excused_ms)));
        }
        all
    }

    fn deadline_of(&self, excused_ms: Option<u64>, line: JobSchedule, job: &Job) -> Option<Deadline> {
        let counts_holds = self.configured.counts_holds && self.is_configured(&line);
        let hold_ms = if counts_holds { self.log.totals.last_hold_ms.map(|[_, ended_ms]| ended_ms) } else { None };
        let is_running = self.running.contains(&line)
            || counts_holds && self.runs.iter().any(|run| metadata::is_hold(&run.metadata));
        let settled_ms = hold_ms.max(excused_ms);
        let (due, first_limit_ms) = job.due(settled_ms);
        // A run may outlast its period by as much as the last one did.
        let success_ms = if is_running { job.success_ms() } else { job.timed_success_ms() };
        let usual = Deadline::new(job.expected(), success_ms.max(settled_ms), due, is_running)?;
        let own_run = self.runs.iter().find(|run| run.line().matches(&line)).or(self.runs.first());
        let holder = if is_running { own_run.and_then(host_of) } else { None };
        let usual = Deadline {
            line: Some(line),
            host: holder.or(job.host().map(Into::into)),
            overdue_at_ms: first_limit_ms.unwrap_or(usual.overdue_at_ms),
            ..usual
        };
        Some(if is_running { usual } else { self.or_owed(usual, job, excused_ms) })
    }

    /// When the current holder's job is overdue according to the config file, if the holder states no expectation.
    fn deadline_of_holder(&self, excused_ms: Option<u64>) -> Option<Deadline> {
        let grant = self.runs.first()?;
        let every_ms = ms(self.configured.every?);
        let began_ms = grant.at_ms.max(excused_ms.unwrap_or(0));
        let limit_ms = self.configured.timetable.as_ref().and_then(|it| it.first_limit_ms(began_ms));
        let since_ms = began_ms.max(self.log.totals.last_success_ms.unwrap_or(0));
        let overdue_at_ms = limit_ms.unwrap_or(since_ms.saturating_add(every_ms));
        Some(Deadline { host: host_of(grant), every_ms, overdue_at_ms, ..Deadline::default() })
    }

    /// When the job of a key that nobody holds is overdue according to the config file. A `hold` never counts as a
    /// success, so it is only expected to run.
    fn deadline_of_table(&self, excused_ms: Option<u64>) -> Option<Deadline> {
        let Self { log, configured, .. } = self;
        let expected = Expectation { every_ms: ms(configured.every?), ..Expectation::default() };
        let success_ms = log.totals.last_success_ms;
        let counts_holds = configured.counts_holds || success_ms.is_none();
        let (began_ms, ended_ms) = match log.totals.last_hold_ms {
            Some([began_ms, ended_ms]) if counts_holds && Some(ended_ms) > success_ms => {
                (Some(began_ms), Some(ended_ms))
            }
            _ => (None, success_ms),
        };
        let due = configured.timetable.as_ref().and_then(|timetable| {
            let end_ms = ended_ms.or(excused_ms)?;
            let due = timetable.due(began_ms.unwrap_or(end_ms), began_ms, end_ms)?;
            Some(if excused_ms > ended_ms { due.moved_to(timetable.following(excused_ms?)?) } else { due })
        });
        Deadline::new(expected, ended_ms.max(excused_ms), due, false)
    }

    /// The scheduled times of a job, by its runs or else by the config file.
    pub(super) fn timetable(&self, line: &JobSchedule) -> Option<Timetable> {
        if line.is_scheduled() { self.job(line)?.stored_timetable() } else { self.configured.timetable.clone() }
    }
}
