//! The supervisor's decisions, as scenarios.

use super::*;
use crate::keeper::Deadlines;
use crate::lock::lease::{LeaseConfig, OnLost};

pub(super) const TTL: Duration = Duration::from_secs(30);
const TERM: i32 = libc::SIGTERM;
const RELEASE: Action = Action::Release { keep_until: None };

pub(super) fn at(ms: u64) -> BootInstant {
    BootInstant::at(Duration::from_millis(1_000_000 + ms))
}

pub(super) fn run(on_lost: OnLost) -> Supervisor {
    let lease = LeaseConfig { ttl: TTL, kill_delay: Duration::from_secs(5), on_lost };
    Supervisor::new(Policy {
        lease,
        signal: TERM,
        forward: true,
        max_runtime: None,
        hold_at_least: None,
        leftovers: Leftovers::Leave,
    })
}

pub(super) fn signal(number: i32) -> Input {
    Input::Signal { number, from_terminal: false, from_command: false }
}

pub(super) fn running(on_lost: OnLost) -> Supervisor {
    let mut run = run(on_lost);
    let actions = run.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    assert!(matches!(actions[..], [Action::ArmKeeper(_), Action::Spawn]), "{actions:?}");
    assert_eq!(run.next(Input::Started, at(2)), []);
    run
}

#[test]
fn an_ordinary_end_releases_and_passes_the_code() {
    let mut run = running(OnLost::Terminate);
    assert_eq!(run.next(Input::Ended(ChildStatus::Code(42)), at(9)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(2), at(9)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(10)), [Action::Finish(Exit::Code(42))]);
}

fn bounded(max_runtime: Option<Duration>, hold_at_least: Option<Duration>) -> Supervisor {
    let mut run = running(OnLost::Terminate);
    run.policy.max_runtime = max_runtime;
    run.policy.hold_at_least = hold_at_least;
    run
}

#[test]
fn a_command_that_runs_too_long_gets_its_signal_then_kill_and_the_code_is_124() {
    let mut run = bounded(Some(Duration::from_secs(10)), None);
    // The command was spawned at 1 ms.
    assert_eq!(run.wake_at(), Some(at(10_001)));
    assert_eq!(run.next(Input::Tick, at(10_000)), []);
    assert_eq!(run.next(Input::Tick, at(10_001)), [Action::SayOverrun, Action::SignalTree(TERM)]);
    assert_eq!(run.wake_at(), Some(at(15_001)));
    assert_eq!(run.next(Input::Tick, at(15_000)), []);
    assert!(matches!(run.next(Input::Tick, at(15_001))[..], [Action::KillTree { .. }]));
    assert_eq!(run.next(Input::Killed { all: true }, at(15_002)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(15_003)), [Action::Finish(Exit::Code(124))]);
}

#[test]
fn a_command_that_ends_on_that_signal_is_124_too_and_its_children_are_killed_in_time() {
    let mut run = bounded(Some(Duration::from_secs(10)), None);
    let _ = run.next(Input::Tick, at(10_001));
    assert_eq!(run.next(Input::Ended(ChildStatus::Code(0)), at(10_100)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(1), at(10_100)), []);
    assert!(run.next(Input::Tick, at(14_999)).iter().all(|action| *action == Action::CountSurvivors));
    assert!(matches!(run.next(Input::Tick, at(15_001))[..], [Action::KillTree { .. }]));
    assert_eq!(run.next(Input::Killed { all: true }, at(15_002)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(15_003)), [Action::Finish(Exit::Code(124))]);
}

#[test]
fn a_start_that_hangs_is_bounded_as_well() {
    let mut run = run(OnLost::Terminate);
    run.policy.max_runtime = Some(Duration::from_secs(1));
    let _ = run.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    assert!(matches!(run.next(Input::Tick, at(1_001))[..], [Action::SayOverrun, Action::KillTree { .. }]));
}

