//! Passing time, reboots, and a wall clock that is set.

use kit::{Calls as _, acquire_request, ample, id, key, record};
use rlock::claim::{AcquireRequest, AcquireResult};
use rlock::clock::wall_ms;
use rlock::store::OpRequest;

use super::{HOUR_MS, LocalDir};
use crate::store::support::{StoreExt as _, is_misconfigured, runs};

/// Makes the record look as it does after a reboot, or from a container with another boot id.
fn of_another_boot(local: &LocalDir) {
    record::change(&local.folder("job"), |record| record["boot"] = "another".into());
}

#[test]
fn a_claim_without_a_process_ends_with_its_lease_or_a_reboot() {
    for end in [|local: &LocalDir| local.advance("job", HOUR_MS), of_another_boot] {
        let local = LocalDir::new();
        let acquire = AcquireRequest { process: false, ..acquire_request(1, false) };
        expect!(local.open().send_acquire(&key("job"), &acquire, ample()), Ok(AcquireResult::Granted { .. }));
        let mut other = local.open();
        expect!(other.try_acquire("job", 2), Ok(AcquireResult::Busy { .. }));
        end(&local);
        other.acquire("job", 2);
    }
}

#[test]
fn a_reboot_ends_claims_but_keeps_the_token() {
    let local = LocalDir::new();
    let [mut store] = runs(&local.url());
    store.acquire("job", 1);
    drop(store);
    local.await_death(id(1));
    of_another_boot(&local);
    record::change(&local.folder("job"), |record| record["state"]["number"] = 9_000_000_000_000_000_u64.into());
    assert!(local.open().status("job").is_free());
    assert_eq!(local.open().acquire("job", 2), 9_000_000_000_000_001);
}

#[test]
fn a_live_claim_under_another_boot_id_blocks_the_key() {
    let local = LocalDir::new();
    let [mut holder, mut waiter] = runs(&local.url());
    holder.acquire("job", 1);
    assert_eq!(waiter.enqueue("job", 2), 1);
    of_another_boot(&local);
    local.refuses(&["`job` is in use under another boot id", &id(1).to_string()]);
    let mut other = local.open();
    for (store, claim) in [(holder, id(1)), (waiter, id(2))] {
        is_misconfigured(other.inspect(&key("job"), ample()), &claim.to_string());
        drop(store);
        local.await_death(claim);
    }
    assert!(other.status("job").is_free());
}

/// The lease is then measured by the wall clock, the only one that both boots share.
/// A power cut may keep the removal of the FIFO, and lose the release before it.
#[test]
fn a_claim_without_a_fifo_under_another_boot_id_has_ended() {
    let local = LocalDir::new();
    local.open().acquire("job", 1);
    of_another_boot(&local);
    local.open().acquire("job", 2);
}

#[test]
fn displayed_times_follow_the_wall_clock_when_it_is_set() {
    let local = LocalDir::new();
    let mut store = local.open();
    store.acquire("job", 1);
    let state = record::state(&local.folder("job"));
    // As if the wall clock had jumped an hour ahead of the store's own.
    record::change(&local.folder("job"), |record| {
        record["origin_us"] = (record["origin_us"].as_u64().expect("a number") - HOUR_MS * 1000).into();
        let held = &mut record["state"]["holders"][0];
        for name in ["since_ms", "until_ms"] {
            held[name] = (held[name].as_u64().expect("a number") - HOUR_MS).into();
        }
    });
    let status = store.status("job");
    let near = |a: u64, b: u64| a.abs_diff(b) < 10_000;
    assert!(near(status.now_ms, wall_ms()) && near(store.connection().now_ms, wall_ms()));
    let held = &status.holders[0];
    let was = &state.holders[0];
    assert!(near(held.since_ms, was.since_ms) && near(held.until_ms, was.until_ms), "{held:?} {was:?}");
    let Ok(AcquireResult::Busy { holders, .. }) = store.try_acquire("job", 2) else { panic!("not busy") };
    assert!(near(holders[0].since_ms, was.since_ms));
}

#[test]
fn unused_keys_are_swept_and_their_tokens_still_grow() {
    let local = LocalDir::new();
    let mut store = local.open();
    let token = store.acquire("old", 1);
    store.release("old", 1);
    store.acquire("held", 2);
    // Releasing a claim whose id ends in 00 triggers a sweep.
    let sweep = || {
        let mut store = local.open();
        store.acquire("last", 0x100);
        store.release("last", 0x100);
    };
    sweep();
    assert!(local.folder("old").exists(), "its tombstone has not expired");
    local.advance("old", HOUR_MS);
    local.advance("last", HOUR_MS);
    sweep();
    assert!(!local.folder("old").exists() && local.folder("held").exists() && local.folder("last").exists());
    assert!(store.acquire("old", 3) > token);
}

#[test]
fn a_client_sweeps_once_however_many_keys_it_releases() {
    let local = LocalDir::new();
    let mut store = local.open();
    for (key, sweeper, is_kept) in [("first", 0x100, false), ("second", 0x200, true)] {
        store.acquire(key, 1);
        store.release(key, 1);
        local.advance(key, HOUR_MS);
        store.acquire("last", sweeper);
        store.release("last", sweeper);
        assert_eq!(local.folder(key).exists(), is_kept, "{key}");
    }
}

#[test]
fn the_token_outlasts_the_pause_of_an_overtaken_claim() {
    let local = LocalDir::new();
    let mut store = local.open();
    let metadata = rlock::claim::Owner { pause_at_most_ms: Some(86_400_000), ..Default::default() }.to_members();
    let op = rlock::claim::Op::Acquire(rlock::claim::AcquireRequest { metadata, ..kit::acquire_request(1, false) });
    store.apply(OpRequest::new(&kit::key("job"), &op), kit::ample()).result.unwrap();
    local.advance("job", HOUR_MS);
    store.acquire("job", 2);
    store.release("job", 2);
    for (hours, sweeper, is_kept) in [(23, 0x100, true), (25, 0x200, false)] {
        local.advance("job", hours * HOUR_MS);
        let mut store = local.open();
        store.acquire("last", sweeper);
        store.release("last", sweeper);
        assert_eq!(local.folder("job").exists(), is_kept);
    }
}
