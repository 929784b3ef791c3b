//! One job of a key: a row of `status`, and an item of `jobs` in its JSON.

use serde::Serialize;

use super::advice::{Advice, Adviser};
use super::texts::Texts;
use super::{JobView, detail, in_use, reason, recent, recent_results, running};
use crate::job::{History, JobState, NamedJob, OnceId, Problem, RunResult};
use crate::report::failure::MOST_SHOWN;
use crate::report::{HolderView, KeyView};
use crate::text::{instant, shown};

#[derive(Clone, Debug, Serialize)]
pub(crate) struct RowView {
    /// The job's --name; null for the runs that have no name.
    pub(crate) name: Option<String>,
    /// The job's state.
    pub(crate) state: JobState,
    /// Whether the job's state is a problem.
    pub(crate) problem: bool,
    /// The reason for the job's state, as a message.
    pub(crate) detail: String,
    /// When the job last succeeded.
    last_success_at: Option<String>,
    /// The time since the job's last success.
    pub(crate) last_success_age_ms: Option<u64>,
    /// Where and how a run of the job has failed, unless the job has succeeded since.
    pub(crate) failure: Option<String>,
    /// The time since the run in `failure` failed.
    pub(crate) last_failure_age_ms: Option<u64>,
    /// How often the job should succeed.
    expect_ms: Option<u64>,
    /// When the job becomes overdue without another success.
    due_at: Option<String>,
    /// The results of the job's runs among the last ten of its key, oldest first and without skips. If there are none,
    /// the job's last success and its open failure.
    pub(crate) recent: Vec<RunResult>,
    /// How long the job's oldest run has held the key.
    pub(crate) held_ms: Option<u64>,
    /// The host that the state is about, if that is known.
    pub(crate) host: Option<String>,
    /// The DETAIL column of `status`.
    #[serde(skip)]
    pub(crate) column: String,
    /// The label `reason` of the metrics.
    #[serde(skip)]
    pub(crate) reason: String,
    #[serde(skip)]
    pub(super) advice: Vec<Advice>,
}

/// Returns a view of each of the `jobs` of a key. `whole` is the view of the key.
pub(super) fn views(
    whole: &JobView,
    jobs: &[NamedJob<'_>],
    adviser: &Adviser<'_>,
    still_due: &[OnceId],
    lock: Option<&KeyView>,
) -> Vec<RowView> {
    if let [NamedJob { name: None, .. }] = jobs {
        return vec![RowView::of_key(whole)];
    }
    let mut rows: Vec<_> = jobs.iter().map(|job| RowView::new(job, adviser, still_due, lock)).collect();
    // The results that outlast the log have no names, so only a key's single job can show them.
    if let ([row], [job]) = (&mut rows[..], jobs)
        && recent(adviser.log).iter().all(|run| job.has(&run.line()))
    {
        row.recent = recent_results(adviser.log);
    }
    rows
}

impl RowView {
    /// The only row of a key that has no named job.
    pub(super) fn of_key(key: &JobView) -> Self {
        Self {
            name: None,
            state: key.state,
            problem: key.problem,
            detail: key.detail.clone(),
            last_success_at: key.last_success_at.clone(),
            last_success_age_ms: key.last_success_age_ms,
            failure: key.failure.clone(),
            last_failure_age_ms: key.last_failure_age_ms,
            expect_ms: key.expect_ms,
            due_at: key.due_at.clone(),
            recent: key.recent.clone(),
            held_ms: key.held_ms,
            host: key.host.clone(),
            column: key.row.as_ref().unwrap_or(&key.detail).clone(),
            reason: key.gauges.reason.clone(),
            advice: key.advice.clone(),
        }
    }

    fn new(job: &NamedJob<'_>, adviser: &Adviser<'_>, still_due: &[OnceId], lock: Option<&KeyView>) -> Self {
        let Adviser { log, health, .. } = *adviser;
        let NamedJob { state, deadline, ref problems, .. } = *job;
        let name = job.name.as_deref();
        let still_due: Vec<_> = still_due.iter().filter(|open| job.has(&open.job)).cloned().collect();
        let run = lock.and_then(|lock| lock_of(lock, name));
        let holder = lock.and_then(|lock| holder(lock, run, state, log));
        let holder_host = run.or_else(|| lock?.oldest_running()).and_then(|run| run.who.host.clone());
        let in_use = holder.clone().map(|text| (text, holder_host));
        let (reason, host) = reason(state, problems.first().copied(), in_use, still_due.first(), deadline, log);
        let remarks = detail::remarks(health, state, log, &|line| job.has(line));
        let texts = Texts::new(adviser, problems, &still_due, &reason, holder, remarks);
        let failure = problems.iter().find_map(|it| if let Problem::Failing(it) = it { Some(it) } else { None });
        let success_ms = health.success_of(name);

        let mut results: Vec<_> =
            recent(log).iter().filter(|run| job.has(&run.line())).filter_map(|run| run.result).collect();
        if results.is_empty() {
            let failed = failure.filter(|it| Some(it.run.at_ms) > success_ms).and_then(|it| it.run.result);
            results.extend(success_ms.map(|_| RunResult::Succeeded).into_iter().chain(failed));
        }
        Self {
            name: job.name.clone(),
            state,
            problem: state.is_problem(),
            column: with_name(name, texts.row.as_ref().unwrap_or(&texts.detail)),
            detail: with_name(name, &texts.detail),
            last_success_at: success_ms.map(instant),
            last_success_age_ms: success_ms.map(|at_ms| log.now_ms.saturating_sub(at_ms)),
            failure: failure.map(|failure| detail::failure(failure, log)),
            last_failure_age_ms: failure.map(|failure| log.now_ms.saturating_sub(failure.run.at_ms)),
            expect_ms: deadline.map(|deadline| deadline.every_ms),
            due_at: deadline.map(|deadline| deadline.overdue_at_ms).filter(|due_ms| *due_ms > 0).map(instant),
            recent: results,
            held_ms: run.map(|run| run.held_ms),
            host,
            reason: with_name(name, &problems.first().map_or(reason, |problem| detail::label(problem, log))),
            advice: texts.advice,
        }
    }
}

/// The oldest run of the job `name` that holds the key.
pub(crate) fn lock_of<'a>(lock: &'a KeyView, name: Option<&str>) -> Option<&'a HolderView> {
    let runs = lock.holders.iter().filter(|holder| !holder.ended && holder.who.once_name.as_deref() == name);
    runs.max_by_key(|holder| holder.held_ms)
}

/// Describes the job's own `run`, or else whoever has the key, unless that does not matter to a job in this `state`.
fn holder(lock: &KeyView, run: Option<&HolderView>, state: JobState, log: &History) -> Option<String> {
    match run {
        Some(run) if state == JobState::Running && lock.oldest_running()?.claim != run.claim => {
            Some(running(run, 1, log))
        }
        _ if matches!(state, JobState::Ok | JobState::Idle) => None,
        _ => in_use(lock, log),
    }
}

/// Makes `text` begin with the job's name.
pub(crate) fn with_name(name: Option<&str>, text: &str) -> String {
    let Some(name) = name.map(|name| shown(name, MOST_SHOWN)) else { return text.into() };
    let prefix = format!("{name}: ");
    if text.is_empty() { name } else { format!("{prefix}{}", text.strip_prefix(&prefix).unwrap_or(text)) }
}
