//! Streams that are closed, full or not read.

use std::fs::OpenOptions;
use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use kit::{Cmd, full_pipe, until};

use super::Fixture;

#[test]
fn streams_may_be_closed() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("held", &["--", "sleep", "100"]);
    let runs = |line: &str| fixture.through("sh", &["-c", line]).done();
    for closed in ["<&-", ">&-", "2>&-", "<&- >&-", "<&- 2>&-", ">&- 2>&-", "<&- >&- 2>&-"] {
        let run = |args: &str| runs(&format!("exec \"$R\" run {args} {closed}"));
        run("-k job --report report -- sh -c 'exit 3'").code(3);
        run("-k job -- /proc/no/such").code(127);
        run("-k held -n -- true").code(75);
        run("-k held -w 1200ms -- true").code(75);
        // None of rlock's descriptors has taken a closed stream's number.
        run("-k job -- sh -c 'for fd in 0 1 2; do readlink /proc/$$/fd/$fd; done > fds'").code(0);
        for target in fixture.lines("fds") {
            let is_given = ["/dev/null", "pipe:", "/"].iter().any(|given| target.starts_with(given));
            assert!(is_given && !target.contains("report"), "{closed}: {target}");
        }
    }
    assert_eq!(fixture.lines("report").len(), 7, "each run wrote its report, and where it should");
    runs("exec \"$R\" run -k job -- echo printed <&-").is(0, "printed\n");
}

/// Asserts that commands that print messages still exit with the right code when given this stderr.
#[track_caller]
fn tolerates_stderr(stderr: &dyn Fn() -> Stdio) {
    let fixture = Fixture::new();
    let _holder = fixture.holder("held", &["--", "sleep", "100"]);
    let exits_with = |mut command: Cmd, code| {
        let mut child = command.0.stdout(Stdio::null()).stderr(stderr()).spawn().unwrap();
        assert_eq!(until("rlock exits", || child.try_wait().unwrap()).code(), Some(code), "{:?}", command.0);
    };
    exits_with(fixture.run("held", &["-n", "--", "true"]), 75);
    exits_with(fixture.run("held", &["-w", "1200ms", "--", "true"]), 75);
    exits_with(fixture.run("job", &["-v", "--", "sh", "-c", "exit 3"]), 3);
    exits_with(fixture.run("job", &["--", "/proc/no/such"]), 127);
    // Each of these prints a hint or an error.
    exits_with(fixture.rlock(["inspect", "free:*", "held"]), 1);
    exits_with(fixture.rlock(["ttl", "free:*"]), 1);
    exits_with(fixture.rlock(["list", "--url", "redis://127.0.0.1:1", "--store-timeout", "2s"]), 69);
    exits_with(fixture.rlock(["force-release", "--yes", "free:*"]), 0);
    exits_with(fixture.rlock([""; 0]), 64);
}

#[test]
fn a_full_stderr_changes_nothing() {
    tolerates_stderr(&|| OpenOptions::new().write(true).open("/dev/full").unwrap().into());
}

#[test]
fn a_stderr_whose_reader_is_gone_changes_nothing() {
    tolerates_stderr(&|| std::io::pipe().unwrap().1.into());
}

#[test]
#[ignore = "slow: takes 11 s"]
fn a_stderr_that_nobody_reads_changes_nothing() {
    let (_reader, writer) = full_pipe();
    tolerates_stderr(&|| writer.try_clone().unwrap().into());
}

#[test]
fn a_command_may_print_more_than_a_pipe_holds() {
    let done = Fixture::new().run("job", &["-c", "seq 100000; seq 100000 >&2"]).done().code(0);
    assert_eq!([done.stdout, done.stderr].map(|text| text.lines().count()), [100_000; 2]);
}

/// Runs the shell's `line` with a socket as stdout, as under journald. Returns the exit code and what has arrived.
fn to_a_socket(fixture: &Fixture, line: &str) -> (Option<i32>, String) {
    let (mut ours, theirs) = UnixStream::pair().unwrap();
    let mut shell = fixture.through("sh", &["-c", line]).0.stdout(OwnedFd::from(theirs)).spawn().unwrap();
    let mut text = String::new();
    ours.read_to_string(&mut text).unwrap();
    (shell.wait().unwrap().code(), text)
}

#[test]
fn the_name_of_a_descriptor_means_that_descriptor() {
    let fixture = Fixture::new();
    fixture.through("ln", &["-s", "/dev/stdout", "link"]).done().code(0);
    fixture.run("job", &["true"]).done().code(0);
    for (name, redirection) in [
        ("/dev/stdout", ""),
        ("/dev/stderr", "2>&1 >/dev/null"),
        ("/dev/fd/7", "7>&1 >/dev/null"),
        ("/proc/self/fd/7", "7>&1 >/dev/null"),
        ("/proc/$$/fd/1", ""),
        ("link", ""),
    ] {
        for (args, part) in [
            (format!("run -k job --report {name} true"), r#""outcome":"ran""#),
            (format!("run -k job --metrics {name} true"), r#"rlock_run_exit_code{key="job"} 0"#),
            (format!("metrics --output {name}"), r#"rlock_holders{key="job"} 0"#),
        ] {
            let (code, text) = to_a_socket(&fixture, &format!(r#"exec "$R" {args} {redirection}"#));
            assert!(code == Some(0) && text.contains(part), "{args}: {code:?} {text}");
        }
    }
}

#[test]
fn a_named_descriptor_is_shared_with_the_command_and_the_caller() {
    let fixture = Fixture::new();
    let line = r#"exec 7> log; "$R" run -k job --report /dev/fd/7 -c 'echo before >&7' && echo after >&7"#;
    fixture.through("sh", &["-c", line]).done().is(0, "");
    let lines = fixture.lines("log");
    assert_eq!([&lines[0], &lines[lines.len() - 1]], ["before", "after"]);
    assert_eq!(kit::json_lines(&lines[1])[0]["outcome"], "ran");

    for redirection in ["7<&-", "7< log"] {
        let line = format!(r#""$R" run -k job --report /dev/fd/7 echo ran {redirection}"#);
        fixture.through("sh", &["-c", &line]).done().assert_only_message(73, "/dev/fd/7");
    }
}
