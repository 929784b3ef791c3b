//! Hand-overs and long queues.

use std::thread;
use std::time::Duration;

use kit::{
    Calls as _, Etcd, Fate, Proxy, TTL, TestStore as _, acquire_request, after, ample, etcd_url, id, key, open, until,
};
use nix::sys::signal::Signal;
use rlock::claim::{AcquireRequest, AcquireResult, Limit, RenewResult, RevokeResult};
use rlock::store::Backend;

use super::{Fixture, ticket};
use crate::store::support::StoreExt as _;

fn metric(etcd: &Etcd, name: &str) -> u64 {
    until("etcd answers", || etcd.metric(name))
}

/// One store for each of these claims, which are numbered from 0. Each has asked twice, and watches.
fn queue(etcd: &Etcd, url: &str, claims: &[AcquireRequest]) -> Vec<Box<dyn Backend>> {
    let mut all: Vec<_> = claims.iter().map(|_| open(url).0).collect();
    let mut acquire_all = || {
        for (request, store) in claims.iter().zip(&mut all) {
            store.send_acquire(&key("job"), request, ample()).unwrap();
            assert_eq!(store.wait_for(&key("job"), request.id, after(20)), Ok(false));
        }
    };
    acquire_all();
    until("all watch", || {
        acquire_all();
        metric(etcd, "etcd_debugging_mvcc_watcher_total") >= claims.len() as u64
    });
    all
}

/// Each release takes two requests and a write to the log.
const FIVE_HAND_OVERS: (u64, u64) = (5 * 3, 0);

/// The requests of five releases, and those of the five grants.
fn requests_for_hand_overs(waiters: u128) -> (u64, u64) {
    let etcd = Etcd::start();
    let claims: Vec<_> =
        (1..=waiters + 1).map(|claim| AcquireRequest { ttl_ms: 60_000, ..acquire_request(claim, true) }).collect();
    let mut all = queue(&etcd, &etcd.url(), &claims);
    let requests = || metric(&etcd, "grpc_server_started_total");
    let mut sums = (0, 0);
    for (claim, next) in (1..=5).zip(&claims[1..]) {
        let before = requests();
        all.remove(0).release("job", claim);
        let between = requests();
        all[0].wakes("job", claim + 1);
        let token =
            expect!(all[0].send_acquire(&key("job"), next, ample()), Ok(AcquireResult::Granted { token, .. }) => token);
        assert!((claim + 2..).zip(&mut all[1..]).all(|(claim, store)| store.wait_for(
            &key("job"),
            id(claim),
            after(2)
        ) == Ok(false)));
        sums = (sums.0 + between - before, sums.1 + requests() - between);
        assert_eq!(all[0].status("job").last_token, token);
    }
    sums
}

#[test]
#[ignore = "needs etcd"]
fn a_hand_over_takes_two_requests_beside_the_log_and_none_of_the_waiter() {
    // A waiter that a stall delays does not trust its receipt.
    kit::mostly("five hand-overs take no more requests", || requests_for_hand_overs(10) == FIVE_HAND_OVERS);
}

#[test]
#[ignore = "long: 200 waiters on etcd"]
fn long_a_hand_over_among_200_takes_no_more() {
    assert_eq!(requests_for_hand_overs(200), FIVE_HAND_OVERS);
}

