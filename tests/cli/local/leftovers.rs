//! What rlock says about shell lines, and about work that outlives the lock.

use kit::{copied, send};
use nix::sys::signal::Signal;

use super::Fixture;

#[test]
fn the_shell_can_be_chosen() {
    let fixture = Fixture::new();
    let line = "echo {a,b}; false &> out";
    fixture.write("config", "shell = '/bin/bash'");
    fixture.run("job", &["--shell", "bash", "-c", line]).done().is(1, "a b\n");
    fixture.run("job", &["--config=config", "-c", line]).done().is(1, "a b\n");
    fixture.run("job", &["--config=config", "true"]).done().is(0, "");
    fixture.run("job", &["-c", "echo $0"]).env("SHELL", "/bin/bash").done().is(0, "/bin/sh\n");
    fixture.rlock(["fence", "--state=s", "--token=1", "--shell=bash", "-c", line]).done().is(1, "a b\n");
    fixture.run("job", &["--shell", "bash", "true"]).done().assert_only_message(64, "-c");
    fixture.run("job", &["--shell", "/no/sh", "-c", "true"]).done().assert_only_message(127, "/no/sh");
}

#[test]
#[ignore = "needs dash as /bin/sh"]
fn a_line_for_bash_gets_a_warning_even_with_skip() {
    let fixture = Fixture::new();
    let done = fixture.run("job", &["--skip", "-c", "true $RANDOM"]).done();
    done.assert_message(0, &["`$RANDOM`", "--shell bash"]);
    fixture.run("job", &["--shell=sh", "-c", "echo {a,b}"]).done().is(0, "{a,b}\n");
}

#[test]
fn a_client_that_is_cut_short_is_named() {
    const SAID: &str =
        "the work that ssh has started may go on without the lock (see: man rlock-fencing, Work that runs elsewhere)";
    let client = "./ssh -c 'echo $$ > pid; sleep 100; :'";
    for (fault, before) in [("term", "true; "), ("keeper", "true; "), ("force", "true; "), ("force", "")] {
        let fixture = Fixture::new();
        copied("/bin/bash", &fixture.path("ssh"));
        fixture.run("job", &["./ssh", "-c", "exit 3"]).done().is(3, "");
        let run = fixture.run("job", &["-c", &format!("{before}{client}; :")]).start();
        fixture.written("pid");
        match fault {
            "term" => run.signal(Signal::SIGTERM),
            "keeper" => send(&run.keeper(), Signal::SIGKILL),
            _ => {
                let said = fixture.rlock(["force-release", "--yes", "job"]).done().code(0).stderr;
                assert_eq!(said.contains(SAID), before.is_empty(), "{said}");
            }
        }
        let said = run.done().stderr;
        assert_eq!(said.matches(SAID).count(), 1, "{fault}: {said}");
    }
}

#[test]
fn systemd_run_is_a_client_of_remote_work() {
    let fixture = Fixture::new();
    copied("/bin/bash", &fixture.path("systemd-run"));
    let done = fixture.run("job", &["--max-runtime=300ms", "./systemd-run", "-c", "sleep 100; :"]).done();
    assert!(done.stderr.contains("the work that systemd-run has started may go on"), "{done:?}");
}

#[test]
fn force_release_says_that_the_steps_of_an_acquire_go_on() {
    let fixture = Fixture::new();
    for option in ["--yes", "--now"] {
        fixture.rlock(["acquire", "--ttl=30s", "-k", "job"]).done().code(0);
        fixture.rlock(["force-release", "--yes", option, "job"]).done().assert_message(0, &["steps", "did not stop"]);
    }
}
