//! `rlock unfreeze`: ends the freezes of keys, and no other claim.
//!
//! No job may start beside a run that has adopted a freeze's claim. On the host that has the claim's file, `unfreeze`
//! waits for such runs. Elsewhere it cannot tell whether they have ended, so it revokes the claim, and releases it once
//! their leases are over.

use std::time::Duration;

use super::client::RetryingClient;
use super::freeze::notes;
use super::jobs;
use super::search::{KeySearch, search};
use crate::child::mark;
use crate::claim::{Entry, Op, OpResult, RevokeResult, metadata};
use crate::clock::BootInstant;
use crate::exit::{Exit, ExitKind};
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::lock::inherited;
use crate::report::job::{RECENT_ENTRIES, owed};
use crate::report::{self, Notice, Owner, ticked};
use crate::settings::{Patterns, Settings};
use crate::store::{KeyStatus, glob};
use crate::text::short;
use crate::timing;

/// Ends the freezes of the selected keys, and returns the highest exit code. Tries all keys even if some fail.
pub(crate) fn unfreeze(settings: &Settings, patterns: &Patterns) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let patterns = &patterns.respelled(|key| settings.store.url.canonical(key));
    let (known, damage) = search(&mut client, patterns, KeySearch::known)?;
    let mut thaw = Thaw { client, settings, metadata: Owner::this_process(None).to_members(), worst: ExitKind::Ok };

    for pattern in patterns.given().iter().map(|pattern| Some(pattern.as_str())) {
        let mut matches = known.iter().filter(|(key, _)| glob::selects(pattern, key.as_str())).peekable();
        if matches.peek().is_none() && !damage.has_match(pattern) {
            thaw.client.note_default_store();
            thaw.warn(&format!(
                "nothing to unfreeze: {}",
                jobs::none_found(&thaw.client.store.name(), &pattern.into())
            ));
            thaw.worst = ExitKind::No;
        } else if !matches.any(|(_, status)| status.has_freeze()) {
            thaw.tell(&format!("{} is not frozen", ticked(pattern.unwrap_or_default())));
        }
    }

    let mut revoked = Vec::new();
    for (key, status) in known.iter().filter(|(_, status)| status.has_freeze()) {
        let ended = thaw.end(key, status);
        revoked.extend(thaw.checked(key, ended)?.flatten().map(|held| (key, held)));
    }
    if !revoked.is_empty() {
        let time = short(timing::FREEZE_STEP_TTL);
        thaw.tell(&format!(
            "commands have run under the freeze elsewhere; waiting {time}, in which any that still runs is stopped"
        ));
        thaw.client.sleep(timing::FREEZE_STEP_TTL)?;
    }
    for (key, held) in revoked {
        let released = thaw.release(key, held, &Op::Release { id: held.id, ttl_ms: 0 });
        thaw.checked(key, released)?;
    }
    Ok(damage.report(&thaw.client.logger, thaw.worst.exit()))
}

fn is_freeze(claim: &Entry) -> bool {
    metadata::is_freeze(&claim.metadata)
}

/// An `unfreeze` in progress.
struct Thaw<'a> {
    client: RetryingClient<'a>,
    settings: &'a Settings,
    /// The description of this process for the log.
    metadata: String,
    worst: ExitKind,
}

impl Thaw<'_> {
    /// Ends the freezes that hold `key` or wait for it. Returns the holder if it could only be revoked.
    fn end<'k>(&mut self, key: &Key, status: &'k KeyStatus) -> anyhow::Result<Option<&'k Entry>> {
        for &Entry { id, ttl_ms, .. } in status.queue.iter().filter(|waiter| is_freeze(waiter)) {
            self.client.apply(key, &Op::Release { id, ttl_ms })?;
            self.tell(&format!("{}: cancelled a freeze that was still waiting for the key", ticked(key.as_str())));
        }
        let Some(held) = status.holders.iter().find(|held| is_freeze(held)) else { return Ok(None) };
        let id = held.id;
        let Some(file) = ClaimFile::exists(id).then(|| ClaimFile::find(id)).flatten() else {
            // A revocation releases the claim unless a run has adopted it.
            let is_released = self.release(key, held, &Op::Revoke { id, ttl_ms: 0 })?;
            return Ok((!is_released).then_some(held));
        };
        self.await_adopters(key, held, &file)?;
        file.begin_closing().map_err(|error| {
            ExitKind::Os.error(format!("cannot close the claim's file in /dev/shm or /tmp: {error}"))
        })?;
        self.release(key, held, &Op::Release { id, ttl_ms: 0 })?;
        file.finish_closing();
        Ok(None)
    }

    /// Locks the claim's `file`, once no run has adopted the claim. Fails with 64 inside such a run.
    fn await_adopters(&self, key: &Key, held: &Entry, file: &ClaimFile) -> anyhow::Result<()> {
        let key = ticked(key.as_str());
        let mut notice_at = Some(BootInstant::now() + Duration::from_secs(1));
        while !ClaimFile::lock_all(&[file]) {
            if notice_at.take_if(|at| at.left().is_zero()).is_some() {
                let mut runs = inherited::enclosing_runs().into_iter().chain(mark::enclosing_holds());
                if runs.any(|run| ClaimFile::is_used_by(held.id, run)) {
                    let why = "this command runs under its freeze; unfreeze it after that run has ended";
                    return Err(ExitKind::Usage.error(format!("{key} is still frozen: {why}")).into());
                }
                self.tell(&format!("{key}: waiting for a command that runs under the freeze"));
            }
            self.client.sleep(timing::LINGER)?;
        }
        Ok(())
    }

    /// Ends the claim `held` with `op`, and prints what the key's jobs still owe. Returns false if it is only revoked.
    fn release(&mut self, key: &Key, held: &Entry, op: &Op) -> anyhow::Result<bool> {
        let result = notes::end_claim(&mut self.client, key, held, op, Some(&self.metadata))?;
        if matches!(result, OpResult::Revoke(RevokeResult::Revoked { .. })) {
            return Ok(false);
        }
        notes::postpone_alarms(&mut self.client, key, held.id, &self.metadata, Duration::ZERO)?;
        let mut lines = Vec::new();
        if self.client.logger.output().quiet == 0 {
            lines.push(format!("{} is no longer frozen", ticked(key.as_str())));
        }
        match self.client.history(key, RECENT_ENTRIES) {
            Ok(log) => lines.extend(owed(key.as_str(), &log, &self.settings.audit.configured(key))),
            Err(error) => {
                self.warn(&format!("{}: cannot tell which runs were missed: {error:#}", ticked(key.as_str())));
            }
        }
        self.client.flush();
        report::print(&lines.into_iter().map(|line| line + "\n").collect::<Vec<_>>().concat())?;
        Ok(true)
    }

    /// Reports an error that concerns only `key`, and passes on any other.
    fn checked<T>(&mut self, key: &Key, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        result.map(Some).or_else(|error| {
            let code = self.client.failed("unfreeze", key, error)?;
            self.worst = std::cmp::max_by_key(self.worst, code, |code| code.number());
            Ok(None)
        })
    }

    fn warn(&self, text: &str) {
        self.client.logger.log(&Notice::Warning(text));
    }

    /// Prints `text` unless `-q` is given.
    fn tell(&self, text: &str) {
        if self.client.logger.output().quiet == 0 {
            self.warn(text);
        }
    }
}
