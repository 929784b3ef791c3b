//! The log and `--once` on the stores that keep them in records. The command-line suite has their behaviour.

use kit::{Fixture, ample, id, key, open, until};
use rlock::claim::Op;
use rlock::exit::ExitKind;
use rlock::history::LogEntry;
use rlock::once::OnceRecord;
use serde_json::{Value, json};

use crate::once::{offer, record};
use crate::other_client::OtherClient;

on_consensus_stores!(
    a_queue_and_a_crowd_of_skips_are_counted_exactly
    a_holder_that_has_waited_is_logged_while_it_runs
    a_full_log_is_small
    a_reason_without_the_log_gets_a_warning
    a_sweep_deletes_only_what_has_expired
    a_record_that_cannot_be_read_is_kept_and_stops_no_lock
    a_part_keeps_its_latest_ids_and_any_within_its_two_periods
);

fn counts<P: OtherClient, const N: usize>(fixture: &Fixture<P>, names: [&str; N]) -> Value {
    let stats = fixture.rlock(["stats", "--json", "job"]).done().code(0).json().remove(0);
    json!(names.map(|name| &stats[name])[..])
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
    let second = fixture.waiter("job", 1, &["-q", "--ttl=3s", "sleep", "600"]);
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

fn a_full_log_is_small<P: OtherClient>(fixture: &Fixture<P>) {
    (0..25).for_each(|_| fixture.run("job", &["true"]).done().is(0, ""));
    let size = fixture.store.read()[&format!("{}log/job", P::RECORDS)].len();
    assert!(counts(fixture, ["cut_off"])[0].as_u64() > Some(0) && size < 4096, "{size}");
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
    let records =
        || fixture.store.read().into_iter().filter(|(path, value)| path.starts_with(P::RECORDS) && !value.is_empty());
    let expired = records().filter(|(path, _)| path.contains("/old")).map(|(path, value)| {
        let mut value: Value = serde_json::from_str(&value).unwrap();
        let days = (value["expires_ms"].as_u64().unwrap() - rlock::clock::wall_ms()).div_ceil(86_400_000);
        assert_eq!(days, if path.contains("log/") { 45 } else { 400 });
        value["expires_ms"] = 1.into();
        (path, value.to_string(), false)
    });
    let newer = (format!("{}log/newer", P::RECORDS), r#"{"rlock":2,"expires_ms":1}"#.into(), false);
    fixture.store.write(&expired.chain([newer]).collect::<Vec<_>>());
    let mut store = open(&fixture.url()).0;
    // The end of a claim with this id sweeps, for a limited time.
    let note = LogEntry { id: Some(id(32)), ..LogEntry::finished(ExitKind::Ok, 0) };
    until("the old records are gone", || {
        store.obey_noted(&key("job"), &Op::Drop { id: id(32), ttl_ms: 0 }, Some(&note), ample()).unwrap();
        records().all(|(path, _)| !path.contains("/old"))
    });
    let left: Vec<_> = records().map(|(path, _)| path[P::RECORDS.len()..].to_owned()).collect();
    assert_eq!(left, ["log/job", "log/newer", "log/recent", "once/recent.6"]);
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
