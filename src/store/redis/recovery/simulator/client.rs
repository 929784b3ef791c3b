//! A simulated rlock process: the real claim state machine and its memory of holders, wired as in `store/redis/ops.rs`
//! and `store/redis/wait/holders.rs`. Its command may run until the deadline, and stops instantly when signalled.

use std::time::Duration;

use super::plan::Role;
use super::world::{Bug, CLOCK, Message, Response, SimEvent, World, boot, duration};
use crate::claim::{AcquireRequest, ClaimOptions, Detail, Limit, Op};
use crate::clock::BootInstant;
use crate::lock::claimant::{self, Adoption, ClaimAction, ClaimConfig, Claimant, Request};
use crate::lock::message::{ClaimCommand, ClaimEvent, Release};
use crate::store::StoreErrorKind::{Indeterminate, Unavailable};
use crate::store::redis::recovery::model::Outcome;
use crate::store::redis::recovery::{Reclaim, WitnessKind, Witnesses};
use crate::store::{self, ConnectionState, Recovery};
use crate::testing;
use crate::testing::clock::{MS, S, Time};
use crate::timing;

const CHECK_EVERY: Time = S;
const LONGEST_PAUSE: Time = 40 * S;
const STORE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Command {
    #[default]
    NotYet,
    Runs,
    Paused,
    Dead,
}

#[derive(Default)]
pub(super) struct Client {
    /// A generation counter for the client's waits, used to ignore events from an earlier wait.
    pub(super) turn: u64,
    pub(super) cut_until: Time,
    pub(super) listens_until: Option<BootInstant>,
    claimant: Option<Claimant>,
    witnesses: Witnesses,
    /// The operation in flight.
    op: Option<Op>,
    sent: Time,
    /// The generation of the server that the client is connected to, or 0 if it is disconnected.
    epoch: u32,
    command: Command,
    deadline: Time,
    token: u64,
    is_killed: bool,
}

impl World {
    pub(super) fn begin(&mut self, client: usize) {
        let spec = self.plan.clients[client];
        let owner = &self.clients[self.claim(client)];
        let ttl_ms = spec.ttl / MS;
        let adoption = match spec.role {
            _ if owner.is_killed => return,
            Role::Adopts(_) if owner.command != Command::Runs => return,
            Role::Adopts(at) => Some(Adoption {
                id: testing::id(at),
                token: owner.token,
                ttl_ms,
                has_owner: true,
                is_enough: true,
                is_required: false,
            }),
            _ => None,
        };
        let options = ClaimOptions { wants_slot: self.plan.has_slots && spec.limit > 1, ..ClaimOptions::default() };
        let request = AcquireRequest {
            id: testing::id(client),
            limit: Limit::of(spec.limit),
            ttl_ms,
            process: spec.role != Role::Acquires,
            wait: spec.wait != Some(Duration::ZERO),
            metadata: options.applied_to(""),
        };
        let config = ClaimConfig { request, wait: spec.wait, store_timeout: STORE_TIMEOUT, store: "sim".into() };
        self.clients[client].claimant = Some(Claimant::new(config, boot(self.now)).adopting(adoption));
        self.proceed(client);
    }

    fn connection(&self, client: usize) -> ConnectionState {
        let round_trip = Some(duration(3 * self.plan.latency));
        let now_ms = CLOCK.wall_us(self.now) / 1000;
        ConnectionState { round_trip, is_up: self.clients[client].epoch != 0, now_ms, ..ConnectionState::default() }
    }

    /// Handles the events of the client's claim state machine, and starts its next action.
    fn proceed(&mut self, client: usize) {
        for event in self.clients[client].claimant.as_mut().map(Claimant::take_events).unwrap_or_default() {
            self.handle_event(client, &event);
        }
        let connection = self.connection(client);
        let one = &mut self.clients[client];
        one.turn += 1;
        one.listens_until = None;
        let turn = one.turn;
        let Some(claimant) = &mut one.claimant else { return };
        match claimant.next(boot(self.now), &connection) {
            ClaimAction::Send(request, deadline) => {
                one.op = if let Request::Op(op) = request { Some(op) } else { None };
                one.sent = self.now;
                let witness = one.op.as_ref().and_then(|op| one.witnesses.of(op.id(), boot(self.now))).cloned();
                let message = Message { client, turn, op: one.op.clone(), witness, sent: self.now, epoch: self.epoch };
                self.send(message);
                self.at(CLOCK.when_boot(deadline), SimEvent::Responded(client, turn, Response::Failed));
            }
            ClaimAction::Listen(until) => {
                one.listens_until = Some(until);
                let holds = one.command != Command::NotYet;
                let at = CLOCK.when_boot(until).min(if holds { self.now + CHECK_EVERY } else { Time::MAX });
                self.at(at, SimEvent::Listened(client, turn));
            }
            ClaimAction::Rest(until) => self.at(CLOCK.when_boot(until), SimEvent::Rested(client, turn)),
            ClaimAction::Await | ClaimAction::Over => {}
        }
    }

