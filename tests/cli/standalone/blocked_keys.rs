//! After a Redis server has lost data, whatever blocks a key shows in `inspect`, and can be cleared.

use kit::{Quorum, Running, Server, until};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::recovery::{promoted, suspend};

type Fixture = kit::Fixture<kit::Redis>;

const HOUR_MS: i64 = 3_600_000;

fn inspect<P: kit::TestStore>(fixture: &kit::Fixture<P>, options: &[&str]) -> Value {
    fixture.rlock([&["inspect", "--json", "job"], options].concat()).done().json().remove(0)
}

/// A waiter that has seen the holders, and sends nothing more until it gets SIGCONT.
fn witness(fixture: &Fixture, kind: &str) -> Running {
    let waiter = fixture.run("job", &[kind, "--store-timeout=3m", "echo", "ran"]).start();
    waiter.await_message();
    suspend(&waiter);
    waiter
}

#[track_caller]
fn is_served(waiter: Running) {
    waiter.signal(Signal::SIGCONT);
    assert_eq!(waiter.done().code(0).stdout, "ran\n");
}

fn acquire(fixture: &Fixture, kind: &str) -> String {
    fixture.rlock(["acquire", "-kjob", kind, "--ttl=3d"]).done().code(0).stdout.trim().into()
}

fn force_release_now(fixture: &Fixture) {
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_freeze_is_put_back_after_a_long_outage() {
    let mut fixture = Fixture::on(Server::with_own_clock(&[]));
    let claim = acquire(&fixture, "-x");
    let waiter = witness(&fixture, "-x");
    fixture.server().step_clock(62_000);
    fixture.restart();
    waiter.signal(Signal::SIGCONT);
    fixture.waiting("job", 1);
    assert_eq!(inspect(&fixture, &[])["holders"][0]["claim"], claim[..32]);
    force_release_now(&fixture);
    is_served(waiter);
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_that_ends_during_a_restart_blocks_nobody_else() {
    for (ending, signal) in [(0, Signal::SIGTERM), (9, Signal::SIGTERM), (0, Signal::SIGKILL), (9, Signal::SIGKILL)] {
        let mut fixture = Fixture::single();
        let start = |at| {
            let line = format!("echo > in{at}; exec sleep 600");
            let holder = fixture.holder("job", &["--permits=10", "--ttl=10m", "-c", &line]);
            fixture.written(&format!("in{at}"));
            holder
        };
        let mut holders: Vec<_> = (0..10).map(start).collect();
        let waiter = witness(&fixture, "--permits=10");
        holders.iter().for_each(suspend);
        fixture.restart();
        let end = |holder: Running, signal| {
            holder.signal(signal);
            holder.signal(Signal::SIGCONT);
            holder.ended();
        };
        end(holders.remove(ending), signal);
        waiter.signal(Signal::SIGCONT);
        until("the waiter has put them back", || fixture.inspect("job").holders.len() >= 7);
        for holder in holders {
            end(holder, Signal::SIGTERM);
        }
        is_served(waiter);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_waiter_does_not_put_back_a_claim_that_was_ended_while_it_was_lost() {
    for (line, is_other_host) in [
        ("release CLAIM", true),
        ("release CLAIM", false),
        ("force-release --yes --claim CLAIM", true),
        ("force-release --yes --now job", true),
    ] {
        let fixture = Fixture::single();
        let claim = acquire(&fixture, "-x");
        if is_other_host {
            rlock::lock::claim_file::ClaimFile::find(fixture.held("job").id).unwrap().remove();
        }
        let waiter = witness(&fixture, "-x");
        fixture.redis::<()>(&["FLUSHALL"]);
        fixture.rlock(line.replace("CLAIM", &claim).split(' ')).done().code(0);
        is_served(waiter);
    }
}

#[test]
#[ignore = "needs Redis"]
fn an_unconfirmed_force_release_ends_no_lost_claim() {
    let fixture = Fixture::single();
    let claim = acquire(&fixture, "-x");
    let waiter = witness(&fixture, "-x");
    fixture.redis::<()>(&["FLUSHALL"]);
    fixture.rlock(["force-release", "--now", "job"]).done().assert_message(0, &["was not held"]);
    waiter.signal(Signal::SIGCONT);
    assert_eq!(fixture.held("job").id.to_string(), claim[..32]);
}

#[test]
#[ignore = "needs Redis"]
fn the_wait_for_a_holder_that_cannot_be_put_back_is_shown_and_cleared() {
    let fixture = Fixture::on(Server::with_own_clock(&[]));
    let holder = fixture.holder_until_go(&["--ttl=1h"]);
    let id = fixture.held("job").id;
    let waiter = witness(&fixture, "-x");
    suspend(&holder);
    // The lease that the waiter saw is over, but may have been renewed.
    fixture.server().step_clock(2 * HOUR_MS);
    fixture.redis::<()>(&["FLUSHALL"]);
    waiter.signal(Signal::SIGCONT);
    fixture.waiting("job", 1);
    let why = "holders that the server has lost";
    let shown = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
    for part in [why, " left", &id.to_string(), "clear   rlock force-release --now"] {
        assert!(shown.contains(part), "{part} in {shown}");
    }
    assert!(fixture.rlock(["list"]).done().stdout.contains(why));
    assert!(fixture.run("job", &["-n", "true"]).done().code(75).stderr.contains(why));
    fixture.rlock(["force-release", "--yes", "job"]).done().assert_message(1, &[why, "--now"]);
    force_release_now(&fixture);
    is_served(waiter);
}

#[test]
#[ignore = "needs Redis"]
fn every_remnant_of_a_shared_lock_is_shown_and_cleared() {
    let holders = "job:rlock1:holders:{job}";
    // The last is what a waiter of 0.2.0 leaves.
    for damage in [
        &["DEL", holders][..],
        &["HSET", holders, "a", "b"],
        &["ZADD", "job:rlock1:awaited:{job}", "9000000000000", "count:10"],
    ] {
        let fixture = Fixture::single();
        acquire(&fixture, "-s");
        fixture.redis::<()>(damage);
        fixture.run("job", &["-s", "-n", "true"]).done().code(75);
        let block = &inspect(&fixture, &[])["blocks"][0];
        assert!(block["command"].as_str().is_some_and(|it| it.contains("force-release --now")), "{block}");
        force_release_now(&fixture);
        fixture.run("job", &["-n", "true"]).done().is(0, "");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_grace_of_a_start_and_of_a_promotion_is_shown_while_it_lasts() {
    let fixture = promoted();
    let grace = "--recovery-grace=10m";
    let block = |fixture: &Fixture| inspect(fixture, &[grace])["blocks"][0].clone();
    let run = |key| fixture.run(key, &["-q", "--ttl=1h", grace, "--store-timeout=1s", "true"]).done();
    fixture.server().step_clock(HOUR_MS);
    let pending = block(&fixture);
    assert!(pending["kind"] == "grace" && pending["until_at"].is_null(), "{pending}");
    until("it has begun", || !run("job").status.success() && block(&fixture)["until_at"].is_string());
    fixture.server().step_clock(2 * HOUR_MS);
    until("it has passed", || run("job").status.success());
    // As for a key that has not been used yet.
    fixture.redis::<()>(&["FLUSHALL"]);
    assert_eq!(block(&fixture), Value::Null);

    let started = block(&Fixture::single());
    assert!(started["kind"] == "grace" && started["left_ms"].as_u64() > Some(500_000), "{started}");
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_that_sits_out_says_until_when() {
    let fixture = kit::Fixture::<Quorum<3>>::new();
    let block = &inspect(&fixture, &["--url", &fixture.store.bare_url()])["blocks"][0];
    assert!(block["kind"] == "sit_out" && block["left_ms"].as_u64() > Some(200_000), "{block}");
    assert_eq!(inspect(&fixture, &[])["blocks"][0], Value::Null);
}
