//! The simulated primary, with the past states that its standby may have. It checks the invariants of each request.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Verdict, require, require_room};
use crate::claim::{AcquireResult, ClaimId, Entry, Op, OpResult, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::store::Recovery;
use crate::store::postgres::layout::Snapshot;
use crate::store::postgres::plan::Plan;
use crate::store::postgres::plan::tests::{commit, heartbeat};
use crate::store::postgres::recovery::{Decision, KnownLease, decide};
use crate::timing::RECOVERY_GRACE;

pub(super) struct Server {
    tables: Snapshot,
    /// The tables after each commit of this primary.
    commits: Vec<Snapshot>,
    versions: u64,
    is_traced: bool,
    pub(super) seen: BTreeSet<&'static str>,
}

impl Server {
    pub(super) fn new(is_traced: bool) -> Self {
        let tables = Snapshot { now_us: 1_000_000_000, epoch: Some(0), ..Snapshot::default() };
        Self { commits: vec![tables.clone()], tables, versions: 0, is_traced, seen: BTreeSet::new() }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.tables.now_ms()
    }

    /// Returns the simulated time as a run's clock shows it.
    pub(super) fn now(&self) -> BootInstant {
        BootInstant::at(Duration::from_millis(self.now_ms()))
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        self.tables.epoch
    }

    pub(super) fn version(&self, id: ClaimId) -> Option<u64> {
        self.tables.row(id).map(|row| row.version)
    }

    pub(super) fn pass(&mut self, time_ms: u64) {
        self.tables.now_us += time_ms * 1000;
    }

    pub(super) fn promote(&mut self, lag_ms: u64, outage_ms: u64) {
        let last = self.commits.iter().rposition(|tables| tables.now_ms() + lag_ms <= self.now_ms()).unwrap_or(0);
        self.tables = Snapshot { now_us: self.tables.now_us, epoch: None, ..self.commits.swap_remove(last) };
        self.commits = vec![self.tables.clone()];
        self.pass(outage_ms);
    }

    /// Applies `op`. Returns the result and the claim's lease if it holds, or `None` if the grace defers `op`.
    pub(super) fn apply(
        &mut self,
        op: &Op,
        known: Option<&KnownLease>,
    ) -> Verdict<Option<(OpResult, Option<KnownLease>)>> {
        // Every second claim refreshes its place as a waiter far back does, whatever the epoch and the grace.
        if op.id().bits().is_multiple_of(2) {
            heartbeat(&mut self.tables, op);
        }
        let began_ms = *self.tables.epoch.get_or_insert(self.tables.now_us / 1000);
        let is_in_grace = self.now_ms() < began_ms + ms(RECOVERY_GRACE);
        let Some(decision) = decide(&self.tables, op, known, RECOVERY_GRACE, self.now()) else {
            self.seen.insert("a grant put off");
            require(!matches!(op, Op::Release { .. } | Op::Revoke { .. }), "a claim can always be ended")?;
            return require(is_in_grace, "only the grace puts a request off").map(|()| None);
        };
        if self.is_traced {
            println!("{} in epoch {began_ms}: {op:?}\n  {:?}", self.now_ms(), decision.state);
        }
        let lease = known.filter(|known| self.now() < known.ends);
        let own = decision.state.holders.iter().find(|held| held.id == op.id()).zip(lease);
        let own = own.filter(|(held, lease)| held.since_ms == lease.entry.since_ms);
        let lasts = |(held, lease): (&Entry, &KnownLease)| held.until_ms >= ms(lease.ends.since_boot());
        require(own.is_none_or(lasts), "a lease is put back in full")?;
        self.check_holders(op, lease.is_some(), &decision, is_in_grace)?;
        if known.is_some_and(|known| known.epoch != began_ms) {
            self.check_proof(op, &decision, is_in_grace)?;
        }
        self.versions += 1;
        let plan = Plan::of(&self.tables, op, &decision, self.versions);
        require(commit(&mut self.tables, plan), "a plan stands if nobody comes in between")?;
        self.commits.push(self.tables.clone());
        let held = self.tables.row(op.id()).and_then(|row| row.claim.holds.clone());
        Ok(Some((decision.applied.result, held.map(|entry| KnownLease::of(entry, &self.tables, self.now())))))
    }

    fn holders(&self) -> Vec<Entry> {
        self.tables.state().holders.into_iter().filter(|held| held.until_ms > self.now_ms()).collect()
    }

    fn check_holders(&mut self, op: &Op, has_lease: bool, decision: &Decision, is_in_grace: bool) -> Verdict {
        let (before, after) = (self.holders(), &decision.state.holders);
        let is_granted = matches!(decision.applied.result, OpResult::Acquire(AcquireResult::Granted { .. }));
        require(!(is_in_grace && is_granted), "nothing is granted in the grace")?;
        require(decision.header.token >= self.tables.header.token, "the token never falls")?;
        require_room(after)?;
        let tombstones = self.tables.state().tombstones;
        for new in after.iter().filter(|new| before.iter().all(|old| old.id != new.id)) {
            require(!is_in_grace || new.id == op.id() && has_lease, "only a lease that lasts enters in the grace")?;
            require(tombstones.iter().all(|it| it.id != new.id || it.revoked), "a released claim stays away")?;
            require(decision.header.token >= new.token, "the key's token is at least a holder's")?;
        }
        for old in before.iter().filter(|old| old.id != op.id() && after.iter().all(|new| new.id != old.id)) {
            self.seen.insert("a holder displaced");
            require(has_lease && self.tables.is_old(old.id), "only a reclaim displaces, and only an earlier holder")?;
        }
        Ok(())
    }

    /// Checks that a renewal which reclaims a lost lock reports that. After the grace it must also report that another
    /// run may have held the key meanwhile.
    fn check_proof(&mut self, op: &Op, decision: &Decision, is_in_grace: bool) -> Verdict {
        let OpResult::Renew(RenewResult::Renewed { restored, .. }) = decision.applied.result else { return Ok(()) };
        if self.holders().iter().any(|held| held.id == op.id()) {
            return Ok(());
        }
        let is_unproven = decision.recovery == Some(Recovery::UnprovenReclaim);
        self.seen.insert(if is_unproven { "an unproven reclaim" } else { "a reclaim" });
        require(restored && is_unproven != is_in_grace, "a reclaim is reported, and after the grace as unproven")
    }
}
