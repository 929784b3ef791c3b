//! Claims other than that of a plain exclusive run.

use std::thread;

use kit::{binary, until};
use rlock::key::Key;

use super::round::{Round, Tally, await_blocked, is_queued, repeat};
use super::{crash, flush};
use crate::faults::Fixture;

fn holders(fixture: &Fixture) -> Round {
    let mut round = Round::new(fixture);
    for _ in 0..3 {
        round.hold("shared", &["-s"], "-s", "shared");
    }
    for _ in 0..2 {
        round.hold("permits", &["--permits=2"], "-x", "first second");
    }
    round.hold("a", &["-k", "b"], "-x", "both");
    round.hold("nested", &["--", binary().to_str().unwrap(), "run", "-k", "nested"], "-x", "nested");
    round.hold("pausing", &["--on-lost=pause"], "-x", "pausing");
    round.await_holders();
    round
}

fn rivals(round: &mut Round) {
    round.contend("shared", &[], "-x", "shared");
    round.contend("permits", &["--permits=2"], "-x", "first second");
    // These two exclude the holder, but not each other.
    round.contend("a", &[], "-s", "both");
    round.contend("b", &[], "-s", "both");
    round.contend("nested", &[], "-x", "nested");
    round.contend("pausing", &[], "-x", "pausing");
}

fn with_waiters(fault: fn(&mut Fixture)) -> Tally {
    let mut fixture = Fixture::single();
    let mut round = holders(&fixture);
    rivals(&mut round);
    round.await_waiters(fixture.server());
    fault(&mut fixture);
    round.finish(fixture.server())
}

fn restart_before_new_runs() -> Tally {
    let mut fixture = Fixture::single();
    let mut round = holders(&fixture);
    crash(&mut fixture);
    rivals(&mut round);
    round.finish(fixture.server())
}

#[test]
#[ignore = "slow: takes 10 s"]
fn shared_locks_permits_several_keys_adopters_and_pausing_runs_reclaim_too() {
    repeat(&[
        ("other kinds: a restart, with waiters", &|| with_waiters(crash)),
        ("other kinds: a restart, then new runs", &restart_before_new_runs),
        ("other kinds: FLUSHALL, with waiters", &|| with_waiters(flush)),
    ]);
}

/// `take` leaves a claim on `job` that has no process, and `end` ends it.
fn is_put_back_by_a_waiter(fault: fn(&mut Fixture), take: &[&str], end: &[&str]) {
    let mut fixture = Fixture::single();
    let claim = fixture.rlock(take).with_default_grace().done().code(0).stdout;
    let held = fixture.held("job");
    let mut waiter = fixture.run("job", &["--", "touch", "ran"]).with_default_grace().start();
    await_blocked(fixture.server(), 1);
    fault(&mut fixture);
    until("the waiter has asked again", || {
        is_queued(fixture.server(), &Key::parse("job").unwrap()) || waiter.is_over()
    });
    assert_eq!(fixture.inspect("job").holders, [held]);
    fixture.run("job", &["-n", "--", "touch", "ran"]).with_default_grace().done().code(75);
    assert!(!fixture.path("ran").exists());
    fixture.rlock(end.iter().copied().chain(claim.lines())).with_default_grace().done().code(0);
    waiter.done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_waiter_puts_back_a_claim_that_has_no_process() {
    thread::scope(|scope| {
        for fault in [crash, flush] {
            scope.spawn(move || is_put_back_by_a_waiter(fault, &["acquire", "-kjob", "--ttl=10m"], &["release"]));
            let kept = ["run", "-kjob", "--hold-at-least=10m", "true"];
            scope.spawn(move || is_put_back_by_a_waiter(fault, &kept, &["force-release", "--yes", "job"]));
        }
    });
}
