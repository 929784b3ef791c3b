//! Random histories: the local store answers as `claim.rs` does and leaves the same behind, also when the processes
//! behind claims are killed in between.
//!
//! Time is the machine's; to let it pass, the record's origin is moved, which is what the store adds the clock to.
//! `RLOCK_SEED` repeats a history.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Child, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use kit::Random;
use rlock::claim::{Answer, Ask, ClaimId, Dropped, Entry, Limit, Op, Renew, Said, State};
use rlock::clock::Boot;
use rlock::key::Key;
use rlock::store::{Store, StoreError};

use super::{PATIENCE, Place, id, record};

const OPERATIONS: u64 = 6_000;
const ONE_GAME: u64 = 300;
const CLAIMS: u128 = 10;
const LIMITS: [&[u32]; 5] = [&[1], &[1, 0], &[1, 2, 3, 0], &[2, 3], &[0]];

/// What the rule says to `op` and leaves; `own` is the claim of the store that asks, which leaves no trace of an end that
/// it was told of.
fn on_model(op: &Op, model: &mut State, now_us: u64, own: Option<ClaimId>) -> Said {
    let said = model.at(now_us).obey(op);
    let is_over = matches!(
        (op, &said),
        (_, Said::Ask(Answer::Busy { .. } | Answer::Gone)) | (Op::Drop { .. } | Op::Finish { .. }, _)
    );
    let ended = op.id();
    if is_over && Some(ended) == own {
        let holds = model.holders.iter().any(|held| held.id == ended);
        model.traces.retain(|trace| trace.id != ended || holds);
    }
    said
}

fn random(state: &State, limits: &[u32], rng: &mut Random) -> Op {
    let claim = id(u128::from(rng.below(u64::try_from(CLAIMS).expect("small"))) + 1);
    let limit = Limit::of(rng.pick(limits));
    let ttl_ms = rng.pick(&[2_000, 5_000, 30_000]);
    let (process, record) = (rng.percent(70), "\"host\":\"h\"".to_owned());
    let held = state.holders.iter().find(|held| held.id == claim);
    match rng.below(100) {
        0..50 => Op::Ask(Ask { id: claim, limit, ttl_ms, process, wait: rng.percent(75), record }),
        50..70 => {
            let known = held.map_or(state.number, |held| held.number);
            let number = rng.percent(80).then(|| (known + rng.pick(&[0, 3])).saturating_sub(rng.pick(&[0, 0, 0, 1])));
            Op::Renew(Renew { id: claim, limit, ttl_ms, process, number, record })
        }
        70..88 => Op::Drop { id: claim, ttl_ms },
        88..93 => Op::Finish { id: claim, left_ms: rng.pick(&[0, 1_000, 40_000]), ttl_ms },
        _ => Op::Condemn { id: claim, ttl_ms },
    }
}

/// Without what people are shown, which is told by the wall clock.
fn plain(mut said: Said) -> Said {
    let strip = |entry: &mut Entry| (entry.since_ms, entry.until_ms) = (0, 0);
    match &mut said {
        Said::Ask(Answer::Waiting { holders, .. } | Answer::Busy { holders, .. }) => holders.iter_mut().for_each(strip),
        Said::Drop(Dropped::Held(entry) | Dropped::Waited(entry)) => strip(entry),
        _ => {}
    }
    said
}

fn seed() -> u64 {
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_nanos();
    let seed = std::env::var("RLOCK_SEED").ok().map(|text| text.parse().expect("a number"));
    let seed = seed.unwrap_or_else(|| u64::try_from(clock % 1_000_000_000).expect("in range"));
    println!("RLOCK_SEED={seed}");
    seed
}

/// The store's clock, whose origin the record holds.
fn now_us(origin_us: u64) -> u64 {
    origin_us + u64::try_from(Boot::now().since_boot().as_micros()).expect("in range")
}

fn origin(place: &Place) -> u64 {
    record::read(&place.folder("job")).expect("a record")["origin_us"].as_u64().expect("a number")
}

