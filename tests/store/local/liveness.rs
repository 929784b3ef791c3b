//! A claim lives as long as some process holds its FIFO open.

use std::fs;

use kit::{Calls as _, TTL, acquire_request, ample, id, key, promptly, record, renew_request};
use rlock::claim::{AcquireRequest, AcquireResult, Limit, RenewRequest, RenewResult};
use rlock::store::Backend;

use super::LocalDir;
use crate::store::support::{StoreExt as _, runs};

#[test]
fn a_claim_ends_with_the_last_copy_of_its_descriptor() {
    let local = LocalDir::new();
    let mut holder = local.open();
    let mut other = local.open();
    let kept = holder.liveness().unwrap().register(id(1)).expect("a descriptor").try_clone_to_owned().expect("a copy");
    other.register(id(2));
    holder.acquire("job", 1);
    assert_eq!(other.enqueue("job", 2), 1);
    drop(holder);
    // The copy plays the keeper of a killed rlock.
    other.stays_asleep("job", 2);
    assert!(!other.status("job").is_free());
    let closing = std::thread::spawn(move || drop(kept));
    other.wakes("job", 2);
    closing.join().expect("the end of the thread");
    assert!(other.status("job").is_free());
    other.acquire("job", 2);
    assert!(!local.fifo(id(1)).exists());
}

/// As in a run with two keys: one store, and a keeper that holds both descriptors.
#[test]
fn each_claim_of_a_store_lives_and_ends_by_itself() {
    let local = LocalDir::new();
    let mut ours = local.open();
    let mut other = local.open();
    let [of_a, of_b] =
        [1, 2].map(|claim| ours.liveness().unwrap().register(id(claim)).unwrap().try_clone_to_owned().unwrap());
    ours.acquire("a", 1);
    ours.acquire("b", 2);
    ours.release("a", 1);
    assert!(!local.fifo(id(1)).exists() && local.fifo(id(2)).exists());
    other.acquire("a", 4);
    drop((ours, of_a));
    assert!(!other.status("b").is_free());
    drop(of_b);
    promptly("the key is free", || other.status("b").is_free());
}

#[test]
fn dead_waiters_leave_the_queue_and_the_one_behind_them_is_woken() {
    let local = LocalDir::new();
    let [mut holder, mut a, mut b, mut c, mut last] = runs(&local.url());
    holder.acquire("job", 1);
    assert_eq!([a.enqueue("job", 2), b.enqueue("job", 3), c.enqueue("job", 4), last.enqueue("job", 5)], [1, 2, 3, 4]);
    drop((b, c));
    local.await_death(id(3));
    last.wakes("job", 5);
    assert_eq!(last.enqueue("job", 5), 2);
    drop(a);
    last.wakes("job", 5);
    assert_eq!(last.enqueue("job", 5), 1);
    assert_eq!(last.status("job").queue.len(), 1);
}

#[test]
fn a_renewal_removes_a_dead_holder_and_serves_a_waiter_that_then_fits() {
    for (waiter_limit, holders) in [(None, &[1][..]), (Some(Limit::EXCLUSIVE), &[1]), (Some(Limit::of(2)), &[1, 3])] {
        let local = LocalDir::new();
        let [mut reader, mut killed, mut waiter] = runs(&local.url());
        let ask = |store: &mut Box<dyn Backend>, claim, limit| {
            let request = AcquireRequest { limit, ..acquire_request(claim, true) };
            store.send_acquire(&key("job"), &request, ample()).unwrap()
        };
        ask(&mut reader, 1, Limit::SHARED);
        ask(&mut killed, 2, Limit::SHARED);
        waiter_limit.map(|limit| ask(&mut waiter, 3, limit));
        drop(killed);
        local.await_death(id(2));

        let renewal = RenewRequest { limit: Limit::SHARED, ..renew_request(1) };
        expect!(reader.send_renew(&key("job"), &renewal, ample()), Ok(RenewResult::Renewed { .. }));
        let stored: Vec<_> = record::state(&local.folder("job")).holders.iter().map(|held| held.id.bits()).collect();
        assert_eq!(stored, holders, "{waiter_limit:?}");
        assert!(reader.status("job").holders.iter().all(|held| held.id != id(2)));
    }
}

#[test]
fn a_busy_or_finished_claim_leaves_no_fifo() {
    let local = LocalDir::new();
    let fifos = || fs::read_dir(local.root().join("claims")).unwrap().map(|entry| entry.unwrap().path());
    let [mut holder, mut other] = runs(&local.url());
    holder.acquire("job", 1);
    expect!(other.try_acquire("job", 2), Ok(AcquireResult::Busy { .. }));
    assert_eq!(fifos().collect::<Vec<_>>(), [local.fifo(id(1))]);
    expect!(holder.send_finish(&key("job"), id(1), TTL, TTL, ample()), Ok(RenewResult::Renewed { .. }));
    assert_eq!(fifos().count(), 0);
}

/// No message follows the owner's release, but a release by anybody else may race with the owner.
#[test]
fn only_a_release_by_another_store_leaves_a_tombstone() {
    let local = LocalDir::new();
    let take = |claim, by_owner: bool| {
        let mut owner = local.open();
        owner.register(id(claim));
        owner.acquire("job", claim);
        let mut ends = if by_owner { owner } else { local.open() };
        ends.release("job", claim);
        record::state(&local.folder("job")).tombstones
    };
    for claim in 1..20 {
        assert_eq!(take(claim, true), []);
    }
    assert_eq!(take(20, false).iter().map(|trace| trace.id).collect::<Vec<_>>(), [id(20)]);
    assert!(local.folder("job").exists());
}

/// The holder is dead, so the first waiter is granted the key in the very step in which it leaves.
#[test]
fn a_leaving_waiter_never_passes_the_key_to_a_dead_one() {
    let local = LocalDir::new();
    let [mut holder, mut first, mut second] = runs(&local.url());
    holder.acquire("job", 1);
    assert_eq!((first.enqueue("job", 2), second.enqueue("job", 3)), (1, 2));
    drop((holder, second));
    local.await_death(id(1));
    local.await_death(id(3));
    first.release("job", 2);
    let state = record::state(&local.folder("job"));
    assert!(state.holders.is_empty() && state.queue.is_empty(), "{state:?}");
}
