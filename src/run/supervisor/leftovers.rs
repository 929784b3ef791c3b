//! Decides what happens to the processes that outlive the command's first.
//!
//! By default the run waits for them, except for daemons. If the first process has failed, it stops them after
//! 30 s: a failed script often never reaches the `kill` of its helper.

use std::time::Duration;

use super::Supervisor;
use super::stage::{Stage, StopCause};
use crate::clock::BootInstant;
use crate::exit::Exit;
use crate::run::events::Action;
use crate::settings::Leftovers;
use crate::{signal, timing};

/// The time between two checks of the processes, at first and within [`FIRST_SECONDS`]. Most end at once, as `tee`
/// does, and most servers soon show that they are daemons.
const FIRST_CHECK: Duration = Duration::from_millis(1);
const CHECK_EVERY: Duration = Duration::from_millis(50);
const FIRST_SECONDS: Duration = Duration::from_secs(3);
/// The longest time between two checks of work that lives for days.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// The time until the next check, when the run has `waited` for the processes, and none has ended for `quiet`.
///
/// The keeper reports the end of work at once, so a check is needed only to see that work has become a daemon. A server
/// that begins to listen after 10 s is noticed within 5 s. One that a script has started just before its end gets
/// frequent checks again.
fn pause(waited: Duration, quiet: Duration) -> Duration {
    if waited < FIRST_SECONDS {
        waited.clamp(FIRST_CHECK, CHECK_EVERY)
    } else {
        (waited / 2).min(quiet).clamp(CHECK_EVERY, LONGEST_PAUSE)
    }
}

/// The wait for the processes that outlive the first.
#[derive(Clone, Copy, Debug)]
pub(super) struct TreeWait {
    since: BootInstant,
    /// When the keeper last reaped one of them.
    reaped_at: BootInstant,
}

/// The time after the first process has exited by itself, in a run that spares daemons.
#[derive(Clone, Copy, Debug)]
pub(super) struct Aftermath {
    since: BootInstant,
    has_succeeded: bool,
    is_named: bool,
}

impl Supervisor {
    /// Whether the first process has exited, and the run is waiting for other processes.
    pub(in crate::run) fn is_holding_tree(&self) -> bool {
        matches!(self.stage, Stage::Draining { .. }) && self.stopping.is_none()
    }

    /// Whether the command's daemons are neither counted nor signalled. A lost lease stops them too.
    pub(in crate::run) fn spares_daemons(&self) -> bool {
        self.background.is_some() && !self.is_lost()
    }

    /// When the first process exited, while the run waits for its background work.
    pub(in crate::run) fn awaits_since(&self) -> Option<BootInstant> {
        self.background.filter(|_| self.is_holding_tree()).map(|background| background.since)
    }

    /// Handles the first process's exit with `code`.
    pub(super) fn exited(&mut self, code: u8, now: BootInstant) {
        self.exit = Exit::Code(code);
        if self.stopping.is_none() && self.policy.leftovers == Leftovers::Await {
            self.background = Some(Aftermath { since: now, has_succeeded: code == 0, is_named: false });
        }
    }

    pub(super) fn hold_tree(&mut self, count: usize, now: BootInstant) {
        self.plan_check(now);
        self.actions.push(Action::SayHoldingTree(count));
    }

    pub(super) fn plan_check(&mut self, now: BootInstant) {
        let wait = self.tree_wait.get_or_insert(TreeWait { since: now, reaped_at: now });
        let next = now + pause(now.since(wait.since), now.since(wait.reaped_at));
        let stop_at = self.background.filter(|it| !it.has_succeeded).map(|it| it.since + timing::WORK_AFTER_FAILURE);
        self.stage = Stage::Draining { count_at: stop_at.map_or(next, |at| at.min(next)) };
    }

    /// Makes a check due, since the last of the work may have ended.
    pub(super) fn reaped(&mut self, now: BootInstant) {
        if self.is_holding_tree()
            && let Some(wait) = &mut self.tree_wait
        {
            wait.reaped_at = now;
            self.stage = Stage::Draining { count_at: now };
        }
    }

