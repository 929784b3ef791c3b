//! Each pattern of the manual is cancelled in each of its steps, in the way of each runner.

use std::os::unix::process::CommandExt as _;

use kit::{Running, is_alive, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::manual;
use crate::cli::support::pipeline::{Pipeline, RELEASED_GITHUB_STEP, Step, released_gitlab_job};
use crate::cli::support::runner::{Executor, Nesting, Runner, tree};

/// The step that is named in `block` says so, and goes on until the test is over. It takes a moment to stop.
const WORK: &str = "#!/bin/sh\ngrep -q $0 block || exit 0\ntrap 'sleep 0.3; exit 1' TERM\necho $$ > blocked\n\
    while [ -e block ]; do sleep 0.02; done\n";

/// The ways to cancel that every pattern survives.
const RUNNERS: [Runner; 3] = [Runner::GitHub, Runner::Group, Runner::Jenkins];

/// Runs the steps up to the one that blocks, and returns that with its shell.
fn run_until_blocked<'a>(
    fixture: &Fixture,
    pipeline: &'a Pipeline,
    runner: Runner,
    is_queued: bool,
) -> (&'a Step, Running) {
    for step in &pipeline.steps {
        let mut shell = runner.start(fixture, pipeline.shell(fixture, &step.script), &step.script);
        if is_queued {
            fixture.waiting("job:deploy", 1);
        }
        let is_blocked = || is_queued || !fixture.lines("blocked").is_empty();
        until("the step ends or blocks", || is_blocked() || shell.is_over());
        if is_blocked() {
            return (step, shell);
        }
        shell.done().code(0);
    }
    panic!("no step blocked");
}

/// Cancels the pipeline while it waits for the lock, and in each step that works. `is_guarded` steps must be dead
/// before the lock is free.
fn leaves_no_lock(pipeline: &Pipeline, runner: Runner, is_guarded: bool) {
    for blocked in ["nothing", "./migrate.sh", "./deploy.sh"] {
        println!("{runner:?} cancels {blocked}");
        let fixture: Fixture = runner.fixture();
        fixture.write("work", WORK);
        fixture.write("block", blocked);
        fixture.through("sh", &["-c", "install work migrate.sh; install work deploy.sh"]).done().is(0, "");
        let other = (blocked == "nothing").then(|| fixture.holder("job:deploy", &["sleep", "600"]));
        let (step, shell) = run_until_blocked(&fixture, pipeline, runner, other.is_some());
        let is_rlock = |pid: &String| std::fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"rlock\n");
        let rlocks: Vec<_> = tree(&shell.pid().to_string()).into_iter().filter(is_rlock).collect();
        runner.cancel(shell);
        runner.start(&fixture, pipeline.shell(&fixture, &step.clean_up), &step.clean_up).done().code(0);
        assert!(!is_guarded || !fixture.lines("blocked").iter().any(|pid| is_alive(pid)), "the step outlives its lock");
        if let Some(other) = other {
            other.signal(Signal::SIGTERM);
            other.ended();
        }
        until("every rlock of the job has ended", || !rlocks.iter().any(|pid| is_alive(pid)));
        fixture.freed("job:deploy");
        assert_eq!(fixture.keys(), [""; 0]);
    }
}

fn survives(pipeline: &Pipeline, runners: &[Runner]) {
    kit::needs!(Fixture::new().features().detached);
    for runner in runners {
        leaves_no_lock(pipeline, *runner, true);
    }
}

fn survives_every_runner(pipeline: &Pipeline) {
    survives(pipeline, &[&RUNNERS[..], &[Runner::Kill]].concat());
}

#[test]
fn github_actions() {
    survives_every_runner(&Pipeline::github());
}

#[test]
fn gitlab_ci() {
    survives_every_runner(&Pipeline::gitlab());
}

