//! However a run is stopped, each of its processes gets the signal once.

use std::os::unix::process::CommandExt as _;
use std::thread::sleep;
use std::time::Duration;

use kit::{Cmd, LOGS_SIGNALS, Running, children, send, state, until};
use nix::sys::signal::{Signal, killpg};

use super::Fixture;
use crate::cli::program;

/// Starts `run` in a process group of its own, and waits until the logger runs and its keeper is idle.
pub(super) fn started(fixture: &Fixture, mut run: Cmd) -> Running {
    fixture.write("logger", LOGS_SIGNALS);
    run.0.process_group(0);
    let run = run.start();
    fixture.written("pid");
    for keeper in named(&run, "lease-keeper") {
        let has_begun = || std::fs::read_link(format!("/proc/{keeper}/fd/1")).is_ok_and(|it| it.ends_with("null"));
        until("the keeper is idle", || has_begun() && state(&keeper) == Some('S'));
    }
    // rlock takes a younger process for one that a trap has started.
    sleep(Duration::from_millis(70));
    run
}

/// `pid` and its descendants, parents first.
pub(super) fn family(pid: &str) -> Vec<String> {
    [pid.to_owned()].into_iter().chain(children(pid).iter().flat_map(|child| family(child))).collect()
}

fn named(run: &Running, name: &str) -> Vec<String> {
    let has_name =
        |pid: &String| std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it.trim() == name);
    family(&run.pid().to_string()).into_iter().filter(has_name).collect()
}

/// Calls `stop` while no rlock of `run` can act, and until the logger has handled the signal. Otherwise the kernel
/// could merge a second signal with the first.
fn stop_with(fixture: &Fixture, run: &Running, stop: impl FnOnce()) {
    let rlocks = named(run, "rlock");
    let terms = || fixture.lines("got").iter().filter(|it| *it == "TERM").count();
    let before = terms();
    for rlock in &rlocks {
        send(rlock, Signal::SIGSTOP);
        until("rlock is stopped", || state(rlock) == Some('T'));
    }
    stop();
    until("the logger has got it", || terms() > before);
    for rlock in &rlocks {
        send(rlock, Signal::SIGCONT);
    }
}

/// Returns how often the logger has got TERM. rlock forwards in order, so WINCH comes after any TERM.
fn count_terms(fixture: &Fixture, run: &Running) -> usize {
    let count = |name: &str| fixture.lines("got").iter().filter(|it| *it == name).count();
    let before = count("WINCH");
    run.signal(Signal::SIGWINCH);
    until("WINCH arrives", || count("WINCH") > before);
    count("TERM")
}

fn await_read(witness: &str) {
    until("the witness has read its signal", || {
        let status = std::fs::read_to_string(format!("/proc/{witness}/status")).unwrap();
        status.contains("ShdPnd:\t0000000000000000") && status.contains("(sleeping)")
    });
}

fn to_group(run: &Running) {
    killpg(run.pid(), Signal::SIGTERM).unwrap();
}

/// Signals every process as systemd does, the main one first.
fn to_all(run: &Running) {
    for pid in family(&run.pid().to_string()) {
        send(&pid, Signal::SIGTERM);
    }
}

#[test]
fn a_term_to_the_group_or_to_every_process_is_not_forwarded() {
    let nested = [program(), "run", "-k", "job"];
    let fenced = [program(), "fence", "--state=state", "--token=1"];
    for (stop, wrapper) in [to_group, to_all].into_iter().flat_map(|it| [(it, &[][..]), (it, &nested), (it, &fenced)]) {
        let fixture = Fixture::new();
        let run = started(&fixture, fixture.run("job", &[wrapper, &["perl", "logger"]].concat()));
        for count in 1..=2 {
            stop_with(&fixture, &run, || stop(&run));
            assert_eq!(count_terms(&fixture, &run), count, "{wrapper:?}");
        }
        fixture.write("stop", "");
        run.done().code(0);
    }
}

