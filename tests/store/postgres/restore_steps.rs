//! A restore under a holder, with a new run after each of its statements.

use std::time::Duration;

use kit::Calls as _;
use rlock::claim::{AcquireResult, RenewResult};

use super::session::Session;
use super::{Fixture, acl, as_owner, doctor, used};
use crate::store::support::{StoreExt as _, runs};

const APPLICATION: &str = "SET ROLE app; CREATE SCHEMA shop; CREATE TABLE shop.items (id int PRIMARY KEY); \
    CREATE TABLE orders (id int PRIMARY KEY, item int REFERENCES shop.items); CREATE INDEX ON orders (item); \
    INSERT INTO orders VALUES (7)";

/// A database with an application and rlock's tables, and the URL of a role that does not own them.
fn with_two_roles() -> (Fixture, String) {
    let fixture = used("");
    fixture.store.sql(&format!("CREATE USER jobs PASSWORD 'x'; {APPLICATION}"));
    let url = fixture.url().replace("app@", "jobs:x@");
    fixture.store.sql(&acl(&fixture, &url));
    (fixture, url)
}

/// The statements of a dump, without those for psql itself.
fn dump(fixture: &Fixture, options: &str) -> Vec<String> {
    let text = as_owner(fixture, &format!("pg_dump --clean --inserts {options} app")).done().code(0).stdout;
    let lines: Vec<_> = text.lines().filter(|line| !line.is_empty() && !line.starts_with(['-', '\\'])).collect();
    lines.join("\n").split(";\n").map(Into::into).collect()
}

/// Asserts that no new run gets the holder's lock, or creates tables, which would fail the restore.
fn restore_between_runs(program: &str, options: &str) {
    let (fixture, url) = with_two_roles();
    let server = &fixture.store;
    let statements = dump(&fixture, options);
    let [mut holder] = runs(&url);
    holder.acquire("job", 1);

    let mut restore = Session::open(server, program);
    let tables = || server.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'rlock'");
    for (statement, claim) in statements.iter().zip(2..) {
        restore.run(statement);
        let before = tables();
        // The holder gets one turn in place of a grace.
        let renewed = holder.try_renew("job", 1);
        assert!(matches!(renewed, Ok(RenewResult::Renewed { .. }) | Err(_)), "after {statement}: {renewed:?}");
        let [mut newcomer] = runs(&fixture.url());
        newcomer.set_grace(Duration::ZERO);
        let answer = newcomer.try_acquire("job", claim);
        assert!(!matches!(answer, Ok(AcquireResult::Granted { .. })), "an overlap after {statement}");
        assert_eq!(tables(), before, "after {statement}");
    }
    expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { .. }));
    assert_eq!(server.sql("SELECT id FROM orders"), "7");
}

#[test]
#[ignore = "needs PostgreSQL; slow: 20 s"]
fn a_run_harms_no_restore_at_any_statement() {
    restore_between_runs("psql", "");
    restore_between_runs("psql", "-N rlock");
    restore_between_runs("pg_restore", "");
}

/// The owner can use the tables as soon as they have their primary keys, but other roles only after the last index.
#[test]
#[ignore = "needs PostgreSQL; slow: 12 s"]
fn the_grace_waits_for_the_rights_of_a_holders_role() {
    let (fixture, url) = with_two_roles();
    let statements = dump(&fixture, "");
    let (tables, rights) = statements.split_at(statements.iter().position(|it| it.starts_with("GRANT")).unwrap());
    fixture.fifo("go");
    let holder = fixture.run("job", &["--ttl=60s", "-c", "echo > began; read x < go"]).env("RLOCK_URL", url).start();
    fixture.written("began");
    let mut restore = Session::open(&fixture.store, "pg_restore");
    restore.run(&tables.join(";\n"));
    let newcomer = |timeout| fixture.run("job", &["-n", "--recovery-grace=5s", timeout, "echo", "overlap"]).done();
    assert!(newcomer("--store-timeout=7s").code(69).stderr.contains("the role jobs (server process"));
    assert!(doctor(&fixture, &fixture.url()).code(1).stdout.contains("may not use them yet"));
    restore.run(&rights.join(";\n"));
    newcomer("--store-timeout=30s").code(75);
    fixture.go();
    holder.done().code(0);
}
