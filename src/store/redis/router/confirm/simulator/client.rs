//! A simulated rlock process. It runs the real code for claims, for remembering holders and for confirming the master,
//! wired as in `store/redis/router`.

mod command;

use std::time::Duration;

use self::command::Command;
use super::super::confirmation::{Case, ConfirmStep, Confirmation, StepResult};
use super::super::kind::ReplyKind;
use super::super::memory::ConfirmMemory;
use super::super::question::{Question, masters_needed, sentinels_needed};
use super::laws::claim;
use super::servers::{Access, ORIGIN_MS, endpoint, server_at};
use super::world::{Bug, Event, World, boot, time_of};
use crate::claim::{AcquireRequest, Limit, Op, OpResult};
use crate::clock::{BootInstant, ms};
use crate::lock::claimant::{ClaimAction, ClaimConfig, Claimant, Request, Response};
use crate::store::StoreErrorKind::{Indeterminate, Unavailable};
use crate::store::redis::client::errors::CommandObstacle;
use crate::store::redis::recovery::model;
use crate::store::redis::recovery::{Reclaim, WitnessKind, WitnessSnapshot, Witnesses};
use crate::store::redis::replicas::ReplicaProbe;
use crate::store::{ConnectionState, KeyStatus, Outcome, Recovery, StoreError, StoreResult};
use crate::timing;

/// How a client's wait ends.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a few are queued at a time")]
pub(super) enum Resume {
    Rested,
    /// A waiter's sleep is over, or a holder checks its key.
    Listened(BootInstant),
    Answered(StoreResult<Response>),
    Replied(StoreResult<StepResult>),
}

/// A reply that is held back until it is shown to come from the current master.
struct Confirming {
    confirmation: Confirmation,
    kind: ReplyKind,
    answer: OpResult,
    before: WitnessSnapshot,
}

#[derive(Default)]
pub(super) struct Client {
    claimant: Option<Claimant>,
    command: Command,
    witnesses: Witnesses,
    memory: ConfirmMemory,
    /// The master and its replicas, as a sentinel or cluster node has last named them.
    topology: Option<(usize, Vec<usize>)>,
    is_suspicious: bool,
    /// A generation counter for the client's waits, used to ignore events from an earlier wait.
    turn: u64,
    /// When the request in flight was sent.
    sent: u64,
    recovery: Option<Recovery>,
    confirming: Option<Confirming>,
    has_reached_replicas: bool,
}

impl Client {
    pub(super) fn is_running(&self) -> bool {
        self.command.is_running()
    }

    /// Whether the client has probed the replicas successfully while all were healthy.
    pub(super) fn has_reached_replicas(&self) -> bool {
        self.has_reached_replicas
    }

    fn master(&self) -> usize {
        self.topology.as_ref().map_or(0, |(master, _)| *master)
    }
}

fn no_answer() -> StoreError {
    Indeterminate.error("no answer")
}

impl World {
    pub(super) fn handle(&mut self, run: usize, event: Event) {
        match event {
            Event::Born => self.begin(run),
            Event::Resume(turn, _) if turn != self.clients[run].turn => {}
            Event::Resume(_, Resume::Rested) => self.proceed(run),
            Event::Resume(_, Resume::Listened(until)) => self.listened(run, until),
            Event::Resume(_, Resume::Answered(result)) => self.conclude(run, result),
            Event::Resume(_, Resume::Replied(reply)) => self.replied(run, reply),
            Event::StallEnds => self.end_stall(run),
            Event::WorkDone => self.end_work(run),
            Event::Late => self.stop_if_late(run),
            Event::Dies => self.release(run),
        }
    }

    fn begin(&mut self, run: usize) {
        let spec = self.servers.plan.runs[run];
        let limit = if spec.is_shared { Limit::SHARED } else { Limit::EXCLUSIVE };
        let request = AcquireRequest {
            id: claim(run),
            limit,
            ttl_ms: spec.ttl,
            process: true,
            wait: true,
            metadata: String::new(),
        };
        let config = ClaimConfig { request, wait: None, store_timeout: Duration::from_secs(60), store: "sim".into() };
        self.clients[run].claimant = Some(Claimant::new(config, boot(self.servers.now)));
        self.proceed(run);
    }

    fn connection(&self, run: usize) -> ConnectionState {
        let round_trip = Some(Duration::from_millis(self.servers.plan.round_trip));
        let is_up = !self.clients[run].is_suspicious;
        ConnectionState { round_trip, is_up, now_ms: ORIGIN_MS + self.servers.now, ..ConnectionState::default() }
    }

