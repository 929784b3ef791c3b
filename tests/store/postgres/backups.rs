//! What the manual advises for backups.

use kit::until;

use super::{acl, as_owner, empty, init, used};
use crate::docs::markdown::blocks;

/// Stands in for a cron that starts a finished job again and again.
const CRON: &str =
    r#"until test -e stop; do "$R" run -q -k job --store-timeout 1s --once v1 echo ran; echo >> ticks; done"#;

#[test]
#[ignore = "needs PostgreSQL"]
fn runs_do_no_harm_to_the_restore_of_a_whole_database() {
    let fixture = used("");
    let server = &fixture.store;
    server.sql("ALTER ROLE app CREATEDB; CREATE USER jobs; GRANT jobs TO app");
    server.sql("CREATE DATABASE locks OWNER app");
    let url = format!("postgres://app@127.0.0.1:{}/locks", server.port);
    init(&fixture, &url).code(0);
    fixture.run("job", &["--url", &url, "--once=v1", "echo", "ran"]).done().code(0);
    as_owner(&fixture, "pg_dump -Fc locks > locks.dump; dropdb --force locks").done().code(0);

    let cron = fixture.through("sh", &["-c", CRON]).env("RLOCK_URL", &url).start();
    let tick = || {
        let before = fixture.lines("ticks").len();
        until("a whole run has passed", || fixture.lines("ticks").len() > before + 1);
    };
    let page = blocks(&crate::docs::read("docs/stores/postgres.md"));
    let procedure = page.iter().find(|block| block.heading == "Restoring a whole database").unwrap();
    for line in procedure.text.lines() {
        tick();
        as_owner(&fixture, &line.replace("rlock ", r#""$R" "#)).env("RLOCK_URL", &url).done().code(0);
    }
    tick();
    fixture.write("stop", "");
    assert_eq!(cron.done().stdout, "");
    fixture.run("job", &["--url", &url, "-q", "--once=v1", "echo", "ran"]).done().is(0, "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_needs_again_after_a_restore() {
    let fixture = used("");
    let migrate = |options: &str, statement: &str| {
        as_owner(&fixture, &format!(r#""$R" run -q -k job:migrate {options} -- psql -qc '{statement}'"#))
            .done()
            .code(0);
    };
    let v7 = |options| migrate(options, "ALTER TABLE orders ADD total int");
    let has_total = || fixture.store.sql("SELECT count(*) FROM pg_attribute WHERE attname = 'total'") == "1";
    migrate("--once v6", "CREATE TABLE orders ()");
    as_owner(&fixture, "pg_dump -Fc -N rlock app > dump").done().code(0);
    v7("--once v7");
    as_owner(&fixture, "pg_restore --clean -d app dump").done().code(0);
    v7("--once v7");
    assert!(!has_total());
    v7("--once v7 --again");
    assert!(has_total());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_restore_into_an_administrators_new_tables_keeps_the_records() {
    let fixture = empty();
    let tables = acl(&fixture, &fixture.url());
    let run = || fixture.run("job", &["-q", "--once=v1", "echo", "ran"]).done();
    fixture.store.sql(&tables);
    run().is(0, "ran\n");
    as_owner(&fixture, "pg_dump -Fc app > dump").done().code(0);
    fixture.store.sql(&format!("DROP SCHEMA rlock CASCADE; {tables}"));
    // It complains of the tables that exist, and goes on.
    as_owner(&fixture, "pg_restore -d app dump").done().code(1);
    run().is(0, "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_of_unused_tables_is_a_restore_unless_it_has_only_the_schema() {
    for (option, grants_again) in
        ["--no-comments", "--schema-only"].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let fixture = empty();
        fixture.store.sql(&acl(&fixture, &fixture.url()));
        as_owner(&fixture, &format!("pg_dump --clean {option} app > dump; psql -qf dump")).done().code(0);
        if grants_again {
            fixture.store.sql(&acl(&fixture, &fixture.url()));
        }
        let is_restore = option != "--schema-only";
        fixture.run("job", &["true"]).done().code(0);
        let stored = "SELECT convert_from(value, 'UTF8')::json -> 'is_restored' FROM rlock.rlock_records";
        assert_eq!(fixture.store.sql(&format!("{stored} WHERE name = 'first-seen'")), is_restore.to_string());
    }
}
