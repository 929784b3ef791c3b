//! Passing time, reboots, and a wall clock that is set.

use kit::{Calls as _, ample, ask, id, key, record};
use rlock::claim::{AcquireRequest, AcquireResult};
use rlock::clock::wall_ms;

use super::{HOUR_MS, Place};
use crate::support::{Steps as _, is_misconfigured, runs};

/// Makes the record look as it does after a reboot, or from a container with another boot id.
fn of_another_boot(place: &Place) {
    record::change(&place.folder("job"), |record| record["boot"] = "another".into());
}

#[test]
fn a_claim_without_a_process_ends_with_its_lease_or_a_reboot() {
    for end in [|place: &Place| place.advance("job", HOUR_MS), of_another_boot] {
        let place = Place::new();
        let acquire = AcquireRequest { process: false, ..ask(1, false) };
        expect!(place.open().ask(&key("job"), &acquire, ample()), Ok(AcquireResult::Granted { .. }));
        let mut other = place.open();
        expect!(other.try_acquire("job", 2), Ok(AcquireResult::Busy { .. }));
        end(&place);
        other.acquire("job", 2);
    }
}

#[test]
fn a_reboot_ends_claims_but_keeps_the_token() {
    let place = Place::new();
    let [mut store] = runs(&place.url());
    store.acquire("job", 1);
    drop(store);
    place.await_death(id(1));
    of_another_boot(&place);
    record::change(&place.folder("job"), |record| record["state"]["number"] = 9_000_000_000_000_000_u64.into());
    assert!(place.open().see("job").is_free());
    assert_eq!(place.open().acquire("job", 2), 9_000_000_000_000_001);
}

#[test]
fn a_live_claim_under_another_boot_id_blocks_the_key() {
    let place = Place::new();
    let [mut holder, mut waiter] = runs(&place.url());
    holder.acquire("job", 1);
    assert_eq!(waiter.enqueue("job", 2), 1);
    of_another_boot(&place);
    place.refuses(&["`job` is in use under another boot id", &id(1).to_string()]);
    let mut other = place.open();
    for (store, claim) in [(holder, id(1)), (waiter, id(2))] {
        is_misconfigured(other.look(&key("job"), ample()), &claim.to_string());
        drop(store);
        place.await_death(claim);
    }
    assert!(other.see("job").is_free());
}

/// The lease is then measured by the wall clock, the only one that both boots share.
#[test]
fn a_claim_without_a_fifo_under_another_boot_id_keeps_its_lease() {
    let place = Place::new();
    place.open().acquire("job", 1);
    of_another_boot(&place);
    place.refuses(&["`job` is in use under another boot id"]);
    record::change(&place.folder("job"), |record| record["state"]["holders"][0]["until_ms"] = (wall_ms() - 1).into());
    place.open().acquire("job", 2);
}

#[test]
fn displayed_times_follow_the_wall_clock_when_it_is_set() {
    let place = Place::new();
    let mut store = place.open();
    store.acquire("job", 1);
    let state = record::state(&place.folder("job"));
    // As if the wall clock had jumped an hour ahead of the store's own.
    record::change(&place.folder("job"), |record| {
        record["origin_us"] = (record["origin_us"].as_u64().expect("a number") - HOUR_MS * 1000).into();
        let held = &mut record["state"]["holders"][0];
        for name in ["since_ms", "until_ms"] {
            held[name] = (held[name].as_u64().expect("a number") - HOUR_MS).into();
        }
    });
    let look = store.see("job");
    let near = |a: u64, b: u64| a.abs_diff(b) < 10_000;
    assert!(near(look.now_ms, wall_ms()) && near(store.line().now_ms, wall_ms()));
    let held = &look.holders[0];
    let was = &state.holders[0];
    assert!(near(held.since_ms, was.since_ms) && near(held.until_ms, was.until_ms), "{held:?} {was:?}");
    let Ok(AcquireResult::Busy { holders, .. }) = store.try_acquire("job", 2) else { panic!("not busy") };
    assert!(near(holders[0].since_ms, was.since_ms));
}

#[test]
fn unused_keys_are_swept_and_their_tokens_still_grow() {
    let place = Place::new();
    let mut store = place.open();
    let number = store.acquire("old", 1);
    store.release("old", 1);
    store.acquire("held", 2);
    // Releasing a claim whose id ends in 00 triggers a sweep.
    let mut sweep = || {
        store.acquire("last", 0x100);
        store.release("last", 0x100);
    };
    sweep();
    assert!(place.folder("old").exists(), "its tombstone has not expired");
    place.advance("old", HOUR_MS);
    place.advance("last", HOUR_MS);
    sweep();
    assert!(!place.folder("old").exists() && place.folder("held").exists() && place.folder("last").exists());
    assert!(store.acquire("old", 3) > number);
}

#[test]
fn the_number_outlasts_the_pause_of_an_overtaken_claim() {
    let place = Place::new();
    let mut store = place.open();
    let record = format!("\"{}\":86400000", rlock::store::PAUSE_MEMBER);
    let ask = rlock::claim::Op::Ask(rlock::claim::AcquireRequest { record, ..kit::ask(1, false) });
    store.obey(&kit::key("job"), &ask, kit::ample()).unwrap();
    place.advance("job", HOUR_MS);
    store.acquire("job", 2);
    store.release("job", 2);
    for (hours, sweeper, is_kept) in [(23, 0x100, true), (25, 0x200, false)] {
        place.advance("job", hours * HOUR_MS);
        store.acquire("last", sweeper);
        store.release("last", sweeper);
        assert_eq!(place.folder("job").exists(), is_kept);
    }
}
