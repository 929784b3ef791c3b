//! Dumps that are restored, and tables that are dropped, under runs.

use std::time::Duration;

use kit::Calls as _;
use kit::until;
use rlock::claim::RenewResult;
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::Unavailable;

use super::session::Session;
use super::{acl, as_owner, empty, init, used};
use crate::store::support::{StoreExt as _, runs};

/// Loading it waits for as long as the table `gate` of another schema has no row.
const ORDERS: &str = "CREATE SCHEMA aside; CREATE TABLE aside.gate AS SELECT; \
    CREATE FUNCTION aside.passes() RETURNS bool LANGUAGE plpgsql AS \
      'BEGIN WHILE NOT EXISTS (TABLE aside.gate) LOOP PERFORM pg_sleep(0.1); END LOOP; RETURN true; END'; \
    CREATE TABLE orders (id int CHECK (aside.passes())); INSERT INTO orders VALUES (7)";

/// The restore takes longer than the lease, while a waiter and runs of another job keep asking.
fn restore_under_a_run(dump: &str, restore: &str, user: &str) {
    let fixture = used("");
    let server = &fixture.store;
    server.sql(&format!("CREATE USER jobs PASSWORD 'x'; SET ROLE app; {ORDERS}"));
    let url = fixture.url().replace("app@", user);
    server.sql(&acl(&fixture, &url));
    as_owner(&fixture, &format!("pg_dump -N aside {dump} app > dump")).done().code(0);
    server.sql("DELETE FROM aside.gate");
    fixture.fifo("go");
    fixture.fifo("end");
    let line = format!("echo > began; read x < go; {restore} dump; echo > restored; read x < end; touch ended");
    let run = format!("exec \"$R\" run -k job --ttl=9s -c '{line}'");
    let holder = as_owner(&fixture, &run).env("RLOCK_URL", url).env("RLOCK_RECOVERY_GRACE", "8s").start();
    fixture.written("began");
    let waiter = fixture.waiter("job", 1, &["--recovery-grace=8s", "--store-timeout=2m", "test", "-e", "ended"]);
    fixture.go();
    let loading = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    until("it loads the orders", || server.sql(loading) == "1");
    assert!(fixture.run("other", &["--store-timeout=11s", "true"]).done().code(69).stderr.contains("incomplete"));
    server.sql("INSERT INTO aside.gate DEFAULT VALUES");
    fixture.written("restored");
    fixture.run("other", &["--recovery-grace=8s", "true"]).done().code(0);
    fixture.write("end", "x\n");
    holder.done().code(0);
    waiter.done().code(0);
    assert_eq!(server.sql("TABLE orders"), "7");
}

