//! How many requests rlock sends. A busy machine only lowers the counts; `benches/load.rs` measures the rates.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kit::{Fate, Proxy, Redis, Server, allowed, until};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;
use rlock::timing;

use super::rlock;

type Fixture = kit::Fixture<Redis>;

kit::long_forms!(a_long_wait_is_quiet_but_passes_dead_waiters_in_time);

/// How many clients have been in one BLPOP for longer than the window.
fn resting(server: &Server) -> usize {
    let clients: String = server.query(&["CLIENT", "LIST"]);
    let is_resting =
        |client: &&str| ["4", "5", "6"].iter().any(|idle| client.contains(&format!(" idle={idle} flags=b ")));
    clients.lines().filter(is_resting).count()
}

#[test]
#[ignore = "slow: waits for 40 s"]
fn a_long_wait_is_quiet_but_passes_dead_waiters_in_time() {
    let fixture = Fixture::single();
    let server = fixture.server();
    let holder = fixture.holder_until_go(&["--ttl=1h"]);
    let began = BootInstant::now();
    let dead = [1, 2].map(|position| fixture.waiter("job", position, &["-q", "true"]));
    let live = fixture.waiter("job", 3, &["-q", "-c", "echo > ran"]);
    until("all rest for long", || resting(server) == 3);
    // Three waiters, at 80 a minute.
    let requests = server.calls("evalsha") + server.calls("blpop");
    assert!(requests <= 4 * BootInstant::now().since(began).as_secs(), "{requests}");

    let pops = server.calls("blpop");
    until("all begin a new rest", || server.calls("blpop") >= pops + 3);
    for waiter in &dead {
        waiter.signal(Signal::SIGKILL);
    }
    fixture.go();
    holder.done().code(0);
    let released = BootInstant::now();
    fixture.written("ran");
    assert!(BootInstant::now().since(released) < allowed(timing::WINDOW * 2 + Duration::from_millis(200)));
    live.done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_waiter_behind_a_library_reads_one_key_for_each_poll() {
    let fixture = Fixture::on(Server::with(&["rename-command CLIENT ''"]));
    fixture.redis::<()>(&["SET", "job", "theirs", "PX", "3600000"]);
    let polls = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&polls);
    let proxy = Proxy::on_requests(fixture.server().port(), move |_, request| {
        seen.fetch_add(usize::from(request == b"*2\r\n$4\r\nPTTL\r\n$3\r\njob\r\n"), Ordering::Relaxed);
        Fate::Pass
    });
    let waiter = fixture.run("job", &["-q", "--url", &proxy.url(), "true"]).start();
    until("it polls with one command", || polls.load(Ordering::Relaxed) > 5);
    fixture.redis::<()>(&["DEL", "job"]);
    waiter.done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_literal_key_needs_no_scan_and_a_pattern_one_pass() {
    let fixture = Fixture::single();
    rlock(&fixture, "run -k job:a true").done().is(0, "");
    rlock(&fixture, "acquire --ttl=30s -k job:b").done().code(0);
    fixture.redis::<()>(&["EVAL", "for n = 1, 30000 do redis.call('SET', n, '') end", "0"]);
    let scans = |line: &str, part: &str| {
        let before = fixture.server().calls("scan");
        assert!(rlock(&fixture, line).done().code(0).stdout.contains(part), "{line}");
        fixture.server().calls("scan") - before
    };
    for (line, part) in [("metrics job:a", "job:a"), ("stats job:a", "job:a"), ("list job:b", "job:b")] {
        assert_eq!(scans(line, part), 0, "{line}");
    }
    assert!(!rlock(&fixture, "metrics job:c").done().code(0).stdout.contains("job:"));
    assert!(scans("list", "job:b") <= 12);
    assert!(scans("metrics", "job:a") <= 12);
}

#[test]
#[ignore = "needs Redis"]
fn many_keys_are_renewed_and_released_together() {
    let fixture = Fixture::single();
    // Requests that wait for each other's replies cannot arrive in one chunk.
    let chunks = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&chunks);
    let proxy = Proxy::on_requests(fixture.server().port(), move |_, _| {
        seen.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(5));
        Fate::Pass
    });
    fixture.fifo("go");
    let mut run = fixture.rlock(["run", "--url", &proxy.url(), "--ttl=9s", "-c", "echo > up; read x < go"]);
    run.0.args((0..64).map(|key| format!("-k{key}")));
    let holder = run.start();
    fixture.written("up");
    chunks.store(0, Ordering::Relaxed);
    let scripts = fixture.server().calls("evalsha");
    // Long enough for a renewal, and without requests of its own.
    std::thread::sleep(Duration::from_secs(4));
    fixture.go();
    holder.done().is(0, "");
    let chunks = u64::try_from(chunks.load(Ordering::Relaxed)).unwrap();
    let scripts = fixture.server().calls("evalsha") - scripts;
    assert!(scripts >= 128 && chunks < scripts / 3, "{scripts} scripts in {chunks} chunks");
    assert_eq!(fixture.keys(), [""; 0]);
}
