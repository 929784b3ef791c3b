//! The notices about claims that span processes: nested runs, `renew` and `release`.

use crate::claim::{Limit, Owner};
use crate::job::LogEntry;
use crate::lock::cycle::KeyWait;
use crate::lock::inherited::ClaimList;
use crate::report::phrases::{held_by, kind, revoked_by, ticked};
use crate::store::KeyStatus;
use crate::suggestion;
use crate::text::short_ms;

/// Why waiting for a key could never end, when a run or script that encloses this run holds it.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum Deadlock {
    Upgrade { held: Limit, wanted: Limit },
    NotInherited { pid: u32 },
    OutOfReach,
    AcquiredAgain,
    InsideHold,
    OwnJob,
    OwnJobAsOtherUser,
    OwnJobAgain,
    OwnJobIsLaxer,
    StoppedStep,
}

impl Deadlock {
    /// Returns the message, which follows the key's name.
    pub(super) fn text(self) -> String {
        match self {
            Self::Upgrade { held, wanted } => format!(
                "is held by an enclosing rlock ({}), and an upgrade ({}) would wait forever; take the \
                 stricter lock in the outer rlock",
                kind(held),
                kind(wanted)
            ),
            Self::NotInherited { pid } => format!(
                "is held by an enclosing rlock (pid {pid}), but its claim is not in RLOCK_CLAIM (sudo? env -i?), \
                 so the wait would never end; keep RLOCK_CLAIM and the user, or take the lock only outside"
            ),
            Self::InsideHold => {
                "is held by this script's own `rlock hold`, so the wait might never end; export the claim \
                 that its --format sh prints, or pass --no-reenter to wait anyway"
                    .into()
            }
            Self::OutOfReach => {
                "is held by a claim in RLOCK_CLAIM that cannot be used from here (another host, user or \
                 container, or no room in /dev/shm and /tmp), so the wait would never end; take the lock \
                 only outside, or pass --no-reenter to wait anyway"
                    .into()
            }
            Self::OwnJob => own_job(
                "the claim is not in RLOCK_CLAIM, so give each `rlock acquire --format env >> \"$GITHUB_ENV\"` a step \
                 of its own before this step, and let sudo keep that variable",
            ),
            Self::OwnJobAsOtherUser => own_job(
                "another user (sudo?) cannot use the claim, so lock either the job or this command, but not both",
            ),
            Self::OwnJobIsLaxer => {
                own_job("this lock is stricter than the job's, so ask for it in the job's `acquire`")
            }
            Self::OwnJobAgain => {
                "is held by this CI job itself, so the wait would never end; leave this key out of the second \
                 `acquire` or action, or release its claim first"
                    .into()
            }
            Self::StoppedStep => "is held by this stopped step; use an `if: always()` step".into(),
            Self::AcquiredAgain => {
                "is already held by a claim in RLOCK_CLAIM, so a wait might never end; use that claim \
                 (rlock run, rlock renew), or pass --no-reenter to wait anyway"
                    .into()
            }
        }
    }
}

fn own_job(advice: &str) -> String {
    format!(
        "is held by this CI job itself, so the wait would never end; {advice}, or pass --no-reenter to wait \
         anyway"
    )
}

/// Names each waiter of a cycle. The first is this run if `is_own`.
pub(crate) fn cycle_steps(waits: &[KeyWait], is_own: bool) -> String {
    let step = |(at, wait): (usize, &KeyWait)| {
        let who = if is_own && at == 0 { "this run".into() } else { wait.waiter.owner().shown() };
        let before = &waits[(at + waits.len() - 1) % waits.len()];
        if before.key == wait.key {
            format!("{who} is ahead in the queue of {}", ticked(wait.key.as_str()))
        } else {
            format!("{who} has {} and waits for {}", ticked(before.key.as_str()), ticked(wait.key.as_str()))
        }
    };
    waits.iter().enumerate().map(step).collect::<Vec<_>>().join(", and ")
}

