//! The health of a key's jobs, as `status`, `check` and the metrics show it.

mod advice;
mod detail;
pub(crate) mod effects;
pub(crate) mod hints;
mod rerun;
pub(crate) mod rows;
mod texts;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use serde::Serialize;

pub(super) use self::advice::options_of;
use self::advice::{Advice, Adviser};
pub(super) use self::rerun::Rerun;
use self::rows::RowView;
use self::texts::Texts;
use super::failure::{MOST_SHOWN, host};
use super::phrases::FOLLOWED;
use super::{HolderView, KeyView, and_more};
use crate::claim::Limit;
use crate::exit::Error;
use crate::job::once::OnceRecord;
use crate::job::{
    Configured, Deadline, Failure, Health, History, JobState, LogEntry, LogEvent, OnceId, Problem, RECENT_RUNS,
    RunResult, RunVerdict,
};
use crate::report::local_time::{local_time, local_zone};
use crate::text::{escape, instant, short_ms, shown};

/// How many log entries to read for the RECENT column of `status`. Runs with steps may need more.
pub(crate) const RECENT_ENTRIES: usize = 4 * RECENT_RUNS;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct JobView {
    /// The format version.
    v: u8,
    /// The key.
    pub(crate) key: String,
    /// The worst state of the key's jobs, such as ok or failing.
    pub(crate) state: JobState,
    /// Whether the job's state is a problem.
    pub(crate) problem: bool,
    /// The reason for the job's state, as a message.
    pub(crate) detail: String,
    /// When a run last succeeded.
    last_success_at: Option<String>,
    /// The time since the last success.
    pub(crate) last_success_age_ms: Option<u64>,
    /// Where and how a run has failed, unless a success has followed.
    pub(crate) failure: Option<String>,
    /// The time since the run in `failure` failed.
    pub(crate) last_failure_age_ms: Option<u64>,
    /// How often the job should succeed.
    pub(crate) expect_ms: Option<u64>,
    /// When the job becomes overdue without another success.
    due_at: Option<String>,
    /// The results of the last ten runs that the log has, oldest first and without skips.
    pub(crate) recent: Vec<RunResult>,
    /// The number of holders whose run has not ended.
    pub(crate) holders: usize,
    /// How long the oldest holder whose run has not ended has held the key.
    pub(crate) held_ms: Option<u64>,
    /// The number of waiters, as far as the store counts them.
    pub(crate) waiters: usize,
    /// The host that the state is about, if that is known.
    pub(crate) host: Option<String>,
    /// The first scheduled time that has no success.
    next_at: Option<String>,
    /// The first scheduled time of the last series of periods without a success, once a success has followed.
    last_missed_at: Option<String>,
    /// The time since a `hold` last released the key.
    pub(crate) last_hold_age_ms: Option<u64>,
    /// What to do, best first for each problem. Each item has its `problem` and `text` as messages, its `action`
    /// (retry, `mark_done`, dismiss, retire, stop or inspect), and a `command` for a shell or null. In a command, the
    /// last word COMMAND stands for the job's own command. A retry has no such word if that is in the config file.
    advice: Vec<Advice>,
    /// The key's jobs, worst first: an object for each name, and one for all runs without a name.
    pub(crate) jobs: Vec<RowView>,
    /// The DETAIL column of `status`, if that is shorter than `detail`.
    #[serde(skip)]
    row: Option<String>,
    /// The remarks that the DETAIL column leaves out.
    #[serde(skip)]
    notes: Vec<String>,
    #[serde(skip)]
    pub(crate) gauges: Gauges,
}

/// A job's values for the metrics. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gauges {
    /// A short reason for the job's state. For a problem, it does not change as time passes.
    pub(crate) reason: String,
    /// Whether the key's log was read.
    pub(crate) has_log: bool,
    pub(crate) failed_ms: Option<u64>,
    pub(crate) overdue_ms: Option<u64>,
    pub(crate) missed_ms: Option<u64>,
    pub(crate) frozen_until_ms: Option<u64>,
}

