//! Decides whether a run with `--once` may start, and what it records.
//!
//! The first offer for each key is that of a first attempt. A store that knows better answers with its own record, so
//! finding an ID done, or starting a new one, takes one request for each key.

use super::{FORMAT, Once, OnceRecord};
use crate::claim::ClaimId;
use crate::clock::ms;

/// One run's attempt at an ID, on keys that it holds.
#[derive(Debug)]
pub(crate) struct Attempt {
    once: Once,
    host: String,
    keys: Vec<KeyState>,
}

#[derive(Debug)]
struct KeyState {
    /// The run's own claim, which names the attempt even if the run has adopted another.
    claim: ClaimId,
    adopted: Option<ClaimId>,
    /// The store's last answer.
    stored: Option<OnceRecord>,
}

/// A record to offer for the key at this index.
pub(crate) type Offer = (usize, OnceRecord);

/// The next step before the command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Offer(Offer),
    /// The start is counted.
    Run,
    AlreadyDone(OnceRecord),
    /// On the key at this index.
    NoAttemptsLeft(usize, OnceRecord),
}

impl KeyState {
    /// The record, if it is that of this run's attempt.
    fn own(&self) -> Option<&OnceRecord> {
        self.stored.as_ref().filter(|record| record.claim == self.claim)
    }

    /// The record, unless it is that of this run's attempt or of the enclosing run's.
    fn earlier(&self) -> Option<&OnceRecord> {
        let is_current = |record: &OnceRecord| record.claim == self.claim || Some(record.claim) == self.adopted;
        self.stored.as_ref().filter(|record| !is_current(record))
    }
}

impl Attempt {
    /// `claims` has, for each key, the run's own claim and the one that it has adopted.
    pub(crate) fn new(once: Once, host: String, claims: impl Iterator<Item = (ClaimId, Option<ClaimId>)>) -> Self {
        let keys = claims.map(|(claim, adopted)| KeyState { claim, adopted, stored: None }).collect();
        Self { once, host, keys }
    }

    /// Takes the store's answer to the offer for the key at `index`.
    pub(crate) fn on_stored(&mut self, index: usize, record: OnceRecord) {
        self.keys[index].stored = Some(record);
    }

    /// The ID is done if every key says so, and out of attempts if every other key says so. Two jobs that share one of
    /// their keys therefore do not stand in for each other.
    pub(crate) fn admission(&self) -> Admission {
        if let Some(index) = self.keys.iter().position(|key| key.stored.is_none()) {
            return self.start(index, 0, 1);
        }
        let earlier: Vec<_> = self.keys.iter().enumerate().filter_map(|(at, key)| Some((at, key.earlier()?))).collect();
        let Some(&(index, first)) = earlier.first() else { return Admission::Run };
        if self.once.again {
            return self.start(index, first.round.saturating_add(1), 1);
        }
        let is_begun = earlier.len() < self.keys.len();
        let least_tried = earlier.iter().filter(|(_, record)| !record.done).min_by_key(|(_, record)| record.attempts);
        match least_tried {
            None if is_begun => Admission::Run,
            None => Admission::AlreadyDone(first.clone()),
            Some(&(index, record)) if !is_begun && record.attempts >= self.once.attempts.unwrap_or(u32::MAX) => {
                Admission::NoAttemptsLeft(index, record.clone())
            }
            Some(&(index, record)) => self.start(index, record.round, record.attempts.saturating_add(1)),
        }
    }

    fn start(&self, index: usize, round: u32, attempts: u32) -> Admission {
        let record = OnceRecord {
            rlock: FORMAT,
            id: self.once.id.clone(),
            round,
            done: false,
            attempts,
            claim: self.keys[index].claim,
            host: self.host.clone(),
            at_ms: 0,
            keep_ms: ms(self.once.keep),
        };
        Admission::Offer((index, record))
    }

