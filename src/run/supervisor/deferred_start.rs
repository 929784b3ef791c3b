//! Defers the command's start after the grant, until a check such as that of `--once` has passed.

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
    fn a_loss_or_a_signal_overtakes_the_decision() {
        for input in [Input::Lost(Loss::Gone), signal(libc::SIGTERM), Input::ParentDied(libc::SIGTERM)] {
            let mut run = deferred();
            assert!(run.next(input, at(2)).contains(&RELEASE), "{input:?}");
            assert_eq!((run.admit(at(3)), run.decline(Exit::Code(0))), (vec![], vec![]));
            assert_ne!(run.exit(), Exit::Code(0));
        }
    }
}
