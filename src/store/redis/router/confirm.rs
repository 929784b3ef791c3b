//! Confirms that a reply came from the current master. The submodules decide, and this file sends their requests.
//!
//! Missing permissions slow down or weaken the confirmation:
//!
//! Without `+wait`, the client queries the replicas itself. If it cannot reach them, each confirmation waits up to a
//! second for their report to the master.
//!
//! Without `+cluster|nodes`, a replica whose port is closed counts as dead if the master has lost it too. After a
//! replica falls silent, runs wait for up to 23 s as they start or end, which covers a `cluster-node-timeout` up to the
//! default.
//!
//! Without `+info`, the sentinels or masters are trusted until they notice a partition, and grants until then can be
//! lost. Without `+info` or `+cluster|slots`, a plain `redis://` URL gets no confirmation from its cluster.
//!
//! Without `+sentinel|replicas`, each run waits for the sentinels' next ping while a replica is dead. Without
//! `+sentinel|sentinels`, only the URL's sentinels are queried, and are trusted even if they are a minority.

mod confirmation;
mod kind;
mod memory;
mod question;
mod voters;

#[cfg(test)]
mod simulator;

use std::time::Duration;

use redis::cmd;

use self::confirmation::{Case, ConfirmStep, Confirmation, StepResult};
use self::kind::ReplyKind;
pub(super) use self::memory::ConfirmMemory;
use self::memory::RequestSubject;
use super::topology::Topology;
use super::{Router, Trust};
use crate::claim::OpResult;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::dial::Endpoint;
use crate::net::extended_wait;
use crate::store::StoreErrorKind::{Cancelled, Indeterminate, Unavailable};
use crate::store::doctor::in_parallel;
use crate::store::redis::acl;
use crate::store::redis::client::Client;
use crate::store::redis::recovery::{WitnessSnapshot, Witnesses};
use crate::store::redis::replicas::ReplicaProbe;
use crate::store::redis::wait::sleep;
use crate::store::{OpRequest, Reason, StoreError, StoreResult};

/// The round-trip time above which WAIT is pipelined with `INFO replication`, to save a round trip.
const SLOW: Duration = Duration::from_secs(1);

/// A request whose reply may have to be confirmed as the current master's, and the holders that its claim knew before.
pub(super) struct Pending<'a> {
    request: OpRequest<'a>,
    sent: BootInstant,
    before: WitnessSnapshot,
}

