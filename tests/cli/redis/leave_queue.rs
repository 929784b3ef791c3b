//! Leaving the queue takes at most a second after a timeout and two after a signal, whatever the store does.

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

fn is_once_below(most: Duration, mut leave: impl FnMut() -> Duration) {
    kit::when_quiet("it leaves in time", || {
        let took = leave();
        assert!(kit::is_timed() || took < kit::allowed(most), "leaving took {took:?}");
        took < most
    });
}

const MOST: Duration = Duration::from_millis(1300);
const MOST_AFTER_SIGNAL: Duration = Duration::from_millis(2300);

fn others() -> impl Iterator<Item = ClaimId> {
    (1..FAR).map(ClaimId::from_bits)
}

/// Whether a real rlock is queued besides the dummy waiters.
fn is_queued(fixture: &Fixture) -> bool {
    fixture.inspect("job").queue.iter().any(|one| others().all(|other| other != one.id))
}

/// Queues the dummy waiters.
fn queue_up(fixture: &Fixture) {
    let (mut store, _) = kit::open(&fixture.url());
    for id in others() {
        store
            .send_acquire(
                &kit::key("job"),
                &AcquireRequest { id, ..kit::acquire_request(0, true) },
                BootInstant::now() + PATIENCE,
            )
            .unwrap();
    }
}

fn waiter(fixture: &Fixture) -> Running {
    let waiter = fixture.run("job", &["-q", "--", "touch", "ran"]).start();
    until("it waits", || is_queued(fixture));
    listening(fixture, 2);
    waiter
}

/// Terminates the waiter and returns how long it took to exit.
fn leaves(waiter: Running) -> Duration {
    let told = BootInstant::now();
    waiter.signal(Signal::SIGTERM);
    waiter.done().died(Signal::SIGTERM);
    BootInstant::now().since(told)
}

fn holder(fixture: &Fixture) -> Running {
    let holder = fixture.holder("job", &["--ttl", "1h", "--", "sleep", "1000"]);
    listening(fixture, 1);
    holder
}

#[test]
#[ignore = "needs Redis"]
fn a_waiter_far_back_leaves_in_time_with_only_one_connection() {
    for (deny, allow) in DENIALS {
        let fixture = Fixture::new();
        kit::needs!(fixture.features().ordered);
        let _holder = holder(&fixture);
        is_once_below(MOST_AFTER_SIGNAL, || {
            queue_up(&fixture);
            let waiter = waiter(&fixture);
            deny(&fixture);
            let took = leaves(waiter);
            allow(&fixture);
            assert!(!is_queued(&fixture), "{:?}", fixture.inspect("job"));
            took
        });
        assert!(!fixture.path("ran").exists());
    }
}

/// Checked with MONITOR: each BLPOP times out early enough for a release to follow on the same connection.
#[test]
#[ignore = "needs Redis"]
fn no_blocking_read_outlasts_the_time_allowed_for_leaving() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let _holder = holder(&fixture);
    queue_up(&fixture);
    let port = fixture.server().port().to_string();
    let file = File::create(fixture.path("heard")).unwrap();
    let mut monitor =
        Command::new("redis-cli").args(["-p", &port, "monitor"]).stdout(file).stdin(Stdio::null()).spawn().unwrap();
    until("the monitor is running", || (fixture.lines("heard").first()? == "OK").then_some(()));
    let waiter = waiter(&fixture);
    let blocks: Vec<f64> = until("it has listened often", || {
        let lines = fixture.lines("heard");
        let blocks = lines.iter().filter(|line| line.contains("\"BLPOP\"") && line.ends_with('"'));
        let blocks: Vec<f64> = blocks.map(|line| line.rsplit('"').nth(1).unwrap().parse().unwrap()).collect();
        (blocks.len() >= 5).then_some(blocks)
    });
    monitor.kill().unwrap();
    monitor.wait().unwrap();
    drop(waiter);
    let tick = 0.1;
    assert!(blocks.iter().all(|block| block + tick < timing::SIGNALLED_RELEASE_TIMEOUT.as_secs_f64()), "{blocks:?}");
}

#[test]
#[ignore = "needs Redis"]
fn a_waiter_leaves_a_frozen_store_in_time() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let _holder = holder(&fixture);
    is_once_below(MOST_AFTER_SIGNAL, || {
        let waiter = waiter(&fixture);
        fixture.freeze();
        let took = leaves(waiter);
        fixture.thaw();
        until("it has left", || !is_queued(&fixture));
        took
    });
}

/// The store goes silent behind a proxy after replying to the waiter's BLPOP, so the connection looks healthy.
#[test]
#[ignore = "needs Redis"]
fn a_wait_behind_a_silent_proxy_times_out_on_time() {
    let fixture = Fixture::single();
    let _holder = holder(&fixture);
    let wait = Duration::from_millis(500);
    is_once_below(wait + MOST, || {
        let is_silent = AtomicBool::new(false);
        let proxy = Proxy::on_replies(fixture.server().port(), move |reply| {
            if is_silent.fetch_or(reply.starts_with(b"*-1\r\n"), Ordering::SeqCst) { Fate::Drop } else { Fate::Pass }
        });
        let began = BootInstant::now();
        let done =
            fixture.run("job", &["-q", "-w", "500ms", "--", "touch", "ran"]).env("RLOCK_URL", proxy.url()).done();
        done.assert_message(69, &["not run"]);
        BootInstant::now().since(began)
    });
    assert!(!fixture.path("ran").exists());
}

kit::long_forms![
    a_waiter_far_back_leaves_in_time_with_only_one_connection,
    a_waiter_leaves_a_frozen_store_in_time,
    a_wait_behind_a_silent_proxy_times_out_on_time,
];
