//! Decides the health of a key's jobs from its log, its holders and this host's config file. No clock, no I/O, no
//! wording.

mod by_hand;
mod configured;
mod deadlines;
mod declared;
mod dismissal;
mod failures;
mod freezes;
mod missed;
mod named;
mod owed;
mod periods;
mod relatives;
mod remedies;
mod stuck;
mod turned_away;

use serde::Serialize;

use std::cell::OnceCell;
use std::collections::HashMap;

pub(crate) use self::by_hand::Caveat;
pub(crate) use self::configured::Configured;
pub(crate) use self::deadlines::Deadline;
pub use self::dismissal::RetireTarget;
pub(crate) use self::failures::Failure;
pub(crate) use self::named::NamedJob;
pub(crate) use self::owed::Owing;
pub(crate) use self::periods::{OnceId, attempts_left};
pub(crate) use self::remedies::Remedy;
pub(super) use self::stuck::{LEAST_HELD_MS, usual_limit_ms};
pub(crate) use self::stuck::{MOST_FREEZE_WAIT_MS, MOST_KEPT_OPEN_MS};
use crate::claim::ClaimId;
use crate::claim::freeze::Freeze;
use crate::exit::Error;
use crate::job::{Freezes, History, Job, JobSchedule, Jobs, LogEntry, MOST_JOBS};

/// How far ahead of the store's clock a success may be dated: clocks differ a little across a quorum or a failover.
pub(crate) const MOST_AHEAD_MS: u64 = 60_000;

/// The state of a job, ordered worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JobState {
    /// A problem: its runs are refused for a mistake in the config file of this host, or for a damaged record.
    /// With the key `*`: the store cannot log.
    Misconfigured,
    /// A problem: a run has failed, and no success of its job has followed. Or one host keeps failing.
    Failing,
    /// A problem: a run has held the key for longer than its --warn-held, or without that option for so long that it
    /// probably hangs. Or a background process has kept it open for an hour, or a freeze has waited for an hour.
    Stuck,
    /// A problem: a success was expected by now.
    Overdue,
    /// A problem: the job should have run, but the log has no run.
    Missing,
    /// A freeze holds the key.
    Frozen,
    /// The key is held by an acquire, or by another program.
    Held,
    /// A run or a hold has the key.
    Running,
    /// The job has succeeded.
    Ok,
    /// It has no success and no open failure: its runs were skipped, released or dismissed.
    Idle,
    /// An operator has retired it; status leaves it out.
    Retired,
}

impl JobState {
    /// Whether the state needs an operator's attention, and makes `status` exit 1.
    pub(crate) fn is_problem(self) -> bool {
        self <= Self::Missing
    }
}

