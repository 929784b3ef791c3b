//! `rlock run --once-per … > FILE`.

use kit::Done;

use super::Fixture;

kit::core_tests!(only_the_first_skip_warns);

const WARNING: &str = "the shell has emptied the file";

fn tick(fixture: &Fixture, rest: &str) -> Done {
    fixture.through("sh", &["-c", &format!(r#""$R" run -k job --skip --once-per 200d {rest}"#)]).done()
}

#[test]
fn only_the_first_skip_warns() {
    let fixture = Fixture::new();
    tick(&fixture, "echo rows > dump").is(0, "");
    tick(&fixture, "echo rows > dump 2> /dev/null").is(0, "");
    tick(&fixture, "echo rows > dump").assert_message(0, &[WARNING, "-c 'COMMAND > FILE'"]);
    tick(&fixture, "echo rows > dump").is(0, "");
    fixture.rlock(["status", "-q"]).done().is(0, "");
}

#[test]
fn a_skip_behind_a_holder_warns_too() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&[]);
    tick(&fixture, "true > dump").assert_message(0, &[WARNING]);
    tick(&fixture, "true > dump").is(0, "");
    tick(&fixture, "--name other true > dump").assert_message(0, &[WARNING]);
}

#[test]
fn other_redirections_stay_silent() {
    let fixture = Fixture::new();
    for rest in ["true", "true >> empty", "true > /dev/null", "true | cat", "--report - true > f", "true > log 2>&1"] {
        tick(&fixture, rest).is(0, "");
    }
    assert_eq!(fixture.lines("log"), [""; 0]);
}
