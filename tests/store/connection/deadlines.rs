//! No request outlives its deadline, whatever the peer does, and a cancel ends it at once.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use kit::{
    Calls as _, Proxy, Server, TTL, Way, acquire_request, after, ample, id, key, open, promptly, renew_request, until,
};
use rlock::claim::AcquireResult;
use rlock::clock::BootInstant;
use rlock::store::StoreErrorKind::Indeterminate;
use rlock::store::{Backend, StoreError};

use crate::store::support::{StoreExt as _, assume_an_idle_machine, tolerance};

/// Runs `request` with a deadline in a second, which leaves time to send it, and checks that it fails then.
pub(super) fn ends_in_time<T: std::fmt::Debug>(
    store: &mut dyn Backend,
    request: impl FnOnce(&mut dyn Backend, BootInstant) -> Result<T, StoreError>,
) -> StoreError {
    let deadline = after(1000);
    let error = request(store, deadline).expect_err("there is no answer");
    let now = BootInstant::now();
    assert!(now >= deadline && now.since(deadline) < tolerance(), "{:?} late: {error}", now.since(deadline));
    error
}

#[test]
#[ignore = "needs Redis"]
fn a_peer_that_drips_a_byte_at_a_time() {
    let server = Server::start();
    let proxy = Proxy::before(server.port());
    proxy.set(Way::Open, Way::Drip(Duration::from_millis(30)));
    let (mut store, _) = open(&proxy.url());
    let error = ends_in_time(&mut *store, |store, deadline| {
        store.send_acquire(&key("k"), &acquire_request(1, false), deadline)
    });
    expect!(&error, StoreError { kind: Indeterminate, text, .. } if text.contains("did not answer in time"));
    assert!(!store.is_up());
    expect!(
        ends_in_time(&mut *store, |store, deadline| store.inspect(&key("k"), deadline)),
        StoreError { kind: Indeterminate, .. }
    );
}

