//! Simulates runs that claim several keys, each on its own store, using the real lock set, claimants and locking rule.
//! Runs are exclusive, shared or permits; some use `--local-first`; some adopt the claims of a run with another ttl,
//! whose claim file is modelled. Messages are lost, stores freeze, runs are killed and claims are revoked.
//!
//! The invariants: a running command holds every key of its set; no start exceeds a limit; tokens grow on every key; a
//! command starts with over half its lease left; a set that loses a claim before the start ends promptly; every set
//! ends. Without faults, a run is at the server only while it holds its local claims, and nothing is left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kit::Random;

use crate::claim::{AcquireRequest, ClaimId, Limit, State};
use crate::clock::{BootInstant, ms};
use crate::lock::claimant::{Adoption, ClaimAction, ClaimConfig, Claimant, Request, Response};
use crate::lock::lock_set::{LockSet, LockSetAction};
use crate::lock::message::{AcquireFailure, ClaimCommand, ClaimEvent, Release};
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::{ConnectionState, KeyStatus, Outcome, StoreResult};
use crate::timing;

const KEYS: usize = 4;
const HOSTS: usize = 2;
/// The number of simulated stores, one per key: first the server's keys, then each host's local keys.
const STORES: usize = KEYS * (1 + HOSTS);
/// The lists of holder limits that a simulation's runs pick from: 1 is exclusive, 0 is shared, and more means permits.
const MIXTURES: [&[u32]; 5] = [&[1], &[1, 1, 2, 3, 0, 0], &[2, 3], &[1, 0, 0], &[1, 2]];
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
const RUNS: usize = 40;
/// How long a run may go on after losing one of its claims, in milliseconds; a release takes up to 3 s.
const SOON: u64 = 4000;
/// More turns than this mean a livelock: at 15 ms each, enough for 100 commands of 9 s in a row.
const MAX_TURNS: u64 = 60_000;

/// A bug that the simulator injects into a run's handling of its claims, to show that its checks catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The latest of the claims' deadlines counts instead of the earliest.
    LastDeadline,
    /// The command starts at the first claim's grant.
    StartsWithOne,
    /// The other keys are kept when one is not obtained.
    OthersKept,
    /// A claim's loss is ignored while another claim still waits.
    LossIgnored,
    /// The command starts however old the leases on its earlier keys are.
    StaleStart,
    /// Keys are taken in the order in which they were named.
    Unsorted,
    /// Only the run's first claim has the run's limit on holders; the others ask for shared locks.
    LimitOfFirstOnly,
    /// Every key gets the first claim's token.
    TokenOfFirst,
    /// The local claims of `--local-first` are released together with those on the server, instead of after them.
    LevelsTogether,
    /// All local keys are taken before the first key on the server.
    LevelByLevel,
    /// An adopter counts on a lease of its own ttl.
    OwnTtl,
    /// A run releases its claim while nested runs that adopted it are still running.
    NoLingering,
}

/// The commands started, by kind.
type Counts = BTreeMap<&'static str, u64>;

/// One simulated call of `rlock run`.
struct Run {
    /// Each claim's store and claimant; the first `first_level` are local.
    members: Vec<(usize, Claimant)>,
    first_level: usize,
    limit: u32,
    ttl: Duration,
    /// The run whose command started this one.
    outer: Option<usize>,
    /// The ttl and the claims' tokens that the grant announced.
    granted_ttl: Duration,
    tokens: Vec<u64>,
    lock_set: LockSet,
    /// The deadline of the run's lease; `None` until the set is granted.
    deadline: Option<BootInstant>,
    work_until: BootInstant,
    /// Each claim's own deadline; only the planted bugs use these.
    deadlines: Vec<BootInstant>,
    lost_at: Option<u64>,
    is_lost: bool,
    is_released: bool,
    /// Whether the run has ended or was killed.
    is_over: bool,
}

impl Run {
    fn acts(&self, now: BootInstant) -> bool {
        !self.is_over && !self.is_released && self.deadline.is_some_and(|deadline| now < deadline.min(self.work_until))
    }

    fn claim(&self, store: usize) -> Option<ClaimId> {
        self.members.iter().find(|(own, _)| *own == store).map(|(_, claimant)| claimant.id())
    }

