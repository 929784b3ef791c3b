//! What the records cost a shared store, and what may expire them.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kit::{Clocks, Etcd, Fixture, Proxy, Way, ample, etcd_url, id, key, until};
use miniz_oxide::deflate::compress_to_vec;
use nix::fcntl::{Flock, FlockArg};
use rlock::claim::Op;
use rlock::clock::wall_ms;
use rlock::exit::ExitKind;
use rlock::job::{LogEntry, MOST_ENTRIES, Retention};
use rlock::net::cancel::Cancel;
use rlock::registry::Url;
use rlock::store::{Backend, OpRequest, Options};
use serde_json::{Value, json};

use super::{counts, records, tidy};
use crate::store::other_client::OtherClient;

on_record_stores!(
    a_run_only_appends_and_the_log_keeps_to_its_bounds
    a_log_of_any_size_stops_no_run_under_a_memory_limit
    a_record_that_unpacks_to_a_million_entries_is_refused
    forty_thousand_expired_records_go
    a_wrong_clock_expires_nothing
    an_old_log_and_its_counters_last_as_long_as_the_new_one
    a_release_ends_a_timeout_in_the_old_log_for_good
);

const DAY_MS: u64 = 86_400_000;

pub(super) fn open_keeping(url: &str, entries: usize) -> Box<dyn Backend> {
    let options = Options { log: Retention { entries, ..Retention::default() }, ..Options::default() };
    Url::parse(url).unwrap().open(&options, &Cancel::new().unwrap())
}

/// Logs a run that has failed before its first request.
pub(super) fn log_failure(store: &mut dyn Backend, claim: u128) {
    let note = LogEntry { id: Some(id(claim)), ..LogEntry::finished(ExitKind::Ok, 1) };
    store
        .apply(OpRequest::of_owner(&key("job"), &Op::Release { id: id(claim), ttl_ms: 0 }, Some(&note)), ample())
        .result
        .unwrap();
}

/// A record of version 1.
pub(super) fn old_record(content: &str, expires_ms: u64) -> String {
    let deflated = BASE64_STANDARD.encode(compress_to_vec(content.as_bytes(), 9));
    json!({"rlock": 1, "expires_ms": expires_ms, "deflated": deflated}).to_string()
}

