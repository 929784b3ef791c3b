//! What a release has stored of the locks that follow a CI job.

use kit::{Fixture, TestStore, quoted, until};

use crate::cli::support::github_job::GitHubJob;
use crate::upgrade::Build::{self, Latest, Present};

/// The locks of a CI job that still runs, and of a CI job that a process has outlived.
pub(super) const KEYS: [&str; 2] = ["followed", "outlived"];

fn shows(build: Build, fixture: &Fixture<impl TestStore>, key: &str, part: &str) -> bool {
    build.with(fixture, &["inspect", key]).done().code(0).stdout.contains(part)
}

/// Returns the CI job that still runs.
pub(super) fn run_jobs<P: TestStore>(fixture: &Fixture<P>) -> GitHubJob<'_, P> {
    let [running, mut ended] = KEYS.map(|key| {
        let mut job = GitHubJob::start(fixture, key);
        job.step(&format!("{} acquire -k {key} --follow-job --ttl 1h", quoted(Latest.program())), 0);
        job
    });
    // The renewer never kills a process with the keeper's name.
    ended.begin_step("printf lease-keeper > /proc/$$/comm; mkfifo never; echo $$ > pid; read < never");
    fixture.written("pid");
    ended.kill_runner();
    until("the process is logged", || shows(Latest, fixture, "outlived", "cannot stop pid"));
    running
}

pub(super) fn check(fixture: &Fixture<impl TestStore>) {
    assert!(shows(Present, fixture, "followed", "renewed until its CI job ends"));
    assert!(shows(Present, fixture, "outlived", "cannot stop pid"));
}
