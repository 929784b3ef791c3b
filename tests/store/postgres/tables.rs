//! The tables: who may use them, and what keeps their answers true.

use kit::id;

use super::{doctor, empty, init, used};
use crate::store::support::StoreExt as _;

#[test]
#[ignore = "needs PostgreSQL"]
fn the_printed_rights_are_enough_and_roles_exclude_each_other() {
    let fixture = empty();
    fixture
        .store
        .sql("CREATE USER \"o'\"\"ne\" PASSWORD 'x'; CREATE USER two PASSWORD 'x'; CREATE USER reader PASSWORD 'x'");
    let url = |role: &str| fixture.url().replace("app@", &format!("{role}:x@"));
    let by = |role, line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", url(role)).done();
    for role in ["o'%22ne", "two"] {
        init(&fixture, &url(role)).assert_message(77, &["doctor --acl"]);
        assert!(doctor(&fixture, &url(role)).code(1).stdout.contains("cannot lock"));
        fixture.store.sql(&by(role, "doctor --acl *").code(0).stdout);
        doctor(&fixture, &url(role)).code(0);
        init(&fixture, &url(role)).is(0, "");
        fixture.store.sql("DELETE FROM rlock.rlock_epoch");
        by(role, "run -k job --once v1 --supersede=1 --again true").code(0);
    }
    by("reader", "run -k job true").assert_message(77, &["doctor --acl"]);
    by("o'%22ne", "acquire -k job --ttl=1h").code(0);
    by("two", "run -n -k job true").code(75);
    fixture.store.sql(&by("reader", "doctor --acl * --for status,inspect").code(0).stdout);
    for line in ["inspect -v job", "list", "history job", "stats", "metrics"] {
        assert!(!by("reader", line).code(0).stdout.is_empty());
    }
    by("reader", "force-release --yes job").code(77);

    fixture.store.sql("ALTER TABLE rlock.rlock_claims ENABLE ROW LEVEL SECURITY");
    by("two", "inspect job").assert_message(77, &["row-level security"]);
    fixture.store.sql("ALTER TABLE rlock.rlock_claims DISABLE ROW LEVEL SECURITY");
    by("two", "force-release --yes job").code(0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn no_text_of_a_user_becomes_sql() {
    let fixture = used("log_statement = all\nstandard_conforming_strings = off\nbytea_output = escape");
    let text = "'); SELECT $$ü\\\"--x";
    for printed in ["ran\n", ""] {
        fixture.run(text, &["-q", "--label", text, "--once", text, "echo", "ran"]).done().is(0, printed);
    }
    let entry = &fixture.rlock(["history", "--json"]).done().json().pop().unwrap();
    assert_eq!([&entry["key"], &entry["label"]], [text; 2]);
    assert!(!fixture.store.log().contains("SELECT $$"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn what_cannot_be_read_is_refused_and_left_alone() {
    let fixture = used("");
    fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0);
    fixture.store.sql("UPDATE rlock.rlock_format SET version = 2");
    fixture.run("free", &["true"]).done().assert_message(78, &["format `2`", "newer rlock"]);
    fixture
        .store
        .sql("UPDATE rlock.rlock_format SET version = 1; UPDATE rlock.rlock_claims SET value = '{}' WHERE key = 'job'");
    let refusal = fixture.run("job", &["true"]).done().code(78).stderr;
    fixture.store.sql(refusal.rsplit_once("run: ").unwrap().1);
    fixture.run("job", &["-n", "true"]).done().code(0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn tables_of_another_format_are_not_written() {
    let fixture = used("");
    fixture.store.sql("UPDATE rlock.rlock_format SET version = 2; TRUNCATE rlock.rlock_records");
    fixture.run("job", &["no-such-program"]).done().code(127);
    fixture.run("job", &["true"]).done().assert_message(78, &["format `2`"]);
    assert_eq!(fixture.store.sql("SELECT count(*) FROM rlock.rlock_records"), "0");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn tombstones_and_unused_keys_do_not_pile_up() {
    let fixture = used("");
    let mut store = kit::open_unlogged(&fixture.url());
    let keys = || fixture.store.sql("SELECT string_agg(key, ',' ORDER BY key) = 'held,job,new' FROM rlock.rlock_keys");
    store.acquire("held", 1);
    store.acquire("job", 2);
    store.release("job", 2);
    fixture.store.sql(
        "UPDATE rlock.rlock_keys SET kept_until_ms = 1 WHERE key <> 'held'; \
         UPDATE rlock.rlock_claims SET until_ms = 1, \
           value = jsonb_set(convert_from(value, 'UTF8')::jsonb, '{mark,until_ms}', '1')::text::bytea WHERE role = 'ended'",
    );
    store.acquire("job", 3);
    store.release("job", 3);
    store.acquire("new", 32);
    assert_eq!(keys(), "t");
    let claims = fixture.store.sql("SELECT claim FROM rlock.rlock_claims ORDER BY claim");
    assert_eq!(claims, [1, 3, 32].map(|claim| id(claim).to_string()).join("\n"));
}
