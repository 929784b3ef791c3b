//! rlock beside the application: connections, locks and settings that it must not keep.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use kit::{Calls as _, Fate, Killed, PgServer, Proxy, Way, acquire_request, after, key, postgres_url, until};
use rlock::claim::{AcquireResult, RenewResult};
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::Unavailable;

use super::{Fixture, connections, doctor, has, used};
use crate::store::support::{StoreExt as _, runs};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_client_that_freezes_within_its_commit_blocks_nobody() {
    let fixture = used("");
    let is_frozen = Arc::new(AtomicBool::new(false));
    let freezes = is_frozen.clone();
    let proxy = Proxy::start(
        fixture.store.port,
        Arc::new(move |_, is_request, bytes| {
            let was_frozen = freezes.fetch_or(has(bytes, "pg_notify"), Ordering::SeqCst);
            if was_frozen && !is_request { Fate::Drop } else { Fate::Pass }
        }),
    );
    let frozen = fixture.run("job", &["-s", "true"]).env("RLOCK_URL", postgres_url(&[proxy.port()])).start();
    until("it has sent its commit", || is_frozen.load(Ordering::SeqCst));
    frozen.signal(nix::sys::signal::Signal::SIGSTOP);
    fixture.run("job", &["-ns", "true"]).done().code(0);
    until("no transaction is open", || connections(&fixture.store, "xact_start IS NOT NULL") == 0);
    frozen.crash();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn requests_that_are_given_up_end_and_grant_nothing() {
    let fixture = used("");
    let server = &fixture.store;
    let _blocker =
        Killed(server.psql("app", "LOCK rlock.rlock_keys IN EXCLUSIVE MODE; SELECT pg_sleep(600)").0.spawn().unwrap());
    let of_blocker = |what| server.sql(&format!("SELECT {what} FROM pg_stat_activity WHERE wait_event = 'PgSleep'"));
    until("the table is locked", || of_blocker("1") == "1");
    let mut store = kit::open_unlogged(&fixture.url());
    let mut give_up = || store.send_acquire(&key("job"), &acquire_request(1, false), after(500)).unwrap_err();
    give_up();
    until("the server has given up too", || connections(server, "true") == 0);
    give_up();
    let in_time = "state = 'active' AND clock_timestamp() < query_start + '500 ms'";
    until("its time is up by the server's clock", || connections(server, in_time) == 0);
    of_blocker("pg_terminate_backend(pid)");
    until("the request is over", || connections(server, "state = 'active'") == 0);
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_pooler_gets_no_session_state_even_after_an_error() {
    let fixture = used("log_statement = all");
    let (_pooler, port) = fixture.store.pooler();
    let url = postgres_url(&[port]);
    let psql = kit::postgres_program("psql");
    let [mut holder, mut waiter] = runs(&format!("{url}?rlock-schema=new"));
    assert_eq!(holder.create_tables(after(60_000)), Ok(true));
    holder.acquire("job", 1);
    waiter.enqueue("job", 2);
    waiter.stays_asleep("job", 2);
    until("no transaction is open", || connections(&fixture.store, "xact_start IS NOT NULL") == 0);
    let shown =
        ["-XAt", "-cSHOW statement_timeout", "-cSHOW synchronous_commit", "-cTABLE pg_prepared_statements", &url];
    fixture.through(psql.to_str().unwrap(), &shown).done().is(0, "0\non\n");
    assert!(!fixture.store.log().split_once("\"new\"").unwrap().1.contains("LISTEN"));
    holder.release("job", 1);
    waiter.is_woken("job", 2);
    fixture.store.sql("ALTER ROLE app CONNECTION LIMIT 15");
    let report = doctor(&fixture, &url).code(0).stdout;
    assert!(report.contains("server_login_retry") && report.contains("only 15 connections"), "{report}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_lease_outlasts_its_connection_and_a_full_server_is_retried() {
    let fixture = used("");
    let [mut holder, mut other] = runs(&fixture.url());
    holder.acquire("job", 1);
    fixture.store.sql("ALTER ROLE app CONNECTION LIMIT 1");
    expect!(other.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("too many connections"));
    fixture.store.sql("ALTER ROLE app CONNECTION LIMIT -1");
    until("all are disconnected", || {
        connections(&fixture.store, "pg_terminate_backend(CASE usename WHEN 'app' THEN pid END)") == 0
    });
    expect!(other.try_acquire("job", 2), Ok(AcquireResult::Busy { .. }));
    expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { restored: false, .. }));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_hundred_waiters_keep_eight_connections() {
    let fixture = used("");
    let mut stores = runs::<101>(&fixture.url());
    stores[0].acquire("job", 1);
    for (claim, store) in (2..).zip(&mut stores[1..]) {
        store.enqueue("job", claim);
        store.wait_for(&key("job"), kit::id(claim), after(1)).unwrap();
    }
    until("the others have left", || connections(&fixture.store, "true") <= 9);
}

#[test]
#[ignore = "long: starts 500 runs"]
fn long_five_hundred_waiters_cost_a_distant_holder_no_renewal() {
    let fixture = used("");
    let proxy = Proxy::before(fixture.store.port);
    let delay = Way::Slow(Duration::from_millis(25));
    proxy.set(delay, delay);
    fixture.fifo("go");
    let url = postgres_url(&[proxy.port()]);
    let holder = fixture.holder("job", &["--url", &url, "-v", "--report=report", "--ttl=30s", "-c", "read x < go"]);
    let waiters: Vec<_> = (0..500)
        .map(|_| fixture.run("job", &["-q", "-c", "echo $RLOCK_TOKEN >> tokens"]).0.spawn().map(Killed).unwrap())
        .collect();
    fixture.waiting("job", 500);
    sleep(Duration::from_secs(30));
    fixture.go();
    let said = holder.done().code(0).stderr;
    let report = fixture.report();
    assert!(report["renewals"].as_u64() >= Some(3) && !said.contains("a renewal failed"), "{report} {said}");
    for mut waiter in waiters {
        assert!(waiter.0.wait().unwrap().success());
    }
    assert!(fixture.lines("tokens").is_sorted());
}

/// The last statement of each connection that has ended without a logout.
fn before_unannounced_ends(server: &PgServer) -> Vec<String> {
    until("all have gone", || connections(server, "true") == 0);
    let log = server.log();
    let ends = log.lines().filter(|line| line.contains("unexpected EOF") || line.contains("connection to client lost"));
    let last_statement = |end: &str| {
        let start = format!("{} LOG:  statement: ", end.split(' ').next().unwrap());
        log.lines().rev().find_map(|line| line.strip_prefix(&start)).unwrap_or_default().to_owned()
    };
    ends.map(last_statement).collect()
}

#[test]
#[ignore = "needs PostgreSQL"]
fn runs_log_out() {
    let fixture =
        Fixture::at(PgServer::with("log_min_messages = debug1\nlog_statement = all\nlog_line_prefix = '%p '"));
    for round in 0..10 {
        fixture.rlock(["acquire", "--ttl=30s", "-k", &format!("job{round}")]).done().code(0);
        fixture.run(&format!("job{round}"), &["--skip", "true"]).done().code(0);
    }
    assert_eq!(before_unannounced_ends(&fixture.store), [""; 0]);

    for _ in 0..10 {
        fixture.run("free", &["true"]).done().code(0);
    }
    // A run that ends in the middle of a poll just closes its connection.
    let mut statements = before_unannounced_ends(&fixture.store);
    assert!(statements.len() < 5, "{statements:?}");
    statements.retain(|last| !last.contains("LISTEN ") && !last.contains("; SELECT claim, version FROM"));
    assert_eq!(statements, [""; 0]);

    let killed = fixture.run("killed", &["-c", "echo > began; exec sleep 600"]).start();
    fixture.written("began");
    killed.crash();
    assert!(!before_unannounced_ends(&fixture.store).is_empty(), "the log must show such an end");
}
