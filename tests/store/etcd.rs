//! What is particular to etcd. `scripts/etcd.sh` runs this on other versions, with the long forms.

pub(super) mod access;
mod clients;
mod cluster;
mod data;
mod queue;
mod variables;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use kit::{Calls as _, Etcd, Fate, Proxy, TTL, TestStore as _, ample, etcd_url, id, key, open, until};
use rlock::claim::{AcquireResult, RenewRequest, RenewResult};
use rlock::store::{ClaimOutcome, OpRequest, PastClaim};

use crate::store::support::{StoreExt as _, runs};

type Fixture = kit::Fixture<Etcd>;

fn revision(etcd: &Etcd) -> u64 {
    kit::json_lines(&etcd.etcdctl("get none -w json"))[0]["header"]["revision"].as_u64().unwrap()
}

/// The name of the key of a claim with a small number.
fn ticket(name: &str, claim: u64) -> String {
    format!("{name}/{:x}", (1 << 62) + claim)
}

#[test]
#[ignore = "needs etcd"]
fn a_refused_try_writes_no_key_and_a_run_leaves_nothing() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&["-kj", "--log-entries=0"]);
    let before = revision(&fixture.store);
    assert_eq!(fixture.held("job").token, before);
    for kind in ["-x", "-s", "--permits=2"] {
        fixture.run("job", &["-n", kind, "--log-entries=0", "true"]).done().assert_message(75, &["held by"]);
    }
    assert_eq!(revision(&fixture.store), before);
    fixture.go();
    holder.done().is(0, "");
    assert_eq!(
        [fixture.store.etcdctl("get --prefix j"), fixture.store.etcdctl("lease list")],
        ["", "found 0 leases\n"]
    );
}

#[test]
#[ignore = "needs etcd"]
fn the_lease_in_force_is_told_and_can_grow() {
    let fixture = Fixture::new();
    let done = fixture.rlock(["acquire", "-k", "job", "--ttl", "20.5"]).done();
    assert!(done.status.success() && done.stderr.contains("a lease of 21s, not 20.5s"), "{done:?}");
    let token = fixture.held("job").token;
    fixture.rlock(["renew", "--ttl", "1h", done.stdout.trim()]).done().is(0, "");
    assert!(fixture.left("job").as_secs() > 3500 && fixture.held("job").token == token);
    fixture.rlock(["release", done.stdout.trim()]).done().is(0, "");
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs etcd"]
fn a_release_on_the_wrong_key_leaves_the_claim_alone() {
    let etcd = Etcd::start();
    let [mut holder, mut other] = runs(&etcd.url());
    holder.acquire("job", 1);
    other
        .apply(OpRequest::new(&key("typo"), &rlock::claim::Op::Release { id: id(1), ttl_ms: 2000 }), ample())
        .result
        .unwrap();
    expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { .. }));
}

#[test]
#[ignore = "needs etcd"]
fn a_waiter_whose_entry_vanished_starts_over() {
    let etcd = Etcd::start();
    let [mut holder, mut deleted, mut revoked, mut last] = runs(&etcd.url());
    holder.acquire("job", 1);
    assert_eq!([deleted.enqueue("job", 2), revoked.enqueue("job", 3), last.enqueue("job", 4)], [1, 2, 3]);
    etcd.etcdctl(&format!("del {}", ticket("job", 2)));
    etcd.etcdctl(&format!("lease revoke {}", &ticket("", 3)[1..]));
    holder.release("job", 1);
    etcd.etcdctl(&format!("compact {}", revision(&etcd)));
    deleted.wakes("job", 2);
    revoked.wakes("job", 3);
    assert_eq!([deleted.enqueue("job", 2), revoked.enqueue("job", 3)], [1, 2]);
    last.acquire("job", 4);
}

#[test]
#[ignore = "needs etcd"]
fn a_holder_notices_that_any_of_its_keys_was_deleted() {
    let fixture = Fixture::new();
    // The first key has a watch; the last is polled.
    for name in ["a", "e"] {
        let script = format!("echo >{name}; exec sleep 600");
        let run = fixture.run("a", &["-kb", "-kc", "-kd", "-ke", "--ttl", "1h", "-c", &script]).start();
        fixture.written(name);
        until("it watches", || fixture.store.metric("etcd_debugging_mvcc_watcher_total") == Some(3));
        fixture.store.etcdctl(&format!("del --prefix {name}/"));
        run.done().code(79);
        fixture.store.etcdctl("del --from-key a");
    }
}

