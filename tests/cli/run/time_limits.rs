//! `--max-runtime`, `--hold-at-least` and `--jitter`.

use std::time::Duration;

use kit::{is_alive, until};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;
use serde_json::Value;

use super::Fixture;

/// Logs TERM and keeps running; its child ignores TERM.
const STUBBORN: &str = "trap 'echo TERM >> got' TERM; (trap '' TERM; echo $BASHPID > child; exec sleep 100) & \
                        echo $$ > pid; while :; do sleep 0.1; done";

#[test]
fn a_command_that_runs_too_long_is_stopped_with_its_tree_and_then_the_key_passes() {
    let fixture = Fixture::new();
    let args = ["--max-runtime", "3s", "--kill-after", "2500ms", "--report", "report", "--", "bash", "-c", STUBBORN];
    let run = fixture.run("job", &args).start();
    let pid = fixture.written("pid");
    let child = fixture.written("child");
    let alive = format!("grep -qs '^State:.[^ZX]' /proc/{pid}/status /proc/{child}/status && echo overlap; true");
    let next = fixture.waiter("job", 1, &["-q", "--", "sh", "-c", &alive]);
    assert_eq!(fixture.written("got"), "TERM");
    run.done().assert_own_message(124, &["`job`", "--max-runtime", "SIGTERM"]);
    assert!(!is_alive(&pid) && !is_alive(&child));
    next.done().is(0, "");
    let report = fixture.report();
    assert_eq!((&report["outcome"], &report["code"]), (&"max_runtime".into(), &124.into()), "{report}");
    assert!(report["why"].as_str().unwrap().contains("--max-runtime"), "{report}");
}

#[test]
fn an_overrun_is_124_even_after_a_clean_exit_and_a_timely_command_keeps_its_code() {
    let fixture = Fixture::new();
    let line = "trap 'exit 0' TERM; while :; do sleep 0.1; done";
    fixture
        .run("job", &["--max-runtime", "2500ms", "--", "sh", "-c", line])
        .done()
        .assert_own_message(124, &["--max-runtime"]);
    let line = "trap 'exit 0' INT; while :; do sleep 0.1; done";
    let args = ["--max-runtime", "2500ms", "--signal", "INT", "--", "sh", "-c", line];
    fixture.run("job", &args).done().assert_own_message(124, &["SIGINT"]);
    fixture.run("job", &["--max-runtime", "100s", "--", "sh", "-c", "exit 9"]).done().is(9, "");
    fixture.run("job", &["--max-runtime", "0", "--", "sleep", "0.2"]).done().is(0, "");
    assert!(!fixture.is_held("job"));
}

#[test]
fn a_kept_lock_outlives_its_run_says_so_and_ends_by_itself() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let began = BootInstant::now();
    let args = ["--hold-at-least", "6s", "--ttl", "20s", "--", "sh", "-c", "exit 4"];
    fixture.run("job", &args).done().is(4, "");
    let took = BootInstant::now().since(began);
    assert!(took < kit::allowed(Duration::from_secs(3)), "rlock stayed for the lock's sake");
    assert!(!fixture.held("job").process);
    let busy = fixture.run("job", &["-n", "--", "true"]).done();
    busy.assert_message(75, &["`job` is kept until ", " after a run of ", " that ended"]);
    let inspect = fixture.rlock(["inspect", "job"]).done().code(0);
    assert!(inspect.stdout.contains("a run that ended"), "{}", inspect.stdout);
    // A waiter gets the key as soon as the time is up, and not before.
    fixture.run("job", &["-q", "--", "sh", "-c", "exit 5"]).done().is(5, "");
    let took = BootInstant::now().since(began);
    assert!(
        (Duration::from_secs(6)..kit::allowed(Duration::from_secs(8))).contains(&took),
        "the next one ran after {took:?}"
    );
    assert!(!fixture.is_held("job"));
}

#[test]
fn a_kept_lock_may_outlast_its_ttl_but_not_a_longer_run() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    fixture.run("long", &["--ttl", "6s", "--hold-at-least", "1h", "--", "true"]).done().is(0, "");
    assert!(fixture.left("long") > Duration::from_secs(3_590));
    // There is no process to notify, so the key is freed at once.
    fixture.rlock(["force-release", "long", "--yes"]).done().code(0);
    assert!(!fixture.is_held("long"));
    fixture.run("short", &["--hold-at-least", "100ms", "--", "sleep", "0.3"]).done().is(0, "");
    assert!(!fixture.is_held("short"));
    fixture.run("missing", &["--hold-at-least", "1h", "--", "/dev/null"]).done().code(126);
    assert!(!fixture.is_held("missing"));
}

