//! Each fixture has what a release stored for the same few jobs, and what it printed about them. The present build
//! must print the same, respect the holders, and continue the tokens.
//!
//! Never edit a fixture: what a release has stored does not change.

mod ci_jobs;
mod consul;
mod etcd;
mod export;
mod freezes;
mod jobs;
pub(crate) mod local;
mod mirror;
mod options;
mod postgres;
mod records;
mod recovery;
mod redis;
mod reports;
mod schedules;
mod steps;
mod zk;

use std::collections::BTreeMap;

use kit::{ConsulPrefix, Directory, Etcd, Fixture, Running, TestStore, ZooKeeper, until};
use rlock::claim::Entry;
use serde_json::Value;

use self::postgres::Database;
use self::redis::Servers;
use self::reports::{add_report, assert_reports_alike, report, totals};
use crate::upgrade::Build::{Latest, Present};
use crate::upgrade::snapshot::Snapshot;

/// A store's clock is set this far before the capture, so no heartbeat expires and the clock yields no greater token.
/// But the first write to a key leaves its waiters 10 s, so check its queue at once.
const EARLIER_MS: u64 = 600_000;
/// Where it can be set, it is this far behind during a capture, which shows at once that a fixture's age does not matter.
const AGE_MS: u64 = 1000 * 24 * 3_600_000;
/// A key that is free again, and needs escaping.
const PAST: &str = "past:a/ü";

/// The tokens that a store has renumbered on loading, because they are its own revisions.
type Tokens = BTreeMap<u64, u64>;

/// A store whose content can be saved and loaded.
pub(crate) trait Stored: TestStore {
    /// More waiters than this add nothing new.
    const WAITERS: usize = 2;

    fn dump(&self, snapshot: &mut Snapshot);
    fn load(&self, snapshot: &Snapshot) -> Tokens;

    /// Does nothing on a store whose content is given present times instead.
    fn set_clock(&self, _now_ms: u64) {}
}

/// Starts a run of the latest release, and waits until its command runs.
fn start(fixture: &Fixture<impl TestStore>, options: &str) -> Running {
    fixture.write("started", "");
    let run = Latest.run(fixture, &format!("{options} --ttl 1h"), "echo yes > started; exec sleep 1000").start();
    fixture.written("started");
    run
}

/// Runs the jobs. Returns their keys, and the runs that still hold or wait.
fn run_jobs<P: Stored>(fixture: &Fixture<P>) -> (Vec<&'static str>, Vec<Running>) {
    // These go first, since they take a while and leave no waiters.
    let mut keys = jobs::run_jobs(fixture);
    schedules::run_jobs(fixture);
    keys.extend(fixture.features().detached.then(|| freezes::run_jobs(fixture)));
    keys.extend([PAST, "job", "a/b", "pool"]);
    Latest.on(fixture, &format!("run -k {PAST} true")).done().code(0);
    Latest.on(fixture, &format!("run -k {PAST} false")).done().code(1);
    let pool = if fixture.has_permits() { "-k pool --permits 2" } else { "-k pool -s" };
    let mut runs = Vec::from(["-k job --label nightly", "-k a/b", pool, pool].map(|options| start(fixture, options)));
    Latest.on(fixture, "run -k job --skip true").done().code(0);
    let waiters = if fixture.features().ordered { P::WAITERS } else { 0 };
    for position in 1..=waiters {
        let kind = if position == 2 { "-s" } else { "-x" };
        runs.push(Latest.on(fixture, &format!("run -k job --ttl 1h {kind} true")).start());
        fixture.waiting("job", position);
    }
    if fixture.features().detached {
        Latest.on(fixture, "run -k kept --hold-at-least 1h true").done().code(0);
        // The first claim leaves a tombstone.
        let claim = Latest.on(fixture, "acquire --ttl=30s -k step").done().code(0).stdout;
        Latest.with(fixture, &["release", claim.trim()]).done().code(0);
        Latest.on(fixture, "acquire -k step --ttl 1h").done().code(0);
        // A step leaves the directory of its turn beside the claim file.
        let claim = Latest.on(fixture, "acquire -k adopted --ttl 1h").done().code(0).stdout;
        Latest.on(fixture, "run -k adopted true").env("RLOCK_CLAIM", claim.trim()).done().code(0);
        keys.extend(["kept", "step", "adopted"]);
    }
    keys.extend(options::run_jobs(fixture, &mut runs));
    (keys, runs)
}

