//! Every line that rlock prints on stderr, with its level. The text follows the prefix `rlock: `.
//!
//! A message begins with its verdict, such as `not run: `, and has the way out if the reader needs one. What the reader
//! can do without is its [hint](Notice::hint).
//!
//! The lines of one subject are worded in a file of that name, such as `notice/busy.rs`.

pub(super) mod busy;
pub(super) mod claim;
pub(super) mod force_release;
pub(crate) mod no_store;
pub(super) mod once;
pub(super) mod pause;
pub(super) mod run;
mod survivors;

use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

pub use self::busy::{BusyIn, QueuedWait};
use self::claim::{ClaimNotice, Deadlock};
use self::force_release::ForceReleaseNotice;
use self::once::OnceNotice;
use self::run::RunNotice;
use super::phrases::{inspect_hint, ticked};
use crate::child::Survivor;
use crate::claim::Owner;
use crate::clock::ms;
use crate::exit::NOT_RUN;
use crate::report::local_time::{local_time, local_zone};
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::{KeyStatus, StoreError};
use crate::text::short;
use crate::{suggestion, timing};

/// When a notice is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Printed only with `--verbose`.
    Verbose,
    /// Printed unless `-q` is given.
    Waiting,
    /// Printed unless `-qq` is given.
    Busy,
    /// Printed even with `-qq`.
    Always,
}

