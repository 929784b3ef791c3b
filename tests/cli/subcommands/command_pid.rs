//! `inspect` names the command's process on the holder's host, and never another process.

use kit::until;

use super::Fixture;
use crate::cli::program;

const SLEEP: &str = "echo $$ > pid; exec sleep 100";

/// What `inspect` says about the commands of `job`.
fn commands(fixture: &Fixture) -> Vec<String> {
    let shown = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
    shown.lines().filter_map(|line| Some(line.strip_prefix("  command ")?.into())).collect()
}

#[track_caller]
fn await_command(fixture: &Fixture, pid: &str, name: &str) {
    until("the command is shown", || commands(fixture) == [format!("pid {pid} ({name})")]);
}

#[test]
fn the_pid_is_that_of_the_command() {
    for options in [&[][..], &["--keep-stderr"], &["-k", "another"]] {
        let fixture = Fixture::new();
        let _holder = fixture.holder("job", &[options, &["-c", SLEEP]].concat());
        await_command(&fixture, &fixture.written("pid"), "sleep");
    }
}

#[test]
fn the_first_process_is_shown_while_it_lives_and_then_what_it_has_left() {
    let fixture = Fixture::new();
    let script = "(sleep 100 & echo $! > left); echo $$ > first; until [ -e end ]; do sleep 0.05; done";
    let _holder = fixture.holder("job", &["--hold-tree", "--", "sh", "-c", script]);
    await_command(&fixture, &fixture.written("first"), "sh");
    fixture.write("end", "");
    await_command(&fixture, &fixture.written("left"), "sleep");
}

#[test]
fn a_command_that_is_an_rlock_is_shown() {
    let fixture = Fixture::new();
    let script = format!("echo $$ > inner; exec {} run -k job -c '{SLEEP}'", kit::quoted(program()));
    let _holder = fixture.holder("job", &["-c", &script]);
    fixture.written("pid");
    await_command(&fixture, &fixture.written("inner"), "rlock");
}

#[test]
fn hold_and_acquire_have_no_command() {
    let fixture = Fixture::new();
    let script = r#"exec 9> lock; "$R" hold -k job 9 && "$R" inspect job"#;
    let shown = fixture.through("sh", &["-c", script]).done().code(0).stdout;
    assert!(shown.contains("  held by ") && !shown.contains("  command "), "{shown}");
    fixture.rlock(["acquire", "-k", "job", "--ttl", "1m"]).done().code(0);
    assert_eq!(commands(&fixture), [""; 0]);
}

#[test]
#[ignore = "needs root"]
fn another_rlock_with_the_holders_pid_is_not_taken_for_it() {
    let fixture = Fixture::new();
    let container = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"];
    let _holder = fixture.run("job", &["-c", SLEEP]).under(&container).start();
    fixture.written("pid");
    assert_eq!(fixture.held("job").owner().pid, Some(1));
    assert_eq!(commands(&fixture), [""; 0]);

    let inspect = format!("exec {} inspect job own", kit::quoted(program()));
    let shown = fixture.run("own", &["-c", &inspect]).under(&container).done().code(0).stdout;
    let (foreign, own) = shown.split_once("\nown\n").unwrap();
    assert!(!foreign.contains("  command ") && own.contains("  command pid "), "{shown}");
}
