//! Runs that claim several keys, each on a store of its own, with the real party, claimants and rule. Messages are lost,
//! stores freeze, runs are killed, claims condemned.
//!
//! The laws: whoever acts holds every key of its set; a command starts with more than half of its lease; a set that loses
//! a member before is over soon; every set ends, and leaves nothing where no message is lost.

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
/// How long a set lives at most that has lost a member: a release takes 3 s.
const SOON: u64 = 4000;
/// A world in which more happens than this goes round in circles.
const MOST_TURNS: u64 = 300_000;

/// A bug that is put between the party and its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The lease ends with the last member's.
    LastDeadline,
    /// The command starts with the first member.
    StartsWithOne,
    /// When one is not obtained, the others are kept.
    OthersKept,
    /// Nobody hears of a member that is lost while another is asked for.
    LossUnheard,
    /// The command starts however old the others' leases are.
    StaleStart,
}

/// One run.
struct Set {
    members: Vec<(usize, ClaimId, Claimant)>,
    party: Party,
    /// From the grant on.
    deadline: Option<Boot>,
    work_until: Boot,
    /// The deadline of each member's last answer, for the bugs.
    deadlines: Vec<Boot>,
    lost_at: Option<u64>,
    is_released: bool,
    is_over: bool,
    is_dead: bool,
}

struct World {
    seed: u64,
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

/// How many commands were started, or which law was broken.
fn play(seed: u64, bug: Option<Bug>) -> Result<u64, String> {
    let states = (0..STORES).map(|_| State::default()).collect();
    let random = Random::new(seed);
    let mut world =
        World { seed, random, now_ms: 0, frozen_until: [0; STORES], states, sets: Vec::new(), bug, started: 0 };
    for _ in 0..MOST_TURNS {
        if world.sets.len() == SETS && world.sets.iter().all(|set| set.is_over || set.is_dead) {
            return world.nothing_is_left().map(|()| world.started);
        }
        world.turn()?;
    }
    Err("a set does not end".into())
}

impl World {
    fn turn(&mut self) -> Result<(), String> {
        // Half of the worlds are quiet.
        let is_rough = self.seed % 2 == 1;
        if is_rough && self.random.one_in(2000) {
            let store = self.pick(STORES);
            self.frozen_until[store] = self.now_ms + self.random.below(9000);
        }
        if self.sets.len() < SETS && self.random.one_in(20) {
            self.add();
        }
        let first = self.pick(self.sets.len().max(1));
        for turn in 0..self.sets.len() {
            let one = (first + turn) % self.sets.len();
            if self.sets[one].is_over || self.sets[one].is_dead {
                continue;
            }
            self.act(one, is_rough)?;
            self.sets[one].is_dead |= is_rough && self.random.one_in(3000);
            if is_rough && self.random.one_in(3000) {
                let member = self.pick(self.sets[one].members.len());
                let (store, id, _) = self.sets[one].members[member];
                self.states[store].at((1_000_000 + self.now_ms) * 1000).condemn(id, 5000);
            }
            self.check()?;
        }
        self.now_ms += 1 + self.random.below(30);
        Ok(())
    }

    fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count as u64)).expect("small")
    }

    fn add(&mut self) {
        let now = at(self.now_ms);
        let mut stores: Vec<usize> = (0..=self.pick(3)).map(|_| self.pick(STORES)).collect();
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
            is_dead: false,
        });
    }

    /// What one run does now: its main thread first, then one thing for each member.
    fn act(&mut self, one: usize, is_rough: bool) -> Result<(), String> {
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
                    let reply = self.ask((one, member), request, is_rough);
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

    /// The store's answer; a message is lost on its way there or back.
    fn ask(&mut self, (one, member): (usize, usize), request: Request, is_rough: bool) -> Reply<Heard> {
        let store = self.sets[one].members[member].0;
        let is_frozen = self.frozen_until[store] > self.now_ms;
        let is_lost = is_frozen || is_rough && self.random.one_in(30);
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
            let mut wants = if is_loss && self.bug == Some(Bug::LossUnheard) {
                Vec::new()
            } else {
                set.party.heard(member, news, now)
            };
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
                Wants::Tell(News::Granted { sent, left, .. }) => {
                    self.started += 1;
                    let ends = deadline(sent, left);
                    if ends.since(now) < TTL / 2 {
                        return Err(format!("{one} starts with {:?} left", ends.since(now)));
                    }
                    set.deadline = Some(ends);
                    set.work_until = now + Duration::from_millis(self.random.below(9000));
                }
                Wants::Tell(News::Renewed { sent, left, .. }) => {
                    let mut ends = deadline(sent, left);
                    if self.bug == Some(Bug::LastDeadline) {
                        ends = set.deadlines.iter().copied().max().unwrap_or(ends);
                    }
                    set.deadline = set.deadline.map(|old| old.max(ends));
                }
                Wants::Tell(News::Lost(..)) => set.work_until = now,
                Wants::Tell(News::NotObtained(_) | News::Released(_)) => set.is_over = true,
                Wants::Tell(_) => {}
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        let now = at(self.now_ms);
        for (one, set) in self.sets.iter().enumerate().filter(|(_, set)| !set.is_over && !set.is_dead) {
            let acts = !set.is_released && set.deadline.is_some_and(|deadline| now < deadline.min(set.work_until));
            let has_lost = |(store, id, _): &&(usize, ClaimId, Claimant)| {
                let holders = &self.states[*store].holders;
                !holders.iter().any(|held| held.id == *id && held.until_ms > 1_000_000 + self.now_ms)
            };
            if let Some((store, ..)) = set.members.iter().filter(|_| acts).find(has_lost) {
                return Err(format!("{one} acts without its key in store {store}"));
            }
            if set.deadline.is_none() && set.lost_at.is_some_and(|lost_at| self.now_ms > lost_at + SOON) {
                return Err(format!("{one} has lost a member and goes on"));
            }
        }
        Ok(())
    }

    /// Where messages are lost, what could not be dropped ends with its lease.
    fn nothing_is_left(&self) -> Result<(), String> {
        let is_rough = self.seed % 2 == 1;
        let left = self.states.iter().find(|state| !state.holders.is_empty() || !state.queue.is_empty());
        left.filter(|_| !is_rough).map_or(Ok(()), |state| Err(format!("{state:?} is left")))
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
        (Bug::LossUnheard, "has lost a member and goes on"),
        (Bug::StaleStart, "starts with"),
    ] {
        let caught = (0..600).find_map(|seed| play(seed, Some(bug)).err().filter(|one| one.contains(law)));
        println!("{bug:?}: {}", caught.unwrap_or_else(|| panic!("{bug:?} was not caught by \"{law}\"")));
    }
}
