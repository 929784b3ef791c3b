//! The server, the network, and the queue of events.

use std::collections::BTreeMap;
use std::time::Duration;

use kit::Random;

use super::client::Client;
use super::laws::{Counts, Laws};
use super::plan::{Fault, Plan, Role};
use crate::claim::{EventKind, Op};
use crate::clock::BootInstant;
use crate::store::KeyStatus;
use crate::store::redis::recovery::Witness;
use crate::store::redis::recovery::model::{Conditions, Flaw, Keys, Outcome};
use crate::testing;
use crate::testing::clock::{Clock, MS, S, Time, seconds};

/// The clock shared by the server and all clients. Other simulators cover clock drift.
pub(super) const CLOCK: Clock = Clock { ppm: 0, ahead: 1000 * S };
/// The simulated time by which every run must have ended.
const END: Time = 1500 * S;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    Server(Flaw),
    /// A holder never checks its key, and notices a loss only when it renews.
    NoCheck,
    /// A holder keeps reclaiming its lock without limit, although another run may have held it in between.
    NeverGivesUp,
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) client: usize,
    pub(super) turn: u64,
    /// The operation to run, or `None` for an inspection.
    pub(super) op: Option<Op>,
    pub(super) witness: Option<Witness>,
    pub(super) sent: Time,
    /// The generation of the server that the message was sent to.
    pub(super) epoch: u32,
}

#[derive(Debug)]
pub(super) enum Response {
    /// The operation's outcome, and the server's time in milliseconds.
    Done(Box<Outcome>, u64),
    Status(Box<KeyStatus>),
    Failed,
}

/// A scheduled event. A `usize` field is the client's index, and a `u64` is its `turn` counter.
#[derive(Debug)]
pub(super) enum SimEvent {
    Born(usize),
    Arrives(Message),
    Responded(usize, u64, Response),
    /// A client's sleep ends.
    Rested(usize, u64),
    /// A waiter is woken or its wait ends; a holder reads its key.
    Listened(usize, u64),
    WorkDone(usize),
    Deadline(usize),
    Fault(Fault),
}

pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) now: Time,
    pub(super) keys: Keys,
    pub(super) clients: Vec<Client>,
    pub(super) laws: Laws,
    pub(super) bug: Option<Bug>,
    /// The server's generation. Each restart or failover increments it, which breaks all connections.
    pub(super) epoch: u32,
    /// When the current server came up or will come up; 0 for the first server.
    pub(super) up_at: Time,
    random: Random,
    replica: Keys,
    storm_until: Time,
    queue: BTreeMap<(Time, u64), SimEvent>,
    order: u64,
    is_traced: bool,
}

pub(super) fn boot(at: Time) -> BootInstant {
    CLOCK.boot(at)
}

pub(super) fn duration(time: Time) -> Duration {
    Duration::from_nanos(time)
}

/// Simulates one seed. Returns the event counts and the first violated invariant.
pub(super) fn play(seed: u64, bug: Option<Bug>, is_traced: bool) -> (Counts, Option<String>) {
    let mut random = Random::new(seed);
    let plan = Plan::of(&mut random);
    if is_traced {
        println!("{plan:?}");
    }
    let mut world = World {
        now: 0,
        keys: Keys::default(),
        clients: plan.clients.iter().map(|_| Client::default()).collect(),
        laws: Laws::new(&plan),
        bug,
        epoch: 1,
        up_at: 0,
        random,
        replica: Keys::default(),
        storm_until: 0,
        queue: BTreeMap::new(),
        order: 0,
        is_traced,
        plan,
    };
    world.run();
    (world.laws.counts, world.laws.broken)
}

impl World {
    pub(super) fn at(&mut self, at: Time, what: SimEvent) {
        self.order += 1;
        self.queue.insert((at.max(self.now), self.order), what);
    }

    /// The claim that a client acts for.
    pub(super) fn claim(&self, client: usize) -> usize {
        if let Role::Adopts(owner) = self.plan.clients[client].role { owner } else { client }
    }