impl JobView {
    /// Evaluates a key's job from its `log` and configuration. `lock` must be given if the key is in use.
    pub(crate) fn new(key: &str, log: &History, lock: Option<&KeyView>, configured: &Configured) -> Self {
        let totals = &log.totals;
        let health = health(log, lock, configured);
        let problems = health.problems();
        let failures = health.failures();
        let deadlines = health.deadlines();
        let deadline = deadlines.first();
        let state = health.state(&problems);
        let holder = lock.and_then(|lock| in_use(lock, log));
        let still_due = health.still_due();
        let holder_host = lock.and_then(|lock| lock.oldest_running()?.who.host.clone());
        let in_use = holder.clone().map(|text| (text, holder_host));
        let (reason, host) = reason(state, problems.first(), in_use, still_due.first(), deadline, log);
        let adviser = Adviser { key, log, health: &health, configured };
        let remarks = detail::remarks(&health, state, log, &|_| true);
        let Texts { detail, row, notes, advice } =
            Texts::new(&adviser, &Vec::from_iter(&problems), &still_due, &reason, holder, remarks);
        let open_since_ms = still_due.iter().filter_map(|open| Some(open.period.as_ref()?.start_ms()));
        let gauges = Gauges {
            reason: problems.first().map_or(reason, |problem| detail::label(problem, log)),
            has_log: true,
            failed_ms: failures.first().map(|failure| failure.run.at_ms),
            overdue_ms: deadline.map(|deadline| deadline.overdue_at_ms),
            missed_ms: health.jobs().filter_map(|(line, job)| Some(health.missed_ms(&line, job)?.0)).max(),
            frozen_until_ms: health.frozen_until_ms(),
        };
        let whole = Self {
            v: 1,
            key: key.into(),
            state,
            problem: state.is_problem(),
            detail,
            last_success_at: totals.last_success_ms.map(instant),
            last_success_age_ms: log.last_success_age_ms(),
            failure: failures.first().map(|failure| detail::failure(failure, log)),
            last_failure_age_ms: gauges.failed_ms.map(|at_ms| log.now_ms.saturating_sub(at_ms)),
            expect_ms: deadline.map(|deadline| deadline.every_ms),
            due_at: gauges.overdue_ms.filter(|due_ms| *due_ms > 0).map(instant),
            recent: recent_results(log),
            holders: lock.map_or(0, |lock| lock.holders.iter().filter(|holder| !holder.ended).count()),
            held_ms: lock.and_then(KeyView::oldest_running).map(|holder| holder.held_ms),
            waiters: lock.map_or(0, KeyView::waiting),
            host,
            next_at: open_since_ms.chain(deadline.and_then(|deadline| deadline.next_ms)).min().map(instant),
            last_missed_at: gauges.missed_ms.map(instant),
            last_hold_age_ms: totals.last_hold_ms.map(|[_, ended_ms]| log.now_ms.saturating_sub(ended_ms)),
            advice,
            jobs: Vec::new(),
            row,
            notes,
            gauges,
        };
        Self { jobs: rows::views(&whole, &health.by_name(&problems, deadlines), &adviser, &still_due, lock), ..whole }
    }

    /// Builds the view of a `pattern` that matches no job, or only those that are retired.
    pub(crate) fn unmatched(pattern: &str, is_retired: bool) -> Self {
        let mut whole = Self::new(pattern, &History::default(), None, &Configured::default());
        whole.detail = if is_retired { "the job is retired" } else { "no such job is in the log" }.into();
        Self { jobs: vec![RowView::of_key(&whole)], ..whole }
    }

    /// Builds the view of a damaged key or an invalid config table, for which only the error `refusal` is known.
    pub(crate) fn refused(key: &str, refusal: Error) -> Self {
        let configured = Configured { refusal: Some(refusal), ..Configured::default() };
        let mut job = Self::new(key, &History::default(), None, &configured);
        job.gauges.has_log = false;
        job
    }

