//! `rlock release`: releases claims that `acquire` printed, once no run has them adopted.
//!
//! If a run has adopted the claim, only the acquiring host can know that the run is over: the same user by the claim
//! file, or anybody after a reboot. Elsewhere the release exits 75.
//!
//! A late release exits 79 if the claim expired or was revoked and a conflicting claim then got the key, even if that
//! claim has left again. A repeated release exits 0. The evidence is the key's log, the present holders, and the token
//! in the claim file, which reveals every later exclusive grant.
//!
//! Without the claim file, a store that does not know the claim looks like the wrong store. If the key is free there,
//! the release prints a notice and exits 0. It prints nothing if the log is full, since the claim's entries may have
//! been trimmed. Without a log either, it exits 79 on etcd and Consul whenever the key is held.

mod expiry;
mod followed;

use std::cell::LazyCell;
use std::time::Duration;

pub(super) use self::expiry::is_released;
use self::expiry::{Expiry, expiry_of, has_later_grant};
use super::acquired::Acquired;
use super::claim_result::ClaimResult;
use super::client::RetryingClient;
use super::freeze::{by_claim, ending};
use super::locking_processes::locking_processes;
use super::read_ahead::ReadAhead;
use crate::child::mark;
use crate::ci;
use crate::claim::{AcquireRequest, AcquireResult, Entry, Limit, Op, OpResult, Owner, RevokeResult};
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::job::{History, LogEntry, LogEvent, MOST_ENTRIES, RunResult};
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ClaimFileListing};
use crate::lock::inherited::{self, ClaimList};
use crate::lock::traced;
use crate::lock::{boot, running_step};
use crate::report::{ClaimNotice, Notice};
use crate::settings::Settings;
use crate::store::StoreErrorKind::{Cancelled, Indeterminate, NotReplicated};
use crate::store::{ClaimOutcome, Intent, KeyStatus, OpRequest, Outcome, PastClaim, StoreError, bulk};
use crate::timing;

/// Releases `claims` in reverse order, and returns the highest exit code: 79 if a claim expired and another got its
/// key. Exits 75 and releases nothing if a run that has adopted a claim is still going after `wait`.
pub(crate) fn release(settings: &Settings, claims: &ClaimList, wait: Option<Duration>) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let (mut acquired, mut worst) = Acquired::select(claims, "release", &mut client)?;
    acquired.reverse();
    for claim in acquired.extract_if(.., |claim| ci::is_kept_for_own_step(claim.id)) {
        let result = ClaimResult::released_despite(&client, claim.key, ClaimNotice::InsideStoppedStep);
        worst = worst.max(result.finish(&client, claim.key, claim.id));
    }

    let mut runs = inherited::enclosing_runs();
    runs.extend(mark::enclosing_holds());
    if let Some(claim) = acquired.iter().find(|claim| runs.iter().any(|run| ClaimFile::is_used_by(claim.id, *run))) {
        let result = claim.report(&client, ClaimNotice::InsideAdopter, ExitKind::Usage);
        return Ok(Exit::Code(result.finish(&client, claim.key, claim.id)));
    }

    let is_vacant = wait_for_adopters(&client, &acquired, wait)?;
    if !is_vacant {
        for claim in &acquired {
            let by = claim.file.as_ref().and_then(|file| file.descriptors().find_map(locking_processes));
            let result = claim.report(&client, ClaimNotice::InUse { by: by.as_deref() }, ExitKind::Busy);
            worst = worst.max(result.finish(&client, claim.key, claim.id));
        }
        return Ok(Exit::Code(worst));
    }

    worst = worst.max(end_freezes(&mut client, &mut acquired)?);
    let mut released = Vec::new();
    let files = LazyCell::new(ClaimFileListing::take);
    let mut statuses = ReadAhead::new(acquired.iter().map(|claim| claim.key));
    let at_once = if client.store.batches().is_some() { bulk::MOST_KEYS } else { 1 };
    for claims in acquired.chunks(at_once) {
        let mut closed = Vec::new();
        for claim in claims {
            match claim.close(&mut client, &mut statuses, &files) {
                Ok(closing) => closed.push((claim, Ok(closing))),
                Err(error) => closed.push((claim, Err(client.go_on_after(error)?))),
            }
        }

        let requests = closed.iter().filter_map(|(claim, closing)| closing.as_ref().ok()?.request(claim.key));
        let mut outcomes = client.apply_together(&requests.collect::<Vec<_>>()).into_iter();
        for (claim, closing) in closed {
            let result = closing.and_then(|closing| {
                let outcome = closing.request(claim.key).and_then(|_| outcomes.next()?);
                claim.release(&mut client, &closing, outcome)
            });
            let result = result.or_else(|error| ClaimResult::failed(&mut client, "release", claim.key, error))?;
            released.extend(result.is_released().then_some(claim));
            worst = worst.max(result.finish(&client, claim.key, claim.id));
        }
    }
    followed::name_separate_locks(&client, &released);
    Ok(Exit::Code(worst))
}