#[test]
fn a_lease_that_is_lost_meanwhile_overrides_max_runtime() {
    let mut run = bounded(Some(Duration::from_secs(10)), None);
    assert!(run.next(Input::Lost(Loss::Revoked), at(9_000)).contains(&Action::SignalTree(TERM)));
    assert_eq!(run.next(Input::Tick, at(10_001)), []);
    assert_eq!(run.wake_at(), Some(at(14_000)), "an instant in the past would make the loop spin");
    assert_eq!(run.next(Input::Ended(ChildStatus::Code(0)), at(10_002)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(0), at(10_002)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(10_003)), [Action::Finish(Exit::Code(79))]);
}

#[test]
fn hold_at_least_counts_from_the_start_unless_the_lease_is_lost() {
    let minute = Duration::from_secs(60);
    let mut run = bounded(None, Some(minute));
    let _ = run.next(Input::Ended(ChildStatus::Code(3)), at(9));
    assert_eq!(run.next(Input::Survivors(0), at(9)), [Action::Release { keep_until: Some(at(60_001)) }]);
    assert_eq!(run.next(Input::Released, at(10)), [Action::Finish(Exit::Code(3))]);

    let mut lost = bounded(None, Some(minute));
    let _ = lost.next(Input::Lost(Loss::Revoked), at(5));
    let _ = lost.next(Input::Ended(ChildStatus::Code(0)), at(9));
    assert_eq!(lost.next(Input::Survivors(0), at(9)), [RELEASE]);

    let mut never = super::tests::run(OnLost::Terminate);
    never.policy.hold_at_least = Some(minute);
    let _ = never.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    assert_eq!(never.next(Input::NotStarted(126), at(2)), [RELEASE]);
}

#[test]
fn a_signal_while_waiting_leaves_the_queue_and_runs_nothing() {
    let mut run = run(OnLost::Terminate);
    assert_eq!(run.next(signal(libc::SIGWINCH), at(1)), []);
    assert_eq!(run.next(signal(TERM), at(1)), [Action::GiveUp]);
    assert_eq!(run.next(signal(libc::SIGINT), at(1)), []);
    let actions = run.next(Input::NotObtained(Exit::Code(75)), at(2));
    assert_eq!(actions, [Action::Abandon, Action::Finish(Exit::Signal(TERM))]);
}

#[test]
fn a_grant_that_crosses_the_signal_starts_nothing() {
    let mut run = run(OnLost::Terminate);
    assert_eq!(run.next(signal(TERM), at(1)), [Action::GiveUp]);
    assert_eq!(run.next(Input::Granted { sent: at(0), left: TTL }, at(2)), []);
    assert_eq!(run.next(Input::Released, at(3)), [Action::Finish(Exit::Signal(TERM))]);
}

#[test]
fn nothing_is_started_under_a_lease_that_has_too_little_left() {
    let late = |run: &mut Supervisor| run.next(Input::Granted { sent: at(0), left: TTL }, at(24_398));
    let mut renewed = run(OnLost::Terminate);
    assert_eq!(late(&mut renewed), []);
    let actions = renewed.next(Input::Renewed { sent: at(24_400), left: TTL }, at(24_401));
    assert!(matches!(actions[..], [Action::ArmKeeper(Some(_)), Action::Spawn]), "{actions:?}");

    let mut silent = run(OnLost::Terminate);
    late(&mut silent);
    assert_eq!(silent.wake_at(), Some(at(29_698)));
    assert_eq!(silent.next(Input::Tick, at(29_698)), [Action::SayLost(Loss::Late), RELEASE]);

    let mut gone = run(OnLost::Terminate);
    late(&mut gone);
    let actions = gone.next(Input::Lost(Loss::Gone), at(24_500));
    assert_eq!(actions, [Action::SayLost(Loss::Gone), RELEASE]);
    assert_eq!(gone.next(Input::Released, at(24_501)), [Action::Finish(Exit::Code(79))]);

    let mut signalled = run(OnLost::Terminate);
    late(&mut signalled);
    assert_eq!(signalled.next(signal(TERM), at(24_399)), [RELEASE]);
    assert_eq!(signalled.next(Input::Released, at(24_400)), [Action::Finish(Exit::Signal(TERM))]);
}