    /// Handles a check that has found background work. Names it once it has had its time to end or to leave.
    pub(super) fn found_work(&mut self, now: BootInstant) {
        let Some(background) = &mut self.background else { return };
        let waited = now.since(background.since);
        if !background.has_succeeded && waited >= timing::WORK_AFTER_FAILURE {
            self.actions.push(Action::SayLeftoversStopped);
            self.signal_tree(StopCause::Leftovers, self.policy.signal, now);
        } else if !background.is_named && waited >= timing::SETTLE {
            background.is_named = true;
            self.actions.push(Action::SayAwaited);
        }
    }

    /// Makes rlock die of the stop signal that has ended background work, where it would have exited with 0.
    pub(super) fn work_stopped(&mut self) {
        if let Some(StopCause::Signal(number)) = self.cause()
            && self.was_told_to_stop
            && self.exit == Exit::Code(0)
        {
            self.exit = Exit::Signal(number);
        }
    }

    /// Handles a signal while the run waits for other processes. There is no first process to forward to, so only stop
    /// signals and Ctrl-Z have an effect.
    pub(super) fn signalled_holding_tree(&mut self, number: i32, now: BootInstant) {
        if signal::is_stop(number) {
            self.actions.push(Action::SayTreeStopped(number));
            self.signal_tree(StopCause::Signal(number), number, now);
        } else if number == libc::SIGTSTP {
            self.actions.push(Action::StopSelf(number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::child::ChildStatus;
    use crate::lock::lease::{Loss, OnLost};
    use crate::run::events::Input;
    use crate::run::supervisor::tests::{at, running, signal};

    const STOP: [Action; 2] = [Action::SayLeftoversStopped, Action::SignalTree(libc::SIGTERM)];
    const RELEASE: Action = Action::Release { keep_until: None };

    /// A run whose first process has exited with `code` at 1 s, and has left a process.
    fn left(leftovers: Leftovers, code: i32) -> Supervisor {
        let mut run = running(OnLost::Terminate);
        run.policy.leftovers = leftovers;
        let _ = run.next(Input::Ttl(Duration::from_secs(300)), at(1000));
        let _ = run.next(Input::Renewed { sent: at(1000), left: Duration::from_secs(300) }, at(1000));
        assert_eq!(run.next(Input::Ended(ChildStatus::Code(code)), at(1000)), [Action::CountSurvivors]);
        assert_eq!(run.next(Input::Survivors(1), at(1000)), [Action::SayHoldingTree(1)]);
        run
    }

    fn check(run: &mut Supervisor, ms: u64, count: usize) -> Vec<Action> {
        assert_eq!(run.next(Input::Reaped, at(ms)), []);
        assert_eq!(run.next(Input::Tick, at(ms)), [Action::CheckTree]);
        run.next(Input::Survivors(count), at(ms))
    }

    #[test]
    fn work_is_named_once_after_a_second_and_stopped_30_s_after_a_failure() {
        for (leftovers, code, named, stopped) in [
            (Leftovers::Await, 0, &[Action::SayAwaited][..], &[][..]),
            (Leftovers::Await, 1, &[Action::SayAwaited], &STOP),
            (Leftovers::Hold, 1, &[], &[]),
        ] {
            let mut run = left(leftovers, code);
            assert_eq!(check(&mut run, 1900, 1), []);
            assert_eq!(check(&mut run, 2000, 1), named);
            assert_eq!(check(&mut run, 30_900, 1), []);
            assert_eq!(check(&mut run, 31_000, 1), stopped);
            assert_eq!(run.spares_daemons(), leftovers != Leftovers::Hold);
            assert_eq!(run.next(Input::Survivors(0), at(31_001)), [RELEASE]);
            assert_eq!(run.exit(), Exit::Code(code.try_into().unwrap()));
        }
    }

    /// The times of the checks until `end_ms`, in milliseconds.
    fn checks_until(run: &mut Supervisor, end_ms: u64) -> Vec<u64> {
        let mut times = Vec::new();
        while let Stage::Draining { count_at } = run.stage
            && count_at <= at(end_ms)
        {
            times.push(crate::clock::ms(count_at.since(at(0))));
            let _ = run.next(Input::Renewed { sent: count_at, left: Duration::from_secs(300) }, count_at);
            let _ = run.next(Input::Survivors(1), count_at);
        }
        times
    }

    #[test]
    fn checks_become_rare_and_an_end_is_still_noticed_at_once() {
        for leftovers in [Leftovers::Await, Leftovers::Hold] {
            let mut run = left(leftovers, 0);
            assert!(checks_until(&mut run, 4000).windows(2).all(|pair| pair[1] - pair[0] <= 50));
            assert!(checks_until(&mut run, 60_000).len() < 20);
            assert_eq!(checks_until(&mut run, 3_660_000).len(), 360);

            assert_eq!(run.next(Input::Reaped, at(3_660_000)), []);
            assert_eq!(checks_until(&mut run, 3_660_200), [3_660_000, 3_660_050, 3_660_100, 3_660_200]);
        }
    }

    #[test]
    fn rare_checks_do_not_delay_the_end_of_a_stop() {
        for stop in [signal(libc::SIGTERM), Input::Lost(Loss::Revoked), Input::Tick] {
            let mut run = left(Leftovers::Await, 0);
            checks_until(&mut run, 60_000);
            run.policy.max_runtime = (stop == Input::Tick).then_some(Duration::from_secs(1));
            assert!(run.next(stop, at(60_000)).contains(&Action::SignalTree(libc::SIGTERM)));
            assert_eq!(run.next(Input::Tick, at(60_010)), [Action::CountSurvivors]);
        }
    }

    #[test]
    fn rare_checks_do_not_delay_the_stop_after_a_failure() {
        let mut run = left(Leftovers::Await, 1);
        checks_until(&mut run, 30_999);
        assert_eq!(run.wake_at(), Some(at(31_000)));
    }

    #[test]
    fn a_signal_that_stops_work_replaces_a_success_but_not_a_failure() {
        for leftovers in [Leftovers::Await, Leftovers::Hold] {
            for (code, exit) in [(0, Exit::Signal(libc::SIGTERM)), (3, Exit::Code(3))] {
                let mut run = left(leftovers, code);
                assert!(run.next(signal(libc::SIGTERM), at(1001)).contains(&Action::SignalTree(libc::SIGTERM)));
                assert_eq!(run.next(Input::WorkStopped, at(1001)), []);
                assert_eq!(run.exit(), exit);
            }
        }
    }

    #[test]
    fn max_runtime_spares_daemons_and_a_lost_lease_does_not() {
        for code in [0, 1] {
            let mut run = left(Leftovers::Await, code);
            run.policy.max_runtime = Some(Duration::from_millis(1500));
            assert_eq!(run.next(Input::Tick, at(1501)), [Action::SayOverrun, Action::SignalTree(libc::SIGTERM)]);
            assert!(run.spares_daemons());
            assert_eq!(run.exit(), crate::exit::ExitKind::MaxRuntime.exit());
            let _ = run.next(Input::Lost(Loss::Gone), at(1502));
            assert!(!run.spares_daemons());
        }
    }

    #[test]
    fn a_daemon_that_has_adopted_the_claim_is_awaited_after_the_others_were_stopped() {
        let mut run = left(Leftovers::Await, 1);
        assert_eq!(check(&mut run, 31_000, 1), STOP);
        assert_eq!(run.next(Input::Survivors(0), at(31_001)), [RELEASE]);
        assert_eq!(run.next(Input::Adopted, at(31_001)), []);
        assert_eq!(run.next(Input::Tick, at(31_100)), [RELEASE]);
    }
}
