//! etcd's own clients on the same key.

use std::process::Command;
use std::thread;

use kit::{Cmd, until};

use super::Fixture;

/// Logs its token, and then its end.
const SECTION: &str = "echo ${RLOCK_TOKEN-$ETCD_LOCK_REV} >>log; sleep 0.005; echo end >>log";

/// Two loops of rlock and two of another client. `RLOCK_SECTIONS` is the number of sections for each program.
fn contend(fixture: &Fixture, other: impl Fn() -> Cmd) {
    let sections = kit::env_number("RLOCK_SECTIONS").unwrap_or(20);
    thread::scope(|scope| {
        for Cmd(mut command) in [other(), fixture.run("job", &["--"]), other(), fixture.run("job", &["--"])] {
            command.args(["sh", "-c", SECTION]).current_dir(fixture.dir.path());
            scope.spawn(move || (0..sections / 2).for_each(|_| assert!(command.output().unwrap().status.success())));
        }
    });
    let log = fixture.lines("log");
    let tokens: Vec<u64> = log.chunks(2).filter(|pair| pair[1] == "end").flat_map(|pair| pair[0].parse()).collect();
    assert!(tokens.len() as u64 == 2 * sections && tokens.is_sorted_by(|a, b| a < b), "{log:?}");
}

#[test]
#[ignore = "needs etcd"]
fn rlock_and_etcdctl_exclude_each_other_and_share_their_tokens() {
    let fixture = Fixture::new();
    contend(&fixture, || fixture.store.client(&["lock", "job", "--"]));
}

#[test]
#[ignore = "long: needs the Go program that scripts/etcd.sh builds"]
fn long_rlock_and_the_mutex_of_go_exclude_each_other() {
    let fixture = Fixture::new();
    contend(&fixture, || {
        let mut command = Command::new("etcd-mutex");
        command.args([&format!("127.0.0.1:{}", fixture.store.port), "job"]);
        Cmd(command)
    });
}

#[test]
#[ignore = "needs etcd"]
fn the_entries_of_etcdctl_are_shown_and_removed_only_with_now() {
    let fixture = Fixture::new();
    let _holder = fixture.store.client(&["lock", "job"]).start();
    until("etcdctl holds", || fixture.is_held("job"));
    let waiter = fixture.waiter("job", 1, &["-q", "-s", "echo", "ran"]);
    let _last = fixture.store.client(&["lock", "job"]).start();
    until("etcdctl waits", || fixture.inspect("job").foreign_queue.len() == 1);
    let shown = fixture.rlock(["inspect", "-v", "job"]).done().code(0).stdout;
    for part in ["held by etcdctl lock", "queue   1. ", "2. etcdctl lock", "entry   job/", "created at revision 4"] {
        assert!(shown.contains(part), "{shown}");
    }
    assert!(!fixture.rlock(["inspect", "job"]).done().stdout.contains("revision"));
    assert_eq!(fixture.keys(), ["job"]);
    fixture.run("job", &["-n", "true"]).done().assert_message(75, &["etcdctl lock"]);
    assert!(fixture.rlock(["list", "--all", "*ob*"]).done().code(0).stdout.contains("etcdctl lock"));
    fixture.rlock(["force-release", "--yes", "job"]).done().assert_message(1, &["--now"]);
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().assert_message(0, &["etcdctl lock"]);
    assert!(fixture.rlock(["history", "job"]).done().code(0).stdout.contains("another program's key, by "));
    waiter.done().is(0, "ran\n");
}
