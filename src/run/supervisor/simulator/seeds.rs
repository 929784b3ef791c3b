//! Runs one simulation per random seed.

use std::panic::catch_unwind;

use super::bug::Bug;
use super::checker::Counts;
use super::plan::{Kind, Plan};
use super::world;
use crate::testing::clock::{S, seconds};

/// How many seeds the full test tier simulates.
const SEEDS: u64 = 4000;

/// A random seed whose simulation broke an invariant.
#[derive(Debug)]
pub(crate) struct Broken {
    pub(crate) seed: u64,
    pub(crate) kind: Kind,
    pub(crate) law: String,
}

/// Runs one simulation per seed, on all cores. Returns the summed counts and the seeds that broke an invariant.
pub(crate) fn play(
    first: u64,
    seeds: u64,
    bug: Option<Bug>,
    plan: impl Fn(u64) -> Plan + Sync,
) -> (Counts, Vec<Broken>) {
    let play_one = |seed| {
        let plan = plan(seed);
        let kind = plan.kind;
        // Count a panic as a broken invariant, since it would crash rlock too.
        let (counts, law) = catch_unwind(|| world::play(plan, seed, bug, false))
            .unwrap_or_else(|_| (Counts::default(), Some("something panicked".into())));
        (counts, law.map(|law| Broken { seed, kind, law }))
    };
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let mut total = Counts::default();
    let mut broken = Vec::new();
    std::thread::scope(|scope| {
        let (sender, results) = std::sync::mpsc::channel();
        for (core, sender) in vec![sender; cores].into_iter().enumerate() {
            let mut share = (first..first + seeds).skip(core).step_by(cores);
            scope.spawn(move || share.all(|seed| sender.send(play_one(seed)).is_ok()));
        }
        for (counts, law) in results {
            total.add(&counts);
            broken.extend(law);
        }
    });
    broken.sort_by_key(|one| one.seed);
    (total, broken)
}

/// Returns the first seed that breaks an invariant whose message contains `law`.
pub(crate) fn first_to_break(
    law: &str,
    seeds: u64,
    bug: Option<Bug>,
    plan: impl Fn(u64) -> Plan + Sync,
) -> Option<Broken> {
    (0..seeds).step_by(50).flat_map(|first| play(first, 50, bug, &plan).1).find(|one| one.law.contains(law))
}

#[test]
fn the_laws_hold_in_every_world() {
    if let Some(seed) = kit::only_seed() {
        let (counts, broken) = world::play(Plan::of(seed), seed, None, true);
        println!("{counts:#?}");
        assert_eq!(broken, None);
        return;
    }
    let seeds = kit::seeds(SEEDS);
    let (counts, broken) = play(kit::seed(), seeds, None, Plan::of);
    println!("{seeds} seeds: {counts:#?}");
    for Broken { seed, kind, law } in broken.iter().take(20) {
        println!("seed {seed} ({kind:?}): {law}");
    }
    assert!(broken.is_empty(), "{} of {seeds} seeds broke a law; trace one with RLOCK_SEED=n", broken.len());
    // Check that enough happened: a simulation without activity would pass trivially.
    assert!(counts.commands > 4 * seeds && counts.hand_overs > seeds && counts.late > seeds / 100, "{counts:?}");
    assert!(counts.resumes > seeds / 200 && counts.pauses > counts.resumes, "{counts:?}");
    assert!(counts.slots > seeds / 2 && counts.superseded > seeds / 4, "{counts:?}");
}

#[test]
fn the_laws_hold_with_the_seeds_that_once_failed() {
    for seed in [82_287, 266_163, 266_705] {
        assert_eq!(world::play(Plan::of(seed), seed, None, false).1, None, "RLOCK_SEED={seed}");
    }
}

/// rlock accepts a reply after its timeout, until another connection gets one. Here replies may take longer than a
/// whole lease.
#[test]
fn the_laws_hold_however_late_a_reply_is_accepted() {
    let patient = |seed| Plan { extended_wait: 20 * S, late_ppm: 100_000, ..Plan::of(seed) };
    let (counts, broken) = play(0, kit::seeds(SEEDS) / 8, None, patient);
    assert!(broken.is_empty(), "{} seeds, the first {:?}", broken.len(), broken.first());
    assert!(counts.commands > counts.owners / 2, "{counts:?}");
    assert!(first_to_break("later than its lease", SEEDS, Some(Bug::DeadlineFromReply), patient).is_some());
}

/// Tests the 14 s limit on a hand-over, which random plans rarely approach. Every seed fails if dead waiters stay
/// queued for 20 s.
#[test]
#[ignore = "slow: takes 2 s"]
fn the_next_waiter_gets_the_key_in_time_however_many_died() {
    let (counts, broken) = play(0, 500, None, Plan::deserted);
    assert!(broken.is_empty(), "{} of 500, the first {:?}", broken.len(), broken.first());
    println!("the longest {:.2} s", seconds(counts.longest_idle));
    assert!(counts.longest_idle > 12 * S, "{counts:?}");
}

/// rlock assumes that the store's clock never jumps and that replicas agree with it. If that is false, the simulator
/// must report a broken invariant.
#[test]
fn a_wrong_clock_breaks_the_laws() {
    // The clock is set forward an hour, or a replica that is a second ahead takes over.
    for (fault, step) in [("step", 3600 * S), ("replica", S)] {
        let (_, broken) = play(0, 100, None, |seed| Plan::of_kind(seed, Kind::Quiet, Some(step)));
        println!("{fault}: {} of 100, the first {:?}", broken.len(), broken.first());
        assert!(broken.len() > 50, "{fault} broke a law in only {} of 100 worlds", broken.len());
        let worst = first_to_break("the command of", 2000, None, |seed| Plan::of_kind(seed, Kind::All, Some(step)));
        assert!(worst.is_some(), "{fault} never let a command outlive its lease");
    }
}
