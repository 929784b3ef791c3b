//! `--keep-stderr`.

use std::fmt::Write as _;
use std::io::Read as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;

use kit::{Killed, full_pipe, until};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::Fixture;

/// What `history` has of the stderr of each run that has ended.
fn kept(fixture: &Fixture) -> Vec<Value> {
    fixture.through("sh", &["-c", r#""$R" history --json job > history"#]).done().code(0);
    let ends = fixture.reports("history").into_iter().filter(|entry| entry["event"] == "finished");
    ends.map(|entry| entry["stderr"].clone()).collect()
}

fn numbers(last: u32) -> String {
    (1..=last).fold(String::new(), |mut text, number| {
        writeln!(text, "{number}").unwrap();
        text
    })
}

#[test]
fn only_the_end_of_a_failure_is_kept_and_all_is_passed_on() {
    let runs = r#""$R" run -k job --keep-stderr -c 'echo fine >&2'; "$R" run -k job -c 'echo no >&2; exit 2'
        "$R" run -k job --keep-stderr false
        "$R" run -k job --keep-stderr -c 'echo out; seq 300000 >&2; exit 3'; echo $?"#;
    let all = numbers(300_000);
    for script in [format!("({runs}) 2> all"), format!("exec 3>&1; ({runs}) 2>&1 >&3 | cat > all")] {
        let fixture = Fixture::new();
        fixture.through("sh", &["-c", &script]).done().is(0, "out\n3\n");
        assert!(std::fs::read_to_string(fixture.path("all")).unwrap() == format!("fine\nno\n{all}"));
        assert_eq!(kept(&fixture), [Value::Null, Value::Null, Value::Null, all[all.len() - 2048..].into()]);
    }
}

#[test]
fn the_two_streams_keep_their_order() {
    let run = r#""$R" run -k job --keep-stderr -c 'for i in $(seq 200); do echo out$i; echo err$i >&2; done; false'"#;
    let expected: Vec<_> = (1..=200).flat_map(|number| [format!("out{number}"), format!("err{number}")]).collect();
    for redirection in ["> log 2>&1", ">> log 2>> log", "2>&1 | cat > log"] {
        let fixture = Fixture::new();
        fixture.through("sh", &["-c", &format!("{run} {redirection}")]).done();
        assert_eq!(fixture.lines("log"), expected, "{redirection}");
        assert!(kept(&fixture)[0].as_str().unwrap().ends_with("err200\n"), "{redirection}");
    }
}

#[test]
fn a_file_stays_the_commands_stderr_and_rlocks_lines_are_not_kept() {
    let fixture = Fixture::new();
    let line = "echo first >&2; test -f /dev/stderr && sync /dev/stderr && cat log; sleep 100";
    let script = format!(r#""$R" run -k job --keep-stderr --max-runtime 4s -c '{line}' 2> log"#);
    fixture.through("sh", &["-c", &script]).done().is(124, "first\n");
    assert_eq!(kept(&fixture), ["first\n"]);
}

#[test]
#[ignore = "needs root"]
fn a_command_of_another_user_can_open_its_stderr() {
    let fixture = Fixture::new();
    let script =
        r#""$R" run -k job --keep-stderr setpriv --reuid 65534 sh -c 'echo no > /dev/stderr && exit 3' 2> /dev/null"#;
    fixture.through("sh", &["-c", script]).done().code(3);
    assert_eq!(kept(&fixture), ["no\n"]);
}

#[test]
fn control_characters_are_shown_as_text() {
    let fixture = Fixture::new();
    fixture.write("config", "keep-stderr = true");
    let line = r#"printf '\033[2Jred\r\377\n","stderr":"x\n' >&2; exit 1"#;
    fixture.run("job", &["--config=config", "-c", line]).done().code(1);
    let table = fixture.rlock(["history", "--failed", "job"]).done().code(0).stdout;
    assert!(table.ends_with("failed, exit 1, stderr: \\x1b[2Jred\\r\u{fffd}\\n\",\"stderr\":\"x\n"), "{table}");
    assert_eq!(table.lines().count(), 2);
}

#[test]
#[ignore = "slow: takes 11 s"]
fn a_blocked_reader_delays_neither_the_kill_nor_the_release_and_loses_nothing() {
    for (ending, code) in [("exit 4", 4), ("sleep 600", 124)] {
        let fixture = Fixture::new();
        let (mut reader, writer) = full_pipe();
        let line = format!("seq 5000 >&2; {ending}");
        let mut command = fixture.run("job", &["--keep-stderr", "--max-runtime=3s", "-c", &line]);
        let mut run = Killed(command.0.stdout(Stdio::null()).stderr(writer).spawn().unwrap());
        drop(command);
        assert_eq!(until("rlock exits", || run.0.try_wait().unwrap()).code(), Some(code));
        assert!(!fixture.is_held("job"));
        assert!(kept(&fixture)[0].as_str().unwrap().ends_with("\n4999\n5000\n"));
        let mut all = String::new();
        reader.read_to_string(&mut all).unwrap();
        assert!(all.contains(&numbers(5000)[..4000]) && all.contains("\n4999\n5000\n"), "{ending}");
    }
}

#[test]
fn rlock_ends_only_once_a_slow_reader_has_all_or_a_signal_comes() {
    for is_signalled in [false, true] {
        let fixture = Fixture::new();
        let (mut reader, writer) = full_pipe();
        let mut command = fixture.run("job", &["--keep-stderr", "--report=report", "-c", "seq 5000 >&2"]);
        let mut run = Killed(command.0.stdout(Stdio::null()).stderr(writer).spawn().unwrap());
        drop(command);
        assert_eq!(until("the report", || fixture.reports("report").pop())["code"], 0);
        assert!(!fixture.is_held("job"));
        assert_eq!(run.0.try_wait().unwrap(), None);
        if is_signalled {
            kit::send(&run.0.id().to_string(), Signal::SIGTERM);
            assert_eq!(until("rlock dies", || run.0.try_wait().unwrap()).signal(), Some(15));
        }
        let mut all = String::new();
        reader.read_to_string(&mut all).unwrap();
        assert!(all.ends_with(&numbers(5000)));
        assert_eq!(run.0.wait().unwrap().success(), !is_signalled);
    }
}

#[test]
fn a_daemon_keeps_its_stderr_but_not_the_lock_or_stdout() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    let line = "(trap \"\" HUP; read x < go; echo late >&2) > /dev/null & echo early >&2; false";
    fixture.fifo("pipe");
    let _reader = fixture.through("sh", &["-c", "cat pipe > all"]).start();
    let script = format!(r#"x=$("$R" run -qk job --keep-stderr -c '{line}' 2> pipe)"#);
    fixture.through("sh", &["-c", &script]).done().is(1, "");
    assert!(!fixture.is_held("job"));
    assert_eq!(kept(&fixture), ["early\n"]);
    fixture.go();
    until("the rest arrives", || fixture.lines("all") == ["early", "late"]);
}

#[test]
fn a_command_whose_reader_has_left_gets_sigpipe() {
    let fixture = Fixture::new();
    let script = r#""$R" run -k job --keep-stderr --report report -c 'exec yes >&2' 2>&1 | head -n 1"#;
    fixture.through("sh", &["-c", script]).done().is(0, "y\n");
    assert_eq!(fixture.report()["signal"], 13);
}

#[test]
fn without_a_log_it_says_so() {
    let done = Fixture::new().run("job", &["--keep-stderr", "--log-entries=0", "true"]).done();
    done.assert_only_message(0, "--keep-stderr has no effect without a log");
}

#[test]
fn the_first_write_after_the_reader_has_left_fails() {
    let fixture = Fixture::new();
    let line = "until [ -e gone ]; do sleep 0.05; done; sleep 1; echo one";
    let script = format!(r#""$R" run -k job --keep-stderr --report report -c '{line}' 2>&1 | (exec <&-; : > gone)"#);
    fixture.through("sh", &["-c", &script]).done().is(0, "");
    assert_eq!(fixture.report()["signal"], 13);
}

kit::core_tests![only_the_end_of_a_failure_is_kept_and_all_is_passed_on];
