//! `--follow-job` in the containers of gitlab-runner 19.4, according to its source. Each is a PID namespace, whose
//! first process has the job's variables.

use std::fs;

use kit::{Running, children, is_alive, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::Fixture;
use crate::cli::support::manual;
use crate::cli::support::runner::tree;
use crate::cli::support::stall::stall_before_events;

const RUN: &str = "rlock run -k job --follow-job touch deployed";
/// Lines whose shell outlasts a cancel, so that only the script's end shows it.
const SLOW_EXIT: &str = "trap 'sleep 600' EXIT; sh script";
/// The first process of a pod. It starts each stage in the background, and outlives them.
const POD: &str = r#"mkdir scripts-1-2; mount -t tmpfs none scripts-1-2; cp *_script scripts-1-2
stage() { sh -c "( (bash $PWD/scripts-1-2/$1; echo \$? > $1.code) 2>&1 | tee -a log > /dev/null) &"; }
stage step_script
until [ -s step_script.code ]; do sleep 0.02; done
stage after_script
sleep 600; exit"#;

fn start(fixture: &Fixture, first_process: &str, lines: &str) -> Running {
    println!("{lines}");
    fixture.write(
        "step_script",
        format!("trap 'exit 1' TERM; set -e\n(trap 'exit 1' TERM; {lines}\n) < /dev/null\nexit 0"),
    );
    fixture.write("after_script", "echo $$ > after; sleep 600; exit");
    let mut container =
        fixture.through("unshare", &["-pf", "--mount-proc", "--kill-child", "setsid", "bash", "-c", first_process]);
    container.0.envs([("GITLAB_CI", "true"), ("CI_PROJECT_ID", "1"), ("CI_JOB_ID", "2"), ("PATH", &manual::path())]);
    container.start()
}

fn named(container: &Running, name: &str) -> Vec<String> {
    let has_name = |pid: &String| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it.trim() == name);
    tree(&container.pid().to_string()).into_iter().filter(|pid| has_name(pid) && is_alive(pid)).collect()
}

/// The processes whose command line ends with the stage's script, the outermost first.
fn shells_of_stage(pod: &Running) -> Vec<String> {
    let is_shell =
        |pid: &String| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.ends_with(b"step_script\0"));
    named(pod, "bash").into_iter().rev().filter(is_shell).collect()
}

/// Sends TERM to the children of the stage's shells.
fn cancel_stage(pod: &Running) {
    let targets: Vec<_> = shells_of_stage(pod).iter().flat_map(|pid| children(pid)).collect();
    for pid in targets {
        // It may have ended by now.
        let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGTERM);
    }
}

/// Cancels the stage, and waits until the script that it has started is dead.
fn cancel_script(pod: &Running) {
    let below_stage = tree(&shells_of_stage(pod)[0]);
    let script = named(pod, "sh").into_iter().rfind(|pid| below_stage.contains(pid)).unwrap();
    cancel_stage(pod);
    kit::dies(&script);
}

/// Frees the key, and asserts that the job's rlock ends without having run its command.
fn starts_nothing(fixture: &Fixture, container: &Running, holder: Running) {
    fixture.go();
    holder.done().code(0);
    until("rlock has ended", || named(container, "rlock").is_empty());
    assert!(!fixture.path("deployed").exists());
    assert!(!fixture.is_held("job"));
}

/// Runs `lines` as a job of the Docker executor, and sends TERM to the process `name` while the job waits.
fn cancel_wait_in_docker(lines: &str, name: &str) {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    let container = start(&fixture, "exec bash < step_script", lines);
    fixture.waiting("job", 1);
    // rlock joins the queue without waiting for its helpers, which name themselves.
    until("the helper has its name", || !named(&container, name).is_empty());
    kit::send(&named(&container, name)[0], Signal::SIGTERM);
    starts_nothing(&fixture, &container, holder);
}

/// The keeper is the newest process, and the runner gives each process 6 s.
#[test]
#[ignore = "needs root"]
fn dockers_first_signal_ends_the_wait() {
    let hold = "exec 9</dev/null; rlock hold -k job --follow-job 9; touch deployed";
    for lines in [RUN, hold, &format!("trap '' TERM; {RUN}"), &RUN.replace("-k", "--keep-stderr --once=1 -k")] {
        cancel_wait_in_docker(lines, "lease-keeper");
    }
}

/// The keeper calls prctl several times while it sets itself up. strace prolongs those calls.
#[test]
#[ignore = "needs root"]
fn an_ignored_term_counts_while_the_keeper_starts() {
    let lines = format!("trap '' TERM; strace -Df -o /dev/null --inject=prctl:delay_exit=200ms {RUN}");
    cancel_wait_in_docker(&lines, "lease-keeper");
}

/// Until the keeper exists, the relay is the newest process.
#[test]
#[ignore = "needs root"]
fn an_ignored_term_to_the_relay_counts() {
    let lines = format!("trap '' TERM; {}", RUN.replace("-k", "--keep-stderr -k"));
    cancel_wait_in_docker(&lines, "stderr-relay");
}