    fn adoption(&self, store: usize) -> Option<Adoption> {
        let token = *self.tokens.get(self.members.iter().position(|(own, _)| *own == store)?)?;
        Some(Adoption {
            id: self.claim(store)?,
            token,
            ttl_ms: ms(self.ttl),
            has_owner: true,
            is_enough: true,
            is_required: false,
        })
    }
}

struct World {
    /// Whether faults are injected, as they are for half of the seeds.
    has_faults: bool,
    random: Random,
    now_ms: u64,
    frozen_until: [u64; STORES],
    states: Vec<State>,
    runs: Vec<Run>,
    bug: Option<Bug>,
    limits: &'static [u32],
    /// The token of the last exclusive command on each key.
    tokens: [u64; STORES],
    started: Counts,
}

fn at(ms: u64) -> BootInstant {
    BootInstant::at(Duration::from_millis(1_000_000 + ms))
}

fn deadline(sent: BootInstant, left: Duration, ttl: Duration) -> BootInstant {
    (sent + left.min(ttl)).before(timing::margin(ttl))
}

/// Simulates the world of `seed`. Returns the counts of started commands, or the violated invariant.
fn play(seed: u64, bug: Option<Bug>) -> Result<Counts, String> {
    let mut random = Random::new(seed);
    let states = vec![State::default(); STORES];
    let has_faults = seed % 2 == 1;
    let mut world = World {
        limits: random.pick(&MIXTURES),
        tokens: [0; STORES],
        has_faults,
        random,
        now_ms: 0,
        frozen_until: [0; STORES],
        states,
        runs: Vec::new(),
        bug,
        started: Counts::new(),
    };
    for _ in 0..MAX_TURNS {
        if world.runs.len() >= RUNS && world.runs.iter().all(|run| run.is_over) {
            // Leftover claims are an error only without faults: a claim whose release was lost just expires.
            let left = world.states.iter().find(|state| !state.holders.is_empty() || !state.queue.is_empty());
            return match left {
                Some(state) if !has_faults => Err(format!("{state:?} remains")),
                _ => Ok(world.started),
            };
        }
        world.turn()?;
    }
    Err("a set does not end".into())
}

impl World {
    fn turn(&mut self) -> Result<(), String> {
        if self.has_faults && self.random.one_in(2000) {
            let among = self.random.pick(&[KEYS, KEYS, STORES]);
            let store = self.random.index(among);
            self.frozen_until[store] = self.now_ms + self.random.below(9000);
        }
        if self.runs.len() < RUNS && self.random.one_in(20) {
            self.add(None);
        }
        let first = self.random.index(self.runs.len().max(1));
        for turn in 0..self.runs.len() {
            let one = (first + turn) % self.runs.len();
            if self.runs[one].is_over {
                continue;
            }
            self.act(one)?;
            if self.runs[one].outer.is_none() && self.runs[one].acts(at(self.now_ms)) && self.random.one_in(1000) {
                self.add(Some(one));
            }
            self.runs[one].is_over |= self.has_faults && self.random.one_in(3000);
            if self.has_faults && self.random.one_in(3000) {
                let member = self.random.index(self.runs[one].members.len());
                let (store, claimant) = &self.runs[one].members[member];
                self.states[*store].at((1_000_000 + self.now_ms) * 1000).revoke(claimant.id(), 5000);
            }
        }
        self.check()?;
        self.now_ms += 1 + self.random.below(30);
        Ok(())
    }

    /// Picks a run's keys. A nested run takes no new key out of order, which could deadlock.
    fn keys(&mut self, outer: Option<usize>) -> Vec<usize> {
        let held = |key: &usize| outer.is_some_and(|outer| self.runs[outer].claim(*key).is_some());
        let allowed: Vec<_> = (0..KEYS).filter(|key| held(key) || Some(*key) > (0..KEYS).rfind(held)).collect();
        let keys: BTreeSet<_> = (0..=self.random.index(3)).map(|_| self.random.pick(&allowed)).collect();
        let mut keys = Vec::from_iter(keys);
        if self.bug == Some(Bug::Unsorted) && self.random.one_in(2) {
            keys.reverse();
        }
        keys
    }

