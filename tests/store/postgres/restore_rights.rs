//! Roles without rights on new or restored tables: whom runs wait for, and for how long.

use std::time::Duration;

use kit::{Calls as _, Killed, postgres_url, until};
use rlock::claim::RenewResult;
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::Unavailable;

use super::session::Session;
use super::{Fixture, acl, as_owner, connections, empty, init, used};
use crate::store::support::{StoreExt as _, runs};

/// Restores the tables without the rights of other roles, like a restore that is still building a slow index.
const RESTORE: &str = "pg_restore --clean --no-acl -d app dump";

/// The URL of the role `secure`, which does not own the tables, at this port.
fn other_role(port: u16) -> String {
    postgres_url(&[port]).replace("app@", "secure:secret@")
}

/// A database that `secure` may use, and its dump.
fn dumped() -> Fixture {
    let fixture = used("");
    fixture.store.sql("CREATE USER secure PASSWORD 'secret'");
    fixture.store.sql(&acl(&fixture, &other_role(fixture.store.port)));
    as_owner(&fixture, "pg_dump -Fc app > dump").done().code(0);
    fixture
}

/// A pooler with one connection for each role, and the URL of `secure` through it.
fn pooled(fixture: &Fixture, mode: &str) -> (Killed, String) {
    let (pooler, port) = fixture.store.pooler_with(&format!("pool_mode = {mode}\ndefault_pool_size = 1"));
    (pooler, other_role(port))
}

/// The holder at `url` loses its rights in a restore. A newcomer with this `timeout` must find its command dead.
fn outlasts_the_holder(fixture: &Fixture, url: &str, timeout: &str) {
    let holder = fixture.run("job", &["-c", "echo $$ > pid; exec sleep 600"]).env("RLOCK_URL", url).start();
    fixture.written("pid");
    as_owner(fixture, RESTORE).done().code(0);
    let newcomer = fixture.run("job", &["-n", timeout, "-c", "! kill -0 $(cat pid) 2>/dev/null"]);
    let said = newcomer.with_default_grace().done().code(0).stderr;
    assert!(said.contains("restore"), "{said}");
    holder.done().code(79);
}

#[test]
#[ignore = "slow: needs PostgreSQL, and outlasts a default lease"]
fn a_holder_of_another_name_is_dead_before_its_lock_passes_on() {
    let fixture = dumped();
    let url = other_role(fixture.store.port) + "?application_name=shop";
    outlasts_the_holder(&fixture, &url, "--store-timeout=10s");
}

