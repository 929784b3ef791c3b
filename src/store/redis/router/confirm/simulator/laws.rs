//! The laws, which see what no client can.

use std::collections::BTreeSet;
use std::time::Duration;

use super::plan::{MasterFault, ReplicaFault, Side};
use super::servers::ORIGIN_MS;
use super::world::World;
use crate::claim::ClaimId;
use crate::clock::ms;
use crate::timing;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Law {
    /// Commands that exclude each other never run together.
    NoOverlap,
    /// Exclusive commands start with growing tokens.
    TokensGrow,
    /// Rule 1: no deadline is later than the lease on a server that may be promoted. A replica that has had a fault of
    /// its own is exempt, and its lack is left to recovery.
    DeadlineIsHonoured,
    /// Rule 2: the request of a run that has not started removes no claim of one that has.
    NoneDisplaced,
    /// Rule 3: a holder that reaches the majority, with a ttl that covers the failover, is not stopped.
    NoneStopped,
    AllEnd,
}

#[derive(Debug, Default)]
pub(super) struct Laws {
    pub(super) broken: Vec<(Law, String)>,
    /// What has happened in the world.
    pub(super) seen: BTreeSet<&'static str>,
    last_token: u64,
}

pub(super) fn claim(run: usize) -> ClaimId {
    ClaimId::from_bits(run as u128)
}

impl World {
    pub(super) fn require(&mut self, law: Law, is_kept: bool, run: usize) {
        if !is_kept {
            self.laws.broken.push((law, format!("run {run} at {} ms", self.servers.now)));
        }
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.clients.len()).filter(|run| self.clients[*run].is_running())
    }

    /// Call it before the command counts as running.
    pub(super) fn check_start(&mut self, run: usize, token: u64) {
        let is_shared = |run: usize| self.servers.plan.runs[run].is_shared;
        let is_alone = self.running().all(|other| is_shared(run) && is_shared(other));
        if !is_shared(run) {
            self.require(Law::TokensGrow, token > self.laws.last_token, run);
            self.laws.last_token = token;
        }
        self.require(Law::NoOverlap, is_alone, run);
    }

    pub(super) fn check_deadline(&mut self, run: usize, deadline: u64) {
        let servers = &self.servers;
        let honours =
            |server| servers.keys(server).holder(claim(run)).is_some_and(|held| held.until_ms >= ORIGIN_MS + deadline);
        let is_honoured = servers.possible_masters().into_iter().all(honours);
        self.require(Law::DeadlineIsHonoured, is_honoured || self.servers.plan.may_lose_writes(), run);
    }

    /// The running commands whose leases the majority's master has.
    pub(super) fn honoured(&self) -> Vec<usize> {
        let keys = self.servers.keys(self.servers.master());
        let holds =
            |run: &usize| keys.holder(claim(*run)).is_some_and(|held| held.until_ms > ORIGIN_MS + self.servers.now);
        self.running().filter(holds).collect()
    }

    /// `before` is what [`Self::honoured`] gave before a request of `run`.
    pub(super) fn check_request(&mut self, run: usize, before: &[usize]) {
        let after = self.honoured();
        let are_all_kept = before.iter().all(|holder| after.contains(holder));
        self.require(Law::NoneDisplaced, self.clients[run].is_running() || are_all_kept, run);
    }

    /// The command of `run` is told to stop.
    pub(super) fn check_stop(&mut self, run: usize) {
        let plan = &self.servers.plan;
        let spec = plan.runs[run];
        let ttl = Duration::from_millis(spec.ttl);
        let survived = ms(timing::survived_outage(ttl, timing::grace(ttl), None));
        // Without CLUSTER NODES, a live replica that has lost its master looks like the beginning of a failover, whose
        // timeout rlock cannot read. So does any silent replica that the client has never reached.
        let is_ambiguous = plan.replica_fault.as_ref().is_some_and(|(fault, _)| {
            !plan.may_read_contact
                && (*fault == ReplicaFault::Disconnected || !self.clients[run].has_reached_replicas())
        });
        let doubt = if is_ambiguous { 22_500 } else { 0 };
        let is_covered = match plan.master_fault {
            MasterFault::None => spec.ttl >= 30_000 && survived > doubt,
            // What `doctor` advises.
            _ => survived >= 2 * (plan.timeout + 2000) + doubt,
        };
        let has_majority = spec.side != Side::Minority || plan.master_fault == MasterFault::None;
        self.require(Law::NoneStopped, !(is_covered && has_majority), run);
    }
}
