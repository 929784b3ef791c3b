//! Decides the result of a run, without I/O. The log, the report and the metrics all show this result.

use super::context::RunContext;
use crate::exit::{Error, Exit, ExitKind};
use crate::history::{ALREADY_DONE, Cause, LogEntry, RunResult, word};

/// The facts that decide a run's result.
#[derive(Clone, Debug)]
pub(super) struct Ending {
    outcome: ExitKind,
    exit: Exit,
    cause: Option<Cause>,
    /// The reason for the outcome, if it only became known when rlock exited.
    why: Option<String>,
    /// `force-release` revoked the lease.
    is_revoked: bool,
    /// `--once` found its ID done.
    is_already_done: bool,
    has_exit_code: bool,
}

impl Ending {
    fn new(context: &RunContext<'_>, exit: Exit) -> Self {
        Self {
            outcome: context.outcome,
            exit,
            cause: context.cause,
            why: None,
            is_revoked: context.status_at_loss.as_ref().is_some_and(|status| status.revocation.is_some()),
            is_already_done: context.done_at_ms.is_some(),
            has_exit_code: context.work.has_exit_code(),
        }
    }

    /// The ending as it is known when the run gives up its claims, and is about to end with `exit`.
    pub(super) fn at_release(context: &RunContext<'_>, exit: Exit) -> Self {
        let mut ending = Self::new(context, exit);
        if matches!(exit, Exit::Signal(_)) && !context.is_spawned {
            ending.outcome = ExitKind::Interrupted;
        }
        ending
    }

    /// Returns the final ending. A signal before the command's start makes the run interrupted, even if the grant
    /// arrived later, unless another reason was already reported (`has_reason`).
    pub(super) fn at_exit(context: &RunContext<'_>, result: &anyhow::Result<Exit>, has_reason: bool) -> Self {
        let exit = match result {
            Ok(exit) => *exit,
            Err(error) => return Self::of_error(context, error.downcast_ref()),
        };
        let mut ending = Self::new(context, exit);
        let is_undecided = context.outcome == ExitKind::Software && !has_reason && !context.is_started;
        if !is_undecided || !matches!(exit, Exit::Signal(_)) {
            return ending;
        }
        if context.is_spawned {
            ending.why = Some("a signal came before the keeper confirmed the start; the command may have run".into());
        } else {
            ending.outcome = ExitKind::Interrupted;
            ending.why = Some("a signal ended the wait".into());
        }
        ending
    }

    /// The ending after an error of rlock itself. `None` stands for an error without an exit code, which is a bug.
    fn of_error(context: &RunContext<'_>, error: Option<&Error>) -> Self {
        let code = error.map_or(ExitKind::Software, |error| error.code);
        Self { why: error.map(Error::to_string), ..Self::new(context, Exit::Code(code.number())) }
    }

    pub(super) fn outcome(&self) -> ExitKind {
        self.outcome
    }

    pub(super) fn exit(&self) -> Exit {
        self.exit
    }

    /// The signal that ends rlock.
    pub(super) fn signal(&self) -> Option<i32> {
        if let Exit::Signal(number) = self.exit { Some(number) } else { None }
    }

    pub(super) fn why(&self) -> Option<&str> {
        self.why.as_deref()
    }

    /// The run's log entry with its result, but without times and counts.
    pub(super) fn log_entry(&self) -> LogEntry {
        let mut entry = LogEntry::finished(self.outcome, self.exit.shown()).with_cause(self.cause);
        let is_only_released = self.outcome == ExitKind::Ok && !self.has_exit_code;
        if self.outcome == ExitKind::Lost && self.is_revoked {
            entry.result = Some(RunResult::ForceReleased);
        } else if self.cause == Some(Cause::Stopped) {
            entry.result = Some(RunResult::Failed);
        } else if self.is_already_done {
            entry.result = Some(RunResult::Busy);
            entry.outcome = Some(ALREADY_DONE.into());
        } else if is_only_released {
            entry.result = Some(RunResult::Released);
            entry.outcome = Some(word(RunResult::Released));
        }
        if is_only_released {
            entry.code = None;
        }
        entry.with_signal(self.signal())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(outcome: ExitKind, code: u8) -> Ending {
        Ending {
            outcome,
            exit: Exit::Code(code),
            cause: None,
            why: None,
            is_revoked: false,
            is_already_done: false,
            has_exit_code: true,
        }
    }

    #[test]
    fn each_ending_has_its_result_and_code() {
        let success = || command(ExitKind::Ok, 0);
        let loss = || command(ExitKind::Lost, 79);
        let stopped = Some(Cause::Stopped);
        for (ending, result, code) in [
            (success(), RunResult::Succeeded, Some(0)),
            (command(ExitKind::Ok, 3), RunResult::Failed, Some(3)),
            (command(ExitKind::Busy, 0), RunResult::Busy, Some(0)),
            (loss(), RunResult::Lost, Some(79)),
            (Ending { is_revoked: true, ..loss() }, RunResult::ForceReleased, Some(79)),
            (Ending { is_revoked: true, ..success() }, RunResult::Succeeded, Some(0)),
            (Ending { cause: stopped, ..success() }, RunResult::Failed, Some(0)),
            (Ending { is_already_done: true, ..success() }, RunResult::Busy, Some(0)),
            (Ending { has_exit_code: false, ..success() }, RunResult::Released, None),
            (Ending { has_exit_code: false, cause: stopped, ..success() }, RunResult::Failed, None),
            (Ending { has_exit_code: false, ..loss() }, RunResult::Lost, Some(79)),
        ] {
            let entry = ending.log_entry();
            assert_eq!((entry.result, entry.code), (Some(result), code), "{ending:?}");
        }
    }
}
