//! Acquire, renew, release and revoke: reads a key, applies the rule, and commits, until nobody has come in between.

use std::time::Duration;

use super::layout::{Excerpt, NUMBER_LIMIT};
use super::plan::{self, Plan};
use super::recovery::{self, Decision, Witness};
use super::wait::Place;
use super::{ClaimState, Postgres, sql};
use crate::claim::{AcquireResult, ClaimId, Entry, EventKind, Op, OpResult, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::net::extended_wait;
use crate::store::records::ABSENT;
use crate::store::{Outcome, Pace, Recovery, StoreError, StoreResult, policy};

/// The waiters in a first excerpt: in a hand-over one is served and one stays. A wider one has this many times more.
const FIRST_REACH: usize = 4;
const WIDER: usize = 8;
/// One claim in this many, chosen by its random id, deletes keys that are out of use.
const SWEEP_EVERY: u128 = 32;
/// In bytes. Without it, a run could get its lock and then be unable to release it.
const WORKING_MEMORY: usize = 512 << 10;
/// No row has an even version, so the first poll that finds the tables wakes the claim.
const UNSTORED: u64 = 2;

pub(super) fn new_version() -> StoreResult<u64> {
    let random = getrandom::u64().map_err(|why| StoreError::HostExhausted(format!("cannot get random numbers: {why}")));
    Ok((random? % NUMBER_LIMIT) | 1)
}

/// One that is paused, or whose renewal a promotion has lost, may yet come back.
fn losses(excerpt: &Excerpt, op: &Op, decision: &Decision) -> Vec<Entry> {
    let expired = decision.applied.events.iter().filter(|it| it.what == EventKind::Lost).map(|it| &it.entry);
    let is_final = |held: &&Entry| policy::is_lost(held, excerpt.now_ms()) && !excerpt.is_old(held.id);
    expired.filter(|held| held.id != op.id()).filter(is_final).cloned().collect()
}

impl Postgres {
    pub(super) fn operate(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<Outcome> {
        let sent = BootInstant::now();
        self.operate_on_tables(key, op, deadline).or_else(|error| {
            let renewed = self.renew_without_tables(key, op, sent).ok_or(error)?;
            Ok(Outcome::of(Ok(renewed), self))
        })
    }

    fn operate_on_tables(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<Outcome> {
        let witness = self.claims.get(&(key.clone(), op.id())).and_then(|claim| claim.witness.clone());
        let mut reach = FIRST_REACH;
        let mut conflicts = 0;
        loop {
            let sent = BootInstant::now();
            let excerpt = self.prepared_excerpt(key, Some(op), reach, deadline)?;
            // Only now, since a login may start threads, whose stacks stay mapped.
            if matches!(op, Op::Ask(_)) && !policy::has_memory(WORKING_MEMORY) {
                return Err(StoreError::ProcessLimit("out of memory for the store's requests (see ulimit -v)".into()));
            }
            if let Some(newer) = &excerpt.newer {
                return Ok(Outcome::of(Ok(policy::result_beside(newer, op)), self));
            }
            let grace = self.grace_for(&excerpt, deadline)?;
            let Some(mut decision) = recovery::decide(&excerpt, op, witness.as_ref(), grace, BootInstant::now()) else {
                return Ok(self.put_off(&excerpt, grace));
            };
            if !plan::is_wide_enough(&excerpt, op, reach, &decision.state) {
                reach = reach.saturating_mul(WIDER).min(sql::ALL);
                continue;
            }
            let plan = Plan::of(&excerpt, op, &decision, new_version()?);
            // A frozen server must not grant what its client has given up. A release may come at any time.
            let left_us = ms(extended_wait::latest(deadline).left()) * 1000;
            let by_us = if matches!(op, Op::Ask(_)) { excerpt.now_us + left_us } else { NUMBER_LIMIT };
            let woken = self.to_wake(key, op, &excerpt, &decision);
            let mut commit = sql::commit(self.schema(), key, &plan, op.id(), &woken, by_us);
            let pace = self.protect_lease(&mut commit, op, &decision.applied.result, excerpt.now_ms());
            let rows = self.client.write(&commit, deadline)?;
            if let [_, counted] = &rows[..] {
                if let OpResult::Ask(AcquireResult::Waiting { position, .. }) = &mut decision.applied.result {
                    *position = counted.parse::<usize>(0)?.max(1);
                }
                self.remember((key, op), &excerpt, &plan, &decision.applied.result, sent);
                self.losses = losses(&excerpt, op, &decision);
                self.sweep_if_due(op, &excerpt, deadline);
                let Decision { applied, recovery, .. } = decision;
                return Ok(Outcome { detail: applied.detail, recovery, pace, ..Outcome::of(Ok(applied.result), self) });
            }
            self.back_off(key, BootInstant::now().since(sent), conflicts, deadline)?;
            conflicts += 1;
        }
    }

    /// While a restore has the tables, nothing is granted, and a grace follows. So a lease that still lasts is renewed
    /// without them, or else rlock would stop a restore that runs under it half-way.
    fn renew_without_tables(&mut self, key: &Key, op: &Op, sent: BootInstant) -> Option<OpResult> {
        let Op::Renew(request) = op else { return None };
        let claim = self.claims.get_mut(&(key.clone(), request.id))?;
        let witness = claim.witness.as_mut().filter(|witness| BootInstant::now() < witness.ends)?;
        if !self.client.tables.are_away() || request.is_announcement() {
            return None;
        }
        witness.ends = witness.ends.max(sent + Duration::from_millis(request.ttl_ms));
        claim.version = UNSTORED;
        Some(OpResult::Renew(RenewResult::Renewed { left_ms: request.ttl_ms, restored: false }))
    }

    /// The outcome of an operation that has to wait for the end of the `grace`.
    fn put_off(&mut self, excerpt: &Excerpt, grace: Duration) -> Outcome {
        // The holders need a connection to reclaim their locks.
        self.client.make_room();
        let error =
            policy::in_grace(&format!("{} has new tables, or", self.client.url), recovery::grace_left(excerpt, grace));
        let pace = (grace > self.grace).then_some(Pace::LongGrace);
        Outcome { recovery: Some(Recovery::Grace), pace, ..Outcome::of(Err(error), self) }
    }

    /// First creates the tables, or begins an epoch, if that is needed.
    pub(super) fn prepared_excerpt(
        &mut self,
        key: &Key,
        op: Option<&Op>,
        reach: usize,
        deadline: BootInstant,
    ) -> StoreResult<Excerpt> {
        loop {
            match self.excerpt(key, op, reach, deadline)? {
                Some(excerpt) if excerpt.epoch.is_some() && self.client.tables.have_origin(excerpt.origin) => {
                    return Ok(excerpt);
                }
                Some(excerpt) => self.client.begin_epoch(&excerpt, deadline)?,
                None => self.client.create_tables(deadline)?,
            }
        }
    }

    /// Pauses after a try that `took` so long. One that the deadline cut short would cost the connection.
    fn back_off(&self, key: &Key, took: Duration, conflicts: u32, deadline: BootInstant) -> StoreResult<()> {
        let pause = policy::jittered(took * conflicts);
        if deadline.left() < pause + took {
            let why = "the server is slow, or other runs keep changing that key; raise --store-timeout";
            return Err(StoreError::Unavailable(format!(
                "{}: no change of `{key}` came in time: {why}",
                self.client.url
            )));
        }
        self.client.sleep(BootInstant::now() + pause)
    }

    /// Best effort. It falls to those who add a key, since some claims are never released.
    fn sweep_if_due(&mut self, op: &Op, excerpt: &Excerpt, deadline: BootInstant) {
        if excerpt.version == ABSENT && excerpt.rows.is_empty() && op.id().bits().is_multiple_of(SWEEP_EVERY) {
            let _ = self.client.write(&sql::sweep(self.schema(), excerpt.now_ms()), deadline);
        }
    }

    /// A notification takes a lock on the whole server, so only those get one who must act.
    fn to_wake(&self, key: &Key, op: &Op, excerpt: &Excerpt, Decision { applied, .. }: &Decision) -> Vec<ClaimId> {
        let id = op.id();
        let served = applied.events.iter().filter(|event| event.what == EventKind::Served).map(|event| event.entry.id);
        let is_forced_out = matches!(op, Op::Drop { .. } | Op::Condemn { .. })
            && !self.claims.contains_key(&(key.clone(), id))
            && excerpt.row(id).is_some_and(|row| row.claim.entry().is_some());
        let others = served.chain(applied.displaced.iter().copied()).filter(|other| *other != id);
        others.chain(is_forced_out.then_some(id)).collect()
    }

    fn remember(
        &mut self,
        (key, op): (&Key, &Op),
        excerpt: &Excerpt,
        plan: &Plan,
        result: &OpResult,
        sent: BootInstant,
    ) {
        let id = op.id();
        let before = self.claims.remove(&(key.clone(), id));
        let put = plan.puts.iter().find(|put| put.id == id).map(|put| (put.version, &put.claim));
        let kept = excerpt.row(id).filter(|row| !plan.deletions.contains(&(id, row.version)));
        let Some((version, claim)) = put.or(kept.map(|row| (row.version, &row.claim))) else { return };
        if claim.entry().is_none() || !matches!(op, Op::Ask(_) | Op::Renew(_)) {
            return;
        }
        let witness = claim.holds.clone().map(|entry| Witness::of(entry, excerpt, sent));
        let place = match result {
            OpResult::Ask(AcquireResult::Waiting { position, .. }) => {
                Some(Place::after(before.and_then(|claim| claim.place), *position, sent))
            }
            _ => None,
        };
        self.claims.insert((key.clone(), id), ClaimState { version, witness, place });
    }
}
