//! `rlock acquire --follow-job`: keeps the claims until a job of GitHub Actions ends, and then releases them.

use std::thread;
use std::time::Duration;

use super::client::Client;
use super::release::release_with;
use crate::ci::{self, GitHubJob};
use crate::cli::Format;
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::lock::inherited::ClaimList;
use crate::run::renewer::{self, Renewer};
use crate::settings::{RunSettings, Settings};
use crate::timing;

/// How often the connection for the release is used, so that no server closes it as idle.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(10);

/// Returns once the lock is held, or will not be.
pub(crate) fn acquire(settings: &Settings, run: &RunSettings, format: Format, job: &GitHubJob) -> anyhow::Result<Exit> {
    renewer::start(settings, run, format, job, |renewer| follow(settings, renewer))
}

fn follow(settings: &Settings, Renewer { mut claims, job, step }: Renewer) -> anyhow::Result<Exit> {
    // Log in now: the job's password and TLS files may be deleted before the release.
    let mut client = Client::open(settings)?;
    let mut keep_alive_at = keep_alive(&mut client, claims.references());
    step.resume();
    while !job.has_ended() {
        let is_any_left = claims.drop_released();
        if !is_any_left {
            return Ok(ExitKind::Ok.exit());
        }
        if BootInstant::now() >= keep_alive_at {
            keep_alive_at = keep_alive(&mut client, claims.references());
        }
        thread::sleep(ci::CHECK_EVERY);
    }
    while job.kill_leftovers() {
        thread::sleep(ci::CHECK_EVERY);
    }
    let result = release_with(&mut client, claims.references(), None);
    claims.leave();
    result
}

/// Uses the connection to each key's server, and returns when to do so again.
fn keep_alive(client: &mut Client<'_>, claims: &ClaimList) -> BootInstant {
    let deadline = BootInstant::now() + timing::LONGEST_TRY;
    for (_, key) in &claims.0 {
        // After a failure, the next request connects again.
        let _ = client.store.inspect(key, deadline);
    }
    BootInstant::now() + KEEP_ALIVE_EVERY
}