#[test]
#[ignore = "needs etcd"]
fn late_requests_revive_nothing() {
    let etcd = Etcd::start();
    let sent = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&sent);
    let proxy = Proxy::on_requests(etcd.port, move |connection, request| {
        recorded.lock().unwrap().push(request.to_vec());
        if connection == 1 && request.starts_with(b"POST /v3/kv/txn") { Fate::Close } else { Fate::Pass }
    });
    let mut store = open(&etcd_url(&[proxy.port()])).0;
    store.try_acquire("job", 1).unwrap_err();
    store.acquire("job", 1);
    assert!(etcd.etcdctl("lease list").starts_with("found 1 leases"), "the retry uses the first try's lease");
    store.send_renew(&key("job"), &RenewRequest { ttl_ms: 60_000, ..kit::renew_request(1) }, ample()).unwrap();
    let late = sent.lock().unwrap().clone();
    store.release("job", 1);
    for request in late {
        let mut stream = TcpStream::connect(("127.0.0.1", etcd.port)).unwrap();
        stream.write_all(&request).and_then(|()| stream.read_exact(&mut [0])).unwrap();
        assert!(store.status("job").is_unknown());
    }
    assert_eq!(store.try_acquire("job", 1), Ok(AcquireResult::Gone));
}

#[test]
#[ignore = "needs etcd"]
fn a_late_revocation_does_not_end_a_later_grant() {
    let etcd = Etcd::start();
    let [mut first, mut second] = runs(&etcd.url());
    first.acquire("job", 1);
    expect!(second.try_acquire("job", 2), Ok(AcquireResult::Busy { .. }));
    first.release("job", 1);
    second.acquire("job", 2);
    etcd.client(&["lease", "revoke", &ticket("", 2)[1..]]).done();
    assert!(!first.status("job").is_free());
}

#[test]
#[ignore = "needs etcd"]
fn a_lease_of_an_hour_begins_with_the_grant() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    let waiter = fixture.rlock(["acquire", "-q", "-k", "job", "--ttl=1h"]).start();
    fixture.waiting("job", 1);
    fixture.go();
    holder.done().code(0);
    assert_eq!(waiter.done().code(0).stderr, "");
    assert!(fixture.left("job").as_secs() > 3500);
}

#[test]
#[ignore = "needs etcd"]
fn a_paused_claim_is_restored_only_if_history_shows_no_other_holder() {
    let etcd = Etcd::start();
    let [mut paused, mut other] = runs(&etcd.url());
    let restored = RenewResult::Renewed { left_ms: 30_000, restored: true };
    let cases = [
        ("idle", restored),
        ("taken", RenewResult::Gone),
        ("compacted", RenewResult::Gone),
        ("revoked", RenewResult::Revoked),
    ];
    for (claim, (name, wanted)) in (1..).zip(cases) {
        let token = paused.acquire(name, claim.into());
        etcd.etcdctl(&format!("lease revoke {}", &ticket("", claim)[1..]));
        match name {
            "taken" => {
                other.acquire(name, 9);
                other.release(name, 9);
            }
            "compacted" => {
                etcd.etcdctl(&format!("compact {}", revision(&etcd)));
            }
            "revoked" => {
                other.send_revoke(&key(name), id(claim.into()), TTL, ample()).unwrap();
            }
            _ => {}
        }
        let renew = RenewRequest {
            token: Some(token),
            metadata: r#""pause_at_most_ms":9"#.into(),
            ..kit::renew_request(claim.into())
        };
        assert_eq!(paused.send_renew(&key(name), &renew, ample()), Ok(wanted), "{name}");
        assert_eq!(other.status(name).holders.pop().map(|held| held.token), (wanted == restored).then_some(token));
    }
}