#[test]
#[ignore = "slow: takes 8 s"]
fn gitlab_ci_with_the_shell_executor() {
    survives(&Pipeline::gitlab(), &Runner::gitlab(&[Executor::LikeSu, Executor::Shell]));
}

#[test]
#[ignore = "slow: takes 8 s"]
fn gitlab_ci_in_containers() {
    survives(&Pipeline::gitlab(), &Runner::gitlab(&[Executor::Docker, Executor::Kubernetes]));
}

#[test]
#[ignore = "needs root"]
fn gitlab_ci_under_su() {
    survives(&Pipeline::gitlab(), &Runner::gitlab(&[Executor::Su]));
}

/// The job's lines go on without the outer shell, and rlock cannot notice a death from before its start.
#[test]
fn a_gitlab_job_that_is_cancelled_in_its_before_script_starts_nothing() {
    let pipeline = Pipeline::gitlab();
    let runner = Runner::GitLab(Executor::LikeSu, Nesting::Subshell);
    let jobs = pipeline.steps.iter().map(|step| step.script.clone()).filter(|job| job.contains("--die-with-parent"));
    for job in jobs.chain([released_gitlab_job()]) {
        let fixture = Fixture::new();
        fixture.write("work", "#!/bin/sh\n[ \"$1\" = renew ] || echo \"$@\" >> started\n");
        fixture.through("install", &["-D", "work", "bin/rlock"]).done().is(0, "");
        fixture.fifo("go");
        let script = format!("echo $BASHPID > lines; read -r < go\n{job}");
        let shell = runner.start(&fixture, pipeline.shell(&fixture, &script), &script);
        let lines = fixture.written("lines");
        runner.cancel(shell);
        fixture.go();
        kit::dies(&lines);
        assert_eq!(fixture.lines("started"), [""; 0]);
    }
}

#[test]
#[ignore = "slow: takes 8 s"]
fn jenkins() {
    survives_every_runner(&Pipeline::jenkins());
}

#[test]
fn shell_scripts() {
    kit::needs!(Fixture::new().features().detached);
    for shell in ["dash", "bash"] {
        for runner in [Runner::Group, Runner::Jenkins] {
            leaves_no_lock(&Pipeline::script(shell, "Acquire, renew and release"), runner, false);
        }
    }
}

/// No step follows that could release instead.
#[test]
fn a_cancel_during_the_release_does_not_end_it() {
    kit::needs!(Fixture::new().features().detached);
    let scripts = ["dash", "bash"].map(|shell| Pipeline::script(shell, "Acquire, renew and release"));
    for pipeline in scripts.into_iter().chain([Pipeline::jenkins()]) {
        let fixture = Fixture::new();
        fixture.write("work", "#!/bin/sh\n");
        fixture.write("cancelled", "#!/bin/sh\n[ $1 != release ] || kill -TERM 0\nexec \"$R\" \"$@\"\n");
        let install = "install work migrate.sh; install work deploy.sh; install -D cancelled bin/rlock";
        fixture.through("sh", &["-c", install]).done().is(0, "");
        for step in &pipeline.steps {
            let mut shell = pipeline.shell(&fixture, &step.script);
            shell.0.process_group(0);
            shell.done().is(0, "");
        }
        fixture.freed("job:deploy");
    }
}

#[test]
fn one_step() {
    let line = RELEASED_GITHUB_STEP;
    for runner in RUNNERS {
        let fixture = Fixture::new();
        fixture.write("work", WORK);
        fixture.write("block", "./deploy.sh");
        fixture.through("install", &["work", "deploy.sh"]).done().is(0, "");
        let start = || runner.start(&fixture, manual::shell(&fixture, "bash", line).env("GITHUB_RUN_ID", "4711"), line);
        let running = start();
        let pid = fixture.written("blocked");
        let waiting = start();
        fixture.waiting("job:deploy", 1);
        runner.cancel(waiting);
        runner.cancel(running);
        assert!(!is_alive(&pid) && fixture.keys().is_empty(), "{runner:?}");
    }
}
