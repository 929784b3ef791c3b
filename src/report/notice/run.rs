//! The notices about the lease and the command of a run. Each follows the name of its key.

use std::time::Duration;

use super::pause::PauseNotice;
use crate::child::BackgroundProcess;
use crate::job::LogEntry;
use crate::lock::inherited::ClaimList;
use crate::lock::lease::{Loss, OnLost};
use crate::report::phrases::{MOST_NAMED, STARVED, forced, held_by, inspect_hint, may_go_on, revoked_by, suspended};
use crate::settings::RunSettings;
use crate::store::KeyStatus;
use crate::text::{instant, short, shown};
use crate::{signal, suggestion, timing};

const NOT_KEPT: &str = "not kept as --hold-at-least asks";
const NOT_EXPECTED: &str =
    "this run does not count for --expect, since it uses an outer lock; pass --expect to the outer run";
const OR_PAUSE: &str = ", or --on-lost pause, which can resume the command (see: man rlock-fencing, Pausing)";
const TO_LEAVE: &str = "to let it run without the lock, start it with setsid -f, or pass --leave-running";

/// A message about a run's lease or command. `error` is the store's last error, `look` the key's status, `keep` whether
/// `--hold-at-least` was given, and `on_lost` is `None` if the command never started.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum RunNotice<'a> {
    Delayed(Duration),
    Removed,
    RemovedBy(&'a LogEntry),
    Obtained(Duration),
    NotRenewed(&'a str),
    Restored,
    ClockJumped { store: &'a str, ms: i64 },
    AtRisk { silent: Duration, left: Duration, error: Option<&'a str>, on_lost: OnLost },
    Lost { loss: Loss, error: Option<&'a str>, look: &'a KeyStatus, on_lost: Option<OnLost> },
    Suspended(Duration),
    Pause(PauseNotice<'a>),
    Overran(&'a RunSettings),
    KeeperGone { is_spawned: bool },
    ThreadGone { is_held: bool },
    Outlived(&'a [i32]),
    KilledLate(Duration),
    AdopterCannotKeep,
    AdopterCannotSupersede,
    AdoptersStopped(i32),
    LeftToAdopter,
    HoldingTree(usize),
    CountsAsZero(u8),
    TreeStopped(i32),
    ParentDied(Option<i32>),
    Kept { until_ms: u64 },
    WasNotHeld { keep: bool },
    NotReleased { keep: bool, error: &'a str, left: Duration },
    LostTooOften { on_lost: Option<OnLost> },
    ClaimEnded,
    NotReleasedInOutage { keep: bool, error: &'a str, blocks: Duration },
    ScriptStopped(i32),
    ClientStopped(&'a str),
    WorkerAwaited { worker: Option<&'a BackgroundProcess>, has_failed: bool },
    WorkerStopped(Option<&'a BackgroundProcess>),
    LeftRunning { process: &'a BackgroundProcess, is_doomed: bool },
    WorkerOverran(&'a BackgroundProcess, &'a RunSettings),
    AdopterCannotExpect,
    JobEnded(Option<i32>),
    CallerEnded,
    HeldByOwnJob,
    MayStayHeld { claims: &'a ClaimList, ttl: Duration, after_outage: Option<Duration> },
    ServicesStopped(&'a [String]),
    SuspendedUnguarded(Duration),
    SuspendedHolding,
    KilledLateUnpaused(Duration),
}

impl RunNotice<'_> {
    /// Says which background process keeps a run open.
    pub(crate) fn kept_open_by(worker: Option<&BackgroundProcess>) -> String {
        format!("{} still runs after the command has exited", named(worker))
    }

    /// Says which background process rlock has stopped.
    pub(crate) fn stopped_work(worker: Option<&BackgroundProcess>) -> String {
        format!("rlock stopped {}, which the command had left running", named(worker))
    }

    /// See [`super::Notice::hint`].
    pub(super) fn hint(self, key: &str) -> Option<String> {
        match self {
            Self::Removed
            | Self::RemovedBy(_)
            | Self::Lost { .. }
            | Self::ClaimEnded
            | Self::LeftToAdopter
            | Self::WasNotHeld { .. }
            | Self::NotReleasedInOutage { .. }
            | Self::Pause(PauseNotice::Expired { .. } | PauseNotice::Overtaken) => Some(inspect_hint(key)),
            Self::LostTooOften { .. } => Some(format!("see: {}", suggestion::command("doctor", &[]))),
            _ => None,
        }
    }

    /// Whether the message says why the command has not started.
    pub(super) fn is_not_run(self) -> bool {
        matches!(
            self,
            Self::Removed
                | Self::RemovedBy(_)
                | Self::Lost { on_lost: None, .. }
                | Self::LostTooOften { on_lost: None }
                | Self::ClaimEnded
                | Self::KeeperGone { is_spawned: false }
                | Self::ThreadGone { is_held: false }
                | Self::ParentDied(None)
                | Self::JobEnded(None)
                | Self::CallerEnded
        )
    }

    #[expect(clippy::too_many_lines, reason = "a table with one arm per notice")]
    pub(super) fn text(self) -> String {
        match self {
            Self::Delayed(delay) => format!("asking for the lock in {} (--jitter)", short(delay)),
            Self::Removed => removed(None),
            Self::RemovedBy(entry) => removed(revoked_by(entry)),
            Self::Obtained(waited) => format!("obtained after {}", short(waited)),
            Self::NotRenewed(error) => format!("a renewal failed: {error}"),
            Self::Restored => "the store had lost the lock, and it was taken again with its token".into(),
            Self::ClockJumped { store, ms } => clock_jumped(store, ms),
            Self::AtRisk { silent, left, error, on_lost } => at_risk(silent, left, error, on_lost),
            Self::Lost { loss, error, look, on_lost } => {
                format!("the lease is lost: {}{}", cause(loss, error, look), consequence(on_lost))
            }
            Self::LostTooOften { on_lost } => lost_too_often(on_lost),
            Self::ClaimEnded => "the lease is lost: the claim in RLOCK_CLAIM has ended; to take a new lock, although \
                                 others may have held it meanwhile, pass --no-reenter"
                .into(),
            Self::Suspended(left) => suspended(left, "the command will be stopped"),
            Self::SuspendedUnguarded(left) => suspended(left, "the command will go on without it (--on-lost warn)"),
            Self::SuspendedHolding => "suspended; the lock stays held, so other runs wait".into(),
            Self::Pause(notice) => notice.text(),
            Self::Overran(run) => overran(run),
            Self::KeeperGone { is_spawned } => keeper_gone(is_spawned),
            Self::ThreadGone { is_held: false } => "rlock can no longer ask for the lock".into(),
            Self::ThreadGone { is_held: true } => {
                "rlock can no longer renew the lease; the command will be stopped before the lease expires".into()
            }
            Self::KilledLate(by) => killed_late(by),
            Self::KilledLateUnpaused(by) => killed_late(by) + OR_PAUSE,
            Self::Outlived(pids) => outlived(pids),
            Self::AdopterCannotKeep => {
                format!("{NOT_KEPT}, since this run uses an outer lock; pass that option to the outer run")
            }
            Self::AdopterCannotSupersede => "--supersede has no effect, so older builds may still follow: this run \
                                             uses an outer lock; pass the build's number, as in --supersede=42"
                .into(),
            Self::AdoptersStopped(number) => {
                format!("{} stops the nested runs that outlived the command", signal::name(number))
            }
            Self::LeftToAdopter => {
                "not released: a run outside this command still uses the claim; the lease expires after that run".into()
            }
            Self::HoldingTree(count) => format!("the command has exited; waiting for {count} of its processes"),
            Self::CountsAsZero(code) => format!("the command exited with {code}, which counts as 0 (--success-codes)"),
            Self::TreeStopped(number) => tree_stopped(number),
            Self::ScriptStopped(number) => format!("{} to rlock stops the script", signal::name(number)),
            Self::ClientStopped(client) => may_go_on(client),
            Self::ServicesStopped(names) => services_stopped(names),
            Self::AdopterCannotExpect => NOT_EXPECTED.into(),
            Self::WorkerAwaited { worker, has_failed } => worker_awaited(worker, has_failed),
            Self::WorkerStopped(worker) => {
                format!("stopping {}, which the failed command left running; {TO_LEAVE}", named(worker))
            }
            Self::LeftRunning { process, is_doomed } => {
                let fate = if is_doomed { "dies with this container" } else { "runs on without the lock" };
                format!("{process} {fate}; to wait for it, pass --hold-tree")
            }
            Self::WorkerOverran(worker, run) => worker_overran(worker, run),
            Self::ParentDied(signal) => stopped_because(PARENT_DIED, signal),
            Self::JobEnded(signal) => stopped_because("the CI job has ended", signal),
            Self::CallerEnded => CALLER_ENDED.into(),
            Self::HeldByOwnJob => HELD_BY_OWN_JOB.into(),
            Self::Kept { until_ms } => format!("kept until {}, as --hold-at-least asks", instant(until_ms)),
            Self::WasNotHeld { keep } => was_not_held(keep),
            Self::NotReleased { keep, error, left } => {
                format!("{} the lease expires within {}", not_released(keep, error), rounded_up(left))
            }
            Self::NotReleasedInOutage { keep, error, blocks } => not_released_in_outage(keep, error, blocks),
            Self::MayStayHeld { claims, ttl, after_outage } => may_stay_held(claims, ttl, after_outage),
        }
    }
}

/// Returns the message that the command's remaining processes get the signal `number`.
pub(crate) fn tree_stopped(number: i32) -> String {
    match number {
        libc::SIGKILL => "SIGKILL ends the processes that have not stopped in time".into(),
        _ => format!("{} stops what the command left running", signal::name(number)),
    }
}

fn named(worker: Option<&BackgroundProcess>) -> String {
    worker.map_or("a background process".into(), ToString::to_string)
}

fn worker_awaited(worker: Option<&BackgroundProcess>, has_failed: bool) -> String {
    if has_failed {
        let most = short(timing::WORK_AFTER_FAILURE);
        format!("{} still runs after the command has failed, and has {most} to end; {TO_LEAVE}", named(worker))
    } else {
        format!("the lock stays held: {} still runs; to detach it, use setsid -f or --leave-running", named(worker))
    }
}

fn worker_overran(worker: &BackgroundProcess, run: &RunSettings) -> String {
    let most = short(run.max_runtime.unwrap_or_default());
    format!("stopping {worker}, which the command left running beyond {most} (--max-runtime); {TO_LEAVE}")
}

fn services_stopped(names: &[String]) -> String {
    let listed: Vec<_> = names.iter().take(MOST_NAMED).map(|name| format!("`{}`", shown(name, 32))).collect();
    let others = if names.len() > MOST_NAMED { " and others" } else { "" };
    format!(
        "the stop included {}{others}, which had left the command's session; if that was a service, start it \
         again through its service manager",
        listed.join(", ")
    )
}

fn outlived(pids: &[i32]) -> String {
    let text = "the key stays held, and its lease renewed, until these processes have ended";
    let pids: Vec<_> = pids.iter().take(MOST_NAMED).map(ToString::to_string).collect();
    if pids.is_empty() {
        text.into()
    } else {
        format!("{text}; as a user who may signal them: kill -9 {}", pids.join(" "))
    }
}

fn removed(by: Option<String>) -> String {
    by.map_or("somebody removed this run from the queue (force-release)".into(), |by| {
        format!("force-release removed this run from the queue, run {by}")
    })
}

fn at_risk(silent: Duration, left: Duration, error: Option<&str>, on_lost: OnLost) -> String {
    let why = error.unwrap_or(STARVED);
    let then = match on_lost {
        OnLost::Terminate => "rlock will stop the command",
        OnLost::Pause(_) => "rlock will pause the command",
        OnLost::Kill => "rlock will kill the command",
        OnLost::Warn => "the command will lose the lock",
    };
    let advice = "a longer --ttl survives longer outages";
    format!("not renewed for {} ({why}); {then} in {} unless the store answers; {advice}", short(silent), short(left))
}

fn keeper_gone(is_spawned: bool) -> String {
    let then = if is_spawned { "the command is killed with it" } else { "run it again" };
    format!("the keeper, the process that guards the command, was killed; {then}")
}

fn lost_too_often(on_lost: Option<OnLost>) -> String {
    let why = "the store keeps losing the lock, so another run may be taking turns with this one";
    let causes = "somebody deleted it, or the server restarted, failed over or evicted it";
    format!("the lease is given up: {why}{}; {causes}", consequence(on_lost))
}

fn overran(run: &RunSettings) -> String {
    let most = short(run.max_runtime.unwrap_or_default());
    let kill_delay = short(run.kill_delay);
    let signal = signal::name(run.signal);
    let then = if run.signal == libc::SIGKILL { String::new() } else { format!(", KILL in {kill_delay}") };
    format!("stopping the command after {most} (--max-runtime): {signal} now{then}")
}

/// Formats an upper bound, rounded up to whole seconds. [`short`] would round it down.
fn rounded_up(bound: Duration) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(bound.as_secs() + u64::from(bound.subsec_nanos() > 0)))
}

fn not_released_in_outage(keep: bool, error: &str, blocks: Duration) -> String {
    format!("{} the key stays blocked for up to {}", not_released(keep, error), after_recovery(blocks))
}

fn may_stay_held(claims: &ClaimList, ttl: Duration, after_outage: Option<Duration>) -> String {
    let which = if claims.0.len() == 1 { "this key".into() } else { format!("{} of the run's keys", claims.0.len()) };
    let longest = after_outage.map_or_else(|| rounded_up(ttl).to_string(), after_recovery);
    let free = suggestion::command(&format!("force-release --now --claim {claims}"), &[]);
    format!("not released, so {which} may stay held for up to {longest}; once the store answers, run: {free}")
}

fn after_recovery(blocks: Duration) -> String {
    format!("{} after the store recovers", rounded_up(blocks))
}

fn not_released(keep: bool, error: &str) -> String {
    if keep { format!("probably {NOT_KEPT} ({error}); if not,") } else { format!("not released ({error});") }
}

fn cause(loss: Loss, error: Option<&str>, status: &KeyStatus) -> String {
    if let Some(who) = status.revocation.as_deref().and_then(forced) {
        return who;
    }
    match loss {
        Loss::Late => format!("not renewed in time ({})", error.unwrap_or(STARVED)),
        Loss::Revoked => "somebody ran force-release".into(),
        Loss::Gone if status.is_free() => "the store no longer has this lock".into(),
        Loss::Gone => format!("the key is now {}", held_by(status)),
    }
}

fn consequence(on_lost: Option<OnLost>) -> &'static str {
    match on_lost {
        None => "",
        Some(OnLost::Terminate) => "; stopping the command",
        Some(OnLost::Pause(_)) => "; pausing the command",
        Some(OnLost::Kill) => "; killing the command",
        Some(OnLost::Warn) => "; the command runs on without it (--on-lost warn)",
    }
}

fn was_not_held(keep: bool) -> String {
    let also = if keep { format!(", and it is {NOT_KEPT}") } else { String::new() };
    format!("the lock was no longer held at its release; another may have run{also}")
}

const CALLER_ENDED: &str = "the CI job's command that started rlock has ended; if that was no \
                            cancel, put nohup directly before rlock";
const HELD_BY_OWN_JOB: &str =
    "this CI job itself has the lock, but its claim is not in RLOCK_CLAIM (see: man rlock-ci)";
const PARENT_DIED: &str = "the process that started rlock has died (--die-with-parent)";

fn stopped_because(cause: &str, signal: Option<i32>) -> String {
    signal.map_or(cause.into(), |number| format!("{cause}; the command gets {}", signal::name(number)))
}

fn clock_jumped(store: &str, ms: i64) -> String {
    let (way, effect) = match ms {
        1.. => ("forward", "leases expire sooner than their holders expect, and another run may hold the key"),
        _ => ("back", "leases expire later than they should"),
    };
    let by = short(Duration::from_millis(ms.unsigned_abs()));
    format!("the clock of {store} was set {way} by at least {by}: {effect}; check its time service")
}

fn killed_late(by: Duration) -> String {
    format!(
        "the last KILL was sent {} after the lease had ended, so the command may have run beside the next holder; this \
         host was overloaded or asleep: use a longer --ttl",
        short(by)
    )
}
