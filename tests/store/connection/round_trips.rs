//! Round trips, as the server sees them.

use kit::{Calls as _, Fate, Proxy, Server, Tls, acquire_request, after, key, open, promptly};
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::{Indeterminate, Refused};

use crate::store::support::StoreExt as _;

const USER: &str = "user app on >secret ~* +@all";

/// Checks that acquire, renew and release each get one reply, and the login one more.
fn each_operation_takes_one(server: &Server, url: &str) {
    open(&server.url()).0.acquire("warm", 1);
    let mut own = server.connect();
    let mut store = open(&url.replace("://", "://app:secret@")).0;
    let mut writes = || {
        let stats: redis::InfoDict = redis::cmd("INFO").arg("stats").query(&mut own).unwrap();
        stats.get::<u64>("total_writes_processed").unwrap()
    };
    let before = writes();
    store.acquire("k", 2);
    let acquired = writes();
    store.try_renew("k", 2).unwrap();
    let renewed = writes();
    store.release("k", 2);
    // One write is the reply to INFO.
    assert_eq!([acquired - before, renewed - acquired, writes() - renewed].map(|writes| writes - 1), [2, 1, 1]);
    assert_eq!(server.calls("auth"), 1);
}

#[test]
#[ignore = "needs Redis"]
fn one_per_operation_and_one_for_the_login() {
    let server = Server::with(&[USER]);
    each_operation_takes_one(&server, &server.url());
}

#[test]
#[ignore = "needs openssl"]
fn one_per_operation_and_one_for_the_login_over_tls() {
    let tls = Tls::with(&[USER]);
    each_operation_takes_one(&tls.servers()[0], &tls.url_at(tls.port()));
}

/// The default user of this server may do anything, so it runs what follows a refused login.
#[test]
#[ignore = "needs Redis"]
fn a_refused_login_writes_nothing() {
    let server = Server::with(&[USER]);
    let mut own = open(&server.url()).0;
    own.acquire("held", 1);
    let scripts = server.calls("evalsha");
    for (claim, login, database) in [(2, "app:wrong", 0), (3, ":wrong", 0), (4, "app:secret", 99)] {
        let mut store = open(&format!("redis://{login}@127.0.0.1:{}/{database}", server.port())).0;
        for name in ["free", "held"] {
            assert!(
                !store
                    .send_acquire(&key(name), &acquire_request(claim, true), kit::ample())
                    .unwrap_err()
                    .is_transient()
            );
        }
        store.send_release(&key("held"), kit::id(1), kit::TTL, kit::ample()).unwrap_err();
        let held = own.status("held");
        assert!(own.status("free").is_unknown() && held.queue.is_empty() && !held.is_free(), "{login}");
    }
    assert_eq!(server.calls("evalsha"), scripts);
}

#[test]
#[ignore = "needs Redis"]
fn a_connection_whose_login_is_refused_late_is_never_used() {
    let server = Server::with(&[USER]);
    let proxy =
        Proxy::on_requests(server.port(), |connection, _| if connection == 1 { Fate::Pass } else { Fate::Close });
    let mut store = open(&proxy.url().replace("://", "://app:wrong@")).0;
    server.freeze();
    store.send_acquire(&key("k"), &acquire_request(1, false), after(1000)).unwrap_err();
    server.thaw();
    promptly("the login is refused", || server.calls("auth") == 1);
    expect!(store.try_acquire("k", 1), Err(StoreError { kind: Refused | Indeterminate, .. }));
    assert_eq!(server.calls("evalsha"), 0);
}