    fn send(&mut self, message: Message) {
        if let Some(at) = self.arrival(message.client) {
            self.at(at, SimEvent::Arrives(message));
        }
    }

    pub(super) fn rested(&mut self, client: usize, turn: u64) {
        if self.clients[client].turn == turn {
            self.proceed(client);
        }
    }

    pub(super) fn listened(&mut self, client: usize, turn: u64) {
        let now = boot(self.now);
        let one = &mut self.clients[client];
        if one.turn != turn {
            return;
        }
        let Some(until) = one.listens_until else { return };
        let Some(claimant) = &mut one.claimant else { return };
        let called = if one.epoch != self.epoch || one.cut_until > self.now {
            one.epoch = 0;
            Err(Indeterminate.error("no answer"))
        } else if one.command == Command::NotYet {
            Ok(true)
        } else {
            let own = one.witnesses.of(claimant.id(), now).filter(|it| it.kind == WitnessKind::Own);
            // Compare the lease's end, not only its presence: a waiter may have restored an older lease.
            let stored_until = self.keys.holder(claimant.id()).map_or(0, |held| held.until_ms);
            Ok(own.is_some_and(|own| stored_until < own.holders[0].until_ms) && self.bug != Some(Bug::NoCheck))
        };
        claimant.listened(now, until, called);
        self.proceed(client);
    }

    pub(super) fn responded(&mut self, client: usize, turn: u64, response: Response) {
        if self.clients[client].turn != turn {
            return;
        }
        self.clients[client].epoch = if matches!(response, Response::Failed) { 0 } else { self.epoch };
        let connection = self.connection(client);
        let outcome = match response {
            Response::Done(outcome, now_ms) => self.take_reply(client, *outcome, now_ms),
            Response::Status(status) => store::Outcome::new(Ok(claimant::Response::Inspect(*status)), connection),
            Response::Failed => store::Outcome::new(Err(Indeterminate.error("no answer")), connection),
        };
        let one = &mut self.clients[client];
        if let Some(claimant) = &mut one.claimant {
            let is_in_use = one.command != Command::NotYet;
            claimant.on_outcome((boot(one.sent), boot(self.now)), outcome, is_in_use, timing::rest_in_crowd);
        }
        self.proceed(client);
    }

    fn take_reply(&mut self, client: usize, outcome: Outcome, now_ms: u64) -> store::Outcome<claimant::Response> {
        let connection = self.connection(client);
        let Outcome { result, detail, mut envelope, .. } = outcome;
        if envelope.put_off_ms > 0 {
            let result = Err(Unavailable.error("put off"));
            return store::Outcome { recovery: Some(Recovery::Grace), ..store::Outcome::new(result, connection) };
        }
        if self.bug == Some(Bug::NeverGivesUp) {
            envelope.reclaim = Reclaim::None;
        }
        let one = &mut self.clients[client];
        let op = one.op.as_ref().expect("an operation");
        let reported = one.witnesses.on_reply(op, boot(one.sent), now_ms, &envelope, result.clone());
        self.laws.on_result(testing::claim(op.id()), &result, &reported);
        let recovery = (envelope.reclaim == Reclaim::Unproven).then_some(Recovery::UnprovenReclaim);
        store::Outcome { detail, recovery, ..store::Outcome::new(Ok(claimant::Response::Op(reported)), connection) }
    }

    fn handle_event(&mut self, client: usize, event: &ClaimEvent) {
        let spec = self.plan.clients[client];
        let is_adopter = matches!(spec.role, Role::Adopts(_));
        match *event {
            ClaimEvent::Granted { .. } if is_adopter => {
                self.clients[client].command = Command::Runs;
                self.laws.count("adopters");
            }
            ClaimEvent::NotAdopted | ClaimEvent::Lost(..) if is_adopter => self.clients[client].claimant = None,
            ClaimEvent::Granted { token, sent, left, .. } => self.start(client, token, sent, left),
            ClaimEvent::Renewed { sent, left, .. } if !is_adopter => {
                self.extend(client, sent, left);
                let one = &mut self.clients[client];
                if one.command == Command::Paused && self.now < one.deadline {
                    one.command = Command::Runs;
                    self.laws.on_resume(client, one.token, one.deadline);
                } else if one.command == Command::Runs {
                    self.laws.on_renewed(client, one.deadline);
                }
            }
            ClaimEvent::Lost(..) => self.release(client, None),
            ClaimEvent::Released(Release::Kept { .. }) => self.laws.on_kept(client),
            _ => {}
        }
    }

