//! The supervisor's part in `--on-lost pause`. Only the keeper stops and continues the command; rlock kills it, and
//! takes care not to continue it by accident.

use super::{Action, Supervisor};
use crate::clock::BootInstant;
use crate::lock::lease::{Lease, Loss};
use crate::signal;

impl Supervisor {
    /// Whether the keeper may have paused the command.
    pub(crate) fn is_paused(&self, now: BootInstant) -> bool {
        self.stage.has_command() && self.lease.as_ref().is_some_and(|lease| lease.is_paused(now))
    }

    /// Whether `--on-lost pause` has begun, and it is not known yet if the keeper could suspend the command.
    pub(super) fn is_pause_unconfirmed(&self) -> bool {
        self.lease.as_ref().is_some_and(Lease::awaits_pause_check) || self.actions.contains(&Action::CheckPause)
    }

    /// Handles a signal that cannot simply be forwarded while `--on-lost pause` has paused the command.
    pub(super) fn signalled_in_pause(&mut self, number: i32, now: BootInstant) {
        match number {
            libc::SIGCONT if self.policy.forward && !self.early_signals.contains(&number) => {
                self.early_signals.push(number);
            }
            libc::SIGCONT => {}
            // Ignore Ctrl-Z during a pause: a stopped rlock could not renew the lease.
            libc::SIGTSTP => self.actions.push(Action::SaySignalInPause(number)),
            _ => {
                self.actions.push(Action::SaySignalInPause(number));
                self.lost(Loss::Late, now);
            }
        }
    }
}

/// Whether a signal needs special handling during `--on-lost pause`. Other signals are forwarded, and stay pending
/// until the command resumes.
pub(super) fn intercepts(number: i32) -> bool {
    matches!(number, libc::SIGCONT | libc::SIGTSTP) || signal::is_stop(number)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::tests::{TTL, at, running, signal};
    use super::*;
    use crate::child::ChildStatus;
    use crate::lock::lease::OnLost;
    use crate::run::events::Input;

    const PAUSE: OnLost = OnLost::Pause(Duration::from_secs(100));

    /// Returns a supervisor whose command has been paused since 24,398 ms.
    fn paused() -> Supervisor {
        let mut run = running(PAUSE);
        assert_eq!(run.next(Input::Tick, at(24_398)), []);
        assert_eq!(run.wake_at(), Some(at(29_398)));
        assert_eq!(run.next(Input::Tick, at(29_398)), [Action::CheckPause]);
        run
    }

    fn renewed(ms: u64) -> Input {
        Input::Renewed { sent: at(ms), left: TTL }
    }

    #[test]
    fn sigcont_waits_for_a_renewal_that_leaves_time_to_run() {
        let mut run = paused();
        assert_eq!(run.next(signal(libc::SIGCONT), at(40_000)), []);
        assert!(matches!(run.next(renewed(10_000), at(50_000))[..], [Action::ArmKeeper(_)]));
        assert_eq!(run.wake_at(), Some(at(124_398)));
        assert!(matches!(
            run.next(renewed(50_000), at(50_001))[..],
            [Action::ArmKeeper(_), Action::Forward(libc::SIGCONT)]
        ));
        assert_eq!(running(PAUSE).next(signal(libc::SIGCONT), at(40_000)), [], "even before the first tick");
    }

    #[test]
    fn a_paused_tree_gets_no_signal_but_kill() {
        for input in [Input::NotPaused, Input::Lost(Loss::Gone), Input::KeeperActed(Loss::Late)] {
            assert!(matches!(paused().next(input, at(40_000))[..], [Action::SayLost(_), Action::KillTree { .. }]));
        }
        let mut run = paused();
        run.next(Input::Ended(ChildStatus::Signal(libc::SIGKILL)), at(40_000));
        let actions = run.next(Input::Survivors(1), at(40_000));
        assert!(matches!(actions[..], [Action::SayTreeStopped(libc::SIGKILL), Action::KillTree { .. }]));
    }

    #[test]
    fn an_owner_that_waits_for_adopters_releases_only_after_the_pause_was_checked() {
        let checked = || {
            let mut run = running(PAUSE);
            for input in [Input::Ended(ChildStatus::Code(0)), Input::Survivors(1), Input::Adopted] {
                run.next(input, at(20_000));
            }
            assert_eq!(run.next(Input::Tick, at(24_398)), []);
            assert_eq!(run.next(Input::Tick, at(29_398)), [Action::CheckPause]);
            run
        };
        let not_paused = checked().next(Input::NotPaused, at(29_398));
        assert!(matches!(not_paused[..], [Action::SayLost(_), Action::KillTree { .. }]), "{not_paused:?}");
        assert_eq!(checked().next(Input::Tick, at(31_000)), [Action::Release { keep_until: None }]);
    }

    #[test]
    fn a_renewal_after_the_longest_pause_resumes_nothing() {
        let actions = running(PAUSE).next(renewed(124_000), at(124_398));
        assert!(
            matches!(actions[..], [Action::SayLost(_), Action::KillTree { .. }, Action::ArmKeeper(None)]),
            "{actions:?}"
        );
    }

    #[test]
    fn a_running_tree_whose_claim_is_revoked_may_clean_up() {
        assert!(running(PAUSE).next(Input::Lost(Loss::Revoked), at(9)).contains(&Action::SignalTree(libc::SIGTERM)));
    }
}
