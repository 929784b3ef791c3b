//! Which processes die when rlock or its keeper is killed or stopped.

use std::time::Duration;

use kit::promptly;
use nix::unistd::Pid;
use rlock::child::ChildStatus;
use rlock::clock::BootInstant;
use rlock::keeper::{KeeperEvent, StartFailure};

use crate::rig::{Parent, Rig, alive, all_alive, all_die, signal, state, stop};

pub(crate) const TESTS: &[crate::Test] = named![
    the_keeper_has_died_unnoticed,
    the_parent_is_killed,
    the_keeper_is_killed,
    both_are_killed,
    the_parent_is_stopped,
    parent_and_keeper_are_stopped,
    everything_is_stopped,
    the_parent_is_killed_while_the_keeper_is_stopped,
    a_stopped_keeper_misses_no_renewal,
    without_a_first_signal_there_is_only_kill,
    deadlines_can_be_cancelled,
    nothing_was_spawned,
    a_command_that_stops_its_keeper_at_once_dies_in_time,
    a_spawn_command_that_the_parent_did_not_survive_starts_nothing,
    a_spawn_command_that_outlived_the_lease_starts_nothing,
    a_keeper_that_was_not_ready_to_start_is_killed_too,
    a_keeper_that_has_killed_ends_with_its_parent,
    a_kill_is_reported_before_the_exit_it_causes,
];

/// The slack promised at a short ttl: from the time of KILL until the whole tree is dead.
fn slack() -> Duration {
    kit::allowed(Duration::from_millis(100))
}

/// Enough time to set a test up before its first deadline.
fn setup() -> Duration {
    kit::with_room(Duration::from_secs(2))
}

/// A shell with a background child, a child in its own session and an orphan. It logs TERM and keeps running.
const FAMILY: &str = r#"
    trap 'echo TERM >>signals' TERM
    sh -c 'trap "" TERM; echo $$ >>pids; while :; do sleep 1000; done' &
    setsid sh -c 'trap "" TERM; echo $$ >>pids; while :; do sleep 1000; done' &
    ( ( sh -c 'trap "" TERM; echo $$ >>pids; while :; do sleep 1000; done' & ) & )
    echo $$ >>pids
    while :; do wait; done"#;

fn family() -> (Parent, Pid, Vec<Pid>) {
    family_until(None)
}

/// The family, with the keeper armed for these deadlines from the start.
fn family_until(deadlines: Option<(Option<BootInstant>, BootInstant)>) -> (Parent, Pid, Vec<Pid>) {
    let mut parent = Rig::new().start(&["sh", "-c", FAMILY]);
    if let Some((signal_at, kill_at)) = deadlines {
        parent.deadlines(signal_at, kill_at);
    }
    let first = parent.spawn();
    let pids = parent.pids_of("pids", 4);
    // Four shells, three sleeps, the parent and the keeper.
    promptly("the family is complete", || parent.processes().len() == 4 + 3 + 2);
    parent.await_idle_keeper();
    (parent, first, pids)
}

/// Every process of the command's tree.
fn tree(parent: &Parent) -> Vec<Pid> {
    parent.processes().into_iter().filter(|pid| *pid != parent.pid() && *pid != parent.keeper).collect()
}

/// The keeper may die between two polls, or in the middle of a kill.
fn the_keeper_has_died_unnoticed() {
    let (mut parent, _, pids) = family();
    let all = tree(&parent);
    all_alive(&pids);
    assert_eq!(parent.kill_tree_alone(10_000), []);
    assert!(!all.iter().any(|pid| alive(*pid)), "{all:?}");
}

fn the_parent_is_killed() {
    let (parent, _, pids) = family();
    let all = tree(&parent);
    all_alive(&pids);
    signal(parent.pid(), libc::SIGKILL);
    assert!(all_die(&all, slack()), "{all:?}");
    promptly("the keeper exits last", || !alive(parent.keeper));
    assert_eq!(parent.processes(), []);
}

fn the_keeper_is_killed() {
    let script = r#"sleep 1000 & echo $! >unrelated; exec "$0" "$@""#;
    let (mut parent, first) = Rig::new().through(&["sh", "-c", script]).run(&["sh", "-c", FAMILY]);
    let pids = parent.pids_of("pids", 4);
    let unrelated = parent.pids_of("unrelated", 1)[0];
    signal(parent.keeper, libc::SIGKILL);
    assert!(all_die(&[first], slack()), "the first process dies with it");
    assert_eq!(parent.event(), KeeperEvent::Gone);
    assert_eq!(parent.kill_tree(5000), []);
    assert!(all_die(&pids, Duration::ZERO), "{pids:?}");
    promptly("only the unrelated child remains", || tree(&parent) == [unrelated]);
}