#[test]
fn signals_are_forwarded_once_and_not_those_of_the_terminal_or_the_command() {
    let mut run = running(OnLost::Terminate);
    assert_eq!(run.next(signal(libc::SIGUSR1), at(3)), [Action::Forward(libc::SIGUSR1)]);
    let tty = Input::Signal { number: libc::SIGINT, from_terminal: true, from_command: false };
    assert_eq!(run.next(tty, at(3)), []);
    let own = Input::Signal { number: libc::SIGUSR2, from_terminal: false, from_command: true };
    assert_eq!(run.next(own, at(3)), []);
    run.policy.forward = false;
    assert_eq!(run.next(signal(libc::SIGUSR1), at(3)), []);
}

#[test]
fn a_signal_before_the_start_is_forwarded_after_it() {
    let mut run = run(OnLost::Terminate);
    run.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    assert_eq!(run.next(signal(TERM), at(1)), []);
    assert_eq!(run.next(Input::Started, at(2)), [Action::Forward(TERM)]);
}

#[test]
fn after_a_stop_signal_the_rest_of_the_tree_ends_before_the_release() {
    let mut run = running(OnLost::Terminate);
    assert_eq!(run.next(signal(TERM), at(1_000)), [Action::Forward(TERM)]);
    // Renewals continue for as long as the command's first process takes to exit.
    assert_eq!(run.next(Input::Renewed { sent: at(20_000), left: TTL }, at(20_001)).len(), 1);
    assert_eq!(run.next(Input::Ended(ChildStatus::Signal(TERM)), at(21_000)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(3), at(21_000)), [Action::SayTreeStopped(TERM), Action::SignalTree(TERM)]);
    assert_eq!(run.wake_at(), Some(at(21_010)));
    assert_eq!(run.next(Input::Tick, at(21_010)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(1), at(21_010)), []);
    let kill = [Action::SayTreeStopped(libc::SIGKILL), Action::KillTree { by: at(29_000) }];
    assert_eq!(run.next(Input::Tick, at(26_000)), kill);
    assert_eq!(run.next(Input::Killed { all: true }, at(26_001)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(26_002)), [Action::Finish(Exit::Signal(TERM))]);
}

#[test]
fn an_unrenewed_lease_ends_the_tree_and_then_releases() {
    let mut run = running(OnLost::Terminate);
    let warning = Action::SayAtRisk { since: at(0), ends: at(24_398) };
    assert_eq!(run.next(Input::Tick, at(20_332)), [warning]);
    assert_eq!(run.wake_at(), Some(at(24_398)));
    let actions = run.next(Input::Tick, at(24_398));
    let deadlines = Some(Deadlines { signal_at: None, kill_at: at(29_398) });
    assert_eq!(actions, [Action::SayLost(Loss::Late), Action::SignalTree(TERM), Action::ArmKeeper(deadlines)]);
    // Renewing works again: the kill still comes, and the command's own 0 does not count.
    run.next(Input::Renewed { sent: at(25_000), left: TTL }, at(25_001));
    let mut early = run.next(Input::Tick, at(29_397));
    assert_eq!(early, []);
    early = run.next(Input::Tick, at(29_398));
    assert_eq!(early, [Action::KillTree { by: at(54_698) }]);
    assert_eq!(run.next(Input::Killed { all: true }, at(29_400)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(29_401)), [Action::Finish(Exit::Code(79))]);
}

#[test]
fn a_command_that_obeys_the_first_signal_still_ends_with_79() {
    let mut run = running(OnLost::Terminate);
    run.next(Input::Tick, at(24_398));
    assert_eq!(run.next(Input::Ended(ChildStatus::Code(0)), at(24_500)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(0), at(24_500)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(24_501)), [Action::Finish(Exit::Code(79))]);
}

/// The release is still needed: a delayed acquire request may yet reach a store that has lost the claim.
#[test]
fn a_claim_that_was_removed_is_released_all_the_same() {
    for loss in [Loss::Gone, Loss::Revoked] {
        let mut run = running(OnLost::Terminate);
        let actions = run.next(Input::Lost(loss), at(100));
        assert_eq!(actions[..2], [Action::SayLost(loss), Action::SignalTree(TERM)]);
        run.next(Input::Ended(ChildStatus::Signal(TERM)), at(200));
        assert_eq!(run.next(Input::Survivors(0), at(200)), [RELEASE]);
    }
}