/// Gives `job` a log of version 1 with this many successes, and with `entries` as JSON.
fn write_old_log<P: OtherClient>(fixture: &Fixture<P>, successes: u64, entries: &str, expires_ms: u64) {
    let totals = json!({"runs": {"succeeded": successes}});
    let content = format!(r#"{{"age_ms":{DAY_MS},"totals":{totals},"open":{{}},"entries":[{entries}]}}"#);
    fixture.store.write(&[(format!("{}log/job", P::RECORDS), old_record(&content, expires_ms), false)]);
}

/// Repeats `run` until one has compacted the log of `key`. One in 32 does that, and then sweeps.
fn until_compacted<P: OtherClient>(fixture: &Fixture<P>, key: &str, run: impl Fn()) {
    let has_head = || {
        (0..40).for_each(|_| run());
        records(fixture).contains_key(&format!("log2/{key}/head"))
    };
    assert!((0..25).any(|_| has_head()), "no run compacts the log");
}

fn a_run_only_appends_and_the_log_keeps_to_its_bounds<P: OtherClient>(fixture: &Fixture<P>) {
    let store = &mut *open_keeping(&fixture.url(), 100);
    (1..=320).for_each(|claim| log_failure(store, claim));
    let before = records(fixture);
    // The head, and the parts for 100 entries.
    assert_eq!(before.len(), 1 + 4, "{:?}", before.keys());
    log_failure(store, 321);
    let mut added = records(fixture);
    assert!(before.iter().all(|(name, value)| added.remove(name).as_ref() == Some(value)));
    assert!(added.len() == 1 && added.values().all(|value| value.len() < 300), "{added:?}");
    for newest in [0, 5, 40, MOST_ENTRIES] {
        let log = store.history(&[key("job")], newest, ample()).unwrap().remove(0);
        let claims: Vec<_> = log.entries.iter().map(|entry| entry.id.unwrap().bits()).collect();
        assert_eq!((claims, log.totals.count()), ((322 - newest.min(100) as u128..=321).collect(), 321));
    }
}

fn a_log_of_any_size_stops_no_run_under_a_memory_limit<P: OtherClient>(fixture: &Fixture<P>) {
    // The thread that reads it starts only if there is room, so its stack takes half of the margin.
    fixture.secret(".pgpass", "*:*:*:*:unused");
    let job = || fixture.run("job", &["true"]).env("HOME", fixture.dir.path());
    let run = |mib: u64| job().under(&["prlimit", &format!("--as={}", mib << 20)]).done();
    let enough = (8..200).find(|mib| run(*mib).status.success()).unwrap() + 4;
    let entry = |claim| {
        let note = LogEntry { at_ms: wall_ms(), id: Some(id(claim)), ..LogEntry::finished(ExitKind::Ok, 0) };
        LogEntry { metadata: format!(r#""label":"{}""#, "x".repeat(200)), ..note }.to_json()
    };
    write_old_log(fixture, 5000, &(1..=5000).map(entry).collect::<Vec<_>>().join(","), u64::MAX);
    // A backlog, of claims whose ids do not make them compact.
    let store = &mut *kit::open(&fixture.url()).0;
    (0..500).for_each(|claim| log_failure(store, claim * 32 + 1));
    let mut failures = || json!(store.history(&[key("job")], 0, ample()).unwrap()[0].totals.runs)["failed"].as_u64();
    let before = failures();
    until_compacted(fixture, "job", || run(enough).is(0, ""));
    assert!(before >= Some(500) && failures() == before, "{before:?}");
}

fn a_record_that_unpacks_to_a_million_entries_is_refused<P: OtherClient>(fixture: &Fixture<P>) {
    write_old_log(fixture, 0, &vec!["{}"; 1_000_000].join(","), u64::MAX);
    let limited = |command: kit::Cmd| command.under(&["prlimit", &format!("--as={}", 150 << 20)]).done();
    limited(fixture.run("job", &["echo", "ran"])).is(0, "ran\n");
    let history = limited(fixture.rlock(["history", "job"]));
    history.assert_only_message(78, "log/job unpacks to more than 32 MiB, 50000 objects or 500000 values; delete it");
}

fn forty_thousand_expired_records_go<P: OtherClient>(fixture: &Fixture<P>) {
    let expired = old_record("[]", 1);
    let kept = old_record("[]", u64::MAX);
    let item = |at: usize| {
        let value = if at.is_multiple_of(1000) { &kept } else { &expired };
        (format!("{}once/{at}.0", P::RECORDS), value.clone())
    };
    fixture.store.create_many(&(0..40_000).map(item).collect::<Vec<_>>());
    (1..=100).for_each(|turn| tidy(fixture, turn));
    assert_eq!(records(fixture).keys().filter(|name| name.starts_with("once/")).count(), 40);
}

fn a_wrong_clock_expires_nothing<P: OtherClient>(fixture: &Fixture<P>) {
    let build: &[&str] = if fixture.features().supersede { &["--supersede=7"] } else { &[] };
    let migrate = |name| fixture.run("job", &[build, &["-q", "--once", name, "echo", "ran"]].concat());
    migrate("first").done().is(0, "ran\n");
    let clocks = Clocks::new();
    for (name, now_ms) in [("ahead", wall_ms() + 401 * DAY_MS), ("behind", wall_ms() - 730 * DAY_MS)] {
        clocks.at(now_ms, migrate(name)).done().is(0, "ran\n");
        until_compacted(fixture, name, || clocks.at(now_ms, fixture.run(name, &["true"])).done().is(0, ""));
    }
    tidy(fixture, 1);
    for name in ["first", "ahead", "behind"] {
        migrate(name).done().is(0, "");
    }
    assert_eq!(counts(fixture, ["succeeded", "already_done"]), json!([3, 3]));
    assert!(counts(fixture, ["last_success_age_ms"])[0].as_u64() < Some(DAY_MS));
    if !build.is_empty() {
        fixture.run("job", &["-q", "--supersede=6", "true"]).done().code(75);
    }
}

fn an_old_log_and_its_counters_last_as_long_as_the_new_one<P: OtherClient>(fixture: &Fixture<P>) {
    write_old_log(fixture, 7, "", 1);
    log_failure(&mut *kit::open(&fixture.url()).0, 1);
    tidy(fixture, 1);
    let metrics = fixture.rlock(["metrics", "job"]).done().code(0).stdout;
    for count in [r#""succeeded"} 7"#, r#""failed"} 1"#] {
        assert!(metrics.contains(count), "{metrics}");
    }
}

fn a_release_ends_a_timeout_in_the_old_log_for_good<P: OtherClient>(fixture: &Fixture<P>) {
    let days_ago = |days: u64| wall_ms() - days * DAY_MS;
    let record = r#""pid":1,"cmd":"rlock acquire","acquired":true"#;
    let timeout = json!({"at_ms": days_ago(60), "result": "busy", "cause": "timed_out", "limit": 1, "record": record});
    let totals = json!({"runs": {"busy": 1}, "timeouts": 1, "writer_failure": timeout.to_string()});
    let old = json!({"age_ms": DAY_MS, "totals": totals, "open": {}, "entries": []}).to_string();
    let write_old = |expires_ms| {
        fixture.store.write(&[(format!("{}log/job", P::RECORDS), old_record(&old, expires_ms), false)]);
    };
    let status = || fixture.rlock(["status", "--json", "job"]).done().json().remove(0)["state"].clone();
    write_old(u64::MAX);
    assert_eq!(status(), "failing");

    // It is older than a log without a failure is kept.
    let release = json!({"at_ms": days_ago(50), "id": id(1), "result": "released", "limit": 1, "record": record});
    let item = json!({"rlock": 2, "note": release}).to_string();
    fixture.store.write(&[(format!("{}log2/job/i0", P::RECORDS), item, false)]);
    assert_eq!(status(), "idle");
    (1..=8).for_each(|turn| tidy(fixture, turn));
    assert_eq!(status(), "idle");

    write_old(1);
    let mut turns = 9..;
    until("both logs are gone", || {
        tidy(fixture, turns.next().unwrap());
        records(fixture).keys().all(|name| !name.contains("/job"))
    });
}

#[test]
#[ignore = "needs etcd"]
fn sixty_runs_that_end_together_on_a_slow_link_all_count_as_successes() {
    let fixture = Fixture::<Etcd>::new();
    let proxy = Proxy::before(fixture.store.port);
    let run = || fixture.run("job", &["--permits=100", "--ttl=2m", "-c", "echo >> up; flock -s gate true"]);
    let gate = Flock::lock(std::fs::File::create(fixture.path("gate")).unwrap(), FlockArg::LockExclusive).unwrap();
    let runs: Vec<_> = (0..60).map(|_| run().env("RLOCK_URL", etcd_url(&[proxy.port()])).start()).collect();
    until("all run", || fixture.lines("up").len() == 60);
    proxy.set(Way::Slow(Duration::from_millis(20)), Way::Slow(Duration::from_millis(20)));
    drop(gate);
    for run in runs {
        run.done().code(0);
    }
    let log = kit::open(&fixture.url()).0.history(&[key("job")], 0, ample()).unwrap().remove(0);
    assert_eq!(json!(log.totals.runs), json!({"succeeded": 60}));
}

#[test]
#[ignore = "needs etcd"]
fn doctor_names_the_flag_until_etcd_is_compacted() {
    let fixture = Fixture::<Etcd>::new();
    let finding = || {
        let report = fixture.rlock(["doctor", "--json"]).done().code(0).json().remove(0);
        report["findings"]
            .as_array()
            .unwrap()
            .iter()
            .find(|finding| finding["check"] == "compaction")
            .map(Value::to_string)
    };
    assert!(finding().unwrap().contains("--auto-compaction-retention"));
    fixture.store.etcdctl("compact 2");
    assert_eq!(finding(), None);
}