/// Ends the freezes among `claims`, and takes out the claims that other freezes still need. Returns their highest exit
/// code.
fn end_freezes(client: &mut RetryingClient<'_>, claims: &mut Vec<Acquired<'_>>) -> anyhow::Result<u8> {
    let mut worst = 0;
    for claim in std::mem::take(claims) {
        let result = if claim.is_freeze() { by_claim::release(client, &claim) } else { Ok(None) };
        match result.or_else(|error| ClaimResult::failed(client, "release", claim.key, error).map(Some))? {
            Some(result) => worst = worst.max(result.finish(client, claim.key, claim.id)),
            None => claims.push(claim),
        }
    }
    Ok(worst)
}

/// Waits for the runs that have adopted `claims`, by locking the claim files. Returns false on timeout. The runs renew
/// the claims meanwhile.
fn wait_for_adopters(
    client: &RetryingClient<'_>,
    claims: &[Acquired<'_>],
    wait: Option<Duration>,
) -> anyhow::Result<bool> {
    let files: Vec<&ClaimFile> = claims.iter().filter_map(|claim| claim.file.as_ref()).collect();
    let end = wait.map(|wait| BootInstant::now() + wait);
    let mut notice_at = Some(BootInstant::now() + Duration::from_secs(1));
    while !ClaimFile::lock_all(&files) {
        let now = BootInstant::now();
        if end.is_some_and(|end| now >= end) {
            return Ok(false);
        }
        if notice_at.is_some_and(|at| now >= at) {
            notice_at = None;
            client.logger.log(&Notice::Claim(claims[0].key.as_str(), ClaimNotice::Waiting));
        }
        client.sleep(timing::LINGER)?;
    }
    Ok(true)
}

/// Whether a request that failed with `error` may yet take effect.
fn may_arrive(error: &StoreError) -> bool {
    matches!(error.kind, Indeterminate | NotReplicated | Cancelled)
}

/// Whether a claim with `limit` could hold beside the present holders.
fn has_room(status: &KeyStatus, limit: Limit) -> bool {
    let strictest = status.holders.iter().map(|holder| holder.limit).fold(limit, Limit::stricter);
    status.foreign.is_none() && strictest.allows(status.holders.len() + 1)
}

/// A claim that runs on this host can no longer adopt.
struct Closing {
    status: KeyStatus,
    /// Whether the claim's local file still let runs adopt it. If not, an earlier release has sent its request, which
    /// may still take effect.
    was_open: bool,
    /// The operation that ends the claim, and its log entry. `None` if it does not hold, or is in use elsewhere.
    end: Option<(Op, LogEntry)>,
}

impl Closing {
    fn request<'a>(&'a self, key: &'a Key) -> Option<OpRequest<'a>> {
        let (op, note) = self.end.as_ref()?;
        Some(OpRequest { note: Some(note), intent: Intent::Release, ..OpRequest::new(key, op) })
    }
}

impl Acquired<'_> {
    fn close(
        &self,
        client: &mut RetryingClient<'_>,
        statuses: &mut ReadAhead<KeyStatus>,
        files: &ClaimFileListing,
    ) -> anyhow::Result<Closing> {
        let mut status = statuses.inspect(client, self.key)?;
        status.take_recovery();
        running_step::log_killed(client.store.as_mut(), self.key, self.id, files);
        let was_open = self.file.as_ref().and_then(ClaimFile::info).is_some();
        self.file.as_ref().map_or(Ok(()), ending::close_file)?;
        let end = self.entry(&status).and_then(|held| self.end_of(held, status.now_ms));
        Ok(Closing { status, was_open, end })
    }

    /// Releases a closed claim, unless a batch has brought an `outcome` with the store's answer.
    fn release(
        &self,
        client: &mut RetryingClient<'_>,
        closing: &Closing,
        outcome: Option<Outcome>,
    ) -> anyhow::Result<ClaimResult> {
        let result = if let Some(held) = self.entry(&closing.status) {
            self.release_held(client, closing, held, outcome)?
        } else {
            let result = self.explain_not_held(client, &closing.status, closing.was_open)?;
            client.end_if_lost(self.key, self.id, self.file.is_some())?;
            result
        };
        self.file.iter().for_each(ClaimFile::finish_closing);
        Ok(result)
    }

    /// Returns the operation that ends the claim `held`, and its log entry. `None` if a run elsewhere has adopted it.
    fn end_of(&self, held: &Entry, now_ms: u64) -> Option<(Op, LogEntry)> {
        let id = self.id;
        let owner = held.owner();
        // Release outright if no run can be using the claim: we have locked the local file that such a run would lock,
        // or the host of the `acquire` has rebooted. Only a run in the same boot can adopt the claim.
        let op = if self.file.is_some() || owner.machine.zip(owner.boot).is_some_and(boot::is_over) {
            Some(Op::Release { id, ttl_ms: 0 })
        } else {
            // Without a lock on the claim's local file, a run could adopt the claim at any moment. So revoke the claim,
            // which releases it only if no run has adopted it.
            (!held.process).then_some(Op::Revoke { id, ttl_ms: 0 })
        };
        let result = Some(RunResult::Released);
        let held_ms = Some(now_ms.saturating_sub(held.since_ms));
        let here = Owner::this_process(None);
        let is_outside_job = followed::is_outside_job(self, &owner);
        let is_other = (&here.host, &here.user) != (&owner.host, &owner.user) || self.file.is_none() || is_outside_job;
        let log_entry =
            LogEntry { result, held_ms, outcome: Some("released".into()), ..LogEntry::about(LogEvent::Finished, held) }
                .with_released_by(is_other.then(|| here.to_members()));
        Some((op?, log_entry))
    }

    /// Releases a claim that still holds. If the request definitely failed, lets runs adopt the claim again.
    fn release_held(
        &self,
        client: &mut RetryingClient<'_>,
        closing: &Closing,
        held: &Entry,
        mut outcome: Option<Outcome>,
    ) -> anyhow::Result<ClaimResult> {
        let Closing { status, was_open, .. } = closing;
        // On a quorum, never let runs adopt the claim again after a failed release: even if a majority refuses, a
        // silent server may apply the release.
        let mut can_reopen = *was_open && status.servers.is_empty();
        let failed = outcome.take_if(|outcome| outcome.result.is_err());
        can_reopen &= !failed.is_some_and(|outcome| outcome.result.as_ref().is_err_and(may_arrive));
        let mut warning = None;
        let response = closing.request(self.key).map(|request| {
            client.request(|store, deadline| {
                let outcome = outcome.take().unwrap_or_else(|| traced::apply(store, request, deadline));
                warning = outcome.warning;
                let reply = outcome.result;
                can_reopen &= !reply.as_ref().is_err_and(may_arrive);
                reply
            })
        });
        warning.inspect(|warning| client.logger.log(&Notice::Warning(warning)));
        if can_reopen && matches!(response, Some(Err(_))) {
            self.file.iter().for_each(ClaimFile::reopen);
        }
        let owner = held.owner();
        Ok(match response.transpose()? {
            None | Some(OpResult::Revoke(RevokeResult::Revoked { .. })) => {
                let left_ms = held.until_ms.saturating_sub(status.now_ms);
                self.report(client, ClaimNotice::AdoptedElsewhere { who: &owner, left_ms }, ExitKind::Busy)
            }
            Some(_) if followed::is_outside_job(self, &owner) => {
                ClaimResult::released_despite(client, self.key, ClaimNotice::OutsideJob(&owner))
            }
            Some(_) => ClaimResult::RELEASED,
        })
    }

    /// Finds out whether a claim that no longer holds was released or expired, and whether anyone has had the key
    /// since.
    fn explain_not_held(
        &self,
        client: &mut RetryingClient<'_>,
        status: &KeyStatus,
        was_open: bool,
    ) -> anyhow::Result<ClaimResult> {
        let info = self.info();
        let log = match client.history(self.key, MOST_ENTRIES) {
            Err(error) if matches!(ExitKind::of(&error), ExitKind::Refused | ExitKind::Config) => History::default(),
            log => log?,
        };
        // Take the claim as released if its local file is empty, unless the log shows that it was lost: version 0.1
        // emptied the file even if the release failed.
        if self.file.is_some() && info.is_none() && !log.totals.has_lost(self.id) {
            return Ok(ClaimResult::RELEASED_BEFORE);
        }
        if is_released(&log, self.id) {
            return Ok(ClaimResult::RELEASED_BEFORE);
        }
        let has_newer_token = info.as_ref().is_some_and(|info| status.last_token > info.token);
        let grant = info.as_ref().map(|info| (info.limit, info.token));
        let retraced =
            client.request(|store, deadline| store.trace(PastClaim { key: self.key, id: self.id, grant }, deadline))?;
        // After an unanswered release, only the store knows whether it took effect. If the store has looked and cannot
        // tell, assume that it did not.
        let unreleased = if was_open || retraced.is_some() { grant.map(|(limit, _)| limit) } else { None };
        let was_overtaken = match (retraced, expiry_of(&log, self.id, unreleased)) {
            (Some(ClaimOutcome::Released), _) => return Ok(ClaimResult::RELEASED_BEFORE),
            (Some(ClaimOutcome::Expired { was_overtaken }), _) => was_overtaken,
            (_, Expiry::Expired { limit, was_overtaken }) => {
                was_overtaken || has_newer_token || !has_room(status, limit)
            }
            (Some(ClaimOutcome::Untraced), Expiry::Unknown) if !status.is_free() => false,
            (_, Expiry::Unknown) if has_newer_token || !status.is_free() => {
                if self.has_tombstone(client)? {
                    return Ok(ClaimResult::RELEASED_BEFORE);
                }
                true
            }
            (_, Expiry::Unknown) if self.file.is_none() => {
                return Ok(self.report(client, ClaimNotice::NoRecord { store: &client.store.name() }, ExitKind::Ok));
            }
            (_, Expiry::Unknown | Expiry::Released) => return Ok(ClaimResult::RELEASED_BEFORE),
        };
        let revocation = log.revocation(self.id);
        let (what, code) = if was_overtaken {
            (ClaimNotice::Overtaken(status, revocation), ExitKind::Lost)
        } else if retraced == Some(ClaimOutcome::Untraced) && revocation.is_none() && !has_later_grant(&log, self.id) {
            // Report the lease as lost if neither the store nor the log shows how the claim ended. Another program may
            // have had the key, and its grants are not logged.
            (ClaimNotice::Untraced, ExitKind::Lost)
        } else {
            (ClaimNotice::Expired(revocation), ExitKind::Ok)
        };
        self.log_late_release(client, &log, code);
        Ok(self.report(client, what, code))
    }

    /// Logs the release of an expired claim, so that a repeated release on any host exits 0. Best effort.
    ///
    /// It is a real release, since its tombstone tells the same where the log does not.
    fn log_late_release(&self, client: &mut RetryingClient<'_>, log: &History, code: ExitKind) {
        let last = log.entries.iter().rfind(|entry| entry.id == Some(self.id) && !entry.is_step());
        let LogEntry { limit, token, held_ms, metadata, .. } = last.cloned().unwrap_or_default();
        let id = Some(self.id);
        let held_ms = held_ms.or(Some(0));
        let log_entry =
            LogEntry { id, limit, token, held_ms, metadata, ..LogEntry::finished(ExitKind::Lost, code.number()) };
        let op = Op::Release { id: self.id, ttl_ms: ms(timing::LEAST_TTL) };
        client
            .store
            .apply(OpRequest::of_owner(self.key, &op, Some(&log_entry)), BootInstant::now() + timing::LONGEST_TRY);
    }

    /// Whether the store still remembers that the claim has ended (a tombstone). Only an acquire request reveals that,
    /// so this sends a non-waiting acquire and then a release, which leaves a new tombstone.
    fn has_tombstone(&self, client: &mut RetryingClient<'_>) -> anyhow::Result<bool> {
        let id = self.id;
        let ttl_ms = ms(timing::LEAST_TTL);
        let acquire = AcquireRequest {
            id,
            limit: Limit::EXCLUSIVE,
            ttl_ms,
            process: false,
            wait: false,
            metadata: String::new(),
        };
        let response = client.apply(self.key, &Op::Acquire(acquire))?;
        client.apply(self.key, &Op::Release { id, ttl_ms })?;
        Ok(response == OpResult::Acquire(AcquireResult::Gone))
    }
}