#[test]
fn a_peer_that_accepts_and_says_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for login in ["", ":pw@"] {
        let (mut store, _) = open(&format!("redis://{login}{}", listener.local_addr().unwrap()));
        ends_in_time(&mut *store, |store, deadline| store.send_renew(&key("k"), &renew_request(1), deadline));
        ends_in_time(&mut *store, |store, deadline| store.list(None, deadline.left(), &mut |_, _| true));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_server_that_freezes_during_a_request_and_resumes() {
    let server = Server::start();
    let by_name = format!("redis://localhost:{}", server.port());
    for url in [server.url(), by_name, server.unix_url()] {
        let (mut store, _) = open(&url);
        store.acquire("k", 1);
        server.freeze();
        ends_in_time(&mut *store, |store, deadline| store.send_renew(&key("k"), &renew_request(1), deadline));
        assert!(!store.is_up());
        ends_in_time(&mut *store, |store, deadline| store.send_renew(&key("k"), &renew_request(1), deadline));
        server.thaw();
        store.try_renew("k", 1).unwrap();
        assert!(store.is_up());
    }
}

#[test]
#[ignore = "needs Redis"]
fn an_unreachable_server() {
    let server = Server::start();
    let url = server.url();
    let socket = server.unix_url();
    drop(server);
    // A label of 64 characters is refused without a query, so no name server's speed matters.
    let no_host = format!("redis://{}.invalid", "x".repeat(64));
    for url in [url, socket, no_host] {
        let (mut store, _) = open(&url);
        let deadline = after(3000);
        let error = store.send_acquire(&key("k"), &acquire_request(1, false), deadline).unwrap_err();
        expect!(&error, StoreError { kind: Indeterminate, text, .. } if text.contains("cannot be reached"));
        assert!(BootInstant::now() < deadline + tolerance());
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_cancel_ends_a_request_and_a_wait_at_once() {
    let server = Server::start();
    let (mut store, cancel) = open(&server.url());
    store.try_acquire("k", 1).unwrap();
    let waits = |store: &mut dyn Backend| store.wait_for(&key("k"), id(1), ample()).map(drop);
    let acquires = |store: &mut dyn Backend| store.try_acquire("k", 1).map(drop);
    for frozen in [false, true] {
        if frozen {
            server.freeze();
        }
        let firing = cancel.clone();
        let later = thread::spawn(move || {
            thread::sleep(Duration::from_millis(100));
            firing.fire();
            BootInstant::now()
        });
        let result = if frozen { acquires(&mut *store) } else { waits(&mut *store) };
        assert_eq!(result, Err(StoreError::cancelled()));
        let ended = BootInstant::now();
        assert!(ended.since(later.join().unwrap()) < tolerance());
        // Every request fails until the cancel is cleared.
        assert_eq!(store.try_renew("k", 1), Err(StoreError::cancelled()));
        server.thaw();
        cancel.clear();
        store.try_renew("k", 1).unwrap();
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_wait_times_out_and_keeps_the_connection() {
    // At the default rate, the server's timer may leave only 10 ms for a stall.
    let server = Server::with(&["hz 25"]);
    let (mut store, _) = open(&server.url());
    store.try_acquire("k", 1).unwrap();
    // The holder, claim 1, tracks its key. The waiter, claim 2, blocks on the server.
    for (claim, ms) in [(1, 5), (1, 150), (1, 400), (1, 1000), (2, 150), (2, 400)] {
        // A server that a stall delays misses the end of the wait, which rightly costs the connection.
        kit::mostly(&format!("claim {claim} keeps its connection through a wait of {ms} ms"), || {
            store.try_renew("k", 1).unwrap();
            store.enqueue("k", 2);
            let deadline = after(ms);
            let woken = store.wait_for(&key("k"), id(claim), deadline);
            assert_ne!(woken, Ok(true));
            assert!(woken.is_err() || deadline.left().is_zero());
            assert!(BootInstant::now().since(deadline) < tolerance());
            // A wait is no round trip.
            woken.is_ok() && store.is_up() && store.connection().round_trip.unwrap() < Duration::from_millis(300)
        });
    }
    // If the server is gone, the wait fails at once.
    drop(server);
    let deadline = ample();
    expect!(store.wait_for(&key("k"), id(1), deadline), Err(StoreError { kind: Indeterminate, .. }));
    assert!(!deadline.left().is_zero());
}

#[test]
#[ignore = "needs Redis"]
fn a_release_wakes_a_waiter_that_is_already_blocked() {
    let server = Server::start();
    let (mut holder, _) = open(&server.url());
    let (mut waiter, _) = open(&server.unix_url());
    holder.try_acquire("k", 1).unwrap();
    expect!(
        waiter.send_acquire(&key("k"), &acquire_request(2, true), ample()),
        Ok(AcquireResult::Waiting { position: 1, .. })
    );
    thread::scope(|scope| {
        scope.spawn(|| waiter.is_woken("k", 2));
        let clients = || redis::cmd("INFO").arg("clients").query::<String>(&mut server.connect()).unwrap();
        promptly("the waiter blocks", || clients().contains("\nblocked_clients:1\r"));
        holder.release("k", 1);
    });
    expect!(waiter.send_acquire(&key("k"), &acquire_request(2, true), ample()), Ok(AcquireResult::Granted { .. }));
}

#[test]
#[ignore = "needs Redis"]
fn a_release_does_not_queue_behind_a_wait() {
    let server = Server::start();
    let (mut store, cancel) = open(&server.url());
    store.try_acquire("k", 1).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            until("it listens", || server.listeners() == 1);
            cancel.fire();
        });
        assert_eq!(store.wait_for(&key("k"), id(1), after(60_000)), Err(StoreError::cancelled()));
    });
    cancel.clear();
    store.release("k", 1);
}

#[test]
#[ignore = "needs Redis"]
fn an_acquire_that_a_frozen_server_carries_out_later_leaves_no_ghost() {
    let server = Server::start();
    let (mut other, _) = open(&server.unix_url());
    // With the proxy closed the release cannot reconnect, so it must follow the acquire request on the same connection.
    for closed in [false, true] {
        let proxy = Proxy::before(server.port());
        let (mut store, _) = open(&proxy.url());
        store.status("k");
        other.try_renew("x", 9).unwrap();
        server.freeze();
        let bits = 1 + u128::from(closed);
        ends_in_time(&mut *store, |store, deadline| {
            store.send_acquire(&key("k"), &acquire_request(bits, true), deadline)
        });
        if closed {
            proxy.close();
        }
        expect!(store.send_release(&key("k"), id(bits), TTL, after(1000)), Err(StoreError { kind: Indeterminate, .. }));
        drop(store);
        server.thaw();
        let mut redis = server.connect();
        promptly("the release has come", || {
            let mut tombstone = redis::cmd("ZSCORE");
            tombstone.arg("k:rlock1:gone:{k}").arg(id(bits).to_string());
            tombstone.query::<Option<String>>(&mut redis).unwrap().is_some()
        });
        assert!(other.status("k").is_free());
        other.acquire("k", 7 + bits);
        other.send_release(&key("k"), id(7 + bits), TTL, ample()).unwrap();
    }
}

#[test]
#[ignore = "needs Redis"]
fn each_of_two_unanswered_acquires_is_followed_by_its_own_release() {
    let server = Server::start();
    let (mut other, _) = open(&server.unix_url());
    let proxy = Proxy::before(server.port());
    let (mut store, _) = open(&proxy.url());
    // Loads the script, so that the server can run the requests later.
    store.try_renew("x", 9).unwrap();
    server.freeze();
    let claims = [("a", 1), ("b", 2)];
    for (name, claim) in claims {
        expect!(
            store.send_acquire(&key(name), &acquire_request(claim, true), after(1000)),
            Err(StoreError { kind: Indeterminate, .. })
        );
    }
    promptly("each request has a connection", || proxy.made() == 2);
    proxy.close();
    for (name, claim) in claims {
        expect!(
            store.send_release(&key(name), id(claim), TTL, after(1000)),
            Err(StoreError { kind: Indeterminate, .. })
        );
    }
    server.thaw();
    for (name, _) in claims {
        promptly("the key was granted and released", || {
            let status = other.status(name);
            status.last_token > 0 && status.is_free()
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_next_request_reconnects_to_a_restarted_server() {
    let mut server = Server::start();
    let (mut store, _) = open(&server.url());
    store.try_acquire("k", 1).unwrap();
    server.restart();
    store.acquire("k", 1);
}

#[test]
#[ignore = "long: needs an idle machine"]
fn long_every_deadline_is_kept_within_400_ms() {
    assume_an_idle_machine();
    a_peer_that_drips_a_byte_at_a_time();
    a_peer_that_accepts_and_says_nothing();
    a_server_that_freezes_during_a_request_and_resumes();
    an_unreachable_server();
    a_cancel_ends_a_request_and_a_wait_at_once();
    a_wait_times_out_and_keeps_the_connection();
}
