//! Each fixture has what a release stored for the same few jobs, and what it printed about them. The present build
//! must print the same, respect the holders, and continue the tokens.
//!
//! Never edit a fixture: what a release has stored does not change.

mod consul;
mod etcd;
pub(crate) mod local;
mod redis;
mod zk;

use std::collections::BTreeMap;

use kit::{ConsulPrefix, Directory, Etcd, Fixture, Running, TestStore, ZooKeeper, until};
use serde_json::Value;

use self::redis::Servers;
use crate::Build::{self, First, Present, Second};
use crate::snapshot::Snapshot;

/// A store's clock is set this far before the capture, so no heartbeat expires and the clock yields no greater token.
const EARLIER_MS: u64 = 600_000;
/// A key that is free again, and needs escaping.
const PAST: &str = "past:a/ü";
/// The members of a report that depend on when and where it was made.
const VARYING: &str = "store left_ms held_ms waiting_ms waited_ms since_at logged_at not_renewed_ms facts servers";

/// The tokens that a store has renumbered on loading, because they are its own revisions.
type Tokens = BTreeMap<u64, u64>;

/// A store whose content can be saved and loaded.
pub(crate) trait Stored: TestStore {
    /// More waiters than this add nothing new.
    const WAITERS: usize = 2;

    fn dump(&self, snapshot: &mut Snapshot);
    fn load(&self, snapshot: &Snapshot) -> Tokens;
}

/// Runs the jobs. Returns their keys, and the runs that still hold or wait.
fn run_jobs<P: Stored>(release: Build, fixture: &Fixture<P>) -> (Vec<&'static str>, Vec<Running>) {
    let start = |options: &str| release.run(fixture, &format!("{options} --ttl 1h"), "exec sleep 1000").start();
    let mut keys = vec![PAST, "job"];
    release.on(fixture, &format!("run -k {PAST} true")).done().code(0);
    release.on(fixture, &format!("run -k {PAST} false")).done().code(1);
    let mut runs = vec![start("-k job --label nightly")];
    fixture.held("job");
    let waiters = if fixture.capabilities().ordered { P::WAITERS } else { 0 };
    for position in 1..=waiters {
        runs.push(start(if release == Second && position == 2 { "-k job -s" } else { "-k job" }));
        fixture.waiting("job", position);
    }
    if fixture.capabilities().detached {
        release.on(fixture, "run -k kept --hold-at-least 1h true").done().code(0);
        keys.push("kept");
    }
    if release == First {
        return (keys, runs);
    }
    for holders in 1..=2 {
        runs.push(start(if fixture.has_permits() { "-k pool --permits 2" } else { "-k pool -s" }));
        until("it holds", || fixture.inspect("pool").holders.len() == holders);
    }
    keys.push("pool");
    if fixture.capabilities().detached {
        // The first claim leaves a tombstone.
        let claim = release.on(fixture, "acquire -k step").done().code(0).stdout;
        release.with(fixture, &["release", claim.trim()]).done().code(0);
        release.on(fixture, "acquire -k step --ttl 1h").done().code(0);
        keys.push("step");
    }
    (keys, runs)
}

fn capture<P: Stored>(release: Build, name: &str) {
    let fixture = Fixture::<P>::new();
    let (keys, _runs) = run_jobs(release, &fixture);
    let mut snapshot = Snapshot::default();
    fixture.store.dump(&mut snapshot);
    for key in keys {
        snapshot.add(&format!("inspect {key}"), &report(release, &fixture, "inspect", key));
        if release == Second && crate::second_keeps_log(&fixture) {
            snapshot.add(&format!("history {key}"), &report(release, &fixture, "history", key));
            snapshot.add(&format!("metrics {key}"), &totals(release, &fixture, key));
        }
    }
    snapshot.save(release, name);
}

/// The JSON lines of a subcommand, without the members that vary or are empty.
fn report(build: Build, fixture: &Fixture<impl TestStore>, subcommand: &str, key: &str) -> String {
    let done = build.with(fixture, &[subcommand, "--json", key]).done();
    assert!(matches!(done.status.code(), Some(0 | 1)), "{done:?}");
    let mut lines = done.json();
    lines.iter_mut().for_each(trim);
    lines.iter().map(Value::to_string).collect::<Vec<_>>().join("\n")
}

fn trim(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(trim),
        Value::Object(members) => {
            members.retain(|name, value| !value.is_null() && VARYING.split(' ').all(|varying| varying != name));
            members.values_mut().for_each(trim);
        }
        _ => {}
    }
}