fn capture<P: Stored>(name: &str) {
    let fixture = Fixture::<P>::new();
    Latest.on(&fixture, "init").done().code(0);
    let ci_job = fixture.features().detached.then(|| ci_jobs::run_jobs(&fixture));
    let (mut keys, _runs) = run_jobs(&fixture);
    keys.extend(ci_job.iter().flat_map(|_| ci_jobs::KEYS));
    for key in &keys {
        // Some stores log a grant only after the command has started.
        let is_logged =
            |held: &Entry| report(Latest, &fixture, &format!("history {key}")).contains(&held.id.to_string());
        until("the grants are logged", || fixture.inspect(key).holders.iter().all(is_logged));
    }
    let mut snapshot = Snapshot::default();
    fixture.store.dump(&mut snapshot);
    for key in keys {
        add_report(&mut snapshot, &fixture, &format!("inspect {key}"));
        add_report(&mut snapshot, &fixture, &format!("history {key}"));
        snapshot.add(&format!("metrics {key}"), &totals(Latest, &fixture, key));
    }
    for line in jobs::REPORTS {
        add_report(&mut snapshot, &fixture, line);
    }
    schedules::add_reports(&mut snapshot, &fixture);
    export::add_file(&mut snapshot, &fixture);
    snapshot.save(name);
}

/// How many runs wait for `key` in every fixture of this store, if any do.
fn least_waiters(fixture: &Fixture<impl TestStore>, key: &str) -> Option<usize> {
    match key {
        "job" => Some(2),
        "deploy" => Some(1),
        _ => None,
    }
    .filter(|_| fixture.features().ordered)
}

/// Loads a fixture into a new store and checks it. Returns the store as the checks left it.
fn check<P: Stored>(text: &str) -> Fixture<P> {
    let snapshot = Snapshot::parse(text);
    if snapshot.all("status").next().is_some() {
        jobs::check::<P>(&snapshot);
    }
    let fixture = Fixture::<P>::new();
    let tokens = fixture.store.load(&snapshot);
    for section in snapshot.all("inspect") {
        assert_reports_alike(&fixture, section, &tokens);
        if let Some(least) = least_waiters(&fixture, &section.words[1]) {
            let then: Value = serde_json::from_str(&section.text).unwrap();
            let queue = fixture.inspect(&section.words[1]).queue;
            assert_eq!(queue.len(), then["queue"].as_array().unwrap().len());
            assert!(queue.len() >= least);
        }
    }
    for section in snapshot.all("history") {
        // A log keeps the tokens that it was written with.
        assert_reports_alike(&fixture, section, &Tokens::new());
    }
    for section in snapshot.all("metrics") {
        let now = totals(Present, &fixture, &section.words[1]);
        assert!(section.text.lines().all(|then| now.lines().any(|line| line == then)), "{now}\n{}", section.text);
    }
    if snapshot.all("inspect").any(|section| section.words[1] == "once") {
        options::check(&fixture);
    }
    if snapshot.mentions("outlived") {
        ci_jobs::check(&fixture);
    }
    if snapshot.mentions(freezes::KEY) {
        freezes::check(&fixture);
    }
    if snapshot.mentions("slashed") {
        assert_eq!(Present.run(&fixture, "-k /slashed --once done", "echo ran").done().code(0).stdout, "");
    }
    let listed = fixture.keys();
    for section in snapshot.all("inspect") {
        let key = &section.words[1];
        let then: Value = serde_json::from_str(&section.text).unwrap();
        let status = fixture.inspect(key);
        let is_held = !then["free"].as_bool().unwrap();
        if is_held {
            assert!(listed.contains(key), "{key}: {listed:?}");
            Present.with(&fixture, &["run", "-n", "-k", key, "true"]).done().code(75);
        }
        if least_waiters(&fixture, key).is_some() {
            // Its waiters would get it next.
            continue;
        }
        if key == "step" {
            let claim = format!("{}@step", then["holders"][0]["claim"].as_str().unwrap());
            Present.with(&fixture, &["renew", &claim]).done().code(0);
            Present.with(&fixture, &["release", &claim]).done().code(0);
        } else if key == freezes::KEY {
            Present.with(&fixture, &["unfreeze", key]).done().code(0);
        } else if is_held {
            Present.with(&fixture, &["force-release", "--now", "--yes", key]).done().code(0);
        }
        let last = then["token"].as_u64().map_or(0, |token| *tokens.get(&token).unwrap_or(&token));
        assert!(Present.token(&fixture, key) > last.max(status.last_token), "{key}");
    }
    fixture
}