    fn run(&mut self) {
        for client in 0..self.clients.len() {
            if self.claim(client) == client {
                self.at(self.plan.births[client], SimEvent::Born(client));
            }
        }
        for (at, fault) in std::mem::take(&mut self.plan.faults) {
            self.at(at, SimEvent::Fault(fault));
        }
        while let Some(((at, _), what)) = self.queue.pop_first() {
            self.now = at;
            self.laws.now = at;
            self.laws.require(at < END, format_args!("a run never ends"));
            if self.laws.broken.is_some() {
                return;
            }
            if self.is_traced && !matches!(what, SimEvent::Responded(..)) {
                println!("{:.4} {what:?}", seconds(at));
            }
            match what {
                SimEvent::Born(client) => self.begin(client),
                SimEvent::Arrives(message) => self.serve(&message),
                SimEvent::Responded(client, turn, response) => self.responded(client, turn, response),
                SimEvent::Rested(client, turn) => self.rested(client, turn),
                SimEvent::Listened(client, turn) => self.listened(client, turn),
                SimEvent::WorkDone(client) => self.work_done(client),
                SimEvent::Deadline(client) => self.deadline(client),
                SimEvent::Fault(fault) => self.fault(fault),
            }
        }
    }

    fn fault(&mut self, fault: Fault) {
        match fault {
            Fault::Flush => self.keys = Keys::default(),
            Fault::Evict(key) => {
                self.keys.expire(CLOCK.wall_us(self.now) / 1000);
                self.keys.evict(key);
            }
            Fault::ReplicaLags => self.replica = self.keys.clone(),
            Fault::Replace { down, is_empty } => {
                self.keys = if is_empty { Keys::default() } else { self.replica.clone() };
                self.replica = self.keys.clone();
                self.epoch += 1;
                self.up_at = self.up_at.max(self.now + down);
            }
            Fault::Storm(time) => self.storm_until = self.now + time,
            Fault::Kill(client) => self.kill(client),
            Fault::Cut(claim, time) => {
                for client in 0..self.clients.len() {
                    if self.claim(client) == claim {
                        self.clients[client].cut_until = self.now + time;
                    }
                }
                self.laws.on_disturbance(claim, self.now + time);
            }
        }
        self.laws.on_fault(fault, self.up_at);
    }

    /// When a message to or from `client` arrives, if it does.
    pub(super) fn arrival(&mut self, client: usize) -> Option<Time> {
        let at = self.now + self.plan.latency + self.random.below(self.plan.latency);
        let is_lost = self.clients[client].cut_until > self.now || self.random.ppm(self.plan.fault_ppm);
        let is_late = self.random.ppm(self.plan.fault_ppm);
        if is_lost || is_late {
            self.laws.on_disturbance(self.claim(client), self.now);
        }
        let delay = if is_late { self.random.skewed(2 * S).min(15 * S) } else { 0 };
        (!is_lost).then_some(at + delay)
    }

    fn serve(&mut self, message: &Message) {
        let response = match &message.op {
            _ if message.epoch != self.epoch || self.now < self.up_at => Response::Failed,
            Some(op) => self.operate(message, op),
            None => {
                let state = self.keys.state.clone();
                let status = KeyStatus {
                    holders: state.holders,
                    queue: state.queue,
                    last_token: state.last_token,
                    ..KeyStatus::default()
                };
                Response::Status(Box::new(status))
            }
        };
        if let Some(at) = self.arrival(message.client) {
            self.at(at, SimEvent::Responded(message.client, message.turn, response));
        }
    }

    fn operate(&mut self, message: &Message, op: &Op) -> Response {
        let conditions = Conditions {
            now_us: CLOCK.wall_us(self.now),
            // The uptime has whole seconds.
            began_ms: if self.up_at == 0 { 0 } else { (CLOCK.wall_us(self.up_at) / 1_000_000 + 1) * 1000 },
            grace_ms: self.plan.grace / MS,
            least_grace_left_ms: 0,
            is_volatile: self.plan.is_volatile,
            flaw: if let Some(Bug::Server(flaw)) = self.bug { Some(flaw) } else { None },
        };
        self.laws.on_request(&self.keys, message, op);
        let outcome = self.keys.execute(conditions, op, message.witness.as_ref());
        if self.is_traced {
            println!("    {:?} {:?}\n    {:?}", outcome.result, outcome.envelope, self.keys);
        }
        self.laws.on_outcome(&self.keys, message, op, &outcome);
        for event in outcome.events.iter().filter(|event| event.what == EventKind::Served) {
            let client = testing::claim(event.entry.id);
            if self.clients[client].listens_until.is_some()
                && let Some(at) = self.arrival(client)
            {
                self.at(at, SimEvent::Listened(client, self.clients[client].turn));
            }
        }
        if self.now < self.storm_until {
            self.fault(Fault::Flush);
        }
        Response::Done(Box::new(outcome), conditions.now_us / 1000)
    }
}
