//! The default grace of a server that shows that it has a past.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use kit::{Fate, Proxy, Server, until};
use serde_json::Value;

use super::round::Round;
use crate::faults::Fixture;

/// A server that has just restarted from a snapshot, or without one if it has no `key`.
fn restarted(key: Option<&str>) -> Fixture {
    let mut fixture = Fixture::on(Server::with_own_clock(&[]));
    if let Some(key) = key {
        fixture.redis::<()>(&["SET", key, "value"]);
    }
    fixture.redis::<()>(&["SAVE"]);
    fixture.restart();
    fixture
}

/// The seconds that are left of the grace, as `inspect` shows them.
fn grace_left(fixture: &Fixture, options: &[&str]) -> f64 {
    let shown = fixture.rlock([&["inspect", "--json", "job"], options].concat()).with_default_grace().done().json();
    let blocks = shown[0]["blocks"].as_array().cloned().unwrap_or_default();
    let grace = blocks.iter().find(|block| block["kind"] == "grace");
    grace.map(|grace| &grace["left_ms"]).and_then(Value::as_f64).unwrap_or_default() / 1000.0
}

/// Asserts that a run with these `options` still waits when the server is `waits` seconds old, and runs at `runs`.
fn waits_and_runs(fixture: &Fixture, options: &[&str], waits: i64, runs: i64) {
    let options = [&["-n", "--store-timeout=1s"], options, &["echo", "ran"]].concat();
    let mut run = fixture.run("job", &options).with_default_grace().start();
    run.await_message();
    fixture.server().step_clock(waits * 1000);
    thread::sleep(Duration::from_secs(4));
    assert!(!run.is_over(), "{:?}", run.done());
    fixture.server().step_clock(runs * 1000);
    let done = run.done().code(0);
    assert!(done.stdout == "ran\n" && !done.stderr.contains("--store-timeout"), "{done:?}");
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_that_is_cut_off_for_five_seconds_keeps_its_lock() {
    let mut fixture = Fixture::single();
    // The snapshot knows the key, but not its holder.
    fixture.run("job", &["true"]).with_default_grace().done().code(0);
    fixture.redis::<()>(&["SAVE"]);
    let is_cut_off = Arc::new(AtomicBool::new(false));
    let fate = Arc::clone(&is_cut_off);
    let proxy =
        Proxy::on_requests(
            fixture.server().port(),
            move |_, _| {
                if fate.load(Ordering::SeqCst) { Fate::Close } else { Fate::Pass }
            },
        );
    let mut round = Round::new(&fixture);
    round.hold("job", &["--url", &proxy.url()], "-x", "job");
    round.await_holders();

    is_cut_off.store(true, Ordering::SeqCst);
    thread::sleep(Duration::from_secs(if Server::is_redis_6() { 3 } else { 0 }));
    fixture.restart();
    round.contend("job", &[], "-x", "job");
    thread::sleep(Duration::from_secs(5));
    is_cut_off.store(false, Ordering::SeqCst);
    until("the holder is back", || fixture.is_held("job") || fixture.path("overlaps").exists());
    assert_eq!((fixture.lines("started").len(), fixture.lines("overlaps").len()), (1, 0));
}

#[test]
#[ignore = "needs Redis"]
fn the_grace_after_loading_is_the_runs_ttl_within_its_bounds() {
    kit::needs!(!Server::is_redis_6());
    thread::scope(|scope| {
        for (ttl, waits, runs) in [("--ttl=5s", 10, 31), ("--ttl=2m", 90, 121), ("--ttl=1h", 270, 301)] {
            scope.spawn(move || waits_and_runs(&restarted(Some("cache")), &[ttl], waits, runs));
        }
    });
}

#[test]
#[ignore = "needs Redis"]
fn an_append_only_file_shows_its_past_by_the_keys_log() {
    let mut fixture = Fixture::on(Server::with_own_clock(&["appendonly yes", "appendfsync always"]));
    fixture.server().step_clock(-10_000);
    fixture.run("job", &["true"]).done().code(0);
    fixture.server().step_clock(0);
    fixture.restart();
    assert!(grace_left(&fixture, &[]) > 10.0);
    waits_and_runs(&fixture, &[], 10, 31);
}

#[test]
#[ignore = "needs root, iproute2 and Redis"]
fn a_remote_run_waits_for_a_holder_that_an_empty_server_has_forgotten() {
    // The address exists only in this thread's own network.
    const REMOTE: &str = "192.0.2.1";
    let in_own_network = || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let set_up = format!("ip link set lo up && ip address add {REMOTE} dev lo");
        assert!(std::process::Command::new("sh").args(["-c", &set_up]).status().unwrap().success());
        let mut fixture = Fixture::on(Server::with(&[&format!("bind 127.0.0.1 {REMOTE}"), "protected-mode no"]));
        let url = format!("redis://{REMOTE}:{}", fixture.server().port());
        let holder = fixture.holder_until_go(&["--url", &url, "--ttl=2m"]);

        kit::freeze_server(&holder.pid().to_string());
        fixture.restart();
        let newcomer = fixture.run("job", &["--url", &url, "-n", "touch", "ran"]).with_default_grace().start();
        newcomer.await_message();
        // A first try on the server's own host does not wait that long.
        for local in [fixture.server().url(), fixture.server().unix_url()] {
            fixture.run("first", &["--url", &local, "true"]).with_default_grace().done().code(0);
        }
        fixture.run("throwaway", &["--url", &url, "--recovery-grace=0", "true"]).done().is(0, "");
        thread::sleep(Duration::from_secs(3));
        assert!(!fixture.path("ran").exists());
        assert!(grace_left(&fixture, &["--url", &url]) > 4.0);

        holder.signal(nix::sys::signal::Signal::SIGCONT);
        let said = newcomer.done().code(75).stderr;
        assert!(said.contains("throwaway server") && said.contains("--recovery-grace=0"), "{said}");
        fixture.go();
        holder.done();
    };
    thread::spawn(in_own_network).join().unwrap();
}

#[test]
#[ignore = "needs Redis"]
fn a_promotion_has_the_long_grace() {
    let fixture = crate::cli::standalone::recovery::promoted();
    waits_and_runs(&fixture, &[], 10, 60);

    // Once a key shows that the longest grace has passed, no ttl waits for its own.
    fixture.server().step_clock(400_000);
    fixture.run("job", &["true"]).with_default_grace().done().is(0, "");
    for ttl in ["--ttl=40s", "--ttl=1h"] {
        fixture.run(ttl.trim_start_matches('-'), &[ttl, "true"]).with_default_grace().done().code(0);
    }
}

#[test]
#[ignore = "needs Redis"]
fn an_empty_server_and_a_chosen_grace_stay_short() {
    for (key, options) in [(None, &[][..]), (Some("cache"), &["--recovery-grace=3s"])] {
        let fixture = restarted(key);
        assert!(grace_left(&fixture, options) <= 4.0);
        let uptime = format!("redis-cli -p {} INFO server | grep uptime_in_seconds", fixture.server().port());
        let done = fixture.run("job", &[options, &["-c", &uptime]].concat()).with_default_grace().done().code(0);
        let seconds: u64 = done.stdout.trim().rsplit(':').next().unwrap().parse().unwrap();
        assert!((3..30).contains(&seconds), "{done:?}");
    }
}
