//! Checks the invariants of `--once` and `--supersede` in `kit::jobs`, with simulated time and stores.
//!
//! It runs the real checks of these options, the real locking rule, and the records that etcd, ZooKeeper and Consul
//! share. The claims' requests, the claim files and the commands are modelled. Other runs act between any two requests
//! of a run.
//!
//! ```sh
//! RLOCK_SEEDS=100000 cargo test --lib run::simulator
//! RLOCK_SEED=7 cargo test --lib run::simulator::the_laws
//! ```

mod crontabs;
mod owner;
mod store;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use kit::Random;
use kit::jobs::{self, KEYS, Mix, Run, Tally, Time, Violation};

use self::owner::{LogReads, Owner};
use self::store::Server;

const SEEDS: u64 = 1000;
/// How many seeds the full test tier simulates.
const FEW_SEEDS: u64 = 200;
const LONGEST_WORLD_MS: u64 = 300_000;

/// How the simulated store implements `--supersede`: in the locking rule, or with records.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Rule,
    Records,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    KeysIgnored,
    OneProgramForAll,
    NestedRunRecords,
    SuccessNotSent,
    NoCheckBeforeLock,
    RepeatSupersedes,
    NoAnnouncement,
    ArrivalsForgotten,
    SkipToldAsSuccess,
}

struct World {
    kind: Kind,
    bug: Option<Bug>,
    random: RefCell<Random>,
    now_ms: Cell<u64>,
    time: Cell<Time>,
    server: RefCell<Server>,
    /// The simulated runs. A run's cell is borrowed while that run is in the middle of a request.
    owners: Vec<RefCell<Owner>>,
    /// The index of the running freeze whose claim new adopters use.
    lender: Cell<Option<usize>>,
    /// The live adopters, as pairs of the adopter's index and its freeze's index.
    adopters: RefCell<Vec<(usize, usize)>>,
    /// Whether runs read the logs of their keys before they start, as runs by hand do.
    reads_logs: bool,
}

thread_local! {
    /// The current simulation. It is thread-local because a store must be `Send`, and so cannot hold an `Rc`.
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

impl World {
    fn current() -> Rc<Self> {
        WORLD.with_borrow(Clone::clone).unwrap()
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn tick(&self) -> Time {
        self.time.update(|time| time + 1);
        self.time.get()
    }

    /// Advances the simulated run that is due first. Returns false if no run is due by `latest_ms`.
    fn step(&self, latest_ms: u64) -> bool {
        let due = self.owners.iter().filter_map(|owner| Some((owner.try_borrow().ok()?.due_ms?, owner)));
        let Some((due_ms, owner)) = due.filter(|(at, _)| *at <= latest_ms).min_by_key(|(at, _)| *at) else {
            return false;
        };
        self.now_ms.set(due_ms.max(self.now_ms.get()));
        owner.borrow_mut().step(self);
        true
    }
}

fn mix(kind: Kind) -> Mix {
    Mix { supersede: true, next: kind == Kind::Rule, names: true }
}

fn play(seed: u64, kind: Kind, bug: Option<Bug>) -> (Vec<Run>, Vec<Violation>) {
    let owners = jobs::plan(seed, mix(kind)).into_iter().enumerate().map(|(index, job)| Owner::new(index, job).into());
    let world = Rc::new(World {
        kind,
        bug,
        random: Random::of(&[seed]).into(),
        now_ms: Cell::new(0),
        time: Cell::new(0),
        server: RefCell::default(),
        owners: owners.collect(),
        lender: Cell::new(None),
        adopters: RefCell::default(),
        reads_logs: seed.is_multiple_of(2),
    });
    WORLD.set(Some(Rc::clone(&world)));
    while world.step(LONGEST_WORLD_MS) {}
    assert!(world.owners.iter().all(|owner| owner.borrow().due_ms.is_none()), "RLOCK_SEED={seed}: a run never ends");
    let runs: Vec<_> = world.owners.iter().map(|owner| owner.borrow().run.clone()).collect();
    let violations = jobs::check(&runs, &KEYS.map(|key| (key, store::shown(&world, key))).into());
    (runs, violations)
}

fn the_laws_hold(kind: Kind, seeds: u64) {
    let mut tally = Tally::default();
    for seed in kit::seed_range(kit::scaled(seeds)) {
        let (runs, violations) = play(seed, kind, None);
        for (index, run) in runs.iter().enumerate().filter(|_| !violations.is_empty()) {
            println!("{index}: {run:?}");
        }
        assert!(violations.is_empty(), "RLOCK_SEED={seed}: {violations:#?}");
        tally.add(&runs);
    }
    println!("{kind:?}: {tally:?}");
    assert!(kit::only_seed().is_some() || tally.covers(mix(kind)));
}

#[test]
fn the_laws_hold_under_the_rule() {
    the_laws_hold(Kind::Rule, FEW_SEEDS);
}

#[test]
fn the_laws_hold_over_records() {
    the_laws_hold(Kind::Records, FEW_SEEDS);
}

#[test]
#[ignore = "slow: takes 40 s"]
fn the_laws_hold_under_the_rule_at_length() {
    the_laws_hold(Kind::Rule, SEEDS);
}

#[test]
#[ignore = "slow: takes 40 s"]
fn the_laws_hold_over_records_at_length() {
    the_laws_hold(Kind::Records, SEEDS);
}

#[test]
fn runs_start_both_after_reading_their_logs_and_after_failing_to() {
    for wanted in [LogReads::Answered(KEYS.len()), LogReads::Failed] {
        let is_seen = |seed| {
            play(seed, Kind::Rule, None);
            World::current().owners.iter().any(|owner| owner.borrow().has_started_after(wanted))
        };
        assert!((1..=FEW_SEEDS).any(is_seen), "{wanted:?}");
    }
}

#[test]
fn the_seeds_that_once_failed_pass() {
    for (seed, kind) in [(1373, Kind::Rule), (6387, Kind::Records)] {
        let (_, violations) = play(seed, kind, None);
        assert!(violations.is_empty(), "RLOCK_SEED={seed}: {violations:#?}");
    }
}

#[test]
#[ignore = "slow: takes 12 s"]
fn a_planted_bug_against_each_law_is_caught() {
    for (law, bug) in [
        (1, Bug::KeysIgnored),
        (1, Bug::OneProgramForAll),
        (1, Bug::NestedRunRecords),
        (2, Bug::SuccessNotSent),
        (3, Bug::NoCheckBeforeLock),
        (3, Bug::RepeatSupersedes),
        (4, Bug::NoAnnouncement),
        (4, Bug::ArrivalsForgotten),
        (5, Bug::SkipToldAsSuccess),
    ] {
        for kind in [Kind::Rule, Kind::Records] {
            let is_caught = |seed| play(seed, kind, Some(bug)).1.iter().any(|violation| violation.law == law);
            assert!((1..=SEEDS).any(is_caught), "{bug:?} under {kind:?}");
        }
    }
}