/// A one-line message for stderr.
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum Notice<'a> {
    Error(&'a dyn fmt::Display),
    Panic {
        place: &'a str,
        what: &'a str,
    },
    Warning(&'a str),
    Unconfigured(&'a str),
    NotAPattern(&'a str),
    /// A key, and its state on one server of a quorum.
    OnServer(&'a str, &'a str),
    Run(&'a str, RunNotice<'a>),
    Once(&'a str, &'a OnceNotice<'a>),
    ForceRelease(&'a str, ForceReleaseNotice<'a>),
    Searching {
        searched: u64,
        all: Option<u64>,
        found: usize,
    },
    Retrying(&'a StoreError, Duration),
    NotDone {
        last: &'a StoreError,
        within: Duration,
        advice: Option<&'a str>,
    },
    Queued {
        key: &'a str,
        held: &'a KeyStatus,
        place: QueuedWait,
        is_live: bool,
    },
    /// The run waits for its turn among the runs that share one claim.
    TurnAwaited {
        key: &'a str,
        held: &'a KeyStatus,
        waited: Duration,
    },
    WaitSuspended(&'a str),
    Busy {
        key: &'a str,
        held: &'a KeyStatus,
        waited: Option<Duration>,
        queue: BusyIn,
    },
    SelfDeadlock(&'a str, Deadlock),
    Claim(&'a str, ClaimNotice<'a>),
    StoreSilent {
        error: &'a str,
        tried: Duration,
        left: Duration,
    },
    StoreTimedOut {
        last: &'a StoreError,
        after: Duration,
        advice: Option<&'a str>,
    },
    StoreFailed(&'a StoreError),
    /// This error of the store has kept a run from starting.
    StoreRefused(&'a StoreError),
    ShortTtl {
        ttl: Duration,
        round_trip: Duration,
    },
    CannotStop(&'a [Survivor]),
    NotForwarded(i32, &'a Survivor),
    ReportNotWritten(&'a io::Error),
    MetricsNotWritten(&'a Path, &'a io::Error),
    /// This metrics file contained the metrics of this other key, which are now overwritten.
    MetricsReplaced(&'a Path, &'a str),
    QueueFull {
        key: &'a str,
        held: &'a KeyStatus,
        waiting: usize,
    },
    /// The run, with its `build` number if any, was superseded by the run `by`.
    Superseded {
        key: &'a str,
        build: Option<u64>,
        by: &'a Owner,
    },
    HeldTooLong {
        key: &'a str,
        held: &'a KeyStatus,
        most: Duration,
    },
    EmptyLog(&'a str, Option<u64>),
    /// The key's log is truncated. The numbers are the runs and the skips that it no longer lists.
    LogCut(&'a str, u64, u64),
    ReadingLogs {
        read: usize,
        all: usize,
    },
    WatchStale(&'a StoreError),
    WatchResumed,
    FenceLocked(&'a str),
    /// The live line about a silent store. Its advice comes first, since the terminal may cut it.
    Retried {
        error: &'a str,
        tried: Duration,
        left: Duration,
        is_release: bool,
    },
}

impl Notice<'_> {
    /// When this notice is printed.
    pub fn level(&self) -> Level {
        use ForceReleaseNotice::{NotReleasedYet, NowAdvice, Waiting};
        use RunNotice::{CountsAsZero, Delayed, HoldingTree, Kept, NotRenewed, Obtained, Restored, WorkerAwaited};
        match self {
            Self::Run(_, CountsAsZero(_) | Delayed(_) | HoldingTree(_) | Restored | NotRenewed(_) | Kept { .. })
            | Self::ForceRelease(_, ForceReleaseNotice::Revoked { .. }) => Level::Verbose,
            Self::Queued { .. }
            | Self::TurnAwaited { .. }
            | Self::StoreSilent { .. }
            | Self::Retried { .. }
            | Self::FenceLocked(_)
            | Self::Run(_, Obtained(_) | WorkerAwaited { .. } | RunNotice::LeftRunning { .. })
            | Self::Claim(_, ClaimNotice::Waiting)
            | Self::ForceRelease(_, Waiting { .. } | NotReleasedYet { .. } | NowAdvice(_)) => Level::Waiting,
            Self::Busy { .. }
            | Self::QueueFull { .. }
            | Self::Superseded { .. }
            | Self::Claim(_, ClaimNotice::PossibleCycle(_)) => Level::Busy,
            Self::Once(_, notice) => notice.level(),
            _ => Level::Always,
        }
    }

    /// Advice that a log can do without, such as where to look. A terminal shows it on a second line.
    pub fn hint(&self) -> Option<String> {
        match *self {
            Self::Busy { key, queue, .. } => Some(queue.hint(key)),
            Self::QueueFull { key, .. } | Self::HeldTooLong { key, .. } => Some(inspect_hint(key)),
            Self::Queued { place, is_live: false, .. } => place.hint().map(Into::into),
            Self::Run(key, notice) => notice.hint(key),
            Self::Once(_, notice) => notice.hint().map(Into::into),
            Self::Claim(key, notice) => notice.points_to_inspect().then(|| inspect_hint(key)),
            Self::ForceRelease(key, ref notice) => notice.points_to_inspect().then(|| inspect_hint(key)),
            _ => None,
        }
    }

    /// The message with its hint, on one line.
    pub fn in_full(&self) -> String {
        self.hint().map_or_else(|| self.to_string(), |hint| format!("{self} ({hint})"))
    }

    /// Whether the message says why the command has not started.
    fn is_not_run(&self) -> bool {
        match *self {
            Self::Busy { .. }
            | Self::QueueFull { .. }
            | Self::HeldTooLong { .. }
            | Self::Superseded { .. }
            | Self::SelfDeadlock(..)
            | Self::StoreTimedOut { .. }
            | Self::StoreRefused(_)
            | Self::Claim(_, ClaimNotice::Cycle(_)) => true,
            Self::Run(_, notice) => notice.is_not_run(),
            Self::Once(_, notice) => notice.is_not_run(),
            _ => false,
        }
    }
}

impl fmt::Display for Notice<'_> {
    #[expect(clippy::too_many_lines, reason = "a table with one arm per notice")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_not_run() {
            f.write_str(NOT_RUN)?;
        }
        f.write_str(&match *self {
            Self::Error(error) => format!("{error:#}"),
            Self::Panic { place, what } => {
                format!("internal error at {place}: {what}; please report it where you got rlock")
            }
            Self::Warning(text) => text.into(),
            Self::Unconfigured(store) => no_store::for_run(store),
            Self::OnServer(key, line) => format!("{} on {line}", ticked(key)),
            Self::NotAPattern(key) => {
                format!(
                    "{} is a key here, not a pattern (see: {})",
                    ticked(key),
                    suggestion::command("list --all", &[key])
                )
            }
            Self::Run(key, notice) => format!("{}: {}", ticked(key), notice.text()),
            Self::Once(key, notice) => format!("{}: {}", ticked(key), notice.text()),
            Self::ForceRelease(key, ref notice) => notice.text(key),
            Self::Searching { searched, all: None, found } => format!("searched {searched} keys, found {found}"),
            Self::Searching { searched, all: Some(all), found } => {
                format!("searched {searched} of {all} keys, found {found}")
            }
            Self::Retrying(error, left) => format!("{error}; trying for another {} (--store-timeout)", short(left)),
            Self::NotDone { last, within, advice } => {
                let what = if last.kind == Indeterminate { "no answer" } else { "not done" };
                format!("{last}; {what} within {}{}", short(within), advised(advice))
            }
            Self::Queued { key, held, place, is_live } => busy::queued(key, held, place, is_live),
            Self::TurnAwaited { key, held, waited } => busy::turn_awaited(key, held, waited),
            Self::WaitSuspended(key) => {
                let key = ticked(key);
                let left = short(timing::HEARTBEAT);
                format!(
                    "waiting for {key}: suspended; resume at once, or this run loses its place in the queue within {left}"
                )
            }
            Self::Busy { key, held, waited, queue } => busy::busy(key, held, waited, queue),
            Self::SelfDeadlock(key, why) => format!("{} {}", ticked(key), why.text()),
            Self::Claim(key, what) => format!("{}: {}", ticked(key), what.text()),
            Self::StoreSilent { error, tried, left: Duration::ZERO }
            | Self::Retried { error, tried, left: Duration::ZERO, .. } => {
                format!("{error}; tried for {}", short(tried))
            }
            Self::StoreSilent { error, tried, left } => {
                format!("{error}; tried for {}, retrying for up to {} (see --store-timeout)", short(tried), short(left))
            }
            Self::Retried { error, tried, left, is_release } => {
                let limit = if is_release { "to release the lock" } else { "(--store-timeout)" };
                format!("retrying {} more {limit}: {error}; tried for {}", short(left), short(tried))
            }
            Self::StoreTimedOut { last, after, advice } => {
                format!("{last}; tried for {}{}", short(after), advised(advice))
            }
            Self::StoreFailed(error) | Self::StoreRefused(error) => error.to_string(),
            Self::ShortTtl { ttl, round_trip } => {
                let ttl = short(ttl);
                let one = short(round_trip);
                // Round the suggested ttl up, or it could equal the ttl that is too short.
                let least = short(Duration::from_secs(ms(round_trip.saturating_mul(100)) / 1000 + 1));
                format!("--ttl {ttl} is short for a store whose answers take {one}; use {least} or more")
            }
            Self::CannotStop(all) => survivors::cannot_stop(all),
            Self::NotForwarded(number, to) => survivors::not_forwarded(number, to),
            Self::FenceLocked(file) => format!("waiting for {file}: another command has it (see: fuser -v {file})"),
            Self::MetricsReplaced(path, other) => format!(
                "{} had the metrics of {}, which are now gone; pass its directory to --metrics, for a file per key",
                path.display(),
                ticked(other)
            ),
            Self::MetricsNotWritten(path, error) => {
                format!(
                    "cannot write the metrics to {}: {error}; use a writable directory, or a file in one",
                    path.display()
                )
            }
            Self::QueueFull { key, held, waiting } => busy::queue_full(key, held, waiting),
            Self::Superseded { key, build, by } => busy::superseded(key, build, by),
            Self::HeldTooLong { key, held, most } => busy::held_too_long(key, held, most),
            Self::EmptyLog(key, success_ms) => empty_log(key, success_ms),
            Self::LogCut(key, runs, skips) => log_cut(key, runs, skips),
            Self::ReadingLogs { read, all } => format!("read {read} of {all} logs"),
            Self::WatchStale(error) => format!("out of date, retrying: {error}"),
            Self::WatchResumed => "the store answers again".into(),
            Self::ReportNotWritten(error) => format!("the report was not written: {error}"),
        })
    }
}

fn empty_log(key: &str, success_ms: Option<u64>) -> String {
    let Some(success_ms) = success_ms else {
        return format!("{} has no log entries (see: {})", ticked(key), suggestion::command("stats", &[]));
    };
    let when = format!("{} {}", local_time(success_ms), local_zone([success_ms]));
    format!("{} has no entries within log-max-age; last success {when}", ticked(key))
}

fn log_cut(key: &str, runs: u64, skips: u64) -> String {
    let counted = |(count, what): (u64, &str)| match count {
        0 => None,
        1 => Some(format!("1 earlier {what}")),
        _ => Some(format!("{count} earlier {what}s")),
    };
    let missing: Vec<_> = [(runs, "run"), (skips, "skip")].into_iter().filter_map(counted).collect();
    format!("the log of {} is cut: it lacks {} (see log-entries and log-max-age)", ticked(key), missing.join(" and "))
}

fn advised(advice: Option<&str>) -> String {
    advice.map(|advice| format!(": {advice}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock::lease::{Loss, OnLost};

    #[test]
    fn the_advised_ttl_is_above_one_that_is_barely_too_short() {
        let notice = Notice::ShortTtl { ttl: Duration::from_secs(2), round_trip: Duration::from_micros(20_300) };
        assert_eq!(notice.to_string(), "--ttl 2s is short for a store whose answers take 20ms; use 3s or more");
    }

    #[test]
    fn a_loss_says_why_and_what_follows() {
        let error = Some("no answer");
        let status = &KeyStatus::default();
        let lost = |loss, then| {
            Notice::Run("k", RunNotice::Lost { loss, error, look: status, on_lost: Some(then) }).to_string()
        };
        assert_eq!(
            lost(Loss::Late, OnLost::Terminate),
            "`k`: the lease is lost: not renewed in time (no answer); stopping the command"
        );
        let early = Notice::Run("k", RunNotice::Lost { loss: Loss::Late, error, look: status, on_lost: None });
        assert_eq!(
            early.in_full(),
            "not run: `k`: the lease is lost: not renewed in time (no answer) (see: rlock inspect k)"
        );
        assert!(lost(Loss::Revoked, OnLost::Kill).contains("force-release"));
        assert!(lost(Loss::Gone, OnLost::Warn).contains("no longer has this lock; the command runs on"));
    }
}
