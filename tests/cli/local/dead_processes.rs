//! The local store notices dead and stopped processes.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

use kit::{Cmd, Random, Running, children, is_alive, state, stubborn_tree, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;

use super::Fixture;
use crate::cli::signals::kill_and_stop::hand_over;

pub(super) fn fixture_with_go() -> Fixture {
    let fixture = Fixture::new();
    fixture.fifo("go");
    fixture
}

/// Samples per measurement. The median counts, because the machine is shared.
const TRIES: usize = 11;

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    println!("{times:?}");
    times[times.len() / 2]
}

#[test]
#[ignore = "slow: takes 6 s"]
fn a_waiter_that_was_killed_at_the_head_costs_the_next_at_most_50_ms() {
    // Interleaved, so that background load affects all three alike.
    let took: Vec<_> = (0..TRIES).map(|_| [0, 1, 10].map(|count| hand_over(&Fixture::new(), count))).collect();
    let [without, one, ten] = [0, 1, 2].map(|at| median(took.iter().map(|times| times[at]).collect()));
    println!("handed over in {without:?}, past a dead waiter in {one:?}, past ten in {ten:?}");
    // A dead waiter that was granted the key would cost the whole time to confirm a grant.
    let allowed = |ms| kit::allowed(Duration::from_millis(ms)).min(rlock::timing::WINDOW / 2);
    assert!(one <= without + allowed(50), "{one:?} instead of {without:?}");
    assert!(ten <= without + allowed(500), "{ten:?} instead of {without:?}");
}

/// The time from SIGKILL of the holding rlock to the next command, which checks that the old tree is dead.
fn passed_on() -> Duration {
    let fixture = Fixture::new();
    let holder = fixture.run("job", &["--ttl", "1h", "--", "sh", "-c", &stubborn_tree()]).start();
    let pids = ["first", "child", "session"].map(|name| fixture.written(name)).join(" ");
    let next = format!(
        "for pid in {pids}; do grep -qs '^State:.[^ZX]' /proc/$pid/status && echo overlap $pid; done; echo in > in"
    );
    let next = fixture.waiter("job", 1, &["--", "sh", "-c", &next]);
    let killed = BootInstant::now();
    holder.signal(Signal::SIGKILL);
    fixture.written("in");
    let took = BootInstant::now().since(killed);
    next.done().is(0, "");
    took
}

#[test]
fn when_the_holding_rlock_is_killed_its_tree_is_dead_first_and_the_next_runs_within_200_ms() {
    let took = median((0..TRIES).map(|_| passed_on()).collect());
    assert!(took <= kit::allowed(Duration::from_millis(200)), "{took:?}");
}

#[test]
fn a_revoked_holder_notices_within_a_second() {
    let fixture = Fixture::new();
    let line = "trap 'echo TERM > got; exit 0' TERM; echo $$ > pid; while :; do sleep 0.01; done";
    let holder = fixture.run("job", &["--ttl", "1h", "--", "sh", "-c", line]).start();
    fixture.written("pid");
    let told = BootInstant::now();
    let release = fixture.rlock(["force-release", "job", "--yes"]).start();
    fixture.written("got");
    let took = BootInstant::now().since(told);
    assert!(took < kit::allowed(Duration::from_secs(1)), "{took:?}");
    release.done().code(0);
    holder.done().assert_own_message(79, &["force-release"]);
}

/// A run that stops when it has locked the directory for the `at`-th time.
fn stopped_at(fixture: &Fixture, at: u32, args: &[&str]) -> Running {
    if !fixture.path("stopper").exists() {
        fixture.write("stopper.c", include_str!("stopper.c"));
        fixture.through("cc", &["-o", "stopper", "stopper.c"]).done().is(0, "");
    }
    let run = fixture.rlock(args).under(&["./stopper", &at.to_string()]).start();
    let pid = run.pid().to_string();
    until("it is stopped", || state(&pid) == Some('T'));
    // /proc/locks can skip a line if it changes during the read.
    until("it has a lock", || {
        let locks = fs::read_to_string("/proc/locks").unwrap();
        locks.lines().any(|line| line.split_whitespace().nth(4) == Some(&pid))
    });
    run
}

