//! What `freeze` and `unfreeze` write to a key's log.

use std::time::Duration;

use crate::claim::{ClaimId, Entry, Op, OpResult, metadata};
use crate::clock::ms;
use crate::history::{LogEntry, LogEvent, RunResult};
use crate::key::Key;
use crate::lock::traced;
use crate::run::new_claim_id;
use crate::store::{Intent, OpRequest};
use crate::subcommand::client::RetryingClient;

/// Postpones the alarms of `key` by `left`, or ends that if it is zero. `claim` is the freeze, and `metadata`
/// describes the caller.
pub(in crate::subcommand) fn postpone_alarms(
    client: &mut RetryingClient<'_>,
    key: &Key,
    claim: ClaimId,
    metadata: &str,
    left: Duration,
) -> anyhow::Result<()> {
    // Send the log entry with the release of an unused claim ID, which has no other effect.
    let release = Op::Release { id: new_claim_id()?, ttl_ms: 0 };
    let note = LogEntry::frozen(claim, metadata.into(), ms(left));
    client.request(|store, deadline| store.apply(OpRequest::of_owner(key, &release, Some(&note)), deadline).result)?;
    Ok(())
}

/// Calls [`postpone_alarms`] if `held` is a freeze, whose end `renew` or `release` has just moved.
pub(in crate::subcommand) fn note_end(
    client: &mut RetryingClient<'_>,
    key: &Key,
    held: &Entry,
    left: Duration,
) -> anyhow::Result<()> {
    if metadata::is_freeze(&held.metadata) {
        postpone_alarms(client, key, held.id, &held.metadata, left)
    } else {
        Ok(())
    }
}

/// Ends the claim `held` with `op`, and logs that as a release. `by` describes the caller, unless it made the claim.
pub(in crate::subcommand) fn end_claim(
    client: &mut RetryingClient<'_>,
    key: &Key,
    held: &Entry,
    op: &Op,
    by: Option<&str>,
) -> anyhow::Result<OpResult> {
    let note = LogEntry {
        result: Some(RunResult::Released),
        outcome: Some("released".into()),
        held_ms: Some(client.store.connection().now_ms.saturating_sub(held.since_ms)),
        ..LogEntry::about(LogEvent::Finished, held)
    };
    let note = note.with_released_by(by.map(Into::into));
    let request = OpRequest { note: Some(&note), intent: Intent::Release, ..OpRequest::new(key, op) };
    client.request(|store, deadline| traced::apply(store, request, deadline).result)
}