/// A problem with a job that needs an operator's attention.
pub(crate) enum Problem<'a> {
    Misconfigured(&'a Error),
    Failing(&'a Failure),
    /// A run has held the key too long. Contains its grant, and for how many milliseconds it may hold.
    Stuck(&'a LogEntry, u64),
    /// A run has waited too long for background work. Contains its grant, and the text that names the process.
    KeptOpen(&'a LogEntry, &'a str),
    /// A freeze has waited too long for its keys.
    WaitingFreeze(&'a Freeze),
    Overdue(&'a Deadline),
    /// The last success is dated this many milliseconds in the future, which would hide an overdue job.
    DatedAhead(u64),
    Missing,
}

impl Problem<'_> {
    pub(crate) fn state(&self) -> JobState {
        match self {
            Self::Misconfigured(_) => JobState::Misconfigured,
            Self::Failing(_) => JobState::Failing,
            Self::Stuck(..) | Self::KeptOpen(..) | Self::WaitingFreeze(_) => JobState::Stuck,
            Self::Overdue(_) | Self::DatedAhead(_) => JobState::Overdue,
            Self::Missing => JobState::Missing,
        }
    }

    /// The job that is failing or overdue; `None` for the other problems.
    pub(crate) fn job(&self) -> Option<JobSchedule> {
        match self {
            Self::Failing(failure) => Some(failure.line.clone()),
            Self::Overdue(deadline) => Some(deadline.job()),
            _ => None,
        }
    }
}

/// The log, holders and configuration of one key, from which its health is decided.
pub(crate) struct Health<'a> {
    log: &'a History,
    configured: &'a Configured,
    /// The log entries of the grants to each `run` and `hold` that has the key now, oldest first.
    runs: Vec<LogEntry>,
    /// The same for each `acquire`, whose steps can keep the key too.
    acquired: Vec<LogEntry>,
    /// Whether an `acquire` or another program has the key.
    is_held: bool,
    has_waiters: bool,
    queued: Vec<JobSchedule>,
    /// The key's past maintenance windows, and the present one.
    freezes: Freezes,
    frozen_until_ms: Option<u64>,
    waiting_freezes: Vec<Freeze>,
    /// The store's records of the key's jobs, updated with what the current holders' metadata says about their jobs.
    jobs: Jobs,
    /// The names and schedules of the jobs that are running now.
    running: Vec<JobSchedule>,
    known: HealthCache,
}

/// The results that are worked out only once. Each covers all jobs of the key, and the advice on each job asks for it.
#[derive(Default)]
struct HealthCache {
    failures: OnceCell<Vec<Failure>>,
    deadlines: OnceCell<Vec<Deadline>>,
    /// The job whose record lists each failed run.
    jobs_of_failures: OnceCell<HashMap<Option<ClaimId>, JobSchedule>>,
}

impl<'a> Health<'a> {
    /// Collects the state of a key. `grants` are the log entries of the holders whose runs have not ended. `is_foreign`
    /// is whether another program holds the key.
    pub(crate) fn new(
        log: &'a History,
        mut grants: Vec<LogEntry>,
        is_foreign: bool,
        configured: &'a Configured,
    ) -> Self {
        grants.sort_by_cached_key(|grant| grant.at_ms);
        let is_acquired = |grant: &LogEntry| grant.owner().is_some_and(|owner| owner.acquired);
        let is_held = grants.first().map_or(is_foreign, is_acquired);
        let acquired: Vec<_> = grants.extract_if(.., |grant| is_acquired(grant)).collect();
        let mut jobs = log.totals.jobs().clone();
        let mut running = Vec::new();
        for grant in grants.iter().filter(|grant| Some(grant.at_ms) > log.totals.last_retirement_ms()) {
            running.extend(jobs.add(grant, false));
        }

        Self {
            log,
            configured,
            runs: grants,
            acquired,
            is_held,
            has_waiters: false,
            queued: Vec::new(),
            freezes: log.totals.freezes.clone(),
            frozen_until_ms: None,
            waiting_freezes: Vec::new(),
            jobs,
            running,
            known: HealthCache::default(),
        }
    }

    /// Adds whether anybody waits for the key, and the jobs of the runs that are known to be `queued`.
    pub(crate) fn with_waiters(self, has_waiters: bool, queued: Vec<JobSchedule>) -> Self {
        Self { has_waiters, queued, ..self }
    }

    /// The key's jobs that are still monitored, each with its name and schedule.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = (JobSchedule, &Job)> {
        self.jobs.iter().filter(|(_, job)| job.is_monitored())
    }

    fn job(&self, line: &JobSchedule) -> Option<&Job> {
        self.jobs().find(|(other, _)| other.matches(line)).map(|(_, job)| job)
    }

    /// Whether the key has as many scheduled jobs as the store tracks, so that one more job would evict one of them.
    pub(crate) fn is_full(&self) -> bool {
        self.jobs().filter(|(line, _)| line.is_scheduled()).count() >= MOST_JOBS
    }

    /// Whether the last success came from an unnamed, unscheduled run that counted for none of the key's other jobs.
    pub(crate) fn has_stray_success(&self) -> bool {
        let last_ms = self.jobs().filter_map(|(_, job)| job.success_ms()).max();
        let mut credited = self.jobs().filter(|(_, job)| job.success_ms() == last_ms);
        last_ms.is_some() && self.jobs().count() > 1 && credited.all(|(line, _)| line == JobSchedule::default())
    }

    /// Returns the key's problems, worst first.
    pub(crate) fn problems(&self) -> Vec<Problem<'_>> {
        let History { totals, now_ms, .. } = self.log;
        let mut problems: Vec<_> = self.failures().iter().map(Problem::Failing).collect();
        problems.extend(self.stuck());
        let deadlines = self.deadlines();
        let ahead_ms = totals.last_success_ms.unwrap_or(0).saturating_sub(*now_ms);
        if !deadlines.is_empty() && totals.count() == 0 && self.runs.is_empty() {
            problems.extend(self.refusal().is_none().then_some(Problem::Missing));
        } else if !deadlines.is_empty() && ahead_ms > MOST_AHEAD_MS {
            problems.push(Problem::DatedAhead(ahead_ms));
        } else {
            problems.extend(deadlines.iter().filter(|it| *now_ms > it.overdue_at_ms).map(Problem::Overdue));
        }
        let is_retired = problems.is_empty() && self.activity() == JobState::Retired;
        let refusal = if is_retired { None } else { self.refusal() };
        refusal.map(Problem::Misconfigured).into_iter().chain(problems).collect()
    }

    /// The key's state: that of the worst of its `problems`, or else its activity.
    pub(crate) fn state(&self, problems: &[Problem<'_>]) -> JobState {
        problems.first().map_or_else(|| self.activity(), Problem::state)
    }

    /// The state that the key has if there is no problem.
    pub(crate) fn activity(&self) -> JobState {
        let totals = &self.log.totals;
        let retired_ms = self.jobs.iter().filter(|(_, job)| job.is_retired()).map(|(_, job)| job.at_ms()).max();
        let are_all_retired = self.jobs().next().is_none() && retired_ms > totals.last_run_ms;

        if self.frozen_until_ms.is_some() {
            JobState::Frozen
        } else if self.is_held {
            JobState::Held
        } else if !self.runs.is_empty() {
            JobState::Running
        } else if totals.expected.retired || are_all_retired && self.configured.every.is_none() {
            // After `retire db`, or after `retire --job dump db` for the last job, unless the config file expects one.
            JobState::Retired
        } else if totals.count() == 0 {
            JobState::Missing
        } else if totals.last_success_ms.is_some() {
            JobState::Ok
        } else {
            // `--skip -- backup` has only ever found the key busy.
            JobState::Idle
        }
    }

    /// The configuration error that keeps every run on the key from starting. A configured ttl that is valid only for
    /// `rlock acquire` is such an error if a `run` or a `hold` would use it.
    fn refusal(&self) -> Option<&Error> {
        let totals = &self.log.totals;
        let needs_ttl = if self.jobs().next().is_some() {
            self.jobs().any(|(_, job)| !job.has_own_ttl())
        } else {
            self.configured.every.is_some() || totals.last_success_ms.is_some() || totals.last_hold_ms.is_some()
        };
        let ttl_refusal = if needs_ttl { self.configured.ttl_refusal.as_ref() } else { None };
        self.configured.refusal.as_ref().or(ttl_refusal)
    }

    /// Whether the configured ttl refuses the runs of `job`, while other jobs of the key have a ttl of their own.
    pub(crate) fn lacks_ttl(&self, job: &Job) -> bool {
        self.configured.ttl_refusal.is_some() && !job.has_own_ttl() && self.jobs().any(|(_, other)| other.has_own_ttl())
    }

    /// Whether this host's config file expects the job with the name and schedule in `line`.
    fn is_configured(&self, line: &JobSchedule) -> bool {
        self.configured.line.as_ref().is_some_and(|configured| configured.matches(line))
    }
}

/// The host of a run, if its metadata names it.
pub(crate) fn host_of(run: &LogEntry) -> Option<String> {
    run.owner()?.host
}
