//! One simulation: a queue of events, processed in time order until it is empty.

use std::collections::BTreeMap;

use kit::Random;

use super::bug::Bug;
use super::checker::{Checker, Counts};
use super::connection::{Call, Woken};
use super::network::Message;
use super::owner::Owner;
use super::plan::{Fault, Plan};
use super::server::{Health, Server};
use crate::child::ChildStatus;
use crate::claim::Op;
use crate::run::events::Input;
use crate::testing::clock::{MS, Time, seconds};

/// More events than this mean a livelock.
const MAX_EVENTS: u64 = 5_000_000;

/// A scheduled event. A `usize` is the index of a simulated run, and a `u64` is the serial number of one of its waits.
#[derive(Debug)]
pub(crate) enum SimEvent {
    Born(usize),
    /// A run's wait for a reply, a wake-up or a timer ends.
    Woken(usize, u64, Woken),
    /// A connection is established.
    Dialled(usize, u64, Call),
    /// A message reaches the server.
    Arrives(Message),
    /// A BLPOP times out (true) or its connection closes (false).
    Unlisten(usize, u64, bool),
    /// A run's main thread checks the time, and the events from the thread that talks to the store.
    Main(usize),
    /// The main thread receives an input.
    Receives(usize, Input),
    /// The keeper checks the time.
    Keeper(usize),
    /// The keeper receives the order to start the command.
    Spawn(usize),
    /// The command's first process dies.
    Dead(usize, ChildStatus),
    /// The command's descendants die.
    OrphansDead(usize),
    /// The kill delay after a lost lease is over, so the command must be dead.
    MustBeDead(usize),
    Fault(Fault),
    ServerUp,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) random: Random,
    pub(crate) now: Time,
    pub(crate) server: Server,
    pub(crate) backlog: Vec<Message>,
    pub(crate) owners: Vec<Owner>,
    pub(crate) checker: Checker,
    pub(crate) bug: Option<Bug>,
    /// Print every event.
    pub(crate) trace: bool,
    /// The pending events, sorted by time and then by order of scheduling.
    queue: BTreeMap<(Time, u64), SimEvent>,
    order: u64,
    outages: u32,
}

/// Simulates a plan to its end. Returns the counts and the first broken invariant.
pub(crate) fn play(plan: Plan, seed: u64, bug: Option<Bug>, trace: bool) -> (Counts, Option<String>) {
    let owners: Vec<_> = plan.owners.iter().map(Owner::new).collect();
    let mut world = World {
        random: Random::new(seed ^ 0x77),
        now: 0,
        server: Server::new(plan.server, plan.keys, owners.len(), bug),
        backlog: Vec::new(),
        checker: Checker::new(&plan),
        bug,
        trace,
        queue: BTreeMap::new(),
        order: 0,
        outages: 0,
        owners,
        plan,
    };
    world.run();
    (world.checker.counts, world.checker.broken)
}

impl World {
    pub(crate) fn after(&mut self, time: Time, what: SimEvent) {
        self.at(self.now + time, what);
    }

    pub(crate) fn at(&mut self, at: Time, what: SimEvent) {
        self.order += 1;
        self.queue.insert((at.max(self.now), self.order), what);
    }

    fn run(&mut self) {
        for owner in 0..self.owners.len() {
            self.at(self.plan.owners[owner].born, SimEvent::Born(owner));
        }
        for (at, fault) in std::mem::take(&mut self.plan.faults) {
            self.at(at, SimEvent::Fault(fault));
        }
        while let Some(((at, _), what)) = self.queue.pop_first() {
            self.now = at;
            self.checker.now = at;
            self.checker.counts.events += 1;
            self.checker.require(self.checker.counts.events <= MAX_EVENTS, format_args!("livelock"));
            if self.checker.broken.is_some() {
                return;
            }
            self.dispatch(what);
        }
        self.checker.on_end(&mut self.server);
    }

    fn dispatch(&mut self, what: SimEvent) {
        // Postpone the events of a stopped process until it resumes.
        if let Some(until) = self.stopped_until(&what) {
            self.at(until, what);
            return;
        }
        let Some(what) = self.unless_paused(what) else { return };
        if self.trace {
            println!("{:.6} {what:?}", seconds(self.now));
        }
        match what {
            SimEvent::Born(owner) => self.begin(owner),
            SimEvent::Woken(owner, turn, woken) => self.wake(owner, turn, woken),
            SimEvent::Dialled(owner, turn, call) => self.dialled(owner, turn, call),
            SimEvent::Arrives(message) => self.arrives(message),
            SimEvent::Unlisten(owner, turn, responds) => self.unlisten(owner, turn, responds),
            SimEvent::Main(owner) => self.main(owner),
            SimEvent::Receives(owner, input) => self.receive(owner, input),
            SimEvent::Keeper(owner) => self.keeper(owner),
            SimEvent::Spawn(owner) => self.spawn(owner),
            SimEvent::Dead(owner, status) => self.dead(owner, status),
            SimEvent::OrphansDead(owner) => self.orphans_dead(owner),
            SimEvent::MustBeDead(owner) => self.must_be_dead(owner),
            SimEvent::Fault(fault) => self.fault(fault),
            SimEvent::ServerUp => self.server_up(),
        }
    }

    fn fault(&mut self, fault: Fault) {
        match fault {
            Fault::StopRlock { owner, time } => self.stop(owner, time, false),
            Fault::StopMachine { owner, time } => self.stop(owner, time, true),
            Fault::KillRlock { owner } => self.kill_rlock(owner),
            Fault::KillKeeper { owner } => self.kill_keeper(owner),
            Fault::Term { owner } => self.term(owner),
            Fault::Cut { owner, time, to, from } => {
                self.checker.claims[owner].disturbed = true;
                let until = self.now + time;
                let cut = &mut self.owners[owner].cut;
                *cut = (if to { until } else { cut.0 }, if from { until } else { cut.1 });
            }
            Fault::FreezeServer { time } => self.outage(Health::Frozen, time),
            Fault::RestartServer { time, loses } => {
                if loses {
                    self.checker.on_data_loss(&self.server);
                }
                self.server.restart(loses);
                self.backlog.clear();
                self.outage(Health::Down, time);
            }
            Fault::SetClock { ahead } => self.server.clock.ahead += ahead,
            Fault::Force { key, now } => self.force(key, now),
        }
    }

    fn outage(&mut self, health: Health, time: Time) {
        self.outages += 1;
        self.server.health = health;
        // Let hand-overs be late by twice the outage. Until its first reply, a run's request timeout equals the time
        // already spent failing, so a request lost at the end of an outage doubles the delay.
        self.checker.on_outage(self.now + 2 * time);
        self.after(time, SimEvent::ServerUp);
    }

    fn server_up(&mut self) {
        self.outages -= 1;
        if self.outages > 0 {
            return;
        }
        self.server.health = Health::Up;
        self.checker.on_outage(self.now);
        for message in std::mem::take(&mut self.backlog) {
            let behind = self.random.below(MS / 10);
            self.after(behind, SimEvent::Arrives(message));
        }
    }

    fn force(&mut self, key: usize, at_once: bool) {
        let Some(held) = self.server.keys[key].holders.first() else { return };
        let id = held.id;
        let ttl_ms = held.ttl_ms;
        let claim = crate::testing::claim(id);
        let call = Call::Op(if at_once { Op::Release { id, ttl_ms } } else { Op::Revoke { id, ttl_ms } });
        self.checker.on_force(claim, at_once);
        let message = Message { claim, turn: None, call, sent: self.now };
        self.after(self.plan.latency, SimEvent::Arrives(message));
    }
}
