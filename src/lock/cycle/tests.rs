//! Compares the search for a deadlock with what the locking rule does to random scripts.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;

use super::watch::CycleWatch;
use super::*;
use crate::claim::{AcquireRequest, State};
use crate::clock::BootInstant;
use crate::store::Features;

const KEYS: usize = 4;
const SCRIPTS: usize = 6;

/// What a script says of the claims that it has while it waits.
#[derive(Clone, Copy, Debug)]
enum Listing {
    Certain,
    Possible,
    /// Its wait has a limit.
    Nothing,
    /// It runs 0.8.0, which lists its guesses like what it knows.
    Former,
}

/// Scripts that nest keys. Each has its claims, of which the last may be waiting.
#[derive(Clone, Default)]
struct Nesting {
    states: BTreeMap<Key, State>,
    scripts: [ClaimList; SCRIPTS],
}

fn key(number: usize) -> Key {
    Key::parse(&format!("k{number}")).unwrap()
}

impl Nesting {
    fn waiter_of(&self, script: usize) -> Option<(&Key, &Entry)> {
        let (id, key) = self.scripts[script].0.last()?;
        Some((key, self.states[key].queue.iter().find(|waiter| waiter.id == *id)?))
    }

    /// Lets a script request one more key, unless it waits or has that key.
    fn request(&mut self, script: usize, key: Key, limit: Limit, listing: Listing) {
        if self.waiter_of(script).is_some() || self.scripts[script].on(&key).next().is_some() {
            return;
        }
        let count: usize = self.scripts.iter().map(|claims| claims.0.len()).sum();
        let id = ClaimId::from_bits((count as u128 * 7) % 31);
        let kept: Vec<_> = self.scripts[script].0.iter().map(|(id, key)| format!("{id}@{key}")).collect();
        let with = |certain, possible| metadata::with_kept(r#""pid":1"#.into(), KeptReferences { certain, possible });
        let metadata = match listing {
            Listing::Certain => with(kept, Vec::new()),
            Listing::Possible => with(Vec::new(), kept),
            Listing::Nothing => with(Vec::new(), Vec::new()),
            Listing::Former => format!(r#""pid":1,"keeps":{}"#, serde_json::Value::from(kept)),
        };
        let request = AcquireRequest { id, limit, ttl_ms: 30_000, process: true, wait: true, metadata };
        self.states.entry(key.clone()).or_default().at(1).acquire(&request);
        self.scripts[script].0.push((id, key));
    }

    fn end(&mut self, script: usize) {
        for (id, key) in std::mem::take(&mut self.scripts[script].0) {
            self.states.get_mut(&key).unwrap().at(1).release(id, 30_000);
        }
    }

    /// The scripts that still wait once all others have ended. A waiter that keeps nothing with `certainty` ends.
    fn stuck(mut self, certainty: CycleCertainty) -> BTreeSet<usize> {
        for script in (0..SCRIPTS).cycle().take(SCRIPTS * SCRIPTS) {
            if self.waiter_of(script).is_none_or(|(_, waiter)| kept_by(&waiter.metadata, certainty).0.is_empty()) {
                self.end(script);
            }
        }
        (0..SCRIPTS).filter(|script| self.waiter_of(*script).is_some()).collect()
    }

    /// Runs a script's watch for a minute. `edit` gets each status that it reads, and the seconds that have passed.
    fn findings(
        &self,
        script: usize,
        features: &Features,
        edit: impl Fn(&mut KeyStatus, u64),
    ) -> Vec<(CycleCertainty, Vec<KeyWait>)> {
        let watch = |(key, waiter): (_, &Entry)| CycleWatch::of(waiter.id, key, &waiter.metadata, || features.clone());
        let Some(mut watch) = self.waiter_of(script).and_then(watch) else { return Vec::new() };
        let mut findings = Vec::new();
        for second in 0..60 {
            let now = BootInstant::at(Duration::from_secs(second));
            watch.on_queued(now);
            while let Some(key) = watch.next_key() {
                assert!(second > 0, "a short wait sends no request");
                let mut status = self.status(key);
                edit(&mut status, second);
                findings.extend(watch.on_read(Ok(status), now));
            }
            if findings.iter().any(|(certainty, _)| *certainty == CycleCertainty::Certain) {
                break;
            }
        }
        findings
    }

    /// The cycle for which a script gives up.
    fn watch(&self, script: usize, features: &Features, edit: impl Fn(&mut KeyStatus, u64)) -> Option<Vec<KeyWait>> {
        self.findings(script, features, edit).pop().filter(|it| it.0 == CycleCertainty::Certain).map(|it| it.1)
    }

    fn status(&self, key: &Key) -> KeyStatus {
        let State { holders, queue, .. } = self.states[key].clone();
        KeyStatus { holders, queue, ..KeyStatus::default() }
    }

    /// Whether `inspect` shows a cycle on `key`.
    fn shows_cycle(&self, key: &Key) -> bool {
        survey::cycle_through(key, &self.status(key), |key| Some(self.status(key))).is_some()
    }

    fn opposite_orders() -> Self {
        Self::opposite_orders_with([Listing::Certain; 2])
    }

    fn opposite_orders_with(listings: [Listing; 2]) -> Self {
        let mut nesting = Self::default();
        for (script, number) in [(0, 0), (1, 1), (0, 1), (1, 0)] {
            nesting.request(script, key(number), Limit::EXCLUSIVE, listings[script]);
        }
        nesting
    }
}

fn refresh(status: &mut KeyStatus, second: u64) {
    status.queue.iter_mut().for_each(|waiter| waiter.until_ms += second * 1000);
}

fn listings() -> impl Strategy<Value = Listing> {
    use Listing::{Certain, Former, Nothing, Possible};
    prop_oneof![14 => Just(Certain), 3 => Just(Possible), 2 => Just(Nothing), 1 => Just(Former)]
}

proptest! {
    #![proptest_config(crate::testing::scaled_cases(512))]

    #[test]
    fn each_deadlock_and_no_other_wait_loses_one_waiter(
        steps in vec((0..SCRIPTS, 0..KEYS, prop_oneof![Just(1), 0..4_u32], listings()), 4..30),
    ) {
        let mut nesting = Nesting::default();
        for (script, number, limit, listing) in steps {
            nesting.request(script, key(number), Limit::of(limit), listing);
        }
        let stuck = nesting.clone().stuck(CycleCertainty::Certain);
        let mut in_cycles = BTreeSet::new();
        for script in 0..SCRIPTS {
            let Some(cycle) = nesting.watch(script, &Features::all(), refresh) else { continue };
            prop_assert_eq!(cycle[0].waiter.id, nesting.waiter_of(script).unwrap().1.id);
            for (wait, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
                let id = wait.waiter.id;
                prop_assert!(stuck.iter().any(|it| nesting.waiter_of(*it).unwrap().1.id == id), "its wait would end");
                prop_assert!(in_cycles.insert(id), "two waiters give up for one cycle");
                let kept = kept_by(&next.waiter.metadata, CycleCertainty::Certain);
                prop_assert!(next.key == wait.key || kept.on(&wait.key).next().is_some());
            }
        }
        prop_assert_eq!(in_cycles.is_empty(), stuck.is_empty());

        let may_hang = !nesting.clone().stuck(CycleCertainty::Possible).is_empty();
        let is_named = (0..SCRIPTS).any(|script| !nesting.findings(script, &Features::all(), refresh).is_empty());
        prop_assert_eq!(is_named, may_hang);
        prop_assert_eq!(nesting.states.keys().any(|key| nesting.shows_cycle(key)), may_hang);
    }
}

#[test]
fn a_cycle_with_one_uncertain_wait_is_named_once_and_nobody_gives_up() {
    for uncertain in [Listing::Possible, Listing::Former] {
        for listings in [[uncertain, Listing::Certain], [Listing::Certain, uncertain]] {
            let nesting = Nesting::opposite_orders_with(listings);
            let findings = [0, 1].map(|script| nesting.findings(script, &Features::all(), refresh));
            assert!(matches!(findings.concat()[..], [(CycleCertainty::Possible, _)]), "{listings:?}");
            assert!(nesting.shows_cycle(&key(0)) && nesting.shows_cycle(&key(1)));
        }
    }
}

#[test]
fn a_holder_that_leaves_by_itself_is_in_no_cycle() {
    let nesting = Nesting::opposite_orders();
    let edits: [fn(&mut KeyStatus); 4] = [
        |status| status.revoked = status.holder_ids(),
        |status| status.holders[0].process = false,
        |status| status.holders[0].metadata += r#","freeze":true"#,
        |status| status.queue[0].metadata += r#","freeze":true"#,
    ];
    assert!(nesting.watch(1, &Features::all(), refresh).is_some());
    for edit in edits {
        let edit = |status: &mut KeyStatus, second| {
            refresh(status, second);
            edit(status);
        };
        assert!(nesting.watch(1, &Features::all(), edit).is_none());
    }
}

#[test]
fn a_dead_waiter_is_in_no_cycle() {
    let nesting = Nesting::opposite_orders();
    assert!(nesting.watch(1, &Features::all(), |_, _| {}).is_none());

    // This store shows every waiter as fresh, and keeps a dead one for its ttl.
    let features = Features { grant_window: false, ..Features::all() };
    let expire = |status: &mut KeyStatus, second| {
        refresh(status, second);
        status.queue.retain(|waiter| second * 1000 <= waiter.ttl_ms);
    };
    assert!(nesting.watch(1, &features, expire).is_none());
    assert!(nesting.watch(1, &features, refresh).is_some());
}

#[test]
fn kept_claims_are_listed_whole_and_within_the_limit() {
    let references = || (0..100).map(|number| format!("{}@k{number}", ClaimId::from_bits(number))).collect();
    let listed =
        metadata::with_kept(r#""pid":1"#.into(), KeptReferences { certain: references(), possible: references() });
    assert!(
        listed.len() <= metadata::LONGEST_METADATA && kept_by(&listed, CycleCertainty::Certain).0.len() > 20,
        "{listed}"
    );
    assert_eq!(metadata::without_kept(&listed), r#""pid":1"#);
    assert_eq!(metadata::with_kept(r#""pid":1"#.into(), KeptReferences::default()), r#""pid":1"#);
}

#[test]
fn only_certain_claims_stand_where_the_last_release_reads() {
    let kept = KeptReferences { certain: vec!["a".into()], possible: vec!["b".into()] };
    assert_eq!(metadata::with_kept(r#""pid":1"#.into(), kept), r#""pid":1,"may_keep":["b"],"keeps":["a"]"#);
}