#[test]
fn after_a_long_stop_the_deadline_goes_first() {
    let mut run = running(OnLost::Terminate);
    let actions = run.next(Input::Renewed { sent: at(90_000), left: TTL }, at(90_000));
    assert_eq!(actions[..2], [Action::SayLost(Loss::Late), Action::KillTree { by: at(90_300) }]);
}

#[test]
fn warn_lets_the_command_run() {
    let mut run = running(OnLost::Warn);
    assert_eq!(run.next(Input::Tick, at(29_698)), [Action::SayLost(Loss::Late)]);
    run.next(Input::Ended(ChildStatus::Code(3)), at(50_000));
    assert_eq!(run.next(Input::Survivors(0), at(50_000)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(50_001)), [Action::Finish(Exit::Code(3))]);
}

#[test]
fn without_its_keeper_or_its_thread_a_run_ends_safely() {
    let mut run = running(OnLost::Terminate);
    assert_eq!(run.next(Input::KeeperGone, at(100)), [Action::KillTree { by: at(3_100) }]);
    assert_eq!(run.next(Input::Killed { all: true }, at(101)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(102)), [Action::Finish(Exit::Code(70))]);

    let mut run = running(OnLost::Terminate);
    assert_eq!(run.next(Input::ThreadGone, at(100)), []);
    run.next(Input::Tick, at(24_398));
    run.next(Input::Ended(ChildStatus::Signal(TERM)), at(24_400));
    assert_eq!(run.next(Input::Survivors(0), at(24_400)), [Action::Abandon, Action::Finish(Exit::Code(79))]);
}

#[test]
fn survivors_of_a_lost_lease_are_left_to_the_keeper() {
    let mut run = running(OnLost::Kill);
    assert_eq!(run.next(Input::Tick, at(29_398))[1], Action::KillTree { by: at(29_698) });
    let actions = run.next(Input::Killed { all: false }, at(29_698));
    assert_eq!(actions, [Action::LeaveToKeeper, Action::Finish(Exit::Code(79))]);
}

/// A command that ran too long and has a process that survived KILL.
fn outlived(on_lost: OnLost) -> Supervisor {
    let mut run = running(on_lost);
    run.policy.max_runtime = Some(Duration::from_secs(1));
    assert_eq!(run.next(Input::Tick, at(1_001)), [Action::SayOverrun, Action::SignalTree(TERM)]);
    assert_eq!(run.next(Input::Tick, at(6_001)), [Action::KillTree { by: at(9_001) }]);
    assert_eq!(run.next(Input::Killed { all: false }, at(6_002)), [Action::SayOutlived]);
    assert_eq!(run.wake_at(), Some(at(6_102)));
    run
}

#[test]
fn the_key_is_held_while_a_process_survives_kill() {
    let mut run = outlived(OnLost::Terminate);
    assert_eq!(run.next(Input::Tick, at(6_101)), []);
    for ms in [6_102, 6_202] {
        assert_eq!(run.next(Input::Tick, at(ms)), [Action::KillTree { by: at(ms) }]);
        assert_eq!(run.next(Input::Killed { all: false }, at(ms)), [], "it is reported once");
    }
    // The key stays held for as long as renewals succeed.
    let renewed = run.next(Input::Renewed { sent: at(20_000), left: TTL }, at(20_001));
    assert!(matches!(renewed[..], [Action::KillTree { .. }, Action::ArmKeeper(Some(_))]), "{renewed:?}");
    assert_eq!(run.next(Input::Killed { all: false }, at(20_001)), []);
    assert_eq!(run.next(signal(TERM), at(20_002)), []);
    assert_eq!(run.next(Input::Ended(ChildStatus::Code(0)), at(20_003)), []);
    // One scan that finds no process is not enough to release the key: it may have missed a child.
    assert_eq!(run.next(Input::Tick, at(40_000)), [Action::KillTree { by: at(40_000) }]);
    assert_eq!(run.next(Input::Killed { all: true }, at(40_000)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(1), at(40_000)), []);
    assert_eq!(run.next(Input::Tick, at(40_100)), [Action::KillTree { by: at(40_100) }]);
    assert_eq!(run.next(Input::Killed { all: true }, at(40_100)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(0), at(40_100)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(40_101)), [Action::Finish(Exit::Code(124))]);
}