    /// Which start this is, from 1. `None` if the run is part of an enclosing run's attempt, or was not admitted.
    pub(crate) fn number(&self) -> Option<u32> {
        self.keys.iter().filter_map(|key| Some(key.own()?.attempts)).min()
    }

    /// The next offer after the command has succeeded; `None` once all are made.
    pub(crate) fn success(&self) -> Option<Offer> {
        self.keys.iter().enumerate().find_map(|(index, key)| {
            let started = key.own().filter(|record| !record.done)?;
            Some((index, OnceRecord { done: true, at_ms: 0, ..started.clone() }))
        })
    }

    /// Once those offers are made: whether another attempt has begun meanwhile, and has not succeeded.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.keys.iter().filter_map(KeyState::earlier).any(|record| !record.done)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    /// The record of each key.
    #[derive(Default)]
    struct Store(BTreeMap<char, OnceRecord>);

    /// A run on the keys that its letters name.
    struct Run(Vec<char>, Attempt);

    fn run(keys: &str, claim: u128, attempts: Option<u32>) -> Run {
        let once = Once { id: "x".into(), keep: Duration::ZERO, attempts, again: false };
        let claims = keys.chars().map(|_| (ClaimId::from_bits(claim), None));
        Run(keys.chars().collect(), Attempt::new(once, "db1".into(), claims))
    }

    impl Store {
        fn take(&mut self, run: &mut Run, (index, offer): Offer) {
            let stored = self.0.entry(run.0[index]).or_insert_with(|| offer.clone());
            if offer.replaces(stored) {
                *stored = offer;
            }
            run.1.on_stored(index, stored.clone());
        }

        fn admit(&mut self, run: &mut Run) -> &'static str {
            loop {
                match run.1.admission() {
                    Admission::Offer(offer) => self.take(run, offer),
                    Admission::Run => return "run",
                    Admission::AlreadyDone(_) => return "done",
                    Admission::NoAttemptsLeft(..) => return "none left",
                }
            }
        }

        fn succeed(&mut self, run: &mut Run) {
            while let Some(offer) = run.1.success() {
                self.take(run, offer);
            }
        }
    }

    #[test]
    fn jobs_that_share_a_key_have_their_own_attempts_and_successes() {
        let mut store = Store::default();
        assert_eq!(store.admit(&mut run("as", 1, Some(1))), "run");
        assert_eq!(store.admit(&mut run("as", 2, Some(1))), "none left");
        let mut other = run("bs", 3, Some(1));
        assert_eq!(store.admit(&mut other), "run");
        store.succeed(&mut other);
        assert_eq!(store.admit(&mut run("bs", 4, Some(1))), "done");
        assert_eq!(store.admit(&mut run("as", 5, Some(2))), "run");
    }

    #[test]
    fn a_success_comes_too_late_once_another_attempt_has_begun() {
        for again in [false, true] {
            let mut store = Store::default();
            let mut late = run("a", 1, None);
            store.admit(&mut late);
            let mut next = run("a", 2, None);
            next.1.once.again = again;
            store.admit(&mut next);
            store.succeed(&mut late);
            assert!(late.1.is_overtaken());
            assert_eq!(store.admit(&mut run("a", 3, None)), "run");
        }
    }

    proptest! {
        /// Runs that adopt one claim do not exclude each other, so their requests interleave.
        #[test]
        fn interleaved_runs_start_no_more_often_than_allowed(most in 1..4_u32, turns: [u8; 32]) {
            let mut store = Store::default();
            let mut runs: Vec<_> = (0..5).map(|claim| run("a", claim, Some(most))).collect();
            for turn in turns {
                let run = &mut runs[usize::from(turn) % 5];
                if let Admission::Offer(offer) = run.1.admission() {
                    store.take(run, offer);
                }
            }
            let mut numbers = Vec::new();
            for run in &mut runs {
                if store.admit(run) == "run" {
                    numbers.extend(run.1.number());
                }
            }
            numbers.sort_unstable();
            prop_assert_eq!(numbers, (1..=most).collect::<Vec<_>>());
        }
    }
}