#[test]
fn a_waiter_and_an_inspect_that_are_stopped_in_the_middle_hold_nobody_up() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    let waiter = stopped_at(&fixture, 1, &["run", "-q", "-k", "job", "--", "sh", "-c", "echo in > in"]);
    let inspect = stopped_at(&fixture, 1, &["inspect", "job"]);
    fixture.run("job", &["-qq", "-n", "--store-timeout", "1s", "--", "touch", "wrong"]).done().is(75, "");
    let done = inspect.done().code(0);
    assert!(done.stdout.contains("held by"), "{done:?}");
    fixture.waiting("job", 1);
    fixture.go();
    holder.done().is(0, "");
    waiter.done().is(0, "");
    assert!(fixture.path("in").exists() && !fixture.path("wrong").exists());
}

#[test]
fn a_holder_that_is_stopped_in_the_middle_of_a_renewal_blocks_no_force_release() {
    let fixture = Fixture::new();
    let line = "trap '' TERM; echo $$ > pid; while :; do sleep 0.01; done";
    let holder = stopped_at(&fixture, 2, &["run", "-k", "job", "--ttl", "6s", "--", "sh", "-c", line]);
    let pid = fixture.written("pid");
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    assert!(!kit::is_alive(&pid));
    holder.done().assert_own_message(79, &["`job`", "force-release"]);
    assert!(!fixture.is_held("job"));
}

#[test]
fn a_holder_stopped_during_a_renewal_is_resumed_by_the_next_acquire() {
    let fixture = fixture_with_go();
    let holder = stopped_at(&fixture, 2, &["run", "-k", "job", "--ttl", "6s", "--", "sh", "-c", "read x < go"]);
    fixture.run("job", &["-qq", "-n", "--", "touch", "wrong"]).done().is(75, "");
    until("the holder resumes", || state(&holder.pid().to_string()) != Some('T'));
    fixture.go();
    holder.done().is(0, "");
}

/// A victim's command: logs whether a kernel lock shows it to be alone, then lingers briefly.
const INSIDE: &str = "exec 9>>judge; if flock -n 9; then s=alone; else s=OTHER; fi; echo $RLOCK_TOKEN $s >> log; \
                      read -t 0.00$((SEED % 10)) x <> never; exit 0";

fn kill_all<'a>(pids: impl IntoIterator<Item = &'a String>, signal: Signal) {
    for pid in pids {
        // Fails only if the process has already exited.
        let _ = kill(Pid::from_raw(pid.parse().unwrap()), signal);
    }
}

/// Kills rlock, its keeper and all descendants. The first two are stopped so that they start nothing new, and die last
/// because their descendants could briefly outlive them.
fn kill_whole_tree(rlock: &String, keepers: &[String]) {
    let both = || keepers.iter().chain([rlock]);
    kill_all(both(), Signal::SIGSTOP);
    until("the descendants are dead", || {
        let mut below: Vec<String> = keepers.iter().flat_map(|keeper| children(keeper)).collect();
        for at in 0.. {
            let Some(pid) = below.get(at).cloned() else { break };
            below.extend(children(&pid));
        }
        below.retain(|pid| is_alive(pid));
        kill_all(&below, Signal::SIGKILL);
        below.is_empty()
    });
    kill_all(both(), Signal::SIGKILL);
}

