//! What every store must do behind the `Backend` trait. A test of an optional feature asks the store whether it has
//! that feature.

use std::thread;

use kit::{Calls as _, TTL, acquire_request, after, ample, id, key, open};
use rlock::claim::{AcquireRequest, AcquireResult, Entry, Limit, RenewResult, RevokeResult};
use rlock::store::{Backend, Requirement, StoreError};

use crate::store::history::{
    an_appended_entry_follows_a_loss_and_leaves_the_lock_alone, the_log_counts_each_run_once,
    the_totals_outlast_a_flood_of_entries,
};
use crate::store::once::the_highest_record_stays_whatever_the_order_of_the_offers;
use crate::store::support::{StoreExt as _, WAKE_UP, runs, without_waiting};

/// Runs each test on a fresh [`kit::TestStore`] of this type. A test that is missing from the list is reported as dead
/// code.
macro_rules! suite {
    ($name:ident, $place:ty $(, $ignore:meta)?) => {
        suite!(@each $name, $place, cfg_attr(true, test $(, $ignore)?);
            inspecting_shows_the_holder_and_the_queue
            every_key_can_be_held_found_and_released
            a_release_wakes_only_the_next_waiter
            a_revoked_holder_is_woken_and_cannot_renew
            wake_ups_come_sooner_than_a_refresh
            one_store_waits_for_several_claims_on_several_keys
            a_limit_admits_that_many_holders
            the_log_counts_each_run_once
            an_appended_entry_follows_a_loss_and_leaves_the_lock_alone
            the_totals_outlast_a_flood_of_entries
            the_highest_record_stays_whatever_the_order_of_the_offers
            a_detached_claim_outlives_its_store
            a_cancel_ends_a_wait_and_every_request_until_cleared
        );
    };
    (@each $name:ident, $place:ty, $attribute:meta; $($test:ident)*) => {
        mod $name {
            $(
                #[$attribute]
                fn $test() {
                    let place: $place = kit::TestStore::start();
                    super::$test(&kit::TestStore::url(&place));
                }
            )*

            kit::long_forms![wake_ups_come_sooner_than_a_refresh];
        }
    };
}

suite!(consul, kit::ConsulPrefix, ignore = "needs Consul");
suite!(local, kit::Directory);
suite!(zk, kit::ZooKeeper, ignore = "needs ZooKeeper");
suite!(redis, kit::Redis, ignore = "needs Redis");
suite!(etcd, kit::Etcd, ignore = "needs etcd");
suite!(postgres, kit::Postgres, ignore = "needs PostgreSQL");
suite!(postgres_pooled, kit::Postgres<true>, ignore = "needs PgBouncer");
suite!(sentinel, kit::Sentinel, ignore = "needs Redis");
suite!(cluster, kit::Cluster, ignore = "needs Redis");
suite!(quorum_of_3, kit::Quorum<3>, ignore = "needs Redis");
suite!(quorum_of_5, kit::Quorum<5>, ignore = "needs Redis");
suite!(tls, kit::Tls, ignore = "needs openssl");

fn supports(store: &dyn Backend, limit: Limit, detached: bool) -> bool {
    store.features().refusal(Requirement::Claim { limit, ttl: TTL, detached, replicas: 0 }).is_none()
}

fn inspecting_shows_the_holder_and_the_queue(url: &str) {
    let mut store = open(url).0;
    let free = store.status("job");
    assert!(free.is_free() && free.queue.is_empty() && free.last_token == 0 && free.now_ms > 1_700_000_000_000);
    let token = store.acquire("job", 1);
    let (positions, queue) =
        if store.features().ordered { ([1, 2, 3], vec![id(2), id(3), id(4)]) } else { ([0; 3], vec![]) };
    assert_eq!([2, 3, 4].map(|claim| store.enqueue("job", claim)), positions);
    let status = store.status("job");
    let ids = |entries: &[Entry]| entries.iter().map(|entry| entry.id).collect::<Vec<_>>();
    assert_eq!((ids(&status.holders), ids(&status.queue)), (vec![id(1)], queue));
    assert_eq!((status.last_token, &status.holders[0].metadata), (token, &acquire_request(1, false).metadata));
}

fn every_key_can_be_held_found_and_released(url: &str) {
    let mut store = open(url).0;
    let long = "k".repeat(512);
    let wide = "ü".repeat(256);
    let sorted = [".", "a b/c", "a*b?[c]\\d", "a{b}c", "it's \"quoted\"", &long, "schlüssel-鍵", "{tag}", &wide];
    for (claim, name) in (1..).zip(sorted) {
        store.acquire(name, claim);
        expect!(&store.status(name).holders[..], [held] if held.id == id(claim));
    }
    assert_eq!(store.names(None), sorted);
    assert_eq!(store.names(Some("*o*")), ["it's \"quoted\""]);
    (1..).zip(sorted).for_each(|(claim, name)| store.release(name, claim));
    assert_eq!(store.names(None), [""; 0]);
}

