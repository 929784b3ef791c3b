use std::thread::sleep;
use std::time::Duration;

use kit::{Done, Proxy, Running, Way, is_alive, send, stubborn_tree, until};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;
use serde_json::Value;

use crate::faults::{Fixture, assert_gave_up, await_renewal, in_parallel};

/// The next holder's command: logs any process of the old tree that is still alive.
const NEXT: &str = "for name in first child session; do \
    grep -qs '^State:.[^ZX]' /proc/$(cat $name)/status && echo $name >> alive; done; echo next > next";

/// Starts a run that connects through the proxy.
fn behind(fixture: &Fixture, proxy: &Proxy, args: &[&str]) -> Running {
    fixture.run("job", args).env("RLOCK_URL", proxy.url()).start()
}

/// A holder that is cut off for good, and the next waiter, which is not.
fn cut_off_for_good(to_server: Way, to_client: Way) -> Done {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    let holder = behind(&fixture, &proxy, &["--ttl", "6s", "--report", "report", "--", "sh", "-c", &stubborn_tree()]);
    let pids = ["first", "child", "session"].map(|name| fixture.written(name));
    let next = fixture.waiter("job", 1, &["-q", "--", "sh", "-c", NEXT]);
    proxy.set(to_server, to_client);
    fixture.written("next");
    assert_eq!(fixture.lines("alive"), Vec::<String>::new(), "the key has passed and they run");
    assert!(!pids.iter().any(|pid| is_alive(pid)));
    next.done().is(0, "");
    let report = until("the report is written", || fixture.lines("report").pop());
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!((&report["outcome"], &report["code"]), (&"lost".into(), &79.into()), "{report}");
    let done = holder.done();
    // Delivering the held requests changes nothing: the key stays free.
    proxy.set(Way::Open, Way::Open);
    let free = BootInstant::now() + Duration::from_millis(500);
    until("half a second has passed", || {
        let held: Option<String> = fixture.redis(&["GET", "job"]);
        // A late renewal may retake the free key until the release behind it arrives.
        BootInstant::now() >= free && held.is_none()
    });
    done
}

