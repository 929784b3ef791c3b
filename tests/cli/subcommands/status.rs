//! `status`, `--expect` and `retire`, and that the other subcommands judge alike.

use kit::{Done, Random, until};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::Fixture;
use crate::cli::support::sandbox::ELSEWHERE;
use crate::cli::support::tmux::Terminal;

fn rlock(fixture: &Fixture, line: &str) -> Done {
    fixture.rlock(line.split(' ')).done()
}

fn states(fixture: &Fixture) -> String {
    let jobs = rlock(fixture, "status --json").json();
    jobs.iter().map(|job| format!("{}={}", job["key"], job["state"]).replace('"', "")).collect::<Vec<_>>().join(" ")
}

fn job(fixture: &Fixture, key: &str) -> Value {
    rlock(fixture, &format!("status --json {key}")).json().pop().unwrap_or_default()
}

fn fail(fixture: &Fixture, key: &str) {
    fixture
        .run(key, &["--keep-stderr", "-c", "printf 'first\\nNo space left on device\\n' >&2; exit 2"])
        .done()
        .code(2);
}

#[test]
fn problems_come_first_and_say_where_and_why() {
    let fixture = Fixture::new();
    for key in ["a", "job", "z"] {
        fixture.run(key, &["true"]).done().is(0, "");
    }
    rlock(&fixture, "status -q").is(0, "");
    rlock(&fixture, "check -q").is(0, "");
    fail(&fixture, "z");
    let _holder = fixture.holder_until_go(&[]);
    assert_eq!(states(&fixture), "z=failing job=running a=ok");
    assert!(job(&fixture, "job")["detail"].as_str().unwrap().contains(", usually "));
    let problems = rlock(&fixture, "status -q").code(1).stdout;
    assert!(problems.lines().count() == 2 && problems.contains(" +x ") && problems.is_ascii(), "{problems}");
    for (line, code) in [("status", 1), ("check", 1), ("check z", 1), ("check --max-age 1h", 0), ("inspect z", 1)] {
        let text = rlock(&fixture, line).code(code).stdout;
        assert!(text.contains("exit 2 on ") && text.contains(": No space left on device"), "{line}: {text}");
    }
    assert_eq!(
        rlock(&fixture, "history --failed --json").json().iter().map(|it| &it["key"]).collect::<Vec<_>>(),
        ["z"]
    );
    rlock(&fixture, "check *").code(64);
    rlock(&fixture, "status [aj]*").code(0);
}

#[test]
fn the_detail_has_the_last_line_of_a_failure_without_its_colour() {
    let fixture = Fixture::new();
    let line = r"echo 'Checked 120 files, 0 errors' >&2; printf '\033[31mdisk full\n\033[0m' >&2; exit 2";
    fixture.run("job", &["--keep-stderr", "-c", line]).done().code(2);
    let failure = job(&fixture, "job")["failure"].to_string();
    assert!(failure.ends_with(r#": disk full""#), "{failure}");
}

#[test]
fn knowing_nothing_is_never_well() {
    let fixture = Fixture::new();
    for subcommand in ["status", "check"] {
        for (options, code) in [("", 1), (" --log-entries 0", 78), (" --store-timeout 1 --url unix:///proc/none", 69)] {
            let done = rlock(&fixture, &format!("{subcommand} -q{options}"));
            assert!(done.status.code() == Some(code) && done.stdout.len() + done.stderr.len() > 0, "{done:?}");
        }
    }
    rlock(&fixture, "check misspelt").code(1);
}

#[test]
fn a_job_is_overdue_by_its_own_word_even_if_it_is_only_skipped() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&[]);
    for options in ["-k a --expect 1s", "-k b --once-per 1s", "-k c --once-per day", "-k d --once-per 1s --expect 1h"] {
        rlock(&fixture, &format!("run {options} true")).is(0, "");
    }
    rlock(&fixture, "run -k a true").is(0, "");
    if fixture.takes("-s") {
        rlock(&fixture, "run -k a -s --expect 1d true").is(0, "");
    }
    let _hung = fixture.holder("hung", &["--expect=1s", "sleep", "600"]);
    until("four are overdue", || {
        rlock(&fixture, "run -k job --skip --expect 2s true").is(0, "");
        states(&fixture) == "a=overdue b=overdue hung=overdue job=overdue c=ok d=ok"
    });
    assert!(rlock(&fixture, "check a").code(1).stdout.contains("overdue: expected every 1s"));
    let metrics = rlock(&fixture, "metrics").stdout;
    assert!(metrics.contains("rlock_expected_interval_seconds{key=\"d\"} 3600.0\n"), "{metrics}");
    assert_eq!(metrics.matches("\nrlock_due_timestamp_seconds{").count(), 6);
    fixture.run("utc", &["--once-per", "1d", "true"]).done().is(0, "");
    assert!(job(&fixture, "utc")["due_at"].as_str().unwrap().contains("T00:00:00"));
}

