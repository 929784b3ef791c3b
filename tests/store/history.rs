//! A key's log. The suite runs the cases that take a URL.

use std::fs::File;
use std::time::{Duration, SystemTime};

use kit::{Directory, TestStore as _, acquire_request, ample, id, key, open, until};
use rlock::claim::{AcquireRequest, Op, RenewRequest};
use rlock::job::RunResult::{Busy, Failed, ForceReleased, Lost, Succeeded};
use rlock::job::{History, LogEntry, LogEvent, MOST_ENTRIES, Retention, RunResult};
use rlock::registry::Url;
use rlock::store::{Appended, Backend, Found, Intent, OpRequest, Options, Scope, SearchQuery};
use serde_json::json;

use crate::store::support::StoreExt as _;

fn note(claim: u128, result: RunResult) -> LogEntry {
    let event = if result == ForceReleased { LogEvent::Revoked } else { LogEvent::Finished };
    let id = Some(id(claim));
    let held_ms = (result != Busy).then_some(500);
    let token = Some(1_700_000_000_000_001);
    LogEntry { event, id, held_ms, token, result: Some(result), ..LogEntry::default() }
}

/// Sends the operation twice, as after a lost reply.
fn send(store: &mut dyn Backend, op: &Op, result: RunResult) {
    let note = note(op.id().bits(), result);
    let intent = if result == ForceReleased { Intent::ForceRelease } else { Intent::EndOfRun };
    for _ in 0..2 {
        store
            .apply(OpRequest { note: Some(&note), intent, ..OpRequest::new(&key("job"), op) }, ample())
            .result
            .unwrap();
    }
}

fn finish(store: &mut dyn Backend, claim: u128, result: RunResult) {
    send(store, &Op::Release { id: id(claim), ttl_ms: 30_000 }, result);
}

fn history(store: &mut dyn Backend) -> History {
    let [unused, job] = store.history(&[key("unused"), key("job")], MOST_ENTRIES, ample()).unwrap().try_into().unwrap();
    assert_eq!(
        unused,
        History { now_ms: unused.now_ms, loss_dating: unused.loss_dating.clone(), ..History::default() }
    );
    job
}

pub(crate) fn the_log_counts_each_run_once(url: &str) {
    let store = &mut *open(url).0;
    // The note of an acquire request that is granted is not logged.
    send(store, &Op::Acquire(acquire_request(1, false)), Busy);
    send(store, &Op::Acquire(acquire_request(2, false)), Busy);
    finish(store, 1, Succeeded);
    // On ZooKeeper, every request of its own store would extend this lease.
    let brief = Op::Acquire(AcquireRequest { ttl_ms: 2000, ..acquire_request(3, false) });
    open(url).0.apply(OpRequest::new(&key("job"), &brief), ample()).result.unwrap();
    until("the lease has expired", || store.status("job").is_free());
    store.acquire("job", 4);
    expect!(history(store).totals.runs.get(&Lost), Some(1));
    finish(store, 3, Lost);
    send(store, &Op::Revoke { id: id(4), ttl_ms: 30_000 }, ForceReleased);
    finish(store, 4, Lost);
    store.acquire("job", 5);
    finish(store, 5, Failed);

    let History { entries, totals, now_ms, .. } = history(store);
    let runs: Vec<_> = entries.iter().filter_map(|entry| Some((entry.id?.bits(), entry.result?))).collect();
    assert_eq!(runs, [(2, Busy), (1, Succeeded), (3, Lost), (4, ForceReleased), (5, Failed)]);
    assert_eq!(totals.runs, runs.iter().map(|(_, result)| (*result, 1)).collect());
    assert_eq!((totals.held.count, &totals.held.buckets[..3]), (4, &[0, 3, 4][..]));
    let [acquired, finished, released] = &entries[entries.len() - 3..] else { unreachable!() };
    assert_eq!([&acquired.event, &released.event], [&LogEvent::Acquired, &LogEvent::Released]);
    assert_eq!(acquired.metadata, acquire_request(5, false).metadata);
    assert_eq!(*finished, LogEntry { at_ms: finished.at_ms, unknown: finished.unknown.clone(), ..note(5, Failed) });
    assert_eq!(finished.unknown["earlier"]["busy"], 1);
    assert!(now_ms.abs_diff(finished.at_ms) < 60_000);
}