/// The metrics that come from a log's totals and are not zero.
fn totals(build: Build, fixture: &Fixture<impl TestStore>, key: &str) -> String {
    let all = build.with(fixture, &["metrics", key]).done().code(0).stdout;
    let is_total = |line: &&str| ["_total{", "_sum{", "_count{"].iter().any(|part| line.contains(part));
    all.lines().filter(is_total).filter(|line| !line.ends_with(" 0")).collect::<Vec<_>>().join("\n")
}

/// Whether `now` has all of `then`. It may have further members.
fn covers(now: &Value, then: &Value, tokens: &Tokens) -> bool {
    match (now, then) {
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| covers(now, then, tokens))
        }
        (_, Value::Object(then)) => then.iter().all(|(name, then)| {
            let token = if name == "token" { then.as_u64().and_then(|token| tokens.get(&token)) } else { None };
            token.map_or_else(|| covers(&now[name], then, tokens), |token| now[name] == *token)
        }),
        _ => now == then,
    }
}

/// Loads a fixture into a new store and checks it. Returns the store as the checks left it.
fn check<P: Stored>(text: &str) -> Fixture<P> {
    let snapshot = Snapshot::parse(text);
    let fixture = Fixture::<P>::new();
    let tokens = fixture.store.load(&snapshot);
    for section in snapshot.all("inspect").chain(snapshot.all("history")) {
        let now = report(Present, &fixture, &section.words[0], &section.words[1]);
        let lines = |text| Value::from(kit::json_lines(text));
        assert!(covers(&lines(&now), &lines(&section.text), &tokens), "now:\n{now}\nthen:\n{}", section.text);
    }
    for section in snapshot.all("metrics") {
        let now = totals(Present, &fixture, &section.words[1]);
        assert!(section.text.lines().all(|then| now.lines().any(|line| line == then)), "{now}\n{}", section.text);
    }
    let listed = fixture.keys();
    for section in snapshot.all("inspect") {
        let key = &section.words[1];
        let then: Value = serde_json::from_str(&section.text).unwrap();
        let status = fixture.inspect(key);
        if key != PAST {
            assert!(listed.contains(key), "{key}: {listed:?}");
            Present.with(&fixture, &["run", "-n", "-k", key, "true"]).done().code(75);
        }
        if key == "job" && fixture.capabilities().ordered {
            // Its waiters would get it next.
            assert_eq!(status.queue.len(), then["queue"].as_array().unwrap().len());
            assert!(status.queue.len() >= 2);
            continue;
        }
        if key == "step" {
            let claim = format!("{}@step", then["holders"][0]["claim"].as_str().unwrap());
            Present.with(&fixture, &["renew", &claim]).done().code(0);
            Present.with(&fixture, &["release", &claim]).done().code(0);
        } else if key != PAST {
            Present.with(&fixture, &["force-release", "--now", "--yes", key]).done().code(0);
        }
        let last = then["token"].as_u64().map_or(0, |token| *tokens.get(&token).unwrap_or(&token));
        assert!(Present.token(&fixture, key) > last.max(status.number), "{key}");
    }
    fixture
}

#[test]
fn the_directory_of_the_first_release_is_read_whole() {
    check::<Directory>(local::FIRST);
}

#[test]
fn the_directory_of_the_second_release_is_read_whole() {
    check::<Directory>(local::SECOND);
}

#[test]
fn the_redis_keys_of_the_first_release_are_read_whole() {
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
fn the_redis_keys_of_the_second_release_are_read_whole() {
    check::<Servers<1>>(include_str!("fixtures/2b857de-redis.txt"));
}

#[test]
fn the_quorum_of_the_second_release_is_read_whole() {
    check::<Servers<3>>(include_str!("fixtures/2b857de-quorum.txt"));
}

#[test]
#[ignore = "needs etcd"]
fn the_etcd_keys_of_the_second_release_are_read_whole() {
    check::<Etcd>(include_str!("fixtures/2b857de-etcd.txt"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn the_zookeeper_nodes_of_the_second_release_are_read_whole() {
    check::<ZooKeeper>(include_str!("fixtures/2b857de-zk.txt"));
}

#[test]
#[ignore = "needs Consul"]
fn the_consul_keys_of_the_second_release_are_read_whole() {
    check::<ConsulPrefix>(include_str!("fixtures/2b857de-consul.txt"));
}

#[test]
#[ignore = "replaces the fixtures: tests/upgrades.sh --capture"]
fn capture_stores() {
    for release in [First, Second] {
        capture::<Directory>(release, "local");
        capture::<Servers<1>>(release, "redis");
    }
    capture::<Servers<3>>(Second, "quorum");
    capture::<Etcd>(Second, "etcd");
    capture::<ZooKeeper>(Second, "zk");
    capture::<ConsulPrefix>(Second, "consul");
}