    fn add(&mut self, outer: Option<usize>) {
        let now = at(self.now_ms);
        let keys = self.keys(outer);
        let is_local_first = self.random.one_in(3);
        let host = self.random.index(HOSTS);
        let is_queued =
            |key: &&usize| is_local_first && outer.is_none_or(|outer| self.runs[outer].claim(**key).is_none());
        let mut stores: Vec<_> = keys.iter().filter(is_queued).map(|key| KEYS * (1 + host) + key).collect();
        let first_level = stores.len();
        stores.extend(keys);
        let released_last = if self.bug == Some(Bug::LevelsTogether) { 0 } else { first_level };
        let is_sorted = !matches!(self.bug, Some(Bug::Unsorted | Bug::LevelByLevel));
        let lock_set = LockSet::of(stores.len(), STORE_TIMEOUT).with_first_level(released_last);
        let lock_set = lock_set.sorted_by(|at| is_sorted.then_some(stores[at] % KEYS));
        let limit = outer.map_or(self.random.pick(self.limits), |outer| self.runs[outer].limit);
        let ttl = Duration::from_secs(self.random.pick(if outer.is_some() { &[2, 5, 30] } else { &[3, 5, 5] }));
        let wait = self.random.pick(&[None, None, Some(Duration::from_secs(2)), Some(Duration::ZERO)]);
        let member = |(place, store): (usize, usize)| {
            let id = ClaimId::from_bits((self.runs.len() * 10 + place) as u128);
            let limit = Limit::of(if place > 0 && self.bug == Some(Bug::LimitOfFirstOnly) { 0 } else { limit });
            let metadata = String::new();
            let queues = wait != Some(Duration::ZERO);
            let request = AcquireRequest { id, limit, ttl_ms: ms(ttl), process: true, wait: queues, metadata };
            let config = ClaimConfig { request, wait, store_timeout: STORE_TIMEOUT, store: "sim".into() };
            let begin = if place == lock_set.first() { Claimant::new } else { Claimant::ahead };
            (store, begin(config, now).adopting(outer.and_then(|outer| self.runs[outer].adoption(store))))
        };
        let members: Vec<_> = stores.into_iter().enumerate().map(member).collect();
        self.runs.push(Run {
            lock_set,
            first_level,
            limit,
            ttl,
            outer,
            granted_ttl: ttl,
            tokens: Vec::new(),
            is_lost: false,
            deadlines: vec![now; members.len()],
            members,
            deadline: None,
            work_until: now,
            lost_at: None,
            is_released: false,
            is_over: false,
        });
    }

    /// Releases once the command and the nested runs have ended. A lost lease ends them all.
    fn release_if_due(&mut self, one: usize) -> Result<(), String> {
        let now = at(self.now_ms);
        let run = &self.runs[one];
        let Some(deadline) = run.deadline else { return Ok(()) };
        if run.is_released || run.acts(now) {
            return Ok(());
        }
        let is_lost = run.is_lost || now >= deadline;
        let mut nested = self.runs.iter_mut().filter(|run| run.outer == Some(one) && !run.is_over);
        if is_lost {
            nested.for_each(|run| run.is_over = true);
        } else if nested.next().is_some() && self.bug != Some(Bug::NoLingering) {
            return Ok(());
        }
        self.runs[one].is_released = true;
        let actions = self.runs[one].lock_set.on_command(ClaimCommand::release(deadline, now, None));
        self.carry_out(one, actions)
    }

    /// One turn of a run: its main thread first, then one step for each claim.
    fn act(&mut self, one: usize) -> Result<(), String> {
        let now = at(self.now_ms);
        self.release_if_due(one)?;
        for member in 0..self.runs[one].members.len() {
            let connection = ConnectionState {
                round_trip: Some(Duration::from_millis(1)),
                is_up: true,
                now_ms: self.now_ms,
                ..ConnectionState::default()
            };
            let is_called = self.random.one_in(4);
            let (_, claimant) = &mut self.runs[one].members[member];
            match claimant.next(now, &connection) {
                ClaimAction::Send(request, _) => {
                    let reply = self.respond(self.runs[one].members[member].0, request);
                    let took = if reply.is_err() { Duration::from_millis(300) } else { Duration::ZERO };
                    let (_, claimant) = &mut self.runs[one].members[member];
                    claimant.on_outcome((now, now + took), Outcome::new(reply, connection), false, timing::rest);
                }
                ClaimAction::Listen(until) if is_called => claimant.listened(now, until, Ok(true)),
                _ => {}
            }
            self.handle_result(one, member)?;
            self.check_levels(one)?;
        }
        Ok(())
    }

