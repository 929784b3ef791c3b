//! A long lease is a short one until the command starts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use kit::{Fate, Fixture, Proxy, Redis, Way};

const SHORT: Duration = Duration::from_secs(30);

/// A proxy that passes the first request with this text, and nothing after it while the flag is set.
fn failing_after(fixture: &Fixture<Redis>, text: &'static str) -> (Proxy, Arc<AtomicBool>) {
    // The server needs the script.
    fixture.run("other", &["true"]).done().is(0, "");
    let is_down = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_down);
    let has_failed = AtomicBool::new(false);
    let filter = move |_, _, chunk: &[u8]| {
        if flag.load(Ordering::SeqCst) {
            return Fate::Close;
        }
        if String::from_utf8_lossy(chunk).contains(text) && !has_failed.swap(true, Ordering::SeqCst) {
            flag.store(true, Ordering::SeqCst);
        }
        Fate::Pass
    };
    (Proxy::start(fixture.server().port(), Arc::new(filter)), is_down)
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_never_starts_leaves_a_short_lease() {
    for (text, once) in [(r#""pid":"#, "-q"), (r#""done":false"#, "--once=a")] {
        let fixture = Fixture::single();
        let (proxy, _) = failing_after(&fixture, text);
        let args = ["--url", &proxy.url(), once, "--ttl=1h", "--store-timeout=2s", "echo", "ran"];
        assert_eq!(fixture.run("job", &args).done().code(69).stdout, "");
        assert!(fixture.left("job") <= SHORT, "{text}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_has_asked_for_its_full_lease_starts() {
    let fixture = Fixture::single();
    let (proxy, _) = failing_after(&fixture, "\n3600000\r");
    let args = ["--url", &proxy.url(), "--ttl=1h", "--store-timeout=2s", "echo", "ran"];
    let done = fixture.run("job", &args).done().code(0);
    assert!(done.stdout == "ran\n" && done.stderr.contains("expires within 59m"), "{done:?}");
    assert!(fixture.left("job") > SHORT);
}

#[test]
#[ignore = "slow: 25 s"]
fn a_long_ttl_suits_a_store_that_is_too_slow_for_the_default() {
    let fixture = Fixture::single();
    fixture.run("other", &["true"]).done().is(0, "");
    let proxy = Proxy::before(fixture.server().port());
    proxy.set(Way::Open, Way::Slow(SHORT / 3));
    let run =
        fixture.run("job", &["--url", &proxy.url(), "--ttl=90s", "--store-timeout=2m", "-c", "echo > ran"]).start();
    fixture.written("ran");
    proxy.set(Way::Open, Way::Open);
    run.done().code(0);
}

#[test]
#[ignore = "slow: 35 s"]
fn the_full_lease_outlasts_an_outage_even_if_it_is_confirmed_after_the_start() {
    let fixture = Fixture::single();
    fixture.fifo("go");
    let (proxy, is_down) = failing_after(&fixture, "\n3600000\r");
    let line = r#"exec "$R" run -k job --trace --ttl=1h -c 'echo > began; read x < go' 2> trace"#;
    let run = fixture.through("sh", &["-c", line]).env("RLOCK_URL", proxy.url()).start();
    fixture.written("began");
    is_down.store(false, Ordering::SeqCst);
    // The server would show a renewal before its reply has passed the proxy.
    kit::until("it has renewed", || fixture.lines("trace").iter().any(|line| line.contains("renewed for 1h")));
    is_down.store(true, Ordering::SeqCst);
    sleep(SHORT);
    is_down.store(false, Ordering::SeqCst);
    fixture.go();
    run.done().code(0);
}
