//! Simulates one key under Sentinel or in a cluster, through a partition, a promotion and a heal.
//!
//! The real code runs the claim state machine with its decision on a reclaim, its memory of holders, and the
//! confirmation of a master. Each server runs `recovery/model.rs`. Replication, voters, elections and a client's search
//! for the master are modelled.
//!
//! ```sh
//! RLOCK_SEEDS=100000 cargo test --lib simulator::the_laws_hold_through
//! RLOCK_SEED=7 cargo test --lib simulator::the_laws_hold_through -- --nocapture
//! ```

mod client;
mod laws;
mod plan;
mod servers;
mod world;

use std::collections::BTreeSet;

use self::laws::Law;
use self::world::{Bug, play};

/// The default for `RLOCK_SEEDS`. A tenth as many seeds would not show every kind of event.
const SEEDS: u64 = 500;
/// The number of seeds within which each planted bug must be caught.
const MOST_SEEDS: u64 = 10_000;

#[test]
fn the_laws_hold_through_a_promotion_and_a_heal() {
    if let Some(seed) = kit::only_seed() {
        return assert_eq!(play(seed, None, true).broken, []);
    }
    let seeds = kit::seed_range(SEEDS);
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let play_share = |core| {
        let share = seeds.clone().skip(core).step_by(cores);
        share.map(|seed| (seed, play(seed, None, false))).collect::<Vec<_>>()
    };
    let worlds: Vec<_> = std::thread::scope(|scope| {
        let shares: Vec<_> = (0..cores).map(|core| scope.spawn(move || play_share(core))).collect();
        shares.into_iter().flat_map(|share| share.join().expect("no panic")).collect()
    });
    let broken: Vec<_> = worlds.iter().filter_map(|(seed, laws)| Some((seed, laws.broken.first()?))).collect();
    assert!(broken.is_empty(), "{} seeds broke a law: {:#?}", broken.len(), &broken[..broken.len().min(20)]);
    // Check that every kind of event occurred: an idle simulation would satisfy every invariant.
    let seen: BTreeSet<_> = worlds.iter().flat_map(|(_, laws)| laws.seen.iter().copied()).collect();
    let all = ["a deadline", "a holder outlived a promotion", "a reclaim", "a vouched answer", "an unconfirmed grant"];
    assert_eq!(Vec::from_iter(seen), all);
}

#[test]
fn the_laws_hold_with_the_seeds_that_once_failed() {
    for seed in [411, 438, 799, 3069, 4965, 30_839, 38_659, 44_059, 47_111, 47_840, 48_438, 52_978, 66_624] {
        assert_eq!(play(seed, None, false).broken, [], "RLOCK_SEED={seed}");
    }
}

#[test]
#[ignore = "slow: takes 40 s"]
fn a_planted_bug_against_each_rule_is_caught() {
    // To save time, the search for each bug starts at a seed that is known to catch it.
    for (bug, law, first) in [
        (Bug::UnconfirmedGrantIsReclaimed, Law::NoOverlap, 255),
        (Bug::UnconfirmedGrantIsReclaimed, Law::NoneDisplaced, 255),
        (Bug::UnconfirmedHolderIsPutBack, Law::NoneDisplaced, 1107),
        (Bug::RenewalNeedsNoContact, Law::NoOverlap, 156),
        (Bug::RenewalNeedsNoContact, Law::DeadlineIsHonoured, 2),
        (Bug::EarlierEvidenceCounts, Law::DeadlineIsHonoured, 3167),
        (Bug::AnySilenceIsDeath, Law::DeadlineIsHonoured, 795),
        (Bug::LoneSentinelVouches, Law::DeadlineIsHonoured, 12),
        (Bug::AnyReclaimStarts, Law::TokensGrow, 1698),
        (Bug::ReplicasAreNotProbed, Law::NoneStopped, 1034),
    ] {
        let is_caught = |seed: &u64| play(*seed, Some(bug), false).broken.iter().any(|(broken, _)| *broken == law);
        let seed =
            (first..first + MOST_SEEDS).find(is_caught).unwrap_or_else(|| panic!("{bug:?} never breaks {law:?}"));
        println!("{bug:?} breaks {law:?} with seed {seed}");
    }
}
