//! `rlock release`: drops claims that `acquire` printed, once no run has them adopted.

mod expiry;

use std::os::fd::AsRawFd as _;
use std::time::Duration;

use self::expiry::{Expiry, lapse};
use super::acquired::Acquired;
use super::client::Client;
use super::lockers::lockers;
use crate::claim::{AcquireRequest, AcquireResult, Entry, Limit, Op, OpResult, RevokeResult};
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::history::{History, LogEntry, LogEvent, MOST_ENTRIES, RunResult};
use crate::lock::claim_file::ClaimFile;
use crate::lock::inherited::{self, ClaimList};
use crate::report::{ClaimNotice, Owner};
use crate::settings::Settings;
use crate::store::{ClaimOutcome, KeyStatus, StoreError};
use crate::timing;

/// Releases in reverse order. Exits with the highest code of any claim: 79 if another got the key after it expired.
pub fn release(settings: &Settings, claims: &ClaimList) -> anyhow::Result<Exit> {
    release_within(settings, claims, None)
}

/// Like [`release`], but exits 75 and releases nothing if an adopter is still running after `wait`.
pub(crate) fn release_within(settings: &Settings, claims: &ClaimList, wait: Option<Duration>) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let (mut acquired, mut worst) = Acquired::among(claims, "release", &mut client)?;
    acquired.reverse();
    let runs = inherited::enclosing_runs();
    if let Some(claim) = acquired.iter().find(|claim| runs.iter().any(|run| ClaimFile::is_used_by(claim.id, *run))) {
        return Ok(claim.say(&client, ClaimNotice::InsideAdopter, ExitKind::Usage).exit());
    }
    let is_vacant = outwait_adopters(&client, &acquired, wait)?;
    for claim in &acquired {
        let code = if is_vacant {
            claim.release(&mut client).or_else(|error| client.failed("release", claim.key, error))?
        } else {
            let by = claim.gate.as_ref().and_then(|gate| lockers(gate.as_raw_fd()));
            claim.say(&client, ClaimNotice::InUse { by: by.as_deref() }, ExitKind::Busy)
        };
        worst = worst.max(code.number());
    }
    Ok(Exit::Code(worst))
}

/// Locks the gates; false if `wait` ends first. Until then the adopters renew their claims themselves.
fn outwait_adopters(client: &Client<'_>, claims: &[Acquired<'_>], wait: Option<Duration>) -> anyhow::Result<bool> {
    let gates: Vec<&ClaimFile> = claims.iter().filter_map(|claim| claim.gate.as_ref()).collect();
    let end = wait.map(|wait| BootInstant::now() + wait);
    let mut say_at = Some(BootInstant::now() + Duration::from_secs(1));
    while !ClaimFile::lock_all(&gates) {
        let now = BootInstant::now();
        if end.is_some_and(|end| now >= end) {
            return Ok(false);
        }
        if say_at.take_if(|at| now >= *at).is_some() {
            claims[0].say(client, ClaimNotice::Waiting, ExitKind::Ok);
        }
        client.sleep(timing::LINGER)?;
    }
    Ok(true)
}

/// Whether a request that failed with `error` may yet take effect.
fn may_arrive(error: &StoreError) -> bool {
    matches!(error, StoreError::Indeterminate(_) | StoreError::NotReplicated(_) | StoreError::Cancelled)
}

/// Whether a claim with `limit` could hold beside the present holders.
fn has_room(look: &KeyStatus, limit: Limit) -> bool {
    let strictest = look.holders.iter().map(|holder| holder.limit).fold(limit, Limit::stricter);
    look.foreign.is_none() && strictest.allows(look.holders.len() + 1)
}

