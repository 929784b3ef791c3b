//! On random histories the local store gives the same replies and state as `claim.rs`, even if processes are killed.
//!
//! The store runs on the real clock; time is skipped by moving the record's origin. `RLOCK_SEED` repeats a history.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Stdio};

use kit::{Calls as _, Random, acquire_request, ample, id, key, promptly, record, renew_request};
use rlock::claim::{
    AcquireRequest, AcquireResult, Applied, ClaimId, ClaimOptions, Detail, Entry, Limit, Memory, Op, OpResult,
    ReleaseResult, RenewRequest, State,
};

use rlock::store::StoreErrorKind::Unavailable;
use rlock::store::{Backend, OpRequest, StoreError};

use super::{LocalDir, since_boot_us};
use crate::store::support::kind;

const OPERATIONS: u64 = 6_000;
const ROUND_LENGTH: u64 = 300;
const CLAIMS: u64 = 10;
const LIMITS: [&[u32]; 5] = [&[1], &[1, 0], &[1, 2, 3, 0], &[2, 3], &[0]];

/// Applies `op` to the model. `own` is the asking store's claim, for which that store leaves no tombstone.
fn on_model(
    op: &Op,
    model: &mut State,
    memory: &mut Memory,
    now_us: u64,
    own: Option<ClaimId>,
) -> (OpResult, Option<Detail>) {
    let Applied { result, detail, .. } = memory.apply(model, op, now_us);
    let is_over = matches!(
        (op, &result),
        (_, OpResult::Acquire(AcquireResult::Busy { .. } | AcquireResult::Gone))
            | (Op::Release { .. } | Op::Finish { .. }, _)
    );
    let ended = op.id();
    if is_over && Some(ended) == own {
        let holds = model.holders.iter().any(|held| held.id == ended);
        model.tombstones.retain(|trace| trace.id != ended || holds);
        memory.displaced.retain(|displaced| displaced.claim != ended);
    }
    (plain(result), detail)
}

/// Gives the request the options of its claim. A renewal names any slot.
fn with_options(mut op: Op, seed: u64, rng: &mut Random) -> Op {
    let options = kit::random_options(&mut Random::of(&[seed, op.id().to_string().bytes().map(u64::from).sum()]));
    match &mut op {
        Op::Acquire(request) => request.metadata = options.applied_to(&request.metadata),
        Op::Renew(request) => {
            request.metadata =
                ClaimOptions { slot: Some(rng.pick(&[1, 1, 2])), ..options }.applied_to(&request.metadata);
        }
        _ => {}
    }
    op
}

fn random(state: &State, claim: ClaimId, limits: &[u32], rng: &mut Random) -> Op {
    let limit = Limit::of(rng.pick(limits));
    let ttl_ms = rng.pick(&[2_000, 5_000, 30_000]);
    let process = rng.percent(70);
    let metadata = "\"host\":\"h\"".to_owned();
    let held = state.holders.iter().find(|held| held.id == claim);
    match rng.below(100) {
        0..50 => Op::Acquire(AcquireRequest { id: claim, limit, ttl_ms, process, wait: rng.percent(75), metadata }),
        50..70 => {
            let known = held.map_or(state.last_token, |held| held.token);
            let token = rng.percent(80).then(|| (known + rng.pick(&[0, 3])).saturating_sub(rng.pick(&[0, 0, 0, 1])));
            Op::Renew(RenewRequest { id: claim, limit, ttl_ms, process, token, metadata })
        }
        70..88 => Op::Release { id: claim, ttl_ms },
        88..93 => Op::Finish { id: claim, left_ms: rng.pick(&[0, 1_000, 40_000]), ttl_ms },
        _ => Op::Revoke { id: claim, ttl_ms },
    }
}

/// Clears the displayed times, which follow the wall clock.
fn plain(mut result: OpResult) -> OpResult {
    let strip = |entry: &mut Entry| {
        entry.since_ms = 0;
        entry.until_ms = 0;
    };
    match &mut result {
        OpResult::Acquire(AcquireResult::Waiting { holders, .. } | AcquireResult::Busy { holders, .. }) => {
            holders.iter_mut().for_each(strip);
        }
        OpResult::Release(ReleaseResult::Held(entry) | ReleaseResult::Waited(entry)) => strip(entry),
        _ => {}
    }
    result
}