#[test]
#[ignore = "needs etcd"]
fn a_successor_that_was_removed_is_granted_nothing() {
    for is_revoked in [false, true] {
        let etcd = Etcd::start();
        let mut all = queue(&etcd, &etcd.url(), &[0, 1, 2].map(|claim| acquire_request(claim, true)));
        if is_revoked {
            assert_eq!(all[2].send_revoke(&key("job"), id(1), TTL, ample()), Ok(RevokeResult::Released));
        } else {
            etcd.etcdctl(&format!("del {}", ticket("job", 1)));
        }
        all[0].release("job", 0);
        all[1].wakes("job", 1);
        expect!(
            all[1].send_acquire(&key("job"), &acquire_request(1, true), ample()),
            Ok(AcquireResult::Gone | AcquireResult::Waiting { .. })
        );
        all[2].acquire("job", 2);
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_receipt_lengthens_no_lease_and_outlasts_none() {
    let etcd = Etcd::start();
    let claims = [
        acquire_request(0, true),
        acquire_request(1, true),
        AcquireRequest { ttl_ms: 5000, ..acquire_request(2, true) },
        acquire_request(3, true),
    ];
    let mut all = queue(&etcd, &etcd.url(), &claims);
    thread::sleep(Duration::from_millis(100));
    all[0].release("job", 0);
    all[1].wakes("job", 1);
    expect!(all[1].try_acquire("job", 1), Ok(AcquireResult::Granted { left_ms: ..=29_900, .. }));
    all[1].release("job", 1);
    all[3].wakes("job", 3);
    all[2].wakes("job", 2);
    expect!(all[2].send_acquire(&key("job"), &claims[2], ample()), Ok(AcquireResult::Waiting { .. }));
}

#[test]
#[ignore = "needs etcd"]
fn a_waiter_that_was_stopped_does_not_trust_its_receipt() {
    let fixture = Fixture::new();
    let mut store = open(&fixture.store.url()).0;
    // This far back it asks only every 4 s.
    for claim in 0..60 {
        store.send_acquire(&key("job"), &acquire_request(claim, true), ample()).unwrap();
    }
    let waiter = fixture.waiter("job", 60, &["-q", "touch", "ran"]);
    until("it watches", || metric(&fixture.store, "etcd_debugging_mvcc_watcher_total") == 1);
    fixture.store.etcdctl(&format!("del job/0 {}", ticket("job", 59)));
    store.acquire("job", 59);
    waiter.signal(Signal::SIGSTOP);
    thread::sleep(Duration::from_millis(600));
    store.release("job", 59);
    assert_ne!(fixture.held("job").token, 0);
    fixture.store.etcdctl("del --prefix job/");
    store.acquire("job", 99);
    waiter.signal(Signal::SIGCONT);
    until("it queues again", || fixture.path("ran").exists() || fixture.inspect("job").queue.len() == 1);
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "needs etcd"]
fn a_successor_on_a_short_lease_gets_its_full_ttl() {
    let etcd = Etcd::start();
    let claims = [acquire_request(0, true), AcquireRequest { ttl_ms: 3_600_000, ..acquire_request(1, true) }];
    let mut all = queue(&etcd, &etcd.url(), &claims);
    all[0].release("job", 0);
    let token = all[0].status("job").last_token;
    all[1].wakes("job", 1);
    assert_eq!(
        all[1].send_acquire(&key("job"), &claims[1], ample()),
        Ok(AcquireResult::Granted { token, left_ms: 3_600_000 })
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_receipt_that_stays_holds_nothing_and_serves_one_claim() {
    let etcd = Etcd::start();
    let proxy = Proxy::on_requests(etcd.port, |_, request| {
        if request.starts_with(b"POST /v3/kv/lease/revoke") { Fate::Close } else { Fate::Pass }
    });
    let reader = |claim| AcquireRequest { limit: Limit::SHARED, ..acquire_request(claim, true) };
    let mut all = queue(&etcd, &etcd_url(&[proxy.port()]), &[acquire_request(0, true), reader(1), reader(2)]);
    all[0].send_release(&key("job"), id(0), TTL, ample()).unwrap_err();
    assert_eq!(all[0].try_renew("job", 0), Ok(RenewResult::Gone));
    for (claim, store) in (1..).zip(&mut all[1..]) {
        store.wakes("job", claim);
        expect!(store.send_acquire(&key("job"), &reader(claim), ample()), Ok(AcquireResult::Granted { .. }));
        expect!(store.try_renew("job", claim), Ok(RenewResult::Renewed { .. }));
    }
    all[0].send_release(&key("job"), id(0), TTL, ample()).unwrap();
    assert_eq!(etcd.etcdctl(&format!("get {}", ticket("job", 0))), "");
}

#[test]
#[ignore = "needs etcd"]
fn a_waiter_knows_its_position_without_reading_the_whole_queue() {
    let etcd = Etcd::start();
    let mut store = open(&etcd.url()).0;
    let sent = || metric(&etcd, "etcd_network_client_grpc_sent_bytes_total");
    store.acquire("job", 0);
    let bytes = [1..21, 21..41, 41..61].map(|claims| {
        let before = sent();
        claims.for_each(|claim| assert_eq!([(); 2].map(|()| store.enqueue("job", claim) as u128), [claim; 2]));
        sent() - before
    });
    assert!(bytes[2] < bytes[1] * 11 / 10, "{bytes:?}");
    store.send_release(&key("job"), id(20), TTL, ample()).unwrap();
    assert_eq!(store.enqueue("job", 60), 59);
    store.release("job", 0);
    assert_eq!([61, 60, 30].map(|claim| store.enqueue("job", claim)), [59, 58, 28]);
}
