//! Several jobs on one key: each has its own row, its own check and its own metrics.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::UNIX_EPOCH;

use kit::{Clocks, Directory, Done, TestStore, until};
use serde_json::{Value, json};

use super::Fixture;
use crate::cli::support::tmux::raw;

const FAILURE: &str = "rlock_run_last_failure_timestamp_seconds";

fn rlock(fixture: &Fixture, line: &str) -> Done {
    fixture.rlock(line.split(' ')).done()
}

/// `dump` has never succeeded, and `migrate` has succeeded since.
fn with_failing_dump() -> Fixture {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job --name dump false").is(1, "");
    rlock(&fixture, "run -k job --name migrate true").is(0, "");
    fixture
}

/// The cells of each row of a table, without its head.
fn rows(table: &str) -> Vec<Vec<&str>> {
    table.lines().skip(1).map(|row| row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()).collect()
}

/// The name and the state of each job of the key `job`.
fn states(fixture: &Fixture) -> Value {
    let keys = rlock(fixture, "status --json job").json();
    assert_eq!(keys.len(), 1);
    keys[0]["jobs"].as_array().into_iter().flatten().map(|job| json!([job["name"], job["state"]])).collect()
}

/// A host whose clock moves by hours, and whose runs write to the directory `metrics`.
struct Host {
    fixture: kit::Fixture<Directory>,
    clocks: Clocks,
    began_ms: u64,
}

impl Host {
    fn new() -> Self {
        let fixture = kit::Fixture::new();
        fs::create_dir(fixture.path("metrics")).unwrap();
        fs::set_permissions(fixture.path("metrics"), fs::Permissions::from_mode(0o777)).unwrap();
        Self { fixture, clocks: Clocks::new(), began_ms: rlock::clock::ms(UNIX_EPOCH.elapsed().unwrap()) }
    }

    fn at(&self, hour: u64, line: &str) -> Done {
        self.clocks.at(self.began_ms + hour * 3_600_000, self.fixture.rlock(line.split(' '))).done()
    }

    fn run(&self, hour: u64, options: &str) -> Done {
        self.at(hour, &format!("run -k job --metrics metrics {options}"))
    }

    /// The files of metrics, each with a `!` if it has a failure.
    fn files(&self) -> String {
        let names = fs::read_dir(self.fixture.path("metrics")).unwrap().map(|file| file.unwrap().file_name());
        let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        let mark = |name| if failures(&self.fixture, &format!("metrics/{name}")).is_empty() { "" } else { "!" };
        names.iter().map(|name| format!("{name}{}", mark(name))).collect::<Vec<_>>().join(" ")
    }
}

/// The labels of each open failure in a file of metrics.
fn failures(fixture: &kit::Fixture<impl TestStore>, file: &str) -> Vec<String> {
    let open = fixture.lines(file).into_iter().filter(|line| !line.ends_with(" 0.0"));
    open.filter_map(|line| Some(line.strip_prefix(FAILURE)?.rsplit_once(' ')?.0.into())).collect()
}