    /// Whether the job has no known run and no expected interval.
    pub(crate) fn is_unknown(&self) -> bool {
        self.state == JobState::Missing && self.expect_ms.is_none()
    }
}

/// Explains a job's `state`, and returns the host that this is about. `in_use` has both for the key's holder.
fn reason(
    state: JobState,
    worst: Option<&Problem<'_>>,
    in_use: Option<(String, Option<String>)>,
    still_due: Option<&OnceId>,
    deadline: Option<&Deadline>,
    log: &History,
) -> (String, Option<String>) {
    match (worst, in_use, still_due) {
        (Some(problem), ..) => detail::cause(problem, log),
        (_, Some(holder), _) => holder,
        (.., Some(open)) => (detail::still_due(open), None),
        _ if state == JobState::Missing => ("no run in the log".into(), None),
        _ => (deadline.map(|it| detail::deadline(it, log.now_ms)).unwrap_or_default(), None),
    }
}

/// Evaluates a key's health from its `log`, and from its `lock` if the key is in use.
pub(crate) fn health<'a>(log: &'a History, lock: Option<&KeyView>, configured: &'a Configured) -> Health<'a> {
    let Some(lock) = lock else { return Health::new(log, Vec::new(), false, configured) };
    let grant = |holder: &HolderView| LogEntry {
        at_ms: log.now_ms.saturating_sub(holder.held_ms),
        event: LogEvent::Acquired,
        id: Some(holder.claim),
        limit: Some(Limit::of(holder.limit)),
        metadata: holder.who.to_members(),
        ..LogEntry::default()
    };
    let grants = lock.holders.iter().filter(|holder| !holder.ended).map(grant).collect();
    let runs = lock.queue.iter().filter(|waiter| !waiter.who.acquired);
    let queued = runs.map(|waiter| LogEntry { metadata: waiter.who.to_members(), ..LogEntry::default() }.line());
    Health::new(log, grants, lock.foreign.is_some(), configured)
        .with_waiters(lock.waiting() > 0, queued.collect())
        .with_freezes(lock.freezes.iter().map(|freeze| freeze.stored.clone()).collect())
}

/// Lists the periods that the key's jobs still owe after a freeze, each with the command that makes it up.
pub(crate) fn owed(key: &str, log: &History, configured: &Configured) -> Vec<String> {
    let adviser = Adviser { key, log, health: &health(log, None, configured), configured };
    adviser.health.owed().iter().flat_map(|deadline| adviser.on_owed(deadline)).collect()
}

/// Returns the command that retries the ID of `record`, unless only `status` can say what to do.
pub(super) fn retry(key: &str, log: &History, configured: &Configured, record: &OnceRecord) -> Option<Rerun> {
    let adviser = Adviser { key, log, health: &health(log, None, configured), configured };
    adviser.plain_retry(record)
}

/// Formats a time to the minute in this host's zone, as in `2027-03-01 02:30 UTC+01:00`.
fn minute(at_ms: u64) -> String {
    let time = local_time(at_ms);
    format!("{} {}", time.rsplit_once(':').map_or(&*time, |(minute, _)| minute), local_zone([at_ms]))
}

/// Formats a time in a job's `zone`, as in `2027-03-01 02:30 CET`, or else in this host's zone.
pub(super) fn minute_in(at_ms: u64, zone: Option<TimeZone>) -> String {
    let at = at_ms.try_into().ok().and_then(|at_ms| Timestamp::from_millisecond(at_ms).ok());
    at.zip(zone)
        .map_or_else(|| minute(at_ms), |(at, zone)| ZonedDateTime::new(at, zone).strftime("%F %R %Z").to_string())
}

/// Returns the warning about a success dated in the future, whose age would stay 0 until the clock catches up.
pub(crate) fn dated_ahead(ahead_ms: u64) -> String {
    format!("last success dated {} ahead: check the store's clock", short_ms(ahead_ms))
}

