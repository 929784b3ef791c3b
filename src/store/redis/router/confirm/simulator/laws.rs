//! The simulation's invariants, checked against global state that no client can see.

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
    /// No run's deadline is later than its lease on a server that may be promoted. A replica with a fault of its own is
    /// exempt: recovery handles the writes that it missed.
    DeadlineIsHonoured,
    /// A request from a run whose command has not started never removes the claim of a running command.
    NoneDisplaced,
    /// A holder that reaches the majority, with a ttl that covers the failover, is not stopped.
    NoneStopped,
    AllEnd,
}

#[derive(Debug, Default)]
pub(super) struct Laws {
    pub(super) broken: Vec<(Law, String)>,
    /// The kinds of event that have occurred in this simulation.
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

    /// Checks mutual exclusion and token order when a command starts. Call before the command counts as running.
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

    /// Returns the running commands that have a valid lease on the majority's master.
    pub(super) fn honoured(&self) -> Vec<usize> {
        let keys = self.servers.keys(self.servers.master());
        let holds =
            |run: &usize| keys.holder(claim(*run)).is_some_and(|held| held.until_ms > ORIGIN_MS + self.servers.now);
        self.running().filter(holds).collect()
    }

    /// Checks that a request of `run` displaced no running holder, unless `run` is running too. `before` is the result
    /// of [`Self::honoured`] before the request.
    pub(super) fn check_request(&mut self, run: usize, before: &[usize]) {
        let after = self.honoured();
        let are_all_kept = before.iter().all(|holder| after.contains(holder));
        self.require(Law::NoneDisplaced, self.clients[run].is_running() || are_all_kept, run);
    }

    /// Checks that stopping the command of `run` is justified: it is partitioned, or its ttl is too short for the
    /// fault.
    pub(super) fn check_stop(&mut self, run: usize) {
        let plan = &self.servers.plan;
        let spec = plan.runs[run];
        let ttl = Duration::from_millis(spec.ttl);
        let survived = ms(timing::survived_outage(ttl, timing::default_kill_delay(ttl), None));
        // Without CLUSTER NODES, a live replica that has lost its master looks like the beginning of a failover, whose
        // timeout rlock cannot read. So does any silent replica that the client has never reached.
        let is_ambiguous = plan.replica_fault.as_ref().is_some_and(|(fault, _)| {
            !plan.may_read_contact
                && (*fault == ReplicaFault::Disconnected || !self.clients[run].has_reached_replicas())
        });
        let extra_wait = if is_ambiguous { 22_500 } else { 0 };
        let is_covered = match plan.master_fault {
            MasterFault::None => spec.ttl >= 30_000 && survived > extra_wait,
            // The ttl must survive twice the failover time, as `doctor` advises.
            _ => survived >= 2 * (plan.timeout + 2000) + extra_wait,
        };
        let has_majority = spec.side != Side::Minority || plan.master_fault == MasterFault::None;
        self.require(Law::NoneStopped, !(is_covered && has_majority), run);
    }
}