#[test]
fn the_children_of_a_shell_that_dies_get_no_second_term() {
    for (stop, line) in [(to_group as fn(&Running), "perl logger; :"), (to_all, "setsid perl logger; :")] {
        let fixture = Fixture::new();
        let run = started(&fixture, fixture.run("job", &["--kill-after=1m", "-c", line]));
        stop_with(&fixture, &run, || stop(&run));
        // rlock sends CONT after any signal of its own.
        until("rlock has stopped the tree", || fixture.lines("got").contains(&"CONT".into()));
        fixture.write("stop", "");
        run.done().died(Signal::SIGTERM);
        assert_eq!(fixture.lines("got"), ["TERM", "CONT"], "{line}");
    }
}

#[test]
fn background_work_gets_no_second_term() {
    let fixture = Fixture::new();
    let run = started(&fixture, fixture.run("job", &["--kill-after=1m", "-c", "perl logger &"]));
    run.await_message();
    stop_with(&fixture, &run, || to_group(&run));
    until("rlock has stopped the tree", || fixture.lines("got").contains(&"CONT".into()));
    fixture.write("stop", "");
    run.ended();
    assert_eq!(fixture.lines("got"), ["TERM", "CONT"]);
}

#[test]
fn a_command_that_has_left_the_group_gets_the_signal_from_rlock() {
    let fixture = Fixture::new();
    let run = started(&fixture, fixture.run("job", &["timeout", "1h", "perl", "logger"]));
    to_group(&run);
    until("it gets TERM", || fixture.lines("got").contains(&"TERM".into()));
}

#[test]
fn what_a_trap_has_started_gets_term_even_if_rlock_is_late() {
    let fixture = Fixture::new();
    let line = "trap 'perl logger & until [ -e end ]; do sleep 0.01; done; exit' TERM; \
                echo $$ > pid; sleep 600 & wait";
    let run = started(&fixture, fixture.run("job", &["--kill-after=1m", "-c", line]));
    let witness = until("there is a witness", || named(&run, "signal-witness").pop());
    run.signal(Signal::SIGSTOP);
    // The witness reads it before the trap begins, however busy the machine is.
    send(&witness, Signal::SIGTERM);
    await_read(&witness);
    to_group(&run);
    fixture.written("keeper");
    sleep(Duration::from_millis(200));
    run.signal(Signal::SIGCONT);
    fixture.write("end", "");
    until("it gets TERM", || fixture.lines("got").contains(&"TERM".into()));
}

#[test]
fn a_later_stop_sends_its_own_signal() {
    let fixture = Fixture::new();
    let run = started(&fixture, fixture.run("job", &["--kill-after=9s", "perl", "logger"]));
    stop_with(&fixture, &run, || to_group(&run));
    assert_eq!(count_terms(&fixture, &run), 1);
    let _force = fixture.rlock(["force-release", "--yes", "job"]).start();
    until("it gets another", || fixture.lines("got").iter().filter(|it| *it == "TERM").count() == 2);
}

/// The kernel gives a script's process the name of the script.
#[test]
fn a_script_that_signals_rlock_and_its_helpers_is_no_supervisor() {
    let fixture = Fixture::new();
    fixture.write("text", "#!/bin/sh\n\"$R\" run -k job perl logger &\nread pids < victims\nkill $pids\nwait");
    fixture.fifo("victims");
    let script = started(&fixture, fixture.through("sh", &["-c", "install text stopper && exec ./stopper"]));
    let victims = ["rlock", "lease-keeper", "signal-witness"].map(|name| named(&script, name).join(" "));
    fixture.write("victims", victims.join(" ") + "\n");
    until("it gets TERM", || fixture.lines("got").contains(&"TERM".into()));
}

#[test]
fn a_stopped_witness_hides_no_signal() {
    let fixture = Fixture::new();
    let run = started(&fixture, fixture.run("job", &["perl", "logger"]));
    let witness = until("there is a witness", || named(&run, "signal-witness").pop());
    send(&witness, Signal::SIGSTOP);
    until("it is stopped", || state(&witness) == Some('T'));
    send(&witness, Signal::SIGTERM);
    run.signal(Signal::SIGTERM);
    assert_eq!(count_terms(&fixture, &run), 1);
}

#[test]
fn a_signal_to_the_witness_alone_hides_no_later_one() {
    let fixture = Fixture::new();
    let run = started(&fixture, fixture.run("job", &["perl", "logger"]));
    let witness = until("there is a witness", || named(&run, "signal-witness").pop());
    send(&witness, Signal::SIGTERM);
    await_read(&witness);
    assert_eq!(count_terms(&fixture, &run), 0);
    run.signal(Signal::SIGTERM);
    assert_eq!(count_terms(&fixture, &run), 1);

    run.signal(Signal::SIGKILL);
    kit::dies(&witness);
}

