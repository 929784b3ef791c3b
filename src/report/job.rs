//! The one judgement of a job's state, from its key's log and holders.

mod deadline;
mod failures;

use serde::Serialize;

use self::deadline::Deadline;
use self::failures::Failure;
use super::failure::{MOST_SHOWN, describe, host};
use super::{HolderView, KeyView, and_more};
use crate::clock::ms;
use crate::exit::Error;
use crate::history::{History, LogEntry, RECENT_RUNS, RunResult, word};
use crate::settings::Configured;
use crate::suggestion;
use crate::text::{escape, instant, local_time, short_ms, shown};

/// How many entries of the log the recent runs take at most, unless they have steps.
pub(crate) const RECENT_ENTRIES: usize = 4 * RECENT_RUNS;
/// How far ahead of the store's clock a success may be dated: the servers of a quorum, or of a failover, differ a little.
pub(crate) const MOST_AHEAD_MS: u64 = 60_000;

/// The worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JobState {
    /// A problem: its runs are refused for a mistake in the config file of this host.
    Misconfigured,
    /// A problem: a run has failed, and no success of its job has followed. Or one host keeps failing.
    Failing,
    /// A problem: a run has held the key for longer than its --warn-held.
    Stuck,
    /// A problem: a success was expected by now.
    Overdue,
    /// A problem: the job should have run, and no run is on record.
    Missing,
    /// The key is held by an acquire, as for a freeze, or by another program.
    Held,
    /// A run or a hold has the key.
    Running,
    /// The job has succeeded.
    Ok,
    /// Its runs have neither succeeded nor failed: they were skipped or released.
    Idle,
    /// An operator has retired it; status leaves it out.
    Retired,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct JobView {
    /// The format version.
    v: u8,
    /// The key.
    pub(crate) key: String,
    /// One of the states below.
    pub(crate) state: JobState,
    /// Whether that is a problem.
    pub(crate) problem: bool,
    /// The reason, as a message.
    pub(crate) detail: String,
    /// When a run last succeeded.
    last_success_at: Option<String>,
    /// The time since then.
    pub(crate) last_success_age_ms: Option<u64>,
    /// Where and how a run has failed, unless a success has followed.
    pub(crate) failure: Option<String>,
    /// The time since then.
    pub(crate) last_failure_age_ms: Option<u64>,
    /// How often the job should succeed.
    pub(crate) expect_ms: Option<u64>,
    /// When it is overdue without another success.
    due_at: Option<String>,
    /// The results of the last ten runs that the log has, oldest first and without skips.
    pub(crate) recent: Vec<RunResult>,
    /// The number of holders whose run has not ended.
    pub(crate) holders: usize,
    /// The time since the grant of the oldest.
    pub(crate) held_ms: Option<u64>,
    /// The number of waiters, as far as the store counts them.
    pub(crate) waiters: usize,
    /// The host that the state is about, if that is known.
    pub(crate) host: Option<String>,
    /// The first scheduled time that has no success.
    next_at: Option<String>,
    /// The first scheduled time of the last series of periods without a success, once a success has followed.
    last_missed_at: Option<String>,
    #[serde(skip)]
    pub(crate) gauges: Gauges,
}

/// What the metrics say of a job. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gauges {
    /// The part of the detail that explains the state. For a problem, it does not change as time passes.
    pub(crate) reason: String,
    pub(crate) failed_ms: Option<u64>,
    pub(crate) overdue_ms: Option<u64>,
    pub(crate) missed_ms: Option<u64>,
}

/// One reason for a state.
struct Finding {
    state: JobState,
    text: String,
    host: Option<String>,
}

impl Finding {
    fn new(state: JobState, text: impl Into<String>, host: Option<String>) -> Self {
        Self { state, text: text.into(), host }
    }
}

