//! What is particular to ZooKeeper: sessions, lost responses, logins and TLS.

mod access;
mod clients;
mod closed_claims;
mod ensemble;

use std::sync::{Arc, Mutex};

use kit::{Calls as _, Fate, Proxy, TTL, ZkServer, ZooKeeper};
use kit::{acquire_request, after, ample, id, key, open, promptly, until};
use rlock::claim::{AcquireRequest, AcquireResult, RenewResult};
use rlock::store::StoreErrorKind::Indeterminate;
use rlock::store::{Backend, StoreError};

use crate::store::support::{StoreExt as _, runs};

type Fixture = kit::Fixture<ZooKeeper>;

/// Asks with a lease of four seconds.
fn acquire_briefly(store: &mut dyn Backend, name: &str, claim: u128) -> AcquireResult {
    store.send_acquire(&key(name), &AcquireRequest { ttl_ms: 4000, ..acquire_request(claim, true) }, ample()).unwrap()
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_create_whose_response_is_lost_makes_one_node() {
    let fixture = Fixture::new();
    // Only the response to a create has a slash before the name.
    let is_created = |chunk: &[u8]| chunk.windows(4).any(|part| part == b"/_c_");
    let proxy =
        Proxy::on_replies(fixture.store.port, move |chunk| if is_created(chunk) { Fate::Close } else { Fate::Pass });
    let mut store = open(&fixture.store.url_at(proxy.port())).0;
    expect!(store.try_acquire("job", 1), Err(StoreError { kind: Indeterminate, .. }));
    assert_eq!(fixture.held("job").token, store.acquire("job", 1));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_late_create_is_followed_by_the_end_of_its_session() {
    let fixture = Fixture::new();
    let barrier = Arc::new(Mutex::new(()));
    let creates = Arc::clone(&barrier);
    let proxy = Proxy::on_requests(fixture.store.port, move |_, chunk| {
        if chunk.windows(8).any(|part| part == b"/job/_c_") {
            // Blocks while the test holds the lock.
            let _guard = creates.lock();
        }
        Fate::Pass
    });
    let mut late = open(&fixture.store.url_at(proxy.port())).0;
    let mut other = open(&fixture.url()).0;
    other.acquire("job", 1);
    late.acquire("first", 2);
    let no_creates = barrier.lock();
    expect!(
        late.send_acquire(&key("job"), &acquire_request(3, true), after(500)),
        Err(StoreError { kind: Indeterminate, .. })
    );
    for (name, claim) in [("job", 3), ("first", 2)] {
        late.send_release(&key(name), id(claim), TTL, after(0)).unwrap_err();
    }
    drop(no_creates);
    promptly("the session has ended", || !fixture.is_held("first"));
    assert_eq!(fixture.inspect("job").queue, []);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn after_its_session_a_holder_is_lost_and_a_waiter_starts_over() {
    let fixture = Fixture::new();
    let [mut holder, mut waiter, mut next] = runs(&fixture.url());
    expect!(acquire_briefly(&mut *holder, "job", 1), AcquireResult::Granted { left_ms: 4000, .. });
    expect!(acquire_briefly(&mut *waiter, "job", 2), AcquireResult::Waiting { position: 1, .. });
    next.enqueue("job", 3);
    until("both sessions have expired", || fixture.held("job").id == id(3));
    assert_eq!(until("an answer", || holder.try_renew("job", 1).ok()), RenewResult::Gone);
    let again = until("an answer", || waiter.send_acquire(&key("job"), &acquire_request(2, true), ample()).ok());
    expect!(again, AcquireResult::Waiting { position: 1, .. });
    // A node that somebody deletes stays deleted.
    next.send_release(&key("job"), id(2), TTL, ample()).unwrap();
    next.release("job", 3);
    waiter.wakes("job", 2);
    assert_eq!(acquire_briefly(&mut *waiter, "job", 2), AcquireResult::Gone);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn an_adopter_keeps_the_key_when_its_owners_session_ends() {
    let fixture = Fixture::new();
    let [mut owner, mut adopter, mut other] = runs(&fixture.url());
    let token = expect!(acquire_briefly(&mut *owner, "job", 1), AcquireResult::Granted { token, .. } => token);
    acquire_briefly(&mut *owner, "witness", 9);
    other.enqueue("job", 3);
    expect!(adopter.try_renew("job", 1), Ok(RenewResult::Renewed { left_ms: 30_000, .. }));
    fixture.freed("witness");
    assert_eq!((fixture.held("job").token, other.enqueue("job", 3)), (token, 1));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_revoked_claim_ends_although_its_session_lives_on() {
    let fixture = Fixture::new();
    let [mut holder, mut other] = runs(&fixture.url());
    acquire_briefly(&mut *holder, "job", 1);
    acquire_briefly(&mut *holder, "kept", 2);
    other.send_revoke(&key("job"), id(1), TTL, ample()).unwrap();
    assert_eq!(holder.try_renew("job", 1), Ok(RenewResult::Revoked));
    promptly("the key is free", || holder.try_renew("kept", 2).is_ok() && !fixture.is_held("job"));
    assert!(fixture.is_held("kept"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_grant_waits_for_no_write_and_that_write_hides_no_eviction() {
    for is_revoked in [true, false] {
        let fixture = Fixture::new();
        let barrier = Arc::new(Mutex::new(()));
        let writes = Arc::clone(&barrier);
        let proxy = Proxy::on_requests(fixture.store.port, move |_, chunk| {
            if chunk.windows(6).any(|part| part == b"ttl_ms") {
                // Blocks while the test holds the lock.
                let _guard = writes.lock();
            }
            Fate::Pass
        });
        let mut next = open(&fixture.store.url_at(proxy.port())).0;
        let mut other = open(&fixture.url()).0;
        other.acquire("job", 1);
        next.enqueue("job", 2);
        let no_writes = barrier.lock();
        other.release("job", 1);
        assert_eq!(next.acquire("job", 2), fixture.held("job").token);
        if is_revoked {
            other.send_revoke(&key("job"), id(2), TTL, ample()).unwrap();
        } else {
            other.release("job", 2);
        }
        drop(no_writes);
        next.wakes("job", 2);
        assert_eq!(next.try_renew("job", 2), Ok(if is_revoked { RenewResult::Revoked } else { RenewResult::Gone }));
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_key_is_the_same_with_and_without_its_first_slash() {
    let fixture = Fixture::new();
    let keys = fixture.run("/b", &["-n", "-kb", "-k/c", "-ka", "printenv", "RLOCK_KEY"]).done().code(0).stdout;
    assert_eq!(keys, "a\nb\nc\n");
    fixture.run("a", &["--", env!("CARGO_BIN_EXE_rlock"), "run", "-nk/a", "true"]).done().is(0, "");
}

#[test]
fn what_zookeeper_lacks_is_refused_before_it_is_asked() {
    let claim = format!("{}@job", id(1));
    for args in [&["acquire", "--ttl=30s", "-k", "job"][..], &["renew", &claim], &["release", &claim]] {
        kit::rlock(args).env("RLOCK_URL", "zk://127.0.0.1:1").done().assert_message(78, &["session", "use `run`"]);
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn only_the_keys_own_node_is_swept_and_kazoo_keeps_even_that() {
    let fixture = Fixture::at(ZooKeeper::on(|dir| {
        std::fs::write(dir.join("jvm-options"), "-Dznode.container.checkIntervalMs=100").unwrap();
        ZkServer::with(dir, "")
    }));
    fixture.run("shared/job", &["--url", &format!("{}?layout=kazoo", fixture.url()), "true"]).done().is(0, "");
    fixture.run("myapp/config/init", &["true"]).done().is(0, "");
    let exists = |path| fixture.store.kazoo(&format!("print(bool(zk.exists('{path}')))")) == "True\n";
    until("the server has swept", || !exists("/myapp/config/init"));
    // It sweeps one level at a time.
    fixture.run("later", &["true"]).done().is(0, "");
    until("it has swept again", || !exists("/later"));
    assert!(exists("/shared/job") && exists("/myapp/config"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_hand_over_takes_as_many_requests_with_200_waiters_as_with_10() {
    let dir = kit::tempdir();
    let server = ZkServer::with(dir.path(), "");
    let received = || until("the count", || server.status("Received")).parse::<u64>().unwrap();
    let [few, many] = [10, 200].map(|waiters| {
        let url = format!("zk://127.0.0.1:{}/{waiters}", server.port);
        let mut all: Vec<_> = (0..=waiters).map(|claim| (claim, kit::open_unlogged(&url))).collect();
        for (claim, store) in &mut all {
            store.send_acquire(&key("job"), &acquire_request(*claim, true), ample()).unwrap();
        }
        // This keeps the session, whose end is not awaited, out of the count.
        all[0].1.acquire("other", 0);
        let before = received();
        all[0].1.release("job", 0);
        all[1].1.wakes("job", 1);
        all[1].1.acquire("job", 1);
        assert!(
            all[2..].iter_mut().all(|(claim, store)| store.wait_for(&key("job"), id(*claim), after(1)) == Ok(false))
        );
        // This follows the requests that the grant did not wait for, and takes two itself.
        all[1].1.inspect(&key("free"), ample()).unwrap();
        // Reading the count is a request too.
        received() - before - 2 - 1
    });
    assert_eq!((few, many), (6, 6));
}
