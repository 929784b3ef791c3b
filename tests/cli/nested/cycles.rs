//! Scripts that nest keys in opposite orders.

use kit::{Done, Running, needs, until};
use nix::sys::signal::Signal;

use super::Fixture;

/// The ways to hold `$1` around the line `INNER`.
const RUN: &str = r#""$R" run $OPTIONS -k "$1" -- sh -c 'INNER' sh "$@""#;
const HOLD: &str = r#"exec 8>> /dev/null; "$R" hold $OPTIONS -k "$1" 8 || exit; INNER"#;
const ACQUIRE: &str = r#"RLOCK_CLAIM=$("$R" acquire --ttl 5m -k "$1") || exit; export RLOCK_CLAIM
    INNER; code=$?; "$R" release -q "$RLOCK_CLAIM"; exit $code"#;

/// Some ways to take `$2`. The short ttl is how long etcd and ZooKeeper keep a dead waiter.
const THEN_RUN: &str = r#""$R" run -q --ttl 6s -k "$2" true"#;
const THEN_HOLD: &str = r#"exec 9>> /dev/null; "$R" hold -q --ttl 6s -k "$2" 9"#;

/// Starts a script that holds `keys[0]`, and takes `keys[1]` once the file `nest` exists.
fn script(fixture: &Fixture, (outer, options): (&str, &str), inner: &str, keys: [&str; 2]) -> Running {
    let inner = format!("echo > \"has-$1-$2\"; until [ -e nest ]; do sleep 0.05; done; {inner}");
    let line = outer.replace("INNER", &inner);
    let script = fixture.through("sh", &["-c", &line, "sh", keys[0], keys[1]]).env("OPTIONS", options).start();
    fixture.written(&format!("has-{}-{}", keys[0], keys[1]));
    script
}

/// Asserts that the last of the `scripts` names a deadlock with these `words`, and that the others succeed.
#[track_caller]
fn assert_last_gives_up(fixture: &Fixture, scripts: impl IntoIterator<Item = Running>, words: &[&str]) {
    fixture.write("nest", "");
    let mut ends: Vec<Done> = scripts.into_iter().map(Running::done).collect();
    ends.pop().unwrap().assert_message(64, &[&["deadlock", "not run"], words].concat());
    for end in ends {
        end.is(0, "");
    }
}

/// Lets the scripts nest, and waits until `key` has a waiter that has looked for a deadlock several times.
fn outlast_the_search(fixture: &Fixture, key: &str) {
    fixture.write("nest", "");
    let since_ms = until("it waits", || Some(fixture.inspect(key).queue.first()?.since_ms));
    let long_ms = if fixture.features().grant_window { 6000 } else { 14_000 };
    until("it has waited long", || {
        let status = fixture.inspect(key);
        assert!(!status.queue.is_empty(), "it has given up");
        status.now_ms > since_ms + long_ms
    });
}

fn opposite_orders(outer: &str, inner: &str) {
    let fixture = Fixture::new();
    needs!(fixture.features().ordered);
    let scripts = [["a", "b"], ["b", "a"]].map(|keys| script(&fixture, (outer, ""), inner, keys));
    assert_last_gives_up(
        &fixture,
        scripts,
        &["this run has `b` and waits for `a`", "has `a` and waits for `b`", "pid"],
    );
}

#[test]
fn of_two_runs_that_nest_in_opposite_orders_one_exits_64() {
    opposite_orders(RUN, THEN_RUN);
}

