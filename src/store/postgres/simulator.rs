//! One key on PostgreSQL, through promotions that lose commits.
//!
//! The locking rule, the recovery and the plan are the real code. The tables, the standby and the runs are modelled.
//!
//! ```sh
//! RLOCK_SEEDS=100000 cargo test --lib postgres::simulator
//! RLOCK_SEED=7 cargo test --lib postgres::simulator
//! ```

mod runs;
mod server;

use std::collections::{BTreeSet, HashSet};

use kit::Random;

use self::runs::{Run, TTL_MS};
use self::server::Server;
use crate::claim::{ClaimId, ClaimOptions, Entry, Op, OpResult, RevokeResult, order};

/// How many seeds the full test tier simulates.
const SEEDS: u64 = 500;
const STEPS: usize = 300;
const MOST_RUNS: u64 = 6;
/// The sets of holder limits from which a simulation's runs choose. 0 means shared.
const LIMITS: [&[u32]; 5] = [&[1], &[2], &[3], &[0, 0, 1], &[1, 2, 3]];

/// A result whose error names the violated invariant.
type Verdict<T = ()> = Result<T, &'static str>;

fn require(holds: bool, law: &'static str) -> Verdict {
    if holds { Ok(()) } else { Err(law) }
}

fn require_room(holders: &[Entry]) -> Verdict {
    let slots: Vec<_> = holders.iter().filter_map(|held| ClaimOptions::of(&held.metadata).slot).collect();
    require(order::holding(holders.iter().map(|held| held.limit)) == holders.len(), "no limit is exceeded")?;
    require(slots.iter().collect::<HashSet<_>>().len() == slots.len(), "no slot is shared")
}

struct World {
    random: Random,
    server: Server,
    runs: Vec<Run>,
    limits: &'static [u32],
    /// Whether every holder reaches a new primary within the grace.
    /// If not, exclusion is checked only for those that have.
    is_prompt: bool,
    /// The usual time before the next run starts.
    rest_ms: u64,
    claims: u128,
}

impl World {
    fn step(&mut self) -> Verdict {
        self.server.pass(self.random.between(1, 250));
        if self.random.one_in(45) {
            self.server.promote(self.random.skewed(3000), self.random.skewed(500));
            for run in &mut self.runs {
                let delay_ms = if self.is_prompt { self.random.below(2000) } else { self.random.below(TTL_MS) };
                run.connect_at(self.server.now_ms() + delay_ms);
            }
        }
        if self.random.one_in(12) {
            self.interfere()?;
        }
        let count = self.runs.len();
        let first = self.random.index(count);
        for at in (0..count).map(|nth| (first + nth) % count) {
            if self.runs[at].is_over() {
                self.claims += 1;
                self.runs[at] = Run::new(ClaimId::from_bits(self.claims), self.random.pick(self.limits));
                self.runs[at].connect_at(self.server.now_ms() + self.random.skewed(self.rest_ms));
            }
            self.runs[at].act(&mut self.server, &mut self.random, self.is_prompt)?;
            self.check_exclusion()?;
        }
        Ok(())
    }

    /// Simulates an operator who revokes a random claim, or ends its command and releases it.
    fn interfere(&mut self) -> Verdict {
        let at = self.random.index(self.runs.len());
        let run = &mut self.runs[at];
        let id = run.id();
        let op =
            if self.random.one_in(2) { Op::Revoke { id, ttl_ms: TTL_MS } } else { Op::Release { id, ttl_ms: TTL_MS } };
        // A holder whose grant was lost may still be shown as a waiter, and is then removed at once.
        if let Some((OpResult::Release(_) | OpResult::Revoke(RevokeResult::Released), _)) =
            self.server.apply(&op, None)?
        {
            run.end_command();
        }
        Ok(())
    }

    fn check_exclusion(&self) -> Verdict {
        let holders: Vec<_> = self.runs.iter().filter_map(|run| run.protected(&self.server, self.is_prompt)).collect();
        require_room(&holders)
    }
}

/// Simulates one seed, and returns the kinds of event that occurred.
fn play(seed: u64, is_traced: bool) -> Verdict<BTreeSet<&'static str>> {
    let mut random = Random::new(seed);
    let mut world = World {
        server: Server::new(is_traced),
        runs: (0..random.between(2, MOST_RUNS)).map(|_| Run::over()).collect(),
        limits: random.pick(&LIMITS),
        is_prompt: random.one_in(2),
        rest_ms: random.pick(&[1, 3000]),
        claims: 0,
        random,
    };
    (0..STEPS).try_for_each(|_| world.step())?;
    Ok(world.server.seen)
}

#[test]
fn the_laws_hold_through_promotions_that_lose_commits() {
    if let Some(seed) = kit::only_seed() {
        return assert_eq!(play(seed, true).err(), None);
    }
    let seeds = kit::seed_range(kit::scaled(SEEDS));
    let mut seen = BTreeSet::new();
    for seed in seeds {
        seen.extend(play(seed, false).unwrap_or_else(|law| panic!("RLOCK_SEED={seed} breaks the law that {law}")));
    }
    // Require every kind of event, since an idle simulation would violate no invariant.
    let all = ["a grant put off", "a holder displaced", "a reclaim", "an unproven reclaim"];
    assert_eq!(Vec::from_iter(seen), all);
}