impl JobView {
    /// `lock` is needed if the key is in use.
    pub(crate) fn new(key: &str, log: &History, lock: Option<&KeyView>, configured: &Configured) -> Self {
        let totals = &log.totals;
        let run = lock.and_then(KeyView::oldest_running).filter(|holder| !holder.who.acquired);
        let deadlines = Deadline::all(log, run, configured);
        let failures = Failure::all(log, run.is_some());
        let mut findings = problems(log, run, configured, &failures, &deadlines);
        findings.extend(lock.and_then(|lock| in_use(lock, log)));
        if findings.is_empty() {
            findings.push(at_rest(log, deadlines.first()));
        }
        let mut details: Vec<_> = findings.iter().map(|finding| finding.text.clone()).collect();
        details.extend(failures::remarks(log, &failures));
        let is_in_use = lock.is_some_and(|lock| !lock.free);
        let way_out = match findings[0].state {
            JobState::Failing if failures.iter().all(Failure::is_of_host) => Some("if that host is mended or gone"),
            JobState::Overdue if !is_in_use => Some("if it is no longer expected"),
            _ => None,
        };
        let way_out = way_out.filter(|_| configured.every.is_none());
        details.extend(way_out.map(|case| format!("{case}: {}", suggestion::command("retire", &[key]))));
        details.retain(|detail| !detail.is_empty());
        let Finding { state, text: reason, host } = findings.swap_remove(0);
        let deadline = deadlines.first();
        let gauges = Gauges {
            reason,
            failed_ms: failures.first().map(Failure::at_ms),
            overdue_ms: deadline.map(|deadline| deadline.overdue_at_ms),
            missed_ms: totals.jobs().filter_map(|(_, job)| job.missed_ms()).max(),
        };
        Self {
            v: 1,
            key: key.into(),
            state,
            problem: state <= JobState::Missing,
            detail: details.join("; "),
            last_success_at: totals.last_success_ms.map(instant),
            last_success_age_ms: log.last_success_age_ms(),
            failure: failures.first().map(|failure| failure.text(log)),
            last_failure_age_ms: gauges.failed_ms.map(|at_ms| log.now_ms.saturating_sub(at_ms)),
            expect_ms: deadline.map(|deadline| deadline.every_ms),
            due_at: gauges.overdue_ms.filter(|due_ms| *due_ms > 0).map(instant),
            recent: recent_results(log),
            holders: lock.map_or(0, |lock| lock.holders.iter().filter(|holder| !holder.ended).count()),
            held_ms: lock.and_then(KeyView::oldest_running).map(|holder| holder.held_ms),
            waiters: lock.map_or(0, KeyView::waiting),
            host,
            next_at: deadline.and_then(|deadline| deadline.next_ms).map(instant),
            last_missed_at: gauges.missed_ms.map(instant),
            gauges,
        }
    }

    /// Whether nothing is known or expected of it.
    pub(crate) fn is_unknown(&self) -> bool {
        self.state == JobState::Missing && self.expect_ms.is_none()
    }

    /// The same job, given the `refusal` that its runs get from the config file.
    pub(crate) fn refused_for(self, refusal: Option<Error>) -> Self {
        let Some(refusal) = refusal.filter(|_| self.state != JobState::Retired) else { return self };
        let reason = escape(&refusal.to_string());
        let mut detail = reason.clone();
        if self.state < JobState::Ok && self.state != JobState::Missing {
            detail = format!("{detail}; {}: {}", word(self.state), self.detail);
        }
        Self {
            state: JobState::Misconfigured,
            problem: true,
            detail,
            host: None,
            gauges: Gauges { reason, ..self.gauges },
            ..self
        }
    }
}

/// The worst first.
fn problems(
    log: &History,
    run: Option<&HolderView>,
    configured: &Configured,
    failures: &[Failure],
    deadlines: &[Deadline],
) -> Vec<Finding> {
    let failing = |failure: &Failure| Finding::new(JobState::Failing, failure.text(log), failure.host());
    let mut findings: Vec<_> = failures.iter().map(failing).collect();
    findings.extend(run.and_then(|run| stuck(run, configured)));
    if log.totals.count() == 0 && run.is_none() && !deadlines.is_empty() {
        findings.push(Finding::new(JobState::Missing, "in the config file, but no run on record", None));
        return findings;
    }
    let overdue = |it: &Deadline| Some(Finding::new(JobState::Overdue, it.complaint(log)?, it.host.clone()));
    findings.extend(deadlines.iter().filter_map(overdue));
    findings
}

