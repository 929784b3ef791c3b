//! Who is woken, and what waiters leave behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kit::{ConsulPrefix, Fate, Proxy, Running, TestStore as _, consul_url, open, send, until};
use nix::sys::signal::Signal;

use super::{Fixture, assert_nothing_is_left, destroy};
use crate::store::support::StoreExt as _;

fn tickets(place: &ConsulPrefix) -> usize {
    place.agent.call("GET", &format!("kv/{}/job.rlock-waiter-?keys", place.prefix), "").as_array().map_or(0, Vec::len)
}

/// Starts waiters one behind the other.
fn enqueue_waiters(fixture: &Fixture, url: &str, count: usize) -> Vec<Running> {
    let start = |place| {
        let waiter = fixture.run("job", &["-q", "--url", url, "true"]).start();
        until("it has a ticket", || tickets(&fixture.store) == place);
        waiter
    };
    (1..=count).map(start).collect()
}

#[test]
#[ignore = "needs Consul"]
fn check_compares_the_number_of_tickets_with_max_queue() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&[]);
    let _waiters = enqueue_waiters(&fixture, &fixture.url(), 2);
    fixture.rlock(["check", "job", "--max-queue=2"]).done().code(0);
    assert!(fixture.rlock(["check", "job", "--max-queue=1"]).done().code(1).stdout.contains("2 waiting, more than 1"));
}

/// The transactions for each hand-over among `count` waiters, of which a grant and a release are the least.
#[expect(clippy::print_stdout, reason = "the figures are of interest")]
fn transactions_per_hand_over(count: usize) -> usize {
    let fixture = Fixture::new();
    let sent = Arc::new([0; 2].map(AtomicUsize::new));
    let counts = Arc::clone(&sent);
    let proxy = Proxy::on_requests(fixture.store.agent.port, move |_, chunk| {
        counts[usize::from(chunk.starts_with(b"PUT /v1/txn"))].fetch_add(1, Ordering::Relaxed);
        Fate::Pass
    });
    let holder = fixture.holder_until_go(&[]);
    let waiters = enqueue_waiters(&fixture, &consul_url(&[proxy.port()], &fixture.store.prefix), count);
    let take = || sent.each_ref().map(|count| count.swap(0, Ordering::Relaxed));
    take();
    fixture.go();
    waiters.into_iter().chain([holder]).for_each(|run| run.done().is(0, ""));
    assert_eq!(fixture.store.stored(), serde_json::Value::Null);
    let [others, transactions] = take();
    println!("{count} waiters: {transactions} transactions, {others} other requests");
    transactions / count
}

#[test]
#[ignore = "needs Consul"]
fn a_release_does_not_make_every_waiter_race() {
    kit::when_quiet("a queue drains on few transactions", || {
        let cost = transactions_per_hand_over(20);
        // Waiters that a stall delays stop waiting for their turn, but a race of all would cost far more.
        assert!(cost < 6, "{cost} transactions a hand-over");
        cost <= 3
    });
}

#[test]
#[ignore = "long: 200 waiters on Consul"]
fn long_a_release_does_not_make_two_hundred_waiters_race() {
    assert!(transactions_per_hand_over(200) < 10);
}

#[test]
#[ignore = "needs Consul"]
fn a_waiter_that_loses_every_race_waits_instead_of_timing_out() {
    let place = ConsulPrefix::start();
    let agent = Arc::clone(&place.agent);
    let count = AtomicUsize::new(0);
    let free_lock = format!("kv/{}/job/.lock?flags=3304740253564472344", place.prefix);
    let proxy = Proxy::on_requests(agent.port, move |_, chunk| {
        if chunk.starts_with(b"PUT /v1/txn") {
            agent.call("PUT", &free_lock, &count.fetch_add(1, Ordering::Relaxed).to_string());
        }
        Fate::Pass
    });
    let mut store = open(&consul_url(&[proxy.port()], &place.prefix)).0;
    store.enqueue("job", 1);
    store.wakes("job", 1);
}

#[test]
#[ignore = "needs Consul"]
fn waiters_that_are_frozen_dead_or_gone_hold_up_nobody_and_leave_nothing() {
    let fixture = Fixture::new();
    let mut holder = open(&fixture.url()).0;
    holder.acquire("job", 1);
    let [frozen, dead, last, leaving] = enqueue_waiters(&fixture, &fixture.url(), 4).try_into().ok().unwrap();
    for (run, signal) in [(&frozen, Signal::SIGSTOP), (&dead, Signal::SIGKILL), (&leaving, Signal::SIGTERM)] {
        send(&run.pid().to_string(), signal);
    }
    for (session, _) in fixture.store.sessions("job").iter().filter(|(_, pid)| *pid == dead.pid().to_string()) {
        destroy(&fixture.store, session);
    }
    until("two tickets are removed", || tickets(&fixture.store) == 2);
    holder.release("job", 1);
    last.done().is(0, "");
    assert_eq!(fixture.store.sessions("job").len(), 1, "the frozen waiter's session has not ended yet");
    send(&frozen.pid().to_string(), Signal::SIGCONT);
    frozen.done().is(0, "");
    assert_nothing_is_left(&fixture.store);
}

#[test]
#[ignore = "needs Consul"]
fn a_short_wait_behind_a_dead_waiter_gets_the_free_key_and_removes_that_ticket() {
    // A stall can use up so short a wait.
    kit::mostly("a short wait gets the key", || {
        let fixture = Fixture::new();
        let mut holder = open(&fixture.url()).0;
        holder.acquire("job", 1);
        let dead = enqueue_waiters(&fixture, &fixture.url(), 1);
        send(&dead[0].pid().to_string(), Signal::SIGKILL);
        let mut waiter = fixture.run("job", &["-q", "--wait=2s", "true"]).start();
        until("it has a ticket", || tickets(&fixture.store) == 2 || waiter.is_over());
        holder.release("job", 1);
        let has_run = waiter.done().status.success();
        assert!(!has_run || tickets(&fixture.store) == 0);
        has_run
    });
}

#[test]
#[ignore = "needs Consul"]
fn waiters_are_counted_and_a_later_run_removes_the_ticket_of_a_killed_one() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    let waiters = enqueue_waiters(&fixture, &fixture.url(), 2);
    let output = |line: &str| fixture.rlock(line.split(' ')).done().code(0).stdout;
    assert!(output("metrics").contains("rlock_waiters{key=\"job\"} 2\n"));
    assert!(output("check job --max-held=1h").contains("2 waiting") && output("list").ends_with(" 2\n"));
    drop(waiters);
    fixture.go();
    holder.done().is(0, "");
    for (session, _) in fixture.store.sessions("job") {
        destroy(&fixture.store, &session);
    }
    fixture.run("job", &["true"]).done().is(0, "");
    assert_nothing_is_left(&fixture.store);
}

kit::long_forms![a_release_does_not_make_every_waiter_race];
