//! A command that becomes a user whom rlock may not signal, like `rlock run -- sudo cmd`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};

use kit::{Running, copied, is_alive, send, until};
use nix::sys::signal::Signal;
use nix::unistd::{Uid, User, geteuid};

use super::Fixture;
use crate::RLOCK;

/// Becomes root, writes its pid to `risen` and sleeps.
pub(super) const RISE: &str = "./rise --reuid=0 --regid=0 --clear-groups sh -c 'echo $$ > risen; exec sleep 100'";

/// The user id that runs rlock in these tests.
const USER: u32 = 64340;

/// Puts rlock and the setuid-root program `rise` into the stage's directory. Only [`USER`], which is nobody's account,
/// may enter it, so a `rise` that a killed test leaves behind gives root to nobody.
pub(super) fn install_rise(stage: &Fixture) {
    assert!(geteuid().is_root(), "this test must run as root: it creates a setuid program");
    assert_eq!(User::from_uid(Uid::from_raw(USER)).unwrap(), None, "this test would give root to that user");
    fs::set_permissions(stage.dir.path(), Permissions::from_mode(0o700)).unwrap();
    chown(stage.dir.path(), Some(USER), None).unwrap();
    copied(RLOCK, &stage.path("rlock"));
    copied("/usr/bin/setpriv", &stage.path("rise"));
    fs::set_permissions(stage.path("rise"), Permissions::from_mode(0o4755)).unwrap();
}

/// Runs a shell line under rlock as an unprivileged user, with stderr in the file `said`.
fn run(stage: &Fixture, args: &[&str], line: &str) -> Running {
    install_rise(stage);
    let user = format!("--reuid={USER}");
    let shell = [&user, "--clear-groups", "sh", "-c", "exec ./rlock \"$@\" 2> said", "sh"];
    stage.through("setpriv", &[&shell[..], &["run", "-kjob"], args, &["-c", line]].concat()).start()
}

pub(super) fn risen(stage: &Fixture) -> String {
    let risen = stage.written("risen");
    let name = || fs::read_to_string(format!("/proc/{risen}/comm")).ok();
    until("it is called sleep", || (name()? == "sleep\n").then_some(()));
    risen
}

/// Waits for two more renewals, and asserts that `risen` is still alive.
fn renewed(stage: &Fixture, risen: &str) {
    for _ in 0..2 {
        let before = stage.held("job").until_ms;
        until("it is renewed", || stage.held("job").until_ms > before);
    }
    assert!(is_alive(risen), "it was stopped, and this test shows nothing");
}

/// Waits until rlock prints a line that contains `part`.
fn says(stage: &Fixture, part: &str) {
    let said = || stage.lines("said").iter().any(|line| line.contains(part));
    until(&format!("it says {part:?}"), said);
}

/// Asserts that rlock printed exactly one line for each of `parts`.
#[track_caller]
fn said(stage: &Fixture, parts: &[&str]) {
    let lines = stage.lines("said");
    let each = lines.iter().zip(parts).all(|(line, part)| line.starts_with("rlock: ") && line.contains(part));
    assert!(each && lines.len() == parts.len(), "{lines:#?}");
}

const KEPT: &str = "`job`: the key stays held, and its lease renewed, until these processes have ended";

#[test]
fn no_other_user_can_run_the_setuid_program() {
    let stage = Fixture::new();
    install_rise(&stage);
    // Through a shell, because setpriv still has root's capabilities when it starts its program.
    let line = format!("{} --reuid=0 id -u", stage.path("rise").display());
    let run_as =
        |user: u32| stage.through("setpriv", &[&format!("--reuid={user}"), "--clear-groups", "sh", "-c", &line]).done();
    run_as(USER).is(0, "0\n");
    let other = run_as(USER + 1);
    assert!(other.stdout.is_empty() && other.stderr.contains("Permission denied"), "{other:?}");
}

#[test]
fn a_signal_that_cannot_be_forwarded_is_reported_once_with_advice() {
    let stage = Fixture::new();
    let run = run(&stage, &[], &format!("exec {RISE}"));
    let risen = risen(&stage);
    for signal in [Signal::SIGUSR1, Signal::SIGTERM, Signal::SIGTERM, Signal::SIGINT] {
        run.signal(signal);
    }
    // Then deliver the signal ourselves, as root.
    until("rlock has read all signals", || {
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
fn after_max_runtime_the_key_is_held_until_unkillable_processes_exit() {
    for line in [format!("exec {RISE}"), format!("{RISE} & wait")] {
        let stage = Fixture::new();
        let run = run(&stage, &["--ttl=2s", "--max-runtime=1s", "--kill-after=100ms"], &line);
        let risen = risen(&stage);
        says(&stage, KEPT);
        renewed(&stage, &risen);
        send(&risen, Signal::SIGKILL);
        run.done().code(124);
        let named = format!("cannot stop pid {risen} (sleep, not ours to signal); ");
        said(&stage, &["(--max-runtime)", &named, &format!("{KEPT}; as a user who may signal them: kill -9 {risen}")]);
        assert!(!stage.is_held("job"));
    }
}

#[test]
fn after_a_stop_signal_the_key_is_held_until_unkillable_processes_exit() {
    let stage = Fixture::new();
    let run = run(&stage, &["--ttl=2s", "--kill-after=100ms"], &format!("{RISE} & echo $$ > first; wait"));
    let risen = risen(&stage);
    let first = stage.written("first");
    run.signal(Signal::SIGTERM);
    says(&stage, KEPT);
    assert!(!is_alive(&first));
    renewed(&stage, &risen);
    send(&risen, Signal::SIGKILL);
    run.done().died(Signal::SIGTERM);
    said(&stage, &["not ours to signal", KEPT]);
    assert!(!stage.is_held("job"));
}
