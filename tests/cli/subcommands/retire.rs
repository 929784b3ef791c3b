//! `retire` ends one job, or one host's failure, on every store.

use kit::{Done, until};
use serde_json::Value;

use super::Fixture;

fn rlock(fixture: &Fixture, line: &str) -> Done {
    fixture.rlock(kit::pasted(line)).done()
}

fn job(fixture: &Fixture) -> Value {
    rlock(fixture, "status --json job").json().pop().unwrap_or_default()
}

/// The last command that `status` advises for the worst problem.
#[track_caller]
fn advice(fixture: &Fixture) -> String {
    let job = job(fixture);
    let all = job["advice"].as_array().unwrap();
    let last = all.iter().rfind(|item| item["problem"] == all[0]["problem"]).unwrap();
    format!(r#""$R" {}"#, last["command"].as_str().unwrap().split_once("rlock ").unwrap().1)
}

#[track_caller]
fn follow_advice(fixture: &Fixture) {
    fixture.through("sh", &["-c", &advice(fixture)]).done().code(0);
}

#[test]
fn a_dismissal_moves_the_deadline_and_outlasts_an_import() {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job --again --once-per '0 0 1 1 *' --overdue-after 1s false").code(1);
    let before = job(&fixture);
    fixture.write("export", rlock(&fixture, "export").code(0).stdout);
    follow_advice(&fixture);
    rlock(&fixture, "import export").code(0);
    let after = job(&fixture);
    assert!(after["state"] == "idle" && after["due_at"].as_str() > before["due_at"].as_str(), "{after}");
    let retry = before["advice"][0]["command"].as_str().unwrap().split_once("rlock ").unwrap().1;
    rlock(&fixture, "run -k job --once-per '0 0 1 1 *' --overdue-after 1s false").code(1);
    fixture.through("sh", &["-c", &format!(r#""$R" {}"#, retry.replace("COMMAND", "true"))]).done().code(0);
    assert_eq!(job(&fixture)["state"], "ok");
}

#[test]
fn each_piece_of_advice_ends_one_problem_and_an_import_brings_none_back() {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job --expect 1s true").code(0);
    rlock(&fixture, "run -k job --name first --expect 1d false").code(1);
    fixture.run("job", &["--name=-it's $ü@", "false"]).done().code(1);
    until("the deadline", || job(&fixture)["detail"].to_string().contains("expected every 1s"));
    fixture.write("export", rlock(&fixture, "export").code(0).stdout);
    for rest in ["first: exit 1 on ", "expected every 1s", "first: expected every 1d"] {
        follow_advice(&fixture);
        rlock(&fixture, "import export").code(0);
        let job = job(&fixture);
        assert!(job["detail"].as_str().unwrap().starts_with(rest), "{job}");
    }
    rlock(&fixture, "check job").code(0);
    let history = rlock(&fixture, "history job").stdout;
    assert!(history.contains("job @every 1s") && history.contains("missed runs of first@"), "{history}");
}

#[test]
fn an_import_does_not_bring_back_the_failure_before_a_dismissed_one() {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job --name a false").code(1);
    fixture.write("export", rlock(&fixture, "export").code(0).stdout);
    rlock(&fixture, "run -k job --name a false").code(1);
    follow_advice(&fixture);
    rlock(&fixture, "import export").code(0);
    assert_eq!(job(&fixture)["state"], "idle");
}

#[test]
fn a_retired_job_returns_with_a_run_but_not_with_a_skip() {
    let fixture = Fixture::new();
    let run = |id| rlock(&fixture, &format!("run -k job --name a --expect 1d --once {id} true")).code(0);
    run(1);
    rlock(&fixture, "retire -q --job a job").is(0, "");
    run(1);
    assert_eq!(job(&fixture), Value::Null);
    run(2);
    assert_eq!(job(&fixture)["detail"], "a: expected every 1d");
}

#[test]
fn the_advice_works_for_a_service_whose_first_run_never_ends() {
    for has_neighbour in [false, true] {
        let fixture = Fixture::new();
        if has_neighbour {
            rlock(&fixture, "run -k job --expect 1d true").code(0);
        }
        let _service = fixture.holder_until_go(&["--expect=3s"]);
        until("the deadline", || job(&fixture)["state"] == "overdue");
        follow_advice(&fixture);
        let job = job(&fixture);
        assert!(job["state"] == "running" && job["expect_ms"].is_number() == has_neighbour, "{job}");
    }
}

#[test]
fn the_advice_for_a_stuck_run_stops_it() {
    let fixture = Fixture::new();
    let run = fixture.holder_until_go(&["--warn-held=1s", "--ttl=6s"]);
    until("the limit", || job(&fixture)["state"] == "stuck");
    fixture.through("sh", &["-c", &format!("{} --yes", advice(&fixture))]).done().code(0);
    run.done().code(79);
}

#[test]
fn a_loss_that_no_run_has_logged_can_be_ended() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    for is_whole_key in [false, true] {
        rlock(&fixture, "acquire -k job --ttl 6s").code(0);
        until("the loss", || job(&fixture)["state"] == "failing");
        if is_whole_key {
            rlock(&fixture, "retire -q job").is(0, "");
        } else {
            follow_advice(&fixture);
        }
        assert_ne!(job(&fixture)["problem"], true);
    }
}

#[test]
fn a_wrong_job_or_host_ends_nothing_and_names_the_right_ones() {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job --expect '0 3 * * *' true").code(0);
    rlock(&fixture, "retire --host x job").assert_only_message(1, "no failure to end");
    rlock(&fixture, "run -k job --name a false").code(1);
    let before = job(&fixture)["detail"].clone();
    for (options, code, part) in [
        ("--job b", 1, "--job can be '@0 3 * * *' or a"),
        ("--host x", 1, "--host can be "),
        ("--job a --host=", 1, "--host can be "),
        ("--job=", 64, "--job is empty"),
    ] {
        rlock(&fixture, &format!("retire {options} job")).assert_only_message(code, part);
    }
    assert_eq!(job(&fixture)["detail"], before);
}

kit::core_tests![
    each_piece_of_advice_ends_one_problem_and_an_import_brings_none_back,
    a_dismissal_moves_the_deadline_and_outlasts_an_import
];

#[test]
fn a_retired_job_is_not_taken_for_lost_data() {
    let fixture = Fixture::new();
    rlock(&fixture, "run -k job false").code(1);
    rlock(&fixture, "retire job").code(0);
    let all = format!("every job in {} is retired", fixture.name());
    rlock(&fixture, "status").assert_only_message(1, &all);
    assert_eq!(rlock(&fixture, "check").code(1).stdout, format!("RLOCK WARNING - *: {all}\n"));
    for line in ["status 'j*'", "freeze 'j*' --for 1m"] {
        rlock(&fixture, line).assert_only_message(1, "every job that matches `j*` is retired");
    }
    let rows = rlock(&fixture, "status --json job other").code(1).json();
    assert_eq!([&rows[0]["detail"], &rows[1]["detail"]], ["the job is retired", "no such job is in the log"]);
}
