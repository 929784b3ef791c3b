//! A command that becomes a user whom rlock may not signal, like `rlock run -- sudo cmd`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};

use kit::{Running, copied, is_alive, send, until};
use nix::sys::signal::Signal;
use nix::unistd::{Uid, User, geteuid};

use super::Fixture;
use crate::cli::program;

/// Becomes root, writes its pid to `privileged` and sleeps.
pub(super) const BECOME_ROOT: &str =
    "./setuid --reuid=0 --regid=0 --clear-groups sh -c 'echo $$ > privileged; exec sleep 100'";

/// The user id that runs rlock in these tests.
const USER: u32 = 64340;

/// Puts rlock and the setuid-root program `setuid` into the fixture's directory. Only [`USER`], which is nobody's
/// account, may enter it, so a program that a killed test leaves behind gives root to nobody.
pub(super) fn install_setuid(fixture: &Fixture) {
    assert!(geteuid().is_root(), "this test must run as root: it creates a setuid program");
    assert_eq!(User::from_uid(Uid::from_raw(USER)).unwrap(), None, "this test would give root to that user");
    fs::set_permissions(fixture.dir.path(), Permissions::from_mode(0o700)).unwrap();
    chown(fixture.dir.path(), Some(USER), None).unwrap();
    copied(program(), &fixture.path("rlock"));
    copied("/usr/bin/setpriv", &fixture.path("setuid"));
    fs::set_permissions(fixture.path("setuid"), Permissions::from_mode(0o4755)).unwrap();
}

/// Runs a shell line under rlock as an unprivileged user, with stderr in the file `stderr`.
fn run(fixture: &Fixture, args: &[&str], line: &str) -> Running {
    install_setuid(fixture);
    let user = format!("--reuid={USER}");
    let shell = [&user, "--clear-groups", "sh", "-c", "exec ./rlock \"$@\" 2> stderr", "sh"];
    fixture.through("setpriv", &[&shell[..], &["run", "-kjob"], args, &["-c", line]].concat()).start()
}

pub(super) fn privileged(fixture: &Fixture) -> String {
    let privileged = fixture.written("privileged");
    let name = || fs::read_to_string(format!("/proc/{privileged}/comm")).ok();
    until("it is called sleep", || (name()? == "sleep\n").then_some(()));
    privileged
}

/// Waits for two more renewals, and asserts that `privileged` is still alive.
fn renewed(fixture: &Fixture, privileged: &str) {
    for _ in 0..2 {
        let before = fixture.held("job").until_ms;
        until("it is renewed", || fixture.held("job").until_ms > before);
    }
    assert!(is_alive(privileged), "it was stopped, and this test shows nothing");
}

/// Waits until rlock prints a line that contains `part`.
fn await_message(fixture: &Fixture, part: &str) {
    let printed = || fixture.lines("stderr").iter().any(|line| line.contains(part));
    until(&format!("it says {part:?}"), printed);
}

/// Asserts that rlock printed exactly one line for each of `parts`.
#[track_caller]
fn assert_printed(fixture: &Fixture, parts: &[&str]) {
    let lines = fixture.lines("stderr");
    let each = lines.iter().zip(parts).all(|(line, part)| line.starts_with("rlock: ") && line.contains(part));
    assert!(each && lines.len() == parts.len(), "{lines:#?}");
}

const KEPT: &str = "`job`: the key stays held, and its lease renewed, until these processes have ended";

#[test]
#[ignore = "needs root"]
fn no_other_user_can_run_the_setuid_program() {
    let fixture = Fixture::new();
    install_setuid(&fixture);
    // Through a shell, because setpriv still has root's capabilities when it starts its program.
    let line = format!("{} --reuid=0 id -u", kit::quoted(fixture.path("setuid")));
    let run_as = |user: u32| {
        fixture.through("setpriv", &[&format!("--reuid={user}"), "--clear-groups", "sh", "-c", &line]).done()
    };
    run_as(USER).is(0, "0\n");
    let other = run_as(USER + 1);
    assert!(other.stdout.is_empty() && other.stderr.contains("Permission denied"), "{other:?}");
}