#[test]
fn a_run_with_many_keys_in_between_hides_no_deadlock() {
    opposite_orders(RUN, &format!(r#""$R" run -q --ttl 6s $(seq -f "-k$1%g" 8) -- {THEN_RUN}"#));
}

/// Asserts that the script with `keys` `b` and `a` names a possible cycle once and keeps waiting, and that `inspect`
/// shows the cycle. `end` ends the cycle.
fn assert_only_named(first: (&str, &str), second: (&str, &str), end: impl FnOnce(&Fixture)) {
    let fixture = Fixture::new();
    needs!(fixture.features().ordered);
    fixture.fifo("go");
    let first = script(&fixture, (first.0, ""), first.1, ["a", "b"]);
    let second = script(&fixture, (second.0, ""), second.1, ["b", "a"]);
    outlast_the_search(&fixture, "a");
    second.await_message();
    for key in ["a", "b"] {
        let text = fixture.rlock(["inspect", key]).done().code(0).stdout;
        assert!(text.contains("cycle   possible deadlock: ") && text.contains("has `b` and waits for `a`"), "{text}");
    }
    end(&fixture);
    first.done();
    second.done().assert_only_message(0, "possible deadlock: this run has `b` and waits for `a`, and ");
}

/// Ends the wait of the first script's run.
fn stop_waiter(fixture: &Fixture) {
    let waiter = fixture.rlock(["inspect", "--json", "b"]).done().json()[0]["queue"][0]["pid"].to_string();
    kit::send(&waiter, Signal::SIGTERM);
}

#[test]
fn a_cycle_under_hold_is_named_although_the_claims_are_not_exported() {
    assert_only_named((HOLD, THEN_HOLD), (HOLD, THEN_RUN), stop_waiter);
}

#[test]
fn a_cycle_under_acquire_is_named() {
    needs!(Fixture::new().features().detached);
    let then_acquire = r#"inner=$("$R" acquire -q --ttl 6s -k "$2") && "$R" release -q "$inner""#;
    assert_only_named((ACQUIRE, THEN_RUN), (ACQUIRE, then_acquire), stop_waiter);
}

#[test]
fn a_step_waits_for_its_command_like_any_run() {
    needs!(Fixture::new().features().detached);
    opposite_orders(&ACQUIRE.replace("INNER", RUN), THEN_RUN);
}

/// The first script has `a` through `outer`, runs `inner`, and gives `a` up when the test says so.
fn assert_release_is_awaited(outer: &str, inner: &str) {
    needs!(Fixture::new().features().detached);
    assert_only_named((outer, inner), (RUN, THEN_RUN), Fixture::go);
}

#[test]
#[ignore = "needs Python"]
fn a_script_that_has_started_a_run_with_popen_may_yet_release() {
    let python = r#"python3 -c 'import os, subprocess, sys
run = subprocess.Popen([os.environ["R"], "run", "-q", "--ttl=6s", "-k", sys.argv[1], "true"])
open("go").read()
subprocess.run([os.environ["R"], "release", "-q", os.environ["RLOCK_CLAIM"]])
sys.exit(run.wait())' "$2"; exit"#;
    assert_release_is_awaited(ACQUIRE, python);
}

#[test]
fn a_script_that_has_started_a_run_in_a_function_may_yet_release() {
    // With SIGINT ignored from the start, nothing shows what runs in the background.
    let inner =
        format!(r#"f() {{ {THEN_RUN}; }}; f "$@" & read x < go; "$R" release -q "$RLOCK_CLAIM"; wait $!; exit"#);
    assert_release_is_awaited(&format!("trap '' INT; {ACQUIRE}"), &inner);
    let inner = format!(r#"{THEN_RUN} & read x < go; "$R" hold -u 8; wait $!"#);
    assert_release_is_awaited(&format!("trap '' INT; {HOLD}"), &inner);
}

#[test]
fn a_run_that_need_not_outlast_its_nested_run_is_in_no_deadlock() {
    for option in ["--max-runtime=1h", "--leave-running"] {
        assert_only_named((&RUN.replace("$OPTIONS", option), THEN_RUN), (RUN, THEN_RUN), stop_waiter);
    }
}

#[test]
fn a_wait_that_the_command_may_end_is_in_no_deadlock() {
    let inners = [format!("timeout 1h {THEN_RUN}"), format!("timeout --foreground 1h {THEN_RUN}")];
    for inner in inners.into_iter().chain([format!("{THEN_RUN} & wait"), format!("nohup {THEN_RUN}")]) {
        assert_only_named((RUN, &inner), (RUN, THEN_RUN), stop_waiter);
    }
}

#[test]
fn a_function_that_bash_has_started_in_the_background_is_in_no_deadlock() {
    let inner = format!(r#"f() {{ {THEN_RUN}; :; }}; f "$@" & wait"#);
    assert_only_named((&RUN.replace("-- sh", "-- bash"), &inner), (RUN, THEN_RUN), stop_waiter);
}

#[test]
fn a_subshell_in_the_foreground_and_no_reenter_on_another_key_leave_a_deadlock_certain() {
    let inner = THEN_RUN.replace("-q", "-q --no-reenter");
    opposite_orders(&RUN.replace("-- sh", "-- bash"), &format!("({inner}; exit); exit"));
}

#[test]
fn a_longer_cycle_is_named_in_full() {
    let fixture = Fixture::new();
    needs!(fixture.features().ordered);
    let scripts = [["a", "b"], ["b", "c"], ["c", "a"]].map(|keys| script(&fixture, (RUN, ""), THEN_RUN, keys));
    let words = ["this run has `c` and waits for `a`", "has `a` and waits for `b`", "has `b` and waits for `c`"];
    assert_last_gives_up(&fixture, scripts, &words);
}

#[test]
fn a_run_with_several_keys_is_in_the_cycle_and_goes_on() {
    let fixture = Fixture::new();
    needs!(fixture.features().ordered);
    let nested = script(&fixture, (RUN, ""), THEN_RUN, ["b", "a"]);
    let both = fixture.waiter("b", 1, &["-q", "--ttl=6s", "-k", "a", "true"]);
    assert_last_gives_up(&fixture, [both, nested], &["has `a` and waits for `b`"]);
}

#[test]
fn a_permit_that_will_be_free_is_awaited() {
    let fixture = Fixture::new();
    needs!(fixture.features().ordered);
    needs!(fixture.has_permits());
    fixture.fifo("go");
    let other = fixture.holder("a", &["--permits=2", "--", "sh", "-c", "read x < go"]);
    let first = script(&fixture, (RUN, "--permits=2"), THEN_RUN, ["a", "b"]);
    let second = script(&fixture, (RUN, ""), r#""$R" run -q --permits=2 -k "$2" true"#, ["b", "a"]);
    outlast_the_search(&fixture, "a");
    fixture.go();
    for run in [other, first, second] {
        run.done().is(0, "");
    }
}

#[test]
fn a_wait_with_a_limit_is_in_no_cycle() {
    let fixture = Fixture::new();
    needs!(fixture.features().ordered);
    let first = script(&fixture, (RUN, ""), r#""$R" run -q --ttl 6s -w 1h -k "$2" true"#, ["a", "b"]);
    let second = script(&fixture, (RUN, ""), THEN_RUN, ["b", "a"]);
    outlast_the_search(&fixture, "a");
    assert!(fixture.rlock(["inspect", "--json", "a"]).done().json()[0]["cycle"].is_null());
    stop_waiter(&fixture);
    first.done();
    second.done().is(0, "");
}

#[test]
fn a_cycle_through_a_pipeline_is_found() {
    opposite_orders(RUN, r#"{ "$R" run -q --ttl 6s -k "$2" true; echo $? > "code-$2"; } | cat; exit $(cat "code-$2")"#);
}

#[test]
fn a_waiter_that_no_longer_asks_is_in_no_cycle() {
    let fixture = Fixture::new();
    needs!(fixture.features().ordered);
    needs!(fixture.features().grant_window);
    let second = script(&fixture, (RUN, ""), THEN_RUN, ["b", "a"]);
    let both = fixture.waiter("b", 1, &["-q", "-k", "a", "true"]);
    both.signal(Signal::SIGSTOP);
    outlast_the_search(&fixture, "a");
    both.signal(Signal::SIGCONT);
    assert_last_gives_up(&fixture, [both, second], &[]);
}

kit::core_tests![of_two_runs_that_nest_in_opposite_orders_one_exits_64];
