//! Acquire, renew, release and revoke: reads a key, applies the locking rule and commits, retrying on a conflict.

use std::time::Duration;

use super::layout::{Lineup, NUMBER_LIMIT, Snapshot};
use super::place::Place;
use super::plan::{self, Plan};
use super::recovery::{self, Decision, KnownLease};
use super::{ClaimState, Postgres, client, inspect, pooler, sql};
use crate::claim::{AcquireResult, ClaimId, Entry, EventKind, Op, OpResult, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::StoreErrorKind::{Config, HostExhausted, ProcessLimit, Unavailable};
use crate::store::records::ABSENT;
use crate::store::{Outcome, Pace, StoreError, StoreResult, policy};

/// How many waiters an operation reads at first. A hand-over needs two: the new holder and the waiter behind it.
/// If the limit is too low, it is multiplied by `WAITER_LIMIT_FACTOR`.
pub(super) const FIRST_WAITER_LIMIT: usize = 4;
const WAITER_LIMIT_FACTOR: usize = 8;
/// One claim in this many, chosen by its random id, deletes keys that are out of use.
const SWEEP_EVERY: u128 = 32;
/// The free memory in bytes that an acquire requires. With less, a run could get its lock and be unable to release it.
const WORKING_MEMORY: usize = 512 << 10;
/// The placeholder row version of a claim that was renewed without a write, while a restore replaced the tables.
/// Real versions are odd, so the first poll that finds the tables sees a change and wakes the claim.
const UNSTORED: u64 = 2;

/// What follows from applying an operation to a snapshot.
pub(super) enum Planning {
    /// The operation has to wait for the end of the grace, which began at the epoch of this snapshot.
    Deferred(Box<Snapshot>),
    /// The locking rule needs a snapshot with more waiters.
    NeedsWaiters,
    Proposed(Box<Proposal>),
}

/// An operation that is decided, and counts once it is committed.
pub(super) struct Proposal {
    /// When the snapshot was requested.
    sent: BootInstant,
    snapshot: Snapshot,
    decision: Decision,
    plan: Plan,
    /// The SQL that commits the plan.
    pub(super) commit: String,
    /// The SQL that must end the same transaction, if the operation gets a lease through a pooler.
    pub(super) flag: Option<String>,
    pace: Option<Pace>,
    /// The other holders that the operation finds expired for good.
    pub(super) losses: Vec<Entry>,
}

pub(super) fn new_version() -> StoreResult<u64> {
    let random = getrandom::u64().map_err(|why| HostExhausted.error(format!("cannot get random numbers: {why}")));
    Ok((random? % NUMBER_LIMIT) | 1)
}

/// Returns the other holders that `decision` found expired for good.
fn losses(snapshot: &Snapshot, op: &Op, decision: &Decision) -> Vec<Entry> {
    let expired = decision.applied.events.iter().filter(|it| it.what == EventKind::Lost).map(|it| &it.entry);
    expired.filter(|held| held.id != op.id() && snapshot.has_lost(held)).cloned().collect()
}

impl Postgres {
    pub(super) fn operate(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<Outcome> {
        let sent = BootInstant::now();
        self.operate_on_tables(key, op, deadline).or_else(|error| {
            let renewed = self.renew_without_tables(key, op, sent).ok_or_else(|| self.outage_once_queued(op, error))?;
            Ok(Outcome::of(Ok(renewed), self))
        })
    }

    /// Makes the errors of a restore transient for a run that already waits or holds, and so has had its rights.
    fn outage_once_queued(&self, op: &Op, error: StoreError) -> StoreError {
        match error {
            _ if self.claims.is_empty() || !matches!(op, Op::Acquire(_)) => error,
            error if error.kind == Config && self.client.tables.are_unusable() => {
                StoreError { kind: Unavailable, ..error }
            }
            _ => client::as_outage(error),
        }
    }

    fn operate_on_tables(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<Outcome> {
        let mut waiter_limit = FIRST_WAITER_LIMIT;
        let mut conflicts = 0;
        loop {
            let sent = BootInstant::now();
            let snapshot = self.prepared_snapshot(key, Some(op), waiter_limit, deadline)?;
            // Check the memory after the first request, since a login may start threads whose stacks stay mapped.
            if matches!(op, Op::Acquire(_)) && !policy::has_memory(WORKING_MEMORY) {
                return Err(ProcessLimit.error("out of memory for the store's requests (see ulimit -v)"));
            }
            if let Some(newer) = &snapshot.newer {
                return Ok(Outcome::of(Ok(policy::result_if_held_by(newer, op)), self));
            }
            let grace = self.grace_for(&snapshot, deadline)?;
            let proposal = match self.propose((key, op), snapshot, waiter_limit, grace, (sent, deadline))? {
                Planning::Deferred(snapshot) => return self.defer(&snapshot, grace, deadline),
                Planning::NeedsWaiters => {
                    waiter_limit = waiter_limit.saturating_mul(WAITER_LIMIT_FACTOR).min(sql::ALL);
                    continue;
                }
                Planning::Proposed(proposal) => *proposal,
            };
            let lineup = match &proposal.snapshot.lineup {
                Some(lineup) if proposal.plan.is_heartbeat_of(op.id()) => Some(lineup.clone()),
                _ => {
                    let statements = format!("{}; {}", proposal.commit, proposal.flag.as_deref().unwrap_or_default());
                    self.client.write(&statements, deadline)?.get(1).map(inspect::lineup)
                }
            };
            if let Some(lineup) = lineup {
                return Ok(self.conclude((key, op), proposal, &lineup, deadline));
            }
            self.back_off(key, BootInstant::now().since(sent), conflicts, deadline)?;
            conflicts += 1;
        }
    }

    /// Applies `op` to a `snapshot` that was requested at `sent`, with up to `waiter_limit` waiters. Sends nothing.
    pub(super) fn propose(
        &self,
        (key, op): (&Key, &Op),
        snapshot: Snapshot,
        waiter_limit: usize,
        grace: Duration,
        (sent, deadline): (BootInstant, BootInstant),
    ) -> StoreResult<Planning> {
        let known_lease = self.claims.get(&(key.clone(), op.id())).and_then(|claim| claim.known_lease.as_ref());
        let Some(decision) = recovery::decide(&snapshot, op, known_lease, grace, BootInstant::now()) else {
            return Ok(Planning::Deferred(Box::new(snapshot)));
        };
        if !plan::has_enough_waiters(&snapshot, op, waiter_limit, &decision.state) {
            return Ok(Planning::NeedsWaiters);
        }
        let plan = Plan::of(&snapshot, op, &decision, new_version()?);
        // Give an acquire a server-side deadline, so that a frozen server cannot grant it after the client has given
        // up. Other operations may apply late.
        let left_us = ms(extended_wait::latest(deadline).left()) * 1000;
        let by_us = if matches!(op, Op::Acquire(_)) { snapshot.now_us + left_us } else { NUMBER_LIMIT };
        let woken = self.to_wake(key, op, &snapshot, &decision);
        let commit = sql::commit(self.schema(), key, &plan, op.id(), &woken, by_us);
        let pooled_ttl = pooler::leased_ttl(op, &decision.applied.result).filter(|_| self.client.is_pooled());
        let flag = pooled_ttl.map(|_| pooler::write_flag(self.schema(), snapshot.now_ms()));
        let pace = pooled_ttl.and_then(pooler::renew_after).map(Pace::RenewAfter);
        let losses = losses(&snapshot, op, &decision);
        Ok(Planning::Proposed(Box::new(Proposal { sent, snapshot, decision, plan, commit, flag, pace, losses })))
    }

    /// Returns the outcome of a `proposal` that has been committed.
    pub(super) fn conclude(
        &mut self,
        (key, op): (&Key, &Op),
        proposal: Proposal,
        lineup: &Lineup,
        deadline: BootInstant,
    ) -> Outcome {
        let Proposal { sent, snapshot, decision, plan, pace, losses, .. } = proposal;
        let Decision { mut applied, recovery, .. } = decision;
        if let OpResult::Acquire(AcquireResult::Waiting { position, .. }) = &mut applied.result {
            *position = lineup.position;
        }
        self.remember((key, op), &snapshot, &plan, lineup, sent);
        self.losses = losses;
        self.sweep_if_due(op, &snapshot, deadline);
        let pace = pace.or(self.offline_place().map(|_| Pace::Absent));
        Outcome { detail: applied.detail, recovery, pace, ..Outcome::of(Ok(applied.result), self) }
    }

    /// Renews an unexpired lease without a write while the tables are away. This is safe, since nothing is
    /// granted until a grace has followed. Otherwise rlock would stop a restore that runs under its own lock.
    fn renew_without_tables(&mut self, key: &Key, op: &Op, sent: BootInstant) -> Option<OpResult> {
        let Op::Renew(request) = op else { return None };
        let claim = self.claims.get_mut(&(key.clone(), request.id))?;
        let known_lease = claim.known_lease.as_mut().filter(|known_lease| BootInstant::now() < known_lease.ends)?;
        if !self.client.tables.are_unusable() || request.is_announcement() {
            return None;
        }
        known_lease.ends = known_lease.ends.max(sent + Duration::from_millis(request.ttl_ms));
        claim.version = UNSTORED;
        Some(OpResult::Renew(RenewResult::Renewed { left_ms: request.ttl_ms, restored: false }))
    }

    /// Reads a snapshot of `key`. First starts the grace after a possible loss of data.
    pub(super) fn prepared_snapshot(
        &mut self,
        key: &Key,
        op: Option<&Op>,
        waiter_limit: usize,
        deadline: BootInstant,
    ) -> StoreResult<Snapshot> {
        loop {
            let snapshot = self.snapshot(key, op, waiter_limit, deadline)?;
            if self.is_prepared(&snapshot) {
                return Ok(snapshot);
            } else if self.knows_first_seen(&snapshot) {
                self.client.begin_epoch(&snapshot, deadline)?;
            } else if let Some(assumed) = self.client.tables.assumed_first_seen(&snapshot) {
                return Ok(Snapshot { first_seen: Some(assumed), ..snapshot });
            } else {
                self.client.store_first_seen(&snapshot, deadline)?;
            }
        }
    }

    /// Whether the last request's `snapshot` shows that a run has begun an epoch on the present tables.
    pub(super) fn is_prepared(&self, snapshot: &Snapshot) -> bool {
        self.knows_first_seen(snapshot) && snapshot.epoch.is_some() && self.client.tables.have_origin(snapshot.origin)
    }

    fn knows_first_seen(&self, snapshot: &Snapshot) -> bool {
        snapshot.first_seen == Some(self.client.tables.first_seen(snapshot))
    }

    /// Sleeps before retrying after a conflict.
    /// Fails if another attempt as long as `took` would pass the deadline, since a timeout closes the connection.
    fn back_off(&self, key: &Key, took: Duration, conflicts: u32, deadline: BootInstant) -> StoreResult<()> {
        let pause = policy::jittered(took * conflicts);
        if deadline.left() < pause + took {
            let why = "the server is slow, or other runs keep changing that key; raise --store-timeout";
            return Err(Unavailable.error(format!("{}: no change of `{key}` came in time: {why}", self.client.url)));
        }
        self.client.sleep(BootInstant::now() + pause)
    }

    /// Occasionally deletes unused keys, as a best effort.
    /// Runs when a key is added, since some claims are never released.
    fn sweep_if_due(&mut self, op: &Op, snapshot: &Snapshot, deadline: BootInstant) {
        if snapshot.version == ABSENT && snapshot.rows.is_empty() && op.id().bits().is_multiple_of(SWEEP_EVERY) {
            let _ = self.client.write(&sql::sweep(self.schema(), snapshot.now_ms()), deadline);
        }
    }

    /// Returns the claims to notify. NOTIFY takes a server-wide lock, so only claims that must act are included.
    fn to_wake(&self, key: &Key, op: &Op, snapshot: &Snapshot, Decision { applied, .. }: &Decision) -> Vec<ClaimId> {
        let id = op.id();
        let served = applied.events.iter().filter(|event| event.what == EventKind::Served).map(|event| event.entry.id);
        let is_forced_out = matches!(op, Op::Release { .. } | Op::Revoke { .. })
            && !self.claims.contains_key(&(key.clone(), id))
            && snapshot.row(id).is_some_and(|row| row.claim.entry().is_some());
        let others = served.chain(applied.displaced.iter().copied()).filter(|other| *other != id);
        others.chain(is_forced_out.then_some(id)).collect()
    }

    fn remember(
        &mut self,
        (key, op): (&Key, &Op),
        snapshot: &Snapshot,
        plan: &Plan,
        lineup: &Lineup,
        sent: BootInstant,
    ) {
        let id = op.id();
        let before = self.claims.remove(&(key.clone(), id)).and_then(|claim| claim.place);
        let put = plan.puts.iter().find(|put| put.id == id).map(|put| (put.version, &put.claim));
        let kept = snapshot.row(id).filter(|row| !plan.deletions.contains(&(id, row.version)));
        let Some((version, claim)) = put.or(kept.map(|row| (row.version, &row.claim))) else { return };
        if claim.entry().is_none() || !matches!(op, Op::Acquire(_) | Op::Renew(_)) {
            return;
        }
        let known_lease = claim.holds.clone().map(|entry| KnownLease::of(entry, snapshot, sent));
        let is_waiting = claim.waits.is_some() && matches!(op, Op::Acquire(_));
        let place = is_waiting.then(|| Place::after(before, lineup, snapshot.now_ms(), (sent, BootInstant::now())));
        self.claims.insert((key.clone(), id), ClaimState { version, known_lease, place });
    }
}
