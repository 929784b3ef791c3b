//! Signals to rlock, to the command and to both; leftover processes after a stop signal.

use std::os::unix::process::CommandExt;
use std::thread::sleep;
use std::time::Duration;

use kit::{LOGS_SIGNALS, dies, is_alive, send, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::Fixture;

#[test]
fn each_signal_reaches_the_command_once() {
    for name in ["TERM", "INT", "HUP", "QUIT", "USR1", "USR2", "WINCH"] {
        let signal: Signal = format!("SIG{name}").parse().unwrap();
        let fixture = Fixture::new();
        let run = fixture.run("job", &["--", "perl", "-e", LOGS_SIGNALS]).start();
        fixture.written("pid");
        run.signal(signal);
        until(&format!("{signal} arrives"), || !fixture.lines("got").is_empty());
        fixture.write("stop", "");
        run.done().code(0);
        assert_eq!(fixture.lines("got"), [name]);
    }
}

#[test]
fn no_forward_leaves_it_to_the_sender() {
    let fixture = Fixture::new();
    let run = fixture.run("job", &["--no-forward", "--", "perl", "-e", LOGS_SIGNALS]).start();
    let pid = fixture.written("pid");
    run.signal(Signal::SIGUSR1);
    send(&pid, Signal::SIGUSR2);
    until("the direct signal arrives", || !fixture.lines("got").is_empty());
    fixture.write("stop", "");
    run.done().code(0);
    assert_eq!(fixture.lines("got"), ["USR2"]);
}

#[test]
fn after_term_the_whole_tree_is_gone_before_the_key_is_free() {
    for (name, line) in [
        ("a shell that goes on", "echo $$ > pid; sleep 100 & echo $! > child; wait; sleep 100; true"),
        ("a background child", "echo $$ > pid; sleep 100 & echo $! > child; exec sleep 100"),
        ("a session of its own", "setsid sh -c 'echo $$ > child; exec sleep 100' & echo $$ > pid; exec sleep 100"),
        (
            "one that ignores it",
            "sh -c 'trap \"\" TERM; echo $$ > child; while :; do sleep 1; done' & echo $$ > pid; exec sleep 100",
        ),
    ] {
        let fixture = Fixture::new();
        let run = fixture.run("job", &["--kill-after", "300ms", "--", "sh", "-c", line]).start();
        let pids = [fixture.written("pid"), fixture.written("child")];
        run.signal(Signal::SIGTERM);
        until(&format!("{name}: the key is free"), || {
            let alive = pids.iter().any(|pid| is_alive(pid));
            let free = !fixture.is_held("job");
            assert!(!(free && alive && pids.iter().any(|pid| is_alive(pid))), "{name}: free while it runs");
            free
        });
        run.done().died(Signal::SIGTERM);
    }
}

#[test]
fn a_daemon_survives_a_normal_exit() {
    let fixture = Fixture::new();
    let line = "nohup sleep 100 > /dev/null 2>&1 & echo $! > child; echo $$ > pid";
    fixture.run("job", &["--report", "report", "--", "sh", "-c", line]).done().assert_only_message(0, "runs on");
    let child = fixture.written("child");
    assert!(is_alive(&child));
    send(&child, Signal::SIGKILL);
    let report = fixture.report();
    assert_eq!(report["left_running"], 1, "{report}");
}

#[test]
fn a_signal_while_waiting_leaves_the_queue_and_runs_nothing() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--", "sleep", "100"]);
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGUSR1] {
        let waiter = fixture.waiter("job", 1, &["--", "touch", "ran"]);
        waiter.signal(signal);
        waiter.done().died(signal);
        fixture.waiting("job", 0);
    }
    assert!(!fixture.path("ran").exists());
}

#[test]
fn a_command_that_ends_by_itself_after_a_stop_signal_is_not_killed() {
    let fixture = Fixture::new();
    // The command outlasts --kill-after, which applies only to its leftover processes.
    let line = "trap 'sleep 1; echo clean > end; exit 5' TERM; echo $$ > pid; while :; do sleep 0.05; done";
    let run = fixture.run("job", &["--kill-after", "200ms", "--", "sh", "-c", line]).start();
    fixture.written("pid");
    run.signal(Signal::SIGTERM);
    run.done().is(5, "");
    assert_eq!(fixture.written("end"), "clean");
}

