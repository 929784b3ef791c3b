//! The database's other users: its subscribers, its backups, its statistics and its standbys.

use kit::{PgServer, until};
use nix::sys::signal::Signal;

use super::{Fixture, acl, as_owner, doctor, empty, init, used};
use crate::store::support::{StoreExt as _, runs};

#[test]
#[ignore = "needs PostgreSQL"]
fn tables_join_a_publication_only_when_asked_to() {
    let fixture = Fixture::at(PgServer::empty("wal_level = logical"));
    let (publisher, subscriber) = (&fixture.store, PgServer::empty(""));
    subscriber.sql("CREATE TABLE orders (id int PRIMARY KEY)");
    publisher.sql("CREATE TABLE orders (id int PRIMARY KEY); CREATE PUBLICATION everything FOR ALL TABLES");
    let source = format!("host=127.0.0.1 port={} user=postgres dbname=app", publisher.port);
    subscriber.sql(&format!("CREATE SUBSCRIPTION copy CONNECTION '{source}' PUBLICATION everything"));
    let replicates = |id: u32| {
        publisher.sql(&format!("INSERT INTO orders VALUES ({id})"));
        until("the order has come", || subscriber.sql("SELECT max(id) FROM orders") == id.to_string());
        until("all is copied", || subscriber.sql("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel") == "t");
    };
    init(&fixture, &fixture.url()).assert_message(78, &["publication `everything`", "doctor --acl"]);
    assert!(doctor(&fixture, &fixture.url()).stdout.contains("would send rlock's tables"));
    replicates(1);

    let statements = acl(&fixture, &fixture.url());
    subscriber.sql(&statements);
    assert!(publisher.psql("app", &statements).done().code(0).stderr.contains("publication everything"));
    fixture.run("job", &["--once=v1", "true"]).done().code(0);
    assert!(doctor(&fixture, &fixture.url()).code(0).stdout.contains("sends rlock's tables"));
    replicates(2);
    subscriber.sql("ALTER SUBSCRIPTION copy REFRESH PUBLICATION");
    replicates(3);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn only_a_publication_that_would_get_the_tables_is_an_obstacle() {
    let fixture = empty();
    let server = &fixture.store;
    server.sql("CREATE TABLE orders (id int PRIMARY KEY); CREATE PUBLICATION one FOR TABLE orders");
    if server.sql("SELECT current_setting('server_version_num')::int >= 150000") == "t" {
        server.sql("CREATE PUBLICATION shop FOR TABLES IN SCHEMA public");
        let url = format!("{}?rlock-schema=public", fixture.url());
        init(&fixture, &url).assert_message(78, &["publication `shop`,"]);
    }
    init(&fixture, &fixture.url()).is(0, "");
    fixture.run("job", &["true"]).done().code(0);
    assert!(!doctor(&fixture, &fixture.url()).code(0).stdout.contains("publication"));
    server.sql("CREATE PUBLICATION later FOR ALL TABLES");
    init(&fixture, &fixture.url()).is(0, "");
    fixture.run("job", &["--once=v1", "true"]).done().code(0);
    assert!(doctor(&fixture, &fixture.url()).code(0).stdout.contains("publication `later` sends"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_owner_can_dump_the_database_whoever_has_created_the_tables() {
    let fixture = empty();
    let server = &fixture.store;
    server.sql("CREATE USER jobs PASSWORD 'x'");
    let url = fixture.url().replace("app@", "jobs:x@");
    let works = |line| {
        fixture.run("job", &["true"]).env("RLOCK_URL", &url).done().code(0);
        as_owner(&fixture, line).done().code(0);
    };
    server.sql(&acl(&fixture, &url));
    works("pg_dump -Fc app > dump; pg_restore --clean -d app dump");

    server.sql("DROP SCHEMA rlock CASCADE; GRANT CREATE ON DATABASE app TO jobs");
    init(&fixture, &url).code(0);
    works("pg_dump app > dump");

    // As 0.3.0 has left them.
    server.sql("REVOKE ALL ON SCHEMA rlock FROM pg_database_owner");
    server.sql("REVOKE ALL ON rlock.rlock_records_created_seq, rlock.rlock_records FROM pg_database_owner");
    assert!(doctor(&fixture, &url).code(0).stdout.contains("pg_dump"));
    server.sql(&acl(&fixture, &url));
    works("pg_dump app > dump");
    assert!(!doctor(&fixture, &url).code(0).stdout.contains("pg_dump"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn runs_add_no_statements_to_the_statistics() {
    let fixture = used("shared_preload_libraries = pg_stat_statements");
    let server = &fixture.store;
    server.sql("CREATE EXTENSION pg_stat_statements");
    let count = |condition| {
        let query = format!("SELECT count(*) FROM pg_stat_statements WHERE userid = 'app'::regrole AND {condition}");
        server.sql(&query).parse::<u32>().unwrap()
    };
    for track in ["top", "all"] {
        server.set("pg_stat_statements.track", track);
        server.sql("SELECT pg_stat_statements_reset()");
        let run = |nth| fixture.run("job", &["-q", &format!("--once={track}{nth}"), "sleep", "0.15"]).start();
        for round in 0..3 {
            for run in [0, 1, 2, 3, 4].map(|nth| run(round * 5 + nth)) {
                run.done().code(0);
            }
        }
        assert_eq!(count("query ~ '^LISTEN|^SET.*timeout'"), 0);
        assert!(count("true") < 50, "{}", server.sql("SELECT calls, query FROM pg_stat_statements"));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_waiter_hears_the_channel_of_its_claim() {
    let fixture = used("");
    let [mut holder, mut waiter] = runs(&fixture.url());
    holder.acquire("job", 1);
    waiter.enqueue("job", 2);
    waiter.stays_asleep("job", 2);
    // 0.3.0 knows no other.
    fixture.store.sql(&format!("NOTIFY rlock_{}", kit::id(2)));
    waiter.is_woken("job", 2);
}

#[test]
#[ignore = "slow: needs PostgreSQL, and waits for a commit to hang"]
fn doctor_fails_without_the_synchronous_standby_whoever_else_is_connected() {
    let fixture = used("");
    let server = &fixture.store;
    let standby = server.standby();
    let is_away = || doctor(&fixture, &fixture.url()).stdout.contains("standby is away");
    for (names, expected) in [("other", true), ("ANY 2 (*)", true), ("FIRST 1 (other, \"WalReceiver\")", false)] {
        server.set("synchronous_standby_names", names);
        doctor(&fixture, &fixture.url()).code(expected.into());
        assert_eq!(is_away(), expected, "{names}");
    }
    standby.signal(Signal::SIGSTOP);
    let _hung = as_owner(&fixture, "exec psql -c 'CREATE TABLE orders ()'").start();
    until("doctor has noticed", is_away);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn hosted_failovers_are_allowed_for() {
    let mut fixture = used("");
    let advice = |ttl| fixture.rlock(["doctor", "--accept=fsync,ttl", ttl]).done().code(0).stdout;
    assert!(!advice("--ttl=30s").contains("RDS"));
    fixture.store.sql("CREATE ROLE rdsadmin");
    assert!(advice("--ttl=30s").contains("pass --ttl 200s") && !advice("--ttl=200s").contains("RDS"));

    // Aurora has this function, and keeps unlogged tables.
    fixture.store.sql("CREATE FUNCTION pg_catalog.aurora_version() RETURNS text RETURN '15'");
    fixture.store.sql("ALTER TABLE rlock.rlock_epoch SET LOGGED");
    let epoch = |fixture: &Fixture| {
        fixture.run("job", &["true"]).done().code(0);
        fixture.store.sql("SELECT began_ms FROM rlock.rlock_epoch")
    };
    let before = epoch(&fixture);
    assert_eq!(epoch(&fixture), before);
    fixture.store.crash_and_restart();
    assert_ne!(epoch(&fixture), before);
    assert!(!fixture.rlock(["inspect", "--recovery-grace=1ms", "job"]).done().stdout.contains("grace"));
}
