//! The last word of a wait takes at most a second, whatever ends the wait and whatever the store does.

use std::fs::File;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use kit::{PATIENCE, Running, until};
use nix::sys::signal::Signal;
use rlock::claim::{Ask, ClaimId, Limit, Op};
use rlock::clock::Boot;
use rlock::key::Key;
use rlock::net::cancel::Cancel;
use rlock::store::Options;
use rlock::stores::{self, Url};
use rlock::timing;

use super::Stage;
use super::open::{DENIALS, Fate, clients, way};

/// Who is so far back rests as long as anybody does.
const FAR: u128 = 41;

/// A load only adds to what a last word takes, and what is wrong adds to each: one of some is as fast as they can be.
/// Told apart are 1 s and 1.6 s, which it took on the only connection of a waiter far back.
fn is_once_below(most: Duration, mut leave: impl FnMut() -> Duration) {
    let mut took = Vec::new();
    while took.last().is_none_or(|last| *last >= most) {
        assert!(took.len() < 8, "the last word took {took:?}");
        took.push(leave());
    }
}

const MOST: Duration = Duration::from_millis(1300);

fn others() -> impl Iterator<Item = ClaimId> {
    (1..FAR).map(ClaimId::from_bits)
}

/// Whether an rlock waits, beside the waiters that stand for many.
fn is_queued(stage: &Stage) -> bool {
    stage.look("job").queue.iter().any(|one| others().all(|other| other != one.id))
}

/// Waiters before whoever comes next.
fn queue_up(stage: &Stage) {
    let mut store = stores::open(&Url::parse(&stage.url()).unwrap(), &Options::default(), &Cancel::new().unwrap());
    for id in others() {
        let record = String::new();
        let ask = Ask { id, limit: Limit::EXCLUSIVE, ttl_ms: 30_000, process: true, wait: true, record };
        store.obey(&Key::parse("job").unwrap(), &Op::Ask(ask), Boot::now() + PATIENCE).unwrap();
    }
}

/// Waits until so many listen for a call.
fn listening(stage: &Stage, count: usize) {
    until("they listen", || {
        (clients(stage).iter().filter(|client| client.contains(" flags=b ")).count() == count).then_some(())
    });
}

fn waiter(stage: &Stage) -> Running {
    let waiter = stage.run("job", &["-q", "--", "touch", "ran"]).start();
    until("it waits", || is_queued(stage).then_some(()));
    listening(stage, 2);
    waiter
}

/// Ends it by a signal, and how long that took.
fn leaves(waiter: Running) -> Duration {
    let told = Boot::now();
    waiter.signal(Signal::SIGTERM);
    waiter.done().died(Signal::SIGTERM);
    Boot::now().since(told)
}

fn holder(stage: &Stage) -> Running {
    let holder = stage.run("job", &["--ttl", "1h", "--", "sleep", "1000"]).start();
    stage.held("job");
    listening(stage, 1);
    holder
}

#[test]
fn a_waiter_far_back_leaves_in_time_where_it_has_but_one_connection() {
    for (deny, allow) in DENIALS {
        let stage = Stage::new();
        let _holder = holder(&stage);
        is_once_below(MOST, || {
            queue_up(&stage);
            let waiter = waiter(&stage);
            deny(&stage);
            let took = leaves(waiter);
            allow(&stage);
            assert!(!is_queued(&stage), "{:?}", stage.look("job"));
            took
        });
        assert!(!stage.path("ran").exists());
    }
}

/// What is heard of the server, and counted: each wait for a call ends before a last word has waited for it too long.
#[test]
fn no_wait_for_a_call_is_longer_than_a_last_word() {
    let stage = Stage::new();
    let _holder = holder(&stage);
    queue_up(&stage);
    let port = stage.server().port().to_string();
    let file = File::create(stage.path("heard")).unwrap();
    let mut monitor =
        Command::new("redis-cli").args(["-p", &port, "monitor"]).stdout(file).stdin(Stdio::null()).spawn().unwrap();
    until("it is heard", || (stage.lines("heard").first()? == "OK").then_some(()));
    let waiter = waiter(&stage);
    let blocks: Vec<f64> = until("it has listened often", || {
        let lines = stage.lines("heard");
        let blocks = lines.iter().filter(|line| line.contains("\"BLPOP\"") && line.ends_with('"'));
        let blocks: Vec<f64> = blocks.map(|line| line.rsplit('"').nth(1).unwrap().parse().unwrap()).collect();
        (blocks.len() >= 5).then_some(blocks)
    });
    monitor.kill().unwrap();
    monitor.wait().unwrap();
    drop(waiter);
    let tick = 0.1;
    assert!(blocks.iter().all(|block| block + tick < timing::LAST_WORD.as_secs_f64()), "{blocks:?}");
}

#[test]
fn a_waiter_leaves_a_frozen_store_in_time() {
    let stage = Stage::new();
    let _holder = holder(&stage);
    is_once_below(MOST, || {
        let waiter = waiter(&stage);
        stage.server().freeze();
        let took = leaves(waiter);
        stage.server().thaw();
        until("it has left", || (!is_queued(&stage)).then_some(()));
        took
    });
}

/// The store falls silent behind a proxy after the last answer to the waiter's wait: its connection is good.
#[test]
fn a_wait_that_runs_out_before_a_silent_proxy_ends_in_time() {
    let stage = Stage::new();
    let _holder = holder(&stage);
    let wait = Duration::from_millis(500);
    is_once_below(wait + MOST, || {
        let is_silent = Mutex::new(false);
        let url = way(&stage, move |answer| {
            let mut is_silent = is_silent.lock().unwrap();
            let fate = if *is_silent { Fate::Swallowed } else { Fate::Passed };
            *is_silent |= answer.starts_with(b"*-1\r\n");
            fate
        });
        let began = Boot::now();
        let done = stage.run("job", &["-q", "-w", "500ms", "--", "touch", "ran"]).env("RLOCK_URL", url).done();
        done.says(69, &["not run"]);
        Boot::now().since(began)
    });
    assert!(!stage.path("ran").exists());
}
