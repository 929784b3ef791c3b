//! Which lines of `-c` a run refuses. Real shells judge each line: `dump` always fails, and `job` always succeeds.
//!
//! In the tables, `⏎` stands for a newline.

use std::os::unix::fs::PermissionsExt as _;

use kit::{Cmd, Done};

use super::Fixture;
use super::refusals::has_dash;

/// Lines that do the same under sh as under bash with pipefail.
const INNOCENT: &str = include_str!("shell_lines/innocent.txt");
/// Lines that succeed under sh, and fail under bash with pipefail.
const HIDDEN_FAILURES: &str = include_str!("shell_lines/hidden_failures.txt");
/// Lines that succeed under bash, and do something else under dash.
const FOR_BASH: &str = include_str!("shell_lines/for_bash.txt");

fn lines(table: &str) -> impl Iterator<Item = String> {
    table.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")).map(|line| line.replace('⏎', "\n"))
}

fn prepared() -> Fixture {
    let fixture = Fixture::new();
    for (name, script) in [("dump", "exit 3"), ("job", "echo job \"$@\"")] {
        fixture.write(name, format!("#!/bin/sh\n{script}\n"));
        std::fs::set_permissions(fixture.path(name), std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    fixture.write("f", "a|b\n");
    fixture.write("strict", "set -e\n");
    fixture.write("vars", "A=1\n");
    fixture
}

fn finished(command: Cmd) -> Done {
    command.env("PATH", format!(".:{}", std::env::var("PATH").unwrap())).done()
}

/// Each line has a key of its own, so that its ID is not done.
fn under_rlock(fixture: &Fixture, number: usize, line: &str) -> Done {
    finished(fixture.run(&format!("line{number}"), &["--once=v1", "-c", line]))
}

fn under_pipefail(fixture: &Fixture, line: &str) -> Done {
    finished(fixture.through("bash", &["-o", "pipefail", "-c", line]))
}

#[test]
#[ignore = "slow: takes 5 s"]
fn a_line_that_needs_neither_pipefail_nor_bash_runs() {
    let fixture = prepared();
    let differs = |(number, line): &(usize, String)| {
        let done = under_rlock(&fixture, *number, line);
        let expected = under_pipefail(&fixture, line);
        assert_eq!(expected.stderr, "", "{line}");
        (done.status, done.stdout, done.stderr) != (expected.status, expected.stdout, expected.stderr)
    };
    let wrong: Vec<_> = lines(INNOCENT).enumerate().filter(differs).collect();
    assert!(wrong.is_empty(), "{} of {} lines: {wrong:#?}", wrong.len(), lines(INNOCENT).count());
}

#[test]
fn a_line_whose_failure_would_pass_for_a_success_is_refused() {
    let fixture = prepared();
    for (number, line) in lines(HIDDEN_FAILURES).enumerate() {
        assert!(finished(fixture.through("sh", &["-c", &line])).status.success(), "{line}");
        assert!(!under_pipefail(&fixture, &line).status.success(), "{line}");
        let done = under_rlock(&fixture, number, &line);
        assert!(done.status.code() == Some(64) && done.stderr.contains("has a pipe"), "{line}: {done:?}");
    }
}

#[test]
fn a_line_that_dash_would_misread_is_refused() {
    let fixture = prepared();
    for (number, line) in lines(FOR_BASH).enumerate() {
        let [in_bash, in_sh] = ["bash", "sh"].map(|shell| finished(fixture.through(shell, &["-c", &line])).code(0));
        let is_misread = (in_bash.stdout, in_bash.stderr) != (in_sh.stdout, in_sh.stderr);
        let done = under_rlock(&fixture, number, &line);
        let is_refused = done.status.code() == Some(64) && done.stderr.contains("add --shell bash");
        assert!(!has_dash() || is_misread && is_refused, "{line}: {done:?}");
        assert!(is_misread || !is_refused, "{line}: {done:?}");
    }
}

/// Under pipefail, such a line could fail because its last command has stopped reading.
#[test]
fn a_pipe_that_answers_or_asks_a_question_runs() {
    let fixture = prepared();
    for (number, line) in ["yes | head -n 1", "yes | cat | grep -q y && echo y"].into_iter().enumerate() {
        under_rlock(&fixture, number, line).is(0, "y\n");
    }
}
