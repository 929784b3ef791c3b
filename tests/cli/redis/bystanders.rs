//! Removing another program's key changes no key that the output does not name.

use std::collections::BTreeMap;

use kit::{Random, Server};

use super::Fixture;

const CLIENT: &str = "7d1b3f0e-8f0a-4e5b-9d53-0a5a1c1f2b3c";
const JOBS: [&str; 2] = ["507f1f77bcf86cd799439011", "0123456789abcdef01234567"];
const STEMS: [&str; 4] = ["order:42", "uniquejobs:ab", "shop:0123456789abcdef0123456789abcdef", "bull:mail:1"];
/// The names that libraries derive from a lock's name. The first three are the likeliest locks.
const FORMS: [&str; 14] = [
    "%:LOCKED",
    "lock:%",
    "%",
    "%:QUEUED",
    "%:PRIMED",
    "%:INFO",
    "%:GRABBED",
    "%:lock",
    "lock-signal:%",
    "redisson_lock_queue:{%}",
    "redisson_lock_timeout:{%}",
    "semaphore:%",
    "uniquejobs:digests",
    "uniquejobs:expiring_digests",
];

/// Each key's content, and whether it expires.
fn contents(fixture: &Fixture) -> BTreeMap<String, (Option<Vec<u8>>, bool)> {
    // PTTL is -1 for a key without an expiry, and -2 for a key that has expired since KEYS listed it.
    let state = |name: &str| (fixture.redis(&["DUMP", name]), fixture.redis::<i64>(&["PTTL", name]) != -1);
    fixture.redis::<Vec<String>>(&["KEYS", "*"]).into_iter().map(|name| (name.clone(), state(&name))).collect()
}

/// Stores a value of a random type under `name`. Its content resembles that of a lock.
fn store_any(fixture: &Fixture, random: &mut Random, name: &str, stem: &str) {
    let holder = format!("{CLIENT}:7");
    let word = random.pick(&[JOBS[0], JOBS[0], JOBS[1], CLIENT, &holder, stem, stem, "__write__", "1"]);
    let is_likely_hash = name.ends_with(":LOCKED") && !random.one_in(4);
    fixture.redis::<()>(&match if is_likely_hash { 0 } else { random.below(8) } {
        0 => vec!["HSET", name, word, "1"],
        1 => vec!["RPUSH", name, word],
        2 => vec!["SADD", name, word],
        3 => vec!["XADD", name, "*", word, "1"],
        4 | 5 => vec!["ZADD", name, "1", word, "2", "other"],
        _ => vec!["SET", name, word],
    });
    if random.one_in(4) {
        fixture.redis::<()>(&["EXPIRE", name, "3600"]);
    }
}

/// Returns how many further keys the removal has changed that existed before.
fn play(fixture: &Fixture, seed: u64) -> usize {
    let mut random = Random::new(seed);
    let stem = random.pick(&STEMS);
    let names = FORMS.map(|form| form.replace('%', stem));
    let choices = random.pick(&[1, 3, names.len()]);
    let key = &names[random.index(choices)];
    fixture.redis::<()>(&["FLUSHALL"]);
    for name in &names {
        if name == key || !random.one_in(3) {
            store_any(fixture, &mut random, name, stem);
        }
    }
    let before = contents(fixture);
    let said = fixture.rlock(["force-release", "--now", "--yes", key]).done().stderr;
    let after = contents(fixture);
    let result = said.lines().find(|line| line.starts_with("rlock: removed ")).unwrap_or_default();
    let mut further = 0;
    for name in before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name)) {
        // A key that existed may only go with the lock. A new key must expire.
        let (place, is_allowed) = match (before.get(name), after.get(name)) {
            (Some((_, did_expire)), Some((_, expires))) => (result, did_expire == expires && name.ends_with("digests")),
            (Some(_), None) => (result, name == key || stem != "order:42" && name == stem),
            (None, new) => (&*said, new.is_some_and(|(_, expires)| *expires)),
        };
        assert!(is_allowed && place.contains(&format!("`{name}`")), "RLOCK_SEED={seed} changes {name}:\n{said}");
        further += usize::from(name != key && before.contains_key(name));
    }
    further
}

#[test]
#[ignore = "needs Redis; slow: 10 s"]
fn a_removal_changes_no_key_that_it_does_not_name() {
    let fixture = Fixture::on(Server::start());
    let mut seeds = kit::seed()..;
    let mut further: usize =
        seeds.by_ref().take(kit::scaled(2000).try_into().unwrap()).map(|seed| play(&fixture, seed)).sum();
    while further == 0 {
        further = play(&fixture, seeds.next().unwrap());
    }
}
