//! Processes that the command did not start, and the keeper when rlock is killed by name.

use kit::{Running, children, dies, is_alive, send, until};
use nix::sys::signal::Signal;

use super::Fixture;

/// Starts a run through `exec` from a shell whose background job then leaves an orphan, which rlock inherits. Returns
/// the run and the orphan's pid. The command begins with `before`.
fn with_an_orphan(fixture: &Fixture, options: &str, before: &str) -> (Running, String) {
    fixture.fifo("go");
    fixture.fifo("orphan.go");
    fixture.write("job", "read x < orphan.go; setsid sleep 100 & echo $! > orphan");
    let command = format!("{before} echo $$ > pid; read x < go");
    let line = format!("sh job > /dev/null 2>&1 & exec \"$R\" run -k job --report report {options} -c '{command}'");
    let run = fixture.through("sh", &["-c", &line]).start();
    fixture.written("pid");
    fixture.write("orphan.go", "x\n");
    let orphan = fixture.written("orphan");
    until("rlock has inherited it and reaped its parent", || {
        let children = children(&run.pid().to_string());
        children.len() == 2 && children.contains(&orphan)
    });
    (run, orphan)
}

#[track_caller]
fn assert_spared(orphan: &str) {
    assert!(is_alive(orphan), "it was killed");
    send(orphan, Signal::SIGKILL);
}

#[test]
fn a_stop_signal_spares_what_the_command_did_not_start() {
    let fixture = Fixture::new();
    let (run, orphan) = with_an_orphan(&fixture, "", "");
    run.signal(Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
    assert_spared(&orphan);
}

#[test]
fn so_does_a_lost_lease() {
    let fixture = Fixture::new();
    let (run, orphan) = with_an_orphan(&fixture, "--on-lost kill", "");
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    run.done().code(79);
    assert_spared(&orphan);
}

#[test]
fn so_does_the_death_of_the_keeper() {
    let fixture = Fixture::new();
    let (run, orphan) = with_an_orphan(&fixture, "", "");
    // rlock notes the orphan just after it has reaped the parent, and before it reads a later signal.
    let pid = fixture.written("pid");
    run.signal(Signal::SIGWINCH);
    until("rlock has read its signals", || !has_pending_signals(&run.pid().to_string()));
    let keeper = children(&run.pid().to_string()).into_iter().find(|child| *child != orphan).unwrap();
    send(&keeper, Signal::SIGKILL);
    run.done().code(70);
    dies(&pid);
    assert_spared(&orphan);
}

#[test]
fn it_does_not_spare_the_daemon_of_a_nested_run_in_the_background() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    fixture.write("inner", "setsid sh -c 'echo $$ > daemon; exec sleep 100' > /dev/null 2>&1 & read x < go");
    let run = fixture.through("sh", &["-c", r#"exec "$R" run -k job -c '"$R" run -k job sh inner &'"#]).start();
    let daemon = fixture.written("daemon");
    // rlock says that it waits for background work.
    run.await_message();
    send(&run.keeper(), Signal::SIGKILL);
    run.done().code(70);
    assert!(!is_alive(&daemon), "it has outlived the lock");
}

fn has_pending_signals(pid: &str) -> bool {
    !std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap().contains("ShdPnd:\t0000000000000000")
}

#[test]
fn hold_tree_does_not_wait_for_it() {
    let fixture = Fixture::new();
    fixture.fifo("daemon.go");
    // The tree must outlive the first process, or rlock has no need to look at it.
    let (run, orphan) = with_an_orphan(&fixture, "--hold-tree", "(read x < daemon.go) &");
    fixture.go();
    dies(&fixture.written("pid"));
    fixture.write("daemon.go", "x\n");
    run.done().code(0);
    assert_eq!(fixture.report()["left_running"], 0);
    assert_spared(&orphan);
}

#[test]
fn killing_rlock_by_name_misses_the_keeper() {
    let fixture = Fixture::new();
    let run = fixture.run("job", &["-c", "sleep 100 & echo $! > child; wait"]).start();
    let child = fixture.written("child");
    let keeper = run.keeper();
    for file in ["comm", "cmdline"] {
        let name = std::fs::read_to_string(format!("/proc/{keeper}/{file}")).unwrap();
        assert_eq!(name.trim_end_matches(['\0', '\n']), "lease-keeper");
    }
    run.signal(Signal::SIGKILL);
    dies(&child);
}
