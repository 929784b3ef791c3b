//! Runs that claim several keys, each on its own store, using the real party, claimants and rule. Messages are lost,
//! stores freeze, runs are killed and claims are condemned.
//!
//! The laws: a running command holds every key of its set; it starts with over half its lease left; a set that loses a
//! member before the start ends promptly; every set ends, and leaves nothing behind unless messages are lost.

use std::time::Duration;

use kit::Random;
use rlock::claim::{Ask, ClaimId, Limit, State};
use rlock::clock::Boot;
use rlock::hold::claimant::{Claimant, Due, Heard, Request, Terms};
use rlock::hold::party::{Party, Wants};
use rlock::hold::words::{News, Order};
use rlock::store::{Line, Look, Reply, StoreError};
use rlock::timing;

const TTL: Duration = Duration::from_secs(5);
const STORES: usize = 4;
const SETS: usize = 40;
/// How long a set may outlive a lost member, in milliseconds; a release takes up to 3 s.
const SOON: u64 = 4000;
/// More turns than this mean a livelock.
const MAX_TURNS: u64 = 300_000;

/// A bug planted between the party and its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The latest member's deadline counts instead of the earliest.
    LastDeadline,
    /// The command starts at the first member's grant.
    StartsWithOne,
    /// The other keys are kept when one is not obtained.
    OthersKept,
    /// A member's loss is ignored while another member still waits.
    LossUnheard,
    /// The command starts however old the others' leases are.
    StaleStart,
}

/// One run.
struct Set {
    members: Vec<(usize, ClaimId, Claimant)>,
    party: Party,
    /// Set by the grant.
    deadline: Option<Boot>,
    work_until: Boot,
    /// Each member's own deadline; only the bugs use these.
    deadlines: Vec<Boot>,
    lost_at: Option<u64>,
    is_released: bool,
    /// Ended or killed.
    is_over: bool,
}

struct World {
    /// Half of the worlds have faults.
    has_faults: bool,
    random: Random,
    now_ms: u64,
    frozen_until: [u64; STORES],
    states: Vec<State>,
    sets: Vec<Set>,
    bug: Option<Bug>,
    started: u64,
}

fn at(ms: u64) -> Boot {
    Boot::at(Duration::from_millis(1_000_000 + ms))
}

fn deadline(sent: Boot, left: Duration) -> Boot {
    (sent + left.min(TTL)).before(timing::margin(TTL))
}

/// Returns the number of commands started, or the broken law.
fn play(seed: u64, bug: Option<Bug>) -> Result<u64, String> {
    let (random, states, has_faults) = (Random::new(seed), vec![State::default(); STORES], seed % 2 == 1);
    let mut world =
        World { has_faults, random, now_ms: 0, frozen_until: [0; STORES], states, sets: Vec::new(), bug, started: 0 };
    for _ in 0..MAX_TURNS {
        if world.sets.len() == SETS && world.sets.iter().all(|set| set.is_over) {
            // If messages are lost, a claim that could not be dropped expires with its lease.
            let left = world.states.iter().find(|state| !state.holders.is_empty() || !state.queue.is_empty());
            return left.filter(|_| !has_faults).map_or(Ok(world.started), |state| Err(format!("{state:?} remains")));
        }
        world.turn()?;
    }
    Err("a set does not end".into())
}

impl World {
    fn turn(&mut self) -> Result<(), String> {
        if self.has_faults && self.random.one_in(2000) {
            let store = self.random.index(STORES);
            self.frozen_until[store] = self.now_ms + self.random.below(9000);
        }
        if self.sets.len() < SETS && self.random.one_in(20) {
            self.add();
        }
        let first = self.random.index(self.sets.len().max(1));
        for turn in 0..self.sets.len() {
            let one = (first + turn) % self.sets.len();
            if self.sets[one].is_over {
                continue;
            }
            self.act(one)?;
            self.sets[one].is_over |= self.has_faults && self.random.one_in(3000);
            if self.has_faults && self.random.one_in(3000) {
                let member = self.random.index(self.sets[one].members.len());
                let (store, id, _) = self.sets[one].members[member];
                self.states[store].at((1_000_000 + self.now_ms) * 1000).condemn(id, 5000);
            }
            self.check()?;
        }
        self.now_ms += 1 + self.random.below(30);
        Ok(())
    }