#[test]
#[ignore = "slow: takes 14 s"]
fn a_thousand_killed_trees_leave_neither_two_holders_nor_a_wedged_key() {
    const KILLS: usize = 1_000;
    let fixture = Fixture::new();
    fixture.fifo("never");
    let kills = AtomicUsize::new(0);
    let log = fixture.path("log");
    // On a busy machine more of them are killed before they get inside.
    let is_too_few = |kills: usize| {
        kills < KILLS || kills < 10 * KILLS && fs::read_to_string(&log).unwrap_or_default().lines().count() <= 100
    };
    let victim = |command: Cmd, seed: u64| {
        let run = command.env("SEED", seed.to_string()).start();
        let rlock = run.pid().to_string();
        sleep(Random::new(seed).ms(0, 200));
        let keepers = children(&rlock);
        match seed % 4 {
            0 => kill_all([&rlock], Signal::SIGKILL),
            1 => kill_all(&keepers, Signal::SIGKILL),
            _ => kill_whole_tree(&rlock, &keepers),
        }
        kills.fetch_add(1, Ordering::Relaxed);
        run.ended();
    };
    std::thread::scope(|scope| {
        for worker in 0..8_u64 {
            let kills = &kills;
            let victim = &victim;
            let is_too_few = &is_too_few;
            let fixture = fixture.starter();
            scope.spawn(move || {
                let mut turn = 0;
                while is_too_few(kills.load(Ordering::Relaxed)) {
                    turn += 1;
                    // Seeds are unique, and each worker uses every kind of kill.
                    let seed = turn * 9 + worker;
                    victim(fixture.run("job", &["-q", "--ttl", "1h", "--", "bash", "-c", INSIDE]), seed);
                }
            });
        }
    });
    let began = BootInstant::now();
    fixture.run("job", &["-w", "20s", "--", "bash", "-c", INSIDE]).done().is(0, "");
    let lines = fixture.lines("log");
    println!(
        "{} killed, {} were inside, free after {:?}",
        kills.into_inner(),
        lines.len(),
        BootInstant::now().since(began)
    );
    assert!(lines.len() > 100, "hardly any was inside");
    let mut last = 0;
    for line in &lines {
        let (token, saw) = line.split_once(' ').unwrap();
        let token: u64 = token.parse().unwrap();
        assert!(token > last, "tokens go back: {last}, {token}");
        assert_eq!(saw, "alone", "{token} came in after {last}, and another was inside");
        last = token;
    }
}

#[test]
fn the_command_does_not_inherit_the_claims_descriptor() {
    let fixture = Fixture::new();
    let line = "echo $$ > pid; for fd in /proc/$$/fd/*; do readlink $fd; done > fds; echo end >> fds; read x < never";
    fixture.fifo("never");
    let run = fixture.run("job", &["--", "sh", "-c", line]).start();
    until("its descriptors are listed", || fixture.lines("fds").contains(&"end".to_owned()));
    let held = fixture.held("job").id.to_string();
    let links = |pid: &str| -> Vec<String> {
        let fds = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        fds.filter_map(|fd| Some(fs::read_link(fd.path()).ok()?.display().to_string())).collect()
    };
    let rlock = run.pid().to_string();
    let keeper = &children(&rlock)[0];
    for pid in [&rlock, keeper] {
        assert!(links(pid).iter().any(|link| link.ends_with(&held)), "{pid} does not keep it: {:?}", links(pid));
    }
    assert!(!fixture.lines("fds").iter().any(|link| link.contains(&held)), "{:?}", fixture.lines("fds"));
    assert!(is_alive(&fixture.written("pid")));
}

#[test]
fn wait_replicas_is_refused() {
    let fixture = Fixture::new();
    fixture
        .run("job", &["--wait-replicas", "1", "--", "true"])
        .done()
        .assert_message(78, &["local:", "--wait-replicas"]);
    fixture.run("job", &["--wait-replicas", "0", "--", "true"]).done().is(0, "");
}

kit::long_forms![
    a_waiter_that_was_killed_at_the_head_costs_the_next_at_most_50_ms,
    when_the_holding_rlock_is_killed_its_tree_is_dead_first_and_the_next_runs_within_200_ms,
    a_revoked_holder_notices_within_a_second
];