#[test]
fn a_retired_job_keeps_its_lock_and_its_ids_and_returns_with_a_run() {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job --once v1 --expect 1h true").is(0, "");
    fail(&fixture, "job");
    rlock(&fixture, "retire -q unknown job").assert_only_message(1, "`unknown` is not retired");
    assert_eq!(states(&fixture), "");
    assert!(!rlock(&fixture, "metrics").stdout.contains("\nrlock_due"));
    assert!(rlock(&fixture, "history job").stdout.contains(" retired "));
    let holder = fixture.holder_until_go(&[]);
    let token = fixture.held("job").token;
    rlock(&fixture, "retire -q job").is(0, "");
    assert_eq!(fixture.held("job").token, token);
    fixture.go();
    holder.done().is(0, "");
    rlock(&fixture, "run -k job --once v1 true").is(0, "");
    assert_eq!(rlock(&fixture, "stats --json").json()[0]["already_done"], 1);
    assert_eq!((states(&fixture), &job(&fixture, "job")["expect_ms"]), ("job=ok".into(), &Value::Null));
}

#[test]
fn a_skip_does_not_bring_a_retired_job_back() {
    let fixture = Fixture::new();
    let tick = || rlock(&fixture, "run -k job --skip --once v1 --expect 1s true").is(0, "");
    tick();
    rlock(&fixture, "retire -q job").is(0, "");
    tick();
    assert_eq!(states(&fixture), "");
}

#[test]
fn only_its_own_success_ends_the_failure_of_a_job() {
    let fixture = Fixture::new();
    for (failing, other) in [(" --once-name prune", ""), ("", " --once-name prune")] {
        rlock(&fixture, &format!("run -k job --once v1 --again{failing} false")).code(1);
        rlock(&fixture, &format!("run -k job --once v1 --again{other} true")).code(0);
        assert_eq!(states(&fixture), "job=failing");
        let detail = job(&fixture, "job")["detail"].to_string();
        assert_eq!(detail.contains("prune: exit 1 on "), other.is_empty(), "{detail}");
        assert!(!rlock(&fixture, "metrics").stdout.contains("last_failure_timestamp_seconds{key=\"job\"} 0.0"));
        rlock(&fixture, &format!("run -k job --once v1{failing} true")).code(0);
        assert_eq!(states(&fixture), "job=ok");
    }
}

