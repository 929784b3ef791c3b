//! `rlock unfreeze`: ends freezes, and no other claim. The end of a key's last freeze releases their shared claim.
//!
//! No job may start beside a run that has adopted that claim. On the host that has the claim's file, `unfreeze` waits
//! for such runs. Elsewhere it cannot tell whether they have ended, so it revokes the claim, and releases it once their
//! leases are over.

mod choice;

use std::time::Duration;

use self::choice::{KeyChoice, frozen_holder};
use super::client::RetryingClient;
use super::freeze::amend::Amended;
use super::freeze::{ending, notes};
use super::jobs;
use super::search::{KeySearch, search};
use crate::child::mark;
use crate::claim::freeze::{Freeze, FreezeList};
use crate::claim::{Entry, Op, OpResult, Owner, RevokeResult};
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::lock::inherited;
use crate::report::job::{RECENT_ENTRIES, owed};
use crate::report::{self, Notice, freezes, ticked};
use crate::settings::{Patterns, Settings};
use crate::store::KeyStatus;
use crate::text::short;
use crate::timing;

/// Ends a freeze of each selected key, or `all` of them. Tries all keys even if some fail, and returns the highest exit
/// code.
pub(crate) fn unfreeze(settings: &Settings, patterns: &Patterns, all: bool) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let patterns = &patterns.respelled(|key| settings.store.url.canonical(key));
    let (known, damage) = search(&mut client, patterns, KeySearch::known)?;
    let mut thaw = Thaw { client, settings, owner: Owner::this_process(None), worst: ExitKind::Ok };

    // Choose before anything ends: a cancelled freeze undoes itself, which would leave another as a key's only one.
    let frozen = known.iter().filter(|(_, status)| status.has_freeze());
    let mut choices: Vec<_> = frozen.map(|(key, status)| KeyChoice::new(key, status, patterns, all)).collect();
    let unknown = patterns.unmatched(known.keys().map(Key::as_str));
    let unfrozen = patterns.unmatched(choices.iter().map(|choice| choice.key.as_str()));
    let ambiguous = patterns.unmatched(choices.iter().filter(|it| it.has_work()).map(|choice| choice.key.as_str()));
    for pattern in ambiguous.into_iter().filter(|pattern| !damage.has_match(Some(pattern))) {
        thaw.refuse(pattern, unknown.contains(&pattern), unfrozen.contains(&pattern));
    }

    let mut revoked = Vec::new();
    for choice in &mut choices {
        let ended = thaw.end(choice);
        revoked.extend(thaw.checked(choice.key, ended)?.flatten().map(|held| (&*choice, held)));
    }
    if !revoked.is_empty() {
        let time = short(timing::FREEZE_STEP_TTL);
        thaw.tell(&format!(
            "commands have run under the freeze elsewhere; waiting {time}, in which any that still runs is stopped"
        ));
        thaw.client.sleep(timing::FREEZE_STEP_TTL)?;
    }
    for (choice, held) in revoked {
        let released = thaw.release(choice.key, &held, &Op::Release { id: held.id, ttl_ms: 0 });
        let told = released.and_then(|_| thaw.report(choice, &[]));
        thaw.checked(choice.key, told)?;
    }
    Ok(damage.report(&thaw.client.logger, thaw.worst.exit()))
}

/// What has become of the claim that holds a key.
enum HolderAfter {
    /// It has these freezes left, or has ended if there are none.
    Lists(Vec<Freeze>),
    /// It has none left, but a run elsewhere has adopted it.
    Revoked,
    /// Another call has ended the chosen freeze, so the next one was chosen.
    Overtaken,
}

/// An `unfreeze` in progress.
struct Thaw<'a> {
    client: RetryingClient<'a>,
    settings: &'a Settings,
    owner: Owner,
    worst: ExitKind,
}

