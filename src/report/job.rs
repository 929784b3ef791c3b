//! The one judgement of a job's state, from its key's log and holders.

use std::time::Duration;

use serde::Serialize;

use super::{HolderView, KeyView, Owner, and_more};
use crate::clock::ms;
use crate::exit::ExitKind;
use crate::history::expectation::Expectation;
use crate::history::{Cause, History, LogEntry, RunResult, word};
use crate::signal;
use crate::text::{instant, local_time, short_ms, shown};

/// How many runs are recent, and how many entries of the log they take at most, unless they have steps.
const RECENT_RUNS: usize = 10;
pub(crate) const RECENT_ENTRIES: usize = 4 * RECENT_RUNS;
/// How far ahead of the store's clock a success may be dated: the servers of a quorum, or of a failover, differ a little.
pub(crate) const MOST_AHEAD_MS: u64 = 60_000;
/// How many characters of a label or a line of stderr are shown.
const MOST_SHOWN: usize = 160;

/// The worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JobState {
    /// A problem: a run has failed, and no success has followed.
    Failing,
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
}

impl JobView {
    /// `lock` is needed if the key is in use. `configured` is how often this host's config file expects a success.
    pub(crate) fn new(key: &str, log: &History, lock: Option<&KeyView>, configured: Option<Duration>) -> Self {
        let totals = &log.totals;
        let expected = expectation(log, lock, configured);
        let due_ms = expected.overdue_at_ms(totals.last_success_ms);
        let failure = failure(log);
        let mut findings = Vec::from_iter(failure.clone().map(|text| (JobState::Failing, text)));
        let in_use = lock.and_then(|lock| in_use(lock, log));
        let is_first_run = totals.count() == 0 && matches!(in_use, Some((JobState::Running, _)));
        let is_unknown = totals.count() == 0 && failure.is_none() && in_use.is_none() && !expected.retired;
        let every = format!("expected every {}", short_ms(expected.every_ms));
        let ahead_ms = totals.last_success_ms.unwrap_or(0).saturating_sub(log.now_ms);
        match due_ms {
            Some(_) if totals.count() == 0 && !is_first_run => {
                findings.push((JobState::Missing, "in the config file, but no run on record".into()));
            }
            Some(_) if ahead_ms > MOST_AHEAD_MS => findings.push((JobState::Overdue, dated_ahead(ahead_ms))),
            Some(due_ms) if log.now_ms > due_ms => findings.push((JobState::Overdue, every.clone())),
            None if is_unknown => findings.push((JobState::Missing, "no run on record".into())),
            _ => {}
        }
        findings.extend(in_use);
        if findings.is_empty() {
            let state = match totals.last_success_ms {
                _ if expected.retired => JobState::Retired,
                Some(_) => JobState::Ok,
                None => JobState::Idle,
            };
            findings.push((state, due_ms.map(|_| every).unwrap_or_default()));
        }
        let state = findings[0].0;
        Self {
            v: 1,
            key: key.into(),
            state,
            problem: state <= JobState::Missing,
            detail: findings.into_iter().map(|(_, text)| text).collect::<Vec<_>>().join("; "),
            last_success_at: totals.last_success_ms.map(instant),
            last_success_age_ms: log.last_success_age_ms(),
            failure,
            last_failure_age_ms: totals.last_failure_ms().map(|at_ms| log.now_ms.saturating_sub(at_ms)),
            expect_ms: due_ms.map(|_| expected.every_ms),
            due_at: due_ms.filter(|due_ms| *due_ms > 0).map(instant),
            recent: recent(log).iter().filter_map(|run| run.result).collect(),
            holders: lock.map_or(0, |lock| lock.holders.iter().filter(|holder| !holder.ended).count()),
            held_ms: lock.and_then(KeyView::oldest_running).map(|holder| holder.held_ms),
            waiters: lock.map_or(0, KeyView::waiting),
        }
    }
}

