//! Acquire, renew, release and revoke: reads a key, applies the rule, and commits, until nobody has come in between.

use std::time::Duration;

use super::layout::{Excerpt, NUMBER_LIMIT};
use super::plan::{self, Plan};
use super::recovery::{self, Decision, Witness};
use super::wait::Place;
use super::{ClaimState, Postgres, sql};
use crate::claim::{AcquireResult, ClaimId, Entry, EventKind, Op, OpResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::records::ABSENT;
use crate::store::{Outcome, Recovery, StoreError, StoreResult, policy};

/// The waiters in a first excerpt: in a hand-over one is served and one stays. A wider one has this many times more.
const FIRST_REACH: usize = 4;
const WIDER: usize = 8;
/// One claim in this many, chosen by its random id, deletes keys that are out of use.
const SWEEP_EVERY: u128 = 32;
/// In bytes. Without it, a run could get its lock and then be unable to release it.
const WORKING_MEMORY: usize = 512 << 10;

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
        let witness = self.claims.get(&(key.clone(), op.id())).and_then(|claim| claim.witness.clone());
        let mut reach = FIRST_REACH;
        let mut conflicts = 0;
        loop {
            let sent = BootInstant::now();
            let excerpt = self.prepared_excerpt(key, op, reach, deadline)?;
            // Only now, since a login may start threads, whose stacks stay mapped.
            if matches!(op, Op::Ask(_)) && !policy::has_memory(WORKING_MEMORY) {
                return Err(StoreError::ProcessLimit("out of memory for the store's requests (see ulimit -v)".into()));
            }
            if let Some(newer) = &excerpt.newer {
                return Ok(Outcome::of(Ok(policy::result_beside(newer, op)), self));
            }
            let Some(mut decision) = recovery::decide(&excerpt, op, witness.as_ref(), self.grace, BootInstant::now())
            else {
                let error = policy::in_grace(&self.client.url, recovery::grace_left(&excerpt, self.grace));
                return Ok(Outcome { recovery: Some(Recovery::Grace), ..Outcome::of(Err(error), self) });
            };
            if !plan::is_wide_enough(&excerpt, op, reach, &decision.state) {
                reach = reach.saturating_mul(WIDER).min(sql::ALL);
                continue;
            }
            let plan = Plan::of(&excerpt, op, &decision, new_version()?);
            // A frozen server must not grant what its client has given up. A release may come at any time.
            let by_us =
                if matches!(op, Op::Ask(_)) { excerpt.now_us + ms(deadline.left()) * 1000 } else { NUMBER_LIMIT };
            let woken = self.to_wake(key, op, &excerpt, &decision);
            let rows = self.client.write(&sql::commit(self.schema(), key, &plan, op.id(), &woken, by_us), deadline)?;
            if let [_, counted] = &rows[..] {
                if let OpResult::Ask(AcquireResult::Waiting { position, .. }) = &mut decision.applied.result {
                    *position = counted.parse::<usize>(0)?.max(1);
                }
                self.remember((key, op), &excerpt, &plan, &decision.applied.result, sent);
                self.losses = losses(&excerpt, op, &decision);
                self.sweep_if_due(op, &excerpt, deadline);
                let Decision { applied, recovery, .. } = decision;
                return Ok(Outcome { detail: applied.detail, recovery, ..Outcome::of(Ok(applied.result), self) });
            }
            self.back_off(key, BootInstant::now().since(sent), conflicts, deadline)?;
            conflicts += 1;
        }
    }

    /// First creates the tables, or begins an epoch, if that is needed.
    fn prepared_excerpt(&mut self, key: &Key, op: &Op, reach: usize, deadline: BootInstant) -> StoreResult<Excerpt> {
        loop {
            match self.excerpt(key, Some(op), reach, deadline)? {
                Some(excerpt) if excerpt.epoch.is_some() => return Ok(excerpt),
                Some(_) => drop(self.client.write(&sql::begin_epoch(self.schema()), deadline)?),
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
        let witness = claim.holds.clone().map(|entry| Witness {
            epoch: plan.conditions.epoch,
            ends: sent + Duration::from_millis(entry.until_ms.saturating_sub(excerpt.now_ms())),
            entry,
        });
        let place = match result {
            OpResult::Ask(AcquireResult::Waiting { position, .. }) => {
                Some(Place::after(before.and_then(|claim| claim.place), *position, sent))
            }
            _ => None,
        };
        self.claims.insert((key.clone(), id), ClaimState { version, witness, place });
    }
}
