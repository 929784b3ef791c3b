//! Many jobs are read in few round trips, and with the same result as one by one.

use std::collections::BTreeSet;

use kit::{Calls as _, Distance, Fixture, TTL, TestStore, acquire_request, ample, hundred_jobs, id, open};
use rlock::claim::AcquireRequest;
use rlock::job::{History, MOST_ENTRIES};
use rlock::key::Key;
use rlock::store::Backend;

const MOST_ROUND_TRIPS: u64 = 30;
/// A lease that outlasts the test.
const LONG_MS: u64 = 600_000;

on_record_stores!(a_hundred_jobs_take_thirty_round_trips);

#[test]
#[ignore = "slow: takes 8 s"]
fn a_hundred_jobs_take_thirty_round_trips_on_redis() {
    a_hundred_jobs_take_thirty_round_trips(&Fixture::single());
}

#[test]
#[ignore = "slow: takes 12 s"]
fn a_hundred_jobs_take_thirty_round_trips_on_a_cluster() {
    a_hundred_jobs_take_thirty_round_trips(&Fixture::<kit::Cluster>::new());
}

/// Its servers' clocks order the entries, so two reads need not be alike.
#[test]
#[ignore = "needs Redis"]
fn a_hundred_jobs_take_thirty_round_trips_on_a_quorum() {
    let fixture = Fixture::<kit::Quorum<3>>::new();
    kit::log_runs(&fixture.url(), |_| 1);
    assert_round_trips(&fixture, MOST_ROUND_TRIPS);
}

fn a_hundred_jobs_take_thirty_round_trips<P: TestStore>(fixture: &Fixture<P>) {
    let url = &fixture.url();
    let jobs = hundred_jobs();
    kit::log_runs(url, |job| if job % 30 == 0 { 70 } else { 1 + job % 3 });
    assert_round_trips(fixture, MOST_ROUND_TRIPS);
    assert_read_alike(url, &jobs);

    let (running, expired, unlogged) = (&jobs[..40], &jobs[40..70], &jobs[70..90]);
    let vanishing = [acquire(url, expired, 1 << 32, 2000), acquire(url, unlogged, 1 << 33, LONG_MS)];
    let mut other = kit::open_unlogged(url);
    for (claim, key) in (1 << 33..).zip(unlogged) {
        // ZooKeeper ends these claims only with their session.
        let _ = other.send_release(key, id(claim), TTL, ample());
    }
    drop(vanishing);
    let _holder = acquire(url, running, 1 << 34, LONG_MS);
    let held = || BTreeSet::from_iter(fixture.keys());
    kit::until("only the running jobs hold", || held() == running.iter().map(Key::to_string).collect());
    assert_round_trips(fixture, MOST_ROUND_TRIPS);
    assert_read_alike(url, &jobs);
}

/// A store that holds `keys`, with claims from `first` on.
fn acquire(url: &str, keys: &[Key], first: u128, ttl_ms: u64) -> Box<dyn Backend> {
    let mut store = open(url).0;
    for (claim, key) in (first..).zip(keys) {
        let request = AcquireRequest { ttl_ms, ..acquire_request(claim, false) };
        store.send_acquire(key, &request, ample()).unwrap();
    }
    store
}

fn assert_round_trips<P: TestStore>(fixture: &Fixture<P>, most: u64) {
    let distance = Distance::to(&fixture.url());
    let clocks = kit::Clocks::new();
    for subcommand in ["status", "metrics", "check"] {
        let count = distance.round_trips(clocks.slow(fixture.rlock([subcommand])));
        assert!(count <= most, "{subcommand} takes {count} round trips");
    }
}

fn assert_read_alike(url: &str, jobs: &[Key]) {
    let mut store = open(url).0;
    // The time of a loss depends on when it is read.
    let content = |log: &History| {
        let entries: Vec<_> = log.entries.iter().map(|entry| (entry.id, entry.event.clone(), entry.result)).collect();
        (entries, log.totals.runs.clone())
    };
    for (keys, newest) in jobs.chunks(16).zip([40, MOST_ENTRIES, 40, MOST_ENTRIES, 3, 0, 40]) {
        let together = store.history(keys, newest, ample()).unwrap();
        assert_eq!(together.len(), keys.len());
        for (key, log) in keys.iter().zip(&together) {
            let alone = store.history(std::slice::from_ref(key), newest, ample()).unwrap().remove(0);
            assert!(alone.totals.count() > 0, "{key}");
            assert_eq!(content(log), content(&alone), "{key}");
        }
    }
}
