//! Each example succeeds, fails, is cancelled, and loses its runner.

use kit::{is_alive, promptly};
use nix::sys::signal::Signal;

use super::{act, project, workflow};
use crate::cli::support::manual;

const HEADINGS: [&str; 3] = ["GitHub Actions", "The action", "One step"];

fn examples() -> impl Iterator<Item = String> {
    let of_manual = HEADINGS.map(|heading| workflow(&["a"], &manual::example(heading)));
    of_manual.into_iter().chain([manual::read("examples/github-actions.yml")]).inspect(|text| println!("{text}"))
}

#[test]
#[ignore = "needs root, iproute2 and micromamba"]
fn two_jobs_take_turns_whether_they_succeed_or_fail() {
    for heading in HEADINGS {
        for (then, code, steps) in [("sleep 0.3", 0, 2), ("false", 1, 1)] {
            let fixture = project(then);
            act(&fixture, &workflow(&["a", "b"], &manual::example(heading))).done().code(code);
            assert_eq!(fixture.lines("log"), ["./migrate.sh", "./deploy.sh"][..steps].repeat(2), "{heading}");
            promptly("the key is free", || !fixture.is_held("job:deploy"));
        }
    }
}

#[test]
#[ignore = "needs root, iproute2 and micromamba"]
fn a_step_may_outlast_the_ttl_and_empty_the_temporary_directory() {
    let fixture = project(r#"[ $0 = ./deploy.sh ] || { find "$RUNNER_TEMP" -mindepth 1 -delete; sleep 8; }"#);
    let steps = manual::example("GitHub Actions").replace("acquire", "acquire --follow-job --ttl 6s");
    act(&fixture, &workflow(&["a"], &steps)).done().code(0);
    assert_eq!(fixture.lines("log"), ["./migrate.sh", "./deploy.sh"]);
}

#[test]
#[ignore = "needs root, iproute2 and micromamba"]
fn a_cancel_or_the_death_of_the_runner_ends_the_wait_and_the_lock() {
    for example in examples() {
        for signal in [Signal::SIGINT, Signal::SIGKILL] {
            let fixture = project("echo $$ > pid; exec sleep 600");
            let working = act(&fixture, &example).start();
            let pid = fixture.written("pid");
            let waiting = act(&fixture, &example).start();
            fixture.waiting("job:deploy", 1);
            waiting.signal(signal);
            fixture.waiting("job:deploy", 0);
            working.signal(signal);
            promptly("the key is free", || !fixture.is_held("job:deploy"));
            assert!(!is_alive(&pid), "{signal}");
            assert_eq!(fixture.lines("log"), ["./migrate.sh"]);
        }
    }
}

#[test]
#[ignore = "needs root, iproute2 and micromamba"]
fn the_output_of_the_action_releases_only_its_own_lock() {
    let fixture = project("rlock ttl job:db > /dev/null || echo free >> log");
    act(&fixture, &workflow(&["a"], &manual::example("Releasing one of several locks"))).done().code(0);
    assert_eq!(fixture.lines("log"), ["./migrate.sh", "./deploy.sh", "free"]);
}

#[test]
#[ignore = "needs root, iproute2 and micromamba"]
fn each_job_recognises_only_its_own_lock() {
    let fixture = project("RLOCK_CLAIM= rlock run -k job:deploy true; echo $? >> codes; sleep 0.3");
    act(&fixture, &workflow(&["a", "b"], &manual::example("The action"))).done().code(0);
    assert_eq!(fixture.lines("codes"), ["64"; 4]);
}
