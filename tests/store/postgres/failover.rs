//! Crashes, standbys and promotions.

use std::thread;
use std::time::Duration;

use kit::{Calls as _, PgServer, TestStore as _, acquire_request, ample, id, key, postgres_url, until};
use rlock::claim::{AcquireRequest, AcquireResult, Limit, RenewResult};
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::{Indeterminate, Unavailable};

use super::{Fixture, connections, doctor, used};
use crate::store::support::{StoreExt as _, runs};

/// Lets the standby catch up, and then get nothing more.
pub(super) fn detach(fixture: &Fixture, standby: &PgServer) {
    let written = fixture.store.sql("SELECT pg_current_wal_insert_lsn(); CHECKPOINT");
    until("it has caught up", || standby.sql(&format!("SELECT pg_last_wal_replay_lsn() >= '{written}'")) == "t");
    standby.set("primary_conninfo", "");
    until("it has left", || fixture.store.sql("SELECT count(*) FROM pg_stat_replication") == "0");
}

fn with_standby() -> (Fixture, PgServer, String) {
    let fixture = used("");
    let standby = fixture.store.standby();
    let url = postgres_url(&[standby.port, fixture.store.port]);
    (fixture, standby, url)
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_crash_loses_no_grant_and_no_record() {
    let mut fixture = used("synchronous_commit = off\nwal_writer_delay = 10s");
    let holder = fixture.holder_until_go(&[]);
    for round in ["a", "b"] {
        fixture.run("daily", &["-q", "--once", round, "echo", "ran"]).done().is(0, "ran\n");
        fixture.rlock(["acquire", "-k", round, "--ttl=1h"]).done().code(0);
        fixture.store.crash_and_restart();
        fixture.run("daily", &["-q", "--once", round, "echo", "ran"]).done().is(0, "");
        assert!(fixture.is_held(round) && fixture.is_held("job"));
    }
    fixture.go();
    holder.done().code(0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_standby_answers_nothing_and_a_holder_reclaims_from_it_once_promoted() {
    let (mut fixture, standby, url) = with_standby();
    assert!(doctor(&fixture, &fixture.url()).code(1).stdout.contains("no standby is synchronous"));
    let stale = fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0).stdout;
    fixture.fifo("go");
    let options = ["--url", &url, "--ttl=5m", "--recovery-grace=8s"];
    let start = |position, line| fixture.waiter("job", position, &[&options[..], &["-c", line]].concat());
    let holder = start(1, "echo > began; read x < go; touch ended");
    let waiter = start(2, "test -e ended");
    detach(&fixture, &standby);
    fixture.rlock(["release", stale.trim()]).done().code(0);
    fixture.written("began");
    let token = fixture.held("job").token;
    fixture.run("job", &["--url", &standby.url(), "--skip", "--store-timeout=2s", "true"]).done().code(69);
    let refusal = kit::open(&standby.url()).0.try_acquire("job", 9);
    expect!(refusal, Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("is a standby"));

    fixture.store.crash();
    standby.promote();
    let promoted = Fixture::at(standby);
    until("the holder has reclaimed", || promoted.held("job").token == token);
    promoted.run("job", &["-n", "true"]).done().code(75);
    fixture.go();
    holder.done().code(0);
    waiter.done().code(0);
    assert!(promoted.rlock(["history", "--json", "job"]).done().stdout.contains("restored"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn nothing_is_granted_in_the_grace_and_permits_reclaim_in_any_order() {
    let (mut fixture, standby, url) = with_standby();
    let mut stores = runs::<4>(&url);
    let permit = |claim| AcquireRequest { limit: Limit::of(2), ttl_ms: 600_000, ..acquire_request(claim, false) };
    for (claim, store) in (1..).zip(&mut stores[..2]) {
        expect!(store.send_acquire(&key("job"), &permit(claim), ample()), Ok(AcquireResult::Granted { .. }));
    }
    detach(&fixture, &standby);
    stores[1].release("job", 2);
    expect!(stores[2].send_acquire(&key("job"), &permit(3), ample()), Ok(AcquireResult::Granted { .. }));
    stores[3].acquire("late", 4);
    standby.promote();
    assert!(doctor(&fixture, &url).code(1).stdout.contains("several primaries"));
    fixture.store.crash();

    for store in &mut stores[..3] {
        store.set_grace(Duration::from_secs(600));
    }
    expect!(stores[1].try_acquire("late", 5), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("reclaim"));
    let shown = fixture.rlock(["inspect", "--url", &url, "--recovery-grace=10m", "late"]).done().stdout;
    assert!(shown.contains("grace"), "{shown}");
    for (at, claim) in [(2, 3), (0, 1)] {
        expect!(stores[at].try_renew("job", claim), Ok(RenewResult::Renewed { restored: true, .. }));
    }
    assert_eq!(stores[1].status("job").holders.iter().map(|held| held.id).collect::<Vec<_>>(), [id(3), id(1)]);

    expect!(stores[3].try_renew("late", 4), Ok(RenewResult::Renewed { restored: true, .. }));
    stores[3].release("late", 4);
    assert_eq!(stores[1].history(&[key("late")], 9, ample()).unwrap()[0].totals.unproven_reclaims, 1);
}

/// Begins a run with the default grace, and returns it with the seconds for which it is told to wait.
pub(super) fn wait_in_grace(fixture: &Fixture, url: &str, ttl: &str) -> (kit::Running, u64) {
    let line = r#"exec env -u RLOCK_RECOVERY_GRACE "$R" run -k job -n --ttl "$0" --trace echo ran 2> trace"#;
    fixture.write("trace", "");
    let run = fixture.through("sh", &["-c", line, ttl]).env("RLOCK_URL", url).start();
    let left = || {
        let line = fixture.lines("trace").into_iter().find(|line| line.contains("for another "))?;
        let left = line.split("for another ").nth(1)?.split(' ').next()?;
        Some(humantime::parse_duration(left).unwrap().as_secs())
    };
    until("it is in the grace", || left().is_some());
    (run, left().unwrap())
}

#[test]
#[ignore = "needs PostgreSQL"]
fn by_default_a_promoted_server_outwaits_the_lease_that_it_has_lost() {
    let (mut fixture, standby, _) = with_standby();
    detach(&fixture, &standby);
    let [mut holder] = runs(&fixture.url());
    holder.acquire("job", 1);
    standby.promote();

    let (_, left) = wait_in_grace(&fixture, &standby.url(), "4m");
    assert!((200..=240).contains(&left), "{left}");
    // A login that may not ask for the timeline must assume a promotion.
    standby.sql("REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC");
    let (_, left) = wait_in_grace(&fixture, &standby.url(), "1h");
    assert!((260..=300).contains(&left), "{left}");

    let (run, left) = wait_in_grace(&fixture, &standby.url(), "6s");
    assert!(left <= 30, "{left}");
    standby.sql("UPDATE rlock.rlock_epoch SET began_ms = began_ms - 30000");
    run.done().is(0, "ran\n");

    // A crash loses no grant.
    holder.release("job", 1);
    fixture.store.crash_and_restart();
    let (run, left) = wait_in_grace(&fixture, &fixture.url(), "4m");
    assert!(left <= 3, "{left}");
    run.done().is(0, "ran\n");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_commit_that_no_synchronous_standby_has_is_no_answer() {
    let (fixture, mut standby, url) = with_standby();
    fixture.store.set("synchronous_standby_names", "*");
    doctor(&fixture, &url).code(0);
    let [mut store] = runs(&fixture.url());
    store.acquire("held", 1);
    let daily = |timeout| fixture.run("daily", &["--once=v1", "--store-timeout", timeout, "true"]).done();
    daily("30s").code(0);
    standby.crash();
    until("doctor says so", || doctor(&fixture, &fixture.url()).stdout.contains("standby is away"));
    let server = &fixture.store;
    for name in ["held", "free"] {
        thread::scope(|scope| {
            let cancel = "pg_cancel_backend(CASE wait_event WHEN 'SyncRep' THEN pid END)";
            scope.spawn(|| until("a commit hangs", || connections(server, cancel) > 0));
            expect!(store.try_acquire(name, 2), Err(StoreError { kind: Indeterminate, text: why, .. }) if why.contains("cancelled"));
        });
    }
    daily("2s").code(69);
}