impl Acquired<'_> {
    fn release(&self, client: &mut Client<'_>) -> anyhow::Result<ExitKind> {
        let look = client.look(self.key)?;
        // Otherwise an earlier release has sent a drop, which may have arrived or may yet arrive.
        let was_open = self.gate.as_ref().and_then(ClaimFile::charter).is_some();
        if let Some(Err(error)) = self.gate.as_ref().map(ClaimFile::begin_closing) {
            return Err(ExitKind::Os
                .error(format!("cannot close the claim's file in /dev/shm or /tmp: {error}"))
                .into());
        }
        let code = match self.entry(&look) {
            Some(held) => self.held(client, &look, held, was_open)?,
            None => self.not_held(client, &look, was_open)?,
        };
        self.gate.iter().for_each(ClaimFile::finish_closing);
        Ok(code)
    }

    /// Drops the claim. If the store refuses for certain, adopters may enter again.
    fn held(
        &self,
        client: &mut Client<'_>,
        look: &KeyStatus,
        held: &Entry,
        was_open: bool,
    ) -> anyhow::Result<ExitKind> {
        let id = self.id;
        let op = match &self.gate {
            Some(_) => Some(Op::Drop { id, ttl_ms: 0 }),
            // Without the gate an adopter could start at any moment. A condemnation drops the claim only if none has.
            None => (!held.process).then_some(Op::Condemn { id, ttl_ms: 0 }),
        };
        let result = Some(RunResult::Released);
        let held_ms = Some(look.now_ms.saturating_sub(held.since_ms));
        let note =
            LogEntry { result, held_ms, outcome: Some("released".into()), ..LogEntry::about(LogEvent::Finished, held) };
        // A quorum's refusal is that of a majority; another of its servers may not have answered.
        let mut can_reopen = was_open && look.servers.is_empty();
        let said = op.map(|op| {
            client.request(|store, by| {
                let reply = store.obey_noted(self.key, &op, Some(&note), by);
                can_reopen &= !reply.as_ref().is_err_and(may_arrive);
                reply
            })
        });
        if can_reopen && matches!(said, Some(Err(_))) {
            self.gate.iter().for_each(ClaimFile::reopen);
        }
        Ok(match said.transpose()? {
            None | Some(OpResult::Condemn(RevokeResult::Marked { .. })) => {
                let who = &Owner::from_members(&held.record);
                let left_ms = held.until_ms.saturating_sub(look.now_ms);
                self.say(client, ClaimNotice::AdoptedElsewhere { who, left_ms }, ExitKind::Busy)
            }
            Some(_) => ExitKind::Ok,
        })
    }

    /// Tells a claim that was released before from one that expired, and finds out whether anyone got the key since.
    fn not_held(&self, client: &mut Client<'_>, look: &KeyStatus, was_open: bool) -> anyhow::Result<ExitKind> {
        let charter = self.charter();
        let log = match client.history(self.key, MOST_ENTRIES) {
            Err(error) if matches!(ExitKind::of(&error), ExitKind::Refused | ExitKind::Config) => History::default(),
            log => log?,
        };
        // An empty gate means released, unless the log knows better: version 0.1 emptied it even if its release failed.
        if self.gate.is_some() && charter.is_none() && !log.totals.has_lost(self.id) {
            return Ok(ExitKind::Ok);
        }
        let has_newer_token = charter.as_ref().is_some_and(|charter| look.number > charter.number);
        let grant = charter.as_ref().map(|charter| (charter.limit, charter.number));
        let retraced = client.request(|store, by| store.retrace(self.key, self.id, grant, by))?;
        // After an unanswered drop only the store knows whether that released the claim. If it says it cannot tell, warn.
        let unreleased = grant.filter(|_| was_open || retraced.is_some()).map(|(limit, _)| limit);
        let was_overtaken = match (retraced, lapse(&log, self.id, unreleased)) {
            (Some(ClaimOutcome::Released), _) => return Ok(ExitKind::Ok),
            (Some(ClaimOutcome::Expired { was_overtaken }), _) => was_overtaken,
            (_, Expiry::Expired { limit, was_overtaken }) => was_overtaken || has_newer_token || !has_room(look, limit),
            (Some(ClaimOutcome::Untraced), _) if !look.is_free() => false,
            (_, Expiry::Unknown) if has_newer_token || !look.is_free() => {
                if self.has_tombstone(client)? {
                    return Ok(ExitKind::Ok);
                }
                true
            }
            (_, Expiry::Unknown) if self.gate.is_none() => {
                return Ok(self.say(client, ClaimNotice::NoRecord { store: &client.store.name() }, ExitKind::Ok));
            }
            (_, Expiry::Unknown | Expiry::Released) => return Ok(ExitKind::Ok),
        };
        let revocation = log.revocation(self.id);
        let (what, code) = if was_overtaken {
            (ClaimNotice::Overtaken(look, revocation), ExitKind::Lost)
        } else if retraced == Some(ClaimOutcome::Untraced) {
            (ClaimNotice::Untraced, ExitKind::Lost)
        } else {
            (ClaimNotice::Expired(revocation), ExitKind::Ok)
        };
        self.log_late_release(client, &log, code);
        Ok(self.say(client, what, code))
    }

    /// Lets the next release know of this one, wherever it runs. Best effort.
    fn log_late_release(&self, client: &mut Client<'_>, log: &History, code: ExitKind) {
        let last = log.entries.iter().rfind(|entry| entry.id == Some(self.id));
        let LogEntry { limit, token, held_ms, record, .. } = last.cloned().unwrap_or_default();
        let id = Some(self.id);
        let held_ms = held_ms.or(Some(0));
        let note = LogEntry { id, limit, token, held_ms, record, ..LogEntry::finished(ExitKind::Lost, code.number()) };
        let op = Op::Drop { id: self.id, ttl_ms: ms(timing::LEAST_TTL) };
        let _ = client.store.obey_noted(self.key, &op, Some(&note), BootInstant::now() + timing::LONGEST_TRY);
    }

    /// Only an ask reveals a tombstone. This one does not queue, and leaves a tombstone of its own.
    fn has_tombstone(&self, client: &mut Client<'_>) -> anyhow::Result<bool> {
        let id = self.id;
        let ttl_ms = ms(timing::LEAST_TTL);
        let ask =
            AcquireRequest { id, limit: Limit::EXCLUSIVE, ttl_ms, process: false, wait: false, record: String::new() };
        let said = client.obey(self.key, &Op::Ask(ask))?;
        client.obey(self.key, &Op::Drop { id, ttl_ms })?;
        Ok(said == OpResult::Ask(AcquireResult::Gone))
    }
}
