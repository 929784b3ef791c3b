//! Inspecting keys and finding them.

use kit::{Calls as _, Server, TTL, acquire_request, ample, id, key, open};
use rlock::claim::{Entry, Limit, Op};
use rlock::clock::BootInstant;
use rlock::store::redis::layout::entry_text;
use rlock::store::redis::script::Call;

use crate::store::support::StoreExt as _;

#[test]
#[ignore = "needs Redis"]
fn a_marker_whose_holders_were_evicted_is_foreign_and_can_be_removed_until_one_returns() {
    let server = Server::start();
    let (mut store, _) = open(&server.url());
    for bits in [5, 6] {
        let shared = rlock::claim::AcquireRequest { limit: Limit::SHARED, ..acquire_request(bits, false) };
        store.send_acquire(&key("s"), &shared, ample()).unwrap();
    }
    redis::cmd("DEL").arg("s:rlock1:holders:{s}").exec(&mut server.connect()).unwrap();
    let lost = store.status("s").foreign.unwrap();
    assert!(lost.what.contains("lost") && lost.left.is_some());
    store.try_renew("s", 5).unwrap();
    assert_eq!(store.remove_foreign(&key("s"), &lost, ample()), Ok(false));
    redis::cmd("DEL").arg("s:rlock1:holders:{s}").exec(&mut server.connect()).unwrap();
    assert_eq!(store.remove_foreign(&key("s"), &lost, ample()), Ok(true));
}

#[test]
#[ignore = "needs Redis"]
fn expired_entries_are_not_shown() {
    let server = Server::start();
    let (mut store, _) = open(&server.url());
    let now_ms = store.status("k").now_ms;
    let text = |bits, until_ms| {
        let limit = Limit::EXCLUSIVE;
        let process = true;
        let metadata = String::new();
        let entry = Entry { id: id(bits), limit, process, token: 5, since_ms: 1, until_ms, ttl_ms: 1, metadata };
        entry_text(&entry)
    };
    let mut put = redis::pipe();
    put.cmd("SET").arg("k").arg(text(1, now_ms - 1)).ignore();
    for (bits, until_ms) in [(2, now_ms - 1), (3, now_ms + 60_000)] {
        put.cmd("ZADD").arg("k:rlock1:queue:{k}").arg(bits).arg(id(bits).to_string()).ignore();
        put.cmd("HSET").arg("k:rlock1:waiters:{k}").arg(id(bits).to_string()).arg(text(bits, until_ms)).ignore();
    }
    put.exec(&mut server.connect()).unwrap();
    let status = store.status("k");
    assert!(status.is_free() && status.queue.len() == 1 && status.queue[0].id == id(3), "{status:?}");
    // An expired revocation is ignored.
    let mut put = redis::pipe();
    put.cmd("SET").arg("k").arg(text(1, now_ms + 60_000)).ignore();
    put.cmd("ZADD").arg("k:rlock1:gone:{k}").arg(now_ms - 1).arg(format!("c:{}", id(1))).ignore();
    put.exec(&mut server.connect()).unwrap();
    let status = store.status("k");
    assert!(status.holders.len() == 1 && status.revoked.is_empty(), "{status:?}");
}

#[test]
#[ignore = "slow: takes 8 s"]
fn ten_thousand_waiters_are_seen() {
    let server = Server::with_own_clock(&[]);
    let began = BootInstant::now();
    let (mut store, _) = open(&server.url());
    store.try_acquire("k", 1).unwrap();
    let metadata = format!(r#""label":"{}""#, "x".repeat(1000));
    let mut fill = redis::pipe();
    for bits in 2..10_002 {
        let waiter = rlock::claim::AcquireRequest { metadata: metadata.clone(), ..acquire_request(bits, true) };
        fill.add_command(Call::of(&key("k"), &Op::Acquire(waiter)).by_name()).ignore();
        if fill.len() == 500 {
            std::mem::take(&mut fill).exec(&mut server.connect()).unwrap();
            // Slow the server's clock to a tenth, or on a busy machine the first heartbeats expire meanwhile.
            server.set_clock(-i64::try_from(BootInstant::now().since(began).as_millis()).unwrap() * 9 / 10);
        }
    }
    let status = store.status("k");
    assert_eq!((status.queue.len(), status.queue[9_999].id), (10_000, id(10_001)));
}

#[test]
#[ignore = "needs Redis"]
fn three_locks_among_a_hundred_thousand_foreign_keys() {
    let server = Server::start();
    let mut fill = redis::pipe();
    for n in 0..100_000 {
        fill.cmd("SET").arg(format!("app:{n}")).arg("x").ignore();
    }
    fill.exec(&mut server.connect()).unwrap();
    let (mut store, _) = open(&server.url());
    for text in ["job:a", "job:b", "other"] {
        let request = rlock::claim::AcquireRequest { ttl_ms: 3_600_000, ..acquire_request(1, false) };
        store.send_acquire(&key(text), &request, ample()).unwrap();
    }
    // Neither a released key nor a lookalike is listed.
    store.try_acquire("job:free", 1).unwrap();
    store.send_release(&key("job:free"), id(1), TTL, ample()).unwrap();
    redis::cmd("SET").arg("x:rlock1:token").arg(1).exec(&mut server.connect()).unwrap();
    assert_eq!(store.names(None), ["job:a", "job:b", "other"]);
    assert_eq!(store.names(Some("job:?")), ["job:a", "job:b"]);
    assert_eq!(store.names(Some("*")), ["job:a", "job:b", "other"]);
    assert_eq!(store.names(Some("job:*:*")), [""; 0]);
    let mut count = 0;
    let mut stop = |_, _| {
        count += 1;
        false
    };
    store.list(None, ample().left(), &mut stop).unwrap();
    assert_eq!(count, 1);
    // A foreign value is listed if rlock has used the key before.
    store.send_release(&key("other"), id(1), TTL, ample()).unwrap();
    redis::cmd("SET").arg("other").arg("x").exec(&mut server.connect()).unwrap();
    assert_eq!(store.names(Some("o*")), ["other"]);
}
