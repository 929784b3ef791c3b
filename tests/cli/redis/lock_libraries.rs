//! What docs/reference/scripts.md says of lock libraries on one key: their requests against a key that rlock holds, and rlock
//! waiting for a key of theirs.

use nix::sys::signal::Signal;
use redis::Value;

use super::Fixture;

/// How nearly all libraries release.
const COMPARE_AND_DELETE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
/// Redisson's acquire check; returns the error instead of raising it.
const REDISSON: &str = "local held = redis.pcall('HEXISTS', KEYS[1], ARGV[1]) return held.err or 'no error'";
/// `ShedLock` releases after its lease expired, and another program takes the key before the holder's next renewal.
const DELETE_AND_TAKE: &str =
    "redis.call('DEL', KEYS[1]) return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 60000)";

#[test]
#[ignore = "needs Redis"]
fn library_requests_see_a_held_key() {
    let fixture = Fixture::new();
    let run = fixture.holder("lock:job", &["--", "sleep", "100"]);
    let held = || fixture.redis::<i64>(&["EXISTS", "lock:job"]) == 1;
    assert_eq!(fixture.redis::<Value>(&["SET", "lock:job", "x", "NX", "PX", "9000"]), Value::Nil);
    assert_eq!(fixture.redis::<i64>(&["SETNX", "lock:job", "x"]), 0);
    assert_eq!(fixture.redis::<i64>(&["EVAL", COMPARE_AND_DELETE, "1", "lock:job", "x"]), 0);
    assert!(fixture.redis::<String>(&["EVAL", REDISSON, "1", "lock:job", "x:1"]).contains("WRONGTYPE"));
    assert!(held());
    run.signal(Signal::SIGTERM);
    run.done().died(Signal::SIGTERM);
    assert!(!held());
    // python-redis-lock sleeps on this list, which only its own release fills.
    assert_eq!(fixture.redis::<i64>(&["EXISTS", "lock-signal:job"]), 0);
}

#[test]
#[ignore = "needs Redis"]
fn a_release_that_does_not_compare_takes_the_key_from_its_next_holder() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["SET", "job", "theirs", "NX", "PX", "300"]);
    let run = fixture.run("job", &["-q", "--", "sh", "-c", "echo x > began; exec sleep 100"]).start();
    fixture.written("began");
    assert_eq!(fixture.redis::<String>(&["EVAL", DELETE_AND_TAKE, "1", "job", "another"]), "OK");
    run.done().assert_message(79, &["`job`", "the key is now held by"]);
    assert_eq!(fixture.redis::<String>(&["GET", "job"]), "another");
}