/// Starts a run in its own process group.
fn in_a_group(fixture: &Fixture, args: &[&str]) -> kit::Running {
    let mut run = fixture.run("job", args);
    run.0.process_group(0);
    run.start()
}

fn to_the_group(run: &kit::Running, signal: Signal) {
    kill(Pid::from_raw(-run.pid().as_raw()), signal).unwrap();
}

#[test]
fn a_term_to_the_whole_group_lets_the_command_exit_cleanly() {
    let fixture = Fixture::new();
    let line = "trap 'sleep 1; echo clean > end; exit 5' TERM; echo $$ > pid; while :; do sleep 0.05; done";
    let run = in_a_group(&fixture, &["--kill-after", "200ms", "--", "bash", "-c", line]);
    fixture.written("pid");
    to_the_group(&run, Signal::SIGTERM);
    run.done().code(5);
    assert_eq!(fixture.written("end"), "clean");
}

#[test]
fn a_term_to_the_whole_group_ends_those_outside_it_before_the_key_is_free() {
    let fixture = Fixture::new();
    let line = "setsid sh -c 'echo $$ > session; exec sleep 100' & echo $$ > pid; exec sleep 100";
    let run = in_a_group(&fixture, &["--", "sh", "-c", line]);
    let session = fixture.written("session");
    let first = fixture.written("pid");
    // Make the first process die of the signal before rlock reads its own copy.
    run.signal(Signal::SIGSTOP);
    to_the_group(&run, Signal::SIGTERM);
    dies(&first);
    let keeper = run.keeper();
    until("the keeper has reported the exit", || kit::state(&keeper) == Some('S'));
    run.signal(Signal::SIGCONT);
    fixture.freed("job");
    assert!(!is_alive(&session), "it runs without the lock");
    run.done().died(Signal::SIGTERM);
}

#[test]
fn a_signal_sent_by_the_command_is_not_forwarded_back() {
    let fixture = Fixture::new();
    // The command starts by signalling its group, which includes rlock.
    let line = "trap 'echo USR1 >> got' USR1; kill -USR1 0; echo $PPID > keeper; echo $$ > pid; \
                while ! [ -e stop ]; do sleep 0.01; done";
    let run = in_a_group(&fixture, &["--", "bash", "-c", line]);
    fixture.written("pid");
    run.signal(Signal::SIGUSR2);
    run.done().died(Signal::SIGUSR2);
    assert_eq!(fixture.lines("got"), ["USR1"]);
}

#[test]
fn a_signal_at_any_point_of_start_up_ends_the_run_cleanly() {
    let fixture = Fixture::new();
    // From before the first request to after the command's start, so that some signals race the grant.
    for step in 0..160 {
        let report = fixture.path(&format!("report{step}"));
        let args = ["--report", report.to_str().unwrap(), "--", "sleep", "100"];
        let run = fixture.run("job", &args).start();
        sleep(Duration::from_micros(step * 50));
        run.signal(Signal::SIGTERM);
        let done = run.done().died(Signal::SIGTERM);
        assert_eq!(done.stderr, "", "step {step}");
        // A signal that arrives before rlock handles signals leaves no report.
        for report in fixture.reports(&format!("report{step}")) {
            assert!(["ran", "interrupted"].contains(&report["outcome"].as_str().unwrap()), "step {step}: {report}");
        }
    }
}

#[test]
fn leftovers_of_a_signalled_command_die_before_the_key_is_free() {
    for signal in [Signal::SIGUSR1, Signal::SIGALRM, Signal::SIGABRT, Signal::SIGSEGV, Signal::SIGKILL] {
        let fixture = Fixture::new();
        let line = "ulimit -c 0; sleep 100 & echo $! > child; echo $$ > pid; wait";
        let run = fixture.run("job", &["--kill-after", "5s", "--", "sh", "-c", line]).start();
        let pid = fixture.written("pid");
        let child = fixture.written("child");
        send(&pid, signal);
        until("the key is free", || {
            let free = !fixture.is_held("job");
            assert!(!free || !is_alive(&child), "{child} runs without its key after {signal}");
            free
        });
        run.done().died(signal);
    }
}

kit::core_tests![a_signal_while_waiting_leaves_the_queue_and_runs_nothing];
