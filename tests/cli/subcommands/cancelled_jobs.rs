//! Each pattern of the manual is cancelled in each of its steps, in the way of each runner.

use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use kit::{Running, children, is_alive, until, within};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use super::Fixture;
use crate::support::manual;
use crate::support::pipeline::{Pipeline, Step};

/// The step that is named in `block` says so, and goes on until the test is over.
const WORK: &str =
    "#!/bin/sh\ngrep -q $0 block || exit 0\necho $$ > blocked\nwhile [ -e block ]; do sleep 0.02; done\n";
/// In place of the several seconds that GitHub waits between its signals.
const PAUSE: Duration = Duration::from_secs(2);

/// How a runner cancels a step.
#[derive(Clone, Copy, Debug)]
enum Cancel {
    /// INT, TERM and KILL to the shell alone, until that has ended.
    GitHub,
    /// TERM to the process group.
    GitLab,
    /// TERM to every process, children first.
    Jenkins,
    /// KILL to the shell, without warning.
    Kill,
}

const RUNNERS: [Cancel; 3] = [Cancel::GitHub, Cancel::GitLab, Cancel::Jenkins];

/// The descendants of `pid`, children first, and then itself.
fn tree(pid: &str) -> Vec<String> {
    children(pid).iter().flat_map(|child| tree(child)).chain([pid.to_owned()]).collect()
}

impl Cancel {
    fn strike(self, mut shell: Running) {
        match self {
            Self::GitHub => {
                for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGKILL] {
                    shell.signal(signal);
                    if within(PAUSE, || shell.is_over()).is_some() {
                        break;
                    }
                }
            }
            Self::GitLab => killpg(shell.pid(), Signal::SIGTERM).unwrap(),
            Self::Jenkins => {
                for pid in tree(&shell.pid().to_string()) {
                    // It may have ended by now.
                    let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGTERM);
                }
            }
            Self::Kill => shell.signal(Signal::SIGKILL),
        }
        shell.ended();
    }
}

/// Runs the steps up to the one that blocks, and returns that with its shell.
fn run_until_blocked<'a>(fixture: &Fixture, pipeline: &'a Pipeline, is_queued: bool) -> (&'a Step, Running) {
    for step in &pipeline.steps {
        let mut shell = pipeline.shell(fixture, &step.script);
        shell.0.process_group(0);
        let mut shell = shell.start();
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
fn leaves_no_lock(pipeline: &Pipeline, cancel: Cancel, is_guarded: bool) {
    for blocked in ["nothing", "./migrate.sh", "./deploy.sh"] {
        println!("{cancel:?} cancels {blocked}");
        let fixture = Fixture::new();
        fixture.write("work", WORK);
        fixture.write("block", blocked);
        fixture.through("sh", &["-c", "install work migrate.sh; install work deploy.sh"]).done().is(0, "");
        let other = (blocked == "nothing").then(|| fixture.holder("job:deploy", &["sleep", "600"]));
        let (step, shell) = run_until_blocked(&fixture, pipeline, other.is_some());
        let is_rlock = |pid: &String| std::fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"rlock\n");
        let rlocks: Vec<_> = tree(&shell.pid().to_string()).into_iter().filter(is_rlock).collect();
        cancel.strike(shell);
        pipeline.shell(&fixture, &step.clean_up).done().code(0);
        if let Some(other) = other {
            other.signal(Signal::SIGTERM);
            other.ended();
        }
        until("every rlock of the job has ended", || !rlocks.iter().any(|pid| is_alive(pid)));
        fixture.freed("job:deploy");
        assert!(!is_guarded || !fixture.lines("blocked").iter().any(|pid| is_alive(pid)), "the step outlives its lock");
    }
}

fn survives_every_runner(pipeline: &Pipeline, is_guarded: bool) {
    kit::needs!(Fixture::new().capabilities().detached);
    for cancel in RUNNERS.into_iter().chain([Cancel::Kill]) {
        leaves_no_lock(pipeline, cancel, is_guarded);
    }
}

#[test]
fn github_actions() {
    survives_every_runner(&Pipeline::github(), true);
}

#[test]
fn gitlab_ci() {
    survives_every_runner(&Pipeline::gitlab(), false);
}

#[test]
fn jenkins() {
    survives_every_runner(&Pipeline::jenkins(), true);
}

#[test]
fn shell_scripts() {
    kit::needs!(Fixture::new().capabilities().detached);
    for shell in ["dash", "bash"] {
        for cancel in [Cancel::GitLab, Cancel::Jenkins] {
            leaves_no_lock(&Pipeline::script(shell, "Acquire, renew and release"), cancel, false);
        }
    }
}

/// No step follows that could release instead.
#[test]
fn a_cancel_during_the_release_does_not_end_it() {
    kit::needs!(Fixture::new().capabilities().detached);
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
    let text = manual::example("ci.md", "One step");
    let line = text.lines().find_map(|line| line.trim().strip_prefix("- run: ")).unwrap();
    for cancel in RUNNERS {
        let fixture = Fixture::new();
        fixture.write("work", WORK);
        fixture.write("block", "./deploy.sh");
        fixture.through("install", &["work", "deploy.sh"]).done().is(0, "");
        let start = || {
            let mut shell = manual::shell(&fixture, "bash", line).env("GITHUB_RUN_ID", "4711");
            shell.0.process_group(0);
            shell.start()
        };
        let running = start();
        let pid = fixture.written("blocked");
        let waiting = start();
        fixture.waiting("job:deploy", 1);
        cancel.strike(waiting);
        cancel.strike(running);
        assert!(!is_alive(&pid) && fixture.keys().is_empty(), "{cancel:?}");
    }
}