fn both_are_killed() {
    let (parent, first, _) = family();
    // Neither can see the other die.
    stop(parent.keeper);
    signal(parent.pid(), libc::SIGKILL);
    signal(parent.keeper, libc::SIGKILL);
    assert!(all_die(&[first], slack()));
}

/// Stops the given processes, and checks that TERM and KILL still come on time.
fn dies_on_time(stopped: impl Fn(&Parent) -> Vec<Pid>) {
    let signal_at = BootInstant::now() + setup();
    let kill_at = signal_at + kit::with_room(Duration::from_millis(500));
    let (mut parent, _, pids) = family_until(Some((Some(signal_at), kill_at)));
    let all = tree(&parent);
    let stopped = stopped(&parent);
    for pid in &stopped {
        stop(*pid);
    }
    assert!(BootInstant::now() < signal_at, "the machine is too slow for this test");

    // The first signal is not early, and it resumes stopped processes. How soon it is logged is up to the shell.
    promptly("the first signal", || !parent.lines_of("signals", 0).is_empty());
    let noted = BootInstant::now();
    assert!(noted >= signal_at && noted < kill_at, "{:?} late", noted.since(signal_at));
    all_alive(&pids);

    promptly("the tree is dead", || !all.iter().any(|pid| alive(*pid)));
    let dead = BootInstant::now();
    assert!(dead >= kill_at && dead < kill_at + slack(), "{:?} late", dead.since(kill_at));
    assert_eq!(tree(&parent), [], "processes forked later are dead too");
    assert_eq!(parent.lines_of("signals", 1), ["TERM"], "once");

    // The parent resumes and learns what the keeper did.
    for pid in stopped.into_iter().filter(|pid| alive(*pid)) {
        signal(pid, libc::SIGCONT);
    }
    let mut events = Vec::new();
    while events.len() < 3 {
        let event = parent.event();
        if !matches!(event, KeeperEvent::Stopped { .. } | KeeperEvent::Continued) {
            events.push(event);
        }
    }
    assert_eq!(events[0], KeeperEvent::Signalled { left: vec![] });
    assert!(events[1..].contains(&KeeperEvent::Ended(ChildStatus::Signal(libc::SIGKILL))), "{events:?}");
    assert!(events[1..].contains(&KeeperEvent::Killed { left: vec![] }), "{events:?}");
    parent.send("done");
    assert_eq!(parent.end(), 0);
    promptly("the keeper exits", || !alive(parent.keeper));
}

fn the_parent_is_stopped() {
    dies_on_time(|parent| vec![parent.pid()]);
}

fn parent_and_keeper_are_stopped() {
    dies_on_time(|parent| vec![parent.pid(), parent.keeper]);
}

fn everything_is_stopped() {
    dies_on_time(|parent| [tree(parent), vec![parent.pid(), parent.keeper]].concat());
}

fn the_parent_is_killed_while_the_keeper_is_stopped() {
    let kill_at = BootInstant::now() + setup();
    let (parent, _, _) = family_until(Some((None, kill_at)));
    let all = tree(&parent);
    stop(parent.keeper);
    signal(parent.pid(), libc::SIGKILL);
    promptly("the tree is dead", || !all.iter().any(|pid| alive(*pid)));
    assert!(BootInstant::now() < kill_at + slack());
}

fn a_stopped_keeper_misses_no_renewal() {
    let first_kill = BootInstant::now() + setup() + Duration::from_secs(2);
    let first_signal = first_kill.before(Duration::from_millis(100));
    let (mut parent, _, pids) = family_until(Some((Some(first_signal), first_kill)));
    stop(parent.keeper);
    // Far more renewals than a message queue would hold.
    for step in 1..=3000 {
        parent
            .deadlines(Some(first_kill + Duration::from_millis(step)), first_kill + Duration::from_millis(step + 100));
    }
    let last = BootInstant::now() + Duration::from_secs(3600);
    parent.deadlines(Some(last), last + Duration::from_secs(1));
    assert!(BootInstant::now() < first_signal, "the machine is too slow for this test");
    promptly("its timer wakes the keeper", || state(parent.keeper) != Some('T'));
    promptly("all old deadlines are past", || BootInstant::now() > first_kill + Duration::from_millis(3200));
    all_alive(&pids);
    assert_eq!(parent.lines_of("signals", 0), [""; 0]);
    // The keeper still works.
    let now = BootInstant::now();
    parent.deadlines(None, now);
    assert!(all_die(&pids, slack()));
}