#[test]
fn each_named_job_has_a_row_and_the_json_a_line_for_the_key() {
    let fixture = with_failing_dump();
    rlock(&fixture, "run -k a true").is(0, "");
    let table = rlock(&fixture, "status").code(1).stdout;
    let [dump, other, migrate] = &rows(&table)[..] else { panic!("{table}") };
    assert!(dump[..4] == ["job", "failing", "never", "x"] && dump[4].starts_with("dump: exit 1 on "), "{table}");
    assert!(migrate[..2] == ["job", "ok"] && migrate[2].ends_with(" ago") && migrate[3..] == ["+", "migrate"]);
    assert_eq!(other[..2], ["a", "ok"]);
    assert_eq!(rows(&rlock(&fixture, "status -q").code(1).stdout), [&dump[..]]);

    assert_eq!(states(&fixture), json!([["dump", "failing"], ["migrate", "ok"]]));
    let [job, other] = &rlock(&fixture, "status --json").json()[..] else { panic!("a line for each key") };
    assert!(job["state"] == "failing" && job["jobs"][0]["last_success_at"].is_null(), "{job}");
    let success = |row: &serde_json::Value| humantime::parse_rfc3339(row["last_success_at"].as_str().unwrap()).unwrap();
    let apart = success(job).duration_since(success(&job["jobs"][1])).unwrap_or_else(|error| error.duration());
    // Each server of a quorum dates the success by itself.
    assert!(apart.is_zero() || fixture.quorum_size() > 0 && apart.as_secs() < 5, "{job}");
    assert!(other["jobs"][0]["name"].is_null() && other["jobs"][0]["state"] == "ok", "{other}");

    rlock(&fixture, "retire -q --job dump job").is(0, "");
    assert_eq!(states(&fixture), json!([["migrate", "ok"]]));
}

#[test]
fn only_the_job_that_holds_the_key_is_running_or_stuck() {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job --name migrate true").is(0, "");
    rlock(&fixture, "run -k job --expect 1d echo").code(0);
    let holder = fixture.holder_until_go(&["--name=dump"]);
    assert_eq!(states(&fixture), json!([["dump", "running"], [null, "ok"], ["migrate", "ok"]]));
    assert!(!rlock(&fixture, "status").code(0).stdout.contains("usually"), "dump has never ended");
    rlock(&fixture, "check job --name dump --max-held 1ms").code(1);
    assert!(rlock(&fixture, "check job --name migrate --max-held 1ms").code(0).stdout.contains("by another job"));
    fixture.go();
    holder.done().is(0, "");
    let _stuck = fixture.holder("job", &["--name=dump", "--warn-held=1s", "sleep", "600"]);
    until("dump is stuck", || states(&fixture) == json!([["dump", "stuck"], [null, "ok"], ["migrate", "ok"]]));
}

#[test]
fn jobs_that_hold_the_key_together_each_have_their_state() {
    let fixture = Fixture::new();
    kit::needs!(fixture.takes("-s"));
    let _holders = [("a", "1s"), ("b", "1s"), ("c", "1h")]
        .map(|(name, most)| fixture.run("job", &["-qs", "--name", name, "--warn-held", most, "sleep", "600"]).start());
    until("all three hold", || fixture.inspect("job").holders.len() == 3);
    until("two are stuck", || states(&fixture) == json!([["a", "stuck"], ["b", "stuck"], ["c", "running"]]));
}

#[test]
fn the_config_file_names_a_job_that_has_never_run() {
    let fixture = Fixture::new();
    fixture.write("config", "[keys.job]\nname = 'dump'\nexpect = '1d'");
    let table = rlock(&fixture, "status --config config").code(1).stdout;
    assert_eq!(rows(&table), [["job", "missing", "never", "-", "dump: in the config file, but the log has no run"]]);
}

