//! How the command starts, and an exec that hangs.

use std::process::Stdio;

use kit::{Killed, Running, children, copied, dies, is_alive, send, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::stall::stall_before_events;

/// A run and its first process, whose exec hangs as on a dead file server until the last result is dropped.
fn hanging(fixture: &Fixture) -> (Running, String, Killed) {
    copied("/bin/touch", &fixture.path("touch"));
    // `F_SETLEASE` with `F_WRLCK` holds up every open for 45 s.
    let line = "$SIG{IO} = 'IGNORE'; open F, '<', 'touch'; fcntl F, 1024, 1 or die $!; mkdir 'leased'; <STDIN>";
    let perl = kit::isolated("perl").args(["-e", line]).current_dir(fixture.dir.path()).stdin(Stdio::piped()).spawn();
    let lease = Killed(perl.unwrap());
    until("the file is leased", || fixture.path("leased").exists());
    let run = fixture.run("job", &["--ttl", "6s", "--", "./touch", "ran"]).start();
    fixture.held("job");
    let first = until("it is starting", || run.command());
    (run, first, lease)
}

#[test]
fn an_exec_may_outlast_a_lease_that_is_renewed() {
    let fixture = Fixture::new();
    let (run, _, lease) = hanging(&fixture);
    fixture.run("job", &["-qq", "--wait", "6.5s", "true"]).done().code(75);
    drop(lease);
    run.done().code(0);
    assert!(fixture.path("ran").exists());
}

#[test]
#[ignore = "needs Redis"]
fn an_exec_that_hangs_is_killed_before_the_key_passes() {
    for signal in [Signal::SIGSTOP, Signal::SIGKILL, Signal::SIGTERM] {
        let fixture = Fixture::on_server();
        let (run, first, _lease) = hanging(&fixture);
        run.signal(signal);
        fixture.freed("job");
        assert!(!is_alive(&first), "{signal}");
        run.signal(Signal::SIGCONT);
        if signal == Signal::SIGSTOP {
            run.done().after_the_keepers_line().assert_own_message(79, &["`job`", "lease"]);
        } else {
            run.done().died(signal);
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn the_command_starts_in_memory_of_its_own_and_after_the_renewal_thread() {
    let fixture = Fixture::new();
    let strace = ["strace", "-f", "-o", "trace", "-e", "trace=clone,clone3,fork,vfork"];
    fixture.run("job", &["true"]).under(&strace).done().is(0, "");
    let trace = fixture.lines("trace");
    let calls: Vec<_> = trace.iter().filter(|line| line.contains("fork(") || line.contains("flags=")).collect();
    let is_thread = |call: &&String| call.contains("CLONE_THREAD");
    let command_at = calls.iter().rposition(|call| !is_thread(call)).unwrap();
    assert!(calls[..command_at].iter().any(is_thread), "{calls:#?}");
    assert!(!calls[command_at].contains("CLONE_VM"), "{calls:#?}");
}

#[test]
#[ignore = "needs root"]
fn a_cancel_counts_if_the_grant_follows_during_a_stall() {
    for (kills_parent, once) in [(false, ""), (true, ""), (false, "--once=v1 --attempts=1")] {
        println!("kills the parent: {kills_parent}; {once}");
        let fixture = Fixture::new();
        let holder = fixture.holder_until_go(&[]);
        let line = format!("\"$R\" run -qkjob --die-with-parent --report=report {once} touch ran; exit");
        let parent = fixture.through("sh", &["-c", &line]).start();
        fixture.waiting("job", 1);
        let parent_pid = parent.pid().to_string();
        let run = children(&parent_pid).remove(0);
        let stall = stall_before_events(&fixture, &run);

        if kills_parent {
            parent.signal(Signal::SIGKILL);
            dies(&parent_pid);
        } else {
            send(&run, Signal::SIGTERM);
        }
        fixture.go();
        holder.done().code(0);
        fixture.held("job");
        drop(stall);

        dies(&run);
        assert_eq!(fixture.report()["outcome"], "interrupted");
        assert!(!fixture.path("ran").exists() && !fixture.is_held("job"));
        // The cancelled run has not used the only attempt.
        fixture.through("sh", &["-c", &line]).done().is(0, "");
        assert!(fixture.path("ran").exists());
    }
}
