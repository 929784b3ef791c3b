//! Trees that grow while being killed, and processes that cannot be killed.

use kit::promptly;
use nix::unistd::geteuid;
use rlock::child::{SurvivalReason, Survivor};
use rlock::clock::BootInstant;
use rlock::keeper::KeeperEvent;

use crate::rig::{Rig, alive, signal};

pub(crate) const TESTS: &[crate::Test] = named![
    a_forking_tree_is_killed,
    a_process_that_keeps_changing_its_pid_is_caught,
    a_forking_tree_dies_with_the_parent,
    a_process_that_may_not_be_killed_is_reported => "needs root",
];

/// One process that keeps changing its pid and one that never exits; both keep forking sleeps.
const FORKING: &str = r"
    hop() { sleep 1000 & hop & }
    hop
    while :; do sleep 1000 & done";

fn a_forking_tree_is_killed() {
    let (mut parent, _) = Rig::new().run(&["sh", "-c", FORKING]);
    promptly("it grows", || parent.processes().len() > 100);
    assert_eq!(parent.kill_tree(10_000), []);
    assert_eq!(parent.processes().len(), 2, "the parent and the keeper");
}

fn a_process_that_keeps_changing_its_pid_is_caught() {
    // A single scan misses it only now and then, so repeat until that has surely happened.
    for _ in 0..100 {
        let (mut parent, _) = Rig::new().run(&["sh", "-c", "hop() { hop & }; hop; echo ready >ready"]);
        parent.lines_of("ready", 1);
        parent.ending();
        assert_eq!(parent.kill_tree(10_000), []);
        assert_eq!(parent.processes().len(), 2, "the parent and the keeper");
    }
}

fn a_forking_tree_dies_with_the_parent() {
    let (parent, _) = Rig::new().run(&["sh", "-c", FORKING]);
    promptly("it grows", || parent.processes().len() > 100);
    signal(parent.pid(), libc::SIGKILL);
    promptly("the keeper exits last", || !alive(parent.keeper));
    assert_eq!(parent.processes(), []);
}

fn a_process_that_may_not_be_killed_is_reported() {
    assert!(geteuid().is_root(), "this test must run as root: it makes a process of another user");
    // Root without `CAP_KILL`.
    let rig = Rig::new().through(&["setpriv", "--bounding-set=-kill", "--inh-caps=-kill"]);
    let script = "setpriv --reuid=65534 --clear-groups sh -c 'echo $$ >&5; exec sleep 1000' 5>pid & sleep 1000";
    let (mut parent, first) = rig.run(&["sh", "-c", script]);
    let pid = parent.pids_of("pid", 1)[0];
    promptly("it is called sleep", || std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap() == "sleep\n");
    let left = vec![Survivor { pid: pid.as_raw(), comm: "sleep".into(), why: SurvivalReason::NotPermitted }];
    assert_eq!(parent.kill_tree(5000), left);
    assert!(!alive(first) && alive(pid));

    // The keeper reports the same survivor.
    parent.ending();
    parent.deadlines(None, BootInstant::now());
    assert_eq!(parent.event(), KeeperEvent::Killed { left });
    signal(pid, libc::SIGKILL);
}
