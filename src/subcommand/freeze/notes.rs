//! What `freeze` and `unfreeze` write to a key's log.

use super::amend::Amended;
use crate::claim::{Entry, Op, OpResult};
use crate::job::{LogEntry, LogEvent, RunResult};
use crate::key::Key;
use crate::lock::traced;
use crate::store::{Intent, OpRequest};
use crate::subcommand::client::RetryingClient;

/// Postpones the alarms of `key` for a freeze that has just become complete. The time for which it has held the key
/// while it waited now counts too. `metadata` describes the caller.
pub(super) fn note_start(
    client: &mut RetryingClient<'_>,
    key: &Key,
    amended: &Amended,
    metadata: &str,
) -> anyhow::Result<()> {
    let held_ms = Some(amended.now_ms.saturating_sub(amended.held.since_ms));
    client.append(key, &LogEntry { held_ms, ..entry(amended, metadata) }).map(drop)
}

/// Postpones the alarms of `key` until its last complete freeze ends, or no longer if it has none.
pub(super) fn note_end(
    client: &mut RetryingClient<'_>,
    key: &Key,
    amended: &Amended,
    metadata: &str,
) -> anyhow::Result<()> {
    client.append(key, &entry(amended, metadata)).map(drop)
}

fn entry(Amended { held, freezes, now_ms }: &Amended, metadata: &str) -> LogEntry {
    let left_ms = freezes.longest().map_or(0, |freeze| freeze.until_ms.saturating_sub(*now_ms));
    LogEntry::frozen(held.id, metadata.into(), left_ms)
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
