//! Explores every history of a few claims at message level: late, repeated and lost requests, lost replies, clients
//! that stop at any point, revocations and forced releases. Each operation must keep the invariants in `laws.rs` and
//! must not remove a holder whose own deadline has not passed.
//!
//! `RLOCK_EXPLORE=n` adds `n` to every nonzero budget; even 1 takes very long.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::laws;
use crate::claim::{AcquireRequest, AcquireResult, Limit, Op, OpResult, RenewRequest, RenewResult, State};
use crate::testing::{claim, id};

const TTL_MS: u64 = 6_000;
const START_MS: u64 = 1_000_000_000;

/// How many more times each kind of event may occur in one simulated sequence of events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Budget {
    acquires: u8,
    renews: u8,
    releases: u8,
    finishes: u8,
    revocations: u8,
    /// Releases by an operator (`force-release --now`).
    forces: u8,
    /// Events in which the store loses all its holders.
    evictions: u8,
    /// Requests that are delayed, perhaps for ever.
    late: u8,
    /// Lost replies.
    lost: u8,
    /// Clock steps: length in milliseconds, and count.
    ticks: Vec<(u64, u8)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    New,
    Acquiring,
    Holding,
    /// The client knows that its lease is lost. The command may run until the deadline.
    Lost,
    /// The command has ended, and the delayed release of `--hold-at-least` is sent. It may be retried.
    Finished,
    /// The command has ended and the release is sent.
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Client {
    limit: u32,
    wait: bool,
    process: bool,
    phase: Phase,
    /// Until when the client trusts its lease: the time at which it sent its request plus the lease in the reply, at
    /// most one ttl.
    until_ms: u64,
    token: u64,
    /// Whether an operator removed the claim or the store lost it, so that its lease is no longer guaranteed.
    forced: bool,
}

impl Client {
    fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Finished | Phase::Done)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Request {
    client: usize,
    op: Op,
    sent_ms: u64,
}

#[derive(Clone, Debug)]
struct World {
    now_ms: u64,
    store: State,
    clients: Vec<Client>,
    in_flight: Vec<Request>,
    budget: Budget,
}

impl World {
    /// Copies this simulated state, allowing one event fewer of the kind that `budget` selects; `None` if none is left.
    fn spend(&self, budget: impl FnOnce(&mut Budget) -> &mut u8) -> Option<Self> {
        let mut left = self.budget.clone();
        let count = budget(&mut left);
        *count = count.checked_sub(1)?;
        Some(Self { budget: left, ..self.clone() })
    }