/// The run has a name and a program file of its own, so that these tools find no other test's.
#[test]
#[ignore = "needs killall"]
fn a_signal_by_name_or_by_program_is_forwarded() {
    for stop in [
        "pkill -x $NAME",
        "pkill -f \"$NAME [r]un\"",
        "killall $NAME",
        "killall \"$PWD/$NAME\"",
        "kill $(pidof \"$PWD/$NAME\")",
        "pkill -P $PID; kill $PID",
    ] {
        let fixture = Fixture::new();
        let name = format!("rlock{:010}", std::process::id());
        kit::copied(program(), &fixture.path(&name));
        let path = fixture.path(&name).display().to_string();
        let run = started(&fixture, fixture.through(&path, &["run", "-k", "job", "perl", "logger"]));
        fixture.through("sh", &["-c", stop]).env("NAME", &name).env("PID", run.pid().to_string()).done().code(0);
        assert_eq!(count_terms(&fixture, &run), 1, "{stop}");
    }
}

/// Takes the key `other` from an outer run, which `wrap` starts, and then `key` from the run inside it. If both lost
/// the same key at once, the inner run might notice first, and each would send its own signal.
fn stops_a_nested_run_once(key: &str, wrap: fn(Cmd) -> Cmd) {
    let fixture = Fixture::new();
    let line = format!(r#"exec "$R" run -k {key} --kill-after=9s perl logger 2> inner"#);
    let outer = fixture.run("job", &["-k", "other", "--kill-after=9s", "-c", &line]);
    let run = started(&fixture, wrap(outer).env("R", program()));
    let inner = named(&run, "rlock").pop().unwrap();
    let count = |name: &str| fixture.lines("got").iter().filter(|it| *it == name).count();

    let _outer_loss = fixture.rlock(["force-release", "--yes", "other"]).start();
    until("the logger gets TERM", || count("TERM") > 0);
    let _inner_loss = fixture.rlock(["force-release", "--yes", key]).start();
    until("the inner run has noticed", || fixture.lines("inner").iter().any(|line| line.contains("force-release")));
    // It forwards WINCH after any TERM of its own.
    send(&inner, Signal::SIGWINCH);
    until("WINCH arrives", || count("WINCH") > 0);

    fixture.write("stop", "");
    run.done().code(79);
    assert_eq!(count("TERM"), 1, "{key}");
}

#[test]
fn the_stop_of_an_outer_run_reaches_the_command_of_a_nested_run_once() {
    for key in ["job", "inner"] {
        stops_a_nested_run_once(key, |run| run);
    }
}

#[test]
#[ignore = "needs strace"]
fn a_nested_run_waits_for_an_outer_run_that_is_slow_to_signal() {
    let slow = |run: Cmd| run.under(&["strace", "-o/dev/null", "--inject=pidfd_send_signal:delay_exit=100000"]);
    stops_a_nested_run_once("inner", slow);
}

/// The shell is no rlock, and the test's process adopts the background rlock as a service manager would.
#[test]
fn a_script_under_hold_cleans_up_at_its_own_pace() {
    let fixture = Fixture::new();
    let script = r#"exec 9> file; "$R" hold -k job --kill-after 100ms 9 || exit; exec perl logger"#;
    let manager = "syscall $ARGV[0], 36, 1; shift; fork or exec @ARGV; \
                   $SIG{USR1} = sub { kill 'TERM', split ' ', `cat victims` }; 1 while wait > 0 or $!{EINTR}";
    let prctl = libc::SYS_prctl.to_string();
    let service = started(&fixture, fixture.through("perl", &["-e", manager, "--", &prctl, "sh", "-c", script]));
    fixture.write("victims", family(&service.pid().to_string())[1..].join(" "));
    service.signal(Signal::SIGUSR1);
    until("the script gets TERM", || !fixture.lines("got").is_empty());
    fixture.run("job", &["-qq", "-w", "1s", "true"]).done().code(75);

    fixture.write("stop", "");
    service.ended();
    assert_eq!(fixture.lines("got"), ["TERM"]);
}
