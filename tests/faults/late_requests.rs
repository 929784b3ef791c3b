use std::time::Duration;

use kit::{Proxy, Way, until, within};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;
use serde_json::Value;

use crate::faults::{Fixture, assert_gave_up, in_parallel};

/// The holder's id and the queue: everything that a late request could change.
fn state(fixture: &Fixture) -> (Option<Value>, Vec<String>) {
    let value: Option<String> = fixture.redis(&["GET", "job"]);
    let id = value.map(|text| serde_json::from_str::<Value>(&text).unwrap()["id"].clone());
    (id, fixture.redis(&["ZRANGE", "job:rlock1:queue:{job}", "0", "-1"]))
}

/// A stall may part a late request from the release behind it. What that left would last longer than this waits.
#[track_caller]
fn returns_to(fixture: &Fixture, expected: &(Option<Value>, Vec<String>)) {
    within(Duration::from_secs(3), || state(fixture) == *expected);
    assert_eq!(state(fixture), *expected);
}

/// Delivers the held requests, and waits until the server has executed them.
fn deliver(fixture: &Fixture, proxy: &Proxy) {
    let count = || fixture.server().calls("eval") + fixture.server().calls("evalsha");
    let before = count();
    proxy.set(Way::Open, Way::Open);
    until("something late arrives", || count() > before);
    // Then wait for a quiet period.
    let mut last = (count(), BootInstant::now());
    until("all of it has arrived", || {
        let now = count();
        if now != last.0 {
            last = (now, BootInstant::now());
        }
        BootInstant::now().since(last.1) > Duration::from_millis(300)
    });
}

#[test]
#[ignore = "slow: takes 8 s"]
fn an_acquire_that_arrives_after_its_run_gave_up_admits_and_removes_nobody() {
    in_parallel([(&["-n"][..], false), (&["-w", "1s"], true), (&[], false), (&[], true)], |(wait, refuses)| {
        for held in [false, true] {
            let fixture = Fixture::new();
            let proxy = Proxy::before(fixture.server().port());
            proxy.set(Way::Held, Way::Open);
            let holder = held.then(|| {
                let holder = fixture.holder("job", &["--ttl", "10m", "--", "sleep", "100"]);
                (holder, fixture.waiter("job", 1, &["--", "true"]))
            });
            let before = state(&fixture);
            let args = [wait, &["--store-timeout", "2s", "--", "touch", "ran"]].concat();
            let run = fixture.run("job", &args).env("RLOCK_URL", proxy.url()).start();
            if refuses {
                // This forces the release onto the connection that carries the acquire request.
                until("it has asked", || proxy.made() > 0);
                proxy.refuse();
            }
            assert_gave_up(run.done(), &["tried for"]);
            deliver(&fixture, &proxy);
            println!("{wait:?}, refuses: {refuses}, held: {held}");
            returns_to(&fixture, &before);
            assert!(!fixture.path("ran").exists());
            drop(holder);
        }
    });
}

#[test]
#[ignore = "needs Redis"]
fn an_acquire_that_arrives_after_its_run_was_told_to_stop_leaves_nothing() {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    proxy.set(Way::Held, Way::Open);
    let run = fixture.run("job", &["--", "touch", "ran"]).env("RLOCK_URL", proxy.url()).start();
    until("it has asked", || proxy.made() > 0);
    run.signal(Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
    deliver(&fixture, &proxy);
    returns_to(&fixture, &(None, vec![]));
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "slow: takes 8 s"]
fn a_renewal_that_arrives_after_the_end_revives_nothing() {
    in_parallel([(false, false), (false, true), (true, false), (true, true)], |(next, refuses)| {
        let fixture = Fixture::new();
        let proxy = Proxy::before(fixture.server().port());
        let args = ["--ttl", "6s", "--", "sh", "-c", "echo $$ > pid; exec sleep 100"];
        let run = fixture.run("job", &args).env("RLOCK_URL", proxy.url()).start();
        fixture.written("pid");
        // From then on, the next request is the renewal.
        until("it has checked its key", || fixture.redis::<String>(&["CLIENT", "LIST"]).contains(" cmd=get "));
        proxy.set(Way::Held, Way::Open);
        if refuses {
            proxy.refuse();
        }
        run.done().code(79);
        until("the key has expired", || !fixture.redis::<bool>(&["EXISTS", "job"]));
        let next = next.then(|| {
            let next = fixture.holder("job", &["--ttl", "10m", "--", "sleep", "100"]);
            (state(&fixture), next)
        });
        deliver(&fixture, &proxy);
        match next {
            None => returns_to(&fixture, &(None, vec![])),
            Some((held, _next)) => assert_eq!(state(&fixture), held),
        }
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_release_whose_reply_is_lost_succeeds() {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    let args = ["--report", "report", "--", "sh", "-c", "echo in > in; while ! [ -e stop ]; do sleep 0.01; done"];
    let run = fixture.run("job", &args).env("RLOCK_URL", proxy.url()).start();
    fixture.written("in");
    proxy.set(Way::Open, Way::Lost);
    fixture.write("stop", "");
    until("it is released", || !fixture.redis::<bool>(&["EXISTS", "job"]));
    // The first try's reply is lost; the retry's gets through.
    proxy.set(Way::Open, Way::Open);
    let done = run.done().code(0);
    // Only a stall makes the retry late enough for a warning.
    assert!(done.stdout.is_empty() && done.stderr.lines().all(|line| line.contains("; tried for ")), "{done:?}");
    let report = fixture.report();
    assert_eq!((&report["outcome"], &report["why"]), (&"ran".into(), &Value::Null), "{report}");
}

#[test]
#[ignore = "needs Redis"]
fn a_command_that_ends_while_a_renewal_is_under_way_is_released_without_a_false_alarm() {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    let line = "echo in > in; while ! [ -e stop ]; do sleep 0.01; done";
    let args = ["--ttl", "15s", "--report", "report", "--", "sh", "-c", line];
    let run = fixture.run("job", &args).env("RLOCK_URL", proxy.url()).start();
    fixture.written("in");
    // A renewal every 5 s, with 150 ms of latency each way.
    proxy.set(Way::Slow(Duration::from_millis(150)), Way::Slow(Duration::from_millis(150)));
    let renewals = fixture.server().calls("evalsha");
    until("a renewal has arrived", || fixture.server().calls("evalsha") > renewals);
    fixture.write("stop", "");
    run.done().is(0, "");
    assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
    let report = fixture.report();
    assert_eq!((&report["outcome"], &report["why"]), (&"ran".into(), &Value::Null), "{report}");
}

#[test]
#[ignore = "needs Redis"]
fn a_refusal_whose_reply_is_lost_ends_the_run_as_it_was_logged() {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    let log = || fixture.rlock(["history", "--json", "job"]).done().json();
    fixture.redis::<()>(&["SET", "job", "foreign"]);
    // The server has the script from now on.
    fixture.run("job", &["-n", "true"]).done().code(75);
    proxy.set(Way::Open, Way::Lost);
    let run = fixture.run("job", &["-n", "touch", "ran"]).env("RLOCK_URL", proxy.url()).start();
    until("the refusal is logged", || log().len() == 2);
    fixture.redis::<()>(&["DEL", "job"]);
    proxy.set(Way::Open, Way::Open);
    proxy.cut();
    run.done().code(75);
    assert!(!fixture.path("ran").exists());
    assert_eq!(log().iter().map(|entry| &entry["result"]).collect::<Vec<_>>(), ["busy"; 2]);
}