/// What `renew` or `release` found, why they or `force-release` failed for a key, or why a nested run gave up.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum ClaimNotice<'a> {
    NotRenewed {
        store: &'a str,
    },
    /// Not renewed because the claim was revoked, with the log entry if there is one.
    Revoked(Option<&'a LogEntry>),
    /// A renewal did not shorten a freeze, whose remaining lease is longer than the requested ttl.
    NotShortened {
        left_ms: u64,
        /// Whether the store supports `--next`.
        has_next: bool,
    },
    OtherStore {
        store: &'a str,
    },
    OtherKey,
    OwnedByRun,
    InsideAdopter,
    InsideStoppedStep,
    Waiting,
    AdoptedElsewhere {
        who: &'a Owner,
        left_ms: u64,
    },
    LeftHeld(&'a ClaimList),
    Expired(Option<&'a LogEntry>),
    /// The claim has ended, and the store cannot tell how.
    Untraced,
    Overtaken(&'a KeyStatus, Option<&'a LogEntry>),
    InUse {
        by: Option<&'a str>,
    },
    NoRecord {
        store: &'a str,
    },
    Failed {
        subcommand: &'a str,
        why: &'a str,
    },
    /// The claim of this owner followed a CI job, and was released from outside that job.
    OutsideJob(&'a Owner),
    Cycle(&'a [KeyWait]),
    PossibleCycle(&'a [KeyWait]),
}

impl ClaimNotice<'_> {
    pub(super) fn points_to_inspect(self) -> bool {
        matches!(self, Self::NotRenewed { .. } | Self::Revoked(_))
    }

    /// Returns the message, which follows the key's name.
    #[expect(clippy::too_many_lines, reason = "a table with one arm per notice")]
    pub(super) fn text(self) -> String {
        match self {
            Self::NotRenewed { store } => {
                format!("not renewed: the claim has expired or was released in {store}; stop the work")
            }
            Self::Revoked(entry) => format!("not renewed: {}; stop the work and release", revoked(entry)),
            Self::NotShortened { left_ms, has_next } => format!(
                "not shortened: the lease has {} left; to end it sooner, {}release this claim",
                short_ms(left_ms),
                if has_next { "queue another acquire with --next, and " } else { "" }
            ),
            Self::Cycle(waits) => format!(
                "deadlock: {}; nest the keys in sorted order, or take them in one run",
                cycle_steps(waits, true)
            ),
            Self::PossibleCycle(waits) => format!(
                "possible deadlock: {}; still waiting, since a key may yet be released; if none is, stop one of these \
                 runs, and nest the keys in sorted order",
                cycle_steps(waits, true)
            ),
            Self::OtherStore { store } => format!("left alone: it was acquired in {store}; pass that store as --url"),
            Self::OtherKey => "left alone: the claim is for another key; pass it exactly as acquire printed it".into(),
            Self::OwnedByRun => {
                "left alone: the claim belongs to an `rlock run` or `hold`, which renews and releases it; see \
                 force-release, or hold -u"
                    .into()
            }
            Self::InsideAdopter => {
                "not released: an enclosing `rlock run` or `hold` uses the claim; release it when that ends".into()
            }
            Self::InsideStoppedStep => "will be released when this stopped step has ended".into(),
            Self::LeftHeld(claims) => {
                let release = suggestion::command("release", &[&claims.to_string()]);
                format!("not acquired, but some keys may still be held; run: {release}")
            }
            Self::Waiting => "waiting for the runs that use this claim, or one released with it, to end".into(),
            Self::AdoptedElsewhere { who, left_ms } => format!(
                "not released: a run has used the claim of {} and may still be running; release it on that host as \
                 that user, let it expire in {}, or use force-release --now if that run is dead",
                who.shown(),
                short_ms(left_ms)
            ),
            Self::InUse { by: Some(by) } => {
                format!("not released: the claim is in use by {by}; release it later, or pass a longer --wait")
            }
            Self::InUse { by: None } => {
                "not released: one of the given claims is in use; release it later, or pass a longer --wait".into()
            }
            Self::NoRecord { store } => format!(
                "nothing to release: {store} has no record of the claim; if it was acquired in another store or \
                 database, pass that as --url"
            ),
            Self::Failed { subcommand, why } => format!("{subcommand} failed: {why}"),
            Self::OutsideJob(who) => format!(
                "released, but the CI job of {} may still be running, now without the lock; cancel that job if so",
                who.in_full()
            ),
            Self::Expired(None) => {
                format!(
                    "the claim had expired, or was force-released or lost by the store, but no conflicting grant is in the log; {LONGER}"
                )
            }
            Self::Expired(entry) => format!("{}; no conflicting grant is in the log", revoked(entry)),
            Self::Untraced => format!(
                "the claim had ended before this release, and the store no longer shows how; the work may have \
                 overlapped: unless the store has lost data, {LONGER}"
            ),
            Self::Overtaken(status, entry) => overtaken(status, entry),
        }
    }
}

const LONGER: &str = "pass acquire a longer --ttl, or renew between steps";

fn revoked(entry: Option<&LogEntry>) -> String {
    let by = entry.and_then(revoked_by).map(|by| format!(", run {by}"));
    format!("force-release revoked it{}", by.unwrap_or_default())
}

fn overtaken(status: &KeyStatus, entry: Option<&LogEntry>) -> String {
    let why = if entry.is_some() { revoked(entry) } else { LONGER.into() };
    let now =
        if status.is_free() { "has been held by another since".into() } else { format!("is now {}", held_by(status)) };
    format!("the lease was lost before the release, and the key {now}; the work may have overlapped: {why}")
}