fn recent(log: &History) -> Vec<&LogEntry> {
    let mut runs: Vec<_> = log.entries.iter().filter(|entry| entry.result.is_some() && !entry.is_skip()).collect();
    runs.split_off(runs.len().saturating_sub(RECENT_RUNS))
}

/// Returns the recent runs' results, merged from the log and from the list kept with the key's totals. The log
/// may have lost older runs, and that list lacks the runs of older rlock versions.
fn recent_results(log: &History) -> Vec<RunResult> {
    let logged = recent(log);
    let older = &log.totals.recent[..log.totals.recent.len().saturating_sub(logged.len())];
    older.iter().copied().chain(logged.iter().filter_map(|run| run.result)).collect()
}

/// Describes a job's failure with its age, as in `3h ago: dump: exit 2 on web3`.
pub(crate) fn failure_with_age(failure: &Failure, log: &History) -> String {
    let age_ms = log.now_ms.saturating_sub(log.happened_ms(&failure.run));
    format!("{} ago: {}", short_ms(age_ms), detail::failure(failure, log))
}

fn in_use(lock: &KeyView, log: &History) -> Option<String> {
    let waiting = if lock.waiting() > 0 { format!("; {} waiting", lock.waiting()) } else { String::new() };
    let background = lock.holders.iter().find_map(|holder| log.background_wait(holder.claim));
    let background = background.map(|wait| format!("; {}", escape(wait.why))).unwrap_or_default();
    let text = match (lock.oldest_running(), &lock.foreign) {
        (Some(holder), _) if holder.who.freeze && lock.freezes.iter().all(|freeze| freeze.until_at.is_none()) => {
            let state = if lock.freezes.is_empty() { "is ending" } else { "waits for other keys" };
            format!("a freeze on {} {state}", host(holder.who.clone()))
        }
        (Some(holder), _) if holder.who.acquired => {
            let who = holder
                .who
                .label
                .as_ref()
                .map_or_else(|| format!("acquired on {}", host(holder.who.clone())), |label| shown(label, MOST_SHOWN));
            let until = format!("until {}", minute(log.now_ms.saturating_add(holder.left_ms)));
            let end = if holder.is_followed() { FOLLOWED } else { &until };
            format!("{who}, {}", log.why_outlived(holder.claim, &holder.who.to_members()).map_or(end.into(), escape))
        }
        (Some(holder), _) => running(holder, lock.holders.len(), log) + &background,
        (None, foreign) => foreign.as_ref()?.what.clone(),
    };
    Some(text + &waiting)
}

fn running(holder: &HolderView, count: usize, log: &History) -> String {
    let is_alike = |run: &&LogEntry| !run.is_failure() && run.line().given_name() == holder.who.once_name.as_deref();
    let mut lengths: Vec<_> = recent(log).into_iter().filter(is_alike).filter_map(|run| run.held_ms).collect();
    lengths.sort_unstable();
    let usually = lengths.get(lengths.len() / 2).map(|median| format!(", usually {}", short_ms(*median)));
    let stalled = holder.not_renewed_ms.map(|since| format!(", not renewed for {}", short_ms(since)));
    let who = host(holder.who.clone()) + &and_more(count - 1);
    let skipped = skips_since(log.now_ms.saturating_sub(holder.held_ms), log);
    format!("on {who} for {}{}{skipped}", short_ms(holder.held_ms), stalled.or(usually).unwrap_or_default())
}

/// Says how many runs have found the key busy since `since_ms`. `log` may lack the oldest of them.
fn skips_since(since_ms: u64, log: &History) -> String {
    let is_busy = |entry: &&LogEntry| entry.verdict() == Some(RunVerdict::Result(RunResult::Busy));
    match log.entries.iter().filter(is_busy).filter(|run| run.cause().is_none() && run.at_ms >= since_ms).count() {
        0 => String::new(),
        1 => "; 1 run was skipped since".into(),
        count => format!("; at least {count} runs were skipped since"),
    }
}
