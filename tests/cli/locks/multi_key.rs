//! Several keys in one run.

use std::thread;
use std::time::Duration;

use kit::{Running, until};
use nix::sys::signal::Signal;
use serde_json::json;

use super::Fixture;

const STAYS: [&str; 4] = ["-q", "--", "sleep", "600"];

fn stop(run: Running) {
    run.signal(Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
}

/// A holder of `b`, and a run of `a`, `b` and `c` that holds `a` and waits for `b`.
fn halfway(options: &[&str]) -> (Fixture, Running, Running) {
    let fixture = Fixture::new();
    let blocker = fixture.holder("b", &STAYS);
    let set = fixture.waiter("b", 1, &[options, &["-q", "-kc", "-ka", "--report=report", "touch", "ran"]].concat());
    assert!(fixture.is_held("a") && !fixture.is_held("c"));
    (fixture, blocker, set)
}

/// Asserts that the command never ran, and that only the blocker's claim remains.
#[track_caller]
fn assert_undone(fixture: &Fixture) {
    assert_eq!(fixture.keys(), ["b"]);
    assert!(fixture.inspect("b").queue.is_empty() && !fixture.path("ran").exists());
}

/// `RLOCK_OPS` sets the number of rounds.
#[test]
#[ignore = "slow: takes 5 s"]
fn opposite_orders_never_deadlock() {
    let fixture = Fixture::new();
    let rounds = kit::env_number("RLOCK_OPS").unwrap_or(30);
    thread::scope(|scope| {
        for [first, second] in [["a", "b"], ["b", "a"], ["b", "c"], ["c", "a"]] {
            // mkdir fails if another command is inside one of the keys.
            let starter = fixture.starter();
            let args = ["-q", "-k", second, "-c", "mkdir $RLOCK_KEY && rmdir $RLOCK_KEY"];
            scope.spawn(move || (0..rounds).for_each(|_| starter.run(first, &args).done().is(0, "")));
        }
    });
    assert!(fixture.keys().is_empty());
}

#[test]
fn the_environment_and_the_report_list_the_keys_sorted_and_once() {
    let fixture = Fixture::new();
    let line = r#"echo "$RLOCK_KEY|${RLOCK_TOKEN-unset}|$RLOCK_CLAIM""#;
    for kind in ["-x", "-s"] {
        kit::needs!(fixture.takes(kind));
        let done = fixture.run("b, @", &[kind, "-ka", "-kb, @", "-ka", "--report=report", "-c", line]).done();
        let report = fixture.reports("report").pop().unwrap();
        let [a, b] = &report["claims"].as_array().unwrap()[..] else { panic!("{report}") };
        assert_eq!(json!([a["key"], b["key"], b["adopted"]]), json!(["a", "b, @", false]));
        assert!(["key", "claim", "token"].iter().all(|field| report[field] == a[field]), "{report}");
        let tokens = if kind == "-x" { format!("{}\n{}", a["token"], b["token"]) } else { "unset".into() };
        let [a, b] = [a, b].map(|claim| claim["claim"].as_str().unwrap());
        done.is(0, &format!("a\nb, @|{tokens}|{a}@a,{b}@b%2C%20%40\n"));
    }
}

#[test]
fn inspect_shows_the_set_of_a_holder_and_of_a_waiter() {
    let (fixture, _blocker, _set) = halfway(&[]);
    for (key, list) in [("a", "holders"), ("b", "queue")] {
        kit::needs!(list == "holders" || fixture.features().ordered);
        let claim = &fixture.rlock(["inspect", "--json", key]).done().json()[0][list][0];
        assert_eq!(json!([claim["set"], claim["set_size"]]), json!([["a", "b", "c"], 3]));
        let text = fixture.rlock(["inspect", key]).done().stdout;
        assert!(text.contains("a, b, c"), "{text}");
    }
}

#[test]
fn the_largest_set_of_the_longest_keys_is_held_and_shown() {
    let fixture = Fixture::new();
    let keys: Vec<_> = (0..65).map(|at| format!("-k{at:\"<510}{at:02}")).collect();
    let run = |count, line| {
        let keys = keys[..count].iter().map(String::as_str);
        fixture.rlock(["run", "-q", "-c", line].into_iter().chain(keys)).env("R", kit::binary()).done()
    };
    run(64, r#""$R" list --json > listed"#).is(0, "");
    let listed = fixture.reports("listed");
    assert_eq!(listed.len(), 64);
    for holder in listed.iter().map(|view| &view["holders"][0]) {
        assert!(holder["set_size"] == 64 && holder["cmd"] == "sh", "{holder}");
    }
    assert!(fixture.keys().is_empty());
    run(65, "true").assert_message(64, &["64"]);
}

/// A release grants the key to its waiter in the same step, and the token is the store's clock at that moment.
#[test]
fn keys_are_released_in_reverse_after_a_run_and_after_a_failed_wait() {
    for is_blocked in [false, true] {
        let fixture = Fixture::new();
        kit::needs!(fixture.features().ordered);
        let _blocker = is_blocked.then(|| fixture.holder("z", &STAYS));
        let set = fixture.holder("d", &["-kb", "-kz", "-ka", "-kc", "-c", "echo > ran; exec sleep 600"]);
        until("it runs or waits", || fixture.path("ran").exists() || !fixture.inspect("z").queue.is_empty());
        let next = ["d", "c", "b", "a"].map(|key| fixture.waiter(key, 1, &["-c", "echo $RLOCK_TOKEN"]));
        let claims = ["d", "c", "b", "a"].map(|key| (key, fixture.held(key).id.to_string()));
        stop(set);
        let mut order = next.map(|run| run.done().code(0).stdout.trim().parse::<u64>().unwrap());
        // There a token may date from the waiter's confirmation, but the history shows each claim's last revision.
        if let Some(endpoint) = fixture.url().strip_prefix("etcd://") {
            order = claims.map(|(key, id)| {
                let was_held = |revision: &u64| {
                    let get =
                        ["--endpoints", endpoint, "get", "--prefix", &format!("{key}/"), &format!("--rev={revision}")];
                    fixture.through("etcdctl", &get).env("ETCDCTL_API", "3").done().stdout.contains(&id)
                };
                (1..=order.into_iter().max().unwrap()).rfind(was_held).unwrap()
            });
        }
        assert!(order.is_sorted_by(|one, next| one < next), "blocked: {is_blocked}, {order:?}");
    }
}

#[test]
fn one_busy_key_is_named_and_undoes_the_set() {
    let fixture = Fixture::new();
    let _blocker = fixture.holder("b", &STAYS);
    for wait in ["-n", "-w2.5"] {
        let done = fixture.run("c", &["-qv", "-kb", "-ka", wait, "-E9", "--report=report", "touch", "ran"]).done();
        done.assert_message(9, &["`b` is held by", "(sleep) for ", "see: rlock inspect ", " b)"]);
        assert_eq!(fixture.reports("report").pop().unwrap()["outcome"], "busy");
        assert_undone(&fixture);
    }
    assert_eq!(fixture.inspect("c").last_token, 0, "c was never taken");
}

#[test]
fn one_wait_covers_the_whole_set() {
    let fixture = Fixture::new();
    let [first, _second] = ["a", "b"].map(|key| fixture.holder(key, &STAYS));
    let wait = kit::with_room(Duration::from_secs(6));
    let spent = kit::with_room(Duration::from_millis(1200));
    let set =
        fixture.waiter("a", 1, &["-q", "-kb", &format!("-w{}", wait.as_secs()), "--report=report", "touch", "ran"]);
    thread::sleep(spent);
    stop(first);
    set.done().assert_message(75, &["`b` is held by"]);
    let waited = Duration::from_millis(fixture.report()["waited_ms"].as_u64().unwrap());
    // A new wait for the second key would end after both.
    assert!((wait..wait + spent).contains(&waited), "{waited:?}");
    assert_undone(&fixture);
}

#[test]
fn a_held_key_is_renewed_while_the_next_is_awaited() {
    let (fixture, blocker, set) = halfway(&["--ttl=6s"]);
    let first = fixture.held("a");
    let _rival = fixture.waiter("a", 1, &STAYS);
    until("the first lease would have expired", || fixture.inspect("a").now_ms > first.until_ms + 200);
    assert_eq!(fixture.held("a").id, first.id);
    stop(blocker);
    set.done().is(0, "");
    assert_eq!(fixture.report()["token"], first.token);
}

#[test]
fn a_long_lease_is_a_short_one_until_the_command_starts() {
    kit::needs!(Fixture::new().features().detached);
    let fixture = Fixture::new();
    let blocker = fixture.holder("b", &STAYS);
    let set = fixture.waiter("b", 1, &["-qka", "--ttl=3m", "-c", "echo > began; exec sleep 600"]);
    assert_eq!(fixture.held("a").ttl_ms, 180_000, "it must outlast an outage during the wait");
    // A waiter on etcd has an even shorter lease.
    assert!(fixture.inspect("b").queue.iter().all(|waiter| (waiter.ttl_ms <= 30_000) != Fixture::detects_death()));
    stop(blocker);
    fixture.written("began");
    until("both are extended", || ["a", "b"].iter().all(|key| fixture.held(key).ttl_ms == 180_000));
    stop(set);
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_signal_halfway_leaves_nothing() {
    let (fixture, _blocker, set) = halfway(&[]);
    stop(set);
    assert_undone(&fixture);
}

#[test]
fn a_kill_halfway_leaves_nothing() {
    let (fixture, blocker, set) = halfway(&[if Fixture::detects_death() { "--ttl=1h" } else { "--ttl=6s" }]);
    set.signal(Signal::SIGKILL);
    set.ended();
    stop(blocker);
    let lease = Duration::from_secs(if Fixture::detects_death() { 0 } else { 6 });
    kit::within(kit::allowed(lease), || fixture.keys().is_empty()).expect("all keys are free");
    assert!(!fixture.path("ran").exists());
}

#[test]
fn a_run_frozen_halfway_does_not_start_on_its_expired_key() {
    let (fixture, blocker, set) = halfway(&["--ttl=6s"]);
    set.signal(Signal::SIGSTOP);
    if Fixture::detects_death() {
        // Only a revoked lease expires there.
        fixture.rlock(["force-release", "--yes", "a"]).done().code(0);
    }
    let _rival = fixture.run("a", &["-c", "echo > taken; exec sleep 600"]).start();
    fixture.written("taken");
    // The grant of `b` is the first event that the run gets when it resumes.
    stop(blocker);
    set.signal(Signal::SIGCONT);
    set.done().assert_message(79, &["`a`", "not run"]);
    assert_eq!((fixture.keys(), fixture.path("ran").exists()), (vec!["a".into()], false));
}

#[test]
fn a_revocation_halfway_is_noticed_before_the_next_renewal() {
    let (fixture, _blocker, set) = halfway(&["--ttl=1h"]);
    fixture.rlock(["force-release", "--yes", "-w10", "a"]).done().code(0);
    set.done().assert_message(79, &["`a`", "force-release", "not run"]);
    assert_eq!(fixture.report()["outcome"], "lost");
    assert_undone(&fixture);
}

#[test]
fn removal_from_the_queue_halfway_leaves_nothing() {
    let (fixture, _blocker, set) = halfway(&[]);
    kit::needs!(fixture.features().ordered);
    let claim = fixture.inspect("b").queue[0].id.to_string();
    fixture.rlock(["force-release", "--yes", "--claim", &claim, "b"]).done().code(0);
    set.done().assert_message(75, &["`b`"]);
    assert_undone(&fixture);
}

#[test]
fn losing_one_key_stops_the_command_before_any_key_passes() {
    for lost in ["a", "b", "c"] {
        let fixture = Fixture::new();
        let stubborn = "trap '' TERM; echo $$ > pid; exec sleep 600";
        let set = fixture.run("a", &["-q", "-kb", "-kc", "--ttl=1h", "--kill-after=0.2", "-c", stubborn]).start();
        // A zombie has no `exe`.
        let is_dead = format!("[ ! -e /proc/{}/exe ]", fixture.written("pid"));
        let next = ["a", "b", "c"].map(|key| fixture.waiter(key, 1, &["-q", "-c", &is_dead]));
        fixture.rlock(["force-release", "--yes", "-w10", lost]).done().code(0);
        set.done().assert_message(79, &[&format!("`{lost}`"), "force-release"]);
        for run in next {
            run.done().is(0, "");
        }
    }
}

#[test]
fn hold_at_least_keeps_every_key_but_only_after_a_run() {
    kit::needs!(Fixture::new().features().detached);
    let (fixture, blocker, set) = halfway(&["--hold-at-least=1h"]);
    stop(set);
    assert_undone(&fixture);
    stop(blocker);
    fixture.run("a", &["-kb", "--hold-at-least=1h", "true"]).done().is(0, "");
    assert!(["a", "b"].iter().all(|key| fixture.left(key) > Duration::from_secs(3000)));
}

kit::core_tests![
    a_kill_halfway_leaves_nothing,
    a_long_lease_is_a_short_one_until_the_command_starts,
    inspect_shows_the_set_of_a_holder_and_of_a_waiter,
    one_busy_key_is_named_and_undoes_the_set,
    opposite_orders_never_deadlock
];

kit::long_forms![one_wait_covers_the_whole_set];
