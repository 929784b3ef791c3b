//! Turns the rule's decision into changes of rows, and the conditions under which it still stands. No clock, no I/O.
//!
//! The conditions are as few as are safe. A renewal or a heartbeat depends only on its own row, so no crowd of waiters
//! can starve a holder.

#[cfg(test)]
pub(super) mod tests;

use std::collections::{HashMap, HashSet};

use super::layout::{Claim, ClaimRow, Excerpt, Header, NUMBER_LIMIT};
use super::recovery::Decision;
use crate::claim::{AcquireResult, ClaimId, ClaimOptions, Entry, Limit, Op, OpResult, State};
use crate::clock::ms;
use crate::store::policy;
use crate::store::records::ABSENT;
use crate::timing;

/// A key is kept for at least this long after its last claim. That end is rounded up, so that it seldom changes.
const DAY_MS: u64 = 86_400_000;

#[derive(Debug)]
pub(super) struct Put {
    pub(super) id: ClaimId,
    pub(super) version: u64,
    /// `None` puts it behind all others.
    pub(super) arrival: Option<u64>,
    pub(super) claim: Claim,
}

#[derive(Debug, Default)]
pub(super) struct Conditions {
    pub(super) epoch: u64,
    pub(super) key_version: Option<u64>,
    pub(super) row_versions: Vec<(ClaimId, u64)>,
    /// Shared holders arrive without changing the key's version.
    pub(super) most_holders: Option<usize>,
    /// By these two, a release and a new waiter cannot miss each other.
    pub(super) least_holders: Option<usize>,
    pub(super) most_waiters: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) conditions: Conditions,
    /// With the key's new version.
    pub(super) header: Option<(u64, Header)>,
    pub(super) puts: Vec<Put>,
    /// Each only if it still has this version.
    pub(super) deletions: Vec<(ClaimId, u64)>,
    pub(super) kept_until_ms: u64,
    /// Whether the commit waits for the disk and the synchronous standbys. That also shows that the primary is current.
    pub(super) is_durable: bool,
}

/// Whether the rule has stopped at one of the first `reach` waiters, so that those behind them do not matter.
pub(super) fn is_wide_enough(excerpt: &Excerpt, op: &Op, reach: usize, after: &State) -> bool {
    let first: Vec<_> = excerpt.rows.iter().filter_map(|row| row.claim.waits.as_ref()).take(reach).collect();
    let stays = |old: &&Entry| after.queue.iter().any(|new| (new.id, new.since_ms) == (old.id, old.since_ms));
    first.len() < reach || first.iter().any(stays) && !needs_whole_queue(excerpt, op)
}

/// Whether the rule compares the claim with every waiter.
fn needs_whole_queue(excerpt: &Excerpt, op: &Op) -> bool {
    match op {
        Op::Ask(request) => {
            let has_place = excerpt.row(request.id).is_some_and(|row| row.claim.until_ms() > excerpt.now_ms());
            ClaimOptions::of(&request.record).supersede && !has_place
        }
        Op::Renew(request) => request.is_announcement(),
        _ => false,
    }
}

impl Plan {
    /// Changes only the key's own row.
    pub(super) fn of_header(excerpt: &Excerpt, header: Header, version: u64) -> Self {
        let epoch = excerpt.epoch.unwrap_or(0);
        Self {
            conditions: Conditions { epoch, key_version: Some(excerpt.version), ..Conditions::default() },
            kept_until_ms: kept_until_ms(excerpt.now_ms(), &header, &[]),
            header: Some((version, header)),
            puts: Vec::new(),
            deletions: Vec::new(),
            is_durable: true,
        }
    }