    fn extend(&mut self, client: usize, sent: BootInstant, left: Duration) {
        let ttl = duration(self.plan.clients[client].ttl);
        let deadline = CLOCK.when_boot((sent + left.min(ttl)).before(timing::margin(ttl)));
        self.clients[client].deadline = deadline.max(self.clients[client].deadline);
        self.at(deadline, SimEvent::Deadline(client));
    }

    fn start(&mut self, client: usize, token: u64, sent: BootInstant, left: Duration) {
        let spec = self.plan.clients[client];
        self.extend(client, sent, left);
        let one = &mut self.clients[client];
        one.command = Command::Runs;
        one.token = token;
        let detail = one.claimant.as_ref().and_then(Claimant::detail);
        let slot = if let Some(Detail::Slot(slot)) = detail { Some(*slot) } else { None };
        if spec.role == Role::Acquires {
            one.claimant = None;
            self.laws.count("acquired");
        }
        self.laws.on_start(client, token, slot, one.deadline);
        self.at(self.now + spec.work, SimEvent::WorkDone(client));
        if let Some(adopter) = self.adopter(client) {
            self.at(self.now + self.plan.births[adopter], SimEvent::Born(adopter));
        }
    }

    fn adopter(&self, owner: usize) -> Option<usize> {
        self.plan.clients.iter().position(|spec| spec.role == Role::Adopts(owner))
    }

    pub(super) fn work_done(&mut self, client: usize) {
        match (self.clients[client].command, self.plan.clients[client].role) {
            (Command::Paused, _) => self.at(self.now + 5 * S, SimEvent::WorkDone(client)),
            (Command::Runs, Role::Acquires) => {
                self.end_command(client, false);
                let id = testing::id(client);
                // Let every second client run `rlock release` on another host, where it lacks the claim's file and so
                // revokes the claim.
                let is_same_host = client.is_multiple_of(2);
                let op = Some(if is_same_host { Op::Release { id, ttl_ms: 0 } } else { Op::Revoke { id, ttl_ms: 0 } });
                self.send(Message { client, turn: 0, op, witness: None, sent: self.now, epoch: self.epoch });
            }
            (Command::Runs, role) => {
                self.release(client, if let Role::Keeps(time) = role { Some(time) } else { None });
                self.proceed(client);
            }
            _ => {}
        }
    }

    pub(super) fn deadline(&mut self, client: usize) {
        let one = &mut self.clients[client];
        let role = self.plan.clients[client].role;
        if one.command == Command::Runs && self.now >= one.deadline {
            if role == Role::Acquires {
                return self.end_command(client, false);
            }
            self.laws.on_late(client);
            if role == Role::Pauses {
                one.command = Command::Paused;
                return self.at(self.now + LONGEST_PAUSE, SimEvent::Deadline(client));
            }
        } else if one.command != Command::Paused || self.now < one.deadline + LONGEST_PAUSE {
            return;
        }
        self.release(client, None);
        self.proceed(client);
    }

    fn end_command(&mut self, client: usize, is_kept: bool) {
        self.clients[client].command = Command::Dead;
        self.laws.on_end(client, is_kept);
        if let Some(adopter) = self.adopter(client) {
            self.clients[adopter].claimant = None;
        }
    }

    fn release(&mut self, client: usize, keep: Option<Time>) {
        self.end_command(client, keep.is_some());
        let now = boot(self.now);
        let one = &mut self.clients[client];
        let command = ClaimCommand::release(boot(one.deadline), now, keep.map(|time| now + duration(time)));
        if let Some(claimant) = &mut one.claimant {
            claimant.interrupted(Some(command), now);
        }
    }

    pub(super) fn kill(&mut self, client: usize) {
        let one = &mut self.clients[client];
        one.is_killed = true;
        if one.command != Command::Dead && one.claimant.is_some() {
            one.claimant = None;
            self.end_command(client, false);
        }
    }
}
