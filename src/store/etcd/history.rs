//! What happened on a key after a claim had expired, from the revisions that etcd has not yet compacted.

use std::ops::Range;

use super::Etcd;
use super::client::api::{self, WatchEvent, WatchResponse};
use super::layout::{self, Ticket};
use crate::claim::{ClaimId, Limit, order};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Indeterminate, Unavailable};
use crate::store::{ClaimOutcome, StoreError, StoreResult};
use crate::timing;

/// How many revisions the release of an expired claim searches for other clients' grants. The server loads them for all
/// keys at once: 50 MB at 5 kB each.
const MOST_REVISIONS: i64 = 10_000;

impl Etcd {
    /// Whether a conflicting claim existed between a claim's expiry and its restoration as `ticket`.
    /// Also true if that history has been compacted.
    pub(super) fn may_be_overtaken(&mut self, key: &Key, ticket: &Ticket, deadline: BootInstant) -> StoreResult<bool> {
        // Start at a revision where the claim still held, since a compaction at the start revision
        // hides a deletion there.
        let start = self.claim_state(key, ticket.claim.id).held_at.max(ticket.claim.token.cast_signed());
        let Ok(events) = self.replay(key, start..ticket.created, deadline)? else { return Ok(true) };
        let since = events.iter().skip_while(|event| event.kv.key != ticket.name || event.kv.create_revision != 0);
        let others = since.filter(|event| event.kv.key != ticket.name);
        let mut limits = others.filter_map(|event| layout::limit_on(key, event.prev_kv.as_ref().unwrap_or(&event.kv)));
        Ok(limits.any(|limit| limit.stricter(ticket.claim.limit).is_exclusive()))
    }

    /// Finds out how a past claim ended. See [`Records::trace`](crate::store::Records::trace).
    pub(super) fn outcome(
        &mut self,
        key: &Key,
        id: ClaimId,
        grant: Option<(Limit, u64)>,
        deadline: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        match self.replay_outcome(key, id, grant, deadline) {
            // A full database refuses the write that a replay of the history needs, and waiting would not help. So
            // report that the claim's end is unknown.
            Err(StoreError { kind: Unavailable, .. }) => Ok(grant.map(|_| ClaimOutcome::Untraced)),
            verdict => verdict,
        }
    }

    fn replay_outcome(
        &mut self,
        key: &Key,
        id: ClaimId,
        grant: Option<(Limit, u64)>,
        deadline: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        if self.was_released(key, id, 0, deadline)? {
            return Ok(Some(ClaimOutcome::Released));
        }
        let end = self.write_sentinel(key, deadline)?;
        let mut start = grant.map_or(1, |(_, token)| token.cast_signed()).max(end - MOST_REVISIONS).min(end);
        let events = loop {
            match self.replay(key, start..end, deadline)? {
                Ok(events) => break events,
                Err(compacted) if start < compacted && compacted < end => start = compacted,
                Err(_) => return Ok(grant.map(|_| ClaimOutcome::Untraced)),
            }
        };
        let mut list = self.read_listing_at(key, start, deadline)?.all;
        let name = layout::ticket_name(key, id);
        let mut limit = grant.map(|(limit, _)| limit);
        let mut expired_at = None;
        let mut was_overtaken = false;
        let changes = events.into_iter().map(|event| event.kv).filter(|kv| kv.mod_revision > start);
        // Begin with a dummy change at revision 0, so that the initial list is checked too.
        for kv in [api::KeyValue::default()].into_iter().chain(changes) {
            let revision = kv.mod_revision;
            let is_deleted = kv.create_revision == 0;
            let stored_limit = if is_deleted { None } else { layout::limit_on(key, &kv) };
            match stored_limit {
                Some(limit) => list.extend((kv.create_revision == revision).then_some((kv, limit))),
                None => list.retain(|(other, _)| other.key != kv.key),
            }
            let limits = || list.iter().map(|(_, limit)| *limit);
            if let Some((_, own)) = list.iter().find(|(kv, _)| kv.key == name) {
                // The claim is present, so forget any earlier expiry: a waiter may have expired and queued again.
                limit = Some(*own);
                expired_at = None;
                was_overtaken = false;
            } else if let Some(limit) = limit {
                expired_at.get_or_insert(revision);
                was_overtaken |= order::holding([limit].into_iter().chain(limits())) <= order::holding(limits());
            }
        }
        let Some(revision) = expired_at else { return Ok(None) };
        if revision == 0 && !was_overtaken {
            // The claim ended before the oldest revision that was replayed.
            return Ok(Some(ClaimOutcome::Untraced));
        }
        // Tell a release from an expiry: a release leaves a note (a tombstone) before it deletes the claim's entry, so
        // the note exists at the deletion's revision.
        let was_released = self.was_released(key, id, revision, deadline)?;
        Ok(Some(if was_released { ClaimOutcome::Released } else { ClaimOutcome::Expired { was_overtaken } }))
    }

    fn was_released(&mut self, key: &Key, id: ClaimId, revision: i64, deadline: BootInstant) -> StoreResult<bool> {
        Ok(self.read_tombstone(key, id, revision, deadline)?.is_some_and(|value| value == layout::RELEASED))
    }

    /// Writes a short-lived sentinel under `key`, and returns its revision.
    /// A watch does not report when it has caught up, so a replay stops at this event.
    fn write_sentinel(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<i64> {
        let lease = self.client.grant_lease(0, ms(timing::LEAST_TTL), deadline)?.id;
        let sentinel = api::put(format!("{}/:rlock1:now", key.as_str()).as_bytes(), &[], lease);
        let revision = self.client.txn(&api::txn(&[], &[sentinel], &[]), deadline)?.header.revision;
        self.client.revoke_lease(lease, deadline).map(|()| revision)
    }

    /// Returns the key's events in `revisions`, or `Err` with the compaction revision if they are gone.
    /// There must be an event at or after `revisions.end`, which ends the replay.
    fn replay(
        &mut self,
        key: &Key,
        revisions: Range<i64>,
        deadline: BootInstant,
    ) -> StoreResult<Result<Vec<WatchEvent>, i64>> {
        let fields = [("start_revision", revisions.start.to_string().into()), ("prev_kv", true.into())];
        let mut watch = self.client.watch(&api::with(layout::tickets(key), fields), deadline)?;
        let mut events = Vec::new();
        while let Some(line) = watch.line(deadline).map_err(|error| self.client.explain(&error))? {
            let response = WatchResponse::parse(&line);
            if response.compact_revision != 0 {
                return Ok(Err(response.compact_revision));
            }
            for event in response.events {
                if event.kv.mod_revision >= revisions.end {
                    return Ok(Ok(events));
                }
                events.push(event);
            }
        }
        Err(Indeterminate.error(format!("{} did not answer in time", self.client.endpoints)))
    }
}
