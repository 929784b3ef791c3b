//! Logs a run on the keys whose logs its own requests have not told of its end.
//!
//! A run normally logs its end with its last request. It sends none if its command is not found or a signal ends its
//! `--jitter`, and none for its other keys if one key, or the host's queue of `--local-first`, keeps it out. Nor does
//! a step, which leaves the release to the owner of its claim.

use std::time::Duration;

use super::context::RunContext;
use super::enclosing::OuterClaim;
use super::members::Level;
use super::setup;
use crate::claim::{ClaimId, Op};
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::history::{LogEntry, RunResult};
use crate::key::Key;
use crate::lock::claimant::PrecheckResult;
use crate::net::cancel::Cancel;
use crate::store::{LogKind, OpRequest};

/// How long this may delay the exit.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Best effort. A log that has the run already ignores the repeated `summary`.
pub(super) fn write(context: &RunContext<'_>, summary: &LogEntry) {
    // These are the store's own failures, or mistakes in what was asked of it.
    let is_store_unfit = matches!(context.outcome, ExitKind::Unavailable | ExitKind::Refused | ExitKind::Config);
    if is_store_unfit || context.settings.store.options.log.entries == 0 {
        return;
    }
    let summary = LogEntry { record: context.record(Level::Configured), ..summary.clone() };
    let own = |id| LogEntry { id: Some(id), limit: Some(context.run.limit), ..summary.clone() };
    let mut notes: Vec<_> = unlogged(context, &summary).into_iter().map(|(key, id)| (key, id, own(id))).collect();
    notes.extend(context.run.keys.iter().filter_map(|key| step(context, key, &summary)));
    if notes.is_empty() {
        return;
    }
    let Ok(cancel) = Cancel::new() else { return };
    let mut store = context.settings.store.open_backend(&cancel);
    if store.features().log == LogKind::None {
        return;
    }
    // The wait for a frozen replica would use up the time of the other keys.
    if let Some(store) = store.recovers() {
        store.set_confirms(false);
    }
    let deadline = BootInstant::now() + TIMEOUT;
    for (key, id, note) in notes {
        let release = Op::Drop { id, ttl_ms: 0 };
        let Ok(_) = store.apply(OpRequest::of_owner(key, &release, Some(&note)), deadline).result else { return };
    }
}

/// If the run is a step on `key`: its note, and an unused claim whose release carries that.
fn step<'a>(context: &RunContext<'_>, key: &'a Key, summary: &LogEntry) -> Option<(&'a Key, ClaimId, LogEntry)> {
    // A `hold` does not know whether its script has succeeded.
    if summary.is_skip() || summary.result == Some(RunResult::Released) {
        return None;
    }
    let note = |outer: &OuterClaim| context.enclosing.step_entry(outer, summary);
    let note = if context.has_workers {
        let mut members = context.members.ids_at(Level::Configured).map(|id| &context.members[id]);
        note(members.find(|member| member.key == *key && member.token.is_some())?.outer.as_ref()?)
    } else {
        note(&context.enclosing.enter(key, &context.settings.store.url.name())?)
    };
    Some((key, setup::new_claim_id().ok()?, note?))
}

fn unlogged<'a>(context: &'a RunContext<'_>, summary: &LogEntry) -> Vec<(&'a Key, ClaimId)> {
    if context.granted.is_some() {
        return Vec::new();
    }
    if !context.has_workers {
        // A nested run is part of the run whose claim it would have adopted.
        let keys = context.run.keys.iter().filter(|key| !context.enclosing.holds(key));
        return keys.filter_map(|key| Some((key, setup::new_claim_id().ok()?))).collect();
    }
    // `--local-first` is there to keep a host's skips away from the server, unless that has decided them.
    let has_first_level = context.members.ids_at(Level::LocalFirst).next().is_some();
    let is_local_skip = has_first_level && summary.is_skip() && context.precheck != Some(PrecheckResult::OnlyLog);
    let may_be_unlogged = context.members.len() > 1 || summary.is_failure() && !context.run.jitter.is_zero();
    if !may_be_unlogged || is_local_skip {
        return Vec::new();
    }
    let members = context.members.ids_at(Level::Configured).map(|id| &context.members[id]);
    members.filter(|member| member.outer.is_none()).map(|member| (&member.key, member.claim)).collect()
}