pub(crate) fn an_appended_entry_follows_a_loss_and_leaves_the_lock_alone(url: &str) {
    let store = &mut *open(url).0;
    let append = |entry: &LogEntry| {
        let outcome = open(url).0.append(&key("job"), entry, ample());
        assert!(matches!((&outcome.result, &outcome.warning), (Ok(Appended::Sent), None)), "{:?}", outcome.result);
    };

    // A run that has sent no request is counted once, and its id stays usable.
    append(&note(1, Busy));
    append(&note(1, Busy));
    assert_eq!(history(store).totals.runs, [(Busy, 1)].into());
    store.acquire("other", 1);
    assert!(store.status("job").is_free());

    // A step names a claim that goes on.
    store.acquire("job", 2);
    // A quorum grants once a majority has answered. On the other servers, the step could overtake the grant.
    for server in url.strip_suffix("?quorum-max-ttl=0").into_iter().flat_map(|servers| servers.split(' ')) {
        let server = &mut *open(server).0;
        until("it has logged the grant", || history(server).entries.iter().any(|entry| entry.id == Some(id(2))));
    }
    append(&LogEntry { event: LogEvent::Step, ..note(2, Succeeded) });
    assert_eq!(store.status("job").holders[0].id, id(2));
    let events: Vec<_> = history(store).entries.into_iter().map(|entry| entry.event).collect();
    assert_eq!(events.last(), Some(&LogEvent::Step), "{events:?}");
    finish(store, 2, Succeeded);

    // On ZooKeeper, every request of its own store would extend this lease.
    let brief = Op::Acquire(AcquireRequest { ttl_ms: 2000, ..acquire_request(3, false) });
    open(url).0.apply(OpRequest::new(&key("job"), &brief), ample()).result.unwrap();
    until("the lease has expired", || store.status("job").is_free());
    let retirement = json!({"event": "retired", "id": id(4), "ends": {"lost": [id(3)]}});
    append(&serde_json::from_value(retirement).unwrap());

    let History { entries, totals, now_ms, .. } = history(store);
    let [lost, retired] = &entries[entries.len() - 2..] else { unreachable!() };
    assert_eq!([&lost.event, &retired.event], [&LogEvent::Lost, &LogEvent::Retired]);
    assert_eq!(totals.runs[&Lost], 1);
    assert!(now_ms.abs_diff(retired.at_ms) < 60_000);
}

#[test]
fn an_append_leaves_no_tombstone_on_the_local_store() {
    let place = Directory::start();
    let store = &mut *open(&place.url()).0;
    let has_tombstone = || {
        let files = place.path().join("keys/job").read_dir().unwrap().map(|file| file.unwrap().path());
        files
            .map(|path| std::fs::read(path).unwrap())
            .any(|state| String::from_utf8_lossy(&state).contains("condemned"))
    };
    store.append(&key("job"), &note(1, Busy), ample()).result.unwrap();
    assert!(!has_tombstone());
    finish(store, 2, Busy);
    assert!(has_tombstone());
}

