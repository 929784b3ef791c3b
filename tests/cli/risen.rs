//! A command that makes itself somebody whom rlock may not signal, as `rlock run -- sudo cmd`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use kit::{Running, copied, is_alive, send, until};
use nix::sys::signal::Signal;
use nix::unistd::geteuid;

use super::Stage;

/// Becomes root and notes its pid in `risen`, then sleeps.
const RISE: &str = "./rise --reuid=0 --regid=0 --clear-groups sh -c 'echo $$ > risen; exec sleep 100'";

/// Runs this line of sh under rlock as a user of no account, in whose directory `rise` is a program that becomes root;
/// rlock's words go to `said`.
fn run(stage: &Stage, args: &[&str], line: &str) -> Running {
    assert!(geteuid().is_root(), "this test must run as root: it makes a program that others run as root");
    fs::set_permissions(stage.dir.path(), Permissions::from_mode(0o777)).unwrap();
    copied(env!("CARGO_BIN_EXE_rlock"), &stage.path("rlock"));
    copied("/usr/bin/setpriv", &stage.path("rise"));
    fs::set_permissions(stage.path("rise"), Permissions::from_mode(0o4755)).unwrap();
    let shell = ["--reuid=64340", "--clear-groups", "sh", "-c", "exec ./rlock \"$@\" 2> said", "sh"];
    stage.through("setpriv", &[&shell[..], &["run", "-kjob"], args, &["-c", line]].concat()).start()
}

fn risen(stage: &Stage) -> String {
    let risen = stage.written("risen");
    let name = || fs::read_to_string(format!("/proc/{risen}/comm")).ok();
    until("it is called sleep", || (name()? == "sleep\n").then_some(()));
    risen
}

/// Waits until the key was renewed twice from now on, while `risen` lives.
fn renewed(stage: &Stage, risen: &str) {
    for _ in 0..2 {
        let before = stage.held("job").until_ms;
        until("it is renewed", || (stage.held("job").until_ms > before).then_some(()));
    }
    assert!(is_alive(risen), "it was stopped, and this test shows nothing");
}

/// Waits until rlock says something that has `part`.
fn says(stage: &Stage, part: &str) {
    let said = || stage.lines("said").iter().any(|line| line.contains(part));
    until(&format!("it says {part:?}"), || said().then_some(()));
}

/// rlock has said exactly these lines, of which each has its part.
#[track_caller]
fn said(stage: &Stage, parts: &[&str]) {
    let lines = stage.lines("said");
    let each = lines.iter().zip(parts).all(|(line, part)| line.starts_with("rlock: ") && line.contains(part));
    assert!(each && lines.len() == parts.len(), "{lines:#?}");
}

const KEPT: &str = "`job`: the key stays held, and its lease renewed, until what cannot be stopped has ended";

#[test]
fn a_signal_that_cannot_be_passed_on_is_said_once_with_the_way_out() {
    let stage = Stage::new();
    let run = run(&stage, &[], &format!("exec {RISE}"));
    let risen = risen(&stage);
    for signal in [Signal::SIGUSR1, Signal::SIGTERM, Signal::SIGTERM, Signal::SIGINT] {
        run.signal(signal);
    }
    // It is passed on by whoever may.
    until("rlock has had all", || {
        let status = fs::read_to_string(format!("/proc/{}/status", run.pid())).ok()?;
        status.lines().any(|line| line == "ShdPnd:\t0000000000000000").then_some(())
    });
    send(&risen, Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
    said(&stage, &[&format!(" cannot be passed on to pid {risen} (sleep, not ours to signal); ")]);
    says(&stage, "run rlock as a user who may signal it (`sudo rlock run …`, not `rlock run … sudo …`)");
    assert!(!stage.is_held("job"));
}

#[test]
fn after_max_runtime_the_key_is_held_until_what_cannot_be_ended_has_ended() {
    for line in [format!("exec {RISE}"), format!("{RISE} & wait")] {
        let stage = Stage::new();
        let run = run(&stage, &["--ttl=2s", "--max-runtime=1s", "--kill-after=100ms"], &line);
        let risen = risen(&stage);
        says(&stage, KEPT);
        renewed(&stage, &risen);
        send(&risen, Signal::SIGKILL);
        run.done().code(124);
        let named = format!("cannot stop pid {risen} (sleep, not ours to signal); ");
        said(&stage, &["(--max-runtime)", &named, &format!("{KEPT}; as a user who may: kill -9 {risen}")]);
        assert!(!stage.is_held("job"));
    }
}

#[test]
fn after_a_stop_signal_too() {
    let stage = Stage::new();
    let run = run(&stage, &["--ttl=2s", "--kill-after=100ms"], &format!("{RISE} & echo $$ > first; wait"));
    let (risen, first) = (risen(&stage), stage.written("first"));
    run.signal(Signal::SIGTERM);
    says(&stage, KEPT);
    assert!(!is_alive(&first));
    renewed(&stage, &risen);
    send(&risen, Signal::SIGKILL);
    run.done().died(Signal::SIGTERM);
    said(&stage, &["not ours to signal", KEPT]);
    assert!(!stage.is_held("job"));
}
