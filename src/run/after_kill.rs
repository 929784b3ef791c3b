//! Logs a run whose rlock was killed, and releases its claims.

use super::context::RunContext;
use super::members::StoreLevel;
use crate::claim::Op;
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::history::LogEntry;
use crate::lock::running_step;
use crate::net::cancel::Cancel;
use crate::report::Owner;
use crate::store::OpRequest;
use crate::timing;

/// Saves the log entry to write if this run is a step of an `acquire` and gets killed. Call it before the command
/// starts.
pub(super) fn prepare(context: &RunContext<'_>) {
    for member in context.members.configured() {
        if let (Some(outer), Some(own_file)) = (&member.outer, &member.claim_file)
            && let Some(entry) = context.enclosing.step_entry(outer, &lost(context.metadata(StoreLevel::Configured)))
        {
            running_step::begin(own_file, entry);
        }
    }
}

/// Builds the log entry of a killed run. It has no exit code, since only rlock's parent learns how rlock ended.
fn lost(metadata: String) -> LogEntry {
    LogEntry { metadata, code: None, ..LogEntry::finished(ExitKind::Lost, 0) }
}

/// Logs and releases the claims of the killed rlock process `pid`. Runs in the keeper, on its copy of the context, once
/// the process tree is empty. Claims that cannot be released quickly are left to expire.
pub(super) fn release(context: &RunContext<'_>, pid: u32, started: Option<BootInstant>) {
    // Select the claims that this run was granted, rather than adopted: only their local files describe a grant.
    let members = context.members.configured();
    let owned: Vec<_> = members.filter_map(|member| Some((member, member.claim_file.as_ref()?.info()?))).collect();
    let Ok(cancel) = Cancel::new() else { return };
    let mut store = context.settings.store.open(&cancel);

    for member in context.members.configured() {
        if let Some(own_file) = &member.claim_file {
            running_step::log(store.as_mut(), &member.key, member.claim, own_file);
        }
    }

    if owned.is_empty() || store.liveness().is_some() {
        return;
    }
    let is_closed = context.members.close_files();
    if !is_closed {
        return;
    }

    let deadline = BootInstant::now() + timing::BRIEF_RELEASE;
    let lost = LogEntry {
        held_ms: Some(started.map_or(0, |at| ms(BootInstant::now().since(at)))),
        ..lost(Owner { pid: Some(pid), ..Owner::here(context.run) }.to_metadata(context.options))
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
        let note = LogEntry { id: Some(id), limit: Some(info.limit), token: Some(info.token), ..lost.clone() };
        let Ok(_) = store.apply(OpRequest::of_owner(&member.key, &op, Some(&note)), deadline).result else { return };
    }

    context.members.remove_closed_files();
}