    fn add(&mut self) {
        let now = at(self.now_ms);
        let mut stores: Vec<usize> = (0..=self.random.index(3)).map(|_| self.random.index(STORES)).collect();
        stores.sort_unstable();
        stores.dedup();
        let wait = self.random.pick(&[None, None, Some(Duration::from_secs(2)), Some(Duration::ZERO)]);
        let store_timeout = Duration::from_secs(20);
        let member = |(place, store): (usize, &usize)| {
            let id = ClaimId::from_bits((self.sets.len() * 10 + place) as u128);
            let (limit, record, queues) = (Limit::EXCLUSIVE, String::new(), wait != Some(Duration::ZERO));
            let ask = Ask { id, limit, ttl_ms: 5000, process: true, wait: queues, record };
            let terms = Terms { ask, wait, store_timeout, store: "sim".into() };
            let begin = if place == 0 { Claimant::new } else { Claimant::ahead };
            (*store, id, begin(terms, now))
        };
        let members: Vec<_> = stores.iter().enumerate().map(member).collect();
        let fresh = if self.bug == Some(Bug::StaleStart) { TTL * 100 } else { TTL };
        self.sets.push(Set {
            party: Party::of(members.len(), fresh, store_timeout),
            deadlines: vec![now; members.len()],
            members,
            deadline: None,
            work_until: now,
            lost_at: None,
            is_released: false,
            is_over: false,
        });
    }

    /// One turn of a run: its main thread first, then one step for each member.
    fn act(&mut self, one: usize) -> Result<(), String> {
        let (now, set) = (at(self.now_ms), &mut self.sets[one]);
        if let Some(deadline) = set.deadline.filter(|deadline| now >= set.work_until.min(*deadline))
            && !set.is_released
        {
            set.is_released = true;
            let wants = set.party.order(Order::release(deadline, now, None));
            self.carry_out(one, wants)?;
        }
        for member in 0..self.sets[one].members.len() {
            let line =
                Line { round_trip: Some(Duration::from_millis(1)), is_up: true, clock: None, now_ms: self.now_ms };
            let is_called = self.random.one_in(4);
            let (_, _, claimant) = &mut self.sets[one].members[member];
            match claimant.next(now, &line) {
                Due::Send(request, _) => {
                    let reply = self.ask(self.sets[one].members[member].0, request);
                    let took = if reply.is_err() { Duration::from_millis(300) } else { Duration::ZERO };
                    let (_, _, claimant) = &mut self.sets[one].members[member];
                    claimant.heard((now, now + took), &line, timing::rest, reply);
                }
                Due::Listen(until) if is_called => claimant.listened(now, until, Ok(true)),
                _ => {}
            }
            self.hear(one, member)?;
        }
        Ok(())
    }

    /// The store's reply. Either the request or the reply may be lost.
    fn ask(&mut self, store: usize, request: Request) -> Reply<Heard> {
        let is_frozen = self.frozen_until[store] > self.now_ms;
        let is_lost = is_frozen || self.has_faults && self.random.one_in(30);
        let arrives = !(is_frozen || is_lost && self.random.one_in(2));
        let heard = match request {
            Request::Op(op) if arrives => {
                Heard::Said(self.states[store].at((1_000_000 + self.now_ms) * 1000).obey(&op))
            }
            _ => Heard::Look(Look::default()),
        };
        if is_lost { Err(StoreError::Indeterminate("lost".into())) } else { Ok(heard) }
    }

