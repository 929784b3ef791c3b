//! Turns the locking rule's decision into row changes, and the conditions for committing them. No clock, no I/O.
//!
//! The conditions are as few as are safe.
//! A renewal or a heartbeat depends only on its own row, so no crowd of waiters can starve a holder.
//!
//! An ended claim's row is deleted by a later release. An unused key's rows expire within two days, or 400 days after a
//! `--supersede=N`, and are deleted as new keys are added.

#[cfg(test)]
pub(super) mod tests;

use std::collections::{HashMap, HashSet};

use super::layout::{Claim, ClaimRow, Header, NUMBER_LIMIT, Snapshot};
use super::recovery::Decision;
use crate::claim::{AcquireResult, ClaimId, ClaimOptions, Entry, Limit, Op, OpResult, State};
use crate::clock::ms;
use crate::store::policy;
use crate::store::records::ABSENT;
use crate::timing;

/// How long a key is kept at least after its last claim. The expiry is rounded up to a day, so that it seldom changes.
const DAY_MS: u64 = 86_400_000;

#[derive(Debug)]
pub(super) struct Put {
    pub(super) id: ClaimId,
    pub(super) version: u64,
    /// The row's sequence number in the queue. `None` puts the row last.
    pub(super) arrival: Option<u64>,
    pub(super) claim: Claim,
}

#[derive(Debug, Default)]
pub(super) struct Conditions {
    pub(super) epoch: u64,
    pub(super) key_version: Option<u64>,
    pub(super) row_versions: Vec<(ClaimId, u64)>,
    /// The maximum number of holders at commit.
    /// Needed because shared holders arrive without changing the key's version.
    pub(super) most_holders: Option<usize>,
    /// The minimum number of holders at commit.
    /// With `most_waiters`, it keeps a release and a new waiter from missing each other.
    pub(super) least_holders: Option<usize>,
    pub(super) most_waiters: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) conditions: Conditions,
    /// The new version and content of the key's own row in `rlock_keys`, if it is to be written.
    pub(super) header: Option<(u64, Header)>,
    pub(super) puts: Vec<Put>,
    /// The claim rows to delete, each only if it still has the given version.
    pub(super) deletions: Vec<(ClaimId, u64)>,
    pub(super) kept_until_ms: u64,
    /// Whether the commit waits for the disk and the synchronous standbys. That also shows that the primary is current.
    pub(super) is_durable: bool,
}

/// Whether the snapshot has enough waiters: either the whole queue, or the locking rule stopped within the first
/// `waiter_limit` waiters.
pub(super) fn has_enough_waiters(snapshot: &Snapshot, op: &Op, waiter_limit: usize, after: &State) -> bool {
    let first: Vec<_> = snapshot.rows.iter().filter_map(|row| row.claim.waits.as_ref()).take(waiter_limit).collect();
    let stays = |old: &&Entry| after.queue.iter().any(|new| (new.id, new.since_ms) == (old.id, old.since_ms));
    first.len() < waiter_limit || first.iter().any(stays) && !needs_whole_queue(snapshot, op)
}

/// Whether `op` compares its claim with every waiter, as `--supersede` does.
fn needs_whole_queue(snapshot: &Snapshot, op: &Op) -> bool {
    match op {
        Op::Acquire(request) => {
            let has_place = snapshot.row(request.id).is_some_and(|row| row.claim.until_ms() > snapshot.now_ms());
            ClaimOptions::of(&request.metadata).supersede && !has_place
        }
        Op::Renew(request) => request.is_announcement(),
        _ => false,
    }
}

impl Plan {
    /// Returns a plan that only writes `header` to the key's own row, and changes no claim.
    pub(super) fn of_header(snapshot: &Snapshot, header: Header, version: u64) -> Self {
        let epoch = snapshot.epoch.unwrap_or(0);
        Self {
            conditions: Conditions { epoch, key_version: Some(snapshot.version), ..Conditions::default() },
            kept_until_ms: kept_until_ms(snapshot.now_ms(), &header, &[]),
            header: Some((version, header)),
            puts: Vec::new(),
            deletions: Vec::new(),
            is_durable: true,
        }
    }