#[test]
fn survivors_of_a_stop_signal_keep_the_key_held_too() {
    let mut run = running(OnLost::Terminate);
    run.next(signal(TERM), at(1_000));
    run.next(Input::Ended(ChildStatus::Signal(TERM)), at(1_000));
    assert_eq!(run.next(Input::Survivors(1), at(1_000)), [Action::SayTreeStopped(TERM), Action::SignalTree(TERM)]);
    assert!(matches!(run.next(Input::Tick, at(6_000))[..], [Action::SayTreeStopped(_), Action::KillTree { .. }]));
    assert_eq!(run.next(Input::Killed { all: false }, at(6_001)), [Action::SayOutlived]);
    run.next(Input::Tick, at(6_101));
    run.next(Input::Killed { all: true }, at(6_101));
    assert_eq!(run.next(Input::Survivors(0), at(6_101)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(6_102)), [Action::Finish(Exit::Signal(TERM))]);
}

#[test]
fn a_lease_that_is_lost_meanwhile_leaves_survivors_to_the_keeper() {
    for (input, ms) in [(Input::Tick, 24_398), (Input::Lost(Loss::Revoked), 6_050)] {
        let mut run = outlived(OnLost::Terminate);
        let actions = run.next(input, at(ms));
        assert!(matches!(actions[..], [Action::SayLost(_), Action::KillTree { .. }, ..]), "{actions:?}");
        let actions = run.next(Input::Killed { all: false }, at(ms));
        assert_eq!(actions, [Action::LeaveToKeeper, Action::Finish(Exit::Code(79))]);
    }
    let mut run = outlived(OnLost::Warn);
    let actions = run.next(Input::Lost(Loss::Gone), at(6_050));
    assert_eq!(actions, [Action::SayLost(Loss::Gone), Action::LeaveToKeeper, Action::Finish(Exit::Code(124))]);
}

#[test]
fn a_command_that_cannot_start_releases_the_key() {
    let mut run = run(OnLost::Terminate);
    run.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    assert_eq!(run.next(Input::NotStarted(126), at(2)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(3)), [Action::Finish(Exit::Code(126))]);
}

#[test]
fn job_control_stops_rlock_with_its_command_and_an_outside_stop_does_not() {
    let mut run = running(OnLost::Terminate);
    assert_eq!(run.next(signal(libc::SIGTSTP), at(5)), [Action::Forward(libc::SIGTSTP)]);
    for number in [libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU] {
        assert_eq!(run.next(Input::Stopped(number), at(6)), [Action::StopSelf(number)]);
    }
    assert_eq!(run.next(Input::Stopped(libc::SIGSTOP), at(7)), []);
}

#[test]
fn a_command_that_is_still_starting_is_killed_at_the_first_instant() {
    let mut run = run(OnLost::Terminate);
    run.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    let actions = run.next(Input::Tick, at(24_398));
    assert_eq!(actions, [Action::SayLost(Loss::Late), Action::KillTree { by: at(29_698) }]);
    assert_eq!(run.next(Input::NotStarted(71), at(24_399)), []);
    assert_eq!(run.next(Input::Started, at(24_399)), []);
    assert_eq!(run.next(Input::Killed { all: true }, at(24_400)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(24_401)), [Action::Finish(Exit::Code(79))]);
}

#[test]
fn a_start_that_hangs_is_given_up_after_a_stop_signal() {
    let mut run = run(OnLost::Terminate);
    run.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    assert_eq!(run.next(signal(TERM), at(100)), []);
    assert_eq!(run.next(signal(libc::SIGINT), at(200)), []);
    assert_eq!(run.wake_at(), Some(at(5_100)));
    assert_eq!(run.next(Input::Tick, at(5_099)), []);
    assert_eq!(
        run.next(Input::Tick, at(5_100)),
        [Action::SayTreeStopped(libc::SIGKILL), Action::KillTree { by: at(8_100) }]
    );
    assert_eq!(run.next(Input::Started, at(5_101)), []);
    assert_eq!(run.next(Input::Killed { all: true }, at(5_101)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(5_102)), [Action::Finish(Exit::Signal(TERM))]);
}

