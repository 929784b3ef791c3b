//! SIGKILL and SIGSTOP of rlock, its keeper, its tree and of waiters.

use std::time::Duration;

use kit::{Running, TREE, allowed, children, dies, is_alive, send, state, stubborn_tree, until, within};
use nix::sys::signal::Signal;
use rlock::claim::ClaimId;
use rlock::clock::BootInstant;

use super::Fixture;
use crate::cli::program;
use crate::cli::support::suspend::{stop_between_operations, suspend};

struct Tree {
    run: Running,
    pids: Vec<String>,
}

impl Tree {
    fn start(fixture: &Fixture, args: &[&str], line: &str) -> Self {
        let run = fixture.run("job", &[args, &["--", "sh", "-c", line]].concat()).start();
        let pids = ["first", "child", "session"].map(|name| fixture.written(name)).to_vec();
        Self { run, pids }
    }

    fn keeper(&self) -> String {
        let children = children(&self.run.pid().to_string());
        assert_eq!(children.len(), 1, "rlock has one child, its keeper");
        children[0].clone()
    }

    fn is_dead(&self) -> bool {
        !self.pids.iter().any(|pid| is_alive(pid))
    }

    #[track_caller]
    fn is_dead_within(&self, limit: Duration) {
        let dead = within(allowed(limit), || self.is_dead());
        let alive: Vec<_> = self.pids.iter().filter(|pid| is_alive(pid)).collect();
        assert!(dead.is_some(), "alive after {limit:?}: {alive:?} of {:?}", self.pids);
    }
}

/// Polls until the tree is dead. Fails if the claim was gone while some process was alive both before and after that
/// read.
#[track_caller]
fn dies_before_the_key_passes(fixture: &Fixture, tree: &Tree, id: ClaimId) {
    until("the tree dies", || {
        let before: Vec<_> = tree.pids.iter().filter(|pid| is_alive(pid)).collect();
        let holders = fixture.inspect("job").holders;
        let after = before.iter().filter(|pid| is_alive(pid)).count();
        let passed = !holders.iter().any(|held| held.id == id);
        assert!(!(passed && after > 0), "the key has passed while {before:?} run");
        before.is_empty()
    });
}

#[test]
fn when_rlock_is_killed_its_tree_is_dead_within_100_ms_and_then_the_next_runs() {
    let fixture = Fixture::new();
    let tree = Tree::start(&fixture, &["--ttl", "1h"], &stubborn_tree());
    let pids = tree.pids.join(" ");
    let next = format!(
        "for pid in {pids}; do grep -qs '^State:.[^ZX]' /proc/$pid/status && echo overlap; done; echo next > next"
    );
    let next = fixture.waiter("job", 1, &["--", "sh", "-c", &next]);
    let killed = BootInstant::now();
    tree.run.signal(Signal::SIGKILL);
    tree.is_dead_within(Duration::from_millis(100));
    fixture.written("next");
    let took = BootInstant::now().since(killed);
    assert!(took < allowed(Duration::from_secs(1)), "it ran only after {took:?}");
    next.done().code(0);
    let history = fixture.rlock(["history", "--json", "job"]).done().json();
    let mut results: Vec<_> = history.iter().filter_map(|entry| entry["result"].as_str()).collect();
    results.sort_unstable();
    assert_eq!(results, ["lost", "succeeded"]);
}

#[test]
fn when_the_keeper_is_killed_the_tree_is_dead_within_100_ms_and_rlock_ends_with_70() {
    let fixture = Fixture::new();
    let tree = Tree::start(&fixture, &[], &stubborn_tree());
    send(&tree.keeper(), Signal::SIGKILL);
    tree.is_dead_within(Duration::from_millis(100));
    tree.run.done().after_naming_services().assert_message(70, &["keeper"]);
    assert!(!fixture.is_held("job"));
}

#[test]
fn a_stopped_rlock_whose_keeper_is_killed_resumes_and_ends_the_tree() {
    let fixture = Fixture::new();
    let tree = Tree::start(&fixture, &["--ttl", "60s"], &stubborn_tree());
    tree.run.signal(Signal::SIGSTOP);
    send(&tree.keeper(), Signal::SIGKILL);
    until("the tree is dead", || tree.is_dead());
    tree.run.done().after_naming_services().assert_message(70, &["keeper"]);
    assert!(!fixture.is_held("job"));
}

#[test]
fn when_both_are_killed_the_first_process_is_dead() {
    let fixture = Fixture::new();
    let run = fixture.run("job", &["--", "sh", "-c", "echo $$ > first; exec sleep 100"]).start();
    let first = fixture.written("first");
    let keeper = run.keeper();
    // A running rlock would resume its keeper.
    run.signal(Signal::SIGSTOP);
    until("rlock is stopped", || state(&run.pid().to_string()) == Some('T'));
    send(&keeper, Signal::SIGSTOP);
    until("the keeper is stopped", || state(&keeper) == Some('T'));
    run.signal(Signal::SIGKILL);
    send(&keeper, Signal::SIGKILL);
    dies(&first);
}