#[test]
fn the_report_of_a_kept_lock_says_until_when_it_is_kept() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let args = ["-v", "--hold-at-least", "1h", "--report", "report", "--", "true"];
    let printed = fixture.run("job", &args).done().code(0).stderr;
    let kept = fixture.report()["kept_until_at"].as_str().unwrap().to_owned();
    let kept_ms = millis(&kept);
    // Matches the store, give or take the reply's latency.
    let until_ms = fixture.held("job").until_ms;
    let is_close = |ms: u64| Duration::from_millis(ms.abs_diff(kept_ms)) <= kit::allowed(Duration::from_secs(1));
    assert!(is_close(until_ms), "{kept} is {kept_ms}, and it ends at {until_ms}");
    let line = format!("rlock: `job`: kept until {kept}, as --hold-at-least asks\n");
    assert!(printed.ends_with(&line), "{printed}");
    // A contender sees the same time.
    let busy = fixture.run("job", &["-n", "--", "true"]).done().code(75).stderr;
    let told = busy.split("is kept until ").nth(1).unwrap().split(',').next().unwrap();
    assert!(is_close(millis(told)), "{busy} {kept}");
    // Null if nothing is kept: the command ran longer, or the option was not given.
    fixture.run("other", &["--hold-at-least", "100ms", "--report", "over", "--", "sleep", "0.3"]).done().is(0, "");
    fixture.run("other", &["--report", "over", "--", "true"]).done().is(0, "");
    let over = fixture.reports("over");
    assert!(over.len() == 2 && over.iter().all(|one| one.get("kept_until_at") == Some(&Value::Null)), "{over:?}");
}

/// Converts an RFC 3339 time to milliseconds since 1970.
fn millis(instant: &str) -> u64 {
    let at = humantime::parse_rfc3339(instant).unwrap();
    u64::try_from(at.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

/// The timeout starts after the delay. The report measures both on the same clock as the timeout.
#[test]
fn a_wait_does_not_count_the_random_delay() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job", &["--ttl", "1h", "--", "sleep", "1000"]);
    let mut longest = Duration::ZERO;
    // Only a delay at least as long as the timeout is conclusive; two in three are.
    for at in 1.. {
        let began = BootInstant::now();
        let args = ["-v", "--jitter", "4s", "-w", "1200ms", "--report", "report", "--", "touch", "ran"];
        let printed = fixture.run("job", &args).done().code(75).stderr;
        let took = BootInstant::now().since(began);
        let delay = printed.split("asking for the lock in ").nth(1).unwrap().split(' ').next().unwrap();
        let delay = match delay.strip_suffix("ms") {
            Some(ms) => Duration::from_millis(ms.parse().unwrap()),
            None => Duration::from_secs_f64(delay.trim_end_matches('s').parse().unwrap()),
        };
        let report = fixture.reports("report").remove(at - 1);
        let waited = report["waited_ms"].as_u64().unwrap();
        assert!(waited >= 1_200, "{report} after {took:?}: {printed}");
        assert!(took >= delay + Duration::from_millis(1_200), "{took:?}: {printed}");
        longest = longest.max(delay);
        if longest >= Duration::from_millis(1_200) || at == 8 {
            break;
        }
    }
    drop(holder);
    assert!(longest > Duration::ZERO && !fixture.path("ran").exists());
}

#[test]
fn a_signal_ends_the_random_delay_before_any_request() {
    let fixture = Fixture::new();
    let run = fixture.run("job", &["-v", "--jitter", "24h", "--report", "report", "--", "true"]).start();
    until("the report exists", || std::fs::exists(fixture.path("report")).unwrap());
    until("its signals are blocked", || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", run.pid())).unwrap();
        let blocked = status.lines().find_map(|line| line.strip_prefix("SigBlk:\t")).unwrap().to_owned();
        u64::from_str_radix(&blocked, 16).unwrap() & 1 << (Signal::SIGTERM as u64 - 1) != 0
    });
    assert!(fixture.inspect("job").queue.is_empty() && !fixture.is_held("job"));
    run.signal(Signal::SIGTERM);
    let done = run.done().died(Signal::SIGTERM);
    assert!(done.stderr.contains("(--jitter)"), "{done:?}");
    assert_eq!(fixture.report()["outcome"], "interrupted");
    fixture.run("job", &["--jitter", "100ms", "--", "true"]).done().is(0, "");
}

#[test]
fn bounds_that_make_no_sense_are_refused() {
    let fixture = Fixture::new();
    for (option, value) in
        [("--max-runtime", "x"), ("--hold-at-least", "25h"), ("--jitter", "-1"), ("--wait-replicas", "-1")]
    {
        fixture.run("job", &[option, value, "--", "true"]).done().assert_message(64, &[option]);
    }
}

#[test]
fn under_an_adopted_claim_a_chosen_grace_stays_and_the_message_has_the_one_in_force() {
    for (outer, inner, in_force) in [("30m", "--ttl=6s --kill-after=1s", "1s"), ("12s", "--ttl=30s", "2s")] {
        let fixture = Fixture::new();
        let command = "trap \"\" TERM; sleep 8; touch late";
        let line = format!("exec \"$R\" run -k job {inner} --max-runtime 0.3s -c '{command}'");
        let run = fixture.run("job", &["--ttl", outer, "-c", &line]).env("R", kit::binary());
        run.done().assert_message(124, &[&format!("KILL in {in_force}")]);
        assert!(!fixture.path("late").exists());
    }
}

kit::long_forms![
    a_kept_lock_outlives_its_run_says_so_and_ends_by_itself,
    the_report_of_a_kept_lock_says_until_when_it_is_kept
];

kit::core_tests![a_kept_lock_may_outlast_its_ttl_but_not_a_longer_run];