#[test]
#[ignore = "needs root"]
fn a_cancel_in_a_pod_ends_the_wait_inside_a_script() {
    for lines in ["sh script", "output=$(sh script)", SLOW_EXIT, "sh -c 'sh script; exit'"] {
        let fixture = Fixture::new();
        fixture.write("script", RUN);
        let holder = fixture.holder_until_go(&[]);
        let pod = start(&fixture, POD, lines);
        fixture.waiting("job", 1);
        cancel_script(&pod);
        starts_nothing(&fixture, &pod, holder);
    }
}

#[test]
#[ignore = "needs root"]
fn a_cancel_in_a_pod_counts_if_the_grant_follows_during_a_stall() {
    for lines in ["sh script", SLOW_EXIT] {
        let fixture = Fixture::new();
        fixture.write("script", RUN.replace("-k", "--report=report -k"));
        let holder = fixture.holder_until_go(&[]);
        let pod = start(&fixture, POD, lines);
        fixture.waiting("job", 1);
        // A parent comes last, and the keeper may not have its name yet.
        let stall = stall_before_events(&fixture, named(&pod, "rlock").last().unwrap());

        cancel_script(&pod);
        fixture.go();
        holder.done().code(0);
        fixture.held("job");
        drop(stall);

        until("rlock has ended", || named(&pod, "rlock").is_empty());
        assert_eq!(fixture.report()["outcome"], "interrupted");
        assert!(!fixture.path("deployed").exists());
        assert!(!fixture.is_held("job"));
    }
}

/// Before each wait, bash catches INT for a moment even if it was ignored. strace prolongs that moment.
#[test]
#[ignore = "needs root"]
fn a_cancel_in_a_pod_counts_if_its_shell_was_catching_int() {
    let fixture = Fixture::new();
    fixture.write("script", RUN);
    let holder = fixture.holder_until_go(&[]);
    let slow_bash = "(strace -D -o /dev/null --inject=rt_sigaction:delay_exit=100ms bash ";
    let pod = start(&fixture, &POD.replace("(bash ", slow_bash), SLOW_EXIT);
    fixture.waiting("job", 1);
    cancel_script(&pod);
    starts_nothing(&fixture, &pod, holder);
}

/// In this pod, the parent of the stage's shell ignores INT, and the shell does not.
#[test]
#[ignore = "needs root"]
fn a_background_run_outlasts_its_script_if_bash_starts_the_stage() {
    let fixture = Fixture::new();
    fixture.write("script", format!("{RUN} & until [ -e queued ]; do sleep 0.02; done"));
    let _holder = fixture.holder_until_go(&[]);
    let first_process = r#"mkdir scripts-1-2; cp step_script scripts-1-2
bash -c "(bash $PWD/scripts-1-2/step_script 2>&1 | tee -a log) &"
sleep 600; exit"#;
    let _pod = start(&fixture, first_process, "sh script; echo yes > left; sleep 600");
    fixture.waiting("job", 1);
    fixture.write("queued", "");
    fixture.written("left");

    fixture.go();
    until("the command has run", || fixture.path("deployed").exists());
}

#[test]
#[ignore = "needs root"]
fn a_cancel_in_a_pod_stops_the_command_and_later_runs() {
    let fixture = Fixture::new();
    let work = "rlock run -k job --follow-job -c 'echo > began; exec sleep 600'";
    fixture.write("script", format!("{work}; until [ -e after ]; do sleep 0.02; done; {RUN}; echo $? > code"));
    let pod = start(&fixture, POD, "sh -c 'sh script; exit' > output 2>&1");
    until("the command runs", || fixture.path("began").exists());
    cancel_stage(&pod);
    assert_eq!(fixture.written("code"), "75");
    assert!(!fixture.path("deployed").exists());
}

#[test]
#[ignore = "needs root"]
fn a_run_in_the_background_outlasts_the_script_that_started_it() {
    let wait_for = |file| format!("until [ -e {file} ]; do sleep 0.02; done");
    let queued = wait_for("queued");
    for first_process in [POD, "exec bash < step_script"] {
        for lines in [
            format!("nohup {RUN} &"),
            format!("({RUN} & {queued});"),
            format!("sh -c 'nohup {RUN} & {queued}';"),
            format!("sh -c '({}; {RUN}) &';", wait_for("left")),
        ] {
            let fixture = Fixture::new();
            let _holder = fixture.holder_until_go(&[]);
            let _container = start(&fixture, first_process, &format!("{lines} echo yes > left; sleep 600"));
            fixture.waiting("job", 1);
            fixture.write("queued", "");
            fixture.written("left");
            fixture.go();
            until("the command has run", || fixture.path("deployed").exists());
        }
    }
}

/// make passes the cancel on to its recipe's shell, which is rlock's parent.
#[test]
#[ignore = "needs root"]
fn a_cancel_of_a_pod_ends_the_wait_by_default() {
    for lines in ["sh script", "make -s"] {
        let fixture = Fixture::new();
        let line = "rlock run -k job touch deployed && echo done";
        fixture.write("script", line);
        fixture.write("Makefile", format!("all:\n\t{line}\n"));
        let holder = fixture.holder_until_go(&[]);
        let pod = start(&fixture, POD, lines);
        fixture.waiting("job", 1);
        cancel_stage(&pod);
        fixture.written("step_script.code");
        starts_nothing(&fixture, &pod, holder);
    }
}