#[test]
#[ignore = "needs root"]
fn a_signal_that_cannot_be_forwarded_is_reported_once_with_advice() {
    let fixture = Fixture::new();
    let run = run(&fixture, &[], &format!("exec {BECOME_ROOT}"));
    let privileged = privileged(&fixture);
    for signal in [Signal::SIGUSR1, Signal::SIGTERM, Signal::SIGTERM, Signal::SIGINT] {
        run.signal(signal);
    }
    // Then deliver the signal ourselves, as root.
    until("rlock has read all signals", || {
        let status = fs::read_to_string(format!("/proc/{}/status", run.pid())).ok()?;
        status.lines().any(|line| line == "ShdPnd:\t0000000000000000").then_some(())
    });
    send(&privileged, Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
    assert_printed(
        &fixture,
        &[&format!(" cannot be passed on to pid {privileged} (sleep, this user may not signal it); ")],
    );
    await_message(&fixture, "run rlock as a user who may signal it (`sudo rlock run …`, not `rlock run … sudo …`)");
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs root"]
fn after_max_runtime_the_key_is_held_until_unkillable_processes_exit() {
    for line in [format!("exec {BECOME_ROOT}"), format!("{BECOME_ROOT} & wait")] {
        let fixture = Fixture::new();
        let run = run(&fixture, &["--ttl=6s", "--max-runtime=1s", "--kill-after=100ms"], &line);
        let privileged = privileged(&fixture);
        await_message(&fixture, KEPT);
        renewed(&fixture, &privileged);
        send(&privileged, Signal::SIGKILL);
        run.done().code(124);
        let named = format!("cannot stop pid {privileged} (sleep, this user may not signal it); ");
        assert_printed(
            &fixture,
            &["(--max-runtime)", &named, &format!("{KEPT}; as a user who may signal them: kill -9 {privileged}")],
        );
        assert!(!fixture.is_held("job"));
    }
}

#[test]
#[ignore = "needs root"]
fn after_a_stop_signal_the_key_is_held_until_unkillable_processes_exit() {
    let fixture = Fixture::new();
    let run = run(&fixture, &["--ttl=6s", "--kill-after=100ms"], &format!("{BECOME_ROOT} & echo $$ > first; wait"));
    let privileged = privileged(&fixture);
    let first = fixture.written("first");
    run.signal(Signal::SIGTERM);
    await_message(&fixture, KEPT);
    assert!(!is_alive(&first));
    renewed(&fixture, &privileged);
    send(&privileged, Signal::SIGKILL);
    run.done().died(Signal::SIGTERM);
    assert_printed(&fixture, &["TERM stops what", "KILL ends the processes", "this user may not signal it", KEPT]);
    assert!(!fixture.is_held("job"));
}

/// Passes TERM on to a process of root, as sudo does.
const RELAY: &str = r#"exec ./setuid sh -pc 'trap "kill \$!" TERM
    setpriv --reuid=0 sh -c "echo \$\$ > privileged; exec sleep 100" & wait'"#;

#[test]
#[ignore = "needs root"]
fn a_relay_gets_term_before_kill_and_what_it_stops_is_not_named() {
    for on_lost in [None, Some("kill"), Some("terminate")] {
        let fixture = Fixture::new();
        let run = run(&fixture, &["--ttl=1h", "--on-lost", on_lost.unwrap_or("kill")], RELAY);
        let privileged = privileged(&fixture);
        if on_lost.is_some() {
            fixture.rlock(["force-release", "--yes", "-w30", "job"]).done().code(0);
            run.done().code(79);
            assert_printed(&fixture, &["force-release"]);
        } else {
            run.signal(Signal::SIGKILL);
        }
        fixture.freed("job");
        assert!(!is_alive(&privileged), "{on_lost:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_hidden_process_with_the_descriptor_keeps_a_hold() {
    let fixture = Fixture::new();
    install_setuid(&fixture);
    let text = format!("exec 9> file 2> stderr; ./rlock hold -k job --ttl 6s 9 || exit; {BECOME_ROOT} &");
    fixture.through("setpriv", &[&format!("--reuid={USER}"), "--clear-groups", "sh", "-c", &text]).done().code(0);
    let privileged = privileged(&fixture);
    let rlock = fixture.held("job").owner().pid.unwrap();
    send(&rlock.to_string(), Signal::SIGTERM);
    until("it says so", || fixture.lines("stderr").iter().any(|line| line.ends_with("processes have ended")));
    assert!(fixture.written("stderr").contains("hidden from this user"));
    renewed(&fixture, &privileged);
    send(&privileged, Signal::SIGKILL);
    fixture.freed("job");
}
