//! The action's script on an imitation of GitHub's runner.

use kit::until;
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::support::github_job::GitHubJob;

/// The action's step, with these further `variables`.
fn action(variables: &str) -> String {
    format!(
        "export INPUT_{{WAIT,TTL,ARCHIVE,SHA256}}= GITHUB_{{REPOSITORY,RUN_ID}}=7 GITHUB_SERVER_URL=none GITHUB_OUTPUT=outputs
         {variables} exec bash {}/packaging/action.sh",
        kit::quoted(env!("CARGO_MANIFEST_DIR"))
    )
}

#[test]
fn the_output_has_only_the_claims_of_its_step() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    job.step(&action("INPUT_KEY=env INPUT_TTL=50s"), 0);
    job.step(&action(r"INPUT_KEY=$'db\na,b'"), 0);
    assert_eq!(job.step(r#". ./outputs; rlock release "$claim""#, 0), "");
    assert_eq!(fixture.keys(), ["env"]);
    assert_eq!(fixture.held("env").ttl_ms, 50_000);
}

#[test]
fn a_cancel_ends_the_wait() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let _holder = fixture.holder_until_go(&[]);
    let mut job = GitHubJob::start(&fixture, "a");
    job.step(&action("INPUT_KEY=job INPUT_WAIT=100ms"), 75);
    job.begin_step(&action("echo $$ > pid; INPUT_KEY=job"));
    fixture.waiting("job", 1);
    kit::send(&fixture.written("pid"), Signal::SIGINT);
    job.await_step(130);
    until("the renewer has ended", || !job.has_processes());
    assert_eq!(fixture.inspect("job").queue, []);
}

#[test]
fn inside_another_action_the_archive_is_from_the_own_repository() {
    let fixture = Fixture::new();
    let mut job = GitHubJob::start(&fixture, "a");
    job.step("mkdir bin; ln -s /bin/false bin/rlock; ln -s /bin/false bin/cargo", 0);
    let mut from = |path| {
        job.step(
            &action(&format!(
                "PATH=$PWD/bin:$PATH INPUT_KEY=job ACTION_REPOSITORY=org/outer GITHUB_ACTION_PATH={path}"
            )),
            1,
        )
    };
    let output = from("/w/_actions/org/rlock/release/v1");
    assert!(output.contains("none/org/rlock/releases/download/"), "{output}");
    let output = from("/w/project/project/./vendor/rlock");
    assert!(!output.contains("/releases/"), "{output}");
}

#[test]
fn an_rlock_that_would_not_stop_a_step_is_not_used() {
    let fixture = Fixture::new();
    let mut job = GitHubJob::start(&fixture, "a");
    fixture.write("old", "#!/bin/sh\ntest $1 = acquire && echo --follow-job\n");
    job.step("mkdir bin; install old bin/rlock; ln -s /bin/false bin/cargo", 0);
    let output = job.step(&action("PATH=$PWD/bin:$PATH INPUT_KEY=job GITHUB_ACTION_PATH=$PWD"), 1);
    assert!(output.contains("is older than 0.8.0"), "{output}");
}

#[test]
fn a_second_use_on_a_key_gets_advice_that_the_action_can_follow() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let mut job = GitHubJob::start(&fixture, "a");
    job.step(&action("INPUT_KEY=job"), 0);
    for variables in ["INPUT_KEY=job", "unset RLOCK_CLAIM; INPUT_KEY=job"] {
        let said = job.step(&action(variables), 64);
        assert!(said.contains("leave this key out") && !said.contains("--no-reenter"), "{said}");
    }
    job.step(r#". ./outputs; rlock release "$claim""#, 0);
    job.step(&action("INPUT_KEY=job"), 0);
}