#[test]
#[ignore = "needs etcd"]
fn odd_replies_to_any_request_mean_try_again() {
    const REPLIES: [&str; 6] = [
        "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 408 Timeout\r\nContent-Length: 2\r\n\r\n{}",
        "HTTP/1.1 429 Busy\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 502 Bad Gateway\r\nContent-Length: 6\r\n\r\n<html>",
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}",
        "HTTP/1.1 200 OK\r\nContent-Length: 29\r\n\r\n{\"result\":{\"canceled\":true}}\n",
    ];
    let fixture = Fixture::new();
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    let proxy =
        Proxy::on_requests(fixture.store.port, move |_, request| match counted.fetch_add(1, Ordering::Relaxed) {
            at if at % 5 == 0 || request.starts_with(b"POST /v3/watch") => Fate::Reply(REPLIES[at / 5 % REPLIES.len()]),
            _ => Fate::Pass,
        });
    let holder = fixture.holder_until_go(&[]);
    let waiter = fixture.run("job", &["-q", "touch", "ran"]).env("RLOCK_URL", etcd_url(&[proxy.port()])).start();
    until("each reply was given", || count.load(Ordering::Relaxed) > 5 * REPLIES.len());
    assert!(!fixture.path("ran").exists() && fixture.inspect("job").queue.len() == 1);
    fixture.go();
    holder.done().code(0);
    waiter.done().code(0);
}

#[test]
#[ignore = "needs etcd"]
fn a_late_release_finds_its_rivals_in_the_revisions() {
    let fixture = Fixture::new();
    for (name, own, other, code) in
        [("a", "-x", "-s", 79), ("b", "-s", "-s", 0), ("c", "--permits=2", "-s", 0), ("compacted", "-s", "-x", 79)]
    {
        let claim = fixture.rlock(["acquire", "--ttl=30s", "-k", name, own]).done().code(0).stdout;
        fixture.store.etcdctl(&format!("del --prefix {name}/"));
        if name == "compacted" {
            fixture.store.etcdctl(&format!("compact {}", revision(&fixture.store)));
        }
        fixture.run(name, &[other, "true"]).done().is(0, "");
        fixture.rlock(["release", claim.trim()]).done().assert_message(code, &["longer --ttl"]);
        fixture.rlock(["release", claim.trim()]).done().is(0, "");
    }
}

#[test]
#[ignore = "needs etcd"]
fn another_host_tells_a_release_from_any_other_end() {
    let fixture = Fixture::new();
    let acquire = || fixture.rlock(["acquire", "--ttl=30s", "-k", "job"]).done().code(0).stdout;
    let released = acquire();
    fixture.rlock(["release", released.trim()]).done().is(0, "");
    let revoked = acquire();
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    let expired = acquire();
    // The tombstones end too.
    fixture.store.etcdctl("del --prefix job");
    let mut store = open(&fixture.store.url()).0;
    let verdicts = [&released, &revoked, &expired].map(|claim| {
        let id = id(u128::from_str_radix(&claim[..32], 16).unwrap());
        store.trace(PastClaim { key: &key("job"), id, grant: None }, ample()).unwrap().unwrap()
    });
    let [overtaken, alone] = [true, false].map(|was_overtaken| ClaimOutcome::Expired { was_overtaken });
    assert_eq!(verdicts, [ClaimOutcome::Released, overtaken, alone]);
    fixture.store.etcdctl(&format!("compact {}", revision(&fixture.store)));
    fixture.rlock(["release", expired.trim()]).done().assert_message(79, &["no longer shows how"]);
    // Only the log still knows this one, and its claim file is gone with the release.
    acquire();
    fixture.rlock(["release", released.trim()]).done().is(0, "");
}

#[test]
#[ignore = "needs etcd"]
fn an_unanswered_acquire_leaves_time_to_renew_the_other_keys() {
    let etcd = Etcd::start();
    let proxy = Proxy::before(etcd.port);
    let mut store = open(&etcd_url(&[proxy.port()])).0;
    store
        .send_acquire(
            &key("a"),
            &rlock::claim::AcquireRequest { ttl_ms: 8000, ..kit::acquire_request(1, false) },
            ample(),
        )
        .unwrap();
    proxy.set(kit::Way::Lost, kit::Way::Open);
    store.try_acquire("b", 2).unwrap_err();
    proxy.set(kit::Way::Open, kit::Way::Open);
    expect!(store.try_renew("a", 1), Ok(RenewResult::Renewed { .. }));
}
