//! How the lock of an `acquire` that follows a CI job looks to its own job and to others.

use kit::until;
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::github_job::GitHubJob;

kit::core_tests!(a_process_that_outlives_the_job_is_named);

const ACQUIRE: &str = r#"rlock acquire --format env >> "$GITHUB_ENV""#;

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn it_looks_alive_and_a_release_from_outside_warns() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let [mut job, mut other] = ["a", "b"].map(|name| GitHubJob::start(&fixture, name));
    job.step(&format!("{ACQUIRE} -k job --label run-7"), 0);
    let shown = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
    for part in ["run-7", "renewed until its CI job ends", "rlock force-release "] {
        has(&shown, part);
    }
    has(&other.step("rlock status", 0), "run-7, renewed until its CI job ends");
    has(&other.step("rlock run -nk job true", 75), "renewed until its CI job ends");
    let warning = other.step(&format!("rlock release {}@job", fixture.held("job").id), 0);
    for part in ["run-7, rlock pid ", ") may still be running"] {
        has(&warning, part);
    }
    assert!(!fixture.is_held("job"));
    has(&other.step("rlock history job", 0), "released, by ");
}

#[test]
fn a_release_names_the_keys_of_separate_calls() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    job.step(&format!("{ACQUIRE} -k env -k db"), 0);
    assert_eq!(job.step(r#"rlock release "$RLOCK_CLAIM""#, 0), "");
    job.step(&format!("{ACQUIRE} -k env"), 0);
    job.step(&format!("{ACQUIRE} -k db"), 0);
    has(&job.step(r#"rlock release "$RLOCK_CLAIM""#, 0), "released `env` and `db`, which were acquired separately");
    assert_eq!(job.step(r#"rlock release "$RLOCK_CLAIM""#, 0), "");
}

#[test]
fn only_an_endless_wait_for_the_own_job_is_refused() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let [mut job, mut other] = ["a", "b"].map(|name| GitHubJob::start(&fixture, name));
    has(&job.step(&format!("{ACQUIRE} -k job; {ACQUIRE} -k db; rlock run -k db true"), 64), "a step of its own");
    for line in ["rlock run -k job true", "exec 9</dev/null; rlock hold -k job 9", "rlock acquire -k job --follow-job"]
    {
        has(&job.step(line, 64), "`job` is held by this CI job itself");
    }
    has(&job.step("rlock run -k job --skip false", 0), "this CI job itself has the lock");
    job.step("rlock run -k job -w 100ms true", 75);
    job.begin_step("rlock run -k job --no-reenter true");
    other.begin_step("rlock run -k job true");
    fixture.waiting("job", 2);
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    job.await_step(143);
    other.await_step(0);
}

#[test]
fn a_run_waits_for_the_permit_of_another_job() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached && fixture.has_permits());
    let [mut job, mut other] = ["a", "b"].map(|name| GitHubJob::start(&fixture, name));
    let acquire = "rlock acquire --follow-job -k job --permits 2";
    job.step(acquire, 0);
    other.step(acquire, 0);
    job.begin_step(acquire);
    fixture.waiting("job", 1);
    other.finish();
    job.await_step(0);
    job.step(acquire, 64);
}

#[test]
fn a_process_that_outlives_the_job_is_named() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    job.step(&format!("{ACQUIRE} -k job"), 0);
    // The renewer waits for a keeper as it does for a process that survives KILL.
    job.begin_step("printf lease-keeper > /proc/$$/comm; mkfifo never; echo $$ > pid; read < never");
    let pid = fixture.written("pid");
    job.kill_runner();
    let why = format!("the CI job has ended, but rlock cannot stop pid {pid} (");
    for subcommand in ["inspect", "history", "status"] {
        until("the process is named", || fixture.rlock([subcommand, "job"]).done().code(0).stdout.contains(&why));
    }
    kit::send(&pid, Signal::SIGKILL);
    until("the renewer has ended", || !job.has_processes());
    let log = fixture.rlock(["history", "--json", "job"]).done().json();
    assert_eq!(log.iter().filter_map(|entry| entry["result"].as_str()).collect::<Vec<_>>(), ["released"]);
    assert!(log.iter().all(|entry| entry["released_by"].is_null()));
}
