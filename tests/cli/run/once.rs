//! `--once` and `--attempts`. `standalone/once_periods.rs` has the clocks, and `once_faults.rs` the outages.

use std::io::Read as _;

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
    run(&fixture, "--once a --report report -E 9 printenv RLOCK_ONCE").is(0, "");
    run(&fixture, "--once a -v printenv RLOCK_ONCE").assert_only_message(0, "not run: `job`: ID `a` was done on ");
    let essence = |report: &Value| json!(["outcome", "once", "attempt", "recorded"].map(|name| &report[name]));
    assert_eq!(
        fixture.reports("report").iter().map(essence).collect::<Value>(),
        json!([["ran", "a", 1, null], ["ran", "a", 2, true], ["already_done", "a", null, null]])
    );
    assert!(fixture.rlock(["inspect", "job"]).done().stdout.contains("  done    a, attempt 2 on "));
    run(&fixture, "--once b echo b").is(0, "b\n");
    run(&fixture, "--once a printenv RLOCK_ONCE").is(0, "");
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
    let replicas: Vec<_> =
        (0..10).map(|_| fixture.run("job", &["-q", "--once=v7", "sh", "-c", "read x < go"]).start()).collect();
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
        let running = fixture.run("job", &["-q", "--once=a", "--ttl=6s", option, "-c", script]).start();
        fixture.written("up");
        running
    };
    let stopped = start("--label=stopped");
    stopped.signal(Signal::SIGTERM);
    stopped.done().assert_message(0, &["`a` is not recorded", "a signal has interrupted it"]);
    start("--label=killed").signal(Signal::SIGKILL);
    start("--max-runtime=3s").done().code(124);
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
    run(&fixture, "--once=a sh -c false").assert_only_message(64, "was done");
}

#[test]
fn attempts_bound_the_starts_and_again_begins_afresh() {
    let fixture = Fixture::new();
    for _ in 0..2 {
        run(&fixture, "--once=a --attempts=2 false").is(1, "");
    }
    run(&fixture, "--once=a --attempts=2 echo").assert_only_message(75, "`a` has no success after 2 attempts");
    run(&fixture, "--once=a --attempts=2 -E9 -qq false").is(9, "");
    run(&fixture, "--once=a --attempts=2 --skip --report=report false").is(0, "");
    assert_eq!([&fixture.report()["outcome"], &fixture.report()["cause"]], ["busy", "no_attempts_left"]);
    run(&fixture, "--once=a --attempts=2 --again false").is(1, "");
    run(&fixture, "--once=a --attempts=2 echo ran").is(0, "ran\n");
    run(&fixture, "--once=a --attempts=1 echo ran").is(0, "");
    run(&fixture, "--once=a --again echo again").is(0, "again\n");
    run(&fixture, "--once=a echo again").is(0, "");

    let killed =
        fixture.run("job", &["--once=b", "--attempts=1", "--ttl=6s", "-c", "echo > up; exec sleep 600"]).start();
    fixture.written("up");
    killed.signal(Signal::SIGKILL);
    run(&fixture, "-q --once=b --attempts=1 echo").assert_only_message(75, "after 1 attempt,");
}

#[test]
fn each_set_of_keys_is_a_job_of_its_own() {
    let fixture = Fixture::new();
    run(&fixture, "-k db --once=a echo first").is(0, "first\n");
    run(&fixture, "-k db --once=a echo first").is(0, "");
    for printed in ["part\n", ""] {
        fixture.run("db", &["--once=a", "echo", "part"]).done().is(0, printed);
        run(&fixture, "--once=a echo part").is(0, printed);
    }
    run(&fixture, "-k zz --once=a --attempts=1 false").is(1, "");
    run(&fixture, "-k zz --once=a --attempts=1 echo").assert_only_message(75, "not run: `job`: ID `a` has no success");
    for printed in ["other\n", ""] {
        fixture.run("other", &["-k", "db", "--once=a", "echo", "other"]).done().is(0, printed);
    }
    run(&fixture, "--once=a --again false").is(1, "");
    run(&fixture, "-k db --once=a echo first").is(0, "");
}