fn seeded() -> Random {
    let seed = kit::seed();
    println!("RLOCK_SEED={seed}");
    Random::new(seed)
}

/// The store's clock, whose origin the record holds.
fn now_us(origin_us: u64) -> u64 {
    origin_us + since_boot_us()
}

/// Applies `op` to the store, and requires the model to agree at one of the instants at which the store may have run
/// it.
fn both(local: &LocalDir, store: &mut dyn Backend, own: Option<ClaimId>, model: &mut State, op: &Op) -> OpResult {
    let since_boot = since_boot_us();
    let before = local.origin_us("job").map(|origin| origin + since_boot);
    let memory = record::memory(&local.folder("job"));
    // One store plays all claims here, and a store that has waited briefly takes an empty record for a deleted one.
    let mut apply = || kit::group::in_turn(&local.url(), || store.apply(OpRequest::new(&key("job"), op), ample()));
    let (result, detail) = promptly("the store answers", || {
        let outcome = apply();
        match outcome.result {
            Err(StoreError { kind: Unavailable, .. }) if record::state(&local.folder("job")) == State::default() => {
                None
            }
            result => Some((plain(result.unwrap()), outcome.detail)),
        }
    });
    let origin = local.origin_us("job").unwrap();
    let after = now_us(origin);
    let before = before.unwrap_or(origin + since_boot);
    let left = record::state(&local.folder("job"));
    // An operation's first grant gets the instant as its token; further grants count up from there.
    let granted =
        (0..4).map(|more| left.last_token.saturating_sub(more)).filter(|token| (before..=after).contains(token));
    let each_ms = (before / 1000..=after / 1000).map(|ms| (ms * 1000).max(before));
    let at = |now_us| {
        let mut state = model.clone();
        let mut memory = memory.clone();
        (on_model(op, &mut state, &mut memory, now_us, own), state, memory)
    };
    let actual = ((result.clone(), detail), left.clone(), record::memory(&local.folder("job")));
    let agrees = granted.chain(each_ms).any(|now_us| at(now_us) == actual);
    assert!(agrees, "{op:?} on {model:#?}\nthe rule: {:#?}\nthe store: {actual:#?}", at(after));
    *model = left;
    result
}

/// Skips time: a little, to just before the next expiry, or past all of them.
fn pass(local: &LocalDir, model: &State, rng: &mut Random) {
    let Some(origin_us) = local.origin_us("job") else { return };
    let now_ms = now_us(origin_us) / 1000;
    let ends = model.holders.iter().chain(&model.queue).map(|entry| entry.until_ms);
    let next = ends.chain(model.tombstones.iter().map(|trace| trace.until_ms)).filter(|end| *end > now_ms).min();
    let ms = match rng.below(100) {
        0..60 => return,
        60..80 => rng.below(2_000),
        80..93 => next.map_or(0, |end| (end - now_ms).saturating_sub(rng.below(4))),
        93..98 => rng.below(15_000),
        _ => rng.below(200_000),
    };
    local.advance("job", ms);
}

#[test]
#[ignore = "slow: takes 20 s"]
fn the_store_and_the_locking_rule_agree() {
    let mut rng = seeded();
    let mut counts = BTreeMap::<String, u64>::new();
    for _ in 0..OPERATIONS / ROUND_LENGTH {
        let local = LocalDir::new();
        let limits = rng.pick(&LIMITS);
        // Two stores, so that no state can hide in one of them. The first has its own claim.
        let mut stores = [local.open(), local.open()];
        assert!(stores[0].register(id(1)));
        let mut model = State::default();
        let options = rng.percent(50).then(|| rng.bits());
        for _ in 0..ROUND_LENGTH {
            pass(&local, &model, &mut rng);
            let op = random(&model, id(rng.between(1, CLAIMS).into()), limits, &mut rng);
            let op = if let Some(seed) = options { with_options(op, seed, &mut rng) } else { op };
            let at = rng.index(2);
            let own = (at == 0).then(|| id(1));
            let result = both(&local, stores[at].as_mut(), own, &mut model, &op);
            *counts.entry(kind(&result)).or_default() += 1;
        }
    }
    println!("{counts:?}");
    assert!(counts.len() >= 13, "some answer never came: {counts:?}");
}