    /// The store's reply. Either the request or the reply may be lost.
    fn respond(&mut self, store: usize, request: Request) -> StoreResult<Response> {
        let is_frozen = self.frozen_until[store] > self.now_ms;
        let is_lost = is_frozen || self.has_faults && self.random.one_in(30);
        let arrives = !(is_frozen || is_lost && self.random.one_in(2));
        let response = match request {
            Request::Op(op) if arrives => {
                Response::Op(self.states[store].at((1_000_000 + self.now_ms) * 1000).apply(&op))
            }
            _ => Response::Inspect(KeyStatus::default()),
        };
        if is_lost { Err(Indeterminate.error("lost")) } else { Ok(response) }
    }

    fn handle_result(&mut self, one: usize, member: usize) -> Result<(), String> {
        let now = at(self.now_ms);
        for event in self.runs[one].members[member].1.take_events() {
            let run = &mut self.runs[one];
            if let ClaimEvent::Granted { sent, left, .. } | ClaimEvent::Renewed { sent, left, .. } = event {
                run.deadlines[member] = deadline(sent, left, run.ttl);
            }
            let is_loss = matches!(event, ClaimEvent::Lost(..)) && run.deadline.is_none();
            if is_loss {
                run.lost_at.get_or_insert(self.now_ms);
            }
            if self.bug == Some(Bug::StartsWithOne)
                && matches!(event, ClaimEvent::Granted { .. })
                && run.deadline.is_none()
            {
                run.deadline = Some(run.deadlines[member]);
                run.work_until = now + run.ttl;
            }
            let is_end = matches!(event, ClaimEvent::NotObtained(_));
            if is_loss && self.bug == Some(Bug::LossIgnored) {
                continue;
            }
            let told = if self.bug == Some(Bug::StaleStart) { at(0) } else { now };
            let mut actions = run.lock_set.on_event(member, event, told);
            if is_end && self.bug == Some(Bug::OthersKept) {
                actions.retain(|action| !matches!(action, LockSetAction::Order(..)));
            }
            self.carry_out(one, actions)?;
        }
        Ok(())
    }

    fn carry_out(&mut self, one: usize, actions: Vec<LockSetAction>) -> Result<(), String> {
        let now = at(self.now_ms);
        for action in actions {
            let run = &mut self.runs[one];
            match action {
                LockSetAction::Order(member, command) => {
                    run.members[member].1.interrupted(Some(command), now);
                    self.handle_result(one, member)?;
                }
                LockSetAction::Tell(_, ClaimEvent::Granted { sent, left, ttl, .. }) => {
                    let ends = deadline(sent, left, ttl);
                    if ends.since(now) < ttl / 2 {
                        return Err(format!("{one} starts with {:?} of {ttl:?} left", ends.since(now)));
                    }
                    run.deadline = Some(ends);
                    run.granted_ttl = ttl;
                    run.tokens = run.lock_set.tokens().into_iter().flatten().collect();
                    run.work_until = now + Duration::from_millis(1 + self.random.below(9000));
                    self.check_start(one)?;
                }
                LockSetAction::Tell(_, ClaimEvent::Renewed { sent, left, .. }) => {
                    let ends = match self.bug {
                        Some(Bug::LastDeadline) => run.deadlines.iter().copied().fold(now, BootInstant::max),
                        Some(Bug::OwnTtl) => deadline(sent, run.ttl, run.ttl),
                        _ => deadline(sent, left, run.granted_ttl),
                    };
                    run.deadline = run.deadline.map(|old| old.max(ends));
                    self.check_deadline(one)?;
                }
                LockSetAction::Tell(_, ClaimEvent::Lost(..)) => {
                    run.work_until = now;
                    run.is_lost = true;
                }
                LockSetAction::Tell(_, ClaimEvent::NotObtained(_) | ClaimEvent::Released(_)) => run.is_over = true,
                LockSetAction::Tell(..) => {}
            }
        }
        Ok(())
    }

