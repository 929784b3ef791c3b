//! Every way in which a run can start and end, against everything that reports on it.

use kit::{Running, until};
use serde_json::Value;

use super::Fixture;
use crate::cli::support::metrics::of_run;

/// `RUN` is the run in question, on the key `$K`. `hold` keeps a key busy by a run that is not logged.
const PRELUDE: &str = r#"
alias RUN='"$R" run -k $K --report $K.json --metrics $K.prom'
SLEEP='touch $K.up; exec sleep 600'
hold() {
    "$R" run -k ${1:-$K} --log-entries 0 sleep 600 & holder=$!
    trap 'kill $holder; wait $holder || true' EXIT
    await "$R" ttl ${1:-$K}
}
await() { until "$@"; do sleep 0.02; done; }
up() { await test -e $K.up; }
is_free() { ! "$R" ttl $K; }
"#;

/// A way to end: the key, the script, the result, and the cause.
type Case = (&'static str, &'static str, &'static str, Option<&'static str>);

const CASES: &[Case] = &[
    ("success", "RUN true", "succeeded", None),
    ("reader", "RUN -s true", "succeeded", None),
    ("kept", "RUN --hold-at-least 1s true", "succeeded", None),
    ("once", "RUN --once a true", "succeeded", None),
    ("nested-failure", r#"RUN -c '"$R" run -k $K false; true'"#, "succeeded", None),
    ("failure", "RUN false", "failed", None),
    ("own-75", "RUN -c 'exit 75'", "failed", None),
    ("failing-reader", "RUN -s false", "failed", None),
    ("kept-failure", "RUN --hold-at-least 1s false", "failed", None),
    ("crash", "RUN -c 'kill -9 $$'", "failed", None),
    ("overrun", r#"RUN --max-runtime 0.2 -c 'trap "exit 0" TERM; sleep 600'"#, "failed", None),
    ("not-found", "RUN no-such-command", "failed", None),
    ("not-executable", "touch $K.sh; RUN ./$K.sh", "failed", None),
    ("bad-interpreter", "echo '#!/no/such' > $K.sh; chmod +x $K.sh; RUN ./$K.sh", "failed", None),
    ("keeper-killed", "RUN -c 'kill -9 $PPID; sleep 600'", "failed", None),
    ("stopped", r#"RUN -c "$SLEEP" & up; kill $!; wait"#, "failed", Some("stopped")),
    (
        "stopped-with-0",
        r#"RUN -c 'trap "exit 0" TERM; touch $K.up; sleep 600 & wait' & up; kill $!; wait"#,
        "failed",
        Some("stopped"),
    ),
    (
        "tree-stopped",
        "RUN -v --hold-tree -c 'sleep 600 &' 2> $K.err & await grep -q exited $K.err; kill $!; wait",
        "failed",
        Some("stopped"),
    ),
    (
        "parent-died",
        r#"(RUN --die-with-parent -c 'trap "exit 0" TERM; touch $K.up; sleep 600 & wait' & up); await test -e $K.prom"#,
        "failed",
        Some("stopped"),
    ),
    ("interrupted", "hold; RUN true 2> $K.err & await grep -q waiting $K.err; kill $!; wait $!", "failed", None),
    (
        "interrupted-early",
        "RUN -v --jitter 24h true 2> $K.err & await grep -q jitter $K.err; kill $!; wait",
        "failed",
        None,
    ),
    ("timeout", "hold; RUN -w 1 true", "busy", Some("timed_out")),
    ("timeout-with-0", "hold; RUN -w 1 -E 0 true", "busy", Some("timed_out")),
    ("timeout-on-later-key", "hold z; RUN -k z -w 1 true", "busy", Some("timed_out")),
    ("timeout-on-earlier-key", "hold a; RUN -k a -w 1 true", "busy", Some("timed_out")),
    ("skip", "hold; RUN --skip true", "busy", None),
    ("nonblock", "hold; RUN -n true", "busy", None),
    ("skip-on-other-key", "hold y; RUN -k y --skip true", "busy", None),
    (
        "no-attempts",
        r#""$R" run -k $K --log-entries 0 --once a false; RUN --once a --attempts 1 true"#,
        "busy",
        Some("no_attempts_left"),
    ),
    (
        "superseded",
        r#""$R" run -k $K --log-entries 0 --supersede=2 true; RUN --supersede=1 true"#,
        "busy",
        Some("superseded"),
    ),
    (
        "displaced",
        r#"hold; RUN --supersede true 2> $K.err & await grep -q waiting $K.err
         "$R" run -k $K --log-entries 0 --supersede -w 1 true; wait $!"#,
        "busy",
        Some("superseded"),
    ),
    ("done", r#""$R" run -k $K --log-entries 0 --once a true; RUN --once a true"#, "already_done", None),
    ("forced", r#"RUN -c "$SLEEP" & up; "$R" force-release -y $K; wait"#, "force_released", None),
    ("forced-now", r#"RUN -c "$SLEEP" & up; "$R" force-release -y --now $K; wait"#, "force_released", None),
    ("frozen", r#"RUN --ttl 6s -c "$SLEEP" & up; kill -STOP $!; await is_free; kill -CONT $!; wait"#, "lost", None),
    (
        "frozen-with-0",
        r#"RUN --ttl 6s --on-lost warn -c 'touch $K.up; until grep -q lost $K.err; do sleep 0.02; done' 2> $K.err &
         up; kill -STOP $!; await is_free; "$R" run -k $K --log-entries 0 true; kill -CONT $!; wait"#,
        "lost",
        None,
    ),
    // These cannot write a report.
    ("killed", r#""$R" run -k $K --ttl 6s -c "$SLEEP" & up; kill -9 $!; await is_free"#, "lost", None),
    ("no-report", r#""$R" run -k $K --report no/such/file true"#, "failed", None),
    ("abandoned", r#""$R" acquire -k $K --ttl 2s; await is_free"#, "lost", None),
];

const RESULTS: [&str; 6] = ["succeeded", "failed", "busy", "lost", "force_released", "already_done"];

fn start(fixture: &Fixture, key: &str, script: &str) -> Running {
    let quiet = format!("{PRELUDE}\n{{ {script}\n}} > $K.out 2>&1");
    fixture.through("sh", &["-c", &quiet]).env("K", key).start()
}

fn json(fixture: &Fixture, line: &str) -> Vec<Value> {
    fixture.rlock(line.split(' ').chain(["--json"])).done().json()
}

/// The value of a sample.
fn sample(metrics: &str, name: &str, labels: &str) -> f64 {
    let start = format!("rlock_{name}{{{labels}}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&start)).expect(&start).parse().unwrap()
}

fn is_failure(&(_, _, result, cause): &Case) -> bool {
    matches!(result, "failed" | "lost" | "force_released") || cause == Some("timed_out")
}

/// Whether `history --failed`, `stats`, `check` and `metrics` each show a failure.
fn shows_failure(fixture: &Fixture, key: &str) -> [bool; 4] {
    let metrics = fixture.rlock(["metrics", key]).done().stdout;
    [
        !json(fixture, &format!("history --failed {key}")).is_empty(),
        !json(fixture, &format!("stats {key}"))[0]["last_failure_at"].is_null(),
        !json(fixture, &format!("check {key} --max-age=1h"))[0]["last_failure_age_ms"].is_null(),
        sample(&metrics, "last_failure_timestamp_seconds", &format!("key={key:?}")) > 0.0,
    ]
}

fn file_shows_failure(fixture: &Fixture, key: &str) -> bool {
    let metrics = of_run(fixture, &format!("{key}.prom"));
    let labels = [true, false].map(|shared| format!("key={key:?},shared=\"{shared}\""));
    labels.iter().any(|labels| sample(&metrics, "run_last_failure_timestamp_seconds", labels) > 0.0)
}

fn assert_store_agrees(fixture: &Fixture, ending: &Case) {
    let &(key, _, result, cause) = ending;
    // The servers of a quorum let a lease expire one after the other.
    let counted = until(&format!("{key} is logged"), || {
        let mut counted = json(fixture, &format!("history {key}"));
        counted.retain(|entry| RESULTS.iter().any(|result| entry["result"] == *result));
        (!counted.is_empty()).then_some(counted)
    });
    let logged: Vec<_> = counted.iter().map(|entry| (entry["result"].as_str(), entry["cause"].as_str())).collect();
    assert_eq!(logged, [(Some(result), cause)], "history of {key}");
    let stats = json(fixture, &format!("stats {key}")).remove(0);
    let metrics = fixture.rlock(["metrics", key]).done().stdout;
    for name in RESULTS {
        let count = u8::from(name == result);
        let exported = sample(&metrics, "runs_total", &format!("key={key:?},result={name:?}"));
        assert_eq!((&stats[name], exported), (&count.into(), count.into()), "{name} of {key}");
    }
    let timeouts = u8::from(cause == Some("timed_out"));
    let exported = sample(&metrics, "wait_timeouts_total", &format!("key={key:?}"));
    assert_eq!((&stats["timeouts"], exported), (&timeouts.into(), timeouts.into()), "timeouts of {key}");
    let successes = [
        json(fixture, &format!("check {key} --max-age=1h"))[0]["code"] == 0,
        !stats["last_success_at"].is_null(),
        sample(&metrics, "last_success_timestamp_seconds", &format!("key={key:?}")) > 0.0,
    ];
    assert_eq!(successes, [result == "succeeded"; 3], "success of {key}");
    assert_eq!(shows_failure(fixture, key), [is_failure(ending); 4], "failure of {key}");
}

fn assert_run_agrees(fixture: &Fixture, ending: &Case) {
    let &(key, _, result, cause) = ending;
    let report = fixture.reports(&format!("{key}.json")).remove(0);
    assert_eq!((report["result"].as_str(), report["cause"].as_str()), (Some(result), cause), "report of {key}");
    let metrics = of_run(fixture, &format!("{key}.prom"));
    let flags = [
        sample(&metrics, "run_result", &format!("key={key:?},result={result:?}")) > 0.0,
        sample(&metrics, "run_wait_timed_out", &format!("key={key:?}")) > 0.0,
        file_shows_failure(fixture, key),
    ];
    assert_eq!(flags, [true, cause == Some("timed_out"), is_failure(ending)], "--metrics of {key}");
}

#[test]
#[ignore = "slow: takes 17 s"]
fn all_outputs_agree_and_only_a_success_hides_a_failure() {
    let fixture = Fixture::new();
    let is_possible = |(_, script, ..): &&Case| {
        let is_detached = script.contains("acquire") || script.contains("--hold-at-least");
        (!is_detached || fixture.features().detached)
            // There, a stopped run keeps its lock.
            && !(script.contains("kill -STOP") && Fixture::detects_death())
            && (!script.contains("RUN -s") || fixture.takes("-s"))
            && (!script.contains("--supersede") || fixture.features().supersede)
    };
    let all: Vec<_> = CASES.iter().filter(is_possible).copied().collect();
    // A few at a time, so that the short leases survive on a busy machine.
    for cases in all.chunks(6) {
        let runs: Vec<_> = cases.iter().map(|(key, script, ..)| start(&fixture, key, script)).collect();
        for run in runs {
            run.done();
        }
    }
    let has_report = |(_, script, ..): &Case| script.contains("RUN");
    for ending in &all {
        assert_store_agrees(&fixture, ending);
        if has_report(ending) {
            assert_run_agrees(&fixture, ending);
        }
    }
    for ending @ &(key, ..) in all.iter().filter(|ending| is_failure(ending)) {
        // Each of these would push the failure's entry out of a log this short.
        let hide = "hold; RUN --log-entries=2 --skip true; RUN --log-entries=2 -n true";
        start(&fixture, key, hide).done();
        if key != "failing-reader" && fixture.takes("-s") {
            start(&fixture, key, "RUN --log-entries=2 -s true").done().code(0);
        }
        assert_eq!(shows_failure(&fixture, key), [true; 4], "{key}");
        assert_eq!(file_shows_failure(&fixture, key), has_report(ending), "{key}");
        fixture.rlock(["check", key, "--max-age=1h"]).done().code(1);
        start(&fixture, key, "RUN --log-entries=2 true").done().code(0);
        // Only `history --failed` still has it.
        assert_eq!(shows_failure(&fixture, key), [true, false, false, false], "{key}");
        assert!(!file_shows_failure(&fixture, key), "{key}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_success_that_is_reported_late_hides_no_later_failure() {
    let fixture = Fixture::on_server();
    let script = r#"
        RUN --ttl 6s --once a -c 'touch $K.up; until [ -e $K.end ]; do sleep 0.02; done' &
        up; kill -STOP $!; touch $K.end; await is_free
        "$R" run -k $K --once a false; kill -CONT $!; wait"#;
    start(&fixture, "job", script).done();
    let report = fixture.reports("job.json").remove(0);
    assert!(report["result"] == "succeeded" && report["recorded"] == false, "{report}");
    assert!(fixture.written("job.out").contains("another attempt has begun"));
    assert_eq!(shows_failure(&fixture, "job"), [true; 4]);
    let stats = json(&fixture, "stats job").remove(0);
    assert_eq!(["lost", "failed", "succeeded", "cut_off"].map(|name| &stats[name]), [1, 1, 1, 0]);
    fixture.run("job", &["--once=a", "echo", "retried"]).done().is(0, "retried\n");
}

#[test]
#[ignore = "slow: takes 3 s"]
fn a_flood_of_skips_is_counted_and_pushes_no_run_out() {
    let fixture = Fixture::new();
    fixture.run("job", &["false"]).done().is(1, "");
    fixture.run("job", &["true"]).done().is(0, "");
    let _holder = fixture.holder_until_go(&[]);
    (0..140).for_each(|_| fixture.run("job", &["--skip", "true"]).done().is(0, ""));
    for options in ["job", "job --since=1h"] {
        let stats = json(&fixture, &format!("stats {options}")).remove(0);
        assert_eq!(["runs", "failed", "busy", "cut_off"].map(|name| &stats[name]), [142, 1, 140, 0]);
    }
    let failed = fixture.rlock(["history", "--failed", "job"]).done();
    assert!(failed.stdout.contains("failed, exit 1") && failed.stderr.is_empty(), "{failed:?}");
    fixture.rlock(["history", "job"]).done().assert_message(0, &["is cut: it lacks 76 earlier skips"]);
}

#[test]
fn a_failure_outlasts_the_age_of_the_log_which_says_that_it_is_cut() {
    let fixture = Fixture::new();
    for (command, code) in [("true", 0), ("false", 1)] {
        fixture.run("job", &["--log-max-age=100ms", command]).done().is(code, "");
    }
    until("the entries have expired", || json(&fixture, "history job").len() == 1);
    let failed = fixture.rlock(["history", "--failed", "job"]).done();
    failed.assert_message(0, &["is cut: it lacks 1 earlier run "]);
    assert!(failed.stdout.contains("failed, exit 1"), "{failed:?}");
    let stats = json(&fixture, "stats job").remove(0);
    assert_eq!(["failed", "cut_off"].map(|name| &stats[name]), [1, 1]);
    assert!(fixture.rlock(["check", "job", "--max-age=1h"]).done().code(0).stdout.contains("; last failure "));
}

#[test]
fn readers_count_only_on_a_key_without_writers() {
    let fixture = Fixture::new();
    kit::needs!(fixture.takes("-s"));
    let check = |options: &[&str]| fixture.rlock(["check", "job", "--max-age=1h"].iter().chain(options)).done();
    fixture.run("job", &["-s", "true"]).done().is(0, "");
    check(&[]).code(0);
    fixture.run("job", &["false"]).done().is(1, "");
    assert!(check(&[]).code(1).stdout.contains("count only with --shared"));
    check(&["--shared"]).code(0);
}

#[test]
fn a_kept_lock_is_no_stuck_job() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    fixture.run("job", &["--hold-at-least=23h", "true"]).done().is(0, "");
    until("it is old", || json(&fixture, "inspect job")[0]["holders"][0]["held_ms"].as_u64() > Some(1));
    assert!(fixture.rlock(["check", "job", "--max-held=1ms"]).done().code(0).stdout.contains("after a run that ended"));
    fixture.run("job", &["--skip", "--warn-held=1ms", "echo"]).done().is(0, "");
    for args in [&["list"][..], &["inspect", "job"]] {
        assert!(fixture.rlock(args).done().code(0).stdout.contains(", a run that ended"));
    }
    assert_eq!(json(&fixture, "list")[0]["holders"][0]["ended"], true);
    assert!(!fixture.rlock(["metrics"]).done().code(0).stdout.contains("rlock_holder_age_seconds{"));
}

kit::core_tests![a_kept_lock_is_no_stuck_job, readers_count_only_on_a_key_without_writers];