fn stuck(run: &HolderView, configured: &Configured) -> Option<Finding> {
    let most_ms = run.who.warn_held_ms.or(configured.warn_held.map(ms)).filter(|most_ms| run.held_ms > *most_ms)?;
    let text = format!("held for more than {} on {}", short_ms(most_ms), host(run.who.clone()));
    Some(Finding::new(JobState::Stuck, text, run.who.host.clone()))
}

/// The state of a job without a problem, whose key is free.
fn at_rest(log: &History, deadline: Option<&Deadline>) -> Finding {
    let state = match log.totals.last_success_ms {
        _ if log.totals.expected.retired => JobState::Retired,
        _ if log.totals.count() == 0 => return Finding::new(JobState::Missing, "no run on record", None),
        Some(_) => JobState::Ok,
        None => JobState::Idle,
    };
    Finding::new(state, deadline.map(|deadline| deadline.text(log.now_ms)).unwrap_or_default(), None)
}

/// `text` about the job with this `--once-name`.
fn named(name: &str, text: &str) -> String {
    if name.is_empty() { text.into() } else { format!("{}: {text}", shown(name, MOST_SHOWN)) }
}

/// `2027-03-01 02:30`, in this host's zone.
fn minute(at_ms: u64) -> String {
    let time = local_time(at_ms);
    time.rsplit_once(':').map_or(&*time, |(minute, _)| minute).into()
}

/// The age of such a success would stay 0 until the clock has caught up.
pub(crate) fn dated_ahead(ahead_ms: u64) -> String {
    format!("last success dated {} ahead: check the store's clock", short_ms(ahead_ms))
}

fn recent(log: &History) -> Vec<&LogEntry> {
    let mut runs: Vec<_> = log.entries.iter().filter(|entry| entry.result.is_some() && !entry.is_skip()).collect();
    runs.split_off(runs.len().saturating_sub(RECENT_RUNS))
}

/// The log may have lost the older runs, and the totals lack those that an earlier release has counted.
fn recent_results(log: &History) -> Vec<RunResult> {
    let logged = recent(log);
    let older = &log.totals.recent[..log.totals.recent.len().saturating_sub(logged.len())];
    older.iter().copied().chain(logged.iter().filter_map(|run| run.result)).collect()
}

/// `exit 2 on web3: No space left on device`, unless a success has followed.
pub(crate) fn failure(log: &History) -> Option<String> {
    Some(describe(&log.totals.failures().pop()?, log))
}

fn in_use(lock: &KeyView, log: &History) -> Option<Finding> {
    let waiting = if lock.waiting() > 0 { format!("; {} waiting", lock.waiting()) } else { String::new() };
    let (state, text) = match (lock.oldest_running(), &lock.foreign) {
        (Some(holder), _) if holder.who.acquired => {
            let who = holder
                .who
                .label
                .as_ref()
                .map_or_else(|| format!("acquired on {}", host(holder.who.clone())), |label| shown(label, MOST_SHOWN));
            (JobState::Held, format!("{who}, until {}", minute(log.now_ms.saturating_add(holder.left_ms))))
        }
        (Some(holder), _) => (JobState::Running, running(holder, lock.holders.len(), log)),
        (None, foreign) => (JobState::Held, foreign.as_ref()?.what.clone()),
    };
    Some(Finding::new(state, text + &waiting, lock.oldest_running().and_then(|holder| holder.who.host.clone())))
}

fn running(holder: &HolderView, count: usize, log: &History) -> String {
    let mut lengths: Vec<_> =
        recent(log).iter().filter(|run| !run.is_failure()).filter_map(|run| run.held_ms).collect();
    lengths.sort_unstable();
    let usually = lengths.get(lengths.len() / 2).map(|median| format!(", usually {}", short_ms(*median)));
    let stalled = holder.not_renewed_ms.map(|since| format!(", not renewed for {}", short_ms(since)));
    let who = host(holder.who.clone()) + &and_more(count - 1);
    format!("on {who} for {}{}", short_ms(holder.held_ms), stalled.or(usually).unwrap_or_default())
}
