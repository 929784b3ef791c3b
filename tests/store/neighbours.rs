//! Other applications' data around and below a key.

use std::collections::BTreeMap;

use kit::{Fixture, Random};

use crate::store::other_client::{Item, OtherClient};

on_consensus_stores!(no_subcommand_changes_data_and_data_blocks_no_run);

const ROUNDS: u64 = 3;

/// A name such as applications choose, and whether it may end with its writer. An ephemeral node that is named exactly
/// as a ZooKeeper lock is one.
fn name(random: &mut Random) -> (String, bool) {
    let sequence = format!("{:010}", random.below(1000));
    match random.below(8) {
        0 => ((1_735_120_000_000 + random.below(1000)).to_string(), true),
        1 => (format!("{:x}", random.bits() >> random.below(64)), true),
        2 => (random.below(100).to_string(), true),
        3 => (format!("{}{sequence}", random.pick(&["block-", "release-", "x-ray-", "item"])), true),
        4 => (format!("{}{sequence}", random.pick(&["lock-", "door-lock-", "lease-", "a__lock__", "x-7-"])), false),
        5 => (format!("{}/17351200000000000{:02}", random.pick(&["read", "write"]), random.below(100)), true),
        6 => (format!("{:08x}-0000-0000-0000-000000000000", random.below(1 << 32)), true),
        _ => (random.pick(&["config", "host1", ".lock-file", "log"]).into(), true),
    }
}

fn data(key: &str, random: &mut Random) -> Vec<Item> {
    let mut items = BTreeMap::new();
    for _ in 0..16 {
        let (name, may_be_leased) = name(random);
        let place = random.pick(&["/", "/", "/", "/", "/more/", "-", "."]);
        // Without a value, a name of hexadecimal digits is how a mirror shows a lock.
        let is_empty = random.one_in(4) && name.bytes().all(|byte| byte.is_ascii_digit());
        let value = if is_empty { "" } else { random.pick(&["x", "10.0.0.1:80", r#"{"id":1}"#]) };
        items.insert(format!("{key}{place}{name}"), (value.into(), may_be_leased && random.one_in(3)));
    }
    items.insert(key.into(), ("the key's own value".into(), false));
    items.into_iter().map(|(path, (value, is_leased))| (path, value, is_leased)).collect()
}

fn use_key<P: OtherClient>(fixture: &Fixture<P>, key: &str) {
    let rlock = |line: &str| fixture.rlock(line.replace('#', key).split(' ')).done();
    rlock("list #*").is(0, "");
    for line in ["run -n -k # true", "run -n -k # --permits=2 true", "run -k # --once=a true"] {
        rlock(line).is(0, "");
    }
    for (line, code) in [("inspect #", 1), ("ttl #", 1), ("check # --max-age=1h", 0), ("history #", 0), ("metrics", 0)]
    {
        rlock(line).code(code);
    }
    rlock("doctor -k #");
    rlock("force-release -y --now #").assert_message(0, &["was not held"]);
    let holder = fixture.holder(key, &["sleep", "600"]);
    let waiter = fixture.waiter(key, 1, &["-q", "true"]);
    rlock("force-release -y --now #").code(0);
    holder.done().code(79);
    waiter.done().is(0, "");
    if fixture.features().detached {
        let claim = rlock("acquire --ttl=30s -n -k #").code(0).stdout;
        for subcommand in ["renew", "release", "release"] {
            fixture.rlock([subcommand, claim.trim()]).done().is(0, "");
        }
    }
}

#[expect(clippy::print_stdout, reason = "the seed repeats a failure")]
fn no_subcommand_changes_data_and_data_blocks_no_run<P: OtherClient>(fixture: &Fixture<P>) {
    let seed = kit::seed();
    println!("seed {seed}");
    for round in 0..ROUNDS {
        let key = format!("app{round}/orders");
        let items = data(&key, &mut Random::of(&[seed, round]));
        fixture.store.write(&items);
        use_key(fixture, &key);
        let stored = fixture.store.read();
        for (path, value, _) in &items {
            assert_eq!(stored.get(path), Some(value), "{path}");
        }
        let is_data = |path: &str| items.iter().any(|(item, ..)| item.starts_with(path));
        // `release` leaves Consul a tombstone for a while, among the files of `consul lock`.
        let added = stored.keys().filter(|path| path.starts_with(&key) && !path.contains("/.released-"));
        assert_eq!(added.filter(|path| !is_data(path)).collect::<Vec<_>>(), [""; 0]);
    }
}