    /// A hash that is equal for equivalent states of the simulation, to avoid exploring a state twice.
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.now_ms, &self.clients, &self.in_flight, &self.budget, self.store.last_token).hash(&mut hasher);
        let mut holders: Vec<_> = self.store.holders.iter().collect();
        holders.sort_by_key(|held| held.id);
        holders.len().hash(&mut hasher);
        for entry in holders.into_iter().chain(&self.store.queue) {
            (entry.id, entry.token, entry.since_ms, entry.until_ms, entry.process).hash(&mut hasher);
        }
        let mut tombstones: Vec<_> = self.store.tombstones.iter().map(|t| (t.id, t.until_ms, t.revoked)).collect();
        tombstones.sort();
        tombstones.hash(&mut hasher);
        hasher.finish()
    }

    /// Returns every state that the simulation can reach in one event, with a label, or else the violated invariant.
    fn next(&self) -> Result<Vec<(String, Self)>, String> {
        let mut all = vec![];
        for client in 0..self.clients.len() {
            for op in self.ops(client) {
                let Some(sending) = self.send(client, &op) else { continue };
                let request = Request { client, op, sent_ms: self.now_ms };
                all.push((format!("{request:?}"), sending.clone().deliver(&request, true)?));
                if let Some(world) = sending.spend(|budget| &mut budget.lost) {
                    all.push((format!("{request:?}, answer lost"), world.deliver(&request, false)?));
                }
                if let Some(mut world) = sending.spend(|budget| &mut budget.late) {
                    world.in_flight.push(request.clone());
                    // Sort the requests, so that simulated states that differ only in the order of sending are equal.
                    world.in_flight.sort_by_cached_key(|request| format!("{request:?}"));
                    all.push((format!("{request:?} is late"), world));
                }
            }
            self.operator(client, &mut all)?;
        }
        for at in 0..self.in_flight.len() {
            let mut world = self.clone();
            let request = world.in_flight.remove(at);
            all.push((format!("{request:?} arrives, answer lost"), world.clone().deliver(&request, false)?));
            if !world.clients[request.client].has_ended() {
                all.push((format!("{request:?} arrives"), world.deliver(&request, true)?));
            }
        }
        for (at, (length_ms, _)) in self.budget.ticks.iter().enumerate() {
            if let Some(mut world) = self.spend(|budget| &mut budget.ticks[at].1) {
                world.now_ms += length_ms;
                all.push((format!("{length_ms} ms pass"), world));
            }
        }
        if !self.store.holders.is_empty()
            && let Some(mut world) = self.spend(|budget| &mut budget.evictions)
        {
            for held in world.store.holders.drain(..) {
                world.clients[claim(held.id)].forced = true;
            }
            all.push(("the holders are lost".into(), world));
        }
        Ok(all)
    }

    /// The operations that the simulated `client` may send next.
    fn ops(&self, client: usize) -> impl Iterator<Item = Op> {
        let Client { phase, wait, until_ms, limit, process, token, .. } = self.clients[client];
        let id = id(client);
        let limit = Limit::of(limit);
        let ttl_ms = TTL_MS;
        let acquires = matches!(phase, Phase::New | Phase::Acquiring);
        let holds = phase == Phase::Holding && until_ms > self.now_ms;
        let ops = [
            (acquires, Op::Acquire(AcquireRequest { id, limit, ttl_ms, process, wait, metadata: String::new() })),
            (
                holds,
                Op::Renew(RenewRequest { id, limit, ttl_ms, process, token: Some(token), metadata: String::new() }),
            ),
            (holds || phase == Phase::Finished, Op::Finish { id, left_ms: 3_000, ttl_ms }),
            (matches!(phase, Phase::Acquiring | Phase::Holding | Phase::Lost), Op::Release { id, ttl_ms }),
        ];
        ops.into_iter().filter_map(|(is_allowed, op)| is_allowed.then_some(op))
    }

    fn send(&self, client: usize, op: &Op) -> Option<Self> {
        let (mut world, phase) = match op {
            Op::Acquire(_) => (self.spend(|budget| &mut budget.acquires)?, Phase::Acquiring),
            Op::Renew(_) => (self.spend(|budget| &mut budget.renews)?, Phase::Holding),
            Op::Release { .. } => (self.spend(|budget| &mut budget.releases)?, Phase::Done),
            Op::Finish { .. } => (self.spend(|budget| &mut budget.finishes)?, Phase::Finished),
            Op::Amend(_) | Op::Revoke { .. } => unreachable!("only operators amend or revoke"),
        };
        world.clients[client].phase = phase;
        Some(world)
    }

    /// Adds to `all` the simulated states that follow if an operator revokes or removes the client's claim.
    fn operator(&self, client: usize, all: &mut Vec<(String, Self)>) -> Result<(), String> {
        let id = id(client);
        let ttl_ms = TTL_MS;
        let request = |op| Request { client, op, sent_ms: self.now_ms };
        if let Some(mut world) = self.spend(|budget| &mut budget.revocations) {
            // Revoking a claim that no running rlock renews removes it at once, so it counts as forced out.
            world.clients[client].forced |= self.store.holders.iter().any(|held| held.id == id && !held.process);
            all.push((format!("{client} is revoked"), world.deliver(&request(Op::Revoke { id, ttl_ms }), false)?));
        }
        if let Some(mut world) = self.spend(|budget| &mut budget.forces) {
            world.clients[client].forced = true;
            all.push((format!("{client} is forced out"), world.deliver(&request(Op::Release { id, ttl_ms }), false)?));
        }
        Ok(())
    }

    /// Applies `request` to the store, and checks the invariants. The reply reaches the client only if `is_received`.
    fn deliver(mut self, request: &Request, is_received: bool) -> Result<Self, String> {
        let before = self.store.clone();
        let result = self.store.at(self.now_ms * 1000).apply(&request.op);
        if let Some(law) = laws::broken(&before, &self.store, &request.op, self.now_ms) {
            return Err(format!("{law}: {request:?} at {} turned {before:#?} into {:#?}", self.now_ms, self.store));
        }
        let is_renewal = matches!(request.op, Op::Renew(_));
        let client = &mut self.clients[request.client];
        if is_received && !client.has_ended() {
            let mut holds = |left_ms: u64| client.until_ms = client.until_ms.max(request.sent_ms + left_ms.min(TTL_MS));
            match result {
                OpResult::Acquire(AcquireResult::Granted { token, left_ms }) => {
                    holds(left_ms);
                    client.token = token;
                    if client.phase == Phase::Acquiring {
                        client.phase = Phase::Holding;
                    }
                }
                OpResult::Renew(RenewResult::Renewed { left_ms, .. }) if is_renewal => holds(left_ms),
                OpResult::Renew(_) if is_renewal => client.phase = Phase::Lost,
                OpResult::Acquire(AcquireResult::Gone) => client.phase = Phase::Lost,
                _ => {}
            }
        }
        self.promises().map(|()| self)
    }

    /// Checks that every client acting as a holder holds in the store until its deadline, and that no limit is
    /// exceeded.
    fn promises(&self) -> Result<(), String> {
        let acts = |client: &Client| client.until_ms > self.now_ms && !client.has_ended() && !client.forced;
        let acting: Vec<_> = self.clients.iter().enumerate().filter(|(_, client)| acts(client)).collect();
        for (at, client) in &acting {
            let held = self.store.holders.iter().find(|held| held.id == id(*at));
            if held.is_none_or(|held| held.until_ms < client.until_ms) {
                return Err(format!("{at} acts as holder until {} and the store has {held:?}", client.until_ms));
            }
            if client.limit != 0 && acting.len() > client.limit as usize {
                return Err(format!("{acting:?} act at once"));
            }
        }
        Ok(())
    }
}

