//! A step that is killed counts as a failure, like any other killed run.

use kit::{Running, until};
use nix::sys::signal::Signal;

use super::Fixture;

kit::core_tests!(the_keeper_logs_a_killed_step, the_release_logs_a_killed_step_if_its_keeper_has_not);

/// The claim, and its second step. The first has succeeded.
fn running_step(fixture: &Fixture, program: &str) -> (String, Running) {
    let claim = fixture.rlock(["acquire", "-k", "job", "--ttl", "1m"]).done().code(0).stdout.trim().to_owned();
    fixture.run("job", &["true"]).env("RLOCK_CLAIM", &claim).done().is(0, "");
    let step =
        fixture.run("job", &[program, "-c", "echo $$ > pid; sleep 600; exit"]).env("RLOCK_CLAIM", &claim).start();
    fixture.written("pid");
    (claim, step)
}

fn outcomes(fixture: &Fixture) -> Vec<String> {
    let log = fixture.rlock(["history", "--json", "job"]).done().json();
    log.iter().filter(|entry| entry["event"] == "step").map(|step| step["outcome"].as_str().unwrap().into()).collect()
}

fn is_logged_once_after_the_release(fixture: &Fixture, claim: &str) {
    for _ in 0..2 {
        fixture.rlock(["release", "-q", claim]).done().is(0, "");
        assert_eq!(outcomes(fixture), ["ran", "lost"]);
    }
    let finding = fixture.rlock(["check", "job"]).done().code(1).stdout;
    assert!(finding.contains("failing: rlock was killed on "), "{finding}");
}

#[test]
fn the_keeper_logs_a_killed_step() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let (claim, step) = running_step(&fixture, "sh");
    step.signal(Signal::SIGKILL);
    until("the step is logged", || outcomes(&fixture).len() == 2);
    assert!(fixture.is_held("job"));
    is_logged_once_after_the_release(&fixture, &claim);
}

#[test]
fn the_release_logs_a_killed_step_if_its_keeper_has_not() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    // The keeper of a remote client sends no request, just like a keeper that is killed too.
    std::os::unix::fs::symlink("/bin/sh", fixture.path("ssh")).unwrap();
    let (claim, step) = running_step(&fixture, "./ssh");
    let keeper = step.keeper();
    step.signal(Signal::SIGKILL);
    kit::dies(&keeper);
    assert_eq!(outcomes(&fixture), ["ran"]);
    is_logged_once_after_the_release(&fixture, &claim);
}

#[test]
#[ignore = "needs strace"]
fn a_release_of_several_keys_lists_tmp_once() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claims = fixture.rlock(["acquire", "-ka", "-kb", "-kc", "--ttl=1m"]).done().code(0).stdout;
    fixture.rlock(["release", claims.trim()]).under(&["strace", "-otrace", "-e%file"]).done().code(0);
    let is_listing = |call: &&String| call.contains(r#""/tmp", "#) && call.contains("O_DIRECTORY");
    assert_eq!(fixture.lines("trace").iter().filter(is_listing).count(), 1);
}
