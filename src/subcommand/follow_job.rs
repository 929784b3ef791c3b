//! `rlock acquire --follow-job`: keeps the claims until a job of GitHub Actions ends, and then releases them.

use std::thread;

use super::release::release;
use crate::ci::{self, GitHubJob, JobWatch};
use crate::cli::Format;
use crate::exit::{Exit, ExitKind};
use crate::net::reread;
use crate::run::held_claims::HeldClaims;
use crate::run::renewer;
use crate::settings::{RunSettings, Settings};

/// Starts a background process that takes the lock and holds it until `job` ends. Returns once the lock is held, or
/// acquiring it has failed.
pub(crate) fn acquire(settings: &Settings, run: &RunSettings, format: Format, job: &GitHubJob) -> anyhow::Result<Exit> {
    renewer::start(settings, run, format, job, |claims, watch| follow(settings, claims, watch))
}

fn follow(settings: &Settings, mut claims: HeldClaims, job: &JobWatch) -> anyhow::Result<Exit> {
    // Keep using the password and TLS files' contents after their deletion: the runner removes them before the release.
    reread::outlive_files();
    while !job.has_ended() {
        let is_any_left = claims.drop_released();
        if !is_any_left {
            return Ok(ExitKind::Ok.exit());
        }
        thread::sleep(ci::CHECK_EVERY);
    }
    while job.kill_leftovers() {
        thread::sleep(ci::CHECK_EVERY);
    }
    // Release before stopping the threads that talk to the store, since they cache the password and TLS files.
    let result = release(settings, claims.references());
    claims.leave();
    result
}