/// The store runs the rule on an excerpt of such a queue. `RLOCK_GAMES=500` is the long form.
#[test]
#[ignore = "slow: takes 40 s"]
fn the_store_and_the_locking_rule_agree_on_large_queues() {
    let mut rng = seeded();
    let mut longest = 0;
    for round in 0..kit::env_number("RLOCK_GAMES").unwrap_or(8) {
        let local = LocalDir::new();
        let limits = rng.pick(&[&[1][..], &[1, 0, 0, 0, 0, 0, 0], &[1, 2, 3, 0], &[2, 9]]);
        let mut owner = local.open();
        let mut model = State::default();
        let mut claims = 0;
        for step in 0..2 * ROUND_LENGTH {
            // Odd ids only: a sweep could remove the key.
            let any = id((2 * rng.below(claims.max(1)) + 1).into());
            let [holder, waiter] = [&model.holders, &model.queue]
                .map(|entries| entries.get(rng.index(entries.len().max(1))).map_or(any, |entry| entry.id));
            let op = match if step < 60 { 0 } else { rng.below(10) } {
                0..3 => {
                    claims += 1;
                    let new = AcquireRequest {
                        limit: Limit::of(rng.pick(limits)),
                        ..acquire_request((2 * claims - 1).into(), true)
                    };
                    assert!(owner.register(new.id));
                    Op::Acquire(new)
                }
                3 => Op::Release { id: holder, ttl_ms: 0 },
                _ => random(&model, rng.pick(&[any, holder, waiter, waiter, waiter]), limits, &mut rng),
            };
            let op = if round % 4 < 2 { with_options(op, round, &mut rng) } else { op };
            // In every other round only the owner asks, as in real use. It then never searches the queue.
            if rng.percent(20) && (round % 2 == 1 || !matches!(op, Op::Acquire(_))) {
                both(&local, local.open().as_mut(), None, &mut model, &op);
            } else {
                both(&local, owner.as_mut(), Some(op.id()), &mut model, &op);
            }
            longest = longest.max(model.queue.len());
            if step >= 60 && rng.percent(2) {
                local.advance("job", rng.below(6_000));
            }
        }
    }
    assert!(longest >= 50, "{longest}");
}

/// The store runs the rule on an excerpt of such a crowd. `RLOCK_GAMES=500` is the long form.
#[test]
#[ignore = "slow: takes 10 s"]
fn the_store_and_the_locking_rule_agree_on_many_holders() {
    const CROWD: u64 = 44;
    let mut rng = seeded();
    let mut crowded = 0;
    for round in 0..kit::env_number("RLOCK_GAMES").unwrap_or(12) {
        let local = LocalDir::new();
        let first = rng.pick(&[&[0][..], &[0], &[44], &[0, 0, 0, 0, 0, 0, 0, 0, 0, 45]]);
        let later = rng.pick(&[&[0][..], &[0, 0, 0, 1], &[0, 2, 38, 44, 50]]);
        let mut store = local.open();
        let mut model = State::default();
        for step in 0..3 * CROWD {
            // Odd ids only: a release that sweeps parses all holders.
            let claim = 2 * u128::from(if step < CROWD { step } else { rng.below(2 * CROWD) }) + 1;
            let op = if step < CROWD {
                let limit = Limit::of(rng.pick(first));
                let ttl_ms = rng.pick(&[5_000, 30_000, 30_000, 30_000, 90_000]);
                Op::Acquire(AcquireRequest { limit, ttl_ms, ..acquire_request(claim, true) })
            } else {
                random(&model, id(claim), later, &mut rng)
            };
            let op = if round % 3 == 0 { with_options(op, round, &mut rng) } else { op };
            both(&local, store.as_mut(), None, &mut model, &op);
            crowded += usize::from(step >= CROWD && model.holders.len() > 34);
            if step >= CROWD && rng.percent(3) {
                local.advance("job", rng.pick(&[3_000, 6_000, 31_000]));
            }
        }
    }
    assert!(crowded >= 100, "{crowded}");
}

