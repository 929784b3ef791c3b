//! The shell lines are the manual's; what each CI system does around them is imitated.

use super::Fixture;
use crate::cli::program;
use crate::cli::support::manual;
use crate::cli::support::pipeline::{Pipeline, RELEASED_GITHUB_STEP, gitlab_lines, released_gitlab_job};
use crate::cli::support::runner::{Executor, Runner};
use crate::cli::support::sandbox::ELSEWHERE;

/// Logs its name and a missing lock, then does what the test has put into `then`.
const WORK: &str = "#!/bin/sh\necho $0 >> log\nrlock ttl job:deploy > /dev/null || echo unlocked >> log\n. ./then\n";

/// Runs the steps until one fails, each in a process group of its own. Returns whether all succeeded.
fn play(fixture: &Fixture, pipeline: &Pipeline, wrapper: &[&str]) -> bool {
    let run = |script| pipeline.shell(fixture, script).under(wrapper).under(&["setsid", "--wait"]).done();
    let failed = pipeline.steps.iter().find(|step| !run(&step.script).status.success());
    failed.inspect(|step| run(&step.clean_up).is(0, "")).is_none()
}

/// Plays a pattern that succeeds, fails, is cancelled, and cannot acquire.
fn always_releases(pipeline: &Pipeline, wrapper: &[&str]) {
    kit::needs!(Fixture::new().features().detached);
    for (then, works) in [("true", 2), ("false", 1), ("kill -TERM 0", 1), ("", 0)] {
        let fixture = Fixture::new();
        fixture.write("work", WORK);
        fixture.write("then", then);
        fixture.through("sh", &["-c", "install work migrate.sh; install work deploy.sh"]).done().is(0, "");
        if works == 0 {
            fixture.write("rlock", format!("#!/bin/sh\n[ $1 != acquire ] && exec {} \"$@\"\n", kit::quoted(program())));
            fixture.through("install", &["-D", "rlock", "bin/rlock"]).done().is(0, "");
        }
        assert_eq!(play(&fixture, pipeline, wrapper), works == 2, "{then}");
        assert_eq!(fixture.lines("log"), ["./migrate.sh", "./deploy.sh"][..works], "{then}");
        assert!(!fixture.is_held("job:deploy"), "{then}");
    }
}

#[test]
fn github_actions() {
    always_releases(&Pipeline::github(), &["env"]);
}

#[test]
#[ignore = "needs root"]
fn gitlab_ci_with_every_job_on_another_host() {
    always_releases(&Pipeline::gitlab(), &ELSEWHERE);
}

#[test]
fn jenkins() {
    always_releases(&Pipeline::jenkins(), &["env"]);
}

#[test]
fn shell_scripts() {
    for wrapper in [&["env"][..], &[program(), "run", "-k", "outer"]] {
        for shell in ["dash", "bash"] {
            always_releases(&Pipeline::script(shell, "Acquire, renew and release"), wrapper);
        }
    }
}

/// Of four jobs, the first is cancelled while it deploys and the second while it waits.
fn takes_turns_and_stops_when_cancelled(runner: Runner, script: &str, id: &str) {
    println!("{runner:?}");
    let fixture: Fixture = runner.fixture();
    fixture.write("work", "#!/bin/sh\necho $$ >> pids\nexec $WORK\n");
    fixture.through("install", &["work", "deploy.sh"]).done().is(0, "");
    let job = |work: &str, position| {
        let shell = manual::shell(&fixture, "bash", script).env(id, "4711").env("WORK", work);
        let job = runner.start(&fixture, shell, script);
        fixture.waiting("job:deploy", position);
        job
    };
    let running = job("sleep 100", 0);
    let pid = fixture.written("pids");
    assert!(fixture.held("job:deploy").metadata.contains("4711\""));
    let waiting = job("true", 1);
    let failing = job("false", 2);
    let passing = job("echo deployed", 3);
    runner.cancel(waiting);
    fixture.waiting("job:deploy", 2);
    runner.cancel(running);
    assert_eq!(failing.done().code(1).stdout, "");
    assert_eq!(passing.done().code(0).stdout, "deployed\n");
    assert_eq!(fixture.lines("pids").len(), 3);
    assert!(!kit::is_alive(&pid) && !fixture.is_held("job:deploy"));
}

#[test]
fn the_released_github_example() {
    for runner in [Runner::GitHub, Runner::Group, Runner::Kill] {
        takes_turns_and_stops_when_cancelled(runner, RELEASED_GITHUB_STEP, "GITHUB_RUN_ID");
    }
}

fn gitlab_examples_take_turns(executors: &[Executor]) {
    let example = gitlab_lines(&manual::read("examples/gitlab-ci.yml"));
    for runner in Runner::gitlab(executors) {
        takes_turns_and_stops_when_cancelled(runner, &example, "CI_JOB_URL");
        takes_turns_and_stops_when_cancelled(runner, &released_gitlab_job(), "CI_JOB_ID");
    }
}

#[test]
fn the_gitlab_example() {
    gitlab_examples_take_turns(&[Executor::LikeSu, Executor::Shell, Executor::Docker, Executor::Kubernetes]);
}

#[test]
#[ignore = "needs root"]
fn the_gitlab_example_under_su() {
    gitlab_examples_take_turns(&[Executor::Su]);
}
