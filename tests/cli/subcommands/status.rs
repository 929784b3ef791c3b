//! `status`, `--expect` and `retire`, and that the other subcommands judge alike.

use kit::{Done, Random, until};
use serde_json::Value;

use super::Fixture;
use crate::support::sandbox::ELSEWHERE;
use crate::support::tmux::Terminal;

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
    rlock(&fixture, "retire unknown job").assert_only_message(1, "`unknown` is not retired");
    assert_eq!(states(&fixture), "");
    assert!(!rlock(&fixture, "metrics").stdout.contains("\nrlock_due"));
    assert!(rlock(&fixture, "history job").stdout.contains(" retired "));
    let holder = fixture.holder_until_go(&[]);
    let token = fixture.held("job").number;
    rlock(&fixture, "retire job").is(0, "");
    assert_eq!(fixture.held("job").number, token);
    fixture.go();
    holder.done().is(0, "");
    rlock(&fixture, "run -k job --once v1 true").is(0, "");
    assert_eq!(rlock(&fixture, "stats --json").json()[0]["already_done"], 1);
    assert_eq!((states(&fixture), &job(&fixture, "job")["expect_ms"]), ("job=ok".into(), &Value::Null));
}

#[test]
fn a_freeze_is_held_and_a_later_release_mends_only_its_own_kind() {
    let fixture = Fixture::new();
    kit::needs!(fixture.capabilities().detached);
    let release = || {
        let command = rlock(&fixture, "inspect --json job").json()[0]["blocks"][0]["command"].clone();
        let line = command.as_str().unwrap().strip_prefix("rlock release").unwrap();
        fixture.through("sh", &["-c", &format!("$R release{line}")]).done().code(0);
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
    kit::needs!(fixture.capabilities().detached);
    let claim = rlock(&fixture, "acquire -k job --ttl 1h").stdout;
    fixture.run("job", &["true"]).env("RLOCK_CLAIM", claim.trim()).done().is(0, "");
    let done = fixture.rlock(["force-release", "--yes", "job"]).under(&ELSEWHERE).done();
    // The local store sees that the fix has ended.
    assert!(!fixture.is_held("job") || done.status.code() == Some(75) && done.stderr.contains("--now"), "{done:?}");
}

#[test]
fn random_runs_and_retirements_leave_the_state_that_a_model_predicts() {
    let fixture = Fixture::new();
    let mut random = Random::new(kit::seed());
    rlock(&fixture, "run -k job true").is(0, "");
    let mut expect_ms = None;
    for turn in 0..kit::env_number("RLOCK_ROUNDS").unwrap_or(1) * 30 {
        if random.one_in(5) {
            rlock(&fixture, "retire job").is(0, "");
            assert_eq!(job(&fixture, "job"), Value::Null, "turn {turn}");
            expect_ms = None;
            continue;
        }
        let (option, hours) =
            random.pick(&[("-q", 0), ("--expect=1h", 1), ("--expect=2h", 2), ("--expect=3h --once-per=1d --again", 3)]);
        let other = random.pick(&["-n", "-k other", "--keep-stderr", "--unset=ttl"]);
        let (command, state) = random.pick(&[("true", "ok"), ("false", "failing"), ("./none", "failing")]);
        rlock(&fixture, &format!("run -k job {option} {other} {command}"));
        expect_ms = Some(hours * 3_600_000).filter(|ms| *ms > 0).or(expect_ms);
        let job = job(&fixture, "job");
        assert_eq!((job["state"].as_str(), job["expect_ms"].as_u64()), (Some(state), expect_ms), "turn {turn}");
        rlock(&fixture, "check job").code((state == "failing").into());
    }
}

#[test]
fn a_watch_prints_each_change() {
    let fixture = Fixture::new();
    fail(&fixture, "job");
    let _watch = fixture.through("sh", &["-c", "exec $R status -q --watch > changes"]).start();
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
    terminal.line("clear; LC_ALL=C $R status --watch");
    terminal.shows("device");
    let screen = terminal.screen();
    assert!(screen.contains("problems: 1 of 1") && screen.lines().skip(1).all(str::is_ascii), "{screen}");
    terminal.key("q");
    until("the watch ends", || !terminal.screen().contains("problems"));
    terminal.resize(120, 24);
    terminal.line("clear; $R stats");
    assert!(terminal.shows("LAST FAILURE").contains("LAST OK"));
}
