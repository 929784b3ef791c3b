//! `--supersede`.

use kit::{Done, Random, Running, until};
use nix::sys::signal::Signal;

use super::Fixture;

/// Starts a run that logs its `name` in `ran`.
fn deploy(fixture: &Fixture, name: &str, options: &[&str]) -> Running {
    let line = format!("echo {name} >> ran");
    fixture.run("job", &[options, &["-q", "--label", name, "-c", &line]].concat()).start()
}

/// Waits until the labels in the queue are these.
#[track_caller]
fn queued(fixture: &Fixture, labels: &[&str]) {
    until(&format!("{labels:?} wait"), || {
        let key = fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0);
        key["queue"].as_array().unwrap().iter().map(|waiter| &waiter["label"]).eq(labels)
    });
}

fn build(fixture: &Fixture, number: u64, options: &[&str]) -> Done {
    deploy(fixture, &number.to_string(), &[options, &[&format!("--supersede={number}")]].concat()).done()
}

#[test]
fn a_waiter_displaces_only_the_waiters_that_supersede_too() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    let holder = fixture.holder_until_go(&["--supersede"]);
    let old = deploy(&fixture, "old", &["--supersede", "--report=report"]);
    queued(&fixture, &["old"]);
    let plain = deploy(&fixture, "plain", &[]);
    queued(&fixture, &["old", "plain"]);
    let newer = deploy(&fixture, "newer", &["--supersede", "-E0"]);
    old.done().assert_message(75, &["not run: `job`: superseded by ", &newer.pid().to_string(), "newer"]);
    let report = fixture.report();
    assert!(report["outcome"] == "superseded" && report["code"] == 75, "{report}");
    assert_eq!(report["successor"]["label"], "newer");
    // A run that does not wait leaves the waiter alone.
    deploy(&fixture, "hasty", &["--supersede", "-n"]).done().assert_message(75, &["is held by"]);
    queued(&fixture, &["plain", "newer"]);
    let newest = deploy(&fixture, "newest", &["--supersede"]);
    newer.done().assert_message(0, &["superseded by ", "newest"]);
    fixture.go();
    for run in [holder, plain, newest] {
        run.done().is(0, "");
    }
    assert_eq!(fixture.lines("ran"), ["plain", "newest"]);
    let history = fixture.rlock(["history", "job"]).done().code(0).stdout;
    assert_eq!(history.matches("superseded").count(), 2, "{history}");
}

#[test]
fn the_highest_build_wins_and_an_equal_one_runs_again() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    let holder = fixture.holder_until_go(&["--supersede=9"]);
    build(&fixture, 8, &[]).assert_message(75, &["build 8 is superseded by build 9 of "]);
    let waiter = deploy(&fixture, "11", &["--supersede=11"]);
    queued(&fixture, &["11"]);
    assert!(fixture.rlock(["inspect", "job"]).done().stdout.contains(", --supersede=11"));
    build(&fixture, 10, &[]).assert_message(75, &["build 10 is superseded by build 11 of "]);
    fixture.go();
    holder.done().is(0, "");
    waiter.done().is(0, "");
    // The key is free, and still knows its highest build.
    build(&fixture, 10, &[]).assert_message(75, &["superseded by build 11 of "]);
    build(&fixture, 11, &[]).is(0, "");
    deploy(&fixture, "unnumbered", &["--supersede"]).done().is(0, "");
    build(&fixture, 10, &["-n"]).code(75);
    build(&fixture, 5, &["--again"]).is(0, "");
    build(&fixture, 4, &[]).assert_message(75, &["superseded by build 5 of ", "`run --again`"]);
    build(&fixture, 6, &[]).is(0, "");
    assert_eq!(fixture.lines("ran"), ["11", "11", "unnumbered", "5", "6"]);
}

#[test]
fn a_run_with_again_does_not_erase_a_higher_build_that_came_after_it() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().slots);
    fixture.fifo("go");
    let options = ["--permits=2", "--ttl=6s", "--supersede=5", "--again", "-c", "echo > up; read x < go"];
    let rollback = fixture.run("job", &options).start();
    fixture.written("up");
    build(&fixture, 7, &["--permits=2"]).is(0, "");
    let lease_ends = fixture.held("job").until_ms;
    until("the holder has renewed", || fixture.held("job").until_ms > lease_ends + 100);
    build(&fixture, 6, &["--permits=2"]).assert_message(75, &["superseded by build 7 of "]);
    fixture.go();
    rollback.done().is(0, "");
}

#[test]
fn a_rollback_an_equal_build_and_a_run_without_a_number_each_get_their_turn() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    let mut runs = vec![fixture.holder_until_go(&[])];
    let all = ["9", "unnumbered", "equal", "back", "later"];
    let options = ["--supersede=9", "--supersede", "--supersede=9", "--supersede=5 --again", "--supersede=9"];
    for (at, options) in options.iter().enumerate() {
        runs.push(deploy(&fixture, all[at], &options.split(' ').collect::<Vec<_>>()));
        queued(&fixture, &all[..=at]);
    }
    fixture.go();
    for run in runs {
        run.done().is(0, "");
    }
    assert_eq!(fixture.lines("ran"), all);
    assert!(fixture.rlock(["history", "job"]).done().stdout.contains("build 5 (--again)"));
}

