//! `rlock run … > FILE`, if the run is skipped.

use std::fs;
use std::time::Duration;

use kit::{Done, until};

use super::Fixture;

kit::core_tests!(a_skip_that_empties_an_older_file_fails_its_job);

const WARNING: &str = "the shell has emptied the file";

fn sh(fixture: &Fixture, line: &str) -> Done {
    fixture.through("sh", &["-c", line]).done()
}

fn tick(fixture: &Fixture, rest: &str) -> Done {
    sh(fixture, &format!(r#""$R" run -k job --skip --once-per 200d {rest}"#))
}

/// A fixture whose `files` have content, and are no longer new.
fn with_older(files: &[&str]) -> Fixture {
    let fixture = Fixture::new();
    for file in files {
        fixture.write(file, "rows\n");
    }
    let born = fs::metadata(fixture.path(files[files.len() - 1])).unwrap().created().unwrap();
    until("the files are older", || born.elapsed().is_ok_and(|age| age > Duration::from_millis(1100)));
    fixture
}

#[track_caller]
fn assert_emptied(fixture: &Fixture, key: &str, file: &str) {
    let status = fixture.rlock(["status", "--json", key]).done().code(1).json().remove(0);
    let failure = status["failure"].as_str().unwrap();
    assert!(failure.contains("the shell has emptied") && failure.ends_with(&format!("/{file})")), "{status}");
}

#[test]
fn a_skip_that_empties_an_older_file_fails_its_job() {
    let fixture = with_older(&["dump", "other"]);
    tick(&fixture, "echo rows > dump").is(0, "");
    fixture.rlock(["status", "-q"]).done().is(0, "");

    tick(&fixture, "echo rows > other 2> /dev/null").is(0, "");
    assert_emptied(&fixture, "job", "other");
    tick(&fixture, "echo rows > dump").assert_message(0, &[WARNING, "/dump", "-c 'COMMAND > FILE'"]);
    tick(&fixture, "echo rows > dump").is(0, "");
    assert_emptied(&fixture, "job", "dump");
    let last = fixture.rlock(["history", "--failed", "--json", "job"]).done().json().pop().unwrap();
    assert!(last["cause"] == "emptied_stdout" && last["emptied"].as_str().unwrap().ends_with("/dump"), "{last}");

    // The period is still done.
    tick(&fixture, "-c 'echo rows > dump'").code(0);
    assert_eq!(fixture.lines("dump"), [""; 0]);
    tick(&fixture, "--again -c 'echo rows > dump'").is(0, "");
    fixture.rlock(["status", "-q"]).done().is(0, "");
}

#[test]
fn every_kind_of_skip_counts_and_keeps_its_exit_code() {
    let fixture = with_older(&["dump"]);
    let _holder = fixture.holder_until_go(&[]);
    for (name, options, code) in
        [("skip", "--skip", 0), ("busy", "-n", 75), ("keys", "--skip -k free", 0), ("local", "--skip --local-first", 0)]
    {
        if fixture.takes("--local-first") || name != "local" {
            let done = sh(&fixture, &format!(r#""$R" run -k job --name {name} {options} true > dump"#));
            assert!(done.code(code).stderr.contains(WARNING), "{name}");
            assert!(fixture.rlock(["check", "job", "--name", name]).done().code(1).stdout.contains("/dump)"), "{name}");
        }
    }
    assert_emptied(&fixture, "free", "dump");
}

#[test]
fn a_skip_for_a_freeze_counts_too() {
    let fixture = with_older(&["dump"]);
    kit::needs!(fixture.features().detached);
    fixture.rlock(["freeze", "--for=1h", "job"]).done().code(0);
    sh(&fixture, r#""$R" run -k job --skip true > dump"#).assert_message(0, &[WARNING]);
    assert_emptied(&fixture, "job", "dump");
}

#[test]
fn a_skipped_step_counts_too() {
    let fixture = with_older(&["dump"]);
    kit::needs!(fixture.features().detached);
    let step = r#""$R" run -k job --once v7 echo rows > dump"#;
    let claim = r#"export RLOCK_CLAIM="$("$R" acquire -k job --ttl 1m)""#;
    sh(&fixture, &format!(r#"{claim}; {step}; {step}; "$R" release "$RLOCK_CLAIM""#)).code(0);
    assert_eq!(fixture.rlock(["history", "--failed", "--json", "job"]).done().json()[0]["event"], "step");
    assert_emptied(&fixture, "job", "dump");
}

#[test]
fn the_run_whose_file_was_emptied_does_not_end_the_failure() {
    let fixture = with_older(&["dump"]);
    let line =
        r#""$R" run -k job --skip sh -c 'echo first; touch began; until [ -e go ]; do sleep 0.02; done; echo last'"#;
    let writer = fixture.through("sh", &["-c", &format!("{line} > dump")]).start();
    until("it has begun", || fixture.path("began").exists());
    sh(&fixture, &format!("{line} > dump")).assert_message(0, &[WARNING]);
    fixture.write("go", "");
    writer.done().is(0, "");

    assert_eq!(fixture.written("dump"), "\0\0\0\0\0\0last");
    assert_emptied(&fixture, "job", "dump");
    sh(&fixture, &format!("{line} > dump")).is(0, "");
    fixture.rlock(["status", "-q"]).done().is(0, "");
}

#[test]
fn for_a_log_only_the_first_skip_of_a_periodic_job_warns() {
    let fixture = with_older(&["dump.log"]);
    tick(&fixture, "echo rows > dump.log").is(0, "");
    tick(&fixture, "echo rows > dump.log 2> /dev/null").is(0, "");
    tick(&fixture, "echo rows > dump.log").assert_message(0, &[WARNING, "-c 'COMMAND > FILE'"]);
    tick(&fixture, "echo rows > dump.log").is(0, "");

    let _holder = fixture.holder_until_go(&[]);
    tick(&fixture, "--name other true > dump.log").assert_message(0, &[WARNING]);
    sh(&fixture, r#""$R" run -k job --skip true > dump.log"#).is(0, "");
    fixture.rlock(["status", "-q"]).done().is(0, "");
}

#[test]
fn other_redirections_stay_silent() {
    let fixture = with_older(&["appended", "report", "both", "opened", "begun"]);
    for rest in [
        "true",
        "true >> appended",
        "true > /dev/null",
        "true | cat",
        "--report - true > report",
        "true > both 2>&1",
        "true 1<> opened",
        "true > new",
    ] {
        tick(&fixture, rest).is(0, "");
    }
    sh(&fixture, r#"{ echo heading; "$R" run -k job --skip --once-per 200d true; } > begun"#).is(0, "");
    assert_eq!(fixture.lines("both"), [""; 0]);
    fixture.rlock(["status", "-q"]).done().is(0, "");
}
