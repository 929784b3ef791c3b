//! An `acquire` that follows a job of GitHub Actions: keeps the claims until the job ends, and then releases them. If
//! a lease is lost, it stops the job's running steps.

use std::time::Duration;
use std::{slice, thread};

use super::client::RetryingClient;
use super::release::{is_released, release};
use crate::child::Survivor;
use crate::ci::{self, GitHubJob, JobWatch};
use crate::claim::{ClaimId, Owner};
use crate::cli::Format;
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::job::{LogEntry, MOST_ENTRIES, RunResult};
use crate::key::Key;
use crate::lock::inherited::ClaimList;
use crate::lock::lease::{Loss, OnLost};
use crate::net::cancel::Cancel;
use crate::net::reread;
use crate::report::{Notice, RunNotice};
use crate::run::held_claims::{HeldClaims, LostClaim};
use crate::run::{new_claim_id, renewer};
use crate::settings::{RunSettings, Settings};
use crate::timing;

/// How long killed processes may take to die before the log names them.
const TIME_TO_DIE: Duration = Duration::from_secs(3);
/// How often to look for the step and its processes after a loss.
const STOP_EVERY: Duration = Duration::from_millis(10);

/// Starts a background process that takes the lock and holds it until `job` ends. Returns once the lock is held, or
/// acquiring it has failed.
pub(crate) fn acquire(settings: &Settings, run: &RunSettings, format: Format, job: &GitHubJob) -> anyhow::Result<Exit> {
    renewer::start(settings, run, format, job, |claims, watch| follow(settings, run, claims, watch))
}

fn follow(settings: &Settings, run: &RunSettings, mut claims: HeldClaims, job: &JobWatch) -> anyhow::Result<Exit> {
    // Keep using the password and TLS files' contents after their deletion: the runner removes them before the release.
    reread::outlive_files();
    let granted = BootInstant::now();
    while !job.has_ended() {
        if let Some(lost) = claims.check(|id, key| was_released(settings, id, key)) {
            stop_job(claims, job, &lost, granted);
            return Ok(ExitKind::Lost.exit());
        }
        let is_any_left = claims.drop_released();
        if !is_any_left {
            return Ok(ExitKind::Ok.exit());
        }
        claims.sleep(BootInstant::now() + ci::CHECK_EVERY);
    }
    kill_leftovers(settings, run, &mut claims, job);
    // Release before stopping the threads that talk to the store, since they cache the password and TLS files.
    let result = release(settings, claims.references(), None);
    claims.leave();
    result
}

/// Whether the log of `key` shows that `rlock release` has ended the claim `id`.
fn was_released(settings: &Settings, id: ClaimId, key: &Key) -> bool {
    let deadline = BootInstant::now() + timing::LONGEST_TRY;
    let read = |cancel| settings.store.open(&cancel).history(slice::from_ref(key), MOST_ENTRIES, deadline).ok();
    Cancel::new().ok().and_then(read).into_iter().flatten().any(|log| is_released(&log, id))
}

/// Stops the job's work as a run stops its command, and then releases the claims. If the loss falls between two steps,
/// kills the next as soon as it starts.
fn stop_job(claims: HeldClaims, job: &JobWatch, lost: &LostClaim, granted: BootInstant) {
    let LostClaim { key, loss, status, error, kill_at } = lost;
    let notice =
        RunNotice::Lost { loss: *loss, error: error.as_deref(), look: status, on_lost: Some(OnLost::Terminate) };
    let why = Notice::Run(key.as_str(), notice).to_string();

    let mut stop = job.begin_stop();
    stop.fail_steps(&why);
    // Keep this order. The next step may begin right after TERM, and must not adopt a claim. A nested run must not exit
    // before TERM, or its script would go on to the next line.
    claims.bar_adopters();
    stop.signal(libc::SIGTERM);
    claims.dismiss_adopters();

    // A process that survives KILL keeps the lock until the lease ends.
    while stop.is_alive() && claims.has_lease() {
        if stop.fail_steps(&why) {
            stop.signal(libc::SIGTERM);
        }
        if kill_at.left().is_zero() {
            stop.kill();
        }
        thread::sleep(STOP_EVERY);
    }
    stop.kill();

    let is_forced = *loss == Loss::Revoked || status.revocation.is_some();
    let entry = LogEntry {
        result: Some(if is_forced { RunResult::ForceReleased } else { RunResult::Lost }),
        held_ms: Some(ms(BootInstant::now().since(granted))),
        ..LogEntry::finished(ExitKind::Lost, ExitKind::Lost.number())
    };
    thread::scope(|scope| {
        // A store that is down must not delay the look for the next step.
        scope.spawn(|| {
            while !stop.has_failed_step() && !job.has_ended() {
                if stop.fail_steps(&why) {
                    stop.kill();
                }
                thread::sleep(STOP_EVERY);
            }
        });
        claims.release_lost(&entry);
    });
}

/// Kills the job's processes until none is left, or the claims are released. The lock stays held meanwhile.
fn kill_leftovers(settings: &Settings, run: &RunSettings, claims: &mut HeldClaims, job: &JobWatch) {
    let mut log_at = Some(BootInstant::now() + TIME_TO_DIE);
    loop {
        let survivors = job.kill_leftovers();
        claims.discard_events();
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
        client.append(key, &LogEntry::outlived(new_claim_id()?, Owner::here(run).to_members(), why.clone()))?;
    }
    Ok(())
}
