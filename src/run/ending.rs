//! Decides the result of a run, without I/O. The log, the report and the metrics all show this result.

use super::context::RunContext;
use super::state::StartStage;
use crate::exit::{Error, Exit, ExitKind};
use crate::job::{ALREADY_DONE, Cause, LogEntry, RunResult, word};

const WAIT_ENDED: &str = "a signal ended the wait";
const MAY_HAVE_RUN: &str = "a signal came before the keeper confirmed the start; the command may have run";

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
    stage: StartStage,
}

impl Ending {
    fn new(context: &RunContext<'_>, exit: Exit) -> Self {
        // A wait behind a freeze is no failure, even if it times out or a shutdown ends it.
        let is_cut_short = context.state.cause() == Some(Cause::TimedOut) || matches!(exit, Exit::Signal(_));
        let is_frozen = context.has_met_freeze && is_cut_short && context.state.granted().is_none();
        Self {
            outcome: context.state.outcome(),
            exit,
            cause: if is_frozen { Some(Cause::Frozen) } else { context.state.cause() },
            why: None,
            is_revoked: context.state.status_at_loss().is_some_and(|status| status.revocation.is_some()),
            is_already_done: context.state.done_at_ms().is_some(),
            has_exit_code: context.work.has_exit_code(),
            stage: context.state.stage(),
        }
    }

    /// The ending as it is known when the run gives up its claims, and is about to end with `exit`.
    pub(super) fn at_release(context: &RunContext<'_>, exit: Exit) -> Self {
        Self::new(context, exit).with_early_signal()
    }

    /// Returns the final ending. `has_reason` is whether the run has already said why it ends.
    pub(super) fn at_exit(context: &RunContext<'_>, result: &anyhow::Result<Exit>, has_reason: bool) -> Self {
        match result {
            Ok(exit) => Self::new(context, *exit).explained(has_reason),
            Err(error) => Self::of_error(context, error.downcast_ref()),
        }
    }

    /// A signal before the command can have started makes the run interrupted, even if the grant arrived later.
    fn with_early_signal(mut self) -> Self {
        if self.signal().is_some() && self.stage < StartStage::Spawned {
            self.outcome = ExitKind::Interrupted;
        }
        self
    }

    /// Gives a signal before the confirmed start as the reason, if the run has neither an outcome nor a reason yet.
    fn explained(self, has_reason: bool) -> Self {
        if self.signal().is_none() || self.outcome != ExitKind::Software || has_reason {
            return self;
        }
        let why = match self.stage {
            StartStage::SettingUp | StartStage::Asking => WAIT_ENDED,
            StartStage::Spawned => MAY_HAVE_RUN,
            StartStage::Started => return self,
        };
        Self { why: Some(why.into()), ..self.with_early_signal() }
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
        } else if self.cause == Some(Cause::Frozen) {
            entry.result = Some(RunResult::Busy);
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
            stage: StartStage::Started,
        }
    }

    fn signalled(outcome: ExitKind, stage: StartStage) -> Ending {
        Ending { exit: Exit::Signal(libc::SIGTERM), stage, ..command(outcome, 0) }
    }

    #[test]
    fn at_the_release_a_signal_interrupts_only_a_command_that_cannot_have_run() {
        for (ending, outcome) in [
            (signalled(ExitKind::Software, StartStage::Asking), ExitKind::Interrupted),
            (signalled(ExitKind::Busy, StartStage::Asking), ExitKind::Interrupted),
            (signalled(ExitKind::Software, StartStage::Spawned), ExitKind::Software),
            (signalled(ExitKind::Ok, StartStage::Started), ExitKind::Ok),
            (Ending { stage: StartStage::Asking, ..command(ExitKind::Busy, 75) }, ExitKind::Busy),
        ] {
            assert_eq!(ending.clone().with_early_signal().outcome, outcome, "{ending:?}");
        }
    }

    #[test]
    fn at_the_exit_a_signal_explains_only_what_has_no_other_reason() {
        let undecided = |stage| signalled(ExitKind::Software, stage);
        for (ending, has_reason, outcome, why) in [
            (undecided(StartStage::Asking), false, ExitKind::Interrupted, Some(WAIT_ENDED)),
            (undecided(StartStage::Spawned), false, ExitKind::Software, Some(MAY_HAVE_RUN)),
            (undecided(StartStage::Started), false, ExitKind::Software, None),
            (undecided(StartStage::Asking), true, ExitKind::Software, None),
            (signalled(ExitKind::Busy, StartStage::Asking), false, ExitKind::Busy, None),
            (Ending { exit: Exit::Code(70), ..undecided(StartStage::Asking) }, false, ExitKind::Software, None),
        ] {
            let explained = ending.clone().explained(has_reason);
            assert_eq!((explained.outcome, explained.why()), (outcome, why), "{ending:?}");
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