#[test]
fn a_repeat_of_a_deploy_that_is_done_or_running_displaces_nobody() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    let done = || deploy(&fixture, "done", &["--supersede", "--once=done"]).done().is(0, "");
    done();
    fixture.fifo("go");
    let args = ["-q", "--supersede", "--once=running", "--label=running", "-c", "echo > up; read x < go"];
    let holder = fixture.run("job", &args).start();
    fixture.written("up");
    let new = deploy(&fixture, "new", &["--supersede", "--once=new"]);
    queued(&fixture, &["new"]);
    done();
    let repeat = fixture.run("job", &args).start();
    queued(&fixture, &["new", "running"]);
    fixture.go();
    for run in [holder, new, repeat] {
        run.done().is(0, "");
    }
    assert_eq!(fixture.lines("ran"), ["done", "new"]);
}

#[test]
fn a_build_that_finds_its_id_done_raises_no_number() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    let holder = fixture.holder_until_go(&[]);
    let first = deploy(&fixture, "9", &["--once=a"]);
    queued(&fixture, &["9"]);
    let second = deploy(&fixture, "9", &["--once=a", "--supersede=9"]);
    queued(&fixture, &["9", "9"]);
    fixture.go();
    for run in [holder, first, second] {
        run.done().is(0, "");
    }
    let repeat = fixture.run("job", &["--once=a", "--supersede=9", "-c", "echo 9 >> ran"]);
    repeat.done().assert_only_message(0, " (--again runs it anyway)");
    build(&fixture, 8, &["--once=b"]).is(0, "");
    build(&fixture, 7, &[]).assert_message(75, &["superseded by build 8 of "]);
}

#[test]
fn a_fix_that_adopts_a_claim_supersedes_older_builds_and_leaves_newer_ones() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    fixture.fifo("go");
    let freeze = fixture.run("job", &["-c", "echo $RLOCK_CLAIM > claim; read x < go"]).start();
    let claim = fixture.written("claim");
    let fix = |option| fixture.run("job", &[option, "echo", "fixed"]).env("RLOCK_CLAIM", &claim).done();
    let older = deploy(&fixture, "20", &["--supersede=20"]);
    queued(&fixture, &["20"]);
    fix("--supersede=21").is(0, "fixed\n");
    older.done().assert_message(75, &["build 20 is superseded by build 21 of "]);
    fix("--supersede=19").assert_only_message(75, "build 19 is superseded by build 21 of ");
    let newer = deploy(&fixture, "23", &["--supersede=23"]);
    queued(&fixture, &["23"]);
    fix("--supersede=22").is(0, "fixed\n");
    fixture.go();
    freeze.done().is(0, "");
    newer.done().is(0, "");
}

#[test]
fn a_build_that_gave_up_its_wait_supersedes_no_later_one() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    let holder = fixture.holder_until_go(&[]);
    let cancelled = deploy(&fixture, "9", &["--supersede=9"]);
    queued(&fixture, &["9"]);
    cancelled.signal(Signal::SIGTERM);
    cancelled.done().died(Signal::SIGTERM);
    let lower = deploy(&fixture, "8", &["--supersede=8"]);
    queued(&fixture, &["8"]);
    fixture.go();
    holder.done().is(0, "");
    lower.done().is(0, "");
}

#[test]
fn of_fifty_deploys_in_random_order_only_the_highest_runs() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    let seed = kit::seed();
    println!("RLOCK_SEED={seed}");
    let mut random = Random::new(seed);
    let mut builds: Vec<u64> = (1..=50).collect();
    builds.sort_by_cached_key(|_| random.bits());
    let holder = fixture.holder_until_go(&[]);
    let start = |build: &u64| deploy(&fixture, &build.to_string(), &[&format!("--supersede={build}")]);
    let mut runs: Vec<_> = builds.iter().map(start).collect();
    let highest = runs.remove(builds.iter().position(|build| *build == 50).unwrap());
    // They all leave while the holder still runs.
    for run in runs {
        run.done().assert_message(75, &[" is superseded by build "]);
    }
    queued(&fixture, &["50"]);
    fixture.go();
    holder.done().is(0, "");
    highest.done().is(0, "");
    assert_eq!(fixture.lines("ran"), ["50"]);
}

#[test]
fn acquire_supersedes_and_is_superseded() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede && fixture.features().detached);
    let holder = fixture.holder_until_go(&[]);
    let acquire = |option| {
        fixture.rlock(["acquire", "--ttl=30s", "-q", "-k", "early", "-k", "job", "--permits=2", option]).start()
    };
    let old = acquire("--supersede=1");
    fixture.waiting("job", 1);
    let new = acquire("--supersede=2");
    old.done().assert_only_message(75, "`job`: build 1 is superseded by build 2 of ");
    fixture.go();
    holder.done().is(0, "");
    fixture.rlock(["release", new.done().code(0).stdout.trim()]).done().is(0, "");
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_store_that_cannot_reorder_its_waiters_says_so() {
    let fixture = Fixture::new();
    for (option, is_supported) in [("--supersede", fixture.features().supersede), ("--next", fixture.features().next)] {
        let done = fixture.run("job", &[option, "echo", "ran"]).done();
        if is_supported {
            done.is(0, "ran\n");
        } else {
            done.assert_only_message(78, &format!("; omit {option}, or use "));
        }
    }
}

kit::core_tests![
    a_fix_that_adopts_a_claim_supersedes_older_builds_and_leaves_newer_ones,
    a_store_that_cannot_reorder_its_waiters_says_so,
    a_waiter_displaces_only_the_waiters_that_supersede_too,
    the_highest_build_wins_and_an_equal_one_runs_again
];