fn is_dead_before_the_key_passes(to_server: Way, to_client: Way) {
    let done = cut_off_for_good(to_server, to_client).code(79);
    let lost = done.stderr.lines().filter(|line| line.contains("the lease is lost")).collect::<Vec<_>>();
    let [lost] = lost[..] else { panic!("{done:?}") };
    assert!(lost.contains("`job`") && lost.contains("not renewed in time"), "{lost}");
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_that_is_cut_off_is_dead_before_the_key_passes() {
    is_dead_before_the_key_passes(Way::Lost, Way::Lost);
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_holder_is_dead_before_the_key_passes_however_it_is_cut_off() {
    let cuts = [
        (Way::Held, Way::Held),
        (Way::Lost, Way::Open),
        (Way::Open, Way::Lost),
        (Way::Held, Way::Open),
        (Way::Open, Way::Held),
        (Way::Open, Way::Drip(Duration::from_millis(30))),
        (Way::Drip(Duration::from_millis(30)), Way::Open),
        (Way::Slow(Duration::from_millis(1_500)), Way::Slow(Duration::from_millis(1_500))),
    ];
    in_parallel(cuts, |(to_server, to_client)| is_dead_before_the_key_passes(to_server, to_client));
}

#[test]
#[ignore = "slow: takes 7 s"]
fn a_keeper_that_is_killed_after_the_loss_does_not_hide_it() {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    let line = "trap 'echo got > got' TERM; echo in > in; while :; do sleep 0.01; done";
    let args = ["--ttl", "9s", "--kill-after", "3s", "--report", "report", "--", "sh", "-c", line];
    let holder = behind(&fixture, &proxy, &args);
    fixture.written("in");
    proxy.set(Way::Lost, Way::Lost);
    fixture.written("got");
    let keeper = holder.keeper();
    send(&keeper, Signal::SIGKILL);
    holder.done().code(79);
    let report = fixture.report();
    assert_eq!((&report["outcome"], &report["code"]), (&"lost".into(), &79.into()), "{report}");
    assert!(report["why"].as_str().unwrap().contains("the lease is lost"), "{report}");
}

/// Cuts a holder with a ttl of 9 s off for `time`, in several ways.
fn does_not_notice_a_cut_of(time: Duration) {
    let cuts = [(Way::Lost, Way::Lost), (Way::Held, Way::Held), (Way::Open, Way::Lost), (Way::Held, Way::Open)];
    in_parallel(cuts, |(to_server, to_client)| {
        let fixture = Fixture::new();
        let proxy = Proxy::before(fixture.server().port());
        fixture.fifo("go");
        let held = BootInstant::now();
        let holder = behind(&fixture, &proxy, &["--ttl", "9s", "--report", "report", "-c", "read x < go"]);
        fixture.value("job");
        // The worst time for a cut to begin is just before the renewal, 3 s after the grant.
        sleep((held + Duration::from_millis(2_800)).left());
        proxy.set(to_server, to_client);
        sleep(time);
        proxy.set(Way::Open, Way::Open);
        await_renewal(&fixture);
        fixture.go();
        holder.done().is(0, "");
        let report = fixture.report();
        assert_eq!((&report["outcome"], &report["why"]), (&"ran".into(), &Value::Null), "{report}");
        assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_cut_that_costs_one_renewal_is_not_noticed() {
    does_not_notice_a_cut_of(Duration::from_millis(700));
}

/// 2/3 of 9 s, less 1.5 s of grace, 0.1 s of slack, 0.092 s of margin and a try of 0.6 s leave 3.7 s.
#[test]
#[ignore = "long: needs an idle machine"]
fn long_a_cut_just_below_the_tolerance_is_not_noticed() {
    does_not_notice_a_cut_of(Duration::from_millis(3_200));
}

/// The first of two waiters loses its connection as the key is released. Returns how long it took to start, and the
/// order in which the two ran.
fn release_to_a_dead_connection() -> (Duration, Vec<String>) {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    let holder = fixture.holder_until_go(&[]);
    let first = behind(&fixture, &proxy, &["--", "sh", "-c", "echo first >> order; echo in > in"]);
    fixture.waiting("job", 1);
    let second = fixture.waiter("job", 2, &["--", "sh", "-c", "echo second >> order"]);
    until("both listen", || fixture.server().listeners() == 3);
    proxy.set(Way::Lost, Way::Lost);
    fixture.go();
    let freed = BootInstant::now();
    // Later connections work again.
    sleep(Duration::from_millis(50));
    proxy.set(Way::Open, Way::Open);
    fixture.written("in");
    let took = BootInstant::now().since(freed);

    for run in [holder, first, second] {
        run.done().code(0);
    }
    (took, fixture.lines("order"))
}

#[test]
#[ignore = "needs Redis"]
fn a_connection_that_dies_during_a_wait_costs_a_refresh_and_no_place() {
    kit::mostly("the first waiter keeps its place", || {
        let (took, order) = release_to_a_dead_connection();
        assert!(took < kit::allowed(rlock::timing::WINDOW), "{took:?}");
        let has_kept_place = order == ["first", "second"];
        // Only a stall that outlasts its window may cost the first waiter its place.
        assert!(has_kept_place || order == ["second", "first"] && took >= rlock::timing::WINDOW, "{order:?}");
        has_kept_place
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_whose_connection_broke_still_notices_force_release_at_once() {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    let line = "trap 'echo TERM > got; exit 0' TERM; echo in > in; while :; do sleep 0.05; done";
    let holder = behind(&fixture, &proxy, &["--ttl", "10m", "--", "sh", "-c", line]);
    fixture.written("in");
    until("it listens", || fixture.server().listeners() == 1);
    proxy.cut();
    let asked = BootInstant::now();
    fixture.rlock(["force-release", "job", "--yes"]).done().code(0);
    let took = BootInstant::now().since(asked);
    assert!(took < kit::allowed(Duration::from_secs(10)), "the holder noticed after {took:?}");
    assert_eq!(fixture.written("got"), "TERM");
    holder.done().code(79);
}

/// With a store timeout of a second, each command must give up within `limit`.
fn gives_up_on_a_server_that_drips(limit: Duration) {
    let fixture = Fixture::new();
    let proxy = Proxy::before(fixture.server().port());
    for way in [Way::Drip(Duration::from_millis(30)), Way::Held, Way::Lost] {
        proxy.set(Way::Open, way);
        for args in [&["run", "-k", "job", "-n", "--", "touch", "ran"][..], &["run", "-k", "job", "--", "touch", "ran"]]
        {
            let began = BootInstant::now();
            let args = [&args[..3], &["--store-timeout", "1s"], &args[3..]].concat();
            let done = fixture.rlock(args).env("RLOCK_URL", proxy.url()).done();
            assert_gave_up(done, &["did not answer in time", "tried for"]);
            let took = BootInstant::now().since(began);
            assert!(took < limit, "{way:?}: it took {took:?}");
        }
        for command in ["inspect", "ttl"] {
            let args = [command, "job", "--store-timeout", "1s"];
            let began = BootInstant::now();
            fixture.rlock(args).env("RLOCK_URL", proxy.url()).done().assert_message(69, &["did not answer in time"]);
            assert!(BootInstant::now().since(began) < limit);
        }
    }
    assert!(!fixture.path("ran").exists());
    proxy.set(Way::Open, Way::Open);
    until("no claim remains", || !fixture.redis::<bool>(&["EXISTS", "job"]));
    assert!(fixture.server().calls("evalsha") > 0);
}

#[test]
#[ignore = "slow: takes 15 s"]
fn a_server_that_drips_is_69_after_the_store_timeout() {
    gives_up_on_a_server_that_drips(Duration::from_secs(10));
}

#[test]
#[ignore = "long: needs an idle machine"]
fn long_a_server_that_drips_is_69_within_700_ms_of_the_store_timeout() {
    gives_up_on_a_server_that_drips(Duration::from_millis(1_700));
}

#[test]
#[ignore = "slow: takes 15 s"]
fn a_ttl_too_short_for_the_latency_warns_once_but_a_single_slow_reply_does_not() {
    let slow = Way::Slow(Duration::from_millis(70));
    in_parallel([true, false], |always| {
        let fixture = Fixture::new();
        let proxy = Proxy::before(fixture.server().port());
        proxy.set(slow, slow);
        let run = behind(&fixture, &proxy, &["--ttl", "12s", "--", "sh", "-c", "echo in > in; sleep 15"]);
        fixture.written("in");
        if !always {
            proxy.set(Way::Open, Way::Open);
        }
        let done = run.done().code(0);
        let told = done.stderr.lines().filter(|line| line.contains("--ttl 12s is short for a store")).count();
        assert_eq!((told, done.stderr.lines().count()), (usize::from(always), usize::from(always)), "{done:?}");
    });
}

kit::long_forms![
    a_holder_whose_connection_broke_still_notices_force_release_at_once,
    a_connection_that_dies_during_a_wait_costs_a_refresh_and_no_place
];