    /// What changes gets the random `version`.
    pub(super) fn of(excerpt: &Excerpt, op: &Op, decision: &Decision, version: u64) -> Self {
        let Decision { state, header, applied, .. } = decision;
        let (puts, gone) = difference(excerpt, op, state, version);
        // Many may find the same expired waiter or tombstone, and it does not matter who deletes it.
        let removed = gone.iter().filter(|row| row.claim.holds.is_some() || row.id == op.id()).map(|row| row.id);
        let version_of = |id| (id, excerpt.row(id).map_or(ABSENT, |row| row.version));

        let arrivals = || puts.iter().filter(|put| put.arrival.is_none());
        let grants = arrivals().any(|put| put.claim.holds.is_some());
        let joins = arrivals().any(|put| put.claim.waits.is_some());
        let is_limited = grants && state.holders.iter().any(|held| held.limit != Limit::SHARED);
        let changes_key = is_limited || *header != excerpt.header || needs_whole_queue(excerpt, op);
        let holders = excerpt.rows.iter().filter(|row| row.claim.holds.is_some()).count();
        let waiters = excerpt.rows.iter().filter(|row| row.claim.waits.is_some()).count();
        let conditions = Conditions {
            epoch: excerpt.epoch.unwrap_or(0),
            key_version: (grants || changes_key).then_some(excerpt.version),
            row_versions: puts.iter().map(|put| put.id).chain(removed).map(version_of).collect(),
            most_holders: is_limited.then_some(holders),
            least_holders: (joins || state.holders.len() < holders && !state.queue.is_empty()).then_some(holders),
            most_waiters: (state.queue.is_empty() && (grants || state.holders.len() < holders)).then_some(waiters),
        };
        Self {
            conditions,
            header: changes_key.then(|| (version, header.clone())),
            deletions: gone.iter().map(|row| (row.id, row.version)).collect(),
            kept_until_ms: kept_until_ms(excerpt.now_ms(), header, &puts),
            is_durable: changes_key || !matches!(applied.result, OpResult::Ask(AcquireResult::Waiting { .. })),
            puts,
        }
    }
}

/// The rows to write, and those to delete.
fn difference<'a>(excerpt: &'a Excerpt, op: &Op, state: &State, version: u64) -> (Vec<Put>, Vec<&'a ClaimRow>) {
    let mut old: HashMap<_, _> = excerpt.rows.iter().map(|row| (row.id, row)).collect();
    let mut puts = Vec::new();
    for (id, mut claim) in claims_of(state) {
        let place = |claim: &Claim| (claim.role(), claim.entry().map(|entry| entry.since_ms));
        let in_place = old.remove(&id).filter(|row| place(&row.claim) == place(&claim));
        let gets_lease = id == op.id() && matches!(op, Op::Renew(_));
        claim.epoch = in_place.filter(|_| !gets_lease).map_or(excerpt.epoch.unwrap_or(0), |row| row.claim.epoch);
        if in_place.is_none_or(|row| row.claim != claim) {
            // A heartbeat must not fail the release that serves its waiter.
            let version = in_place.filter(|_| claim.waits.is_some()).map_or(version, |row| row.version);
            puts.push(Put { id, version, arrival: in_place.map(|row| row.arrival), claim });
        }
    }
    (puts, old.into_values().collect())
}

fn claims_of(state: &State) -> Vec<(ClaimId, Claim)> {
    let marks: HashMap<_, _> = state.traces.iter().map(|mark| (mark.id, mark)).collect();
    let marked = |id| Claim { mark: marks.get(&id).copied().cloned(), ..Claim::default() };
    let holders = state.holders.iter().map(|it| (it.id, Claim { holds: Some(it.clone()), ..marked(it.id) }));
    let waiters = state.queue.iter().map(|it| (it.id, Claim { waits: Some(it.clone()), ..marked(it.id) }));
    let ended = state.traces.iter().map(|it| (it.id, marked(it.id)));
    let mut seen = HashSet::new();
    holders.chain(waiters).chain(ended).filter(|(id, _)| seen.insert(*id)).collect()
}

fn kept_until_ms(now_ms: u64, header: &Header, puts: &[Put]) -> u64 {
    let leases = puts.iter().filter_map(|put| put.claim.entry()).map(policy::lost_at_ms);
    let marks = puts.iter().filter_map(|put| put.claim.mark.as_ref()).map(|mark| mark.until_ms);
    let build = header.memory.highest.as_ref().map(|highest| highest.at_ms.min(now_ms) + ms(timing::BUILD_KEPT_FOR));
    let last_ms = leases.chain(marks).chain(build).fold(now_ms, u64::max).min(NUMBER_LIMIT);
    (last_ms + DAY_MS).next_multiple_of(DAY_MS)
}
