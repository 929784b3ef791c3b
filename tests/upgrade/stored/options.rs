//! What `--once`, slots and the queue options have stored, which a later run must obey.

use kit::{Fixture, Running, TestStore};

use super::start;
use crate::upgrade::Build::{Latest, Present};

/// Returns the keys of the jobs, and adds the runs that still hold or wait.
pub(super) fn run_jobs(fixture: &Fixture<impl TestStore>, runs: &mut Vec<Running>) -> Vec<&'static str> {
    let mut keys = vec!["once"];
    Latest.on(fixture, "run -k once --once done true").done().code(0);
    // ZooKeeper and Consul drop the slash from the key, and keep it in the record.
    Latest.on(fixture, "run -k /slashed --once done true").done().code(0);
    Latest.on(fixture, "run -k once --once failed false").done().code(1);
    if fixture.features().slots {
        runs.push(start(fixture, "-k slots --permits 2"));
        keys.push("slots");
    }
    if fixture.features().supersede {
        Latest.on(fixture, "run -k built --supersede=7 true").done().code(0);
        runs.push(start(fixture, "-k deploy"));
        let displaced = Latest.on(fixture, "run -k deploy --supersede=1 true").start();
        fixture.waiting("deploy", 1);
        runs.push(Latest.on(fixture, "run -k deploy --supersede=2 true").start());
        displaced.done().code(75);
        keys.extend(["built", "deploy"]);
    }
    if fixture.features().next {
        runs.push(Latest.on(fixture, "run -k deploy --next true").start());
        fixture.waiting("deploy", 2);
    }
    keys
}

/// Leaves the holders and the waiters as they were.
pub(super) fn check(fixture: &Fixture<impl TestStore>) {
    let run = |options| Present.run(fixture, options, "echo ran $RLOCK_SLOT").done();
    assert_eq!(run("-k once --once done").code(0).stdout, "");
    run("-k once --once failed --attempts 1").code(75);
    assert_eq!(run("-k once --once failed --attempts 2").code(0).stdout, "ran\n");
    if fixture.features().slots {
        run("-n -k slots --permits 2").is(0, "ran 2\n");
    }
    if fixture.features().supersede {
        run("-k built --supersede=6").assert_message(75, &["by build 7"]);
        check_queue(fixture);
    }
}

/// An older build is turned away, and `--next` queues between the waiters with and without it.
fn check_queue(fixture: &Fixture<impl TestStore>) {
    let queue = || fixture.inspect("deploy").queue.iter().map(|waiter| waiter.id).collect::<Vec<_>>();
    let before = queue();

    Present.run(fixture, "-k deploy --supersede=1", "echo ran").done().assert_message(75, &["by build 2"]);
    if fixture.features().next {
        let next = fixture.waiter("deploy", 3, &["--next", "true"]);
        let after = queue();
        assert_eq!([after[0], after[2]], *before);
        next.signal(nix::sys::signal::Signal::SIGTERM);
        next.ended();
    }
    assert_eq!(queue(), before);
}