/// Checks every state that the simulated `clients` and store can reach with the events that `budget` allows.
fn explore(clients: &[Client], mut budget: Budget) {
    let more = u8::try_from(kit::env_number("RLOCK_EXPLORE").unwrap_or(0)).expect("a small number");
    let Budget { acquires, renews, releases, finishes, revocations, forces, evictions, late, lost, .. } = &mut budget;
    for count in [acquires, renews, releases, finishes, revocations, forces, evictions, late, lost] {
        *count += if *count > 0 { more } else { 0 };
    }
    let mut seen = HashSet::new();
    let first = World { now_ms: START_MS, store: State::default(), clients: clients.into(), in_flight: vec![], budget };
    let mut open = vec![(0, "the start".to_owned(), first)];
    let mut path = vec![];
    while let Some((depth, label, world)) = open.pop() {
        path.truncate(depth);
        path.push(label);
        let next = world.next().unwrap_or_else(|what| panic!("after\n{}\n{what}", path.join("\n")));
        for (label, world) in next {
            let is_new = seen.insert(world.fingerprint());
            if is_new {
                open.push((depth + 1, label, world));
            }
        }
    }
    assert!(seen.len() > 100_000, "only {} worlds: the setup proves nothing", seen.len());
}

const EXCLUSIVE: Client =
    Client { limit: 1, wait: true, process: true, phase: Phase::New, until_ms: 0, token: 0, forced: false };
const SHARED: Client = Client { limit: 0, ..EXCLUSIVE };

fn budget() -> Budget {
    Budget {
        acquires: 3,
        renews: 1,
        releases: 1,
        late: 1,
        lost: 1,
        ticks: vec![(3_000, 2), (11_000, 1)],
        ..Budget::default()
    }
}

#[test]
#[ignore = "slow: takes 40 s"]
fn two_exclusive() {
    explore(&[EXCLUSIVE; 2], Budget { acquires: 4, late: 2, ..budget() });
}

#[test]
#[ignore = "slow: takes 40 s"]
fn three_exclusive() {
    explore(&[EXCLUSIVE; 3], Budget { acquires: 4, lost: 0, ..budget() });
}

#[test]
#[ignore = "slow: takes 40 s"]
fn shared_and_exclusive() {
    explore(&[SHARED, EXCLUSIVE, SHARED], Budget { acquires: 4, lost: 0, ..budget() });
}

#[test]
#[ignore = "slow: takes 30 s"]
fn permits_with_losses() {
    explore(&[2, 2, 3].map(|limit| Client { limit, ..EXCLUSIVE }), Budget { evictions: 1, lost: 0, ..budget() });
}

#[test]
#[ignore = "slow: takes 40 s"]
fn revoked_and_forced() {
    explore(&[EXCLUSIVE; 2], Budget { revocations: 1, forces: 1, lost: 0, ..budget() });
}

#[test]
#[ignore = "slow: takes 40 s"]
fn finished_and_revoked() {
    let budget = Budget { finishes: 2, revocations: 1, ticks: vec![(3_000, 2), (70_000, 1)], ..budget() };
    explore(&[Client { process: false, ..EXCLUSIVE }, EXCLUSIVE], budget);
}

#[test]
#[ignore = "slow: takes 20 s"]
fn some_do_not_wait() {
    explore(&[EXCLUSIVE, Client { wait: false, ..EXCLUSIVE }, SHARED], budget());
}