#[test]
#[ignore = "slow: needs PostgreSQL, and outlasts a lease"]
fn a_restore_finishes_under_a_run_and_its_waiter_waits_on() {
    std::thread::scope(|scope| {
        for (dump, restore, user) in [
            ("-Fc", "pg_restore --clean --exit-on-error -d app", "app@"),
            ("--clean", "psql -qX --set=ON_ERROR_STOP=1 app -f", "jobs:x@"),
        ] {
            scope.spawn(move || restore_under_a_run(dump, restore, user));
        }
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_grace_follows_whatever_has_lost_the_claims() {
    for loss in [
        "pg_restore --clean --single-transaction -d app dump",
        "psql app -c 'DROP SCHEMA rlock CASCADE'",
        "psql app -c 'SET search_path = rlock; DROP TABLE rlock_format, rlock_epoch, rlock_keys, rlock_claims, rlock_records'",
    ] {
        let fixture = used("");
        as_owner(&fixture, "pg_dump -Fc app > dump").done().code(0);
        let [mut holder, mut newcomer] = runs(&fixture.url());
        holder.acquire("job", 1);
        as_owner(&fixture, loss).done().code(0);
        init(&fixture, &fixture.url()).is(0, "");
        holder.set_grace(Duration::from_secs(600));
        newcomer.set_grace(Duration::from_secs(600));
        until("it meets a grace", || match newcomer.try_acquire("job", 2) {
            Err(StoreError { kind: Unavailable, text: why, .. }) => why.contains("reclaim"),
            other => panic!("{loss}: {other:?}"),
        });
        expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { restored: true, .. }));
    }
}

#[test]
#[ignore = "slow: needs PostgreSQL, and waits for a grace"]
fn a_holder_and_its_waiter_do_not_overlap_when_the_schema_is_dropped() {
    let fixture = used("");
    fixture.fifo("go");
    let holder = fixture.holder("job", &["--recovery-grace=8s", "-c", "read x < go; touch ended"]);
    let waiter = fixture.waiter("job", 1, &["--recovery-grace=8s", "test", "-e", "ended"]);
    fixture.store.sql("DROP SCHEMA rlock CASCADE");
    holder.await_message();
    init(&fixture, &fixture.url()).is(0, "");
    fixture.waiting("job", 1);
    assert_ne!(fixture.store.sql("SELECT began_ms FROM rlock.rlock_epoch"), "0");
    fixture.go();
    holder.done().code(0);
    waiter.done().code(0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn nobody_creates_the_tables_that_a_restore_is_about_to_create() {
    for program in ["pg_restore", "psql"] {
        let fixture = used("");
        let [mut holder, mut newcomer] = runs(&fixture.url());
        holder.acquire("job", 1);
        let statements = "-c 'DROP SCHEMA rlock CASCADE; CREATE SCHEMA rlock' -c 'SELECT pg_sleep(600)'";
        let _restore = as_owner(&fixture, &format!("PGAPPNAME={program} exec psql app {statements}")).start();
        let count = |rows| fixture.store.sql(&format!("SELECT count(*) FROM {rows}"));
        until("they are dropped", || count("pg_stat_activity WHERE wait_event = 'PgSleep'") == "1");
        expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { restored: false, .. }));
        expect!(newcomer.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("a restore"));
        for line in ["init", "import /dev/null"] {
            let done = fixture.rlock(line.split(' ').chain(["--store-timeout=1s"])).done().code(69);
            assert!(done.stderr.contains("may be in a restore") || done.stderr.contains("did not answer"), "{done:?}");
        }
        assert_eq!(count("pg_tables WHERE schemaname = 'rlock'"), "0");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_of_only_the_schema_works() {
    let fixture = used("");
    let server = &fixture.store;
    server.sql("CREATE USER jobs PASSWORD 'x'");
    server.sql("CREATE DATABASE copy OWNER app");
    let url = fixture.url().replace("app@", "jobs:x@");
    server.sql(&acl(&fixture, &url));
    as_owner(&fixture, "pg_dump --schema-only app | psql --set=ON_ERROR_STOP=1 copy").done().code(0);
    for (url, printed) in [(url, "ran\n"), (fixture.url(), "")] {
        let url = format!("{}copy", url.strip_suffix("app").unwrap());
        fixture.rlock(["history", "job"]).env("RLOCK_URL", &url).done().code(0);
        fixture.run("job", &["-q", "--once=v1", "echo", "ran"]).env("RLOCK_URL", &url).done().is(0, printed);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn incomplete_tables_are_not_written() {
    let fixture = used("");
    fixture
        .store
        .sql("TRUNCATE rlock.rlock_records; ALTER TABLE rlock.rlock_records DROP CONSTRAINT rlock_records_pkey");
    fixture.run("job", &["no-such-program"]).done().code(127);
    assert!(fixture.run("job", &["true"]).done().code(78).stderr.contains("drop all five"));
    assert_eq!(fixture.store.sql("SELECT count(*) FROM rlock.rlock_records"), "0");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_administrators_empty_schema_works_once_psql_has_ended() {
    let fixture = empty();
    let mut psql = Session::open(&fixture.store, "psql");
    psql.run("CREATE USER jobs PASSWORD 'x'; CREATE SCHEMA rlock AUTHORIZATION jobs");
    let url = fixture.url().replace("app@", "jobs:x@");
    let waiting = fixture.rlock(["init"]).env("RLOCK_URL", &url).start();
    waiting.await_message();
    drop(psql);
    assert!(waiting.done().code(0).stderr.contains("end that session"));
    fixture.run("job", &["echo", "ran"]).env("RLOCK_URL", &url).done().is(0, "ran\n");
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn tables_that_replace_those_of_a_holder_behind_a_pooler_begin_with_a_grace() {
    for is_newcomer_pooled in [true, false] {
        let fixture = used("");
        let (_pooler, port) = fixture.store.pooler_with("default_pool_size = 1");
        let pooled = kit::postgres_url(&[port]);
        let [mut holder] = runs(&pooled);
        holder.acquire("job", 1);
        as_owner(&fixture, &format!("PGAPPNAME=shop psql {pooled} -c 'DROP SCHEMA rlock CASCADE'")).done().code(0);
        let url = if is_newcomer_pooled { pooled } else { fixture.url() };
        init(&fixture, &url).is(0, "");
        let [mut newcomer] = runs(&url);
        newcomer.set_grace(Duration::from_secs(600));
        expect!(newcomer.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("reclaim"));
        expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { restored: true, .. }));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn maintenance_and_an_upgrade_are_no_loss() {
    let fixture = used("");
    let server = &fixture.store;
    let epoch = || server.sql("TABLE rlock.rlock_epoch");
    let before = epoch();
    let as_of_0_4_0 = "DELETE FROM rlock.rlock_records WHERE name = 'origin2'";
    for statement in ["REINDEX SCHEMA CONCURRENTLY rlock", "VACUUM FULL rlock.rlock_claims", as_of_0_4_0] {
        server.sql(statement);
        fixture.run("job", &["true"]).done().is(0, "");
        assert_eq!(epoch(), before, "{statement}");
    }
    // 0.4.0 compares these two.
    assert_eq!(
        server.sql("SELECT version FROM rlock.rlock_records WHERE name = 'origin'"),
        server.sql(
            "SELECT sum(indexrelid::bigint) FROM pg_index WHERE indisprimary AND indrelid::regclass::text ~ 'rlock'"
        )
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn by_default_restored_tables_outwait_a_long_lease() {
    let fixture = used("");
    as_owner(&fixture, "pg_dump -Fc app > dump; pg_restore --clean -d app dump").done().code(0);
    let (_, left) = super::failover::wait_in_grace(&fixture, &fixture.url(), "4m");
    assert!((200..=240).contains(&left), "{left}");
}