    fn resume_at(&mut self, at: u64, run: usize, resume: Resume) {
        self.clients[run].turn += 1;
        self.at(at, run, Event::Resume(self.clients[run].turn, resume));
    }

    fn after_round_trip(&mut self, run: usize, resume: Resume) {
        self.resume_at(self.servers.now + self.servers.plan.round_trip, run, resume);
    }

    /// Handles the events of the run's claim state machine, and starts its next action.
    fn proceed(&mut self, run: usize) {
        self.clients[run].turn += 1;
        for event in self.clients[run].claimant.as_mut().map(Claimant::take_events).unwrap_or_default() {
            self.on_claim_event(run, &event);
        }
        let now = self.servers.now;
        let connection = self.connection(run);
        let client = &mut self.clients[run];
        let Some(claimant) = client.claimant.as_mut().filter(|_| !client.command.is_stalled()) else { return };
        match claimant.next(boot(now), &connection) {
            ClaimAction::Send(request, deadline) => self.send(run, request, deadline),
            ClaimAction::Listen(until) => {
                let check = if client.command.has_token() { now + ms(timing::HOLDER_CHECK) } else { u64::MAX };
                self.resume_at(time_of(until).min(check), run, Resume::Listened(until));
            }
            ClaimAction::Rest(until) => self.resume_at(time_of(until), run, Resume::Rested),
            ClaimAction::Await | ClaimAction::Over => {}
        }
    }

    /// Refreshes the client's topology if needed, using the newest view among the reachable sentinels or masters.
    fn locate(&mut self, run: usize) {
        let is_unreplicated =
            self.clients[run].memory.has_unreplicated_lease() && !self.has(Bug::RenewalNeedsNoContact);
        let servers = &self.servers;
        let client = &mut self.clients[run];
        let follows = !servers.plan.is_cluster || is_unreplicated;
        if !follows && !client.is_suspicious && client.topology.is_some() {
            return;
        }
        // After the first lookup the client knows all sentinels, because the sentinels in the URL list the others.
        let known = if client.topology.is_some() { servers.plan.voters.len() } else { servers.plan.named };
        let in_reach = (0..known).filter(|voter| servers.reaches_voter(servers.plan.runs[run].side, *voter));
        let newest = in_reach.map(|voter| servers.topology(voter)).max_by_key(|(master, _)| *master);
        client.topology = newest.or(client.topology.take());
    }

    fn listened(&mut self, run: usize, until: BootInstant) {
        let now = boot(self.servers.now);
        let master = self.clients[run].master();
        let holds = self.clients[run].command.has_token();
        if holds {
            self.locate(run);
        }
        let client = &mut self.clients[run];
        let answers = self.servers.access_for_check(self.servers.plan.runs[run].side, master) == Access::Answers;
        let woken = if answers && client.master() == master {
            let own = client.witnesses.of(claim(run), now).filter(|witness| witness.kind == WitnessKind::Own);
            let stored_until = self.servers.keys(master).holder(claim(run)).map_or(0, |held| held.until_ms);
            Ok(holds && own.is_some_and(|own| stored_until < own.holders[0].until_ms))
        } else {
            client.is_suspicious = true;
            Err(no_answer())
        };
        if let Some(claimant) = &mut client.claimant {
            claimant.listened(now, until, woken);
        }
        self.proceed(run);
    }

    fn send(&mut self, run: usize, request: Request, deadline: BootInstant) {
        self.locate(run);
        let client = &mut self.clients[run];
        client.sent = self.servers.now;
        client.recovery = None;
        let side = self.servers.plan.runs[run].side;
        let access = client.topology.as_ref().map(|(master, _)| self.servers.access_to_master(side, *master));
        client.is_suspicious = access != Some(Access::Answers);
        match (access, request) {
            (Some(Access::Answers), Request::Op(op)) => self.operate(run, &op, deadline),
            (Some(Access::Answers), Request::Inspect) => {
                self.after_round_trip(run, Resume::Answered(Ok(Response::Inspect(KeyStatus::default()))));
            }
            (Some(Access::Refuses), _) => self.after_round_trip(run, Resume::Answered(Err(no_answer()))),
            _ => self.resume_at(time_of(deadline), run, Resume::Answered(Err(no_answer()))),
        }
    }

