//! The log and `--once` on the stores that keep them in records. The command-line suite has their behaviour.

mod growth;
mod limits;

use std::collections::BTreeMap;

use kit::{Fixture, ample, id, key, open, until};
use rlock::claim::Op;
use rlock::exit::ExitKind;
use rlock::job::LogEntry;
use rlock::job::once::OnceRecord;
use rlock::store::OpRequest;
use serde_json::{Value, json};

use crate::store::once::{offer, record};
use crate::store::other_client::OtherClient;

on_record_stores!(
    a_queue_and_a_crowd_of_skips_are_counted_exactly
    a_holder_that_has_waited_is_logged_while_it_runs
    a_reason_without_the_log_gets_a_warning
    an_append_writes_only_to_the_log
    a_sweep_deletes_only_what_has_expired
    a_record_that_cannot_be_read_is_kept_and_stops_no_lock
    a_run_that_cannot_compact_a_damaged_log_says_so
    a_part_keeps_its_latest_ids_and_any_within_its_two_periods
);

fn counts<P: OtherClient, const N: usize>(fixture: &Fixture<P>, names: [&str; N]) -> Value {
    let stats = fixture.rlock(["stats", "--json", "job"]).done().code(0).json().remove(0);
    json!(names.map(|name| &stats[name])[..])
}

/// The records of keys, by their names below the root.
fn records<P: OtherClient>(fixture: &Fixture<P>) -> BTreeMap<String, String> {
    let all = fixture.store.read().into_iter().filter(|(_, value)| !value.is_empty());
    let records = all.filter_map(|(path, value)| Some((path.strip_prefix(P::RECORDS)?.to_owned(), value)));
    records.filter(|(name, _)| !name.starts_with("state/") && name != "first-seen").collect()
}

/// Ends a claim on the key `tidy` whose id makes it sweep, for a limited time.
fn tidy<P: OtherClient>(fixture: &Fixture<P>, turn: u128) {
    let id = id(32 * turn);
    let note = LogEntry { id: Some(id), ..LogEntry::finished(ExitKind::Ok, 0) };
    open(&fixture.url())
        .0
        .apply(OpRequest::of_owner(&key("tidy"), &Op::Release { id, ttl_ms: 0 }, Some(&note)), ample())
        .result
        .unwrap();
}

fn an_append_writes_only_to_the_log<P: OtherClient>(fixture: &Fixture<P>) {
    let store = &mut *open(&fixture.url()).0;
    let entry = LogEntry { id: Some(id(1)), ..LogEntry::finished(ExitKind::Ok, 1) };
    fixture.run("other", &["true"]).done().is(0, "");
    let before = fixture.store.read();
    store.append(&key("job"), &entry, ample()).result.unwrap();

    let mut added = fixture.store.read();
    added.retain(|path, value| !before.contains_key(path) && !value.is_empty() && !path.contains("state/"));
    let log = format!("{}log2/job/", P::RECORDS);
    assert!(added.len() == 1 && added.keys().all(|path| path.starts_with(&log)), "{added:?}");
    assert_eq!(counts(fixture, ["failed"]), json!([1]));
}

fn a_queue_and_a_crowd_of_skips_are_counted_exactly<P: OtherClient>(fixture: &Fixture<P>) {
    let holder = fixture.holder_until_go(&[]);
    let start = |option| (0..10).map(move |_| fixture.run("job", &["-q", option, "true"]).start());
    start("--skip").collect::<Vec<_>>().into_iter().for_each(|skip| skip.done().is(0, ""));
    let waiters: Vec<_> = start("-x").collect();
    fixture.waiting("job", 10);
    fixture.go();
    waiters.into_iter().chain([holder]).for_each(|run| run.done().is(0, ""));
    assert_eq!(counts(fixture, ["succeeded", "busy", "lost"]), json!([11, 10, 0]));
}

fn a_holder_that_has_waited_is_logged_while_it_runs<P: OtherClient>(fixture: &Fixture<P>) {
    let first = fixture.holder_until_go(&[]);
    let second = fixture.waiter("job", 1, &["-q", "--ttl=6s", "sleep", "600"]);
    fixture.go();
    first.done().is(0, "");
    let last = || fixture.rlock(["history", "--json", "job"]).done().json().pop().unwrap();
    until("its grant is logged", || last()["pid"] == second.pid().as_raw());
    assert!(last()["waited_ms"].as_u64() > Some(0));
    drop(second);
    until("its loss shows", || last()["result"] == "lost");
    fixture.run("job", &["true"]).done().is(0, "");
    assert_eq!(counts(fixture, ["succeeded", "lost"]), json!([2, 1]));
}

