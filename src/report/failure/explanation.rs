//! Names the cause of a run's end, in the same words for `status`, `inspect` and `history`.

use std::fmt;

use super::MOST_SHOWN;
use crate::claim::Owner;
use crate::exit::ExitKind;
use crate::job::{Cause, History, LeaseEnd, LogEntry, LogEvent, LossDating, RunResult, word};
use crate::report::local_time::{local_time, local_zone};
use crate::text::shown;

/// What has ended a run. A log entry has this text as its `loss` if force-release revoked the claim.
pub(crate) const FORCE_RELEASED: &str = "force-released";
pub(super) const INTERRUPTED: &str = "interrupted";
const SEE_STDERR: &str = "see rlock's stderr on that host";

/// Why a run ended, where rlock knows more than the command's exit status.
pub(crate) struct Explanation {
    what: &'static str,
    why: Option<String>,
}

impl Explanation {
    /// Explains the entry `run` of `log`. Returns `None` if rlock did not end the run.
    pub(crate) fn of(run: &LogEntry, log: &History) -> Option<Self> {
        let is_revoked = run.result == Some(RunResult::ForceReleased) || run.event == LogEvent::Revoked;
        let is_removed_waiter = run.result == Some(RunResult::Busy) && has_revocation(run, log);
        if is_revoked || is_removed_waiter {
            Some(Self::plain(FORCE_RELEASED))
        } else if run.event == LogEvent::Lost || run.reports_loss() {
            Some(Self::of_loss(run, log))
        } else if let Some(why) = run.cause().and_then(Cause::refusal) {
            Some(Self::of_refusal(run, why))
        } else if run.is_emptying() {
            let file = run.emptied_file().map_or("its output file".into(), |file| shown(file, MOST_SHOWN + 1));
            Some(Self::because("skipped", &format!("but the shell has emptied {file}")))
        } else if run.cause() == Some(Cause::TimedOut) {
            Some(Self::plain("gave up waiting"))
        } else if run.cause() == Some(Cause::Stopped) && run.stopped_work().is_some() {
            Some(Self::of_stop(INTERRUPTED, run))
        } else {
            Self::of_outcome(run)
        }
    }

    /// Like [`Self::of`], and also explains a run that has passed a signal to stop on to its command.
    pub(super) fn of_failure(run: &LogEntry, log: &History) -> Option<Self> {
        Self::of(run, log).or_else(|| run.was_told_to_stop().then(|| Self::plain(INTERRUPTED)))
    }

    fn plain(what: &'static str) -> Self {
        Self { what, why: None }
    }

    fn because(what: &'static str, why: &str) -> Self {
        Self { what, why: Some(why.into()) }
    }

    /// `general` stands in if the entry does not have the exact reason.
    fn of_refusal(run: &LogEntry, general: &str) -> Self {
        Self::because("not run", &shown(run.why_refused().unwrap_or(general), MOST_SHOWN))
    }

    fn of_stop(what: &'static str, run: &LogEntry) -> Self {
        Self { what, why: run.stopped_work().map(|text| shown(text, MOST_SHOWN)) }
    }

    fn of_loss(run: &LogEntry, log: &History) -> Self {
        let report = log.loss_report(run);
        let reason = report.unwrap_or(run).loss();
        if reason == Some(FORCE_RELEASED) || has_revocation(run, log) {
            return Self::plain(FORCE_RELEASED);
        }

        let end = log.lease_end(run);
        let is_unattended = Owner::from_members(&run.metadata).is_unattended();
        let (why, advice) = match (report, reason) {
            // The lease was restored, or the claim went back to the queue.
            (None, _) if run.result.is_none() => return Self::plain("the lease expired"),
            (_, Some(reason)) => (Some(shown(reason, MOST_SHOWN)), None),
            // Only the keeper reports a loss without an exit code.
            (Some(LogEntry { code: None, .. }), _) => return Self::plain("rlock was killed"),
            _ if is_unattended && matches!(end, Some(LeaseEnd::At(_))) => (Some("not released in time".into()), None),
            _ if is_unattended => (Some("it expired before a release, or the store lost it".into()), None),
            (Some(_), _) => (None, Some(SEE_STDERR.into())),
            (None, _) if log.loss_dating == LossDating::WithoutRenewals => {
                let why = "its rlock was killed, stopped or cut off, or could not log its end";
                (Some(why.into()), Some(SEE_STDERR.into()))
            }
            (None, _) => (Some("its rlock was killed, stopped or cut off".into()), Some(SEE_STDERR.into())),
        };
        let parts: Vec<String> = [why, end.map(when), advice].into_iter().flatten().collect();
        Self::because("lost the lock", &parts.join("; "))
    }

    fn of_outcome(run: &LogEntry) -> Option<Self> {
        let is = |kind: ExitKind| run.outcome == Some(word(kind));
        // Several kinds share one outcome word, so compare the exit code too.
        let is_exactly = |kind: ExitKind| is(kind) && run.code == Some(kind.number());
        let failed = if run.held_ms.is_none() { "not run" } else { "rlock failed" };
        Some(match () {
            () if is(ExitKind::MaxRuntime) => Self::of_stop("exceeded --max-runtime", run),
            () if is_exactly(ExitKind::CannotRun) => Self::plain("command cannot be run"),
            () if is(ExitKind::NotFound) => Self::plain("command not found"),
            () if is(ExitKind::Interrupted) => Self::plain("interrupted while waiting"),
            () if is(ExitKind::Unavailable) => Self::because("not run", "the store did not answer, or was failing"),
            () if is(ExitKind::Refused) => Self::because("not run", "the store refused the login or a request"),
            () if is_exactly(ExitKind::Usage) => Self::because("not run", "its wait could never have ended"),
            () if is(ExitKind::Config) => Self::of_refusal(run, "refused because of a setting, or damaged data"),
            () if is_exactly(ExitKind::Os) => Self::because(failed, "the operating system refused what rlock needs"),
            () if is(ExitKind::Software) => Self::because(failed, SEE_STDERR),
            () => return None,
        })
    }

    pub(crate) fn is_force_release(&self) -> bool {
        self.what == FORCE_RELEASED
    }

    /// Formats the explanation with the run's `host`, as in `not run on web3 (the store did not answer)`.
    pub(super) fn on(&self, host: &str) -> String {
        format!("{} on {host}{}", self.what, self.suffix())
    }

    fn suffix(&self) -> String {
        self.why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default()
    }
}

fn has_revocation(run: &LogEntry, log: &History) -> bool {
    run.id.is_some_and(|id| log.revocation(id).is_some())
}

fn when(end: LeaseEnd) -> String {
    let time = |at_ms| format!("{} {}", local_time(at_ms), local_zone([at_ms]));
    match end {
        LeaseEnd::At(end_ms) => format!("the lease ended at {}", time(end_ms)),
        LeaseEnd::Noticed(at_ms) => format!("noticed at {}", time(at_ms)),
        LeaseEnd::NotBefore(at_ms) => format!("the lease ended at {} or later", time(at_ms)),
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.what, self.suffix())
    }
}