#[test]
fn a_terminal_signal_before_the_start_reaches_the_command() {
    let mut run = run(OnLost::Terminate);
    run.next(Input::Granted { sent: at(0), left: TTL }, at(1));
    let tty = Input::Signal { number: libc::SIGINT, from_terminal: true, from_command: false };
    assert_eq!(run.next(tty, at(1)), []);
    assert_eq!(run.next(Input::Started, at(2)), [Action::Forward(libc::SIGINT)]);
}

#[test]
fn an_end_in_time_is_no_loss_however_late_the_event_arrives() {
    let mut run = running(OnLost::Terminate);
    assert_eq!(run.next(Input::Ended(ChildStatus::Code(6)), at(90_000)), [Action::CountSurvivors]);
    assert_eq!(run.next(Input::Survivors(0), at(90_000)), [RELEASE]);
    assert_eq!(run.next(Input::Tick, at(90_001)), []);
    assert_eq!(run.next(Input::Released, at(90_002)), [Action::Finish(Exit::Code(6))]);
}

#[test]
fn after_the_keepers_signal_kill_follows_although_a_renewal_was_in_flight() {
    let mut run = running(OnLost::Terminate);
    run.next(Input::Renewed { sent: at(20_000), left: TTL }, at(24_390));
    let deadlines = Some(Deadlines { signal_at: None, kill_at: at(29_450) });
    assert_eq!(
        run.next(Input::KeeperActed(Loss::Late), at(24_450)),
        [Action::SayLost(Loss::Late), Action::ArmKeeper(deadlines)]
    );
    run.next(Input::Renewed { sent: at(25_000), left: TTL }, at(25_001));
    assert!(matches!(run.next(Input::Tick, at(29_450))[..], [Action::KillTree { .. }]));
}

/// A run whose command ended with 3 while an adopter was running.
fn lingering(max_runtime: Option<Duration>) -> Supervisor {
    let mut run = bounded(max_runtime, None);
    run.next(Input::Ended(ChildStatus::Code(3)), at(100));
    assert_eq!(run.next(Input::Survivors(3), at(100)), [RELEASE]);
    assert_eq!((run.next(Input::Adopted, at(100)), run.wake_at()), (vec![], Some(at(125))));
    run
}

#[test]
fn an_owner_lingers_for_its_adopters_and_keeps_the_commands_code() {
    let mut run = lingering(None);
    assert_eq!(run.next(Input::Tick, at(125)), [RELEASE]);
    assert_eq!(run.next(Input::Released, at(126)), [Action::Finish(Exit::Code(3))]);
}

#[test]
fn a_lingering_owner_that_must_stop_ends_its_tree_and_never_releases_under_an_adopter() {
    let most = Some(Duration::from_millis(150));
    for (input, most, code) in [(signal(TERM), None, 3), (Input::Lost(Loss::Gone), None, 79), (Input::Tick, most, 124)]
    {
        let mut run = lingering(most);
        let mut actions = run.next(input, at(if most.is_some() { 151 } else { 110 }));
        actions.extend(run.next(Input::Tick, at(152)));
        assert_eq!(actions.last(), Some(&Action::CountSurvivors));
        actions.extend(run.next(Input::Survivors(3), at(152)));
        assert_eq!(actions.iter().filter(|action| **action == Action::SignalTree(TERM)).count(), 1);
        assert_eq!(run.next(Input::Survivors(0), at(162)), [RELEASE]);
        assert_eq!(
            run.next(Input::Adopted, at(162)),
            [Action::SayLeftToAdopter, Action::Abandon, Action::Finish(Exit::Code(code))]
        );
    }
}

#[test]
fn a_loss_is_not_missed_when_it_arrives_as_the_release_is_retried() {
    let actions = lingering(None).next(Input::Lost(Loss::Revoked), at(125));
    assert_eq!(actions[..2], [Action::SayLost(Loss::Revoked), Action::SignalTree(TERM)]);
}
