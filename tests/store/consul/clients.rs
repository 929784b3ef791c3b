//! rlock and `consul lock` on one name.

use std::thread;

use kit::{Cmd, until};

use super::Fixture;

fn consul_lock(fixture: &Fixture, permits: usize, options: &[&str], line: &str) -> Cmd {
    let count = format!("-n={permits}");
    let path = format!("{}/job", fixture.store.prefix);
    let mut command = fixture.store.agent.client(&[&["lock", &count], options, &[&path, line]].concat());
    command.0.current_dir(fixture.dir.path());
    command
}

#[test]
#[ignore = "needs Consul"]
fn each_keeps_the_other_out_and_rlock_says_who_holds() {
    for permits in [1, 2] {
        let fixture = Fixture::new();
        let kind = &format!("--permits={permits}");
        let stay = || fixture.run("job", &[kind, "-q", "-c", "echo >> ours; exec sleep 600"]).start();
        let theirs = consul_lock(&fixture, permits, &[], "echo $$ > pid; SECRET=1 exec sleep 60").start();
        let pid = fixture.written("pid");
        let _ours: Vec<_> = (0..permits).map(|_| stay()).collect();
        until("the other permits are taken", || fixture.lines("ours").len() == permits - 1);
        fixture.waiting("job", 1);
        fixture.run("job", &[kind, "-n", "true"]).done().code(75);
        let shown = fixture.rlock(["inspect", "-v", "job"]).done().code(0).stdout;
        assert!(shown.contains("`consul lock` on node node") && !shown.contains("SECRET"), "{shown}");
        assert_eq!(fixture.keys(), ["job"]);
        assert!(fixture.rlock(["list", "--all", "*ob*"]).done().code(0).stdout.contains("\njob "));
        fixture.rlock(["force-release", "--yes", "job"]).done().assert_message(1, &["--now"]);
        fixture
            .rlock(["force-release", "--yes", "--now", "job"])
            .done()
            .assert_message(0, &["`consul lock`", "removed"]);
        assert!(fixture.rlock(["history", "job"]).done().code(0).stdout.contains("another program's key, by "));
        kit::dies(&pid);
        theirs.ended();
        until("rlock has all permits", || fixture.lines("ours").len() == permits);
        let refused = consul_lock(&fixture, permits, &["-timeout=200ms"], "touch wrong").done();
        assert!(refused.stderr.contains("timeout") && !fixture.path("wrong").exists(), "{refused:?}");
    }
}

#[test]
#[ignore = "needs Consul"]
fn other_data_at_the_lock_is_left_alone() {
    let fixture = Fixture::new();
    let path = format!("{}/job/.lock", fixture.store.prefix);
    fixture.store.agent.call("PUT", &format!("kv/{path}"), "precious");
    fixture.run("job", &["-n", "true"]).done().assert_message(75, &["another program's value", "no expiry"]);
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().assert_message(1, &[&path, "does not remove"]);
    assert_eq!(fixture.store.agent.call("GET", &format!("kv/{path}"), "")[0]["Value"], "cHJlY2lvdXM=");
}

/// Four lanes of each program run `rounds` sections each, all at once.
fn race(permits: usize, rounds: usize) {
    let fixture = Fixture::new();
    // The first sections last until all permits are in use.
    let full = format!("until sleep 0.1; [ $(wc -l < log) -ge {permits} ]; do :; done");
    let line = &format!("echo in $RLOCK_TOKEN >> log; {full}; echo out >> log");
    let ours = || fixture.run("job", &["-q", &format!("--permits={permits}"), "-c", line]);
    thread::scope(|scope| {
        for is_ours in [false, true].repeat(4) {
            let one = |_| if is_ours { ours() } else { consul_lock(&fixture, permits, &[], line) };
            let runs: Vec<_> = (0..rounds).map(one).collect();
            // The exit code of `consul lock` also tells of a lost race to clean up; the log shows whether it ran.
            scope.spawn(move || runs.into_iter().for_each(|run| assert!(run.done().status.success() || !is_ours)));
        }
    });
    let log = fixture.lines("log");
    let mut inside = 0;
    let mut most = 0;
    for line in &log {
        inside = if line == "out" { inside - 1 } else { inside + 1 };
        most = most.max(inside);
    }
    let tokens: Vec<u64> = log.iter().filter_map(|line| line.strip_prefix("in ")?.parse().ok()).collect();
    assert_eq!((log.len(), most, tokens.len()), (16 * rounds, permits, if permits == 1 { 4 * rounds } else { 0 }));
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
#[ignore = "needs Consul"]
fn racing_sections_never_exceed_the_limit() {
    race(1, 2);
    race(3, 4);
}

#[test]
#[ignore = "long: 800 sections on Consul"]
fn long_two_hundred_sections_of_each_never_exceed_the_limit() {
    race(1, 50);
    race(3, 50);
}
