//! `--follow-job` in the shells that GitLab's runner starts.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;

use kit::{Running, is_alive, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::manual;
use crate::cli::support::pipeline::gitlab_lines;
use crate::cli::support::runner::{Executor, Nesting, Runner, tree};

const LIKE_SU: Runner = Runner::GitLab(Executor::LikeSu, Nesting::Subshell);

/// The jobs of the manual, and then other ways to start rlock.
fn jobs() -> Vec<String> {
    let of_manual = ["GitLab CI", "Several lines"].map(|heading| gitlab_lines(&manual::example(heading)));
    let others = [
        "timeout 600 rlock run -k job:deploy --follow-job ./deploy.sh",
        "exec rlock run -k job:deploy --follow-job ./deploy.sh",
        "set -m; true | rlock run -k job:deploy --follow-job ./deploy.sh",
        "RLOCK_FOLLOW_JOB=1 sh -c 'rlock run -k job:deploy ./deploy.sh; exit'",
    ];
    of_manual.into_iter().chain(others.map(String::from)).collect()
}

/// The same without the option.
fn plain_jobs() -> impl Iterator<Item = String> {
    jobs().into_iter().map(|script| script.replace(" --follow-job", "").replace("RLOCK_FOLLOW_JOB=1 ", ""))
}

fn prepared(runner: Runner, deploy: &str) -> Fixture {
    let fixture: Fixture = runner.fixture();
    fixture.write("work", format!("#!/bin/sh\n[ $0 = ./deploy.sh ] || exit 0\necho $$ >> pids\n{deploy}\n"));
    fixture.through("sh", &["-c", "install work migrate.sh; install work deploy.sh"]).done().is(0, "");
    fixture
}

fn start(fixture: &Fixture, runner: Runner, script: &str) -> Running {
    println!("{runner:?}: {script}");
    runner.start(fixture, manual::shell(fixture, "bash", script), script)
}

/// Cancels the job, and waits until all its processes have ended.
fn cancel(runner: Runner, job: Running) {
    let processes = tree(&job.pid().to_string());
    runner.cancel(job);
    until("the job has ended", || !processes.iter().any(|pid| is_alive(pid)));
}

fn cancels_the_wait_and_the_work(runner: Runner, script: &str) {
    let fixture = prepared(runner, "exec sleep 600");
    let working = start(&fixture, runner, script);
    let pid = fixture.written("pids");
    let waiting = start(&fixture, runner, script);
    fixture.waiting("job:deploy", 1);
    cancel(runner, waiting);
    assert!(is_alive(&pid));
    cancel(runner, working);
    fixture.freed("job:deploy");
    assert_eq!(fixture.lines("pids"), [pid]);
}

#[test]
fn a_cancel_ends_the_wait_and_the_work() {
    for script in jobs() {
        cancels_the_wait_and_the_work(LIKE_SU, &script);
    }
}

#[test]
fn it_does_so_by_default() {
    plain_jobs().for_each(|script| cancels_the_wait_and_the_work(LIKE_SU, &script));
}

#[test]
fn by_default_a_run_in_the_background_outlasts_the_job() {
    let run = "rlock run -qk job touch deployed";
    for line in [
        format!("{run} &"),
        format!("nohup {run} &"),
        format!("setsid -f {run}"),
        format!("(trap '' TERM; {run}) &"),
        format!("perl -e 'fork or exec @ARGV; select $_, $_, $_, 0.02 until -e q(queued)' {run}"),
        format!("RLOCK_FOLLOW_JOB=false {run}"),
    ] {
        let fixture = Fixture::new();
        let _holder = fixture.holder_until_go(&[]);
        let job = start(&fixture, LIKE_SU, &format!("exec &> /dev/null\n{line}\necho yes > left; sleep 600"));
        fixture.waiting("job", 1);
        fixture.write("queued", "");
        if !line.starts_with("RLOCK") {
            fixture.written("left");
        }
        LIKE_SU.cancel(job);
        std::thread::sleep(std::time::Duration::from_millis(500));
        fixture.go();
        until("it has deployed", || fixture.path("deployed").exists());
    }
}

#[test]
#[ignore = "needs root"]
fn a_cancel_ends_them_under_every_executor() {
    for runner in Runner::gitlab(&[Executor::Su, Executor::Shell, Executor::Docker, Executor::Kubernetes]) {
        for script in jobs().into_iter().take(2).chain(plain_jobs().take(2)) {
            cancels_the_wait_and_the_work(runner, &script);
        }
    }
}

#[test]
fn a_job_that_was_cancelled_earlier_starts_nothing() {
    for script in jobs() {
        let fixture = prepared(LIKE_SU, "");
        fixture.fifo("go");
        let job = start(&fixture, LIKE_SU, &format!("echo $BASHPID > lines; read -r < go; exec 2> log\n{script}"));
        let lines = fixture.written("lines");
        LIKE_SU.cancel(job);
        fixture.go();
        kit::dies(&lines);
        assert!(fixture.written("log").contains("not run: the CI job has ended (--follow-job)"));
        assert_eq!(fixture.lines("pids"), [""; 0]);
    }
}

#[test]
fn a_job_that_is_not_cancelled_is_silent_and_healthy() {
    let detached = "(rlock run -k job:deploy --follow-job -c 'sleep 0.3; ./deploy.sh' &) | cat";
    for script in jobs().into_iter().chain(plain_jobs()).chain([detached.into()]) {
        let fixture = prepared(LIKE_SU, "echo deployed");
        start(&fixture, LIKE_SU, &script).done().is(0, "deployed\n");
        fixture.freed("job:deploy");
        fixture.rlock(["status", "-q"]).done().is(0, "");
    }
}

#[test]
fn a_run_outlasts_the_script_that_started_it_in_any_way() {
    let run = "rlock run -qk job --follow-job touch deployed";
    for line in [
        format!("cd . && {run} &"),
        format!("f() {{ {run}; }}; f &"),
        format!("({run}; true) &"),
        format!("perl -e 'fork or exec @ARGV; select $_, $_, $_, 0.02 until -e q(queued)' {run}"),
    ] {
        let fixture = Fixture::new();
        fixture.write("script", format!("{line}\nuntil [ -e queued ]; do sleep 0.02; done"));
        let _holder = fixture.holder_until_go(&[]);
        let job = start(&fixture, LIKE_SU, "{ bash script; echo yes > left; } | cat");
        fixture.waiting("job", 1);
        fixture.write("queued", "");
        fixture.written("left");
        fixture.go();
        job.done().is(0, "");
        assert!(fixture.path("deployed").exists());
    }
}

#[test]
fn a_run_outlasts_a_script_under_timeout_with_foreground() {
    let fixture = Fixture::new();
    fixture.write("script", "nohup rlock run -qk job --follow-job touch deployed &");
    let _holder = fixture.holder_until_go(&[]);
    let job = start(&fixture, LIKE_SU, "{ timeout --foreground 600 sh script; echo yes > left; } | cat");
    fixture.waiting("job", 1);
    fixture.written("left");
    fixture.go();
    job.done().is(0, "");
    assert!(fixture.path("deployed").exists());
}

#[test]
fn a_launcher_that_is_freeing_its_memory_is_not_the_jobs_shell() {
    for end in ["kill KILL, $$", "exec q(true)"] {
        let fixture = Fixture::new();
        // The launcher grows only after the fork, so that rlock starts quickly.
        let launcher =
            format!("pipe R, W; unless (fork) {{ <R>; exec @ARGV }} $memory = 'x' x 200e6; print W $/; close W; {end}");
        fixture.write("launcher", launcher);
        let line = "perl launcher nohup rlock run -k job --follow-job -c 'sleep 0.3; echo ran' | cat || true";
        assert_eq!(start(&fixture, LIKE_SU, line).done().stdout, "ran\n", "{end}");
    }
}

fn cancels_the_wait_inside_a_script(runner: Runner, name: &str) {
    let fixture = prepared(runner, "");
    fixture.write(name, "rlock run -k job --follow-job ./deploy.sh; exit");
    let holder = fixture.holder_until_go(&[]);
    let job = start(&fixture, runner, &format!(r#"sh "$PWD/{name}""#));
    fixture.waiting("job", 1);
    let processes = tree(&job.pid().to_string());
    runner.cancel(job);
    fixture.go();
    holder.done().code(0);
    until("the job has ended", || !processes.iter().any(|pid| is_alive(pid)));
    assert_eq!(fixture.lines("pids"), [""; 0]);
}

#[test]
fn a_script_with_the_name_of_a_stage_does_not_hide_the_cancel() {
    for name in ["after_script", "step_script"] {
        cancels_the_wait_inside_a_script(LIKE_SU, name);
    }
}

#[test]
#[ignore = "needs root"]
fn a_cancel_ends_the_wait_inside_a_script_under_every_executor() {
    for runner in Runner::gitlab(&[Executor::Su, Executor::Shell, Executor::Docker, Executor::Kubernetes]) {
        cancels_the_wait_inside_a_script(runner, "after_script");
    }
}

#[test]
#[ignore = "needs curl and jq"]
fn the_manuals_guard_deploys_only_while_gitlab_says_running() {
    let script = manual::example("A late cancel");
    for (response, deploys) in [
        ("HTTP/1.0 200 OK\r\n\r\n{\"status\":\"running\"}", true),
        ("HTTP/1.0 200 OK\r\n\r\n{\"status\":\"canceling\",\"pipeline\":{\"status\":\"running\"}}", false),
        ("HTTP/1.0 401 Unauthorized\r\n\r\n{\"status\":\"running\"}", false),
        ("HTTP/1.0 200 OK\r\n\r\n", false),
        ("", false),
    ] {
        let fixture = prepared(LIKE_SU, "");
        fixture.write("guarded.sh", &script);
        let gitlab = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = format!("no_proxy='*' CI_JOB_TOKEN=7 CI_API_V4_URL=http://{}/v4", gitlab.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = gitlab.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            assert!(request[0].starts_with("GET /v4/job ") && request.contains(&"JOB-TOKEN: 7".into()));
            stream.write_all(response.as_bytes()).unwrap();
        });
        let done = start(&fixture, LIKE_SU, &format!("{api} rlock run -k job --follow-job sh guarded.sh")).done();
        assert_eq!([done.status.success(), fixture.path("pids").exists()], [deploys; 2], "{response}: {done:?}");
        server.join().unwrap();
    }
}

#[test]
fn a_term_to_the_keeper_ends_only_the_wait_of_a_followed_run() {
    let fixture = Fixture::new();
    let run = |options: &[&str]| {
        let mut run = fixture.run("job", options).env("GITLAB_CI", "true").env("RLOCK_FOLLOW_JOB", "false");
        run.0.process_group(0);
        run.start()
    };
    let holder = run(&["--follow-job", "-c", "echo yes > began; until [ -e end ]; do sleep 0.02; done"]);
    fixture.written("began");
    let plain = run(&["-q", "echo", "plain"]);
    let followed = run(&["-q", "--follow-job", "--report=report", "echo", "followed"]);
    fixture.waiting("job", 2);
    for run in [&holder, &plain, &followed] {
        kit::send(&run.keeper(), Signal::SIGTERM);
    }
    fixture.write("end", "");
    holder.done().is(0, "");
    plain.done().is(0, "plain\n");
    assert_eq!(followed.done().died(Signal::SIGTERM).stdout, "");
    assert_eq!(fixture.reports("report")[0]["outcome"], "interrupted");
}

#[test]
fn a_run_without_the_descriptor_waits_for_the_jobs_hold_and_says_so() {
    let fixture = Fixture::new();
    let lines = "exec 9</dev/null; rlock hold -k job --follow-job 9; rlock run -qk job echo ran 9<&- 2> said &
                 until [ -e end ]; do sleep 0.02; done; rlock hold -u 9; wait";
    let job = start(&fixture, LIKE_SU, lines);
    assert!(fixture.written("said").contains("this CI job itself has the lock"));
    fixture.waiting("job", 1);
    fixture.write("end", "");
    job.done().is(0, "ran\n");
}

#[test]
fn acquire_is_refused() {
    let fixture = Fixture::new();
    for line in ["rlock acquire -k job --follow-job", "rlock acquire -k job"] {
        start(&fixture, LIKE_SU, line).done().assert_only_message(64, "use `rlock run` or `rlock hold`");
    }
}
