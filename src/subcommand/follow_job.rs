//! `rlock acquire --follow-job`: keeps the claims until a job of GitHub Actions ends, and then releases them.

use std::thread;
use std::time::Duration;

use super::client::RetryingClient;
use super::release::release;
use crate::child::Survivor;
use crate::ci::{self, GitHubJob, JobWatch};
use crate::claim::Op;
use crate::cli::Format;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::history::LogEntry;
use crate::lock::inherited::ClaimList;
use crate::net::reread;
use crate::report::{Notice, Owner};
use crate::run::held_claims::HeldClaims;
use crate::run::{new_claim_id, renewer};
use crate::settings::{RunSettings, Settings};
use crate::store::OpRequest;

/// How long killed processes may take to die before the log names them.
const TIME_TO_DIE: Duration = Duration::from_secs(3);

/// Starts a background process that takes the lock and holds it until `job` ends. Returns once the lock is held, or
/// acquiring it has failed.
pub(crate) fn acquire(settings: &Settings, run: &RunSettings, format: Format, job: &GitHubJob) -> anyhow::Result<Exit> {
    renewer::start(settings, run, format, job, |claims, watch| follow(settings, run, claims, watch))
}

fn follow(settings: &Settings, run: &RunSettings, mut claims: HeldClaims, job: &JobWatch) -> anyhow::Result<Exit> {
    // Keep using the password and TLS files' contents after their deletion: the runner removes them before the release.
    reread::outlive_files();
    while !job.has_ended() {
        let is_any_left = claims.drop_released();
        if !is_any_left {
            return Ok(ExitKind::Ok.exit());
        }
        thread::sleep(ci::CHECK_EVERY);
    }
    kill_leftovers(settings, run, &mut claims, job);
    // Release before stopping the threads that talk to the store, since they cache the password and TLS files.
    let result = release(settings, claims.references(), None);
    claims.leave();
    result
}

/// Kills the job's processes until none is left, or the claims are released. The lock stays held meanwhile.
fn kill_leftovers(settings: &Settings, run: &RunSettings, claims: &mut HeldClaims, job: &JobWatch) {
    let mut log_at = Some(BootInstant::now() + TIME_TO_DIE);
    loop {
        let survivors = job.kill_leftovers();
        let is_any_held = claims.drop_released();
        if survivors.is_empty() || !is_any_held {
            return;
        }
        if log_at.is_some_and(|at| at.left().is_zero()) {
            let logged = log_survivors(settings, run, claims.references(), &survivors);
            log_at = logged.is_err().then(|| BootInstant::now() + TIME_TO_DIE);
        }
        thread::sleep(ci::CHECK_EVERY);
    }
}

/// Writes to the log of each key which processes keep its lock. The job's own output is closed by now.
fn log_survivors(
    settings: &Settings,
    run: &RunSettings,
    claims: &ClaimList,
    survivors: &[Survivor],
) -> anyhow::Result<()> {
    let mut client = RetryingClient::open(settings)?;
    let why = format!("the CI job has ended, but rlock {}", Notice::CannotStop(survivors));
    for (_, key) in &claims.0 {
        let id = new_claim_id()?;
        let note = LogEntry::outlived(id, Owner::here(run).to_members(), why.clone());
        let carrier = Op::Release { id, ttl_ms: 0 };
        client
            .request(|store, deadline| store.apply(OpRequest::of_owner(key, &carrier, Some(&note)), deadline).result)?;
    }
    Ok(())
}
