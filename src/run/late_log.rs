//! Writes a run's log entry for the keys on which none of its requests carried it.
//!
//! A run normally logs its end with its last request. It sends no request if its command is not found or a signal ends
//! its `--jitter`. It sends none for its other keys if one key, or the host's queue of `--local-first`, is busy. A step
//! sends none either, since the owner of its claim releases.

use std::time::Duration;

use super::context::RunContext;
use super::enclosing::OuterClaim;
use super::members::StoreLevel;
use super::reporter::Reporter;
use super::setup;
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::job::{Cause, LogEntry, RunResult};
use crate::key::Key;
use crate::lock::claimant::PrecheckResult;
use crate::net::cancel::Cancel;
use crate::store::policy;

/// How long writing the missing log entries may delay the exit.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Logs `summary` on each key that may lack it. A log that already has the run ignores the duplicate.
pub(super) fn write(context: &RunContext<'_>, summary: &LogEntry, reporter: &Reporter) {
    // Do not try to log if the run failed because the store is unreachable, refuses it or is misconfigured.
    let is_store_unfit =
        matches!(context.state.outcome(), ExitKind::Unavailable | ExitKind::Refused | ExitKind::Config);
    if is_store_unfit && summary.cause().is_none() || context.settings.store.options.log.entries == 0 {
        return;
    }

    let summary = LogEntry { metadata: context.metadata(StoreLevel::Configured), ..summary.clone() };
    let own = |id| LogEntry { id: Some(id), limit: Some(context.run.limit), ..summary.clone() };
    let mut notes: Vec<_> = unlogged(context, &summary).into_iter().map(|(key, id)| (key, own(id))).collect();
    notes.extend(context.run.keys.iter().filter_map(|key| step(context, key, &summary)));
    notes.extend(ends_of_waits(context));
    if let Some(failure) = context.emptied_stdout.as_ref().and_then(|it| it.failure(&summary)) {
        notes.extend(context.run.keys.iter().filter_map(|key| Some((key, further_failure(context, key, &failure)?))));
    }
    if notes.is_empty() {
        return;
    }

    let Ok(cancel) = Cancel::new() else { return };
    let mut store = context.settings.store.open(&cancel);
    // Do not ask the replicas to confirm who is master: a frozen replica would leave no time to log on the other keys.
    if let Some(store) = store.recovers() {
        store.set_confirms(false);
    }

    let deadline = BootInstant::now() + TIMEOUT;
    let has_first_level = context.members.ids_at(StoreLevel::LocalFirst).next().is_some();
    for (key, mut note) in notes {
        // In the host's queue of `--local-first`, a run does not see that the first run waits for a freeze.
        let may_be_frozen = has_first_level && note.cause() == Some(Cause::TimedOut);
        if may_be_frozen && store.inspect(key, deadline).is_ok_and(|status| status.has_freeze()) {
            note = note.with_cause(Some(Cause::Frozen));
        }
        let outcome = store.append(key, &note, deadline);
        outcome.warning.inspect(|warning| reporter.warning(warning));
        if let Err(error) = outcome.result {
            // Any other entry may be a duplicate, or is that of a run which has said that it did nothing.
            if note.is_step() && context.state.is_started() {
                reporter.warning(&policy::not_logged(key, &error));
            }
            return;
        }
    }
}

/// If the run is a step on `key`, returns its log entry.
fn step<'a>(context: &RunContext<'_>, key: &'a Key, summary: &LogEntry) -> Option<(&'a Key, LogEntry)> {
    // Log neither a skip nor a `hold` as a step. A `hold` does not know whether its script has succeeded.
    if summary.is_skip() || summary.result == Some(RunResult::Released) {
        return None;
    }
    let note = |outer: &OuterClaim| context.enclosing.step_entry(outer, summary);
    let note = if context.state.has_workers() {
        let mut members = context.members.ids_at(StoreLevel::Configured).map(|id| &context.members[id]);
        let is_lost = context.state.outcome() == ExitKind::Lost;
        note(members.find(|member| member.key == *key && (member.token.is_some() || is_lost))?.outer.as_ref()?)
    } else {
        note(&context.enclosing.enter(key, &context.settings.store.url.name())?)
    };
    Some((key, note?))
}

/// The entry on `key` for a `failure` that follows the run's own entry.
fn further_failure(context: &RunContext<'_>, key: &Key, failure: &LogEntry) -> Option<LogEntry> {
    if context.enclosing.holds(key) {
        // A nested run is logged as part of the outer run, unless it is a step.
        let outer = context.enclosing.enter(key, &context.settings.store.url.name())?;
        return context.enclosing.step_entry(&outer, failure);
    }
    // The log would take a second entry of the run's claim for a duplicate.
    Some(LogEntry { id: Some(setup::new_claim_id().ok()?), limit: Some(context.run.limit), ..failure.clone() })
}

/// Returns the entries that say that the run no longer waits for background work. Only an adopted claim needs one,
/// since it stays held.
fn ends_of_waits<'a>(context: &'a RunContext<'_>) -> impl Iterator<Item = (&'a Key, LogEntry)> {
    context.members.configured().filter(|_| context.has_logged_worker).filter_map(|member| {
        let (holder, id) = (member.adopted()?, setup::new_claim_id().ok()?);
        let entry = LogEntry::outlived(id, context.owner.to_members(), "its background processes have ended".into());
        Some((&member.key, entry.with_wait(holder, None)))
    })
}

fn unlogged<'a>(context: &'a RunContext<'_>, summary: &LogEntry) -> Vec<(&'a Key, ClaimId)> {
    if context.state.granted().is_some() {
        return Vec::new();
    }
    if !context.state.has_workers() {
        // Skip the keys that an enclosing claim holds: a nested run is logged as part of the outer run.
        let keys = context.run.keys.iter().filter(|key| !context.enclosing.holds(key));
        return keys.filter_map(|key| Some((key, setup::new_claim_id().ok()?))).collect();
    }
    // With `--local-first`, do not log a skip on the server, unless the server's `--once` records caused the skip.
    let has_first_level = context.members.ids_at(StoreLevel::LocalFirst).next().is_some();
    let is_local_skip = has_first_level && summary.is_skip() && context.precheck != Some(PrecheckResult::OnlyLog);
    let may_be_unlogged = context.members.len() > 1 || summary.is_failure() && !context.run.jitter.is_zero();
    if !may_be_unlogged || is_local_skip {
        return Vec::new();
    }
    let members = context.members.ids_at(StoreLevel::Configured).map(|id| &context.members[id]);
    members.filter(|member| member.outer.is_none()).map(|member| (&member.key, member.claim)).collect()
}
