//! Every line that rlock says on stderr, with its level. The text follows the prefix `rlock: `.

pub(super) mod claim;
pub(super) mod force_release;
pub(super) mod run;

use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use self::claim::{ClaimNotice, Deadlock};
use self::force_release::ForceReleaseNotice;
use self::run::RunNotice;
use super::phrases::{MOST_NAMED, and_more, held_by, inspect_hint, is_held, operand, ticked};
use crate::child::{SurvivalReason, Survivor};
use crate::settings::DEFAULT_PATH;
use crate::store::{KeyStatus, StoreError};
use crate::text::{local_time, short, shown};
use crate::{signal, timing};

/// When a notice is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Only with `--verbose`.
    Verbose,
    /// Unless `-q`.
    Waiting,
    /// Unless `-qq`.
    Busy,
    /// Always.
    Always,
}

/// One line.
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
    /// A key, and what one server of a quorum says about it.
    OnServer(&'a str, &'a str),
    Run(&'a str, RunNotice<'a>),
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
        position: usize,
        waited: Duration,
        is_live: bool,
    },
    WaitSuspended(&'a str),
    Busy {
        key: &'a str,
        held: &'a KeyStatus,
        waited: Option<Duration>,
        is_first_level: bool,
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
    ShortTtl {
        ttl: Duration,
        round_trip: Duration,
    },
    CannotStop(&'a [Survivor]),
    NotForwarded(i32, &'a Survivor),
    ReportNotWritten(&'a io::Error),
    MetricsNotWritten(&'a Path, &'a io::Error),
    QueueFull {
        key: &'a str,
        held: &'a KeyStatus,
        waiting: usize,
    },
    HeldTooLong {
        key: &'a str,
        held: &'a KeyStatus,
        most: Duration,
    },
    EmptyLog(&'a str, Option<u64>),
    ReadingLogs {
        read: usize,
        all: usize,
    },
    WatchStale(&'a StoreError),
    WatchResumed,
    FenceLocked(&'a str),
}

impl Notice<'_> {
    /// When this notice is printed.
    pub fn level(&self) -> Level {
        use RunNotice::{Delayed, HoldingTree, Kept, NotRenewed, Obtained, Restored};
        match self {
            Self::Run(_, Delayed(_) | HoldingTree(_) | Restored | NotRenewed(_) | Kept { .. })
            | Self::ForceRelease(_, ForceReleaseNotice::Condemned { .. }) => Level::Verbose,
            Self::Queued { .. }
            | Self::StoreSilent { .. }
            | Self::FenceLocked(_)
            | Self::Run(_, Obtained(_))
            | Self::Claim(_, ClaimNotice::Waiting)
            | Self::ForceRelease(_, ForceReleaseNotice::Waiting { .. }) => Level::Waiting,
            Self::Busy { .. } | Self::QueueFull { .. } => Level::Busy,
            _ => Level::Always,
        }
    }
}

impl fmt::Display for Notice<'_> {
    #[expect(clippy::too_many_lines, reason = "a table with one arm per notice")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match *self {
            Self::Error(error) => format!("{error:#}"),
            Self::Panic { place, what } => format!("internal error at {place}: {what}; please report it"),
            Self::Warning(text) => text.into(),
            Self::Unconfigured(store) => format!(
                "no store is configured: locking on this host only, in {store}; name a server, or silence this with \
                 RLOCK_URL=local: or url = \"local:\" in {DEFAULT_PATH}"
            ),
            Self::OnServer(key, line) => format!("{} on {line}", ticked(key)),
            Self::NotAPattern(key) => {
                format!("{} is a key here, not a pattern (see: rlock list {})", ticked(key), operand(key))
            }
            Self::Run(key, incident) => format!("{}: {}", ticked(key), incident.text(&inspect_hint(key))),
            Self::ForceRelease(key, ref eviction) => eviction.text(key),
            Self::Searching { searched, all: None, found } => format!("searched {searched} keys, found {found}"),
            Self::Searching { searched, all: Some(all), found } => {
                format!("searched {searched} of {all} keys, found {found}")
            }
            Self::Retrying(error, left) => format!("{error}; trying for another {}", short(left)),
            Self::NotDone { last, within, advice } => {
                let what = if matches!(last, StoreError::Indeterminate(_)) { "no answer" } else { "not done" };
                format!("{last}; {what} within {}{}", short(within), advised(advice))
            }
            Self::Queued { key, held, position, waited, is_live } => queued(key, held, position, waited, is_live),
            Self::WaitSuspended(key) => {
                let key = ticked(key);
                let left = short(timing::HEARTBEAT);
                format!("waiting for {key}: stopped; the place in the queue lapses in {left}")
            }
            Self::Busy { key, held, waited, is_first_level } => {
                let waited = waited.map(|waited| format!("gave up after {}, ", short(waited))).unwrap_or_default();
                let hint = if is_first_level {
                    format!("--local-first; see: rlock inspect --url local: {}", operand(key))
                } else {
                    inspect_hint(key)
                };
                format!("{}; {waited}not run ({hint})", is_held(key, held))
            }
            Self::SelfDeadlock(key, why) => format!("{} {}", ticked(key), why.text()),
            Self::Claim(key, what) => format!("{}: {}", ticked(key), what.text(&inspect_hint(key))),
            Self::StoreSilent { error, tried, left: Duration::ZERO } => format!("{error}; tried for {}", short(tried)),
            Self::StoreSilent { error, tried, left } => {
                format!("{error}; tried for {}, {} more", short(tried), short(left))
            }
            Self::StoreTimedOut { last, after, advice } => {
                format!("{last}; tried for {}, not run{}", short(after), advised(advice))
            }
            Self::StoreFailed(StoreError::NotReplicated(text)) => format!("{text}; not run"),
            Self::StoreFailed(error) => error.to_string(),
            Self::ShortTtl { ttl, round_trip } => {
                let [ttl, one, least] = [ttl, round_trip, round_trip.saturating_mul(100)].map(short);
                format!("--ttl {ttl} is short for a store whose answers take {one}; give {least} or more")
            }
            Self::CannotStop(survivors) => cannot_stop(survivors),
            Self::NotForwarded(number, to) => {
                format!("{} cannot be passed on to {}; signal it by hand{NEXT_TIME}", signal::name(number), process(to))
            }
            Self::FenceLocked(file) => format!("waiting for {file}: another command has it (see: fuser -v {file})"),
            Self::MetricsNotWritten(path, error) => {
                format!("cannot write the metrics to {}: {error}; give a file in a writable directory", path.display())
            }
            Self::QueueFull { key, held, waiting } => {
                format!(
                    "{}; {waiting} waiting is more than --max-queue, not run ({})",
                    is_held(key, held),
                    inspect_hint(key)
                )
            }
            Self::HeldTooLong { key, held, most } => {
                format!(
                    "{}; that is longer than --warn-held {}, not run ({})",
                    is_held(key, held),
                    short(most),
                    inspect_hint(key)
                )
            }
            Self::EmptyLog(key, None) => format!("{} has no log entries (see: rlock stats)", ticked(key)),
            Self::EmptyLog(key, Some(success_ms)) => {
                format!("{} has no entries within log-max-age; last success {}", ticked(key), local_time(success_ms))
            }
            Self::ReadingLogs { read, all } => format!("read {read} of {all} logs"),
            Self::WatchStale(error) => format!("out of date, retrying: {error}"),
            Self::WatchResumed => "the store answers again".into(),
            Self::ReportNotWritten(error) => format!("the report was not written: {error}"),
        })
    }
}

fn advised(advice: Option<&str>) -> String {
    advice.map(|advice| format!(": {advice}")).unwrap_or_default()
}

fn queued(key: &str, held: &KeyStatus, position: usize, waited: Duration, is_live: bool) -> String {
    let position = if position == 0 { String::new() } else { format!(", position {position}") };
    if is_live {
        // The terminal may cut the line, so the holder comes first and the key, which may be long, last.
        return format!("{}{position}, waited {} for {}", held_by(held), short(waited), ticked(key));
    }
    let waited = if waited.as_secs() == 0 { String::new() } else { format!(" for {}", short(waited)) };
    format!("{}; waiting{waited}{position}", is_held(key, held))
}

const NEXT_TIME: &str =
    ", and next time run rlock as a user who may signal it (`sudo rlock run …`, not `rlock run … sudo …`)";

fn cannot_stop(survivors: &[Survivor]) -> String {
    let named: Vec<String> = survivors.iter().take(MOST_NAMED).map(process).collect();
    let then =
        if survivors.iter().any(|survivor| survivor.why == SurvivalReason::NotPermitted) { NEXT_TIME } else { "" };
    format!("cannot stop {}{}; stop it by hand{then}", named.join(", "), and_more(survivors.len() - named.len()))
}

fn process(survivor: &Survivor) -> String {
    let why = match survivor.why {
        SurvivalReason::NotPermitted => "not ours to signal",
        SurvivalReason::NotDead => "does not die",
    };
    format!("pid {} ({}, {why})", survivor.pid, shown(&survivor.comm, 32))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{ClaimId, Entry, Limit};
    use crate::lock::lease::{Loss, OnLost};
    use crate::text::fitted;

    const HELD: &str = "held by backup@db1 pid 4121 (pg_dump) for 12m, lease 21s left";

    fn held(holders: usize) -> KeyStatus {
        let record = r#""host":"db1","pid":4121,"user":"backup","cmd":"pg_dump""#.into();
        let id = ClaimId::from_bits(1);
        let limit = Limit::EXCLUSIVE;
        let until_ms = 741_000;
        let entry = Entry { id, limit, process: true, number: 7, since_ms: 0, until_ms, ttl_ms: 30_000, record };
        KeyStatus { holders: vec![entry; holders], now_ms: 720_000, ..KeyStatus::default() }
    }

    #[test]
    fn a_busy_line_names_the_holder_and_where_to_look() {
        let busy = |key, holders, waited| {
            Notice::Busy { key, held: &held(holders), waited, is_first_level: false }.to_string()
        };
        assert_eq!(busy("job:a", 1, None), format!("`job:a` is {HELD}; not run (see: rlock inspect job:a)"));
        assert_eq!(
            busy("a b", 0, Some(Duration::from_secs(30))),
            "`a b` is held by something that is not rlock's; gave up after 30s, not run (see: rlock inspect 'a b')"
        );
        assert!(busy("k", 2, None).contains("lease 21s left and 1 more; not run"));
    }

    #[test]
    fn a_waiting_line_gives_the_holder_the_time_and_the_position() {
        let line = |ms| queued("k", &held(1), 2, Duration::from_millis(ms), false);
        assert_eq!(line(130_000), format!("`k` is {HELD}; waiting for 2m10s, position 2"));
        assert_eq!(line(3), format!("`k` is {HELD}; waiting, position 2"));
    }

    #[test]
    fn a_live_line_begins_with_the_holder() {
        let line = |key: &str| queued(key, &held(1), 2, Duration::from_secs(130), true);
        assert_eq!(line("k"), format!("{HELD}, position 2, waited 2m10s for `k`"));
        for key in ["x".repeat(512), "鍵".repeat(100), "\u{1b}".repeat(100)] {
            let seen = fitted(&format!("rlock: {}", line(&key)), 80);
            assert!(seen.starts_with(&format!("rlock: {HELD}, ")), "{seen}");
            assert!(fitted(&seen, 40).starts_with("rlock: held by backup@db1 pid 4121"), "{seen}");
        }
    }

    #[test]
    fn a_loss_says_why_and_what_follows() {
        let error = Some("no answer");
        let look = &held(0);
        let lost =
            |loss, then| Notice::Run("k", RunNotice::Lost { loss, error, look, on_lost: Some(then) }).to_string();
        assert_eq!(
            lost(Loss::Late, OnLost::Terminate),
            "`k`: the lease is lost: not renewed in time (no answer); the command is stopped (see: rlock inspect k)"
        );
        assert!(lost(Loss::Condemned, OnLost::Kill).contains("force-release"));
        assert!(lost(Loss::Gone, OnLost::Warn).contains("no longer knows this claim; the command runs on"));
    }

    #[test]
    fn survivors_are_named_and_counted() {
        let survivor = |pid| Survivor { pid, comm: "x\u{1b}y".into(), why: SurvivalReason::NotPermitted };
        let line = cannot_stop(&(1..=7).map(survivor).collect::<Vec<_>>());
        assert!(line.starts_with(r"cannot stop pid 1 (x\x1by, not ours to signal), pid 2 "), "{line}");
        assert!(line.contains("and 2 more"), "{line}");
    }
}