/// Carries the call out on the store and on the rule, at each instant at which the store may have done it, until both
/// say and leave the same.
fn both(place: &Place, store: &mut dyn Store, own: Option<ClaimId>, model: &mut State, op: &Op) -> Said {
    let known = record::read(&place.folder("job")).is_some().then(|| origin(place));
    let before = known.map(now_us);
    let key = Key::parse("job").expect("a key");
    // One store plays everybody here: a record that nobody is left in looks to one who waited as if it were a new one, and
    // is not believed at once.
    let said = loop {
        match store.obey(&key, op, Boot::now() + PATIENCE) {
            Err(StoreError::Unavailable(_)) if record::state(&place.folder("job")) == State::default() => {}
            said => break plain(said.expect("an answer")),
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    };
    let origin = origin(place);
    let (after, before) = (now_us(origin), before.unwrap_or_else(|| now_us(origin) - 1_000_000));
    let left = record::state(&place.folder("job"));
    // The first grant of an operation gets its instant as its number, further ones the numbers after it.
    let granted =
        (0..4).map(|more| left.number.saturating_sub(more)).filter(|number| (before..=after).contains(number));
    let each_ms = (before / 1000..=after / 1000).map(|ms| (ms * 1000).max(before));
    let instants: Vec<u64> = granted.chain(each_ms).collect();
    for now_us in &instants {
        let mut state = model.clone();
        let right = plain(on_model(op, &mut state, *now_us, own));
        if (&right, &state) == (&said, &left) {
            *model = state;
            return said;
        }
    }
    let mut state = model.clone();
    let right = plain(on_model(op, &mut state, after, own));
    panic!(
        "{op:?} on {model:#?}\nthe rule says   {right:?}\nthe store says {said:?}\nthe rule leaves  {state:#?}\nthe store leaves {left:#?}"
    );
}

/// Lets time pass: a little, to the edge of what ends next, or beyond everything.
fn pass(place: &Place, model: &State, rng: &mut Random) {
    let Some(record) = record::read(&place.folder("job")) else { return };
    let now_ms = now_us(record["origin_us"].as_u64().expect("a number")) / 1000;
    let ends = model.holders.iter().chain(&model.queue).map(|entry| entry.until_ms);
    let next = ends.chain(model.traces.iter().map(|trace| trace.until_ms)).filter(|end| *end > now_ms).min();
    let ms = match rng.below(100) {
        0..60 => return,
        60..80 => rng.below(2_000),
        80..93 => next.map_or(0, |end| (end - now_ms).saturating_sub(rng.below(4))),
        93..98 => rng.below(15_000),
        _ => rng.below(200_000),
    };
    record::change(&place.folder("job"), |record| {
        record["origin_us"] = (record["origin_us"].as_u64().expect("a number") + ms * 1000).into();
    });
}

fn word(said: &Said) -> String {
    format!("{said:?}").chars().take_while(|c| *c != '{' && *c != ' ').collect()
}

#[test]
fn the_store_and_the_rule_agree() {
    let seed = seed();
    let mut rng = Random::new(seed);
    let mut counts = BTreeMap::<String, u64>::new();
    for _ in 0..OPERATIONS / ONE_GAME {
        let (place, limits) = (Place::new(), rng.pick(&LIMITS));
        // Two stores of two processes: nothing is kept in one of them. One has a claim of its own.
        let mut stores = [place.open(), place.open()];
        assert!(stores[0].enrol(id(1)).is_some());
        let mut model = State::default();
        for _ in 0..ONE_GAME {
            pass(&place, &model, &mut rng);
            let op = random(&model, limits, &mut rng);
            let at = rng.index(2);
            let own = (at == 0).then(|| id(1));
            let said = both(&place, stores[at].as_mut(), own, &mut model, &op);
            *counts.entry(word(&said)).or_default() += 1;
        }
    }
    println!("{counts:?}");
    assert!(counts.len() >= 13, "some answer never came: {counts:?}");
}

/// A process that keeps a claim's descriptor, as rlock and its keeper do.
struct Alive(Child);

impl Alive {
    fn start(store: &mut dyn Store, claim: ClaimId) -> Self {
        let fd = store.enrol(claim).expect("a descriptor").try_clone_to_owned().expect("a copy");
        let child = Command::new("sleep").arg("1000").stdin(Stdio::from(fd)).spawn().expect("sleep");
        Self(child)
    }

    /// Kills it, and waits until nobody keeps the descriptor: a child that another test has just forked has all of this
    /// process's descriptors until it becomes its program, and the claim lives as long as one of them is open.
    fn kill(self, place: &Place, claim: ClaimId) {
        drop(self);
        let fifo = place.fifo(claim);
        let is_read = || OpenOptions::new().write(true).custom_flags(libc::O_NONBLOCK).open(&fifo).is_ok();
        super::promptly("nobody keeps the descriptor", || !is_read());
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        // It lives: nothing else ends it.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// What is left when the dead are left out.
fn alive(mut state: State, dead: &BTreeSet<ClaimId>) -> State {
    state.holders.retain(|held| !dead.contains(&held.id));
    state.queue.retain(|waiter| !dead.contains(&waiter.id));
    state
}

#[test]
fn killed_processes_are_out_and_the_others_are_answered_as_if_those_had_never_been() {
    let mut rng = Random::new(seed());
    let key = Key::parse("job").expect("a key");
    let mut killed = 0;
    for _ in 0..6 {
        let place = Place::new();
        let mut model = State::default();
        let mut processes = BTreeMap::new();
        let mut dead = BTreeSet::new();
        let mut next = 1_u128;
        for _ in 0..80 {
            while processes.len() < 6 {
                let mut store = place.open();
                processes.insert(id(next), Alive::start(store.as_mut(), id(next)));
                next += 1;
            }
            let ids: Vec<ClaimId> = processes.keys().copied().collect();
            let claim = ids[rng.index(ids.len())];
            if rng.percent(30) {
                processes.remove(&claim).expect("it lives").kill(&place, claim);
                dead.insert(claim);
                killed += 1;
                model = alive(model, &dead);
                continue;
            }
            let ask = Ask { id: claim, ttl_ms: 60_000, ..super::ask(0, true) };
            let renew = Renew {
                id: claim,
                limit: ask.limit,
                ttl_ms: 60_000,
                process: true,
                number: None,
                record: String::new(),
            };
            let op = match rng.below(10) {
                0..6 => Op::Ask(ask),
                6..8 => Op::Renew(renew),
                _ => Op::Drop { id: claim, ttl_ms: 0 },
            };
            let said = place.open().obey(&key, &op, Boot::now() + PATIENCE).expect("an answer");
            let left = record::state(&place.folder("job"));
            let now_us = left.number.max(now_us(origin(&place)));
            let right = model.at(now_us).obey(&op);
            assert_eq!(sketch(&said), sketch(&right), "{op:?}");
            let shape = |state: &State| {
                let ids = |entries: &[Entry]| entries.iter().map(|entry| entry.id).collect::<Vec<_>>();
                (ids(&state.holders), ids(&state.queue))
            };
            assert!(left.holders.iter().all(|held| !dead.contains(&held.id)), "a dead one holds: {left:#?}");
            assert_eq!(shape(&alive(left, &dead)), shape(&model), "{op:?}");
            if matches!(op, Op::Drop { .. }) {
                processes.remove(&claim).expect("it lives").kill(&place, claim);
                dead.insert(claim);
            }
        }
    }
    println!("{killed} were killed");
}

/// The answer without times and places: dead waiters in the middle of a queue are taken out when it is their turn.
fn sketch(said: &Said) -> String {
    match said {
        Said::Ask(Answer::Waiting { holders, .. }) => {
            format!("waiting for {:?}", holders.iter().map(|held| held.id).collect::<Vec<_>>())
        }
        Said::Drop(Dropped::Held(entry) | Dropped::Waited(entry)) => format!("{} {}", word(said), entry.id),
        said => word(said),
    }
}