#[test]
#[ignore = "needs Redis"]
fn a_stopped_rlock_loses_its_tree_before_its_lease() {
    for line in [TREE.to_owned(), stubborn_tree()] {
        let fixture = Fixture::on_server();
        let tree = Tree::start(&fixture, &["--ttl", "6s"], &line);
        let id = fixture.held("job").id;
        stop_between_operations(&tree.run.pid().to_string());
        dies_before_the_key_passes(&fixture, &tree, id);
        fixture.freed("job");
        tree.run.signal(Signal::SIGCONT);
        tree.run.done().after_the_keepers_line().after_naming_services().assert_message(79, &["`job`", "lease"]);
        // The store's thread resumed too, and may have renewed the expired claim.
        assert!(!fixture.is_held("job"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn with_on_lost_kill_a_stopped_rlock_ends_with_79_and_not_with_the_keepers_kill() {
    let fixture = Fixture::on_server();
    let tree = Tree::start(&fixture, &["--ttl", "6s", "--on-lost", "kill"], TREE);
    let id = fixture.held("job").id;
    stop_between_operations(&tree.run.pid().to_string());
    dies_before_the_key_passes(&fixture, &tree, id);
    tree.run.signal(Signal::SIGCONT);
    tree.run.done().after_the_keepers_line().after_naming_services().assert_message(79, &["`job`", "lease"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_timely_exit_is_not_a_loss_even_if_rlock_was_stopped() {
    let fixture = Fixture::on_server();
    let line = "echo $$ > first; while ! [ -e go ]; do sleep 0.01; done; exit 6";
    // Long enough for the command to end in time on a busy machine.
    let run = fixture.run("job", &["--ttl", "6s", "--", "sh", "-c", line]).start();
    let first = fixture.written("first");
    run.signal(Signal::SIGSTOP);
    fixture.go();
    dies(&first);
    fixture.freed("job");
    run.signal(Signal::SIGCONT);
    run.done().code(6);
    assert!(!fixture.is_held("job"));
}

/// The command exits 0 in time while rlock is stopped, and leaves a process that `starter` runs.
fn leaves_a_process_to_the_keeper(options: &[&str], starter: &str) {
    let fixture = Fixture::on_server();
    let line = format!(
        "{starter} sh -c 'echo $$ > left; exec sleep 600' & echo $$ > first; until [ -e go ]; do sleep 0.01; done"
    );
    let run = fixture.run("job", &[options, &["--ttl", "6s", "--report", "report", "-c", &line]].concat()).start();
    let [first, left] = ["first", "left"].map(|name| fixture.written(name));
    run.signal(Signal::SIGSTOP);
    fixture.go();
    dies(&first);
    dies(&left);
    fixture.freed("job");
    run.signal(Signal::SIGCONT);
    run.done().code(79);
    assert_eq!(fixture.report()["outcome"], "lost");
}

#[test]
#[ignore = "needs Redis"]
fn a_timely_exit_is_a_loss_if_the_keeper_ends_what_hold_tree_waits_for() {
    leaves_a_process_to_the_keeper(&["--hold-tree"], "");
}

#[test]
#[ignore = "needs Redis"]
fn a_timely_exit_is_a_loss_if_the_keeper_kills_a_background_process() {
    leaves_a_process_to_the_keeper(&["--on-lost", "kill"], "");
}

#[test]
#[ignore = "needs Redis"]
fn a_timely_exit_is_a_loss_if_the_keeper_kills_a_nested_run_that_it_cannot_pause() {
    leaves_a_process_to_the_keeper(&["--on-lost", "pause"], &format!("{} run -k inner --", kit::quoted(program())));
}

#[test]
#[ignore = "needs Redis"]
fn a_stopped_rlock_and_keeper_lose_their_tree_before_the_lease() {
    let fixture = Fixture::on_server();
    let tree = Tree::start(&fixture, &["--ttl", "6s"], &stubborn_tree());
    let id = fixture.held("job").id;
    let keeper = tree.keeper();
    tree.run.signal(Signal::SIGSTOP);
    send(&keeper, Signal::SIGSTOP);
    dies_before_the_key_passes(&fixture, &tree, id);
    tree.run.signal(Signal::SIGCONT);
    tree.run.done().code(79);
}

#[test]
#[ignore = "needs Redis"]
fn a_wholly_stopped_tree_is_dead_before_the_lease() {
    let fixture = Fixture::on_server();
    let tree = Tree::start(&fixture, &["--ttl", "6s"], &stubborn_tree());
    let id = fixture.held("job").id;
    let keeper = tree.keeper();
    stop_between_operations(&tree.run.pid().to_string());
    for pid in tree.pids.iter().chain([&keeper]) {
        send(pid, Signal::SIGSTOP);
    }
    dies_before_the_key_passes(&fixture, &tree, id);
    tree.run.signal(Signal::SIGCONT);
    tree.run.done().code(79);
}

#[test]
#[ignore = "needs root"]
fn a_stop_that_discards_the_signal_of_its_timer_only_delays_the_keeper() {
    let fixture = Fixture::on_server();
    let tree = Tree::start(&fixture, &["--ttl", "6s"], &stubborn_tree());
    let keeper = tree.keeper();
    stop_between_operations(&tree.run.pid().to_string());
    let is_cont_pending = || {
        let status = std::fs::read_to_string(format!("/proc/{keeper}/status")).unwrap();
        let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:\t")).unwrap();
        u64::from_str_radix(pending, 16).unwrap() & rlock::sys::bit(libc::SIGCONT) != 0
    };
    until("the keeper has read its signals", || !is_cont_pending());
    let suspended = suspend([&keeper]);
    until("its timer fires", is_cont_pending);
    send(&keeper, Signal::SIGSTOP);
    drop(suspended);
    until("the tree dies", || tree.is_dead());
    tree.run.signal(Signal::SIGCONT);
    tree.run.done().code(79);
}

#[test]
#[ignore = "needs root"]
fn after_a_suspend_beyond_the_lease_the_tree_ends_at_once() {
    for args in [&["--ttl", "6s"][..], &["--ttl", "6s", "--on-lost", "kill"]] {
        let fixture = Fixture::on_server();
        let tree = Tree::start(&fixture, args, &stubborn_tree());
        let rlock = tree.run.pid().to_string();
        let keeper = tree.keeper();
        let suspended = suspend(tree.pids.iter().chain([&rlock, &keeper]));
        fixture.freed("job");
        assert!(tree.pids.iter().all(|pid| is_alive(pid)), "they were not suspended");
        drop(suspended);
        tree.is_dead_within(Duration::from_millis(500));
        let stderr = tree.run.done().after_naming_services().code(79).stderr;
        let [lost, late] = stderr.lines().collect::<Vec<_>>()[..] else { panic!("{stderr}") };
        assert!(lost.contains("`job`: the lease is lost") && late.contains("after the lease had ended"), "{stderr}");
        assert!(!fixture.is_held("job") && !is_alive(&keeper));
    }
}

#[test]
#[ignore = "needs root"]
fn a_short_suspend_costs_nothing() {
    let fixture = Fixture::new();
    let mut tree = Tree::start(&fixture, &["--ttl", "20s"], TREE);
    let rlock = tree.run.pid().to_string();
    let keeper = tree.keeper();
    let before = fixture.held("job");
    let suspended = suspend(tree.pids.iter().chain([&rlock, &keeper]));
    // The renewal is overdue then.
    until("a third of the lease is over", || fixture.left("job") < Duration::from_secs(13));
    drop(suspended);
    until("it is renewed", || fixture.held("job").until_ms > before.until_ms);
    assert!(!tree.run.is_over() && tree.pids.iter().all(|pid| is_alive(pid)));
    tree.run.signal(Signal::SIGTERM);
    tree.run.done().died(Signal::SIGTERM);
}

#[test]
#[ignore = "needs root"]
fn a_stop_signal_aborts_a_start_that_a_frozen_keeper_never_carries_out() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job", &["--", "sh", "-c", "while ! [ -e go ]; do sleep 0.01; done"]);
    let report = fixture.path("report");
    let args = ["--ttl", "6s", "--kill-after", "100ms", "--report", report.to_str().unwrap(), "--", "touch", "wrong"];
    let run = fixture.waiter("job", 1, &args);
    let keeper = run.keeper();
    // The keeper sets itself up while rlock acquires: it creates its timer last, then sleeps.
    until("the keeper is ready", || {
        let timers = std::fs::read_to_string(format!("/proc/{keeper}/timers")).unwrap();
        timers.contains("ID:") && state(&keeper) == Some('S')
    });
    // After a plain SIGSTOP, rlock would resume it.
    let suspended = suspend([&keeper]);
    fixture.go();
    holder.done().code(0);
    let pid = format!("\"pid\":{}", run.pid());
    let granted = until("it holds", || Some(fixture.held("job")).filter(|held| held.metadata.contains(&pid)));
    // A signal that races the grant would only end the wait, so await a renewal, which comes long after the start
    // order. Merely confirming the 3 s window extends the lease by 3 s.
    until("it is renewed", || fixture.held("job").until_ms > granted.until_ms + 4_000);
    run.signal(Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
    drop(suspended);
    assert!(!is_alive(&keeper) && !fixture.path("wrong").exists());
    assert!(!fixture.is_held("job"));
    // Once the start was ordered the command may have run, so this is not reported as an interrupted wait.
    let report = fixture.report();
    assert_eq!((&report["outcome"], &report["signal"]), (&"failed".into(), &15.into()), "{report}");
}

#[test]
#[ignore = "slow: takes 15 s"]
fn with_only_the_keeper_stopped_rlock_keeps_renewing() {
    let fixture = Fixture::new();
    let mut tree = Tree::start(&fixture, &["--ttl", "6s"], &stubborn_tree());
    let id = fixture.held("job").id;
    let keeper = tree.keeper();
    send(&keeper, Signal::SIGSTOP);
    let end = BootInstant::now() + Duration::from_secs(15);
    until("two and a half leases have passed", || {
        assert!(fixture.held("job").id == id && !tree.run.is_over());
        assert!(tree.pids.iter().all(|pid| is_alive(pid)), "one of the tree died");
        BootInstant::now() >= end
    });
    send(&keeper, Signal::SIGCONT);
    tree.run.signal(Signal::SIGTERM);
    // The tree ignores TERM; only a kill ends it.
    for pid in &tree.pids {
        send(pid, Signal::SIGKILL);
    }
    tree.run.done().died(Signal::SIGKILL);
}

#[test]
fn a_waiter_that_was_killed_at_the_head_costs_the_next_at_most_4_s() {
    kit::needs!(Fixture::new().features().grant_window);
    let took = hand_over(&Fixture::new(), 1);
    assert!(took <= allowed(Duration::from_secs(4)), "{took:?}");
}

#[test]
#[ignore = "slow: takes 12 s"]
fn ten_dead_waiters_cost_the_next_at_most_15_s() {
    kit::needs!(Fixture::new().features().grant_window);
    let took = hand_over(&Fixture::new(), 10);
    assert!(took <= allowed(Duration::from_secs(15)), "{took:?}");
}

/// How long a hand-over takes if the first `count` waiters were killed just before it.
pub(crate) fn hand_over(fixture: &kit::Fixture<impl kit::TestStore>, count: usize) -> Duration {
    let holder = fixture.holder_until_go(&[]);
    let dead: Vec<_> = (1..=count).map(|at| fixture.waiter("job", at, &["--", "touch", "wrong"])).collect();
    let next = fixture.waiter("job", count + 1, &["--", "sh", "-c", "echo next > next"]);
    for waiter in &dead {
        waiter.signal(Signal::SIGKILL);
    }
    let freed = BootInstant::now();
    fixture.go();
    fixture.written("next");
    let took = BootInstant::now().since(freed);
    holder.done().code(0);
    next.done().code(0);
    assert!(!fixture.path("wrong").exists());
    took
}

#[test]
#[ignore = "needs strace"]
fn a_keeper_that_is_stopped_before_it_is_ready_is_resumed() {
    let fixture = Fixture::new();
    // Only the keeper creates a timer.
    let stopper = ["strace", "-fo", "trace", "-e", "timer_create", "-e", "inject=timer_create:signal=STOP"];
    fixture.run("job", &["-q", "echo", "ran"]).under(&stopper).done().is(0, "ran\n");
    assert!(fixture.lines("trace").iter().any(|line| line.contains("stopped by SIGSTOP")));
}

#[test]
fn a_stopped_keeper_hides_neither_the_start_nor_the_exit() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job", &["--", "sh", "-c", "while ! [ -e over ]; do sleep 0.01; done"]);
    // Stop the keeper during the wait, and again while the command runs.
    let line = "echo in > in; while ! [ -e end ]; do sleep 0.01; done; exit 5";
    let run = fixture.waiter("job", 1, &["--ttl", "1h", "--", "sh", "-c", line]);
    let keeper = until("it has a keeper", || children(&run.pid().to_string()).pop());
    send(&keeper, Signal::SIGSTOP);
    fixture.write("over", "");
    fixture.written("in");
    send(&keeper, Signal::SIGSTOP);
    fixture.write("end", "");
    run.done().code(5);
    holder.done().code(0);
}

kit::long_forms![
    when_rlock_is_killed_its_tree_is_dead_within_100_ms_and_then_the_next_runs,
    when_the_keeper_is_killed_the_tree_is_dead_within_100_ms_and_rlock_ends_with_70,
    after_a_suspend_beyond_the_lease_the_tree_ends_at_once,
    a_waiter_that_was_killed_at_the_head_costs_the_next_at_most_4_s,
    ten_dead_waiters_cost_the_next_at_most_15_s,
];

kit::core_tests![
    a_waiter_that_was_killed_at_the_head_costs_the_next_at_most_4_s,
    when_rlock_is_killed_its_tree_is_dead_within_100_ms_and_then_the_next_runs
];