/// What the log expects. Until a run has ended with that, its word as a holder counts, or else the config file's.
pub(crate) fn expectation(log: &History, lock: Option<&KeyView>, configured: Option<Duration>) -> Expectation {
    let stored = log.totals.expected;
    let run = lock.and_then(KeyView::oldest_running).filter(|holder| !holder.who.acquired);
    let every_ms = run.and_then(|run| run.who.expect_ms).or(configured.map(ms));
    let Some(every_ms) = every_ms.filter(|_| stored.every_ms == 0) else { return stored };
    let due_ms =
        |run: &HolderView| run.who.due_ms.unwrap_or(log.now_ms.saturating_sub(run.held_ms).saturating_add(every_ms));
    Expectation { every_ms, due_ms: run.map_or(0, due_ms), ..Expectation::default() }
}

/// The age of such a success would stay 0 until the clock has caught up.
pub(crate) fn dated_ahead(ahead_ms: u64) -> String {
    format!("last success dated {} ahead: check the store's clock", short_ms(ahead_ms))
}

fn recent(log: &History) -> Vec<&LogEntry> {
    let mut runs: Vec<_> = log.entries.iter().filter(|entry| entry.result.is_some() && !entry.is_skip()).collect();
    runs.split_off(runs.len().saturating_sub(RECENT_RUNS))
}

fn host(mut owner: Owner) -> String {
    owner.drop_domain();
    shown(owner.host.as_deref().unwrap_or("an unknown host"), MOST_SHOWN)
}

/// `exit 2 on web3: No space left on device`, unless a success has followed.
pub(crate) fn failure(log: &History) -> Option<String> {
    let run = log.totals.failures().pop()?;
    let how = match (run.result, run.cause(), run.signal(), run.code) {
        (Some(RunResult::Lost), ..) => "lost the lock".into(),
        (Some(RunResult::ForceReleased), ..) => "force-released".into(),
        (_, Some(Cause::TimedOut), ..) => "timed out waiting".into(),
        _ if run.outcome == Some(word(ExitKind::MaxRuntime)) => "exceeded --max-runtime".into(),
        _ if run.outcome == Some(word(ExitKind::NotFound)) => "command not found".into(),
        _ if run.outcome == Some(word(ExitKind::Interrupted)) => "interrupted while waiting".into(),
        (_, _, Some(number), _) => format!("killed by {}", signal::name(number)),
        (_, _, _, Some(code @ 1..)) => format!("exit {code}"),
        _ => "told to stop".into(),
    };
    let stderr = log.totals.kept_failures().iter().rfind(|kept| kept.is_same_end(&run)).and_then(LogEntry::stderr);
    let said =
        stderr.and_then(|text| text.trim().lines().next_back()).map(|line| format!(": {}", shown(line, MOST_SHOWN)));
    Some(format!("{how} on {}{}", host(Owner::from_members(&run.record)), said.unwrap_or_default()))
}

fn in_use(lock: &KeyView, log: &History) -> Option<(JobState, String)> {
    let waiting = if lock.waiting() > 0 { format!("; {} waiting", lock.waiting()) } else { String::new() };
    let (state, text) = match (lock.oldest_running(), &lock.foreign) {
        (Some(holder), _) if holder.who.acquired => {
            let who = holder
                .who
                .label
                .as_ref()
                .map_or_else(|| format!("acquired on {}", host(holder.who.clone())), |label| shown(label, MOST_SHOWN));
            let until = local_time(log.now_ms.saturating_add(holder.left_ms));
            (JobState::Held, format!("{who}, until {}", until.rsplit_once(':').map_or(&*until, |(minute, _)| minute)))
        }
        (Some(holder), _) => (JobState::Running, running(holder, lock.holders.len(), log)),
        (None, foreign) => (JobState::Held, foreign.as_ref()?.what.clone()),
    };
    Some((state, text + &waiting))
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
