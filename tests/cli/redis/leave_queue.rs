//! Leaving the queue takes at most a second, whatever ends the wait and whatever the store does.

use std::fs::File;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kit::{Calls as _, Fate, PATIENCE, Proxy, Running, until};
use nix::sys::signal::Signal;
use rlock::claim::{AcquireRequest, ClaimId};
use rlock::clock::BootInstant;
use rlock::timing;

use super::Fixture;
use super::open_connections::{DENIALS, listening};

/// A queue position far enough back for the longest polling interval.
const FAR: u128 = 41;

/// Load slows some tries but a bug slows all, so the fastest try counts. The bound separates 1 s from the 1.6 s that a
/// waiter far back once took on its only connection.
fn is_once_below(most: Duration, mut leave: impl FnMut() -> Duration) {
    let mut took = Vec::new();
    while took.last().is_none_or(|last| *last >= most) {
        assert!(took.len() < 8, "leaving took {took:?}");
        took.push(leave());
    }
}

const MOST: Duration = Duration::from_millis(1300);

fn others() -> impl Iterator<Item = ClaimId> {
    (1..FAR).map(ClaimId::from_bits)
}

/// Whether a real rlock is queued besides the dummy waiters.
fn is_queued(stage: &Fixture) -> bool {
    stage.look("job").queue.iter().any(|one| others().all(|other| other != one.id))
}

/// Queues the dummy waiters.
fn queue_up(stage: &Fixture) {
    let (mut store, _) = kit::open(&stage.url());
    for id in others() {
        store
            .ask(&kit::key("job"), &AcquireRequest { id, ..kit::ask(0, true) }, BootInstant::now() + PATIENCE)
            .unwrap();
    }
}

fn waiter(stage: &Fixture) -> Running {
    let waiter = stage.run("job", &["-q", "--", "touch", "ran"]).start();
    until("it waits", || is_queued(stage));
    listening(stage, 2);
    waiter
}

/// Terminates the waiter and returns how long it took to exit.
fn leaves(waiter: Running) -> Duration {
    let told = BootInstant::now();
    waiter.signal(Signal::SIGTERM);
    waiter.done().died(Signal::SIGTERM);
    BootInstant::now().since(told)
}

fn holder(stage: &Fixture) -> Running {
    let holder = stage.holder("job", &["--ttl", "1h", "--", "sleep", "1000"]);
    listening(stage, 1);
    holder
}

#[test]
fn a_waiter_far_back_leaves_in_time_with_only_one_connection() {
    for (deny, allow) in DENIALS {
        let stage = Fixture::new();
        kit::needs!(stage.can().ordered);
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

/// Checked with MONITOR: each BLPOP times out early enough for a drop to follow on the same connection.
#[test]
fn no_blocking_read_outlasts_the_time_allowed_for_leaving() {
    let stage = Fixture::new();
    kit::needs!(stage.can().ordered);
    let _holder = holder(&stage);
    queue_up(&stage);
    let port = stage.server().port().to_string();
    let file = File::create(stage.path("heard")).unwrap();
    let mut monitor =
        Command::new("redis-cli").args(["-p", &port, "monitor"]).stdout(file).stdin(Stdio::null()).spawn().unwrap();
    until("the monitor is running", || (stage.lines("heard").first()? == "OK").then_some(()));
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
    let stage = Fixture::new();
    kit::needs!(stage.can().ordered);
    let _holder = holder(&stage);
    is_once_below(MOST, || {
        let waiter = waiter(&stage);
        stage.freeze();
        let took = leaves(waiter);
        stage.thaw();
        until("it has left", || !is_queued(&stage));
        took
    });
}

/// The store goes silent behind a proxy after replying to the waiter's BLPOP, so the connection looks healthy.
#[test]
fn a_wait_behind_a_silent_proxy_times_out_on_time() {
    let stage = Fixture::single();
    let _holder = holder(&stage);
    let wait = Duration::from_millis(500);
    is_once_below(wait + MOST, || {
        let is_silent = AtomicBool::new(false);
        let proxy = Proxy::on_replies(stage.server().port(), move |reply| {
            if is_silent.fetch_or(reply.starts_with(b"*-1\r\n"), Ordering::SeqCst) { Fate::Drop } else { Fate::Pass }
        });
        let began = BootInstant::now();
        let done = stage.run("job", &["-q", "-w", "500ms", "--", "touch", "ran"]).env("RLOCK_URL", proxy.url()).done();
        done.says(69, &["not run"]);
        BootInstant::now().since(began)
    });
    assert!(!stage.path("ran").exists());
}