#[test]
#[ignore = "needs Redis"]
fn an_append_leaves_no_tombstone_on_redis() {
    let server = kit::Server::start();
    let store = &mut *open(&server.url()).0;
    let has_tombstone = || redis::cmd("EXISTS").arg("job:rlock1:gone:{job}").query(&mut server.connect()) == Ok(true);
    store.append(&key("job"), &note(1, Busy), ample()).result.unwrap();
    assert!(!has_tombstone());
    finish(store, 2, Busy);
    assert!(has_tombstone());
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_restores_its_expired_claim_is_not_counted_as_lost() {
    let directory = Directory::start();
    let server = kit::Server::start();
    for url in [directory.url(), server.url()] {
        let store = &mut *open(&url).0;
        store
            .apply(
                OpRequest::new(&key("job"), &Op::Acquire(AcquireRequest { ttl_ms: 50, ..acquire_request(1, false) })),
                ample(),
            )
            .result
            .unwrap();
        until("the lease has expired", || store.status("job").is_free());
        let token = Some(store.status("job").last_token);
        store
            .apply(OpRequest::new(&key("job"), &Op::Renew(RenewRequest { token, ..kit::renew_request(1) })), ample())
            .result
            .unwrap();
        finish(store, 1, Succeeded);
        assert_eq!(history(store).totals.runs, [(Succeeded, 1)].into(), "{url}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_was_counted_as_lost_also_counts_as_a_success_if_it_resumes_and_succeeds() {
    let directory = Directory::start();
    let server = kit::Server::start();
    for url in [directory.url(), server.url()] {
        let store = &mut *open(&url).0;
        store
            .apply(
                OpRequest::new(&key("job"), &Op::Acquire(AcquireRequest { ttl_ms: 50, ..acquire_request(1, false) })),
                ample(),
            )
            .result
            .unwrap();
        until("the lease has expired", || store.status("job").is_free());
        // Any other claim's request finds the expired lease.
        finish(store, 2, Busy);
        let token = Some(store.status("job").last_token);
        store
            .apply(OpRequest::new(&key("job"), &Op::Renew(RenewRequest { token, ..kit::renew_request(1) })), ample())
            .result
            .unwrap();
        finish(store, 1, Succeeded);
        let totals = history(store).totals;
        assert_eq!(totals.runs, [(Succeeded, 1), (Busy, 1), (Lost, 1)].into(), "{url}");
        assert!(totals.last_success_ms.is_some());
    }
}

#[test]
#[ignore = "slow: takes 2 s"]
fn a_local_log_stays_small_and_is_swept_after_its_own_retention() {
    let place = Directory::start();
    let days = |days: u64| Duration::from_secs(days * 86_400);
    let log = |name| place.path().join("logs").join(name);
    let options = Options { log: Retention { age: days(100), ..Retention::default() }, ..Options::default() };
    let (mut store, cancel) = open(&place.url());
    let mut quarterly = Url::parse(&place.url()).unwrap().open(&options, &cancel);
    quarterly.acquire("quarterly", 1);
    quarterly.release("quarterly", 1);
    for name in ["failed", "failed long ago"] {
        store
            .apply(
                OpRequest::of_owner(&key(name), &Op::Release { id: id(1), ttl_ms: 0 }, Some(&note(1, Failed))),
                ample(),
            )
            .result
            .unwrap();
    }
    store.acquire("unfinished", 1001);
    store
        .apply(
            OpRequest::new(
                &key("job"),
                &Op::Acquire(AcquireRequest { ttl_ms: 3_600_000, ..acquire_request(1, false) }),
            ),
            ample(),
        )
        .result
        .unwrap();
    (2..1000).for_each(|claim| send(&mut *store, &Op::Acquire(acquire_request(claim, false)), Busy));
    assert!(log("job").metadata().unwrap().len() < 100_000);
    assert_eq!(history(&mut *store).totals.count(), 998);
    finish(&mut *store, 1, Succeeded);
    let ages = [("job", 50), ("quarterly", 50), ("failed", 399), ("failed%20long%20ago", 401), ("unfinished", 50)];
    for (name, age) in ages {
        File::open(log(name)).unwrap().set_modified(SystemTime::now() - days(age)).unwrap();
    }
    // The release of this id sweeps.
    store.acquire("other", 256);
    store.release("other", 256);
    assert_eq!(ages.map(|(name, _)| log(name).exists()), [false, true, true, false, true]);
    assert!(log("other").exists());
}

#[test]
fn entries_that_are_appended_during_a_local_compaction_are_kept() {
    let place = Directory::start();
    let url = &place.url();
    let store = &mut *open(&place.url()).0;
    store
        .apply(
            OpRequest::new(
                &key("job"),
                &Op::Acquire(AcquireRequest { ttl_ms: 3_600_000, ..acquire_request(1, false) }),
            ),
            ample(),
        )
        .result
        .unwrap();
    std::thread::scope(|scope| {
        for first in [1000, 2000, 3000] {
            scope.spawn(move || {
                let mut store = open(url).0;
                for claim in first..first + 400 {
                    let op = Op::Acquire(acquire_request(claim, false));
                    let note = note(claim, Busy);
                    store.apply(OpRequest::of_owner(&key("job"), &op, Some(&note)), ample()).result.unwrap();
                }
            });
        }
    });
    assert_eq!(history(store).totals.count(), 1200);
}

#[test]
fn a_local_log_is_compacted_even_if_the_writer_that_filled_it_was_killed() {
    let place = Directory::start();
    let log = place.path().join("logs/job");
    let store = &mut *open(&place.url()).0;
    store.acquire("job", 1);
    std::fs::write(&log, std::fs::read_to_string(&log).unwrap() + "\n" + &"x".repeat(60_000)).unwrap();
    finish(store, 1, Succeeded);
    assert!(log.metadata().unwrap().len() < 10_000);
    assert_eq!(history(store).totals.runs, [(Succeeded, 1)].into());
}

#[test]
#[ignore = "slow: takes 2 s"]
fn a_long_local_log_stops_no_run_under_a_memory_limit() {
    let fixture = kit::Fixture::<Directory>::new();
    let run = |mib: u64, entries: &str| {
        fixture
            .run("job", &["--log-entries", entries, "true"])
            .under(&["prlimit", &format!("--as={}", mib << 20)])
            .done()
    };
    let enough = (8..200).find(|mib| run(*mib, "10000").status.success()).unwrap() + 2;
    let log = fixture.store.path().join("logs/job");
    let lines: Vec<_> = (1..=5000).map(|claim| LogEntry { at_ms: u64::MAX, ..note(claim, Failed) }.to_json()).collect();
    std::fs::write(&log, std::fs::read_to_string(&log).unwrap() + "\n" + &lines.join("\n")).unwrap();
    // Other bounds make it due for compaction.
    run(enough, "9999").is(0, "");
    let runs = history(&mut *open(&fixture.url()).0).totals.runs;
    assert!(runs[&Succeeded] >= 2 && runs[&Failed] >= 5000, "{runs:?}");
}

pub(crate) fn the_totals_outlast_a_flood_of_entries(url: &str) {
    let store = &mut *open(url).0;
    store.acquire("job", 1);
    finish(store, 1, Succeeded);
    // On a slow machine, the flood outlasts the usual lease.
    let lasting = Op::Acquire(AcquireRequest { ttl_ms: 3_600_000, ..acquire_request(2, false) });
    store.apply(OpRequest::new(&key("job"), &lasting), ample()).result.unwrap();
    (3..203).for_each(|claim| send(store, &Op::Acquire(acquire_request(claim, false)), Busy));
    finish(store, 2, Failed);
    let History { entries, totals, .. } = history(store);
    // Three entries for each of the two runs, and the latest skips.
    assert_eq!((entries.len(), totals.runs), (6 + 64, [(Succeeded, 1), (Failed, 1), (Busy, 200)].into()));
    assert!(totals.last_success_ms.is_some());
    for (pattern, wanted) in [("j*", &[key("job")][..]), ("k*", &[])] {
        let mut found = Vec::new();
        let mut add = |find| {
            found.extend(if let Found::Key(key, _) = find { Some(key) } else { None });
            true
        };
        store
            .search(
                SearchQuery { scope: Scope::Logged, pattern: Some(pattern), request_timeout: ample().left() },
                &mut add,
            )
            .unwrap();
        assert_eq!(found, wanted);
    }
}
