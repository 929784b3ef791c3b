//! What the keeper does with the claims of a run whose rlock is killed or stopped. It works on its own copy of the
//! context, which is from before the first request.

use std::iter;
use std::time::Duration;

use super::context::RunContext;
use super::members::StoreLevel;
use crate::claim::{Op, Owner};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::job::LogEntry;
use crate::keeper::{ClaimLoss, GuardedClaims, StopReason};
use crate::lock::{running_step, worker};
use crate::net::cancel::Cancel;
use crate::report::FORCE_RELEASED;
use crate::store::OpRequest;
use crate::timing;

/// Saves the log entry to write if this run is a step of an `acquire` and gets killed. Call it before the command
/// starts.
pub(super) fn prepare(context: &RunContext<'_>) {
    for member in context.members.configured() {
        if let (Some(outer), Some(own_file)) = (&member.outer, &member.claim_file)
            && let Some(entry) =
                context.enclosing.step_entry(outer, &end(context.metadata(StoreLevel::Configured), None))
        {
            running_step::begin(own_file, entry);
        }
    }
}

/// Builds the run's log entry. That of a killed run has no exit code, since only rlock's parent learns how rlock ended.
fn end(metadata: String, reason: Option<StopReason>) -> LogEntry {
    let outcome = if reason == Some(StopReason::Overrun) { ExitKind::MaxRuntime } else { ExitKind::Lost };
    LogEntry { metadata, code: reason.map(|_| outcome.number()), ..LogEntry::finished(outcome, 0) }
        .with_loss(matches!(reason, Some(StopReason::Revoked(_))).then_some(FORCE_RELEASED))
}

/// The claims of the rlock process `pid`.
pub(super) struct RunClaims<'a, 'b> {
    pub(super) context: &'a RunContext<'b>,
    pub(super) pid: u32,
}

impl GuardedClaims for RunClaims<'_, '_> {
    fn loss(&self) -> Option<ClaimLoss> {
        let mut store = self.context.settings.store.open(&Cancel::new().ok()?);
        let deadline = BootInstant::now() + timing::FIRST_PAUSE * 4;
        let mut loss = None;
        for (index, member) in (0..).zip(self.context.members.configured()) {
            let Ok(status) = store.inspect(&member.key, deadline) else { continue };
            // An adoption may have failed since the fork.
            let ids = || iter::once(member.claim).chain(member.adopted());
            let own = status.holders.iter().find(|held| ids().any(|id| id == held.id));
            let holds = own.is_some();
            // After `--now`, only the log knows of the revocation.
            let mut is_logged = |id| !holds && worker::revocation(store.as_mut(), &member.key, id, deadline).is_some();
            if ids().any(|id| status.revoked.contains(&id) || is_logged(id)) {
                let left = Duration::from_millis(own.map_or(0, |held| held.until_ms.saturating_sub(status.now_ms)));
                return Some(ClaimLoss::Revoked { key: index, left });
            }
            loss = loss.or((!holds).then_some(ClaimLoss::Missing));
        }
        loss
    }

    fn release(&self, started: Option<BootInstant>, reason: Option<StopReason>) -> bool {
        release(self, started, reason).is_some()
    }
}

/// Logs and releases the claims once the process tree is empty. Returns `None` if one is left.
fn release(claims: &RunClaims<'_, '_>, started: Option<BootInstant>, reason: Option<StopReason>) -> Option<()> {
    let RunClaims { context, pid } = *claims;
    // Select the claims that this run was granted, rather than adopted: only their local files describe a grant.
    let members = context.members.configured();
    let owned: Vec<_> = members.filter_map(|member| Some((member, member.claim_file.as_ref()?.info()?))).collect();
    let mut store = context.settings.store.open(&Cancel::new().ok()?);

    for member in context.members.configured().filter(|_| reason.is_none()) {
        if let Some(own_file) = &member.claim_file {
            running_step::log(store.as_mut(), &member.key, own_file);
        }
    }

    // The local store sees by itself that a run is dead.
    if reason.is_none() && (owned.is_empty() || store.liveness().is_some()) {
        return Some(());
    }
    context.members.close_files().then_some(())?;

    let deadline = BootInstant::now() + timing::BRIEF_RELEASE;
    let end = LogEntry {
        held_ms: Some(started.map_or(0, |at| ms(BootInstant::now().since(at)))),
        ..end(Owner { pid: Some(pid), ..Owner::here(context.run) }.to_metadata(context.options), reason)
    };
    for (member, info) in owned.into_iter().rev() {
        let id = member.claim;
        // Pass the claim's ttl, so that the store remembers the release long enough to refuse a renewal still in
        // flight.
        let ttl_ms = info.ttl_ms;
        let op = match started.zip(context.run.hold_at_least).map(|(at, least)| ms((at + least).left())) {
            Some(left_ms @ 1..) => Op::Finish { id, left_ms, ttl_ms },
            _ => Op::Release { id, ttl_ms },
        };
        let note = LogEntry { id: Some(id), limit: Some(info.limit), token: Some(info.token), ..end.clone() };
        store.apply(OpRequest::of_owner(&member.key, &op, Some(&note)), deadline).result.ok()?;
    }

    if reason.is_some() {
        // A stopped rlock would keep its turns.
        context.members.leave_turns();
    }
    context.members.remove_closed_files();
    Some(())
}
