//! Finds evidence that the master which has just answered is still the master.
//!
//! One that is cut off goes on answering, and its successor knows nothing of that. So an answer counts if every replica
//! has it. One is not enough, since it may be cut off too. Otherwise a majority must vouch for the master, and must have
//! heard from it since a replica fell silent: the fault is then the replica's, and no failover will come of it.

use std::time::Duration;

use super::discovery::Discovery;
use super::vote::{NO_CONTACT, NO_PING_YET, Question, view_of_node, view_of_sentinel};
use super::{Router, Trust};
use crate::claim::{AcquireResult, ClaimId, Op, OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::net::dial::Endpoint;
use crate::store::redis::Redis;
use crate::store::redis::replicas::Replication;
use crate::store::redis::wait::sleep;
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// The replicas get a tenth of the time, within these bounds, before others are asked. A slower one counts later.
const PATIENCE: Duration = Duration::from_millis(100);
const LONGEST_PATIENCE: Duration = Duration::from_secs(1);
/// The pause between two questions to servers that await a ping.
const PAUSE: Duration = Duration::from_millis(200);
/// Two to the master, and enough to log in to another server and ask it.
const ROUND_TRIPS: u32 = 8;

/// What a request is about: a claim, or else a record.
pub(super) type Subject = Option<ClaimId>;

/// An answer that is not confirmed yet. Its request will be repeated, and what has happened since counts for that.
#[derive(Clone)]
pub(super) struct Doubt {
    master: Endpoint,
    since: BootInstant,
    /// What the master had written by then.
    offset: u64,
    /// The answer, if it was busy. The master has logged that, so it stands for as long as the master does.
    refusal: Option<OpResult>,
}

impl Doubt {
    /// The refusal of `node`, if its connection can still confirm that.
    pub(super) fn refusal_of(&self, node: &Redis) -> Option<OpResult> {
        self.refusal.clone().filter(|_| node.connector.url.endpoint == self.master && node.connection().is_up)
    }
}

impl Router {
    /// Whether somebody will act on `result`. To wait, or to stop a command, is safe on the word of any server.
    pub(super) fn is_relied_on(result: &OpResult) -> bool {
        match result {
            OpResult::Ask(result) => !matches!(result, AcquireResult::Waiting { .. }),
            OpResult::Renew(result) => matches!(result, RenewResult::Renewed { .. }),
            // Even that of a claim which never held carries its run's log entry.
            OpResult::Drop(_) => true,
            OpResult::Condemn(_) => false,
        }
    }

    /// Returns the `answer` to `op`, once it is confirmed if it needs to be.
    pub(super) fn confirmed(&mut self, op: &Op, answer: OpResult, deadline: BootInstant) -> StoreResult<OpResult> {
        if !Self::is_relied_on(&answer) {
            self.doubts.remove(&Some(op.id()));
        } else if let Err(error) = self.confirm(Some(op), deadline) {
            if let Some(doubt) = self.doubts.get_mut(&Some(op.id())) {
                doubt.refusal = matches!(answer, OpResult::Ask(AcquireResult::Busy { .. })).then_some(answer);
            }
            return Err(error);
        }
        Ok(answer)
    }

    /// Confirms the last answer of the most recent node, which was to `op` or else about a record.
    pub(super) fn confirm(&mut self, op: Option<&Op>, deadline: BootInstant) -> StoreResult<()> {
        if !self.confirms || self.is_direct {
            return Ok(());
        }
        let is_renewal = matches!(op, Some(Op::Renew(request)) if request.process && !request.is_announcement());
        // A cluster's pings are too far apart for a lease to wait for one. A run reclaims its lease from a new master.
        let needs_contact = !(is_renewal && self.is_cluster());
        let subject = op.map(Op::id);
        // The caller has allowed for one exchange, which is too little on a slow link.
        let needed = self.nodes[0].round_trips.shorter().unwrap_or_default() * ROUND_TRIPS;
        let deadline = deadline.max(BootInstant::now() + needed.min(timing::LONGEST_TRY));
        match self.await_evidence(subject, needs_contact, deadline) {
            Ok(()) => {
                self.doubts.remove(&subject);
                Ok(())
            }
            Err(StoreError::Cancelled) => Err(StoreError::Cancelled),
            Err(why) => {
                self.trust = Trust::Suspect;
                let master = self.nodes[0].name();
                let advice = "rlock doctor shows which servers are away";
                Err(StoreError::Indeterminate(format!("{} master {master}: {why} ({advice})", StoreError::UNCONFIRMED)))
            }
        }
    }

    /// Waits for the next ping while there is time, since not every caller repeats its request.
    fn await_evidence(&mut self, subject: Subject, needs_contact: bool, deadline: BootInstant) -> StoreResult<()> {
        let may_end = |why: &str| why.ends_with(NO_CONTACT) || why.ends_with(NO_PING_YET);
        loop {
            let evidence = self.seek_evidence(subject, needs_contact, deadline);
            let awaits_ping = matches!(&evidence, Err(StoreError::Unavailable(why)) if may_end(why));
            if !awaits_ping || deadline.left() < PAUSE * 2 + self.nodes[0].reply_margin() {
                return evidence;
            }
            sleep(&self.cancel, BootInstant::now() + PAUSE)?;
        }
    }

    fn seek_evidence(&mut self, subject: Subject, needs_contact: bool, deadline: BootInstant) -> StoreResult<()> {
        let node = &mut self.nodes[0];
        let master = node.connector.url.endpoint.clone();
        let known = self.topology.replicas_of(&master);
        let listed = node.replication(deadline)?;
        // The topology may be older than a replica.
        let all =
            known.max(listed.as_ref().map_or(0, Replication::least_replicas)).max(node.confirmed_with.unwrap_or(0));
        self.doubts.retain(|about, doubt| *about != subject || doubt.master == master);
        let offset = listed.as_ref().map_or(0, |listed| listed.offset);
        let doubt = self.doubts.entry(subject).or_insert(Doubt {
            master: master.clone(),
            since: BootInstant::now(),
            offset,
            refusal: None,
        });
        let Doubt { since, offset, .. } = *doubt;

        let awaited = listed.as_ref().map_or(known, Replication::responsive);
        let patience = (deadline.left() / 10).clamp(PATIENCE, LONGEST_PATIENCE);
        let patience = patience.min(deadline.left().saturating_sub(node.reply_margin()) / 2);
        let acknowledged = if awaited == 0 { Some(0) } else { node.acknowledged(awaited, patience, deadline)? };
        let mut copies = acknowledged.unwrap_or(0).min(awaited);
        let mut silence = None;
        let connected = listed.as_ref().map(|listed| listed.connected);
        if let Some(mut listed) = listed {
            let has_all_awaited = copies == awaited;
            if acknowledged.is_none() {
                self.ask_replicas(&mut listed, offset, BootInstant::now() + PATIENCE.min(deadline.left() / 2));
            }
            let behind =
                listed.replicas.iter().filter(|it| !it.silence.is_zero() || !has_all_awaited && it.offset < offset);
            copies = listed.replicas.len() - behind.clone().count();
            silence = behind.map(|replica| replica.silence.max(BootInstant::now().since(since))).min();
        }
        if copies < all {
            let doubted_for = BootInstant::now().since(since);
            let connected = connected.filter(|_| connected != self.nodes[0].confirmed_with);
            self.ask_majority(&Question { master, silence, connected, doubted_for, needs_contact }, deadline)?;
        }
        if copies >= all || needs_contact {
            self.nodes[0].confirmed_with = connected;
        }
        Ok(())
    }

    /// Stands in for WAIT, which not every login may use.
    fn ask_replicas(&self, listed: &mut Replication, offset: u64, deadline: BootInstant) {
        for replica in listed.replicas.iter_mut().filter(|it| it.offset < offset && it.silence.is_zero()) {
            let Some(endpoint) = &replica.endpoint else { continue };
            let mut client = Redis::new(self.deployment.node(endpoint), &self.options, self.cancel.clone());
            replica.offset = client.offset_in(&listed.history, deadline).unwrap_or(replica.offset);
        }
    }

    fn ask_majority(&mut self, question: &Question, deadline: BootInstant) -> StoreResult<()> {
        // Half is enough, since it leaves no majority for a failover.
        if let Some(service) = self.deployment.service.clone() {
            let named = self.deployment.seeds.len();
            let needed = self.topology.sentinels.max(named).div_ceil(2).min(named);
            let cancel = self.cancel.clone();
            let ask = |peer: &mut Redis| question.judge(&peer.name(), &view_of_sentinel(peer, &service, deadline)?);
            return self.discovery()?.poll(needed, &ask, &cancel, deadline);
        }
        // A redirect from the one node of the URL has named only one master.
        if self.topology.nodes.is_empty() {
            self.refresh(0, deadline)?;
        }
        let mut others = self.topology.masters();
        others.retain(|other| *other != question.master);
        let seeds = others.iter().map(|other| self.deployment.node(other)).collect();
        let ask = |peer: &mut Redis| question.judge(&peer.name(), &view_of_node(peer, &question.master, deadline)?);
        // The master itself is one of that half.
        Discovery::of(seeds, &self.deployment, &self.options)?.poll(others.len() / 2, &ask, &self.cancel, deadline)
    }
}
