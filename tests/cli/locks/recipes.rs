//! The recipes of docs/reference/locks.md, as they are written.

use kit::{Running, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::manual::{example, shell};

#[test]
fn each_job_gets_another_member_of_a_named_pool() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().slots);
    fixture.write("work", "#!/bin/sh\necho $1 >> used\nuntil [ -e done-$1 ]; do sleep 0.02; done\n");
    fixture.through("install", &["work", "migrate.sh"]).done().is(0, "");
    let recipe = example("A named pool");
    let (list, job) = recipe.split_once('\n').unwrap();
    shell(&fixture, "sh", list).done().is(0, "");
    let start = |count: usize| {
        let job = shell(&fixture, "sh", job).start();
        until("it runs or waits", || fixture.lines("used").len() + fixture.inspect("job:pool").queue.len() == count);
        job
    };
    let jobs = [1, 2, 3, 4].map(start);
    fixture.write("done-green", "");
    until("the fourth runs", || fixture.lines("used").len() == 4);
    assert_eq!(fixture.lines("used"), ["red", "green", "blue", "green"]);
    fixture.write("done-red", "");
    fixture.write("done-blue", "");
    for job in jobs {
        job.done().code(0);
    }
}

#[test]
fn waiting_until_a_key_is_free_counts_as_no_success() {
    let fixture = Fixture::new();
    kit::needs!(fixture.takes("-s"));
    fixture.fifo("go");
    let holder = fixture.holder("job:deploy", &["-c", "read x < go; false"]);
    let waiter = shell(&fixture, "sh", &example("Waiting until a key is free")).start();
    fixture.waiting("job:deploy", 1);
    fixture.go();
    holder.done().code(1);
    waiter.done().is(0, "");
    fixture.rlock(["check", "job:deploy", "--max-age=1h"]).done().code(1);
}

/// The test plays systemd: it ends the main process, and restarts what has ended.
#[test]
fn a_hot_standby_takes_over_when_the_service_stops_or_dies() {
    let fixture = Fixture::new();
    let unit = example("A hot standby");
    assert!(unit.lines().any(|line| line == "Restart=always"));
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    fixture.write("work", "#!/bin/sh\necho $$ >> pids\nexec sleep 600\n");
    fixture.through("install", &["-D", "work", "bin/report"]).done().is(0, "");
    let start = || shell(&fixture, "sh", &format!("exec {}", line.replace("/usr/local/bin/", ""))).start();
    let mut active: Running = start();
    fixture.written("pids");
    for (turn, signal) in [(1, Signal::SIGTERM), (2, Signal::SIGKILL)] {
        let standby = start();
        fixture.waiting("job:report", 1);
        assert_eq!(fixture.lines("pids").len(), turn);
        active.signal(signal);
        let pids = until("the standby runs", || Some(fixture.lines("pids")).filter(|pids| pids.len() > turn));
        assert!(!kit::is_alive(&pids[turn - 1]));
        active = standby;
    }
}