    fn operate(&mut self, run: usize, op: &Op, deadline: BootInstant) {
        let now = self.servers.now;
        let honoured = self.honoured();
        let client = &self.clients[run];
        let outcome = self.servers.operate(client.master(), op, client.witnesses.of(op.id(), boot(now)));
        self.trace(format_args!("  {op:?} on {}: {:?} {:?}", client.master(), outcome.result, outcome.envelope));
        self.check_request(run, &honoured);
        let model::Outcome { result, envelope, .. } = outcome;
        self.laws.seen.extend((envelope.reclaim != Reclaim::None).then_some("a reclaim"));
        let client = &mut self.clients[run];
        if envelope.put_off_ms > 0 {
            client.recovery = Some(Recovery::Grace);
            return self.after_round_trip(run, Resume::Answered(Err(Unavailable.error("put off"))));
        }
        let is_unseen = client.witnesses.has_missed_reclaim(op, &envelope, &result);
        let unproven = (envelope.reclaim == Reclaim::Unproven).then_some(Recovery::UnprovenReclaim);
        client.recovery = unproven.or(is_unseen.then_some(Recovery::UnseenReclaim));
        let before = client.witnesses.snapshot(op.id());
        let answer = client.witnesses.on_reply(op, boot(now), ORIGIN_MS + now, &envelope, result);
        let Some(kind) = ReplyKind::of(op, &answer, client.witnesses.has_new_holders(&before)) else {
            client.memory.forget_unconfirmed(Some(op.id()));
            return self.after_round_trip(run, Resume::Answered(Ok(Response::Op(answer))));
        };
        let case = self.case(run, kind.clone(), deadline);
        let client = &mut self.clients[run];
        let confirmation = Confirmation::new(case, &mut client.memory, boot(now));
        client.confirming = Some(Confirming { confirmation, kind, answer, before });
        self.perform(run, ConfirmStep::ListReplicas);
    }

    fn case(&self, run: usize, kind: ReplyKind, deadline: BootInstant) -> Case {
        let plan = &self.servers.plan;
        let (master, replicas) = self.clients[run].topology.clone().expect("a topology");
        let round_trip = Duration::from_millis(plan.round_trip);
        Case {
            subject: Some(claim(run)),
            kind,
            sent: boot(self.clients[run].sent),
            deadline,
            master: endpoint(master),
            is_cluster: plan.is_cluster,
            known: replicas.len(),
            announced: replicas.into_iter().filter(|_| plan.is_cluster).map(endpoint).collect(),
            round_trip,
            reply_margin: Duration::from_millis(110) + round_trip * 3,
        }
    }

    /// Carries out one step of the check that a reply came from the current master.
    fn perform(&mut self, run: usize, step: ConfirmStep) {
        self.trace(format_args!("  {step:?}"));
        let master = self.clients[run].master();
        let side = self.servers.plan.runs[run].side;
        let is_up = self.servers.access(side, master) == Access::Answers;
        let round_trip = self.servers.plan.round_trip;
        let deadline = time_of(self.clients[run].confirming.as_ref().expect("an inquiry").confirmation.deadline());
        let (reply, takes) = match step {
            ConfirmStep::Done(verdict) => return self.settle(run, verdict.map_err(|_| no_answer())),
            ConfirmStep::ListReplicas | ConfirmStep::CountReplicas | ConfirmStep::AwaitReplicas { .. } if !is_up => {
                (None, 0)
            }
            ConfirmStep::CountReplicas => (Some(StepResult::Counted(self.servers.own_count(master))), round_trip),
            ConfirmStep::ListReplicas => {
                (Some(StepResult::Replication(Some(self.servers.replication(master)))), round_trip)
            }
            ConfirmStep::AwaitReplicas { .. } if !self.servers.plan.may_wait => {
                (Some(StepResult::Acknowledged(Err(CommandObstacle::Denied))), round_trip)
            }
            ConfirmStep::AwaitReplicas { count, timeout } => {
                let copies = self.servers.acknowledge(master);
                (Some(StepResult::Acknowledged(Ok(copies))), round_trip + if copies < count { ms(timeout) } else { 0 })
            }
            ConfirmStep::ProbeReplicas { endpoints, replid, timeout } => {
                let probe = |at| self.probe(run, server_at(at), &replid);
                let probes: Vec<_> = endpoints.iter().map(probe).collect();
                self.clients[run].has_reached_replicas |= self.servers.plan.are_replicas_in_reach
                    && self
                        .servers
                        .plan
                        .replica_fault
                        .as_ref()
                        .is_none_or(|(_, time)| self.servers.now + 100 < time.start);
                let takes = if probes.contains(&ReplicaProbe::Silent) { ms(timeout) } else { 3 * round_trip };
                (Some(StepResult::Probed(probes)), takes)
            }
            ConfirmStep::AskVoters(question) => self.ask_voters(run, question, deadline),
            ConfirmStep::Pause(time) => (Some(StepResult::Paused), ms(time)),
        };
        match reply.filter(|_| self.servers.now + takes <= deadline) {
            Some(reply) => self.resume_at(self.servers.now + takes, run, Resume::Replied(Ok(reply))),
            None => self.resume_at(deadline, run, Resume::Replied(Err(no_answer()))),
        }
    }

