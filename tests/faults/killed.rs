use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use kit::{Running, dies};
use nix::sys::signal::{Signal, killpg};

use crate::faults::Fixture;

const LINE: &str = r#"echo "$RLOCK_CLAIM" > claim; sleep 600"#;

fn start(fixture: &Fixture, options: &[&str], line: &str) -> Running {
    let mut run = fixture.run("job", &[&["--ttl=1h"], options, &["-c", line]].concat());
    run.0.process_group(0);
    let run = run.start();
    fixture.written("claim");
    run
}

/// Returns once the keeper has done all that it will.
fn kill(run: &Running, is_for_group: bool) {
    let children = kit::children(&run.pid().to_string());
    if is_for_group {
        killpg(run.pid(), Signal::SIGKILL).unwrap();
    } else {
        run.signal(Signal::SIGKILL);
    }
    for child in &children {
        dies(child);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_keeper_releases_every_key_and_the_job_is_not_done() {
    for is_for_group in [false, true] {
        let fixture = Fixture::new();
        kill(&start(&fixture, &["-kother", "--once=v1", "--keep-stderr"], LINE), is_for_group);
        assert_eq!(fixture.keys(), [""; 0]);
        fixture.run("job", &["-n", "-kother", "--once=v1", "echo", "again"]).done().is(0, "again\n");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_keeper_honours_hold_at_least() {
    let fixture = Fixture::new();
    kill(&start(&fixture, &["--hold-at-least=10m"], LINE), false);
    assert!((Duration::from_secs(500)..Duration::from_secs(610)).contains(&fixture.left("job")));
}

#[test]
#[ignore = "needs Redis"]
fn the_lease_stays_for_the_remote_work_of_a_client() {
    for is_for_group in [false, true] {
        let fixture = Fixture::new();
        symlink("/bin/sh", fixture.path("ssh")).unwrap();
        // A client that dies together with rlock is known only from the keeper's last look.
        let runs_for = if is_for_group { 3 } else { 0 };
        kill(&start(&fixture, &[], &format!("./ssh -c 'sleep {runs_for}; {LINE}; :'; :")), is_for_group);
        assert!(fixture.is_held("job"), "{is_for_group}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_claim_stays_while_its_owner_or_an_adopter_runs() {
    for killed in 0..2 {
        let fixture = Fixture::new();
        let owner = start(&fixture, &[], LINE);
        let adopter =
            fixture.run("job", &["-c", "echo > adopted; sleep 600"]).env("RLOCK_CLAIM", fixture.written("claim"));
        let runs = [owner, adopter.start()];
        fixture.written("adopted");
        kill(&runs[killed], false);
        assert!(fixture.is_held("job"), "{killed}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_keeper_gives_up_on_a_silent_store() {
    let fixture = Fixture::new();
    let run = start(&fixture, &["--store-timeout=1h"], LINE);
    let keeper = run.keeper();
    fixture.server().freeze();
    run.signal(Signal::SIGKILL);
    kit::promptly("the keeper exits", || !kit::is_alive(&keeper));
}

#[test]
#[ignore = "needs strace"]
fn a_late_kill_shows_on_stderr_in_the_report_and_in_the_log() {
    let fixture = Fixture::new();
    let tracer = ["strace", "-f", "-o", "trace", "-e", "inject=kill,pidfd_send_signal:delay_enter=1s"];
    let run =
        fixture.run("job", &["--ttl=6s", "--on-lost=kill", "--report=report", "-c", "echo $$ > pid; exec sleep 600"]);
    let run = run.under(&tracer).start();
    let pid = fixture.written("pid");
    fixture.server().freeze();
    dies(&pid);
    fixture.server().thaw();
    let stderr = run.done().code(79).stderr;
    assert!(stderr.contains("after the lease had ended") && stderr.contains(", or --on-lost pause"), "{stderr}");
    let late_ms = fixture.report()["killed_late_ms"].as_u64().unwrap();
    let history = fixture.rlock(["history", "--json", "job"]).done().json();
    assert!(history.iter().any(|entry| entry["killed_late_ms"] == late_ms), "{history:?}");
}

#[test]
#[ignore = "needs strace"]
fn a_slow_rlock_and_its_keeper_send_the_first_signal_once() {
    // rlock is overtaken by its keeper while it signals, or while it looks at the tree before that.
    for delay in ["pidfd_send_signal:delay_enter=300ms", "openat:delay_enter=40ms"] {
        let fixture = Fixture::new();
        let run = fixture.run("job", &["--ttl=9s", "--kill-after=3s", "--", "perl", "-e", kit::LOGS_SIGNALS]);
        let run = run.under(&["strace", "-o/dev/null", &format!("--inject={delay}")]).start();
        let pid = fixture.written("pid");
        fixture.server().freeze();
        dies(&pid);
        fixture.server().thaw();
        run.done().code(79);
        let terms = fixture.lines("got").into_iter().filter(|signal| signal == "TERM");
        assert_eq!(terms.count(), 1, "{delay}");
    }
}
