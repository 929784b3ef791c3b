//! Confirms that an answer came from the current master. The submodules decide, and this file sends their requests.

mod inquiry;
mod memory;
mod question;
mod stake;
mod voters;

#[cfg(test)]
mod simulator;

use std::time::Duration;

use redis::cmd;

use self::inquiry::{Case, Inquiry, Reply, Step};
pub(super) use self::memory::Memory;
use self::memory::Subject;
use self::stake::Stake;
use super::topology::Topology;
use super::{Router, Trust};
use crate::claim::OpResult;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::dial::Endpoint;
use crate::net::extended_wait;
use crate::store::doctor::in_parallel;
use crate::store::redis::acl;
use crate::store::redis::client::Client;
use crate::store::redis::recovery::{Snapshot, Witnesses};
use crate::store::redis::replicas::Probe;
use crate::store::redis::wait::sleep;
use crate::store::{OpRequest, StoreError, StoreResult};

/// From this round trip on, WAIT is sent before the master has listed its replicas.
const SLOW: Duration = Duration::from_secs(1);

/// A request whose answer may need confirming, and what its claim knew before it.
pub(super) struct Pending<'a> {
    request: OpRequest<'a>,
    sent: BootInstant,
    before: Snapshot,
}

impl Router {
    /// Call it before `request` is sent.
    pub(super) fn pending<'a>(&mut self, request: OpRequest<'a>) -> Pending<'a> {
        let before = self.with_witnesses(request.key, |witnesses| witnesses.snapshot(request.op.id()));
        Pending { request, sent: BootInstant::now(), before }
    }

    /// What is left of the `answer` to a request once it has been confirmed, if it needs to be.
    pub(super) fn confirmed(
        &mut self,
        pending: Pending<'_>,
        answer: StoreResult<OpResult>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        self.confirmed_with(pending, answer, &mut None, deadline)
    }

    /// The same for each answer of a batch. They came in one reply, so one `verdict` serves all.
    pub(super) fn confirmed_with(
        &mut self,
        Pending { request, sent, before }: Pending<'_>,
        answer: StoreResult<OpResult>,
        verdict: &mut Option<StoreResult<Duration>>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        let OpRequest { key, op, .. } = request;
        let Ok(answer) = answer else {
            // There may have been an answer that `--wait-replicas` did not accept.
            self.with_witnesses(key, |witnesses| witnesses.restore(before));
            return answer;
        };
        let shows_new_holders = self.with_witnesses(key, |witnesses| witnesses.has_new_holders(&before));
        let Some(stake) = Stake::of(op, &answer, shows_new_holders) else {
            self.memory.forget_doubt(Some(op.id()));
            return Ok(answer);
        };
        let verdict = verdict.get_or_insert_with(|| match stake {
            Stake::Holders if self.is_direct => self.nodes[0].client.replicate(key, deadline).map(|()| Duration::ZERO),
            _ => self.confirm(Some(op.id()), stake.clone(), sent, deadline),
        });
        self.with_witnesses(key, |witnesses| stake.settle(answer, verdict.clone(), witnesses, before))
    }

    /// Call it before a batch is sent: what an earlier try has shown of one claim holds for no other.
    pub(super) fn forget_doubts(&mut self, batch: &[OpRequest<'_>]) {
        for request in batch {
            self.memory.forget_doubt(Some(request.op.id()));
        }
    }

    /// Confirms the last answer, which was about a record.
    pub(super) fn confirm_record(&mut self, deadline: BootInstant) -> StoreResult<()> {
        self.confirm(None, Stake::Record, BootInstant::now(), deadline).map(drop)
    }

    /// The most recent node has them.
    fn with_witnesses<T>(&mut self, key: &Key, action: impl FnOnce(&mut Witnesses) -> T) -> T {
        match self.nodes.first_mut() {
            Some(node) => node.witnesses.with(key, action),
            None => action(&mut Witnesses::default()),
        }
    }

    /// Confirms the last answer of the most recent node. Returns by how much a lease in it may be too long.
    fn confirm(
        &mut self,
        subject: Subject,
        stake: Stake,
        sent: BootInstant,
        deadline: BootInstant,
    ) -> StoreResult<Duration> {
        if !self.confirms || self.is_direct {
            return Ok(Duration::ZERO);
        }
        let began = BootInstant::now();
        let holds_up_run = !matches!(stake, Stake::Renewal | Stake::Holders);
        let node = &self.nodes[0].client;
        let name = node.name();
        let master = node.url().endpoint.clone();
        let case = Case {
            subject,
            stake,
            sent,
            deadline,
            is_cluster: self.is_cluster(),
            known: self.topology.replicas_of(&master),
            announced: self.topology.replica_endpoints(&master).to_vec(),
            master: master.clone(),
            round_trip: node.round_trip().unwrap_or_default(),
            reply_margin: node.reply_margin(),
        };
        let mut inquiry = Inquiry::new(case, &mut self.memory, began);
        let verdict = self.inquire(&mut inquiry, &master);

        let missing = inquiry.missing_permissions();
        let remedy = (!missing.is_empty()).then(|| format!("give this user {}", acl::grants(missing)));
        if let Some(remedy) = remedy.as_ref().filter(|_| holds_up_run) {
            let is_worth_a_warning = self.memory.add_delay(BootInstant::now().since(began));
            if is_worth_a_warning {
                self.nodes[0].warning = Some(format!("it is slow to confirm the master {name}; {remedy}"));
            }
        }
        if verdict.is_ok() && inquiry.has_trusted_silence() {
            let is_first = self.memory.note_trusted_silence();
            if is_first {
                let what = format!("a replica of {name} is silent, and the lock is safe only if that replica is dead");
                self.nodes[0].warning = Some(format!("{what}; give this user '+cluster|nodes', which would tell"));
            }
        }
        match verdict {
            Ok(_) | Err(StoreError::Cancelled) => verdict,
            Err(why) => {
                self.trust = Trust::Suspect;
                let advice = remedy.map_or_else(String::new, |remedy| format!("; {remedy}"));
                let advice = format!("rlock doctor shows which servers are away{advice}");
                Err(StoreError::Indeterminate(format!("{} master {name}: {why} ({advice})", StoreError::UNCONFIRMED)))
            }
        }
    }

    fn inquire(&mut self, inquiry: &mut Inquiry, master: &Endpoint) -> StoreResult<Duration> {
        let deadline = inquiry.deadline();
        let mut objector = String::new();
        let mut step = Step::ListReplicas;
        let mut copies = 0;
        loop {
            let reply = match step {
                // On a slow server, a third round trip could cost the lease.
                Step::ListReplicas if extended_wait::was_needed() || self.nodes[0].client.round_trip() > Some(SLOW) => {
                    let count = self.topology.replicas_of(master);
                    let listed;
                    (listed, copies) =
                        self.nodes[0].client.replication_and_copies(count, inquiry::PATIENCE, deadline)?;
                    Reply::Replication(listed)
                }
                Step::AwaitReplicas { count, .. } if copies >= count => Reply::Acknowledged(Ok(copies)),
                Step::ListReplicas => Reply::Replication(self.nodes[0].client.replication(deadline)?),
                Step::CountReplicas => Reply::Counted(self.own_count_of_replicas(master, deadline)?),
                Step::AwaitReplicas { count, patience } => {
                    Reply::Acknowledged(self.nodes[0].client.acknowledged(count, patience, deadline)?)
                }
                Step::ProbeReplicas { endpoints, history, patience } => {
                    Reply::Probed(self.probe(&endpoints, &history, BootInstant::now() + patience))
                }
                Step::AskVoters(question) => {
                    let vote = self.ask_voters(master, &question, deadline)?;
                    Reply::Voted(vote.map_err(|(objection, voter)| {
                        objector = voter;
                        objection
                    }))
                }
                Step::Pause(time) => sleep(&self.cancel, BootInstant::now() + time).map(|()| Reply::Paused)?,
                Step::Done(verdict) => {
                    return verdict.map_err(|objection| StoreError::Unavailable(format!("{objector} {objection}")));
                }
            };
            step = inquiry.next(reply, &mut self.memory, BootInstant::now());
        }
    }

    /// How many replicas the most recent node, which is `master`, takes to be alive.
    fn own_count_of_replicas(&mut self, master: &Endpoint, deadline: BootInstant) -> StoreResult<usize> {
        let slots = self.nodes[0].client.after_write(cmd("CLUSTER").arg("SLOTS"), deadline)?;
        Ok(slots.map_or(0, |slots| Topology::of_cluster(&slots, master).replicas_of(master)))
    }

    fn probe(&self, replicas: &[Endpoint], history: &str, deadline: BootInstant) -> Vec<Probe> {
        let Self { deployment, options, cancel, .. } = self;
        in_parallel(replicas, |replica| {
            Client::new(deployment.node(replica), options, cancel.clone()).probe(history, deadline)
        })
    }
}