fn without_a_first_signal_there_is_only_kill() {
    let (mut parent, _, pids) = family();
    let kill_at = BootInstant::now() + Duration::from_millis(300);
    parent.deadlines(None, kill_at);
    promptly("the tree is dead", || !pids.iter().any(|pid| alive(*pid)));
    assert!(BootInstant::now() >= kill_at);
    let events = [parent.event(), parent.event()];
    assert!(events.contains(&KeeperEvent::Ended(ChildStatus::Signal(libc::SIGKILL))), "{events:?}");
    assert!(events.contains(&KeeperEvent::Killed { left: vec![] }), "{events:?}");
    assert_eq!(parent.lines_of("signals", 0), [""; 0]);
}

fn deadlines_can_be_cancelled() {
    let (mut parent, _, pids) = family();
    let kill_at = BootInstant::now() + setup();
    parent.deadlines(None, kill_at);
    parent.execute("deadlines - -");
    promptly("the deadline is past", || BootInstant::now() > kill_at + Duration::from_millis(100));
    all_alive(&pids);
}

fn nothing_was_spawned() {
    let parent = Rig::new().start(&["sleep", "1000"]);
    signal(parent.pid(), libc::SIGKILL);
    promptly("the keeper exits", || !alive(parent.keeper));

    let mut parent = Rig::new().start(&["sleep", "1000"]);
    parent.deadlines(None, BootInstant::now());
    parent.send("done");
    assert_eq!(parent.end(), 0);
    promptly("the keeper exits", || !alive(parent.keeper));
}

/// The keeper may be stopped as soon as the command starts, so it must set its timer first.
fn a_command_that_stops_its_keeper_at_once_dies_in_time() {
    let mut parent = Rig::new().start(&["sh", "-c", "kill -STOP $PPID; echo $$ >pids; sleep 1000"]);
    // The keeper reads both commands in one iteration.
    stop(parent.keeper);
    let kill_at = BootInstant::now() + setup();
    parent.deadlines(None, kill_at);
    parent.execute("spawn {\"set\":[],\"unset\":[]}");
    signal(parent.keeper, libc::SIGCONT);
    let pids = parent.pids_of("pids", 1);
    promptly("it is dead", || !alive(pids[0]));
    let late = BootInstant::now().since(kill_at);
    assert!(late < slack(), "dead {late:?} after the deadline");
}

/// A parent whose stopped keeper has not yet read `spawn`.
fn ordered(deadlines: Option<(Option<BootInstant>, BootInstant)>) -> Parent {
    let mut parent = Rig::new().start(&["sh", "-c", "echo ran >ran"]);
    stop(parent.keeper);
    if let Some((signal_at, kill_at)) = deadlines {
        parent.deadlines(signal_at, kill_at);
    }
    parent.execute(r#"spawn {"set":[],"unset":[]}"#);
    parent
}

fn a_spawn_command_that_the_parent_did_not_survive_starts_nothing() {
    let parent = ordered(None);
    signal(parent.pid(), libc::SIGKILL);
    // Only the kernel can resume the keeper now.
    promptly("the keeper exits", || !alive(parent.keeper));
    assert!(!parent.path().join("ran").exists());
}

fn a_spawn_command_that_outlived_the_lease_starts_nothing() {
    let soon = BootInstant::now() + Duration::from_millis(200);
    for deadlines in [(Some(soon), soon + Duration::from_secs(100)), (None, soon)] {
        let mut parent = ordered(Some(deadlines));
        promptly("the deadline passes", || soon.left().is_zero());
        signal(parent.keeper, libc::SIGCONT);
        assert_eq!(parent.event(), KeeperEvent::NotStarted(StartFailure::TooLate));
        assert!(!parent.path().join("ran").exists());
    }
}

fn a_keeper_that_was_not_ready_to_start_is_killed_too() {
    let mut parent = ordered(None);
    assert_eq!(parent.kill_tree(5000), []);
    assert!(!alive(parent.keeper));
    assert!(!parent.path().join("ran").exists());
}

fn a_keeper_that_has_killed_ends_with_its_parent() {
    let kill_at = BootInstant::now() + setup();
    let (parent, _, pids) = family_until(Some((None, kill_at)));
    stop(parent.pid());
    promptly("the tree is dead", || !pids.iter().any(|pid| alive(*pid)));
    promptly("the keeper is idle", || state(parent.keeper) == Some('S'));
    signal(parent.pid(), libc::SIGKILL);
    promptly("the keeper exits", || !alive(parent.keeper));
}

fn a_kill_is_reported_before_the_exit_it_causes() {
    let (mut parent, _) = Rig::new().run(&["sleep", "1000"]);
    parent.deadlines(None, BootInstant::now());
    assert_eq!(parent.event(), KeeperEvent::Killed { left: vec![] });
    assert_eq!(parent.ending(), ChildStatus::Signal(libc::SIGKILL));
}