#[test]
#[ignore = "needs root"]
fn a_host_that_keeps_failing_is_a_problem_although_another_succeeds() {
    let fixture = Fixture::new();
    let on = |host: &str, command| {
        let renamed = ["unshare", "--uts", "sh", "-c", &format!("hostname {host} && exec \"$@\""), "sh"];
        fixture.run("job", &[command]).under(&renamed).done();
    };
    for state in ["ok", "failing"] {
        on("web2", "false");
        on("web1", "true");
        let job = job(&fixture, "job");
        assert!(job["state"] == state && job["detail"].to_string().contains("exit 1 on web2"), "{job}");
    }
    let metrics = rlock(&fixture, "metrics").stdout;
    assert!(metrics.contains(r#"{key="job",state="failing",host="web2",reason="repeated exit 1 on web2"} 1"#));
    on("web2", "true");
    assert_eq!((states(&fixture), &job(&fixture, "job")["detail"]), ("job=ok".into(), &Value::from("")));
}

#[test]
fn a_run_that_exceeds_its_warn_held_or_its_first_limit_is_a_problem() {
    let fixture = Fixture::new();
    std::fs::write(fixture.path("config.toml"), "[keys.table]\nwarn-held = 1").unwrap();
    let _own = fixture.holder("own", &["--warn-held=1s", "sleep", "600"]);
    let _table = fixture.holder("table", &["sleep", "600"]);
    let _first = fixture.holder("first", &["--once-per=day", "--overdue-after=1s", "sleep", "600"]);
    until("two are problems", || states(&fixture) == "own=stuck first=overdue table=running");
    until("the table counts", || {
        let done = fixture.rlock(["check", "table"]).env("RLOCK_CONFIG", fixture.path("config.toml")).done();
        done.status.code() == Some(1) && done.stdout.contains("stuck: held for more than 1s on ")
    });
}

#[test]
fn a_run_that_is_told_to_stop_has_not_failed_while_a_standby_holds_the_key() {
    let fixture = Fixture::new();
    let active = fixture.holder("job", &["-c", "echo > started; exec sleep 600"]);
    fixture.written("started");
    let standby = fixture.run("job", &["-c", "echo > taken; exec sleep 600"]).start();
    active.signal(Signal::SIGTERM);
    fixture.written("taken");
    active.done();
    assert_eq!(states(&fixture), "job=running");
    standby.signal(Signal::SIGTERM);
    standby.done();
    assert_eq!(states(&fixture), "job=failing");
}

#[test]
fn a_freeze_is_held_and_a_later_release_mends_only_its_own_kind() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let release = || {
        let command = rlock(&fixture, "inspect --json job").json()[0]["blocks"][0]["command"].clone();
        let line = command.as_str().unwrap().strip_prefix("rlock release").unwrap();
        fixture.through("sh", &["-c", &format!(r#""$R" release{line}"#)]).done().code(0);
    };
    let freeze = || rlock(&fixture, "acquire -k job --ttl 1h --label freeze").code(0);
    freeze();
    assert!(job(&fixture, "job")["detail"].as_str().unwrap().starts_with("freeze, until "));
    assert_eq!(states(&fixture), "job=held");
    rlock(&fixture, "force-release --yes job").code(0);
    assert_eq!(states(&fixture), "job=failing");
    freeze();
    release();
    assert_eq!(states(&fixture), "job=idle");
    fail(&fixture, "job");
    freeze();
    release();
    assert_eq!(states(&fixture), "job=failing");
}

#[test]
#[ignore = "needs root"]
fn a_freeze_that_a_fix_has_used_is_not_awaited_from_another_host() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = rlock(&fixture, "acquire -k job --ttl 1h").stdout;
    fixture.run("job", &["true"]).env("RLOCK_CLAIM", claim.trim()).done().is(0, "");
    let done = fixture.rlock(["force-release", "--yes", "job"]).under(&ELSEWHERE).done();
    // The local store sees that the fix has ended.
    assert!(!fixture.is_held("job") || done.status.code() == Some(75) && done.stderr.contains("--now"), "{done:?}");
}

#[test]
#[ignore = "slow: takes 2 s"]
fn random_runs_and_retirements_leave_the_state_that_a_model_predicts() {
    let fixture = Fixture::new();
    let mut random = Random::new(kit::seed());
    rlock(&fixture, "run -k job true").is(0, "");
    let mut expect_ms = None;
    let mut name = "-q";
    let mut schedules = Vec::new();
    for turn in 0..kit::env_number("RLOCK_ROUNDS").unwrap_or(1) * 30 {
        let (option, schedule, hours) = random.pick(&[
            ("-q", None, 0),
            ("--expect=1h", Some("interval"), 1),
            ("--expect=2h", Some("interval"), 2),
            ("--expect=3h --once-per=1d --again", Some("interval"), 3),
            ("--expect=@hourly --overdue-after=1d", Some("hourly"), 1),
            ("--once-per=4h --again --overdue-after=1d", Some("4h"), 4),
        ]);
        let is_second_line = schedule.is_some_and(|it| schedules.contains(&it) && schedules.last() != Some(&it));
        if is_second_line || random.one_in(8) {
            for line in (name != "-q").then_some("retire -q --job=a job").into_iter().chain(["retire -q job"]) {
                rlock(&fixture, line).is(0, "");
                assert_eq!(job(&fixture, "job"), Value::Null, "turn {turn}");
            }
            expect_ms = None;
            name = random.pick(&["-q", "--name=a"]);
            schedules.clear();
        }
        schedules.extend(schedule);
        let other = random.pick(&["-n", "-k other", "--keep-stderr", "--unset=ttl"]);
        let (codes, command, state) = random.pick(&[
            ("0", "true", "ok"),
            ("0", "false", "failing"),
            ("0", "none", "failing"),
            ("1", "false", "ok"),
            ("2", "false", "failing"),
            ("127", "none", "failing"),
        ]);
        // Another command line under another timetable would be another job.
        let link = format!("ln -sf /bin/{command} command");
        fixture.through("sh", &["-c", &link]).done().code(0);
        rlock(&fixture, &format!("run -k job {name} {option} {other} --success-codes={codes} ./command"));
        expect_ms = Some(hours * 3_600_000).filter(|ms| *ms > 0).or(expect_ms);
        let job = job(&fixture, "job");
        assert_eq!((job["state"].as_str(), job["expect_ms"].as_u64()), (Some(state), expect_ms), "turn {turn}");
        rlock(&fixture, "check job").code((state == "failing").into());
        if state == "failing" && random.one_in(3) {
            rlock(&fixture, &format!("retire -q --host={} job", job["host"].as_str().unwrap())).is(0, "");
            assert_eq!(rlock(&fixture, "status --json job").code(0).json()[0]["expect_ms"], job["expect_ms"]);
        }
    }
}

#[test]
fn a_watch_prints_each_change() {
    let fixture = Fixture::new();
    fail(&fixture, "job");
    let _watch = fixture.through("sh", &["-c", r#"exec "$R" status -q --watch > changes"#]).start();
    assert!(fixture.written("changes").contains("job  failing  exit 2"));
    rlock(&fixture, "run -k job true").is(0, "");
    until("the end of the problem", || fixture.lines("changes").len() == 2);
}

#[test]
#[ignore = "needs tmux"]
fn the_tables_fit_their_terminal() {
    let fixture = Fixture::new();
    fail(&fixture, &format!("job:{}", "long".repeat(20)));
    let terminal = Terminal::open(&fixture);
    terminal.resize(80, 24);
    terminal.line(r#"clear; LC_ALL=C "$R" status --watch"#);
    terminal.shows("device");
    let screen = terminal.screen();
    assert!(screen.contains("problems: 1 of 1") && screen.lines().skip(1).all(str::is_ascii), "{screen}");
    terminal.key("q");
    until("the watch ends", || !terminal.screen().contains("problems"));
    terminal.resize(120, 24);
    terminal.line(r#"clear; "$R" stats"#);
    assert!(terminal.shows("LAST FAILURE").contains("LAST OK"));
}

#[test]
fn several_keys_or_patterns_are_reported_together() {
    let fixture = Fixture::new();
    for key in ["a", "b:1", "b:2"] {
        fixture.run(key, &["--expect=1y", "-w1y", "--max-runtime=12months", "true"]).done().is(0, "");
    }
    fail(&fixture, "c");
    let keys = |line: &str, code| {
        let views = rlock(&fixture, &format!("{line} --json")).code(code).json();
        views.iter().map(|view| view["key"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(keys("status b:* a b:1", 0), "a b:1 b:2");
    assert_eq!(keys("status a c", 1), "c a");
    assert_eq!(keys("stats c b:* c", 0), "b:1 b:2 c");
    let metrics = rlock(&fixture, "metrics a c").code(0).stdout;
    assert_eq!(["a", "b:1", "c"].map(|key| metrics.contains(&format!("key=\"{key}\""))), [true, false, true]);

    assert_eq!(keys("status -q a misspelt x:*", 1), "misspelt x:*");
    fixture.write("config", "[keys.new]\nexpect = '1y'");
    assert!(rlock(&fixture, "status --config config a new").code(1).stdout.contains("in the config file"));
    let _watch = fixture.through("sh", &["-c", r#"exec "$R" status -q --watch a c later > changes"#]).start();
    until("both problems", || fixture.lines("changes").len() == 2);
    assert!(fixture.written("changes").contains("later  missing  no such job"));
    rlock(&fixture, "run -k later true").is(0, "");
    until("the first run", || fixture.written("changes").contains("later  ok"));
}

#[test]
fn since_takes_a_time_as_history_prints_it() {
    let fixture = Fixture::new();
    fail(&fixture, "job");
    fixture.run("job", &["true"]).done().is(0, "");
    let in_india = |args: &[&str]| fixture.rlock(args).env("TZ", "IST-5:30").done().code(0);
    let runs_since = |since: &str| {
        let entries = in_india(&["history", "--json", "--since", since]).json();
        let runs = entries.iter().filter(|entry| !entry["result"].is_null()).count();
        assert_eq!(in_india(&["stats", "--json", "--since", since]).json()[0]["runs"], runs, "{since}");
        runs
    };
    let table = in_india(&["history"]).stdout;
    let first = &table.lines().nth(1).unwrap()[.."2026-12-29 14:05:09".len()];
    assert_eq!([first, &first[..10]].map(runs_since), [2, 2]);
    let last = in_india(&["history", "--json"]).json().pop().unwrap();
    assert_eq!(runs_since(last["logged_at"].as_str().unwrap()), 1);
    rlock(&fixture, "history --since lately").assert_only_message(64, "or a date such as 2026-12-29");
    rlock(&fixture, "history --since 2026-02-30").assert_only_message(64, "is not a date; write 2026-12-29");
}

kit::core_tests![
    a_job_is_overdue_by_its_own_word_even_if_it_is_only_skipped,
    a_retired_job_keeps_its_lock_and_its_ids_and_returns_with_a_run,
    problems_come_first_and_say_where_and_why
];
