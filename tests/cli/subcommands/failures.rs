//! What failed last night: the log and the metrics keep failures, and say what they were.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::Fixture;
use super::acquire_release::acquire;
use crate::cli::support::sandbox::ELSEWHERE;
use crate::cli::support::tmux::raw;

/// These fields of each line that rlock prints.
fn fields<const N: usize>(fixture: &Fixture, line: &str, names: [&str; N]) -> Value {
    fixture.through("sh", &["-c", &format!(r#""$R" {line} --json > output"#)]).done().code(0);
    fixture.reports("output").iter().map(|entry| json!(names.map(|name| &entry[name])[..])).collect()
}

fn script(fixture: &Fixture, text: &str) {
    fixture.through("sh", &["-c", &format!("{text}; true")]).done().code(0);
}

#[test]
fn a_run_whose_rlock_got_term_was_told_to_stop_but_not_one_whose_command_got_it() {
    let fixture = Fixture::new();
    for (key, trap) in [("dies", "-"), ("exits", "'exit 3'")] {
        let line = format!("trap {trap} TERM; echo > {key}; while :; do sleep 0.05; done");
        let run = fixture.run(key, &["-c", &line]).start();
        fixture.written(key);
        run.signal(Signal::SIGTERM);
        run.done();
    }
    fixture.run("own", &["-c", "kill $$"]).done();
    for (key, cause) in [("dies", "interrupted on "), ("exits", "interrupted on "), ("own", "killed by SIGTERM on ")] {
        for subcommand in ["status", "inspect"] {
            let shown = fixture.rlock([subcommand, key]).done().code(1).stdout;
            assert!(shown.contains(cause), "{shown}");
        }
    }
}

#[test]
fn in_ci_the_skip_of_an_id_says_why() {
    let fixture = Fixture::new();
    let run = |ci: &str, args: &[&str]| fixture.run("job", &[args, &["true"]].concat()).env("CI", ci).done();
    for id in ["--once=v1", "--once=v2", "--once-per=200d"] {
        run("true", &[id]).is(0, "");
    }
    for options in [&["--once=v1"][..], &["--once=v1", "--skip"]] {
        run("true", options).assert_message(0, &["not run: ", "ID `v1` was done on ", " (--again runs it anyway)"]);
    }
    run("false", &["--once=v1"]).is(0, "");
    run("true", &["--once=v1", "-qq"]).is(0, "");
    run("true", &["--once-per=200d"]).is(0, "");
}

/// With a directory `metrics`, in which the users of a group's store can replace each other's files.
fn with_metrics() -> Fixture {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path("metrics")).unwrap();
    fs::set_permissions(fixture.path("metrics"), fs::Permissions::from_mode(0o777)).unwrap();
    fixture
}

#[test]
fn successes_do_not_push_out_the_last_twenty_failures() {
    let fixture = Fixture::new();
    script(&fixture, r#"for code in $(seq 22); do "$R" run -k job -c "exit $code"; done"#);
    script(&fixture, r#"for turn in $(seq 40); do "$R" run -k job true; done"#);
    let codes: Vec<_> = (3..=22).map(|code| [code]).collect();
    assert_eq!(fields(&fixture, "history --failed job", ["code"]), json!(codes));
    assert_eq!(fields(&fixture, "stats", ["failed", "succeeded", "cut_off"]), json!([[0, 21, 41]]));
    fixture.run("job", &["--log-max-age=1ms", "true"]).done().is(0, "");
    assert_eq!(fields(&fixture, "history --failed job", ["code"]), json!([]));
}

#[test]
fn steps_are_logged_and_their_job_counts_once() {
    let fixture = with_metrics();
    kit::needs!(fixture.features().detached);
    let job = |steps: &[(&str, i32)]| {
        // One shell, since only the user who acquired can adopt.
        let steps: Vec<_> = steps.iter().map(|(line, code)| format!("{line}; [ $? = {code} ] || exit 1")).collect();
        let steps = steps.join("; ");
        let job =
            format!(r#"export RLOCK_CLAIM=$("$R" acquire --ttl=30s -q -k job); {steps}; "$R" release $RLOCK_CLAIM"#);
        fixture.through("bash", &["-c", &job]).done().code(0);
    };
    let has_failure = || {
        let is_clean = |line: &String| line.ends_with(r#"shared="false"} 0.0"#);
        let in_file = !fixture.lines("metrics/rlock-job.prom").iter().any(is_clean);
        [in_file, !fields(&fixture, "stats", ["last_failure_at"])[0][0].is_null()]
    };
    job(&[
        (r#""$R" run -k job --metrics metrics --keep-stderr -c 'echo why >&2; "$R" run -k job false; exit 43'"#, 43),
        (r#""$R" run -k job --metrics metrics no-such-command"#, 127),
        (r#""$R" run -k job --metrics metrics true"#, 0),
    ]);
    let failed = json!([["step", 43, "why\n"], ["step", 127, null]]);
    assert_eq!(fields(&fixture, "history --failed job", ["event", "code", "stderr"]), failed);
    assert_eq!(fields(&fixture, "history job", ["event"]).to_string().matches("step").count(), 3);
    assert_eq!(fields(&fixture, "stats", ["runs", "released"]), json!([[1, 1]]));
    assert_eq!(has_failure(), [true; 2], "a later step of the same job mends nothing");
    job(&[(r#""$R" run -k job --metrics metrics true"#, 0)]);
    assert_eq!(has_failure(), [false; 2]);
    assert_eq!(fields(&fixture, "stats", ["runs", "last_success_at"]), json!([[2, null]]));
}

#[test]
fn a_rollback_does_not_end_the_failure_of_a_step() {
    let fixture = with_metrics();
    kit::needs!(fixture.features().detached);
    let job = |key: &str, steps: &str| {
        let run = format!(r#"run() {{ "$R" run -k {key} --metrics metrics "$@"; }}"#);
        let acquire = format!(r#"export RLOCK_CLAIM=$("$R" acquire --ttl=30s -q -k {key})"#);
        fixture
            .through("bash", &["-c", &format!(r#"{run}; {acquire}; {steps}; "$R" release $RLOCK_CLAIM"#)])
            .done()
            .code(0);
    };
    let is_clean = |line: &String| line.ends_with(r#"shared="false"} 0.0"#);
    let is_clean_in_file = |key| fixture.lines(&format!("metrics/rlock-{key}.prom")).iter().any(is_clean);

    job("job", "run test 1 = 2");
    job("job", "run sleep 0");
    fixture.run("job", &["--metrics", "metrics", "sleep", "0"]).done().code(0);
    let shown = fixture.rlock(["status", "job"]).done().code(1).stdout;
    assert!(shown.contains("exit 1") && !is_clean_in_file("job"), "{shown}");
    job("job", "run test 1 = 1");
    fixture.rlock(["status", "job"]).done().code(0);
    assert!(is_clean_in_file("job"));

    job("named", "run --name deploy test 1 = 2");
    job("named", "run --name rollback test 1 = 1");
    fixture.rlock(["status", "named"]).done().code(1);
    job("named", "run --name deploy sleep 0");
    fixture.rlock(["status", "named"]).done().code(0);

    fixture.run("named", &["false"]).done().code(1);
    job("named", "run --name false test 1 = 2");
    job("named", "run --name false test 1 = 1");
    fixture.rlock(["status", "named"]).done().code(1);
}

#[test]
fn the_signal_that_killed_a_command_is_named() {
    let fixture = Fixture::new();
    script(&fixture, r#""$R" run -k job -c 'kill -KILL $$'; "$R" run -k job -c 'exit 137'"#);
    assert_eq!(fields(&fixture, "history --failed job", ["code", "signal"]), json!([[137, 9], [137, null]]));
    let table = fixture.rlock(["history", "job"]).done().code(0).stdout;
    assert_eq!(table.matches("failed, exit 137, killed by SIGKILL\n").count(), 1, "{table}");
}

#[test]
#[ignore = "needs root"]
fn a_release_on_another_host_is_logged_with_its_author() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &[]);
    let renamed = ["unshare", "--uts", "sh", "-c", "hostname web9 && exec \"$@\"", "sh"];
    fixture.rlock(["release", &claim]).under(&renamed).under(&ELSEWHERE).done().is(0, "");
    let authors = fields(&fixture, "history job", ["released_by", "by"]);
    assert!(authors[1][0]["host"] == "web9" && authors[1][1].is_null(), "{authors}");
    let table = fixture.rlock(["history", "job"]).done().code(0).stdout;
    assert!(table.contains("released, by root@web9 (rlock pid "), "{table}");
}

#[test]
#[ignore = "needs tmux"]
fn a_terminal_shows_consecutive_skips_in_one_line_and_stderr_below_its_run() {
    let fixture = Fixture::new();
    script(&fixture, r#""$R" run -k job --keep-stderr -c 'printf "one\n\033[2Jtwo\n" >&2; exit 1'"#);
    script(&fixture, r#"for tick in $(seq 31); do "$R" run -k job --skip --once a true; done"#);
    let shown = |args| raw(&fixture, &format!(r#"stty cols 200 rows 24; "$R" history {args}"#), 0).replace('\r', "");
    let table = shown("job");
    let lines: Vec<_> = table.lines().filter(|line| !line.contains("rlock:")).collect();
    let [_, _, _, "    > one", "    > \\x1b[2Jtwo", .., run, skips] = lines[..] else { panic!("{table}") };
    assert!(run.contains("succeeded, once a") && skips.contains(" already done since "), "{table}");
    assert!(shown("-n 2 job").contains("succeeded, once a"));
    assert!(fixture.rlock(["history", "job"]).done().code(0).stdout.matches("already done").count() > 15);
}

#[test]
fn in_a_directory_of_metrics_one_job_does_not_erase_the_failure_of_another() {
    let fixture = with_metrics();
    fixture.write("config", "metrics = 'metrics'");
    fixture.run("job:a", &["--config=config", "-k", "x/y", "false"]).done().is(1, "");
    fixture.run("job:b", &["--config=config", "true"]).done().is(0, "");
    for (name, key, code) in [("job:a", "job:a", 1), ("x%2Fy", "x/y", 1), ("job:b", "job:b", 0)] {
        let lines = fixture.lines(&format!("metrics/rlock-{name}.prom"));
        assert!(lines.contains(&format!("rlock_run_exit_code{{key=\"{key}\"}} {code}")), "{lines:?}");
        assert!(lines.iter().all(|line| line.starts_with('#') || line.contains(key)), "{lines:?}");
    }
    assert_eq!(fs::read_dir(fixture.path("metrics")).unwrap().count(), 3);
}

#[test]
fn a_run_that_replaces_the_metrics_of_another_key_says_so() {
    let fixture = with_metrics();
    let run = |key| fixture.run(key, &["--skip", "--metrics=metrics/job.prom", "true"]).done();
    run("a").is(0, "");
    run("a").is(0, "");
    run("b")
        .assert_only_message(0, "job.prom had the metrics of `a`, which are now gone; pass its directory to --metrics");
}

/// Asserts that every subcommand that tells of the failure of `job` has these words.
#[track_caller]
fn assert_told(fixture: &Fixture, words: &[&str]) {
    for line in ["status", "check", "check job", "check job --max-age 1h", "inspect job"] {
        let text = fixture.rlock(line.split(' ')).done().stdout;
        assert!(words.iter().all(|word| text.contains(word)), "{line}: {text}");
    }
}

#[test]
fn the_reason_is_the_line_that_names_the_error() {
    let fixture = Fixture::new();
    let path = "/long".repeat(50);
    fixture.write("said", format!("pg_dump: error: connection on {path} failed: refused\n\tIs the server running?\n"));
    script(&fixture, r#""$R" run -k job --keep-stderr -c 'cat said >&2; exit 1'"#);
    assert_told(&fixture, &[": pg_dump: error: connection on /long", "/long failed: refused"]);
    script(&fixture, r#""$R" run -k job /dev/null"#);
    assert_told(&fixture, &["command cannot be run on "]);
}

#[test]
fn a_force_release_is_told_with_who_and_why() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    fixture.rlock(["force-release", "-y", "--label=on call", "--reason=hangs on NFS", "job"]).done().code(0);
    holder.done().code(79);
    assert_told(&fixture, &["force-released on ", " by ", "(on call, rlock pid ", "): hangs on NFS"]);
    // Skips push the entry out of what `status` reads.
    let _holder = fixture.holder_until_go(&[]);
    script(&fixture, r#"for tick in $(seq 41); do "$R" run -k job --skip true; done"#);
    let status = fixture.rlock(["status"]).done().code(1).stdout;
    assert!(status.contains("(on call, rlock pid ") && status.contains("): hangs on NFS"), "{status}");
}

#[test]
fn a_label_quotes_neither_a_command_nor_a_person() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    fixture.rlock(["force-release", "-y", "--label=hush", "--reason=hush", "job"]).done().code(0);
    holder.done().code(79);
    let fail = "--metrics . --keep-stderr -c 'echo error: hush >&2; exit 2'";
    for options in ["-k plain", "-k named --name dump", "-k once --once hush --attempts 1"] {
        script(&fixture, &format!(r#""$R" run {options} {fail}"#));
    }

    let host = nix::unistd::gethostname().unwrap().into_string().unwrap();
    let metrics = fixture.rlock(["metrics"]).done().code(0).stdout;
    let reasons: Vec<_> = metrics.lines().filter_map(|line| line.split_once(",reason=")).map(|it| it.1).collect();
    let expected = ["force-released on @", "dump: exit 2 on @", "exit 2 on @, no attempts left", "exit 2 on @"];
    assert_eq!(reasons, expected.map(|reason| format!("\"{}\"}} 1", reason.replace('@', &host))));
    let of_runs = ["plain", "named@dump", "once"].map(|job| fixture.path(&format!("rlock-{job}.prom")));
    let of_runs = of_runs.map(|file| fs::read_to_string(file).unwrap()).concat();
    assert!((metrics + &of_runs).lines().all(|line| line.starts_with('#') || !line.contains("hush")));

    let jobs = fixture.rlock(["status", "--json"]).done().json();
    assert!(jobs.iter().all(|job| job["detail"].as_str().unwrap().contains(": hush")), "{jobs:?}");
}

#[test]
fn attempts_that_are_used_up_are_told_for_their_own_id() {
    let fixture = Fixture::new();
    let run = |id: &str| fixture.run("job", &["--skip", "--attempts=1", "--once", id, "false"]).done();
    run("v1").code(1);
    run("v1").code(0);
    assert_told(&fixture, &["exit 1 on "]);
    let advice = || fixture.rlock(["status"]).done().code(1).stderr;
    assert!(advice().contains("`v1` has failed, and has no attempts left"));
    for subcommand in ["check", "inspect"] {
        assert!(fixture.rlock([subcommand, "job"]).done().stdout.contains(", no attempts left for v1"));
    }
    fixture.run("job", &["--attempts=2", "--once=v2", "false"]).done().code(1);
    run("v1").code(0);
    assert!(!advice().contains("no attempts left"));
}

kit::core_tests![steps_are_logged_and_their_job_counts_once];
