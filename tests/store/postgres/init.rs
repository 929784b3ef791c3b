//! Only `init` and `import` create the tables. What everything else does without them.

use std::time::Duration;

use kit::{Directory, PgServer, until};
use rlock::clock::BootInstant;

use super::session::Session;
use super::{Fixture, as_owner, doctor, empty, init, used};

const MISSING: &str = "rlock's tables are missing; unless a restore is running, create them with `";

/// The schemas that have tables.
fn schemas(fixture: &Fixture) -> String {
    fixture.store.sql("SELECT string_agg(DISTINCT schemaname, ',') FROM pg_stat_user_tables")
}

#[test]
#[ignore = "needs PostgreSQL"]
fn whatever_locks_names_init_and_exits_78_after_the_store_timeout() {
    let fixture = empty();
    let began = BootInstant::now();
    let lines = ["run -k job true", "run -k job --skip true", "run -qk job --once v1 true", "acquire -k job --ttl=1h"];
    let runs = lines.map(|line| fixture.rlock(["--store-timeout=3s"].into_iter().chain(line.split(' '))).start());
    for run in runs {
        let said = run.done().code(78).stderr;
        assert!(said.lines().all(|line| line.contains(MISSING) && line.contains("rlock init")), "{said}");
        assert!(said.lines().last().unwrap().starts_with("rlock: not run: "), "{said}");
        assert!(BootInstant::now().since(began) >= Duration::from_secs(3), "{said}");
    }
    fixture.run("job", &["no-such-program"]).done().code(127);
    assert_eq!(schemas(&fixture), "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_last_try_that_is_cut_short_does_not_hide_the_cause() {
    let fixture = empty();
    let mut store = kit::open_unlogged(&fixture.url());
    let missing = store.inspect(&kit::key("job"), kit::after(60_000)).unwrap_err();
    assert_eq!(store.inspect(&kit::key("job"), kit::after(0)).unwrap_err(), missing);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn whatever_reads_names_init_without_waiting() {
    let fixture = empty();
    for line in ["status", "list", "inspect job", "ttl job", "history job", "stats", "metrics", "export", "check job"] {
        let done = fixture.rlock(line.split(' ').chain(["--store-timeout=1h"])).done().code(78);
        assert!((done.stdout + &done.stderr).contains(MISSING), "{line}");
    }
    assert!(doctor(&fixture, &fixture.url()).code(1).stdout.contains("rlock init"));
    assert_eq!(schemas(&fixture), "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_run_speaks_at_once_and_its_advice_lets_it_go_on() {
    for options in [&["-q"][..], &["-q", "--once=v1"]] {
        let fixture = empty();
        let run = fixture.run("job", &[options, &["--store-timeout=1h", "echo", "ran"]].concat()).start();
        // With -q, there is no progress line that could come instead.
        run.await_message();
        let said = fixture.rlock(["status"]).done().stderr;
        let advice = said.split('`').nth(1).unwrap().replace("rlock init", r#""$R" init"#);
        fixture.through("sh", &["-c", &advice]).done().assert_message(0, &["created the tables"]);
        assert_eq!(run.done().code(0).stdout, "ran\n");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn twenty_inits_create_the_tables_once_and_a_later_one_changes_nothing() {
    let fixture = Fixture::at(PgServer::empty("default_transaction_isolation = serializable"));
    fixture.store.sql("CREATE SCHEMA AUTHORIZATION app");
    for started in [(); 20].map(|()| fixture.rlock(["init"]).start()) {
        started.done().code(0);
    }
    assert_eq!(schemas(&fixture), "rlock");
    for run in [(); 20].map(|()| fixture.run("job", &["-c", "mkdir alone && rmdir alone"]).start()) {
        run.done().code(0);
    }
    let log = fixture.store.log();
    assert!(!log.contains("serialize") && !log.contains("already exists"), "{log}");

    let dump = || as_owner(&fixture, "pg_dump app | grep -v restrict").done().code(0).stdout;
    let before = dump();
    fixture.rlock(["init"]).done().is(0, "");
    assert_eq!(dump(), before);
}

#[test]
fn init_does_nothing_on_other_stores() {
    let fixture = kit::Fixture::<Directory>::new();
    let directory = fixture.path("new");
    let closed = ["redis", "etcd", "zk", "consul"].map(|scheme| format!("{scheme}://127.0.0.1:{}", kit::free_port()));
    for url in closed.into_iter().chain([format!("local:{}", directory.display())]) {
        fixture.rlock(["init"]).env("RLOCK_URL", url).done().is(0, "");
    }
    assert!(!directory.exists());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn import_creates_the_tables() {
    let fixture = used("");
    let run = || fixture.run("job", &["-q", "--once=v1", "echo", "ran"]).done();
    run().is(0, "ran\n");
    fixture.write("export", fixture.rlock(["export"]).done().code(0).stdout);
    fixture.store.sql("DROP SCHEMA rlock CASCADE");
    fixture.rlock(["import", "no-such-file"]).done().code(64);
    assert_eq!(schemas(&fixture), "");
    fixture.rlock(["import", "export"]).done().code(0);
    run().is(0, "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_run_that_meets_the_empty_database_waits_for_the_restore_and_its_records() {
    let fixture = used("");
    fixture.run("job", &["--once=v1", "true"]).done().code(0);
    fixture.store.sql("SET ROLE app; CREATE TABLE orders AS SELECT 7 AS id");
    as_owner(&fixture, "pg_dump app > dump").done().code(0);
    fixture.store.sql("DROP SCHEMA rlock CASCADE; DROP TABLE orders");
    let run = fixture.run("job", &["--once=v1", "--store-timeout=2m", "echo", "ran"]).start();
    run.await_message();
    as_owner(&fixture, "psql -qX --set=ON_ERROR_STOP=1 -f dump app").done().code(0);
    assert_eq!(run.done().code(0).stdout, "");
    assert_eq!(fixture.store.sql("TABLE orders"), "7");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_dump_from_between_init_and_the_first_run_shows_its_restore() {
    let fixture = empty();
    init(&fixture, &fixture.url()).code(0);
    as_owner(&fixture, "pg_dump -Fc app > dump; pg_restore --clean -d app dump").done().code(0);
    fixture.run("job", &["true"]).done().code(0);
    let stored = "SELECT convert_from(value, 'UTF8')::json -> 'is_restored' FROM rlock.rlock_records";
    assert_eq!(fixture.store.sql(&format!("{stored} WHERE name = 'first-seen'")), "true");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn new_tables_have_a_grace_only_beside_another_client() {
    for has_client in [false, true] {
        let fixture = empty();
        let _client = has_client.then(|| Session::open(&fixture.store, "shop")).map(|mut client| {
            client.run("SELECT");
            client
        });
        init(&fixture, &fixture.url()).code(0);
        assert_eq!(fixture.store.sql("TABLE rlock.rlock_epoch"), if has_client { "" } else { "1|0" });
    }
}

#[test]
#[ignore = "needs PostgreSQL; slow: outlasts a lease"]
fn without_tables_a_holder_goes_on_and_its_waiter_gives_up() {
    let fixture = used("");
    fixture.fifo("go");
    let holder = fixture.holder("job", &["--ttl=6s", "-c", "read x < go"]);
    let waiter = fixture.waiter("job", 1, &["--store-timeout=8s", "echo", "ran"]);
    fixture.store.sql("DROP SCHEMA rlock CASCADE");
    assert_eq!(waiter.done().code(78).stdout, "");
    assert_eq!(schemas(&fixture), "");
    init(&fixture, &fixture.url()).code(0);
    until("the holder has reclaimed its lock", || fixture.is_held("job"));
    fixture.go();
    assert_eq!(holder.done().code(0).stderr.matches(MISSING).count(), 1);
}