#[test]
#[ignore = "slow: needs PostgreSQL and PgBouncer, and outlasts a default lease"]
fn a_holder_behind_a_pooler_is_dead_before_its_lock_passes_on() {
    let fixture = dumped();
    let (_pooler, url) = pooled(&fixture, "session");
    // The newcomer sees this holder, and its wait for a session counts against the timeout.
    outlasts_the_holder(&fixture, &url, "--store-timeout=60s");
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn a_role_that_only_reads_blocks_no_run() {
    let unused = Fixture::new();
    unused.store.sql("CREATE USER secure PASSWORD 'secret'");
    let restored = dumped();
    as_owner(&restored, RESTORE).done().code(0);
    for fixture in [unused, restored] {
        let (_pooler, url) = pooled(&fixture, "transaction");
        for reader in ["doctor", "list", "status"] {
            fixture.rlock([reader]).env("RLOCK_URL", &url).done();
            assert_eq!(fixture.store.sql("SELECT count(*) > 0 FROM pg_stat_activity WHERE usename = 'secure'"), "t");
        }
        fixture.run("job", &["--store-timeout=10s", "true"]).done().is(0, "");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_login_that_sets_a_role_blocks_no_first_run() {
    let fixture = Fixture::new();
    fixture.store.sql("CREATE USER secure PASSWORD 'secret' NOINHERIT IN ROLE app; ALTER USER secure SET role = app");
    let url = other_role(fixture.store.port);
    let [mut first] = runs(&url);
    first.status("job");
    assert_eq!(connections(&fixture.store, "usename = 'secure'"), 1);
    fixture.run("job", &["--store-timeout=10s", "true"]).env("RLOCK_URL", &url).done().is(0, "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn missing_rights_block_runs_for_ten_minutes_at_most() {
    let fixture = dumped();
    let [mut holder] = runs(&other_role(fixture.store.port));
    holder.acquire("job", 1);
    as_owner(&fixture, RESTORE).done().code(0);
    let let_pass = |minutes: u32| {
        let set_back = format!("version = version - {minutes} * 60000");
        fixture.store.sql(&format!("UPDATE rlock.rlock_records SET {set_back} WHERE name = 'first-seen'"));
    };
    let [mut newcomer] = runs(&fixture.url());
    expect!(newcomer.try_acquire("other", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("for up to "));
    let_pass(9);
    expect!(newcomer.try_acquire("other", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("the role secure"));
    let_pass(1);
    fixture.run("other", &["true"]).done().is(0, "");
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn a_reader_on_a_holders_pooled_connection_does_not_hide_it() {
    let fixture = dumped();
    let (_pooler, url) = pooled(&fixture, "transaction");
    let [mut holder] = runs(&url);
    holder.acquire("job", 1);
    as_owner(&fixture, RESTORE).done().code(0);
    fixture.rlock(["status"]).env("RLOCK_URL", &url).done().code(77);
    let [mut newcomer] = runs(&fixture.url());
    newcomer.set_grace(Duration::from_secs(3));
    expect!(newcomer.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("have been restored"));
    holder.try_renew("job", 1).unwrap_err();
    expect!(newcomer.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("the role secure"));
    // The grace has not begun, so even a run without one waits.
    fixture.run("job", &["--store-timeout=2s", "true"]).done().code(69);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_sight_of_a_locked_out_session_begins_the_whole_grace_anew() {
    let fixture = dumped();
    let [mut holder] = runs(&other_role(fixture.store.port));
    holder.acquire("job", 1);
    as_owner(&fixture, RESTORE).done().code(0);
    let [mut newcomer] = runs(&fixture.url());
    newcomer.set_grace(Duration::from_millis(1));
    newcomer.try_acquire("job", 2).unwrap_err();
    fixture.store.sql("UPDATE rlock.rlock_records SET version = version - 60000 WHERE name = 'first-seen'");
    drop(holder);
    until("the session has ended", || connections(&fixture.store, "usename = 'secure'") == 0);
    expect!(newcomer.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("have been restored"));
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer; slow: 10 s"]
fn a_holder_that_is_locked_out_stays_in_sight_in_session_mode() {
    let fixture = dumped();
    let (_pooler, url) = pooled(&fixture, "session");
    let _holder = fixture.run("job", &["--ttl=5m", "-c", "echo > began; exec sleep 600"]).env("RLOCK_URL", url).start();
    fixture.written("began");
    let is_in_sight = || connections(&fixture.store, "usename = 'secure'") == 1;
    until("it leaves the pool to others", || !is_in_sight());
    as_owner(&fixture, RESTORE).done().code(0);
    until("it stays connected", || kit::within(Duration::from_secs(3), || !is_in_sight()).is_none());
    let newcomer = fixture.run("job", &["--store-timeout=3s", "true"]).done();
    assert!(newcomer.code(69).stderr.contains("the role secure"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_dump_from_before_the_first_run_shows_its_restore() {
    // The SQL of 0.5.0 stored nothing, so only a connected pg_restore shows it.
    for is_of_0_5_0 in [false, true] {
        let fixture = empty();
        fixture.store.sql(&acl(&fixture, &fixture.url()));
        if is_of_0_5_0 {
            let mark = fixture.store.sql("SELECT conname FROM pg_constraint WHERE conname LIKE 'rlock1%'");
            fixture.store.sql(&format!("ALTER TABLE rlock.rlock_format DROP CONSTRAINT {mark}"));
        }
        as_owner(&fixture, "pg_dump -Fc app > dump").done().code(0);
        let [mut holder, mut newcomer] = runs(&fixture.url());
        holder.acquire("job", 1);
        as_owner(&fixture, RESTORE).done().code(0);
        let mut restore = Session::open(&fixture.store, if is_of_0_5_0 { "pg_restore" } else { "shop" });
        restore.run("SELECT");
        newcomer.set_grace(Duration::from_millis(1));
        expect!(newcomer.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("been restored"));
        expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { restored: true, .. }));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_waiter_waits_for_its_rights() {
    let fixture = dumped();
    let server = &fixture.store;
    let url = other_role(server.port);
    fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0);
    let [waiter, hasty] = [(1, "--store-timeout=2m"), (2, "--store-timeout=5s")].map(|(position, timeout)| {
        let run = fixture.run("job", &[timeout, "echo", "ran"]).env("RLOCK_URL", &url).start();
        fixture.waiting("job", position);
        run
    });
    // In one transaction, so that neither sees the tables incomplete.
    as_owner(&fixture, &format!("{RESTORE} --single-transaction")).done().code(0);
    assert!(hasty.done().code(69).stderr.contains("a restore gives the rights back"));
    server.sql(&acl(&fixture, &url));
    assert_eq!(waiter.done().code(0).stdout, "ran\n");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn new_tables_have_only_the_usual_grace() {
    for is_by_administrator in [false, true] {
        let fixture = empty();
        let mut application = Session::open(&fixture.store, "shop");
        application.run("SELECT");
        if is_by_administrator {
            fixture.store.sql(&acl(&fixture, &fixture.url()));
        } else {
            init(&fixture, &fixture.url()).is(0, "");
        }
        let [mut first] = runs(&fixture.url());
        first.set_grace(Duration::from_secs(20));
        expect!(first.try_acquire("job", 1), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("has new tables"));
    }
}
