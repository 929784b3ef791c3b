use std::thread;

use kit::{Calls as _, Certificates, Cluster, TestStore as _, acquire_request, ample, hosts, id, key, open, until};
use rlock::claim::{AcquireRequest, AcquireResult, Limit};
use rlock::clock::BootInstant;
use rlock::job::once::OnceRecord;
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::{Indeterminate, Refused, Unavailable};

use super::{APP, still_holds};
use crate::store::once::{offer, record};
use crate::store::support::{StoreExt as _, WAKE_UP, runs, without_waiting};

#[test]
#[ignore = "needs Redis"]
fn each_operation_is_one_request_and_none_is_redirected() {
    let place = Cluster::with(&[APP]);
    for master in &place.servers()[..3] {
        master.await_replicas(1);
    }
    super::each_operation_is_one_request(&place.url(), place.servers());
    // A replica will do as the only seed.
    let mut store = open(&format!("redis+cluster://{}", hosts(&place.servers()[5..]))).0;
    let surveys = || place.servers().iter().map(|one| one.calls("cluster|slots") + one.calls("cluster")).sum::<u64>();
    let before = surveys();
    for claim in 0..100 {
        store.acquire(&format!("schlüssel:{claim}"), claim);
    }
    assert_eq!(surveys() - before, 1);
    assert_eq!(store.names(None).len(), 100);
    assert!(place.servers().iter().all(|one| !one.query::<String>(&["INFO", "errorstats"]).contains("MOVED")));
}

#[test]
#[ignore = "needs Redis"]
fn frozen_nodes_of_other_shards_cost_no_timeout_but_fail_a_list() {
    let place = Cluster::start();
    assert_eq!(place.shard_of("a"), 2);
    place.servers()[..2].iter().for_each(kit::Server::freeze);
    let mut store = open(&place.url()).0;
    let began = BootInstant::now();
    store.acquire("a", 1);
    still_holds(&mut *store, "a", 1);
    store.release("a", 1);
    assert!(BootInstant::now().since(began) < without_waiting());
    expect!(open(&place.url()).0.list(None, WAKE_UP, &mut |_, _| true), Err(StoreError { kind: Indeterminate, .. }));
}

#[test]
#[ignore = "needs Redis"]
fn a_moved_slot_is_followed_by_its_holder_and_its_waiter() {
    let place = Cluster::start();
    let [mut holder, mut waiter, mut looker] = runs(&place.url());
    let token = holder.acquire("job", 1);
    assert_eq!((waiter.enqueue("job", 2), looker.status("job").queue.len()), (1, 1));
    thread::scope(|scope| {
        scope.spawn(|| waiter.wakes("job", 2));
        place.migrate("job", 0, 1).finish();
    });
    still_holds(&mut *holder, "job", 1);
    assert_eq!((looker.status("job").queue.len(), waiter.enqueue("job", 2)), (1, 1));
    waiter.stays_asleep("job", 2);
    holder.release("job", 1);
    waiter.is_woken("job", 2);
    assert!(waiter.acquire("job", 2) > token);
}

#[test]
#[ignore = "needs Redis"]
fn a_lock_that_is_split_between_two_masters_is_neither_free_nor_lost() {
    let place = Cluster::start();
    let [mut holder, mut other] = runs(&place.url());
    holder.acquire("job", 1);
    let done = record("v1");
    let started = OnceRecord { done: false, ..done.clone() };
    offer(&mut *holder, &done);
    // The key itself moves first on the way there, and last on the way back.
    for (from, to) in [(0, 1), (1, 0)] {
        let migration = place.migrate("job", from, to);
        let mut names = migration.remaining();
        names.rotate_left(from);
        for name in names {
            expect!(holder.try_renew("job", 1), Err(StoreError { kind: Unavailable, text, .. }) if text.contains("slot 2906"));
            expect!(other.try_acquire("job", 2), Err(StoreError { kind: Unavailable, .. }));
            expect!(other.inspect(&key("job"), ample()), Err(StoreError { kind: Unavailable, .. }));
            expect!(holder.offer_once(&key("job"), &started, ample()), Ok(OnceRecord { done: true, .. }) | Err(_));
            migration.carry(&name);
        }
        assert_eq!(offer(&mut *holder, &started), done);
        still_holds(&mut *holder, "job", 1);
        migration.finish();
        expect!(other.try_acquire("job", 2), Ok(AcquireResult::Busy { .. }));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_lock_works_on_the_importing_master_before_the_migration_ends() {
    let place = Cluster::start();
    let [mut holder, mut waiter] = runs(&place.url());
    let migration = place.migrate("job", 0, 2);
    holder.acquire("job", 1);
    let shared = AcquireRequest { limit: Limit::SHARED, ..acquire_request(2, true) };
    expect!(waiter.send_acquire(&key("job"), &shared, ample()), Ok(AcquireResult::Waiting { position: 1, .. }));
    assert_eq!((waiter.status("job").holders[0].id, waiter.names(None)), (id(1), vec!["job".to_owned()]));
    holder.release("job", 1);
    waiter.is_woken("job", 2);
    expect!(waiter.send_acquire(&key("job"), &shared, ample()), Ok(AcquireResult::Granted { .. }));
    waiter.release("job", 2);
    assert!(holder.status("job").is_free() && migration.remaining().is_empty());
    assert!(!holder.history(&[key("a"), key("job")], 9, ample()).unwrap()[1].entries.is_empty());
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_outlives_the_only_node_in_its_url() {
    let mut place = Cluster::start();
    let mut store = open(&format!("redis+cluster://{}", hosts(&place.servers()[..1]))).0;
    store.acquire("job", 1);
    place.servers()[0].await_replicas(1);
    place.servers_mut()[0].stop();
    place.servers()[3].query::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    until("the new master is found", || store.try_renew("job", 1).is_ok());
    store.release("job", 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_missing_permission_is_named() {
    let place = Cluster::with(&["user app on >pw ~a* +@all -cluster"]);
    let mut store = open(&place.url().replace("://", "://app:pw@")).0;
    expect!(store.try_acquire("a", 1), Err(StoreError { kind: Refused, text, .. }) if text.contains("+cluster|slots"));
    place.servers().iter().for_each(|one| one.query(&["ACL", "SETUSER", "app", "+cluster|slots"]));
    store.acquire("a", 1);
    // A master that has only other users' keys is no error.
    open(&place.url()).0.acquire("job", 2);
    assert_eq!(store.names(None), ["a"]);
}

#[test]
#[ignore = "needs openssl"]
fn every_master_is_reached_over_tls() {
    let certificates = Certificates::new();
    let place = Cluster::with(&[&certificates.only_tls(), "tls-cluster yes"]);
    let mut store = open(&format!("rediss+cluster://{}?{}", hosts(&place.servers()[..1]), certificates.query(""))).0;
    for (claim, name) in (1..).zip(["a", "b", "c"]) {
        store.acquire(name, claim);
    }
    place.migrate("b", 0, 1).finish();
    still_holds(&mut *store, "b", 2);
    assert_eq!(store.names(None), ["a", "b", "c"]);
}

kit::long_forms![frozen_nodes_of_other_shards_cost_no_timeout_but_fail_a_list];