    /// Checks a starting command against the limits and tokens of the other commands, not the stores, and counts the
    /// start.
    fn check_start(&mut self, one: usize) -> Result<(), String> {
        let now = at(self.now_ms);
        let run = &self.runs[one];
        let mut most = 0;
        let mut adopted = 0;
        for (member, (store, claimant)) in run.members.iter().enumerate() {
            let acting = self.runs.iter().filter(|run| run.acts(now));
            let claims: BTreeMap<_, _> = acting.filter_map(|run| Some((run.claim(*store)?, run.limit))).collect();
            if claims.values().any(|limit| (1..claims.len()).contains(&(*limit as usize))) {
                return Err(format!("{one} exceeds a limit in store {store}: {claims:?}"));
            }
            let is_adopted = run.outer.is_some_and(|outer| self.runs[outer].claim(*store) == Some(claimant.id()));
            if run.limit == 1 {
                let token = run.tokens[if self.bug == Some(Bug::TokenOfFirst) { 0 } else { member }];
                let last = std::mem::replace(&mut self.tokens[*store], token);
                if token < last || (token == last) != is_adopted {
                    return Err(format!("{one} has token {token} after {last} in store {store}"));
                }
            }
            most = most.max(claims.len());
            adopted += usize::from(is_adopted);
        }
        let has_other_ttl = run.outer.is_some_and(|outer| self.runs[outer].ttl != run.ttl);
        for (applies, kind) in [
            (true, "all"),
            (run.limit == 1, "exclusive"),
            (run.limit == 0, "shared"),
            (run.limit > 1, "permits"),
            (most > 1, "beside others"),
            (run.members.len() > run.first_level + 1, "several keys"),
            (run.first_level > 0, "two levels"),
            (adopted > 0, "adopters"),
            (adopted > 0 && adopted < run.members.len() && has_other_ttl, "two ttls"),
        ] {
            *self.started.entry(kind).or_default() += u64::from(applies);
        }
        Ok(())
    }

    fn holds(&self, (store, claimant): &(usize, Claimant)) -> bool {
        self.states[*store]
            .holders
            .iter()
            .any(|held| held.id == claimant.id() && held.until_ms > 1_000_000 + self.now_ms)
    }

    fn check_deadline(&self, one: usize) -> Result<(), String> {
        let run = &self.runs[one];
        let ends_early = |(store, claimant): &(usize, Claimant)| {
            let held = self.states[*store].holders.iter().find(|held| held.id == claimant.id());
            held.is_some_and(|held| run.deadline > Some(BootInstant::at(Duration::from_millis(held.until_ms))))
        };
        if run.members.iter().any(ends_early) { Err(format!("{one} has a deadline beyond a lease")) } else { Ok(()) }
    }