/// A process that holds a claim's descriptor, as rlock and its keeper do.
struct Alive(Child);

impl Alive {
    fn start(store: &mut dyn Backend, claim: ClaimId) -> Self {
        let fd = store.liveness().unwrap().register(claim).expect("a descriptor").try_clone_to_owned().expect("a copy");
        let child = Command::new("sleep").arg("1000").stdin(Stdio::from(fd)).spawn().expect("sleep");
        Self(child)
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The state without the dead claims.
fn alive(mut state: State, dead: &BTreeSet<ClaimId>) -> State {
    state.holders.retain(|held| !dead.contains(&held.id));
    state.queue.retain(|waiter| !dead.contains(&waiter.id));
    state
}

#[test]
#[ignore = "slow: takes 6 s"]
fn killed_processes_vanish_without_changing_the_replies_to_others() {
    let mut rng = seeded();
    let mut killed = 0;
    for most in [6, 6, 6, 6, 6, 6, 30] {
        let local = LocalDir::new();
        let mut model = State::default();
        let mut processes = BTreeMap::new();
        let mut dead = BTreeSet::new();
        let mut next = 1_u128;
        let mut first_us = None;
        for _ in 0..14 * most {
            while processes.len() < most {
                let mut store = local.open();
                processes.insert(id(next), Alive::start(store.as_mut(), id(next)));
                next += 1;
            }
            let claim = *processes.keys().nth(rng.index(processes.len())).unwrap();
            if rng.percent(30) {
                processes.remove(&claim);
                local.await_death(claim);
                dead.insert(claim);
                killed += 1;
                model = alive(model, &dead);
                continue;
            }
            let op = match rng.below(10) {
                0..6 => Op::Acquire(AcquireRequest { id: claim, ttl_ms: 60_000, ..acquire_request(0, true) }),
                6..8 => Op::Renew(RenewRequest { id: claim, ttl_ms: 60_000, ..renew_request(0) }),
                _ => Op::Release { id: claim, ttl_ms: 0 },
            };
            // The clock stands still between operations, or a grant could expire between the store's step and the
            // model's.
            if local.origin_us("job").is_some() {
                local.set_clock("job", *first_us.get_or_insert(local.now_us("job")));
            }
            let result = local.open().apply(OpRequest::new(&key("job"), &op), ample()).result.unwrap();
            let left = record::state(&local.folder("job"));
            let now_us = left.last_token.max(now_us(local.origin_us("job").unwrap()));
            let right = model.at(now_us).apply(&op);
            assert_eq!(sketch(&result), sketch(&right), "{op:?}");
            let shape = |state: &State| {
                let ids = |entries: &[Entry]| entries.iter().map(|entry| entry.id).collect::<Vec<_>>();
                (ids(&state.holders), ids(&state.queue))
            };
            assert!(left.holders.iter().all(|held| !dead.contains(&held.id)), "a dead claim holds: {left:#?}");
            assert_eq!(shape(&alive(left, &dead)), shape(&model), "{op:?}");
            if matches!(op, Op::Release { .. }) {
                processes.remove(&claim);
                local.await_death(claim);
                dead.insert(claim);
            }
        }
    }
    println!("{killed} were killed");
}

/// The reply without times and positions: a dead waiter in mid-queue is removed only when its turn comes.
fn sketch(result: &OpResult) -> String {
    match result {
        OpResult::Acquire(AcquireResult::Waiting { holders, .. }) => {
            format!("waiting for {:?}", holders.iter().map(|held| held.id).collect::<Vec<_>>())
        }
        OpResult::Release(ReleaseResult::Held(entry) | ReleaseResult::Waited(entry)) => {
            format!("{} {}", kind(result), entry.id)
        }
        result => kind(result),
    }
}