impl Thaw<'_> {
    /// Says why `pattern` ends nothing.
    fn refuse(&mut self, pattern: &str, is_unknown: bool, is_unfrozen: bool) {
        let shown = ticked(pattern);
        let why = if is_unknown {
            self.client.note_default_store();
            jobs::none_found(&self.client.store.name(), &Some(pattern).into(), &[])
        } else if is_unfrozen {
            format!("{shown} is not frozen; if a freeze has expired or was lost, jobs may have run since")
        } else {
            format!("none of several freezes was made with {shown}; pass the argument of one of them, or --all")
        };
        self.warn(&format!("nothing to unfreeze: {why}"));
        self.worst = ExitKind::No;
    }

    /// Ends the chosen freezes of a key, and says so. Returns their claim instead if it could only be revoked.
    fn end(&mut self, choice: &mut KeyChoice<'_>) -> anyhow::Result<Option<Entry>> {
        let key = choice.key;
        let status = self.client.inspect(key)?;
        let mut remaining = Vec::new();
        for waiter in &status.queue {
            let freezes = FreezeList::of(waiter, status.now_ms).all;
            if freezes.iter().any(|freeze| choice.ends(freeze)) {
                self.client.apply(key, &Op::Release { id: waiter.id, ttl_ms: waiter.ttl_ms })?;
            } else {
                remaining.extend(freezes);
            }
        }

        if let Some(held) = frozen_holder(&status) {
            match self.end_in_holder(choice, &status, held)? {
                HolderAfter::Lists(others) => drop(remaining.splice(..0, others)),
                HolderAfter::Revoked => return Ok(Some(held.clone())),
                HolderAfter::Overtaken => return self.end(choice),
            }
        }
        self.report(choice, &remaining)?;
        Ok(None)
    }

    /// Ends the chosen freezes that the claim `held` lists, and releases it if no other remains.
    fn end_in_holder(
        &mut self,
        choice: &mut KeyChoice<'_>,
        status: &KeyStatus,
        held: &Entry,
    ) -> anyhow::Result<HolderAfter> {
        if choice.choose_again(held, status.now_ms) {
            return Ok(HolderAfter::Overtaken);
        }
        let listed = FreezeList::of(held, status.now_ms).all;
        let is_unfinished = choice.is_closing && listed.is_empty();
        let (ended, others): (Vec<_>, Vec<_>) = listed.into_iter().partition(|freeze| choice.ends(freeze));
        if ended.is_empty() && !is_unfinished {
            return Ok(HolderAfter::Lists(others));
        }

        let file = ClaimFile::exists(held.id).then(|| ClaimFile::find(held.id)).flatten();
        // The runs on this host may belong to another freeze that has printed the claim.
        let own_file = file.as_ref().filter(|_| !others.iter().any(|freeze| freeze.has_adopters(held)));
        let Some(amended) = self.remove(choice.key, status, held, &ended, own_file)? else {
            return Ok(HolderAfter::Lists(Vec::new()));
        };
        if amended.is_closed() {
            let is_released = self.release_closed(choice.key, &amended.held, file)?;
            Ok(if is_released { HolderAfter::Lists(Vec::new()) } else { HolderAfter::Revoked })
        } else if choice.choose_again(&amended.held, amended.now_ms) {
            Ok(HolderAfter::Overtaken)
        } else {
            Ok(HolderAfter::Lists(amended.freezes.all))
        }
    }

    /// Removes the freezes `ended` from the claim `held`, after the runs that have adopted it through `file`.
    fn remove(
        &mut self,
        key: &Key,
        status: &KeyStatus,
        held: &Entry,
        ended: &[Freeze],
        file: Option<&ClaimFile>,
    ) -> anyhow::Result<Option<Amended>> {
        let id = held.id;
        let mut status = status.clone();
        if let Some(file) = file {
            self.await_adopters(key, held, file)?;
            status = self.client.inspect(key)?;
        }
        // A waiting freeze would take the key again, unless it finds its tombstone.
        for freeze in ended.iter().filter(|freeze| freeze.is_waiting && freeze.id != id) {
            self.client.apply(key, &Op::Release { id: freeze.id, ttl_ms: ms(timing::PROVISIONAL_TTL) })?;
        }
        ending::remove(&mut self.client, key, id, status, ended, file)
    }

    /// Releases the closed claim `held`, whose `file` may be on this host. Returns false if it could only be revoked.
    fn release_closed(&mut self, key: &Key, held: &Entry, file: Option<ClaimFile>) -> anyhow::Result<bool> {
        let id = held.id;
        // A revocation releases the claim unless a run has adopted it.
        let Some(file) = file else { return self.release(key, held, &Op::Revoke { id, ttl_ms: 0 }) };
        self.await_adopters(key, held, &file)?;
        ending::close_file(&file)?;
        self.release(key, held, &Op::Release { id, ttl_ms: 0 })?;
        file.finish_closing();
        Ok(true)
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

    /// Ends the closed claim `held` with `op`. Returns false if it is only revoked.
    fn release(&mut self, key: &Key, held: &Entry, op: &Op) -> anyhow::Result<bool> {
        let result = notes::end_claim(&mut self.client, key, held, op, Some(&self.owner.to_members()))?;
        Ok(!matches!(result, OpResult::Revoke(RevokeResult::Revoked { .. })))
    }

    /// Prints whose freezes of a key have ended and which are `remaining`, or else what its jobs still owe. `-q` hides
    /// only the end of a freeze that this host and user have made with the same argument.
    fn report(&mut self, choice: &KeyChoice<'_>, remaining: &[Freeze]) -> anyhow::Result<()> {
        let key = choice.key;
        let is_quiet = self.client.logger.output().quiet > 0;
        let mut lines = Vec::new();
        for (at, freeze) in choice.ended.iter().enumerate() {
            let is_own = freeze.is_by(self.owner.host.as_deref(), self.owner.user.as_deref());
            if !(is_quiet && is_own && freeze.argument == choice.argument) {
                lines.push(freezes::ended(key.as_str(), freeze, remaining.is_empty() && at + 1 == choice.ended.len()));
            }
        }
        if choice.ended.is_empty() && remaining.is_empty() && !is_quiet {
            lines.push(format!("{} is no longer frozen", ticked(key.as_str())));
        }
        lines.extend(remaining.iter().map(|freeze| freezes::remaining(key.as_str(), freeze)));

        let has_thawed = choice.is_closing || choice.ended.iter().any(|freeze| !freeze.is_waiting);
        if has_thawed && remaining.iter().all(|freeze| freeze.is_waiting) {
            match self.client.history(key, RECENT_ENTRIES) {
                Ok(log) => lines.extend(owed(key.as_str(), &log, &self.settings.audit.configured(key))),
                Err(error) => {
                    self.warn(&format!("{}: cannot tell which runs were missed: {error:#}", ticked(key.as_str())));
                }
            }
        }
        self.client.flush();
        Ok(report::print(&lines.into_iter().map(|line| line + "\n").collect::<Vec<_>>().concat())?)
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
