//! `--once` and `--attempts`. `standalone/once_periods.rs` has the clocks, and `once_faults.rs` the outages.

use kit::{Done, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::Fixture;

fn run(fixture: &Fixture, line: &str) -> Done {
    fixture.run("job", &line.split(' ').collect::<Vec<_>>()).done()
}

fn inspected(fixture: &Fixture) -> Value {
    fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0)
}

#[test]
fn an_id_runs_until_it_succeeds_and_then_exits_0_in_silence() {
    let fixture = Fixture::new();
    run(&fixture, "--once a --report report false").is(1, "");
    assert_eq!([&inspected(&fixture)["done"], &inspected(&fixture)["started"]["id"]], [&json!(null), &json!("a")]);
    run(&fixture, "--once a --report report --log-entries=0 printenv RLOCK_ONCE").is(0, "a\n");
    run(&fixture, "--once a --report report -E 9 echo again").is(0, "");
    run(&fixture, "--once a -v echo again").assert_only_message(0, "`job`: `a` was done on ");
    let essence = |report: &Value| json!(["outcome", "once", "attempt", "recorded"].map(|name| &report[name]));
    assert_eq!(
        fixture.reports("report").iter().map(essence).collect::<Value>(),
        json!([["ran", "a", 1, null], ["ran", "a", 2, true], ["already_done", "a", null, null]])
    );
    assert!(fixture.rlock(["inspect", "job"]).done().stdout.contains("  done    a, attempt 2 on "));
    run(&fixture, "--once b echo b").is(0, "b\n");
    run(&fixture, "--once a echo again").is(0, "");
    run(&fixture, "echo plain").is(0, "plain\n");
    fixture.run("other", &["--once", "a", "echo", "other"]).done().is(0, "other\n");
    assert!(inspected(&fixture)["done"]["id"] == "b" && inspected(&fixture)["started"].is_null());
}

#[test]
fn an_id_stays_text() {
    let fixture = Fixture::new();
    for id in ["0", "00", "a/b c", r#"x","id":"0","#, "x", "鍵\\u0000", &"ü".repeat(128)] {
        for printed in [format!("{id}\n"), String::new()] {
            fixture.run("job", &["--once", id, "printenv", "RLOCK_ONCE"]).done().is(0, &printed);
        }
        assert_eq!(inspected(&fixture)["done"]["id"], id);
    }
}

#[test]
fn ten_replicas_wait_for_one_migration_and_all_go_on() {
    let fixture = Fixture::new();
    let first = fixture.holder_until_go(&["--once=v7"]);
    let replicas: Vec<_> = (0..10).map(|_| fixture.run("job", &["-q", "--once=v7", "echo", "again"]).start()).collect();
    fixture.waiting("job", 10);
    fixture.go();
    first.done().is(0, "");
    for replica in replicas {
        replica.done().is(0, "");
    }
}

#[test]
fn a_stop_a_kill_an_overrun_and_a_loss_record_nothing() {
    let fixture = Fixture::new();
    let start = |option: &str| {
        let _ = std::fs::remove_file(fixture.path("up"));
        let script = "trap 'exit 0' TERM; echo > up; until [ -e end ]; do sleep 0.02; done 2>&-";
        let running = fixture.run("job", &["-q", "--once=a", "--ttl=3s", option, "-c", script]).start();
        fixture.written("up");
        running
    };
    let stopped = start("--label=stopped");
    stopped.signal(Signal::SIGTERM);
    stopped.done().assert_message(0, &["`a` is not recorded", "told to stop"]);
    start("--label=killed").signal(Signal::SIGKILL);
    start("--max-runtime=1s").done().code(124);
    let warned = start("--on-lost=warn");
    fixture.rlock(["force-release", "-y", "job"]).done().code(0);
    fixture.write("end", "");
    assert!(warned.done().code(0).stderr.contains("`a` is not recorded"));
    run(&fixture, "-q --once=a --report=report echo ran").is(0, "ran\n");
    assert_eq!(fixture.report()["attempt"], 5);
}

#[test]
fn a_script_that_ends_its_own_helpers_has_succeeded() {
    let fixture = Fixture::new();
    let args = ["--once=a", "-c", "trap '' TERM; kill 0; sleep 0.1"];
    fixture.run("job", &args).under(&["setsid", "--wait"]).done().is(0, "");
    run(&fixture, "--once=a echo again").is(0, "");
}

