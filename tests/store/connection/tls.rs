//! What holds for a plain connection holds under TLS.

use std::time::Duration;

use kit::{
    Calls as _, Proxy, TTL, TestStore as _, Tls, Way, acquire_request, after, ample, cut, id, key, open, promptly,
};
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::Indeterminate;

use super::deadlines::ends_in_time;
use crate::store::support::{StoreExt as _, assume_an_idle_machine, run};

#[test]
#[ignore = "needs openssl"]
fn a_handshake_and_a_request_end_at_their_deadline() {
    let tls = Tls::start();
    for way in [Way::Held, Way::Drip(Duration::from_millis(30))] {
        let proxy = Proxy::before(tls.port());
        let (mut store, cancel) = open(&tls.url_at(proxy.port()));
        store.status("k");
        proxy.set(Way::Open, way);
        for why in ["did not answer in time", "(TLS handshake) did not answer in time"] {
            let error = ends_in_time(&mut *store, |store, deadline| store.inspect(&key("k"), deadline));
            expect!(&error, StoreError { kind: Indeterminate, text, .. } if text.ends_with(why));
        }
        let looking = std::thread::spawn(move || store.inspect(&key("k"), ample()));
        promptly("the third handshake begins", || proxy.made() == 3);
        cancel.fire();
        assert_eq!(looking.join().unwrap(), Err(StoreError::cancelled()));
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_closed_connection_is_noticed_before_it_is_used() {
    let tls = Tls::start();
    let mut store = open(&tls.url()).0;
    store.acquire("k", 1);
    cut(&tls.servers()[0], store.as_ref());
    store.release("k", 1);
}

/// A frozen server completes no handshake, so the release can only follow the acquire request on its connection.
#[test]
#[ignore = "needs openssl"]
fn a_frozen_server_gets_the_release_behind_the_acquire() {
    let tls = Tls::start();
    let server = &tls.servers()[0];
    let mut store = open(&tls.url()).0;
    store.acquire("warm", 1);
    server.freeze();
    store.send_acquire(&key("k"), &acquire_request(2, true), after(1000)).unwrap_err();
    store.send_release(&key("k"), id(2), TTL, after(1000)).unwrap_err();
    server.thaw();
    promptly("the key is granted and released", || {
        Some(store.status("k")).filter(|k| k.last_token > 0 && k.is_unknown())
    });
}

/// The tickets arrive on a connection that owes a reply. If they passed for that reply, no release would follow the
/// acquire request.
#[test]
#[ignore = "needs openssl"]
fn session_tickets_do_not_cost_a_connection() {
    let tls = Tls::start();
    let server = &tls.servers()[0];
    open(&tls.url()).0.acquire("warm", 1);
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = std::sync::Mutex::new(released);
    let proxy = Proxy::on_requests(tls.port(), move |connection, chunk| {
        // Holds back everything after the hello; the server sends its tickets when the handshake is complete.
        if connection == 1 && !chunk.starts_with(b"\x16\x03\x01") {
            released.lock().unwrap().recv().unwrap_err();
        }
        kit::Fate::Pass
    });
    let mut store = open(&tls.url_at(proxy.port())).0;
    run(server, &["CLIENT", "PAUSE", "60000", "WRITE"]);
    store.send_acquire(&key("k"), &acquire_request(2, true), after(1000)).unwrap_err();
    drop(release);
    // Another timeout makes the store sort out its unanswered connections.
    store.send_acquire(&key("other"), &acquire_request(3, true), after(1000)).unwrap_err();
    let clients = || redis::cmd("CLIENT").arg("LIST").query::<String>(&mut server.connect()).unwrap();
    store.inspect(&key("k"), ample()).unwrap();
    promptly("both requests are blocked", || clients().matches(" flags=b ").count() >= 2);
    assert_eq!(clients().matches(" flags=b ").count(), 2, "{}", clients());
}

#[test]
#[ignore = "needs openssl"]
fn requests_and_replies_may_span_many_records() {
    let tls = Tls::start();
    let mut store = open(&tls.url()).0;
    for claim in 1..=200 {
        store.acquire(&format!("{claim:0500}"), claim);
    }
    assert_eq!(store.names(None).len(), 200);
}

#[test]
#[ignore = "needs openssl"]
fn a_late_reply_to_a_waiters_blpop_costs_no_handshake() {
    let tls = Tls::start();
    let proxy = Proxy::before(tls.port());
    let (mut store, _) = open(&tls.url_at(proxy.port()));
    open(&tls.url()).0.acquire("k", 1);
    store.send_acquire(&key("k"), &acquire_request(2, true), ample()).unwrap();
    let made = proxy.made();
    proxy.set(Way::Open, Way::Held);
    store.wait_for(&key("k"), id(2), rlock::clock::BootInstant::now() + Duration::from_secs(2)).unwrap_err();
    proxy.set(Way::Open, Way::Open);
    store.send_acquire(&key("k"), &acquire_request(2, true), ample()).unwrap();
    assert_eq!(proxy.made(), made);
}

#[test]
#[ignore = "long: needs an idle machine"]
fn long_a_handshake_ends_within_400_ms_of_its_deadline() {
    assume_an_idle_machine();
    a_handshake_and_a_request_end_at_their_deadline();
}
