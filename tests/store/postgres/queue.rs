//! Waiters so far back in the queue that they log in for each refresh.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use kit::{Calls as _, Fate, Proxy, acquire_request, after, ample, id, key, postgres_url};
use rlock::claim::{AcquireRequest, AcquireResult};
use rlock::clock::BootInstant;
use rlock::store::Backend;
use rlock::timing::{HEARTBEAT, WINDOW};

use super::session::Session;
use super::{Fixture, acl, connections, used};
use crate::store::support::StoreExt as _;

/// The last claim, which is at position 10. Claim 1 holds the key.
const LAST: u128 = 11;

/// Lets claim 1 hold the key, and queues all others before [`LAST`]. Returns their store.
fn crowd(fixture: &Fixture) -> Box<dyn Backend> {
    let mut store = kit::open_unlogged(&fixture.url());
    store.acquire("job", 1);
    for claim in 2..LAST {
        store.enqueue("job", claim);
    }
    store
}

/// Sets the expiry of the claims that meet `condition` to a time long past.
fn expire(fixture: &Fixture, condition: &str) {
    fixture.store.sql(&format!(
        "UPDATE rlock.rlock_claims SET until_ms = 1, value = decode(regexp_replace(encode(value, 'escape'), \
           '\"until_ms\":\\d+', '\"until_ms\":1'), 'escape') WHERE key = 'job' AND {condition}"
    ));
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn a_refresh_far_back_is_one_request_that_waits_for_no_commit_and_changes_only_the_expiry() {
    for is_pooled in [false, true] {
        let fixture = used("");
        let server = &fixture.store;
        let (_pooler, pooled) = server.pooler();
        let requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requests);
        let proxy = Proxy::on_requests(if is_pooled { pooled } else { server.port }, move |_, message| {
            count.fetch_add(message.starts_with(b"Q").into(), Ordering::Relaxed);
            Fate::Pass
        });
        let url = postgres_url(&[proxy.port()]).replace("app@", "secure:secret@");
        server.sql("CREATE USER secure PASSWORD 'secret'");
        server.sql(&acl(&fixture, &url));
        let mut application = Session::open(server, "shop");
        let mut others = crowd(&fixture);
        let mut last = kit::open(&url).0;
        let metadata = r#""label":"ü\\","until_ms":1"#.into();
        let request = AcquireRequest { metadata, ..acquire_request(LAST, true) };
        let mut ask = || match last.send_acquire(&key("job"), &request, ample()) {
            Ok(AcquireResult::Waiting { position, holders, .. }) => (position, holders[0].id),
            other => panic!("{other:?}"),
        };
        assert_eq!(ask(), (10, id(1)));
        others.send_release(&key("job"), id(7), kit::TTL, ample()).unwrap();

        let own = format!("FROM rlock.rlock_claims WHERE claim = '{}'", id(LAST));
        let expiry = || server.sql(&format!("SELECT until_ms {own}"));
        let row = || server.sql(&format!("SELECT version, role, arrival, encode(value, 'escape') {own}"));
        let [old_expiry, old_row] = [expiry(), row()];
        server.set("synchronous_standby_names", "away");
        application.run("BEGIN; SELECT FROM rlock.rlock_keys FOR UPDATE");
        requests.store(0, Ordering::Relaxed);
        let began_ms = others.status("job").now_ms;
        assert_eq!(ask(), (9, id(1)));
        assert_eq!(requests.load(Ordering::Relaxed), 1);

        let refreshed_ms = expiry().parse::<u64>().unwrap() - u64::try_from(HEARTBEAT.as_millis()).unwrap();
        assert!((began_ms..=others.status("job").now_ms).contains(&refreshed_ms));
        assert_eq!(row(), old_row.replace(&old_expiry, &expiry()));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_refresh_far_back_passes_a_dead_holder_and_dead_waiters() {
    let fixture = used("");
    let mut others = crowd(&fixture);
    let mut last = kit::open(&fixture.url()).0;
    assert_eq!(last.enqueue("job", LAST), 10);
    expire(&fixture, "role = 'holder'");
    assert_eq!(last.enqueue("job", LAST), 9);
    assert_eq!(others.status("job").holders[0].id, id(2));
    others.acquire("job", 2);
    expire(&fixture, &format!("role = 'waiter' AND claim <> '{}'", id(LAST)));
    assert_eq!(last.enqueue("job", LAST), 1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_refresh_far_back_finds_a_grant_or_a_removal() {
    let fixture = used("");
    let mut others = crowd(&fixture);
    let [mut last, mut removed] = [LAST, LAST + 1].map(|claim| {
        let mut store = kit::open(&fixture.url()).0;
        assert!(store.enqueue("job", claim) >= 10);
        store
    });
    for claim in (1..LAST).chain([LAST + 1]).rev() {
        others.send_release(&key("job"), id(claim), kit::TTL, ample()).unwrap();
    }
    let ends = "SELECT until_ms FROM rlock.rlock_claims WHERE role = 'ended' ORDER BY claim";
    let before = fixture.store.sql(ends);
    let ask = |store: &mut dyn Backend, claim| store.send_acquire(&key("job"), &acquire_request(claim, true), ample());
    expect!(ask(last.as_mut(), LAST), Ok(AcquireResult::Granted { left_ms: 30_000, .. }));
    assert_eq!(ask(removed.as_mut(), LAST + 1), Ok(AcquireResult::Gone));
    assert_eq!(fixture.store.sql(ends), before);
}

/// Adds copies of the last waiter to the queue, until it has `length` waiters. They are away for 30 s.
fn lengthen(fixture: &Fixture, length: u128) {
    let last = id(LAST - 1);
    fixture.store.sql(&format!(
        "INSERT INTO rlock.rlock_claims SELECT key, copy, version, role, arrival + nth, until_ms + 30000, \
           decode(replace(replace(encode(value, 'escape'), claim, copy), until_ms::text, (until_ms + 30000)::text), \
             'escape') \
         FROM rlock.rlock_claims, generate_series(1, {}) nth, md5(nth::text) copy WHERE claim = '{last}'",
        length - (LAST - 2)
    ));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_last_of_a_thousand_waiters_logs_in_only_to_queue_to_ask_a_last_time_and_to_leave() {
    let fixture = used("");
    let _others = crowd(&fixture);
    lengthen(&fixture, 999);
    let logins = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&logins);
    let proxy = Proxy::on_requests(fixture.store.port, move |connection, _| {
        count.fetch_max(connection, Ordering::Relaxed);
        Fate::Pass
    });
    let url = postgres_url(&[proxy.port()]);
    let began = BootInstant::now();
    fixture.run("job", &["-q", "--wait=8s", "--store-timeout=4s", "true"]).env("RLOCK_URL", url).done().code(75);
    assert!(BootInstant::now().since(began).as_secs() < 30, "the wait has outlasted a rest");
    // A stall of the machine may cost one more connection, which probes the server.
    assert!((3..=4).contains(&logins.load(Ordering::Relaxed)), "{logins:?}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_waiter_that_is_away_takes_a_free_key_before_its_wait_ends() {
    let fixture = used("");
    let _others = crowd(&fixture);
    lengthen(&fixture, 999);
    let run = fixture.run("job", &["-q", "--wait=10s", "echo", "ran"]).start();
    let waiters = || fixture.store.sql("SELECT count(*) FROM rlock.rlock_claims WHERE role = 'waiter'");
    kit::until("it has queued", || waiters() == "1000");
    fixture.store.sql("DELETE FROM rlock.rlock_claims WHERE arrival < (SELECT max(arrival) FROM rlock.rlock_claims)");
    run.done().is(0, "ran\n");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_waiter_that_is_away_keeps_its_place_and_then_its_grant() {
    let fixture = used("");
    let mut others = crowd(&fixture);
    let (mut last, cancel) = kit::open(&fixture.url());
    assert_eq!(last.enqueue("job", LAST), 10);
    let end_ms = || -> u64 {
        let query = format!("SELECT until_ms FROM rlock.rlock_claims WHERE claim = '{}'", id(LAST));
        fixture.store.sql(&query).parse().unwrap()
    };
    let usual_ms = end_ms();
    thread::scope(|scope| {
        scope.spawn(|| last.wait_for(&key("job"), id(LAST), after(45_000)).unwrap_err());
        kit::until("the waiter has logged out", || end_ms() > usual_ms && connections(&fixture.store, "true") == 1);
        cancel.fire();
    });
    cancel.clear();

    let return_ms = end_ms() - u64::try_from(HEARTBEAT.as_millis()).unwrap();
    for claim in (1..LAST).rev() {
        others.send_release(&key("job"), id(claim), kit::TTL, ample()).unwrap();
    }
    assert_eq!(others.enqueue("job", LAST + 1), 1);
    assert_eq!(end_ms(), return_ms + u64::try_from(WINDOW.as_millis()).unwrap());
    let granted = last.send_acquire(&key("job"), &acquire_request(LAST, true), ample());
    expect!(granted, Ok(AcquireResult::Granted { left_ms: 30_000, .. }));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_waiter_that_was_granted_the_key_since_its_refresh_does_not_rest() {
    let fixture = used("");
    let mut others = crowd(&fixture);
    let mut last = kit::open(&fixture.url()).0;
    assert_eq!(last.enqueue("job", LAST), 10);
    for claim in (1..LAST).rev() {
        others.send_release(&key("job"), id(claim), kit::TTL, ample()).unwrap();
    }
    last.is_woken("job", LAST);
}
