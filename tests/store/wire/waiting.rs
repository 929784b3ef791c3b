//! What a waiter sends, near the head and far back, to a server nearby and to a distant one.

use std::time::Duration;

use kit::{Calls as _, Proxy, Server, Way, after, ample, ask, id, key, open, until};
use rlock::claim::Answer;
use rlock::clock::ms;
use rlock::net::cancel::Cancel;
use rlock::store::{Options, Store};
use rlock::stores::Url;
use rlock::timing;

use crate::steps::Steps as _;

/// A server on which claim 1 holds, and that claim's store.
fn held() -> (Server, Box<dyn Store>) {
    let server = Server::start();
    let mut holder = open(&server.url()).0;
    holder.acquire("k", 1);
    (server, holder)
}

#[test]
fn a_late_reply_to_a_blpop_costs_no_connection() {
    let (server, _) = held();
    let proxy = Proxy::before(server.port());
    let mut store = open(&proxy.url()).0;
    store.enqueue("k", 2);
    proxy.set(Way::Open, Way::Held);
    store.hears(&key("k"), id(2), after(1000)).unwrap_err();
    proxy.set(Way::Open, Way::Open);
    store.enqueue("k", 2);
    assert_eq!(proxy.made(), 1);
}

#[test]
fn a_waiter_far_back_blocks_once_and_then_asks_without_a_gap() {
    let (server, mut store) = held();
    let last = timing::NEAR as u128 + 2;
    for claim in 2..=last {
        store.enqueue("k", claim);
    }
    assert_eq!(store.rest(1000, None), timing::CROWD_REFRESH);
    // Under load the reply may be late, which also leads straight to an ask.
    assert_ne!(store.hears(&key("k"), id(last), after(1500)), Ok(false));
    assert_eq!(server.calls("blpop"), 1);
}

/// Hands the key to a distant waiter that needs `least_lease`. Returns the lease that it gets, and how many requests
/// that took after the wake-up.
fn distant_hand_over(least_lease: Duration) -> (u64, u64) {
    let (server, mut holder) = held();
    let proxy = Proxy::before(server.port());
    // So far away that the load of this host makes little difference.
    proxy.set(Way::Open, Way::Slow(Duration::from_millis(700)));
    let options = Options { least_lease: Some(least_lease), ..Options::default() };
    let mut store = Url::parse(&proxy.url()).unwrap().open(&options, &Cancel::new().unwrap());
    store.enqueue("k", 2);
    std::thread::scope(|scope| {
        scope.spawn(|| store.wakes("k", 2));
        until("it listens", || server.calls("blpop") > 0);
        holder.release("k", 1);
    });
    let (before, look) = (server.calls("evalsha"), holder.see("k"));
    let Ok(Answer::Granted { number, left_ms }) = store.ask(&key("k"), &ask(2, true), ample()) else { panic!() };
    let (held, requests) = (&look.holders[0], server.calls("evalsha") - before);
    assert_eq!(number, held.number);
    let lease = Duration::from_millis(held.until_ms - look.now_ms);
    assert!(lease <= timing::ADVANCE_LEASE, "a silent waiter would keep the key for {lease:?}");
    assert!(requests > 0 || left_ms <= ms(lease), "{left_ms} of {lease:?}");
    (left_ms, requests)
}

#[test]
fn a_distant_waiter_has_its_confirmation_with_the_wake_up() {
    expect!(distant_hand_over(Duration::from_secs(1)), (3001..12_000, 0));
}

#[test]
fn a_confirmation_that_is_too_short_to_start_on_is_repeated() {
    assert_eq!(distant_hand_over(Duration::from_millis(11_999)), (30_000, 1));
}