    /// Returns the plan that stores `decision`. Changed rows get the random `version`.
    pub(super) fn of(snapshot: &Snapshot, op: &Op, decision: &Decision, version: u64) -> Self {
        let Decision { state, header, applied, .. } = decision;
        let (puts, gone) = difference(snapshot, op, state, version);
        // The commit requires a deleted row to be unchanged only if it is a holder's or this claim's: many runs may
        // race to delete an expired waiter or an ended claim.
        let removed = gone.iter().filter(|row| row.claim.holds.is_some() || row.id == op.id()).map(|row| row.id);
        let version_of = |id| (id, snapshot.row(id).map_or(ABSENT, |row| row.version));

        let arrivals = || puts.iter().filter(|put| put.arrival.is_none());
        let grants = arrivals().any(|put| put.claim.holds.is_some());
        let joins = arrivals().any(|put| put.claim.waits.is_some());
        let is_limited = grants && state.holders.iter().any(|held| held.limit != Limit::SHARED);
        let changes_key = is_limited || *header != snapshot.header || needs_whole_queue(snapshot, op);
        let holders = snapshot.rows.iter().filter(|row| row.claim.holds.is_some()).count();
        let waiters = snapshot.rows.iter().filter(|row| row.claim.waits.is_some()).count();
        let conditions = Conditions {
            epoch: snapshot.epoch.unwrap_or(0),
            key_version: (grants || changes_key).then_some(snapshot.version),
            row_versions: puts.iter().map(|put| put.id).chain(removed).map(version_of).collect(),
            most_holders: is_limited.then_some(holders),
            least_holders: (joins || state.holders.len() < holders && !state.queue.is_empty()).then_some(holders),
            most_waiters: (state.queue.is_empty() && (grants || state.holders.len() < holders)).then_some(waiters),
        };
        Self {
            conditions,
            header: changes_key.then(|| (version, header.clone())),
            deletions: gone.iter().map(|row| (row.id, row.version)).collect(),
            kept_until_ms: kept_until_ms(snapshot.now_ms(), header, &puts),
            is_durable: changes_key || !matches!(applied.result, OpResult::Acquire(AcquireResult::Waiting { .. })),
            puts,
        }
    }

    /// Whether the plan does no more than extend the place of the waiter `own`.
    pub(super) fn is_heartbeat_of(&self, own: ClaimId) -> bool {
        let stays = |put: &Put| put.id == own && put.arrival.is_some() && put.claim.waits.is_some();
        self.header.is_none() && self.deletions.is_empty() && self.puts.iter().all(stays)
    }
}

/// Compares `state` with `snapshot`, and returns the rows to write and the rows to delete.
fn difference<'a>(snapshot: &'a Snapshot, op: &Op, state: &State, version: u64) -> (Vec<Put>, Vec<&'a ClaimRow>) {
    let mut old: HashMap<_, _> = snapshot.rows.iter().map(|row| (row.id, row)).collect();
    let mut puts = Vec::new();
    for (id, mut claim) in claims_of(state) {
        let place = |claim: &Claim| (claim.role(), claim.entry().map(|entry| entry.since_ms));
        let in_place = old.remove(&id).filter(|row| place(&row.claim) == place(&claim));
        let gets_lease = id == op.id() && matches!(op, Op::Renew(_) | Op::Amend(_));
        claim.epoch = in_place.filter(|_| !gets_lease).map_or(snapshot.epoch.unwrap_or(0), |row| row.claim.epoch);
        if in_place.is_none_or(|row| row.claim != claim) {
            // A waiter's heartbeat keeps the row's version, so that it cannot conflict with the
            // release that grants it the key.
            let version = in_place.filter(|_| claim.waits.is_some()).map_or(version, |row| row.version);
            puts.push(Put { id, version, arrival: in_place.map(|row| row.arrival), claim });
        }
    }
    (puts, old.into_values().collect())
}

fn claims_of(state: &State) -> Vec<(ClaimId, Claim)> {
    let tombstones: HashMap<_, _> = state.tombstones.iter().map(|it| (it.id, it)).collect();
    let base = |id| Claim { mark: tombstones.get(&id).copied().cloned(), ..Claim::default() };
    let holders = state.holders.iter().map(|it| (it.id, Claim { holds: Some(it.clone()), ..base(it.id) }));
    let waiters = state.queue.iter().map(|it| (it.id, Claim { waits: Some(it.clone()), ..base(it.id) }));
    let ended = state.tombstones.iter().map(|it| (it.id, base(it.id)));
    let mut seen = HashSet::new();
    holders.chain(waiters).chain(ended).filter(|(id, _)| seen.insert(*id)).collect()
}

fn kept_until_ms(now_ms: u64, header: &Header, puts: &[Put]) -> u64 {
    let leases = puts.iter().filter_map(|put| put.claim.entry()).map(policy::lost_at_ms);
    let tombstones = puts.iter().filter_map(|put| put.claim.mark.as_ref()).map(|it| it.until_ms);
    let build = header.memory.highest.as_ref().map(|highest| highest.at_ms.min(now_ms) + ms(timing::BUILD_KEPT_FOR));
    let last_ms = leases.chain(tombstones).chain(build).fold(now_ms, u64::max).min(NUMBER_LIMIT);
    (last_ms + DAY_MS).next_multiple_of(DAY_MS)
}
