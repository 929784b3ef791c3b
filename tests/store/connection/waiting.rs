//! What a waiter sends, near the head and far back.

use kit::{Calls as _, Proxy, Server, Way, after, id, key, open};
use rlock::store::Backend;
use rlock::timing;

use crate::store::support::StoreExt as _;

/// A server on which claim 1 holds, and that claim's store.
fn held() -> (Server, Box<dyn Backend>) {
    let server = Server::start();
    let mut holder = open(&server.url()).0;
    holder.acquire("k", 1);
    (server, holder)
}

#[test]
#[ignore = "needs Redis"]
fn a_late_reply_to_a_blpop_costs_no_connection() {
    let (server, _) = held();
    let proxy = Proxy::before(server.port());
    let mut store = open(&proxy.url()).0;
    store.enqueue("k", 2);
    proxy.set(Way::Open, Way::Held);
    store.wait_for(&key("k"), id(2), after(2000)).unwrap_err();
    proxy.set(Way::Open, Way::Open);
    store.enqueue("k", 2);
    assert_eq!(proxy.made(), 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_waiter_far_back_blocks_once_and_then_asks_without_a_gap() {
    let (server, mut store) = held();
    let last = timing::NEAR as u128 + 2;
    for claim in 2..=last {
        store.enqueue("k", claim);
    }
    assert_eq!(store.refresh_interval(1000, None), timing::CROWD_REFRESH);
    // Under load the reply may be late, which also leads straight to an acquire request.
    assert_ne!(store.wait_for(&key("k"), id(last), after(2500)), Ok(false));
    assert_eq!(server.calls("blpop"), 1);
}
