//! Defers the command's start after the grant, until a check such as that of `--once` has passed, or cancels it.

use std::mem;

use super::Supervisor;
use super::stage::Stage;
use crate::clock::BootInstant;
use crate::exit::Exit;
use crate::run::events::Action;

impl Supervisor {
    /// Keeps the grant from starting the command. [`Self::admit`] or [`Self::decline`] must follow, unless the run
    /// ends.
    pub(in crate::run) fn defer_start(&mut self) {
        if self.stage == Stage::Acquiring {
            self.stage = Stage::Deferred;
        }
    }

    pub(in crate::run) fn is_deferred(&self) -> bool {
        self.stage == Stage::Deferred
    }

    /// Starts the command, provided that the lease is still good.
    pub(in crate::run) fn admit(&mut self, now: BootInstant) -> Vec<Action> {
        if self.stage == Stage::Deferred {
            self.start_if_held(now);
        }
        mem::take(&mut self.actions)
    }

    /// Ends the run without starting the command.
    pub(in crate::run) fn decline(&mut self, exit: Exit) -> Vec<Action> {
        if self.stage == Stage::Deferred {
            self.exit = exit;
            self.release();
        } else if self.stage == Stage::Acquiring {
            self.give_up(exit);
        }
        mem::take(&mut self.actions)
    }

    /// Whether the run may still start its command, and has not told the keeper to do so.
    pub(in crate::run) fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Acquiring | Stage::Deferred | Stage::Late { .. })
    }

    /// Ends the run by TERM. The caller knows that the command has not started and never will.
    pub(in crate::run) fn cancel_start(&mut self) -> Vec<Action> {
        if matches!(self.stage, Stage::Late { .. } | Stage::Starting) {
            self.stage = Stage::Deferred;
        }
        self.decline(Exit::Signal(libc::SIGTERM))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TTL, at, run, signal};
    use super::*;
    use crate::lock::lease::{Loss, OnLost};
    use crate::run::events::Input;

    const RELEASE: Action = Action::Release { keep_until: None };

    fn deferred() -> Supervisor {
        let mut run = run(OnLost::Terminate);
        run.defer_start();
        assert_eq!(run.next(Input::Granted { sent: at(0), left: TTL }, at(1)), []);
        run
    }

    #[test]
    fn a_decision_that_outlasts_the_lease_starts_nothing_until_a_renewal() {
        assert!(matches!(deferred().admit(at(2))[..], [Action::ArmKeeper(_), Action::Spawn]));
        let mut run = deferred();
        assert_eq!(run.next(Input::Renewed { sent: at(10_000), left: TTL }, at(10_001)), []);
        assert_eq!(run.admit(at(40_000)), []);
        assert!(run.next(Input::Renewed { sent: at(40_000), left: TTL }, at(40_001)).contains(&Action::Spawn));
    }

    #[test]
    fn a_cancel_frees_the_key_only_before_the_start() {
        let after_admission = |at_ms| {
            let mut run = deferred();
            run.admit(at(at_ms));
            run
        };
        let waiting = (run(OnLost::Terminate), Action::GiveUp);
        let granted = [deferred(), after_admission(2), after_admission(40_000)].map(|run| (run, RELEASE));
        for (mut run, action) in granted.into_iter().chain([waiting]) {
            assert_eq!(run.cancel_start(), [action]);
            assert_eq!(run.next(Input::Granted { sent: at(40_000), left: TTL }, at(40_001)), []);
            assert_eq!(run.exit(), Exit::Signal(libc::SIGTERM));
        }
        let mut running = after_admission(2);
        running.next(Input::Started, at(3));
        assert_eq!(running.cancel_start(), []);
    }

    #[test]
    fn a_loss_or_a_signal_overtakes_the_decision() {
        for input in [Input::Lost(Loss::Gone), signal(libc::SIGTERM), Input::ParentDied(libc::SIGTERM)] {
            let mut run = deferred();
            assert!(run.next(input, at(2)).contains(&RELEASE), "{input:?}");
            assert_eq!((run.admit(at(3)), run.decline(Exit::Code(0))), (vec![], vec![]));
            assert_ne!(run.exit(), Exit::Code(0));
        }
    }
}
