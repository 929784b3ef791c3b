//! Seeded random numbers.

use std::ops::Range;
use std::time::Duration;

/// `RLOCK_SEED`, or the seed that a long form has drawn (`RLOCK_FIRST`), or else always the same.
pub fn seed() -> u64 {
    only_seed().or_else(|| env_number("RLOCK_FIRST")).unwrap_or(1)
}

/// The seed of `RLOCK_SEED`, which a simulator plays alone.
pub fn only_seed() -> Option<u64> {
    env_number("RLOCK_SEED")
}

/// The seeds that a simulator plays: [`only_seed`], or else `RLOCK_SEEDS` or `count` of them, from [`seed`] on.
pub fn seed_range(count: u64) -> Range<u64> {
    let count = if only_seed().is_some() { 1 } else { env_number("RLOCK_SEEDS").unwrap_or(count) };
    seed()..seed() + count
}

/// The number in an environment variable, if it is set.
pub fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect(name))
}

/// splitmix64: small, and the same everywhere.
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ 0x5bf0_3635_d1e1_7a91)
    }

    /// A generator seeded by several numbers, such as a seed and a case's index.
    pub fn of(numbers: &[u64]) -> Self {
        numbers.iter().fold(Self(0), |mut random, number| Self(random.bits() ^ number))
    }

    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number in `0..bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.bits() % bound }
    }

    /// From `least` to `most`, both included.
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most - least + 1)
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// True with a probability of `ppm` in a million.
    pub fn ppm(&mut self, ppm: u64) -> bool {
        self.below(1_000_000) < ppm
    }

    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap()
    }

    pub fn pick<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.index(of.len())].clone()
    }

    /// A duration of `from..to` milliseconds.
    pub fn ms(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_micros(from * 1_000 + self.below((to - from) * 1_000))
    }

    /// Mostly small, rarely large: half of them below `middle`, a quarter above twice that, and so on.
    pub fn skewed(&mut self, middle: u64) -> u64 {
        let mut sum = self.below(middle);
        while self.one_in(2) {
            sum += middle;
        }
        sum
    }
}

/// Every `(round, row)`, with each round's rows shuffled: a fixed order would bias a measurement by its predecessor.
pub fn interleaved(rounds: usize, rows: usize) -> impl Iterator<Item = (usize, usize)> {
    let mut random = Random::new(seed());
    let mut turns: Vec<_> = (0..rounds * rows).map(|turn| (turn / rows, turn % rows)).collect();
    turns.sort_by_cached_key(|(round, _)| (*round, random.bits()));
    turns.into_iter()
}
