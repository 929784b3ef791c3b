//! How long a job's alarm lasts once its key is no longer used.

use std::fs::File;
use std::time::Duration;

use kit::{ample, id, key, open};
use rlock::claim::Op;
use rlock::clock::ms;
use rlock::store::OpRequest;

use super::{Site, has, on_both_stores};

on_both_stores!(
    a_failure_lasts_400_days_although_another_job_has_succeeded,
    a_job_of_readers_becomes_overdue_beside_a_writer,
    the_longest_interval_of_a_keys_jobs_counts,
    a_retired_job_prolongs_nothing,
);

/// A claim whose release sweeps a local store.
const SWEEPER: u128 = 256;

/// Lets `days` pass without a run, and has the store drop what has expired.
fn idle(site: &Site, days: u32) {
    let time = Duration::from_secs(86_400) * days;
    site.now_ms.set(site.now_ms.get() + ms(time));
    if site.redis.is_some() {
        return;
    }
    let log = File::open(site.fixture.store.path().join("logs/job")).unwrap();
    log.set_modified(log.metadata().unwrap().modified().unwrap() - time).unwrap();
    let (mut store, _) = open(&site.fixture.url());
    store.apply(OpRequest::new(&key("other"), &Op::Release { id: id(SWEEPER), ttl_ms: 0 }), ample()).result.unwrap();
}

#[track_caller]
fn assert_forgotten(site: &Site) {
    has(&site.enter("rlock status").stderr, "no jobs in ");
}

fn a_failure_lasts_400_days_although_another_job_has_succeeded(new: fn() -> Site) {
    let site = new();
    site.at("05-01 00:10").fail("--name a");
    site.tick("--name b").is(0, "");
    idle(&site, 399);
    site.is("failing");
    idle(&site, 2);
    assert_forgotten(&site);
}

fn a_job_of_readers_becomes_overdue_beside_a_writer(new: fn() -> Site) {
    let site = new();
    site.at("05-01 00:10").tick("").is(0, "");
    site.tick("-s --name a --expect 90d").is(0, "");
    idle(&site, 200);
    site.is("overdue");
}

fn the_longest_interval_of_a_keys_jobs_counts(new: fn() -> Site) {
    let site = new();
    site.at("05-01 00:10").tick("--name a --expect 365d").is(0, "");
    site.tick("--name b --expect 1d").is(0, "");
    idle(&site, 764);
    site.is("overdue");
    idle(&site, 2);
    assert_forgotten(&site);
}

fn a_retired_job_prolongs_nothing(new: fn() -> Site) {
    let site = new();
    site.at("05-01 00:10").tick("").is(0, "");
    site.fail("-s --name a --expect 90d");
    site.enter("rlock retire --job=a job").code(0);
    idle(&site, 44);
    site.is("ok");
    idle(&site, 2);
    assert_forgotten(&site);
}
