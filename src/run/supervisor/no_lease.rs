//! Supervises a command whose lock has no lease, as under `rlock fence`: there is no deadline, and nothing to lose.

use std::mem;
use std::time::Duration;

use super::Supervisor;
use super::stage::Stage;
use crate::clock::BootInstant;
use crate::lock::lease::{LeaseConfig, OnLost};
use crate::run::events::{Action, Policy};
use crate::settings::Leftovers;

impl Supervisor {
    /// Creates a supervisor that waits for [`Self::start_without_lease`]. KILL follows a stop signal after
    /// `kill_delay`.
    pub(crate) fn without_lease(kill_delay: Duration) -> Self {
        Self::new(Policy {
            // A zero ttl is safe: here it only sets the timeout of one round of killing, which has a minimum.
            lease: LeaseConfig { ttl: Duration::ZERO, kill_delay, on_lost: OnLost::Terminate },
            signal: libc::SIGTERM,
            forward: true,
            max_runtime: None,
            hold_at_least: None,
            // Background processes inherit the lock, and so keep it.
            leftovers: Leftovers::Leave,
        })
    }

    /// Starts the command once the lock is held, unless a signal has ended the wait.
    pub(crate) fn start_without_lease(&mut self, now: BootInstant) -> Vec<Action> {
        if self.stage == Stage::Acquiring {
            self.spawn(now);
        }
        mem::take(&mut self.actions)
    }

    /// Stops the command as `--max-runtime` would, unless it has ended.
    pub(crate) fn evict(&mut self, now: BootInstant) -> Vec<Action> {
        if matches!(self.stage, Stage::Starting | Stage::Running) {
            self.overrun(now);
        }
        mem::take(&mut self.actions)
    }

    /// Kills the command's processes as if the keeper had died. Call it when the command can no longer be supervised.
    pub(crate) fn abort(&mut self, now: BootInstant) -> Vec<Action> {
        self.keeper_gone(now);
        mem::take(&mut self.actions)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, signal};
    use super::*;
    use crate::child::ChildStatus;
    use crate::exit::Exit;
    use crate::run::events::Input;

    const TERM: i32 = libc::SIGTERM;
    const RELEASE: Action = Action::Release { keep_until: None };

    fn waiting() -> Supervisor {
        Supervisor::without_lease(Duration::from_secs(5))
    }

    fn starting() -> Supervisor {
        let mut run = waiting();
        assert_eq!(run.start_without_lease(at(0)), [Action::Spawn]);
        run
    }

    #[test]
    fn a_command_without_a_lease_has_no_deadline() {
        let mut run = starting();
        assert_eq!(run.next(Input::Started, at(1)), []);
        assert_eq!(run.wake_at(), None);
        assert_eq!(run.next(Input::Tick, at(999_999_999)), []);
    }

    #[test]
    fn nothing_starts_after_a_signal_has_ended_the_wait() {
        let mut run = waiting();
        assert_eq!(run.next(signal(TERM), at(0)), [Action::GiveUp]);
        assert_eq!(run.start_without_lease(at(1)), []);
    }

    #[test]
    fn after_a_stop_signal_the_lock_outlasts_the_whole_tree() {
        let mut run = starting();
        run.next(Input::Started, at(1));
        assert_eq!(run.next(signal(TERM), at(2)), [Action::Forward(TERM)]);
        assert_eq!(run.next(Input::Ended(ChildStatus::Code(9)), at(1_000)), [Action::CountSurvivors]);
        assert_eq!(run.next(Input::Survivors(1), at(1_000)), [Action::SayTreeStopped(TERM), Action::SignalTree(TERM)]);
        assert_eq!(
            run.next(Input::Tick, at(6_000)),
            [Action::SayTreeStopped(libc::SIGKILL), Action::KillTree { by: at(6_100) }]
        );
        assert_eq!(run.next(Input::Killed { all: false }, at(6_100)), [Action::SayOutlived]);
        assert_eq!(run.next(Input::Tick, at(6_200)), [Action::KillTree { by: at(6_200) }]);
        assert_eq!(run.next(Input::Killed { all: true }, at(6_200)), [Action::CountSurvivors]);
        assert_eq!(run.next(Input::Survivors(0), at(6_200)), [RELEASE]);
        assert_eq!(run.next(Input::Released, at(6_200)), [Action::Finish(Exit::Code(9))]);
    }

    #[test]
    fn an_abort_kills_the_tree_before_the_release() {
        let mut run = starting();
        assert_eq!(run.abort(at(1)), [Action::KillTree { by: at(101) }]);
        assert_eq!(run.next(Input::Killed { all: true }, at(2)), [RELEASE]);
    }
}