#[test]
fn attempts_bound_the_starts_and_again_begins_afresh() {
    let fixture = Fixture::new();
    for _ in 0..2 {
        run(&fixture, "--once=a --attempts=2 false").is(1, "");
    }
    run(&fixture, "--once=a --attempts=2 echo").assert_only_message(75, "`a` has no success after 2 attempts");
    run(&fixture, "--once=a --attempts=2 -E9 -qq echo").is(9, "");
    run(&fixture, "--once=a --attempts=2 --skip --report=report echo").is(0, "");
    assert_eq!([&fixture.report()["outcome"], &fixture.report()["cause"]], ["busy", "no_attempts_left"]);
    run(&fixture, "--once=a --attempts=2 --again false").is(1, "");
    run(&fixture, "--once=a --attempts=2 echo ran").is(0, "ran\n");
    run(&fixture, "--once=a --attempts=1 echo again").is(0, "");
    run(&fixture, "--once=a --again echo again").is(0, "again\n");
    run(&fixture, "--once=a echo again").is(0, "");

    let killed =
        fixture.run("job", &["--once=b", "--attempts=1", "--ttl=2s", "-c", "echo > up; exec sleep 600"]).start();
    fixture.written("up");
    killed.signal(Signal::SIGKILL);
    run(&fixture, "-q --once=b --attempts=1 echo").assert_only_message(75, "after 1 attempt,");
}

#[test]
fn several_keys_are_done_only_if_each_is() {
    let fixture = Fixture::new();
    run(&fixture, "-k db --once=a echo first").is(0, "first\n");
    run(&fixture, "-k db --once=a echo again").is(0, "");
    fixture.run("db", &["--once=a", "echo", "again"]).done().is(0, "");
    run(&fixture, "-k zz --once=a --attempts=1 false").is(1, "");
    run(&fixture, "-k zz --once=a --attempts=1 echo").assert_only_message(75, "`zz`: `a` has no success");
    for printed in ["other\n", ""] {
        fixture.run("other", &["-k", "db", "--once=a", "echo", "other"]).done().is(0, printed);
    }
}

#[test]
fn nested_steps_have_their_own_ids_and_the_outer_id_is_the_outer_runs() {
    let fixture = Fixture::new();
    let steps =
        "$R run -k job --once=step echo step && $R run -k job --once=all --attempts=1 echo inner && test -e fixed";
    let outer = || fixture.through("sh", &["-c", &format!("$R run -k job --once=all -c '{steps}'")]).done();
    outer().is(1, "step\ninner\n");
    fixture.write("fixed", "");
    outer().is(0, "inner\n");
    outer().is(0, "");
}

#[test]
fn skips_of_a_done_id_push_no_run_out_of_the_log() {
    let fixture = Fixture::new();
    run(&fixture, "--once=a false").is(1, "");
    (0..41).for_each(|_| run(&fixture, "--once=a true").is(0, ""));
    let stats = until("every server has the log", || {
        fixture.rlock(["stats", "--json"]).done().json().pop().filter(|stats| stats["runs"] == 42)
    });
    assert_eq!(["failed", "succeeded", "already_done", "busy", "cut_off"].map(|name| &stats[name]), [1, 1, 40, 0, 0]);
    let history = fixture.rlock(["history", "--json", "job"]).done().json();
    assert!(history.iter().all(|entry| entry["event"] != "released"), "a release without its run");
}

#[test]
fn mistakes_are_usage_errors() {
    let fixture = Fixture::new();
    for (options, part) in [
        ("--once=", "--once is empty"),
        ("--once=a\r", "--once ends in a carriage return"),
        (&format!("--once={}", "x".repeat(257)), "--once has 257 bytes; give at most 256"),
        ("--once=daily", "write --once-per day"),
        ("--once=10m", "write --once-per 10m"),
        ("--once=a -s", "omit --shared"),
        ("--once-per=day --permits=2", "omit --permits"),
        ("--once=a --once-per=day", "cannot be used with"),
        ("--attempts=2", "add --once"),
        ("--again", "add --once"),
        ("--once=a --attempts=0", "--attempts `0` is not a number of starts"),
        ("--once-per=night", "give hour, day, week, month"),
        ("--once-per=5M", "counts months"),
        ("--once-per=0", "out of range"),
        ("--once-per=201d", "from 1s to 200d"),
        ("--once-per=1.5", "whole seconds"),
    ] {
        run(&fixture, &format!("{options} echo")).assert_only_message(64, part);
    }
}
