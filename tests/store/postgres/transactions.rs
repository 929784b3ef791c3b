//! Somebody leaves a transaction open on rlock's tables.

use super::route::{Route, on_every_route};
use super::session::Session;
use super::{Fixture, doctor, used};

const ROWS: &str = "UPDATE rlock.rlock_keys SET version = version";

/// Leaves a transaction open after `statement`, and returns its session and how rlock should name that.
fn left_open(fixture: &Fixture, program: &str, statement: &str) -> (Session, String) {
    let mut session = Session::open(&fixture.store, program);
    session.run(&format!("BEGIN; {statement}"));
    let pid = fixture.store.sql(&format!("SELECT pid FROM pg_stat_activity WHERE application_name = '{program}'"));
    (session, format!("server process {pid} "))
}

#[track_caller]
fn assert_named(fixture: &Fixture, url: &str, words: &[&str]) {
    let run = fixture.run("first", &["-q", "--url", url, "--store-timeout=5s", "true"]).done();
    run.assert_message(69, words);
    assert!(!run.stderr.contains("standby"), "{run:?}");
    let report = doctor(fixture, url).code(1).stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.iter().all(|word| report.contains(word)) && report.contains("pg_terminate_backend"), "{report}");
}

on_every_route! {
    the_run_and_doctor_name_the_session,
}

fn the_run_and_doctor_name_the_session(Route { fixture, url, .. }: &Route) {
    for (program, statement) in [("rows", ROWS), ("tables", "LOCK rlock.rlock_format, rlock.rlock_records")] {
        let (mut session, name) = left_open(fixture, program, statement);
        assert_named(fixture, url, &[&name, &format!("({program}, role postgres")]);
        session.run("ROLLBACK");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_reader_is_named_only_while_it_holds_up_a_request() {
    let fixture = used("");
    let (_reader, name) = left_open(&fixture, "reader", "SELECT FROM rlock.rlock_keys");
    doctor(&fixture, &fixture.url()).code(0);
    let _vacuum = fixture.store.psql("app", "VACUUM FULL rlock.rlock_keys").start();
    kit::until("it waits", || fixture.store.sql("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    assert_named(&fixture, &fixture.url(), &[&name]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_may_not_list_sessions_gets_the_pid() {
    let fixture = used("");
    fixture.store.sql("REVOKE SELECT ON pg_stat_activity FROM PUBLIC");
    let (mut session, name) = left_open(&fixture, "rows", ROWS);
    assert_named(&fixture, &fixture.url(), &[&name]);
    session.run("ROLLBACK");
    fixture.run("first", &["true"]).done().is(0, "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_may_not_list_locks_works_as_before() {
    let fixture = used("");
    fixture.store.sql("REVOKE SELECT ON pg_locks FROM PUBLIC");
    doctor(&fixture, &fixture.url()).code(0);
    let _open = left_open(&fixture, "rows", ROWS);
    fixture.run("first", &["-q", "--store-timeout=3s", "true"]).done().assert_message(69, &["an open transaction"]);
}