#[test]
fn nested_steps_have_their_own_ids_and_the_outer_id_is_the_outer_runs() {
    let fixture = Fixture::new();
    let steps = r#""$R" run -k job --once=step echo step &&
        "$R" run -k job --once=all --attempts=1 echo inner && test -e fixed"#;
    let outer = || fixture.through("sh", &["-c", &format!(r#""$R" run -k job --once=all -c '{steps}'"#)]).done();
    outer().is(1, "step\ninner\n");
    fixture.write("fixed", "");
    outer().is(0, "inner\n");
    outer().is(0, "");
}

#[test]
fn a_skip_names_another_command_even_with_skip_and_a_name_gives_it_its_own_ids() {
    let fixture = Fixture::new();
    run(&fixture, "--once=a echo save").is(0, "save\n");
    run(&fixture, "--skip --once=a printf prune").assert_message(64, &["but by `echo`", "--name NAME"]);
    run(&fixture, "--skip --once=a echo prune").assert_message(64, &["but by `echo` with another command line"]);
    run(&fixture, "--skip --once=a echo save 2")
        .assert_only_message(0, "`echo` made that record with another command line");
    run(&fixture, "--skip --once=a echo save 2").is(0, "");
    run(&fixture, "--once=a /bin/echo save").assert_only_message(0, "with another command line");
    run(&fixture, "--skip --once=a echo save").is(0, "");
    run(&fixture, "--once=a --once-name=prune --report=report printenv RLOCK_ONCE").is(0, "a\n");
    run(&fixture, "--once=a --once-name=prune echo renamed").is(0, "");
    assert_eq!([&fixture.report()["once_name"], &inspected(&fixture)["done"]["name"]], ["prune"; 2]);
    let all = fixture.rlock(["inspect", "-v", "job"]).done().stdout;
    for part in ["done    a, attempt 1", "Z (echo)", "done    a of prune, ", "--once=a --name=prune --again"] {
        assert!(all.contains(part), "{all}");
    }
    run(&fixture, "--once=b false").is(1, "");
    run(&fixture, "--skip --once=b --attempts=1 echo").assert_only_message(0, "`false` made that record");
}

#[test]
fn a_success_counts_for_an_edited_schedule_and_a_doubt_is_said_once() {
    let fixture = Fixture::new();
    let tick = |period: &str, word: &str| fixture.run("job", &["--skip", "--once-per", period, "echo", word]).done();
    // The periods begin half a year from today, so that none ends during the test.
    let month = (jiff::tz::TimeZone::UTC.to_datetime(jiff::Timestamp::now()).month() + 5) % 12 + 1;
    let [old, new] = [9, 8].map(|hour| format!("0 {hour} 1 {month} *"));
    fixture.run("job", &["--again", "--once-per", &old, "echo", "save"]).done().is(0, "save\n");
    let _holder = fixture.holder_until_go(&[]);
    tick(&new, "save").assert_only_message(0, "does not catch up");
    for period in [&old, &new] {
        tick(period, "save").is(0, "");
    }
    assert!(fixture.rlock(["inspect", "-v", "job"]).done().stdout.contains("T08:00, skipped as new on "));
    let others = ["a", "b", "c"].map(|word| fixture.run("job", &["--skip", "--once-per", &new, "echo", word]).start());
    let said = others.map(|other| other.done().code(0).stderr).concat();
    assert_eq!(said.matches("with another command line (only if this is a different job,").count(), 1, "{said}");
    tick(&new, "check").is(0, "");
    let ids = fixture.rlock(["inspect", "-v", "--json", "job"]).done().json().remove(0)["ids"].clone();
    assert_eq!(ids.as_array().unwrap().len(), 2, "{ids}");
}

#[test]
fn a_run_with_nothing_to_do_takes_no_lock() {
    let fixture = Fixture::new();
    run(&fixture, "--once=a echo ran").is(0, "ran\n");
    run(&fixture, "--once=b false").is(1, "");
    let _holder = fixture.holder_until_go(&[]);
    let skips: Vec<_> = (0..10).map(|_| fixture.run("job", &["-qn", "--once=a", "echo", "ran"]).start()).collect();
    for skip in skips {
        skip.done().is(0, "");
    }
    run(&fixture, "--once=a echo ran").is(0, "");
    run(&fixture, "--once=b --attempts=1 false").assert_only_message(75, "has no success");
    if fixture.features().detached {
        let kept = || fixture.run("kept", &["--once=a", "--attempts=1", "--hold-at-least=1h", "false"]).done();
        kept().is(1, "");
        kept().assert_only_message(75, "has no success");
    }
}

#[test]
fn a_run_waits_for_the_result_of_the_last_attempt() {
    let fixture = Fixture::new();
    let first = fixture.holder_until_go(&["--once=a"]);
    until("the attempt is counted", || inspected(&fixture)["started"].is_object());
    let second = fixture.waiter("job", 1, &["-q", "--once=a", "--attempts=1", "sh", "-c", "read x < go"]);
    fixture.go();
    first.done().is(0, "");
    second.done().is(0, "");
}

#[test]
fn a_step_that_fails_after_its_nested_run_is_retried() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let script = r#"export RLOCK_CLAIM=$("$R" acquire --ttl=30s -k job)
        for code in 1 0 0; do
            CODE=$code "$R" run -k job --once=a -c '"$R" run -k job --once=a echo ran; exit $CODE'
        done"#;
    fixture.through("sh", &["-c", script]).done().is(0, "ran\nran\n");
}

#[test]
fn nested_runs_side_by_side_take_turns_at_an_id() {
    let fixture = Fixture::new();
    let _outer = fixture.run("job", &["-c", "echo $RLOCK_CLAIM > claim; exec sleep 600"]).start();
    let claim = fixture.written("claim");
    fixture.fifo("go");
    let line = "echo $RLOCK_TURN >> ran; read x < go";
    let step = |wait| fixture.run("job", &[wait, "--once=a", "-c", line]).env("RLOCK_CLAIM", &claim);
    let first = step("-n").start();
    let turn = fixture.written("ran");
    step("-n").done().assert_only_message(75, "take turns");

    // These runs do not wait for the first one's turn, and neither does a run of an earlier release.
    let step = |wait| step(wait).env("RLOCK_TURN", &turn);
    step("-n").done().assert_only_message(75, "not run: `job`: ID `a` is running under the same claim");
    let second = step("-w1h").start();
    second.await_message();
    fixture.go();
    first.done().code(0);
    second.done().assert_only_message(0, "waiting for its result");
    assert_eq!(fixture.lines("ran").len(), 1);
}

#[test]
fn again_is_never_without_effect_in_silence() {
    let fixture = Fixture::new();
    let steps = r#""$R" run -k job --once=b echo kept; "$R" run -k job --once=c ${RLOCK_AGAIN:+--again} echo follows"#;
    let outer =
        |option| fixture.run("job", &["--skip", "--once=a", option, "-c", steps]).env("R", kit::binary()).done();
    outer("-x").is(0, "kept\nfollows\n");
    let again = outer("--again");
    again.assert_message(0, &["`b` was done", "the run around it has --again"]);
    assert_eq!(again.stdout, "follows\n");
    let _holder = fixture.holder_until_go(&[]);
    outer("--again").assert_only_message(0, "is held by");
}

#[test]
fn at_a_terminal_a_run_that_is_done_says_so() {
    let fixture = Fixture::new();
    run(&fixture, "--once=a true").is(0, "");
    for (option, is_said) in [("-x", true), ("--skip", true), ("-qq", false)] {
        let terminal = nix::pty::openpty(None, None).unwrap();
        let mut command = fixture.run("job", &[option, "--once=a", "true"]);
        assert!(command.0.stderr(terminal.slave).status().unwrap().success());
        drop(command);
        let mut shown = String::new();
        // The read ends with an error, since the other side is closed.
        std::fs::File::from(terminal.master).read_to_string(&mut shown).unwrap_err();
        assert_eq!(shown.contains("`a` was done on "), is_said, "{option}: {shown}");
    }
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
        ("--once=@weekly", "write --once-per @weekly"),
        ("--once=a --once-name=", "--name is empty"),
        (&format!("--once=a --once-name={}", "x".repeat(65)), "give at most 64"),
        ("--once-per=0\t0\t30\t2\t*", "never fires"),
        ("--once-per=0\t0\t29\t2\t*", "over 400 days"),
        ("--once-per=0\t0\t0\t*\t*\t*", "has 6 fields"),
        ("--once-per=60\t*\t*\t*\t*", "is not a cron expression"),
        ("--once-per=@reboot", "is not a period"),
        ("--once-per=0\t0\t*\t*\t*\r", "carriage return"),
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

#[test]
fn a_host_whose_clock_is_in_another_period_than_the_servers_runs_nothing() {
    const HOUR_MS: u64 = 3_600_000;
    const DAY_MS: u64 = 24 * HOUR_MS;
    let fixture = Fixture::new();
    let clocks = kit::Clocks::new();
    let now_ms = rlock::clock::wall_ms();
    // A zone in which it is about noon.
    let zone = format!("UTC{}", (now_ms % DAY_MS / HOUR_MS).cast_signed() - 12);
    let tick = |at_ms, options: &[&str]| {
        clocks.at(at_ms, fixture.run("job", &[options, &["--once-per=day", "echo"]].concat()).env("TZ", &zone)).done()
    };
    // In the past, the server's certificate is not valid yet.
    let has_past = !fixture.url().starts_with("rediss:");
    // ZooKeeper does not show its clock to a run that skips, so the record would seem to be dated ahead.
    let first_ms = if has_past && !fixture.url().starts_with("zk") { now_ms - 3 * HOUR_MS } else { now_ms };
    tick(first_ms, &[]).is(0, "\n");
    tick(first_ms, &[]).is(0, "");
    tick(now_ms + 3 * HOUR_MS, &[]).is(0, "");

    let behind = has_past.then_some(now_ms - 3 * DAY_MS);
    for at_ms in [now_ms + 15 * HOUR_MS].into_iter().chain(behind) {
        // The local store has no clock of its own.
        if Fixture::detects_death() {
            tick(at_ms, &[]).is(0, "\n");
            continue;
        }
        let [host, server] = [at_ms, now_ms].map(|at_ms| rlock::text::instant(at_ms)[.."2027-03".len()].to_owned());
        tick(at_ms, &[]).assert_message(78, &["host's clock says", &host, &server, "--again"]);
        assert!(fixture.rlock(["status"]).done().code(1).stdout.contains("a clock is wrong"));
        assert_eq!(tick(at_ms, &["--again"]).code(0).stdout, "\n");
    }
}

kit::core_tests![
    a_second_line_exits_64_in_its_second_period,
    a_host_whose_clock_is_in_another_period_than_the_servers_runs_nothing,
    a_run_with_nothing_to_do_takes_no_lock,
    an_id_runs_until_it_succeeds_and_then_exits_0_in_silence,
    attempts_bound_the_starts_and_again_begins_afresh,
    each_set_of_keys_is_a_job_of_its_own
];

#[test]
fn a_second_line_exits_64_in_its_second_period() {
    let fixture = Fixture::new();
    let on = |day: u8, command: &str| run(&fixture, &format!("--skip --once=2021-03-0{day} {command}"));
    on(1, "echo backup").is(0, "backup\n");
    on(1, "echo prune").assert_only_message(0, "another command line");
    on(2, "echo backup").is(0, "backup\n");
    on(2, "echo prune").assert_message(64, &["has again taken the period", "the same name on every host"]);
    on(3, "echo backup").is(0, "backup\n");
    assert!(fixture.rlock(["status"]).done().code(1).stdout.contains("needs a --name"));
}