    fn probe(&self, run: usize, replica: usize, replid: &str) -> ReplicaProbe {
        match self.servers.probe(self.servers.plan.runs[run].side, replica, replid) {
            ReplicaProbe::Silent if self.has(Bug::AnySilenceIsDeath) => ReplicaProbe::Closed,
            ReplicaProbe::Silent | ReplicaProbe::Closed if self.has(Bug::ReplicasAreNotProbed) => ReplicaProbe::Unknown,
            probe => probe,
        }
    }

    /// Simulates asking the sentinels or other masters to confirm the master. Returns the result (`None` if too few
    /// reply and none objects) and the time taken in ms.
    fn ask_voters(&mut self, run: usize, mut question: Question, deadline: u64) -> (Option<StepResult>, u64) {
        let plan = &self.servers.plan;
        let client = &self.clients[run];
        let is_renewal = client.confirming.as_ref().is_some_and(|it| it.kind == ReplyKind::Renewal);
        if self.has(Bug::RenewalNeedsNoContact) && plan.is_cluster && is_renewal {
            question = Question { silence: None, accounted_for: None, ..question };
        }
        let all = plan.voters.len();
        let needed = if plan.is_cluster { masters_needed(all) } else { sentinels_needed(all, plan.named) };
        let mut votes = Vec::new();
        for voter in (0..all).filter(|voter| self.servers.reaches_voter(plan.runs[run].side, *voter)) {
            let mut view = self.servers.view(voter, client.master());
            if self.has(Bug::LoneSentinelVouches) {
                view.peers.clear();
            }
            votes.push(question.judge(&view, plan.named).map(|()| view.replicas));
        }
        let takes = 3 * plan.round_trip;
        if votes.iter().flatten().count() >= needed {
            self.laws.seen.insert("a vouched answer");
            return (votes.into_iter().flatten().max().map(|alive| StepResult::Voted(Ok(alive))), takes);
        }
        let worst = votes.iter().filter_map(|vote| vote.err()).min();
        let stragglers = if votes.len() < all { deadline.saturating_sub(self.servers.now) / 2 } else { 0 };
        (worst.map(|rejection| StepResult::Voted(Err(rejection))), takes + stragglers)
    }

    fn replied(&mut self, run: usize, reply: StoreResult<StepResult>) {
        let Client { confirming, memory, .. } = &mut self.clients[run];
        let confirmation = &mut confirming.as_mut().expect("an inquiry").confirmation;
        match reply {
            Ok(reply) => {
                let step = confirmation.next(reply, memory, boot(self.servers.now));
                self.perform(run, step);
            }
            Err(error) => self.settle(run, Err(error)),
        }
    }

    fn settle(&mut self, run: usize, verdict: StoreResult<Duration>) {
        let result = self.settled(run, verdict);
        self.conclude(run, result.map(Response::Op));
    }

    fn settled(&mut self, run: usize, mut verdict: StoreResult<Duration>) -> StoreResult<OpResult> {
        let Confirming { kind, answer, mut before, .. } = self.clients[run].confirming.take().expect("an inquiry");
        self.laws.seen.extend((kind == ReplyKind::Grant && verdict.is_err()).then_some("an unconfirmed grant"));
        if self.has(Bug::EarlierEvidenceCounts) {
            verdict = verdict.map(|_| Duration::ZERO);
        }
        let keeps =
            if kind == ReplyKind::Holders { Bug::UnconfirmedHolderIsPutBack } else { Bug::UnconfirmedGrantIsReclaimed };
        if self.has(keeps) {
            before = self.clients[run].witnesses.snapshot(claim(run));
        }
        let client = &mut self.clients[run];
        client.is_suspicious |= verdict.is_err();
        kind.settle(answer, verdict, &mut client.witnesses, before)
    }

    /// Gives the run's claim state machine the result of its request.
    fn conclude(&mut self, run: usize, result: StoreResult<Response>) {
        let outcome = Outcome { recovery: self.clients[run].recovery, ..Outcome::new(result, self.connection(run)) };
        let is_in_use = self.clients[run].is_running() || self.has(Bug::AnyReclaimStarts);
        let client = &mut self.clients[run];
        if let Some(claimant) = &mut client.claimant {
            claimant.on_outcome((boot(client.sent), boot(self.servers.now)), outcome, is_in_use, timing::rest_in_crowd);
        }
        self.proceed(run);
    }
}
