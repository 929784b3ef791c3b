//! Keys that hold another program's value.

use kit::{Server, ample, key, open};
use rlock::claim::AcquireResult;
use rlock::store::{Backend, Foreign, ForeignKind};

use crate::store::support::{StoreExt as _, is_misconfigured, run};

fn seen(store: &mut dyn Backend, text: &str) -> Foreign {
    store.status(text).foreign.expect(text)
}

#[test]
#[ignore = "needs Redis"]
fn every_type_is_recognised() {
    let server = Server::start();
    let (mut store, _) = open(&server.url());
    let redisson = "7d1b3f0e-8f0a-4e5b-9d53-0a5a1c1f2b3c:41";
    let long = "x".repeat(5000);
    let wide = "w".repeat(100);
    for (name, command, kind, what) in [
        (
            "a1",
            &["SET", "a1", "2b8fd0a6c3f611ee8a6a0242ac120002", "PX", "60000"][..],
            "string",
            "another program's string",
        ),
        ("qo_a2", &["SET", "qo_a2", "1764536400"], "string", "celery-once"),
        ("a3", &["SET", "a3", ""], "string", "another program's string"),
        ("a4", &["SET", "a4", r#"{"rlock":2,"more":true}"#], "string", "newer rlock"),
        ("a5", &["SET", "a5", &long], "string", "5000 bytes"),
        ("b1", &["HSET", "b1", redisson, "1"], "hash", "thread 41"),
        ("b2", &["HSET", "b2", "mode", "read", redisson, "1"], "hash", "Redisson read-write lock (read)"),
        ("b3", &["HSET", "b3", "f", &wide], "hash", "with 1 field"),
        ("c1", &["RPUSH", "c1", "x", "y"], "list", "2 elements"),
        ("d1", &["SADD", "d1", "x"], "set", "with 1 member"),
        ("e1", &["ZADD", "e1", "5", "__write__"], "zset", "Symfony"),
        ("e2", &["ZADD", "e2", "5", "x", "6", "y"], "zset", "2 members"),
        ("f1", &["XADD", "f1", "*", "a", "b"], "stream", "with 1 entry"),
    ] {
        run(&server, command);
        let found = seen(&mut *store, name);
        assert_eq!(found.kind, ForeignKind::Value(kind.into()), "{name}");
        assert!(found.what.contains(what), "{name}: {}", found.what);
        assert!(!found.what.contains(" 1 ") || !found.what.ends_with('s'), "{name}: {}", found.what);
        assert_eq!(found.left.is_some(), name == "a1", "{name}");
        let shown = !matches!(name, "a3" | "a5" | "b3" | "c1" | "d1" | "e1" | "e2" | "f1");
        assert_eq!(found.value.is_empty(), !shown, "{name}");
        // The value blocks the key, without a WRONGTYPE error.
        let result = store.try_acquire(name, 1);
        assert_eq!(result, Ok(AcquireResult::Busy { count: 0, holders: vec![] }), "{name}");
    }
    assert_eq!(seen(&mut *store, "b1").value, format!("{redisson}=1").into_bytes());
}

#[test]
#[ignore = "needs Redis"]
fn only_what_was_shown_is_removed() {
    let server = Server::start();
    let (mut store, _) = open(&server.url());
    for (set, change) in [
        (&["SET", "k", "x y"][..], &["SET", "k", "x z"][..]),
        (&["SET", "k", ""], &["RPUSH", "k", "x"]),
        (&["HSET", "k", "f", "1", "g", "2"], &["HSET", "k", "g", "3"]),
        (&["HSET", "k", "f", "1"], &["HSET", "k", "g", "3"]),
        (&["HSET", "k", "f", "1", "g", "2"], &["HDEL", "k", "g"]),
    ] {
        run(&server, &["DEL", "k"]);
        run(&server, set);
        let shown = seen(&mut *store, "k");
        if change[0] == "RPUSH" {
            run(&server, &["DEL", "k"]);
        }
        run(&server, change);
        assert_eq!(store.remove_foreign(&key("k"), &shown, ample()), Ok(false), "{change:?}");
        assert!(store.status("k").foreign.is_some());
        run(&server, &["DEL", "k"]);
        run(&server, set);
        assert_eq!(store.remove_foreign(&key("k"), &shown, ample()), Ok(true), "{set:?}");
        assert!(store.status("k").is_free());
        assert_eq!(store.remove_foreign(&key("k"), &shown, ample()), Ok(false));
    }
    let long = "x".repeat(5000);
    for set in [&["RPUSH", "k", "x"][..], &["SET", "k", &long], &["HSET", "k", "f", &long]] {
        run(&server, &["DEL", "k"]);
        run(&server, set);
        let shown = seen(&mut *store, "k");
        assert!(shown.seen.is_empty());
        is_misconfigured(store.remove_foreign(&key("k"), &shown, ample()), "redis-cli");
    }
}