fn a_reason_without_the_log_gets_a_warning<P: OtherClient>(fixture: &Fixture<P>) {
    let holder = fixture.holder("job", &["-q", "sleep", "600"]);
    let forced = fixture.rlock(["force-release", "-y", "--reason=stuck", "--log-entries=0", "job"]).done().code(0);
    assert!(forced.stderr.contains("is not told the --reason"), "{forced:?}");
    assert!(!holder.done().code(79).stderr.contains("stuck"));
}

fn a_sweep_deletes_only_what_has_expired<P: OtherClient>(fixture: &Fixture<P>) {
    for name in ["old", "recent"] {
        fixture.run(name, &["--once=a", "true"]).done().is(0, "");
    }
    let days_ago = |days: u64| rlock::clock::wall_ms() - days * 86_400_000;
    let aged = |name: &str, value: &str, days| {
        let mut value: Value = serde_json::from_str(value).unwrap();
        for at_ms in ["/grant/grant/at_ms", "/note/at_ms", "/release/at_ms"] {
            value.pointer_mut(at_ms).into_iter().for_each(|at_ms| *at_ms = days_ago(days).into());
        }
        if let Some(expires_ms) = value.get_mut("expires_ms") {
            assert_eq!((expires_ms.as_u64().unwrap() - days_ago(0) + 43_200_000) / 86_400_000, 400);
            *expires_ms = (days_ago(days) + 45 * 86_400_000).into();
        }
        (format!("{}{name}", P::RECORDS), value.to_string(), false)
    };
    fixture.run("failed", &["false"]).done().is(1, "");
    let all = records(fixture);
    let mut items: Vec<_> =
        all.iter().map(|(name, value)| aged(name, value, if name.contains("/recent") { 44 } else { 46 })).collect();
    items.push((format!("{}log/newer", P::RECORDS), r#"{"rlock":2,"expires_ms":1}"#.into(), false));
    fixture.store.write(&items);
    let mut turns = 1..;
    until("the old records are gone", || {
        tidy(fixture, turns.next().unwrap());
        records(fixture).keys().all(|name| !name.contains("/old"))
    });
    let left = records(fixture).into_keys().filter(|name| !name.contains("/tidy/"));
    let kept = all.into_keys().filter(|name| !name.contains("/old"));
    assert!(left.eq(["log/newer".to_owned()].into_iter().chain(kept)));
}

fn a_record_that_cannot_be_read_is_kept_and_stops_no_lock<P: OtherClient>(fixture: &Fixture<P>) {
    let items =
        ["log/job", "once/job.6"].map(|name| (format!("{}{name}", P::RECORDS), r#"{"rlock":2}"#.to_owned(), false));
    fixture.store.write(&items);
    fixture.run("job", &["echo", "ran"]).done().is(0, "ran\n");
    fixture
        .run("job", &["--once=a", "echo", "ran"])
        .done()
        .assert_only_message(78, "once/job.6 is damaged, or a newer");
    fixture.rlock(["history", "job"]).done().assert_only_message(78, "log/job is damaged, or a newer rlock's");
    fixture.run("other", &["true"]).done().is(0, "");
    let stats = fixture.rlock(["stats"]).done().code(78);
    assert!(stats.stdout.contains("other") && stats.stderr.contains("log/job is damaged"), "{stats:?}");
    for args in [&["metrics"][..], &["history", "job", "other", "--json"]] {
        let done = fixture.rlock(args).done();
        done.assert_message(78, &["log/job is damaged"]);
        assert!(done.stdout.contains("\"other\""), "{done:?}");
    }
    let stored = fixture.store.read();
    assert!(items.iter().all(|(path, value, _)| stored[path] == *value));
}

fn a_run_that_cannot_compact_a_damaged_log_says_so<P: OtherClient>(fixture: &Fixture<P>) {
    fixture.store.write(&[(format!("{}log2/job/head", P::RECORDS), r#"{"rlock":3}"#.to_owned(), false)]);
    let mut runs = (0..1000).map(|_| fixture.run("job", &["true"]).done().code(0));
    let warned = runs.find(|done| !done.stderr.is_empty()).unwrap();
    warned.assert_message(0, &["the log of `job` is no longer trimmed", "log2/job/head is damaged"]);
}

fn a_part_keeps_its_latest_ids_and_any_within_its_two_periods<P: OtherClient>(fixture: &Fixture<P>) {
    let store = &mut *open(&fixture.url()).0;
    offer(store, &OnceRecord { keep_ms: 3_600_000, ..record("period") });
    // All of these are in the part of the first.
    let part = |name: &str| {
        let hash = name
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 60
    };
    let names: Vec<_> =
        (0..).map(|at: u32| at.to_string()).filter(|name| part(name) == part("period")).take(130).collect();
    for name in &names {
        offer(store, &record(name));
    }
    let kept: Vec<_> = store.once_records(&key("job"), ample()).unwrap().into_iter().map(|it| it.id).collect();
    assert_eq!(kept, [&["period".to_owned()], &names[5..]].concat());
}