    fn check_levels(&self, one: usize) -> Result<(), String> {
        let (local, remote) = self.runs[one].members.split_at(self.runs[one].first_level);
        let is_there = |member: &(usize, Claimant)| {
            self.holds(member) || self.states[member.0].queue.iter().any(|waiter| waiter.id == member.1.id())
        };
        let lacks_local = |key| local.iter().any(|member| member.0 % KEYS == key && !self.holds(member));
        if !self.has_faults && remote.iter().any(|member| is_there(member) && lacks_local(member.0)) {
            return Err(format!("{one} is at the server without its local level"));
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        let now = at(self.now_ms);
        for (one, run) in self.runs.iter().enumerate().filter(|(_, run)| !run.is_over) {
            if run.acts(now)
                && let Some((store, _)) = run.members.iter().find(|member| !self.holds(member))
            {
                return Err(format!("{one} acts without its key in store {store}"));
            }
            if run.deadline.is_none() && run.lost_at.is_some_and(|lost_at| self.now_ms > lost_at + SOON) {
                return Err(format!("{one} outlives a lost member"));
            }
        }
        Ok(())
    }
}

#[test]
fn all_keys_or_none_are_held_over_several_stores() {
    the_laws_hold(kit::seeds(100));
}

#[test]
#[ignore = "slow: takes 80 s"]
fn all_keys_or_none_are_held_at_length() {
    the_laws_hold(600);
}

fn the_laws_hold(seeds: u64) {
    let first = kit::seed();
    let mut started = Counts::new();
    for seed in first..first + seeds {
        for (kind, count) in play(seed, None).unwrap_or_else(|law| panic!("seed {seed}: {law}")) {
            *started.entry(kind).or_default() += count;
        }
    }
    println!("commands started: {started:?}");
    assert!(started["all"] > seeds * 10 && started.values().all(|count| *count > seeds / 10), "{started:?}");
}

#[test]
#[ignore = "slow: takes 30 s"]
fn every_bug_of_a_lock_set_is_caught() {
    for (bug, law) in [
        (Bug::LastDeadline, "deadline beyond a lease"),
        (Bug::StartsWithOne, "acts without its key"),
        (Bug::OthersKept, "does not end"),
        (Bug::LossIgnored, "outlives a lost member"),
        (Bug::StaleStart, "starts with"),
        (Bug::Unsorted, "does not end"),
        (Bug::LevelByLevel, "does not end"),
        (Bug::LimitOfFirstOnly, "exceeds a limit"),
        (Bug::TokenOfFirst, "has token"),
        (Bug::LevelsTogether, "without its local level"),
        (Bug::OwnTtl, "deadline beyond a lease"),
        (Bug::NoLingering, "acts without its key"),
    ] {
        let caught = (0..600).find_map(|seed| play(seed, Some(bug)).err().filter(|one| one.contains(law)));
        println!("{bug:?}: {}", caught.unwrap_or_else(|| panic!("{bug:?} was not caught by \"{law}\"")));
    }
}

/// Three renewals of 400 ms take longer than a third of 3 s, so one of the leases is always overdue.
#[test]
fn a_set_that_is_never_fresh_gives_up() {
    let mut lock_set = LockSet::of(3, STORE_TIMEOUT);
    let ttl = Duration::from_secs(3);
    let gave_up = (0..100).zip((0..3).cycle()).find_map(|(turn, member)| {
        let sent = at(turn * 400);
        let now = at(turn * 400 + 400);
        let granted = ClaimEvent::Granted { token: 1, sent, left: ttl, ttl };
        let event = if turn < 3 { granted } else { ClaimEvent::Renewed { sent, left: ttl, restored: false } };
        matches!(
            lock_set.on_event(member, event, now)[..],
            [LockSetAction::Order(_, ClaimCommand::Release { .. }), _, _]
        )
        .then_some(now)
    });
    let now = at(3 * 400) + STORE_TIMEOUT;
    assert_eq!(gave_up, Some(now));
    let told: Vec<_> =
        (0..3).flat_map(|member| lock_set.on_event(member, ClaimEvent::Released(Release::Done), now)).collect();
    assert!(
        matches!(told[..], [LockSetAction::Tell(_, ClaimEvent::NotObtained(AcquireFailure::Silent { .. }))]),
        "{told:?}"
    );
}

#[test]
fn a_set_starts_and_ends_without_a_turn_that_it_has_given_back() {
    let (now, ttl) = (at(0), Duration::from_secs(3));
    let granted = |token| ClaimEvent::Granted { token, sent: now, left: ttl, ttl };
    let mut lock_set = LockSet::of(2, STORE_TIMEOUT).with_first_level(1);
    lock_set.on_event(0, granted(1), now);
    lock_set.forget(0, ClaimCommand::give_up(now));

    let told = lock_set.on_event(1, granted(2), now);
    assert!(matches!(told[..], [LockSetAction::Tell(_, ClaimEvent::Granted { .. })]), "{told:?}");
    assert_eq!(lock_set.tokens(), [None, Some(2)]);

    lock_set.on_command(ClaimCommand::give_up(now));
    assert!(lock_set.on_event(0, ClaimEvent::Released(Release::NotOurs), now).is_empty());
    let told = lock_set.on_event(1, ClaimEvent::Released(Release::Done), now);
    assert!(matches!(told[..], [LockSetAction::Tell(_, ClaimEvent::Released(Release::Done))]), "{told:?}");
}
