use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::key::Key;

/// An in-memory store: the records by key and stored ID.
#[derive(Default)]
struct Store(BTreeMap<(char, String), OnceRecord>);

/// A run: its keys, one letter each, and its attempt.
struct Run(Vec<char>, Attempt);

fn run(keys: &str, claim: u128, attempts: Option<u32>) -> Run {
    let once = Once { id: "x".into(), keep: Duration::ZERO, attempts, again: false };
    let parsed: Vec<_> = keys.chars().map(|key| Key::parse(&key.to_string()).unwrap()).collect();
    let claims = keys.chars().map(|_| (ClaimId::from_bits(claim), None));
    Run(
        keys.chars().collect(),
        Attempt::new(&once, None, JobNote::new(&parsed, "save", &[], None), "db1".into(), claims),
    )
}

impl Store {
    fn take(&mut self, run: &mut Run, index: usize, request: OnceRequest) {
        let id = match request {
            OnceRequest::Read(id) => id,
            OnceRequest::Offer(offer) => {
                let stored = self.0.entry((run.0[index], offer.id.clone())).or_insert_with(|| offer.clone());
                if offer.replaces(stored) {
                    *stored = offer;
                }
                stored.id.clone()
            }
            OnceRequest::Probe(_) | OnceRequest::List | OnceRequest::Totals => {
                unreachable!("nothing is adopted, and there is no schedule")
            }
        };
        run.1.on_record(index, id.clone(), self.0.get(&(run.0[index], id)).cloned());
    }

    fn admit(&mut self, run: &mut Run) -> &'static str {
        loop {
            match run.1.under_lock() {
                Step::Send(index, request) => self.take(run, index, request),
                Step::Proceed => return "run",
                Step::Refuse(_, record) => return if record.done { "done" } else { "none left" },
                Step::Await(..) | Step::Object(..) => unreachable!("nothing is adopted, and there is one program"),
            }
        }
    }

    fn succeed(&mut self, run: &mut Run) {
        while let Some((index, offer)) = run.1.success() {
            self.take(run, index, OnceRequest::Offer(offer));
        }
    }
}

#[test]
fn a_start_gives_way_to_a_success_that_arrives_just_before_it() {
    for (keys, verdict) in [("a", "done"), ("ab", "run")] {
        let mut store = Store::default();
        let mut late = run("a", 1, None);
        store.admit(&mut late);
        let mut next = run(keys, 2, None);
        store.take(&mut next, 0, OnceRequest::Read("x".into()));
        store.succeed(&mut late);
        assert_eq!(store.admit(&mut next), verdict);
        assert_eq!(store.admit(&mut run("a", 3, None)), "done");
    }
}

#[test]
fn a_start_overwrites_no_attempt_that_it_has_not_seen() {
    let mut store = Store::default();
    store.admit(&mut run("a", 1, None));
    let mut other = run("ab", 2, None);
    store.take(&mut other, 0, OnceRequest::Read("x".into()));
    store.admit(&mut run("a", 3, None));
    store.admit(&mut other);
    assert_eq!(store.admit(&mut run("a", 4, Some(2))), "none left");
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
    /// Jobs with overlapping keys count their attempts separately. Each key also shows a success under the plain
    /// `--once` ID, which is all that rlock 0.2.0 reads.
    #[test]
    fn each_job_has_its_own_attempts_and_the_last_release_sees_its_success(turns: [(u8, bool); 12]) {
        let mut store = Store::default();
        let mut jobs = BTreeMap::<&str, (u32, bool)>::new();
        for (claim, (job, succeeds)) in (0..).zip(turns) {
            let keys = ["a", "b", "ab", "bc"][usize::from(job) % 4];
            let (starts, is_done) = jobs.entry(keys).or_default();
            let mut run = run(keys, claim, Some(2));
            let expected = if *is_done { "done" } else if *starts < 2 { "run" } else { "none left" };
            prop_assert_eq!(store.admit(&mut run), expected);
            *starts += 1;
            if expected == "run" && succeeds {
                store.succeed(&mut run);
                *is_done = true;
            }
            prop_assert!(!*is_done || keys.chars().all(|key| store.0[&(key, "x".into())].done));
        }
    }

    /// The requests of runs that have lost their leases can interleave.
    #[test]
    fn interleaved_runs_start_no_more_often_than_allowed(most in 1..4_u32, turns: [u8; 32]) {
        let mut store = Store::default();
        let mut runs: Vec<_> = (0..5).map(|claim| run("a", claim, Some(most))).collect();
        for turn in turns {
            let run = &mut runs[usize::from(turn) % 5];
            if let Step::Send(index, request) = run.1.under_lock() {
                store.take(run, index, request);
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