fn a_release_wakes_only_the_next_waiter(url: &str) {
    let [mut holder, mut first, mut second] = runs(url);
    let token = holder.acquire("job", 1);
    let is_ordered = holder.features().ordered;
    assert_eq!((first.enqueue("job", 2), second.enqueue("job", 3)), if is_ordered { (1, 2) } else { (0, 0) });
    holder.release("job", 1);
    let polls = !is_ordered && first.refresh_interval(0, None) < WAKE_UP;
    if !polls {
        first.is_woken("job", 2);
    }
    // Where waiters neither queue nor poll, any of them may be next.
    if is_ordered || polls {
        second.stays_asleep("job", 3);
    }
    assert!(first.acquire("job", 2) > token);
}

fn a_revoked_holder_is_woken_and_cannot_renew(url: &str) {
    let [mut holder, mut other] = runs(url);
    holder.acquire("job", 1);
    expect!(other.send_revoke(&key("job"), id(1), TTL, ample()), Ok(RevokeResult::Revoked { .. }));
    holder.is_woken("job", 1);
    assert_eq!(holder.try_renew("job", 1), Ok(RenewResult::Revoked));
    assert_eq!(other.status("job").revoked, [id(1)]);
}

fn wake_ups_come_sooner_than_a_refresh(url: &str) {
    let [mut holder, mut waiter] = runs(url);
    holder.acquire("job", 1);
    waiter.enqueue("job", 2);
    holder.release("job", 1);
    let polls = !waiter.features().ordered && waiter.refresh_interval(0, None) < WAKE_UP;
    assert!(polls || waiter.wakes("job", 2) < without_waiting());
    waiter.acquire("job", 2);
    holder.send_revoke(&key("job"), id(2), TTL, ample()).unwrap();
    assert!(waiter.wakes("job", 2) < without_waiting());
}

fn one_store_waits_for_several_claims_on_several_keys(url: &str) {
    let [mut ours] = runs(url);
    let mut other = open(url).0;
    let all = [(&key("a"), id(1)), (&key("b"), id(2)), (&key("c"), id(3))];
    ours.acquire("a", 1);
    for (name, claim) in [("b", 2), ("c", 3)] {
        other.acquire(name, 10 + claim);
        ours.register(id(claim));
        assert_eq!(ours.enqueue(name, claim), usize::from(ours.features().ordered));
    }
    assert_eq!(ours.wait(&all, after(50)), Ok(None));
    if !ours.features().ordered {
        // The waiters poll, and the holder beside them must still hear of its revocation.
        other.send_revoke(&key("a"), id(1), TTL, ample()).unwrap();
        kit::promptly("the holder is woken", || ours.wait(&all, after(20)) == Ok(Some(id(1))));
        other.release("c", 13);
        ours.acquire("c", 3);
        return assert_eq!(ours.try_renew("a", 1), Ok(RenewResult::Revoked));
    }
    thread::scope(|scope| {
        scope.spawn(|| other.release("c", 13));
        assert_eq!(ours.wait(&all, ample()), Ok(Some(id(3))));
    });
    ours.acquire("c", 3);
    // Of two pending wake-ups, neither is lost.
    other.release("b", 12);
    other.send_revoke(&key("a"), id(1), TTL, ample()).unwrap();
    assert_eq!(ours.wait(&all, ample()), Ok(Some(id(1))));
    assert_eq!(ours.wait(&all, ample()), Ok(Some(id(2))));
    ours.acquire("b", 2);
    // Releasing one claim leaves the others alone.
    ours.release("a", 1);
    other.acquire("a", 11);
    expect!(ours.try_renew("b", 2), Ok(RenewResult::Renewed { restored: false, .. }));
}

fn a_limit_admits_that_many_holders(url: &str) {
    let mut store = open(url).0;
    for (name, limit, holders) in [("one", Limit::EXCLUSIVE, 1), ("two", Limit::of(2), 2), ("all", Limit::SHARED, 3)] {
        if supports(&*store, limit, false) {
            let answers = (1..=3).map(|claim| {
                store.send_acquire(&key(name), &AcquireRequest { limit, ..acquire_request(claim, false) }, ample())
            });
            let granted = answers.filter(|result| matches!(result, Ok(AcquireResult::Granted { .. }))).count();
            assert_eq!((granted, store.status(name).holders.len()), (holders, holders), "{name}");
        }
    }
}

fn a_detached_claim_outlives_its_store(url: &str) {
    let [mut holder, mut other] = runs(url);
    kit::needs!(supports(&*holder, Limit::EXCLUSIVE, true));
    holder.acquire("job", 1);
    expect!(holder.send_finish(&key("job"), id(1), TTL, TTL, ample()), Ok(RenewResult::Renewed { .. }));
    drop(holder);
    assert!(!other.status("job").is_free());
}

fn a_cancel_ends_a_wait_and_every_request_until_cleared(url: &str) {
    let (mut store, cancel) = open(url);
    store.register(id(1));
    store.acquire("job", 1);
    thread::scope(|scope| {
        scope.spawn(|| cancel.fire());
        assert_eq!(store.wait_for(&key("job"), id(1), ample()), Err(StoreError::cancelled()));
    });
    assert_eq!(store.try_renew("job", 1), Err(StoreError::cancelled()));
    assert_eq!(store.inspect(&key("job"), ample()), Err(StoreError::cancelled()));
    assert_eq!(store.list(None, TTL, &mut |_, _| true), Err(StoreError::cancelled()));
    cancel.clear();
    store.release("job", 1);
}