#[test]
fn reads_the_directory_of_0_1_0_build_1() {
    check::<Directory>(local::V0_1_0_BUILD_1);
}

#[test]
fn reads_the_directory_of_0_1_0_build_2() {
    check::<Directory>(local::V0_1_0_BUILD_2);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_1_0_build_1() {
    let text = include_str!("fixtures/3073d74-redis.txt");
    let fixture = check::<Servers<1>>(text);
    // That release kept a log, but could not show it.
    let history = Present.with(&fixture, &["history", "--json", PAST]).done().code(0).json();
    let events: Vec<_> = history.iter().map(|entry| entry["event"].as_str().unwrap()).collect();
    assert_eq!(events[..4], ["acquired", "released", "acquired", "released"]);
    let last =
        Snapshot::parse(text).get(&["redis", "0", "SET", &format!("{PAST}:rlock1:token:{{{PAST}}}")]).text.clone();
    assert_eq!(history[3]["token"].to_string(), last);
    assert_eq!(history[3]["cmd"], "false");
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_1_0_build_2() {
    check::<Servers<1>>(include_str!("fixtures/2b857de-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_1_0_build_2() {
    check::<Servers<3>>(include_str!("fixtures/2b857de-quorum.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_1_0_build_2() {
    check::<Etcd>(include_str!("fixtures/2b857de-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_1_0_build_2() {
    check::<ZooKeeper>(include_str!("fixtures/2b857de-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_1_0_build_2() {
    check::<ConsulPrefix>(include_str!("fixtures/2b857de-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_2_0() {
    check::<Directory>(local::V0_2_0);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_2_0() {
    check::<Servers<1>>(include_str!("fixtures/4c7f1f7-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_2_0() {
    check::<Servers<3>>(include_str!("fixtures/4c7f1f7-quorum.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_2_0() {
    check::<Etcd>(include_str!("fixtures/4c7f1f7-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_2_0() {
    check::<ZooKeeper>(include_str!("fixtures/4c7f1f7-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_2_0() {
    check::<ConsulPrefix>(include_str!("fixtures/4c7f1f7-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_3_0() {
    check::<Directory>(local::V0_3_0);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_3_0() {
    check::<Servers<1>>(include_str!("fixtures/6ddf7f6-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_3_0() {
    check::<Servers<3>>(include_str!("fixtures/6ddf7f6-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_the_postgres_tables_of_0_3_0() {
    check::<Database>(include_str!("fixtures/6ddf7f6-postgres.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_3_0() {
    check::<Etcd>(include_str!("fixtures/6ddf7f6-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_3_0() {
    check::<ZooKeeper>(include_str!("fixtures/6ddf7f6-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_3_0() {
    check::<ConsulPrefix>(include_str!("fixtures/6ddf7f6-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_4_0() {
    check::<Directory>(local::V0_4_0);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_4_0() {
    check::<Servers<1>>(include_str!("fixtures/0effb77-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_4_0() {
    check::<Servers<3>>(include_str!("fixtures/0effb77-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_the_postgres_tables_of_0_4_0() {
    check::<Database>(include_str!("fixtures/0effb77-postgres.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_4_0() {
    check::<Etcd>(include_str!("fixtures/0effb77-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_4_0() {
    check::<ZooKeeper>(include_str!("fixtures/0effb77-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_4_0() {
    check::<ConsulPrefix>(include_str!("fixtures/0effb77-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_5_0() {
    check::<Directory>(local::V0_5_0);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_5_0() {
    check::<Servers<1>>(include_str!("fixtures/a0ee2a31-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_5_0() {
    check::<Servers<3>>(include_str!("fixtures/a0ee2a31-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_the_postgres_tables_of_0_5_0() {
    check::<Database>(include_str!("fixtures/a0ee2a31-postgres.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_5_0() {
    check::<Etcd>(include_str!("fixtures/a0ee2a31-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_5_0() {
    check::<ZooKeeper>(include_str!("fixtures/a0ee2a31-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_5_0() {
    check::<ConsulPrefix>(include_str!("fixtures/a0ee2a31-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_6_0() {
    check::<Directory>(local::V0_6_0);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_6_0() {
    check::<Servers<1>>(include_str!("fixtures/1bd7dd45-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_6_0() {
    check::<Servers<3>>(include_str!("fixtures/1bd7dd45-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_the_postgres_tables_of_0_6_0() {
    check::<Database>(include_str!("fixtures/1bd7dd45-postgres.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_6_0() {
    check::<Etcd>(include_str!("fixtures/1bd7dd45-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_6_0() {
    check::<ZooKeeper>(include_str!("fixtures/1bd7dd45-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_6_0() {
    check::<ConsulPrefix>(include_str!("fixtures/1bd7dd45-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_6_1() {
    check::<Directory>(local::V0_6_1);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_6_1() {
    check::<Servers<1>>(include_str!("fixtures/880c8290-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_6_1() {
    check::<Servers<3>>(include_str!("fixtures/880c8290-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_the_postgres_tables_of_0_6_1() {
    check::<Database>(include_str!("fixtures/880c8290-postgres.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_6_1() {
    check::<Etcd>(include_str!("fixtures/880c8290-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_6_1() {
    check::<ZooKeeper>(include_str!("fixtures/880c8290-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_6_1() {
    check::<ConsulPrefix>(include_str!("fixtures/880c8290-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_7_0() {
    check::<Directory>(local::V0_7_0);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_7_0() {
    check::<Servers<1>>(include_str!("fixtures/1b0b24e7-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_7_0() {
    check::<Servers<3>>(include_str!("fixtures/1b0b24e7-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_the_postgres_tables_of_0_7_0() {
    check::<Database>(include_str!("fixtures/1b0b24e7-postgres.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_7_0() {
    check::<Etcd>(include_str!("fixtures/1b0b24e7-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_7_0() {
    check::<ZooKeeper>(include_str!("fixtures/1b0b24e7-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_7_0() {
    check::<ConsulPrefix>(include_str!("fixtures/1b0b24e7-consul.txt"));
}

#[test]
fn reads_the_directory_of_0_8_0() {
    check::<Directory>(local::V0_8_0);
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_redis_keys_of_0_8_0() {
    check::<Servers<1>>(include_str!("fixtures/1aa683d7-redis.txt"));
}

#[test]
#[ignore = "needs Redis"]
fn reads_the_quorum_of_0_8_0() {
    check::<Servers<3>>(include_str!("fixtures/1aa683d7-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn reads_the_postgres_tables_of_0_8_0() {
    check::<Database>(include_str!("fixtures/1aa683d7-postgres.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn reads_the_etcd_keys_of_0_8_0() {
    check::<Etcd>(include_str!("fixtures/1aa683d7-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn reads_the_zookeeper_nodes_of_0_8_0() {
    check::<ZooKeeper>(include_str!("fixtures/1aa683d7-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn reads_the_consul_keys_of_0_8_0() {
    check::<ConsulPrefix>(include_str!("fixtures/1aa683d7-consul.txt"));
}

#[test]
#[ignore = "writes fixtures: scripts/upgrades.sh --capture"]
fn capture_stores() {
    capture::<Directory>("local");
    capture::<Servers<1>>("redis");
    capture::<Servers<3>>("quorum");
    capture::<Database>("postgres");
    capture::<Etcd>("etcd");
    capture::<ZooKeeper>("zk");
    capture::<ConsulPrefix>("consul");
}