    fn hear(&mut self, one: usize, member: usize) -> Result<(), String> {
        let now = at(self.now_ms);
        for news in self.sets[one].members[member].2.news() {
            let set = &mut self.sets[one];
            if let News::Granted { sent, left, .. } | News::Renewed { sent, left, .. } = news {
                set.deadlines[member] = deadline(sent, left);
            }
            let is_loss = matches!(news, News::Lost(..)) && set.deadline.is_none();
            if is_loss {
                set.lost_at.get_or_insert(self.now_ms);
            }
            if self.bug == Some(Bug::StartsWithOne) && matches!(news, News::Granted { .. }) && set.deadline.is_none() {
                set.deadline = Some(set.deadlines[member]);
                set.work_until = now + TTL;
            }
            let is_end = matches!(news, News::NotObtained(_));
            if is_loss && self.bug == Some(Bug::LossUnheard) {
                continue;
            }
            let mut wants = set.party.heard(member, news, now);
            if is_end && self.bug == Some(Bug::OthersKept) {
                wants.retain(|want| !matches!(want, Wants::Order(..)));
            }
            self.carry_out(one, wants)?;
        }
        Ok(())
    }

    fn carry_out(&mut self, one: usize, wants: Vec<Wants>) -> Result<(), String> {
        let now = at(self.now_ms);
        for want in wants {
            let set = &mut self.sets[one];
            match want {
                Wants::Order(member, order) => {
                    set.members[member].2.interrupted(Some(order), now);
                    self.hear(one, member)?;
                }
                Wants::Tell(_, News::Granted { sent, left, .. }) => {
                    self.started += 1;
                    let ends = deadline(sent, left);
                    if ends.since(now) < TTL / 2 {
                        return Err(format!("{one} starts with {:?} left", ends.since(now)));
                    }
                    set.deadline = Some(ends);
                    set.work_until = now + Duration::from_millis(self.random.below(9000));
                }
                Wants::Tell(_, News::Renewed { sent, left, .. }) => {
                    let mut ends = deadline(sent, left);
                    if self.bug == Some(Bug::LastDeadline) {
                        ends = set.deadlines.iter().copied().max().unwrap_or(ends);
                    }
                    set.deadline = set.deadline.map(|old| old.max(ends));
                }
                Wants::Tell(_, News::Lost(..)) => set.work_until = now,
                Wants::Tell(_, News::NotObtained(_) | News::Released(_)) => set.is_over = true,
                Wants::Tell(..) => {}
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        let now = at(self.now_ms);
        for (one, set) in self.sets.iter().enumerate().filter(|(_, set)| !set.is_over) {
            let acts = !set.is_released && set.deadline.is_some_and(|deadline| now < deadline.min(set.work_until));
            let has_lost = |(store, id, _): &&(usize, ClaimId, Claimant)| {
                let holders = &self.states[*store].holders;
                !holders.iter().any(|held| held.id == *id && held.until_ms > 1_000_000 + self.now_ms)
            };
            if let Some((store, ..)) = set.members.iter().filter(|_| acts).find(has_lost) {
                return Err(format!("{one} acts without its key in store {store}"));
            }
            if set.deadline.is_none() && set.lost_at.is_some_and(|lost_at| self.now_ms > lost_at + SOON) {
                return Err(format!("{one} outlives a lost member"));
            }
        }
        Ok(())
    }
}

#[test]
fn all_keys_or_none_are_held_over_several_stores() {
    let started: u64 = (0..600).map(|seed| play(seed, None).unwrap_or_else(|law| panic!("seed {seed}: {law}"))).sum();
    println!("{started} commands were started");
    assert!(started > 600 * 10, "{started}");
}

#[test]
fn every_bug_of_a_party_is_caught() {
    for (bug, law) in [
        (Bug::LastDeadline, "acts without its key"),
        (Bug::StartsWithOne, "acts without its key"),
        (Bug::OthersKept, "does not end"),
        (Bug::LossUnheard, "outlives a lost member"),
        (Bug::StaleStart, "starts with"),
    ] {
        let caught = (0..600).find_map(|seed| play(seed, Some(bug)).err().filter(|one| one.contains(law)));
        println!("{bug:?}: {}", caught.unwrap_or_else(|| panic!("{bug:?} was not caught by \"{law}\"")));
    }
}
