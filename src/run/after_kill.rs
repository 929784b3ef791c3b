//! Releases the claims of a run whose rlock was killed. It runs in the keeper, on that process's copy of the context.

use super::context::RunContext;
use crate::claim::Op;
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::history::LogEntry;
use crate::net::cancel::Cancel;
use crate::report::Owner;
use crate::store::OpRequest;
use crate::timing;

/// Call it once the tree is empty. `pid` was rlock's. Whatever it cannot release soon expires by itself.
pub(super) fn release(context: &RunContext<'_>, pid: u32, started: Option<BootInstant>) {
    // Only the file of a claim that the run itself was granted is open.
    let members = context.members.configured();
    let owned: Vec<_> = members.filter_map(|member| Some((member, member.claim_file.as_ref()?.info()?))).collect();
    let Ok(cancel) = Cancel::new() else { return };
    let mut store = context.settings.store.open_backend(&cancel);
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
        record: Owner { pid: Some(pid), ..Owner::here(context.run) }.to_record(context.options),
        // Only its parent learns how rlock has ended.
        code: None,
        ..LogEntry::finished(ExitKind::Lost, 0)
    };
    for (member, info) in owned.into_iter().rev() {
        let id = member.claim;
        // A renewal may still be on its way, and the tombstone must outlast it.
        let ttl_ms = info.ttl_ms;
        let op = match started.zip(context.run.hold_at_least).map(|(at, least)| ms((at + least).left())) {
            Some(left_ms @ 1..) => Op::Finish { id, left_ms, ttl_ms },
            _ => Op::Drop { id, ttl_ms },
        };
        let note = LogEntry { id: Some(id), limit: Some(info.limit), token: Some(info.number), ..lost.clone() };
        let Ok(_) = store.apply(OpRequest::of_owner(&member.key, &op, Some(&note)), deadline).result else { return };
    }
    context.members.remove_closed_files();
}
