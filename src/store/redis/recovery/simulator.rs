//! Simulates one key on a server that is flushed, evicts, restarts empty and fails over to a lagging replica.
//!
//! The server runs `model.rs`, which `script/parity/losses.rs` compares with the script. Each client has
//! the real `Claimant` and `Witnesses`; a holder reads its key once a second, as one without tracking does. Clients are
//! exclusive, shared or permits, with or without slots; they may pause, adopt, keep the key after their command, or
//! `acquire` it without a process. They are killed and cut off, and their messages are lost and delayed. `laws.rs` has
//! the laws and what is exempt from them.
//!
//! | | |
//! |---|---|
//! | `RLOCK_SEEDS=1000000 cargo test --lib recovery::simulator::the_laws -- --nocapture` | a million seeds, from `RLOCK_FIRST` |
//! | `RLOCK_SEED=7 cargo test --lib recovery::simulator::the_laws -- --nocapture` | the trace of one |

mod client;
mod laws;
mod plan;
mod progress;
mod world;

use kit::env_number;

use crate::store::redis::recovery::model::Flaw;
use laws::{Counts, EXEMPTIONS};
use world::Bug;

/// The default for `RLOCK_SEEDS`. A tenth as many seeds would not show every kind of event.
const SEEDS: u64 = 3000;

/// Simulates every `step`th seed. Returns the summed event counts, and each violated invariant with its seed.
fn play(seeds: std::ops::Range<u64>, step: usize) -> (Counts, Vec<(u64, String)>) {
    let mut total = Counts::new();
    let mut broken = Vec::new();
    for seed in seeds.step_by(step) {
        let (counts, law) = world::play(seed, None, false);
        add(&mut total, counts);
        broken.extend(law.map(|law| (seed, law)));
    }
    (total, broken)
}

fn add(total: &mut Counts, counts: Counts) {
    for (name, count) in counts {
        *total.entry(name).or_default() += count;
    }
}

#[test]
fn the_laws_hold_when_data_is_lost() {
    if let Some(seed) = kit::only_seed() {
        return assert_eq!(world::play(seed, None, true).1, None);
    }
    let first = kit::seed();
    let seeds = env_number("RLOCK_SEEDS").unwrap_or(SEEDS);
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let mut total = Counts::new();
    let mut broken = Vec::new();
    std::thread::scope(|scope| {
        let shares = (first..).take(cores).map(|from| scope.spawn(move || play(from..first + seeds, cores)));
        for share in shares.collect::<Vec<_>>() {
            let (counts, laws) = share.join().expect("no panic");
            add(&mut total, counts);
            broken.extend(laws);
        }
    });
    println!("{seeds} seeds: {total:#?}");
    broken.sort();
    for (seed, law) in broken.iter().take(30) {
        println!("seed {seed}: {law}");
    }
    assert!(broken.is_empty(), "{} of {seeds} seeds broke a law; trace one with RLOCK_SEED=n", broken.len());
    // Check that enough events occurred: an idle simulation would satisfy every invariant.
    let count = |name| total.get(name).copied().unwrap_or_default();
    for name in ["commands", "adopters", "resumes", "kept", "acquired", "proven reclaims", "unproven reclaims"] {
        assert!(count(name) >= seeds / 100, "too few {name}");
    }
    let excused: u64 = EXEMPTIONS.map(count).iter().sum();
    assert!(excused <= count("commands") / 10, "{excused} overlaps were excused");
}

#[test]
fn the_laws_hold_with_the_seeds_that_once_failed() {
    for seed in [221_531, 239_749, 250_475, 298_673, 394_403] {
        assert_eq!(world::play(seed, None, false).1, None, "RLOCK_SEED={seed}");
    }
}

#[test]
#[ignore = "slow: takes 20 s"]
fn every_bug_of_a_recovery_is_caught() {
    for (bug, law) in [
        (Bug::Server(Flaw::NoGrace), "overlaps"),
        (Bug::Server(Flaw::NoPins), "overlaps"),
        (Bug::Server(Flaw::WaitersIgnored), "overlaps"),
        (Bug::Server(Flaw::NeverExtended), "overlaps"),
        (Bug::Server(Flaw::GrantKept), "although it saw"),
        (Bug::Server(Flaw::OwnWitnessIgnored), "healthy"),
        (Bug::Server(Flaw::NoRoomMade), "healthy"),
        (Bug::Server(Flaw::TombstonesIgnored), "looks like a loss"),
        (Bug::Server(Flaw::ExpiryIsLoss), "looks like a loss"),
        (Bug::Server(Flaw::AlwaysExtended), "long after its lease"),
        (Bug::Server(Flaw::AlwaysProven), "in silence"),
        (Bug::Server(Flaw::SlotIgnored), "has the slot"),
        (Bug::Server(Flaw::AwaitedBlocksAll), "not served"),
        (Bug::Server(Flaw::UnnamedOutlastGrace), "not served"),
        (Bug::Server(Flaw::RevocationIgnored), "not served"),
        (Bug::NoCheck, "overlaps"),
        (Bug::NeverGivesUp, "take turns"),
    ] {
        let broken = |seed| world::play(seed, Some(bug), false).1.filter(|it| it.contains(law)).map(|it| (seed, it));
        let caught = (0..SEEDS).find_map(broken);
        println!("{bug:?}: {:?}", caught.unwrap_or_else(|| panic!("{bug:?} was not caught by \"{law}\"")));
    }
}