impl Router {
    /// Saves the time and the holders that the claim knows, in case the reply to `request` comes from a replaced
    /// master. Call before sending `request`.
    pub(super) fn pending<'a>(&mut self, request: OpRequest<'a>) -> Pending<'a> {
        let before = self.with_witnesses(request.key, |witnesses| witnesses.snapshot(request.op.id()));
        Pending { request, sent: BootInstant::now(), before }
    }

    /// Confirms, if necessary, that `answer` came from the current master. Returns the result for the caller.
    pub(super) fn confirmed(
        &mut self,
        pending: Pending<'_>,
        answer: StoreResult<OpResult>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        self.confirmed_with(pending, answer, &mut None, deadline)
    }

    /// Confirms that `answer` came from the current master. Caches the `verdict`, so that a batch is checked only once.
    pub(super) fn confirmed_with(
        &mut self,
        Pending { request, sent, before }: Pending<'_>,
        answer: StoreResult<OpResult>,
        verdict: &mut Option<StoreResult<Duration>>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        let OpRequest { key, op, .. } = request;
        let Ok(answer) = answer else {
            // Forget any holders just learnt: the server may have sent a reply that `--wait-replicas` then rejected.
            self.with_witnesses(key, |witnesses| witnesses.restore(before));
            return answer;
        };
        let shows_new_holders = self.with_witnesses(key, |witnesses| witnesses.has_new_holders(&before));
        let Some(kind) = ReplyKind::of(op, &answer, shows_new_holders) else {
            self.memory.forget_unconfirmed(Some(op.id()));
            return Ok(answer);
        };
        let verdict = verdict.get_or_insert_with(|| match kind {
            ReplyKind::Holders if self.is_direct => {
                self.nodes[0].client.replicate(key, deadline).map(|()| Duration::ZERO)
            }
            _ => self.confirm(Some(op.id()), kind.clone(), sent, deadline),
        });
        self.with_witnesses(key, |witnesses| kind.settle(answer, verdict.clone(), witnesses, before))
    }

    /// Forgets earlier replies to the claims in `batch` that were not confirmed as the current master's. Call before
    /// sending it: a batch is confirmed as a whole, but evidence from one claim's try does not apply to the others.
    pub(super) fn forget_unconfirmed(&mut self, batch: &[OpRequest<'_>]) {
        for request in batch {
            self.memory.forget_unconfirmed(Some(request.op.id()));
        }
    }

    /// Confirms that the last reply, to a read or write of a record, came from the current master.
    pub(super) fn confirm_record(&mut self, deadline: BootInstant) -> StoreResult<()> {
        self.confirm(None, ReplyKind::Record, BootInstant::now(), deadline).map(drop)
    }

    /// Runs `action` on what this client has seen of the holders of `key`, which the most recently used node keeps.
    fn with_witnesses<T>(&mut self, key: &Key, action: impl FnOnce(&mut Witnesses) -> T) -> T {
        match self.nodes.first_mut() {
            Some(node) => node.witnesses.with(key, action),
            None => action(&mut Witnesses::default()),
        }
    }

    /// Confirms that the node used last was still the master when it replied. Returns how much to subtract from a lease
    /// in that reply.
    fn confirm(
        &mut self,
        subject: RequestSubject,
        kind: ReplyKind,
        sent: BootInstant,
        deadline: BootInstant,
    ) -> StoreResult<Duration> {
        if !self.confirms || self.is_direct {
            return Ok(Duration::ZERO);
        }
        let began = BootInstant::now();
        let holds_up_run = !matches!(kind, ReplyKind::Renewal | ReplyKind::Holders);
        let node = &self.nodes[0].client;
        let name = node.name();
        let master = node.url().endpoint.clone();
        let case = Case {
            subject,
            kind,
            sent,
            deadline,
            is_cluster: self.is_cluster(),
            known: self.topology.replicas_of(&master),
            announced: self.topology.replica_endpoints(&master).to_vec(),
            master: master.clone(),
            round_trip: node.round_trip().unwrap_or_default(),
            reply_margin: node.reply_margin(),
        };
        let mut confirmation = Confirmation::new(case, &mut self.memory, began);
        let verdict = self.run_confirmation(&mut confirmation, &master);

        let missing = confirmation.missing_permissions();
        let remedy = (!missing.is_empty()).then(|| format!("give this user {}", acl::grants(missing)));
        if let Some(remedy) = remedy.as_ref()
            && holds_up_run
        {
            let is_worth_a_warning = self.memory.add_delay(BootInstant::now().since(began));
            if is_worth_a_warning {
                self.nodes[0].warning = Some(format!("it is slow to confirm the master {name}; {remedy}"));
            }
        }
        if verdict.is_ok() && confirmation.has_trusted_silence() {
            let is_first = self.memory.note_trusted_silence();
            if is_first {
                let what = format!("a replica of {name} is silent, and the lock is safe only if that replica is dead");
                self.nodes[0].warning = Some(format!("{what}; give this user '+cluster|nodes', which would tell"));
            }
        }
        match verdict {
            Ok(_) | Err(StoreError { kind: Cancelled, .. }) => verdict,
            Err(why) => {
                self.trust = Trust::Suspect;
                let advice = remedy.map_or_else(String::new, |remedy| format!("; {remedy}"));
                let advice = format!("rlock doctor shows which servers are away{advice}");
                let text = format!("cannot confirm the master {name}: {why} ({advice})");
                Err(Indeterminate.error(text).because(Reason::Unconfirmed))
            }
        }
    }

    fn run_confirmation(&mut self, confirmation: &mut Confirmation, master: &Endpoint) -> StoreResult<Duration> {
        let deadline = confirmation.deadline();
        let mut rejected_by = String::new();
        let mut step = ConfirmStep::ListReplicas;
        let mut copies = 0;
        loop {
            let reply = match step {
                // Pipeline INFO and WAIT on a slow server, where a third round trip could lose the lease.
                ConfirmStep::ListReplicas
                    if extended_wait::was_needed() || self.nodes[0].client.round_trip() > Some(SLOW) =>
                {
                    let count = self.topology.replicas_of(master);
                    let listed;
                    (listed, copies) =
                        self.nodes[0].client.replication_and_copies(count, confirmation::MIN_REPLICA_WAIT, deadline)?;
                    StepResult::Replication(listed)
                }
                ConfirmStep::AwaitReplicas { count, .. } if copies >= count => StepResult::Acknowledged(Ok(copies)),
                ConfirmStep::ListReplicas => StepResult::Replication(self.nodes[0].client.replication(deadline)?),
                ConfirmStep::CountReplicas => StepResult::Counted(self.own_count_of_replicas(master, deadline)?),
                ConfirmStep::AwaitReplicas { count, timeout } => {
                    StepResult::Acknowledged(self.nodes[0].client.acknowledged(count, timeout, deadline)?)
                }
                ConfirmStep::ProbeReplicas { endpoints, replid, timeout } => {
                    StepResult::Probed(self.probe(&endpoints, &replid, BootInstant::now() + timeout))
                }
                ConfirmStep::AskVoters(question) => {
                    let vote = self.ask_voters(master, &question, deadline)?;
                    StepResult::Voted(vote.map_err(|(rejection, voter)| {
                        rejected_by = voter;
                        rejection
                    }))
                }
                ConfirmStep::Pause(time) => {
                    sleep(&self.cancel, BootInstant::now() + time).map(|()| StepResult::Paused)?
                }
                ConfirmStep::Done(verdict) => {
                    return verdict.map_err(|rejection| Unavailable.error(format!("{rejected_by} {rejection}")));
                }
            };
            step = confirmation.next(reply, &mut self.memory, BootInstant::now());
        }
    }

    /// Returns how many live replicas `master` lists for itself in CLUSTER SLOTS. It must be the node used last.
    fn own_count_of_replicas(&mut self, master: &Endpoint, deadline: BootInstant) -> StoreResult<usize> {
        let slots = self.nodes[0].client.after_write(cmd("CLUSTER").arg("SLOTS"), deadline)?;
        Ok(slots.map_or(0, |slots| Topology::of_cluster(&slots, master).replicas_of(master)))
    }

    fn probe(&self, replicas: &[Endpoint], replid: &str, deadline: BootInstant) -> Vec<ReplicaProbe> {
        let Self { deployment, options, cancel, .. } = self;
        in_parallel(replicas, |replica| {
            Client::new(deployment.node(replica), options, cancel.clone()).probe(replid, deadline)
        })
    }
}