#[test]
fn a_watch_prints_the_job_that_has_changed() {
    let fixture = with_failing_dump();
    let _watch = fixture.through("sh", &["-c", r#"exec "$R" status --watch > changes"#]).start();
    until("a line for each job", || fixture.lines("changes").len() == 2);
    rlock(&fixture, "run -k job --name prune true").is(0, "");
    until("the new job", || fixture.lines("changes").iter().any(|line| line.ends_with("  job  ok  prune")));
    assert_eq!(fixture.lines("changes").iter().filter(|line| !line.contains("prune")).count(), 2);
}

#[test]
fn check_judges_a_failing_job_by_its_own_success() {
    let fixture = with_failing_dump();
    let says = |options: &str, code, part: &str| {
        let line = rlock(&fixture, &format!("check {options}")).code(code).stdout;
        assert!(line.contains(part), "{line}");
    };
    says("job --max-age 25h", 1, "job: dump: no success in the log; last failure ");
    says("--max-age 25h", 1, " ago: dump: exit 1 on ");
    says("job", 1, "; migrate: last success ");
    rlock(&fixture, "run -k a false").is(1, "");
    for keys in ["job ", ""] {
        says(&format!("{keys}--name dump"), 1, "job: failing: dump: exit 1 on ");
        says(&format!("{keys}--name migrate"), 0, "job: ok: migrate; last success ");
        says(&format!("{keys}--name migrate --max-age 25h"), 0, "job: migrate: last success ");
        says(&format!("{keys}--name dump --max-age 25h"), 1, "job: dump: no success in the log");
        says(&format!("{keys}--name dunp"), 1, "no job named `dunp` is in the log");
        rlock(&fixture, &format!("check {keys}--name dunp --max-age 25h")).code(1);
    }
    rlock(&fixture, "check job --name=").assert_only_message(64, "--name is empty");
    rlock(&fixture, "check job --name dump --shared --max-age 1h").assert_only_message(64, "--shared");
}

#[test]
fn history_shows_and_selects_the_name() {
    let fixture = with_failing_dump();
    rlock(&fixture, "retire --dismiss job").code(0);
    let table = rlock(&fixture, "history job").code(0).stdout;
    assert!(table.contains("failed, exit 1, name dump\n") && table.contains("succeeded, name migrate\n"), "{table}");
    let events = |options: &str| -> Value {
        let entries = rlock(&fixture, &format!("history --json {options}")).code(0).json();
        entries.iter().map(|entry| json!([entry["event"], entry["once_name"]])).collect()
    };
    assert_eq!(events("job --name dump"), json!([["acquired", "dump"], ["finished", "dump"], ["dismissed", null]]));
    assert_eq!(events("--name migrate -n 1"), json!([["finished", "migrate"]]));
    assert_eq!(events("--name migrate --failed"), json!([]));
}

#[test]
#[ignore = "needs promtool"]
fn each_job_has_its_own_problem_and_its_own_file() {
    let host = Host::new();
    host.run(0, "--name prune --expect 1h true").is(0, "");
    host.run(0, r#"--name d"\/ü false"#).is(1, "");
    host.run(2, "--name migrate true").is(0, "");
    assert_eq!(host.files(), "rlock-job@d%22%5C%2F%C3%BC.prom! rlock-job@migrate.prom rlock-job@prune.prom");
    let mut samples = host.fixture.lines("metrics/rlock-job@migrate.prom");
    samples.retain(|line| !line.starts_with('#'));
    assert!(samples.iter().all(|line| line.contains(r#"{key="job",name="migrate""#)), "{samples:?}");

    host.at(2, "metrics --output metrics/rlock.prom").is(0, "");
    let mut problems = host.fixture.lines("metrics/rlock.prom");
    problems.retain(|line| line.starts_with("rlock_problem"));
    let labels: Vec<_> = problems.iter().map(|line| line.split(",host=").next().unwrap()).collect();
    let failing = r#"rlock_problem{key="job",name="d\"\\/ü",state="failing""#;
    assert_eq!(labels, [failing, r#"rlock_problem{key="job",name="prune",state="overdue""#]);
    let check = r#"for file in metrics/*; do promtool check metrics < "$file" || exit; done"#;
    host.fixture.through("sh", &["-c", check]).done().is(0, "");
}

#[test]
fn a_named_job_takes_over_the_file_of_its_key() {
    for is_of_earlier_release in [true, false] {
        let host = Host::new();
        host.run(0, "--expect 1d false").is(1, "");
        let mut command = "false";
        if is_of_earlier_release {
            let mut lines = host.fixture.lines("metrics/rlock-job.prom");
            lines.retain(|line| !line.starts_with("# The run"));
            host.fixture.write("metrics/rlock-job.prom", lines.join("\n") + "\n");
            command = "echo";
        }
        let holder = host.fixture.holder_until_go(&[]);
        host.run(0, &format!("--name dump --expect 1d --skip {command}")).is(0, "");
        assert_eq!(host.files(), "rlock-job@dump.prom!", "a skip ends no failure");
        host.fixture.go();
        holder.done().is(0, "");
        host.run(0, "--name dump true").is(0, "");
        assert_eq!(host.files(), "rlock-job@dump.prom");
    }
}

#[test]
fn a_manual_run_with_a_name_leaves_the_file_of_a_job_that_status_still_expects() {
    let host = Host::new();
    host.run(0, "--expect 1d false").is(1, "");
    host.run(1, "--name dump false").is(1, "");
    host.run(2, "--name dump true").is(0, "");
    host.at(2, "status").code(1);
    assert_eq!(host.files(), "rlock-job.prom! rlock-job@dump.prom");
}

#[test]
fn the_file_of_a_run_without_a_name_stays_only_for_a_schedule_or_a_failure() {
    let host = Host::new();
    let after_dump = |hour| {
        host.run(hour, "--name dump test 1").is(0, "");
        host.files()
    };
    host.run(0, "true").is(0, "");
    assert_eq!(after_dump(0), "rlock-job@dump.prom");
    host.run(0, "--name $NAME test 1").code(64);
    assert_eq!(after_dump(0), "rlock-job@dump.prom");
    host.run(1, "false").is(1, "");
    host.run(2, "sleep 0").is(0, "");
    assert_eq!(after_dump(24), "rlock-job.prom! rlock-job@dump.prom");
    assert_eq!(after_dump(26), "rlock-job@dump.prom");
    host.run(26, "--expect 8d true").is(0, "");
    host.run(27, "sleep 0").is(0, "");
    assert_eq!(after_dump(99), "rlock-job.prom rlock-job@dump.prom");
}

#[test]
fn jobs_that_share_a_file_keep_their_failures() {
    let fixture = Fixture::new();
    let run = |options: &str, code| {
        rlock(&fixture, &format!("run -k job --metrics job.prom {options}")).is(code, "");
        let without_file = |labels: String| labels.split_once(",file=").unwrap().0.to_owned() + "}";
        failures(&fixture, "job.prom").into_iter().map(without_file).collect::<Vec<_>>()
    };
    let dump = r#"{key="job",name="dump",shared="false"}"#;
    let unnamed = r#"{key="job",shared="false"}"#;
    run("--name dump false", 1);
    assert_eq!(run("--name migrate true", 0), [dump]);
    run("--expect 1d false 1", 1);
    assert_eq!(run("--name migrate true", 0), [unnamed, dump]);
    assert_eq!(run("--name dump true", 0), [unnamed]);
    assert_eq!(run("--expect 1d true", 0), [""; 0]);
}

#[test]
#[ignore = "needs tmux"]
fn at_a_terminal_the_advice_never_pushes_the_table_off_the_screen() {
    let fixture = with_failing_dump();
    let shown =
        |lines: usize, args: &str| raw(&fixture, &format!(r#"stty cols 500 rows {lines}; "$R" status {args}"#), 1);
    let whole = shown(50, "");
    let height = whole.lines().count();
    assert!(whole.contains("To dismiss") && shown(height + 1, "").contains("To dismiss"), "{whole}");
    for args in ["", "'j*'"] {
        let short = shown(height, args);
        let [_, _, _, "", hint] = short.lines().collect::<Vec<_>>()[..] else { panic!("{short}") };
        assert!(hint.starts_with("For advice, pass a key: ") && hint.ends_with(" job"), "{hint}");
    }
    assert!(shown(4, "job").contains("To dismiss"));
    shown(4, "2> advice");
    assert!(fixture.written("advice").contains("To dismiss"));
}

kit::core_tests![
    each_named_job_has_a_row_and_the_json_a_line_for_the_key,
    check_judges_a_failing_job_by_its_own_success
];
