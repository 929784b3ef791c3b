//! Servers that refuse more than the default does, and servers with many roles.

use std::time::Duration;

use kit::Calls as _;
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::Unavailable;

use super::session::Session;
use super::{Fixture, acl, as_owner, empty, init, used};
use crate::store::support::{StoreExt as _, runs};

const REVOKE: &str = "REVOKE EXECUTE ON FUNCTION version FROM PUBLIC; \
    REVOKE SELECT ON pg_roles, pg_user, pg_group, pg_auth_members, pg_description FROM PUBLIC";

/// Creates the login `secure`, and returns its URL.
fn other_login(fixture: &Fixture) -> String {
    fixture.store.sql("CREATE USER secure PASSWORD 'secret' NOINHERIT");
    fixture.url().replace("app@", "secure:secret@")
}

/// Replaces the function `name` with one that also has the `prelude`.
fn intercept(fixture: &Fixture, name: &str, parameters: &str, result: &str, prelude: &str) {
    fixture.store.sql(&format!(
        "ALTER FUNCTION {name}({parameters}) RENAME TO original; \
         CREATE FUNCTION pg_catalog.{name}({parameters}) RETURNS {result} LANGUAGE plpgsql \
         AS $$ BEGIN {prelude}; RETURN original($1, $2, $3); END $$"
    ));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn restores_are_guarded_without_the_version_and_the_list_of_roles() {
    let fixture = empty();
    let url = other_login(&fixture);
    fixture.store.sql(REVOKE);
    init(&fixture, &fixture.url()).is(0, "");
    fixture.run("job", &["true"]).done().is(0, "");
    assert!(!fixture.store.log().contains("denied"));
    fixture.store.sql(&acl(&fixture, &url));
    as_owner(&fixture, "pg_dump -Upostgres -Fc app > dump").done().code(0);
    let [mut holder] = runs(&url);
    holder.acquire("job", 1);
    as_owner(&fixture, "pg_restore --clean --no-acl -d app dump").done().code(0);
    let [mut newcomer] = runs(&fixture.url());
    expect!(newcomer.try_acquire("job", 2), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("the role secure"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_first_run_on_prepared_tables_needs_no_list_of_sessions() {
    let fixture = empty();
    fixture.store.sql("ALTER DATABASE app OWNER TO postgres; REVOKE SELECT ON pg_stat_activity FROM PUBLIC");
    fixture.store.sql(&acl(&fixture, &fixture.url()));
    fixture.store.sql("REVOKE EXECUTE ON FUNCTION starts_with FROM PUBLIC");
    fixture.run("job", &["echo", "ran"]).done().is(0, "ran\n");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_session_blocks_no_run_if_any_role_that_it_may_set_can_read_the_tables() {
    let usage = "CREATE ROLE a; GRANT USAGE ON SCHEMA rlock TO a";
    let select = "CREATE ROLE b; GRANT SELECT ON ALL TABLES IN SCHEMA rlock TO b";
    for (roles, is_credited) in [
        (format!("GRANT app TO secure; {REVOKE}"), true),
        (format!("{usage}; {select}; GRANT b TO a; GRANT a TO secure; {REVOKE}"), true),
        (format!("{usage}; {select}; CREATE ROLE c IN ROLE a, b ROLE secure"), true),
        ("GRANT postgres TO secure".into(), true),
        (format!("{usage}; {select}; GRANT a, b TO secure"), false),
    ] {
        let fixture = used("");
        let url = other_login(&fixture);
        let [mut idle] = runs(&url);
        idle.try_acquire("other", 1).unwrap_err();
        fixture.store.sql(&format!("{roles}; TRUNCATE rlock.rlock_records, rlock.rlock_epoch"));
        let [mut first] = runs(&fixture.url());
        assert_eq!(first.try_acquire("job", 2).is_ok(), is_credited, "{roles}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_superusers_session_does_not_make_a_first_run_try_every_role() {
    let fixture = empty();
    let server = &fixture.store;
    server.sql("DO $$ BEGIN FOR n IN 1..500 LOOP EXECUTE 'CREATE ROLE user' || n; END LOOP; END $$");
    server.sql("CREATE SEQUENCE calls");
    intercept(&fixture, "pg_has_role", "oid, oid, text", "bool", "PERFORM nextval('public.calls')");
    let mut other = Session::open(server, "rlock");
    other.run("SELECT");
    let url = fixture.url().replace("app@", "postgres@");
    init(&fixture, &url).code(0);
    fixture.run("job", &["true"]).env("RLOCK_URL", url).done().code(0);
    let calls: u32 = server.sql("SELECT last_value FROM calls WHERE is_called").parse().unwrap();
    assert!(calls < 500, "{calls} calls");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_server_that_cannot_watch_its_connections_works() {
    let fixture = used("");
    let refusal = "IF $1 = 'client_connection_check_interval' THEN RAISE invalid_parameter_value; END IF";
    intercept(&fixture, "set_config", "text, text, bool", "text", refusal);
    let (_pooler, port) = fixture.store.pooler();
    let [mut run] = runs(&kit::postgres_url(&[port]));
    run.acquire("job", 1);
    run.release("job", 1);
    assert_eq!(fixture.store.log().matches("ERROR:  invalid_parameter_value").count(), 1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_only_reads_the_records_locks_while_their_origin_matches() {
    let fixture = used("");
    let server = &fixture.store;
    let url = other_login(&fixture);
    server.sql(&acl(&fixture, &url));
    server.sql("REVOKE INSERT, UPDATE, DELETE ON rlock.rlock_records FROM secure");
    // A run of 0.5.0 has begun the epoch after a restore, and left the row of the earlier tables.
    server.sql("UPDATE rlock.rlock_records SET value = '' WHERE name = 'first-seen'");
    server.sql("UPDATE rlock.rlock_epoch SET began_ms = extract(epoch FROM now()) * 1000 - 1000");
    let [mut first] = runs(&url);
    first.set_grace(Duration::from_millis(1));
    expect!(first.try_acquire("a", 1), Err(StoreError { kind: Unavailable, text: why, .. }) if why.contains("have been restored"));
    server.sql("UPDATE rlock.rlock_epoch SET began_ms = began_ms - 30000");
    first.acquire("a", 1);

    server.sql("DELETE FROM rlock.rlock_records WHERE name = 'first-seen'");
    let run = || fixture.run("job", &["echo", "ran"]).env("RLOCK_URL", &url).done();
    assert_eq!(run().code(0).stdout, "ran\n");
    as_owner(&fixture, "pg_dump -Fc app > dump; pg_restore --clean -d app dump").done().code(0);
    assert_eq!(run().code(77).stdout, "");
    first.try_acquire("b", 2).unwrap_err();
}
