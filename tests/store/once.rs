//! The records of `--once`. The suite runs the cases that take a URL.

use std::fs::File;
use std::time::{Duration, SystemTime};

use kit::{Directory, Random, TestStore as _, ample, id, key, open};
use rlock::job::once::OnceRecord;
use rlock::store::Backend;

use crate::store::support::StoreExt as _;

pub(crate) fn record(name: &str) -> OnceRecord {
    let host = "db1".into();
    OnceRecord {
        rlock: 1,
        id: name.into(),
        round: 0,
        done: true,
        attempts: 1,
        claim: id(1),
        host,
        at_ms: 0,
        keep_ms: 0,
        job: None,
    }
}

pub(crate) fn offer(store: &mut dyn Backend, record: &OnceRecord) -> OnceRecord {
    let stored = store.offer_once(&key("job"), record, ample()).unwrap();
    assert!(stored.at_ms > 1_700_000_000_000, "{stored:?}");
    OnceRecord { at_ms: 0, ..stored }
}

pub(crate) fn the_highest_record_stays_whatever_the_order_of_the_offers(url: &str) {
    let store = &mut *open(url).0;
    let seed = kit::seed();
    let mut random = Random::new(seed);
    let rank = |record: &OnceRecord| (record.round, record.attempts, record.done);
    for name in ["a", "b/\"c\"", "ü"] {
        let mut highest: Option<OnceRecord> = None;
        for claim in 0..20 {
            let round = random.pick(&[0, 0, 0, 0, 1]);
            let attempts = random.pick(&[1, 1, 2, 2, 3, u32::MAX]);
            let next = OnceRecord { round, done: random.one_in(3), attempts, claim: id(claim), ..record(name) };
            let stored = offer(store, &next);
            if highest.as_ref().is_none_or(|highest| rank(&next) > rank(highest)) {
                assert_eq!(stored, next, "seed {seed}");
                highest = Some(next);
            }
            assert_eq!(Some(stored), highest, "seed {seed}");
        }
    }
    assert_eq!(store.once_records(&key("job"), ample()).unwrap().len(), 3);
}

#[test]
#[ignore = "needs Redis"]
fn the_last_thousand_ids_are_kept_and_any_within_its_two_periods() {
    let directory = Directory::start();
    let server = kit::Server::start();
    for url in [directory.url(), server.url()] {
        let store = &mut *open(&url).0;
        offer(store, &OnceRecord { keep_ms: 3_600_000, ..record("period") });
        let first = offer(store, &record("0"));
        if url == directory.url() {
            // Each offer would flush the file to the disk.
            let path = directory.path().join("once/job");
            let line =
                |at: u32| serde_json::to_string(&OnceRecord { id: at.to_string(), ..first.clone() }).unwrap() + "\n";
            let text = std::fs::read_to_string(&path).unwrap() + &(1..1099).map(line).collect::<String>();
            std::fs::write(path, text).unwrap();
        } else {
            for at in 1..1099 {
                offer(store, &OnceRecord { at_ms: rlock::clock::wall_ms() - 9000 + at, ..record(&at.to_string()) });
            }
            offer(store, &OnceRecord { at_ms: rlock::clock::wall_ms() - 60_000, ..record("0") });
            offer(
                store,
                &OnceRecord { at_ms: rlock::clock::wall_ms() - 60_000, keep_ms: 3_600_000, ..record("period") },
            );
        }
        offer(store, &record("1099"));
        let mut kept: Vec<_> = store.once_records(&key("job"), ample()).unwrap().into_iter().map(|it| it.id).collect();
        kept.sort_by_key(|name| name.parse::<u32>().ok());
        let wanted = ["period".to_owned()].into_iter().chain((100..1100).map(|at: u32| at.to_string()));
        assert_eq!(kept, wanted.collect::<Vec<_>>(), "{url}");
    }
}

#[test]
fn local_records_are_swept_after_400_days() {
    let place = Directory::start();
    let store = &mut *open(&place.url()).0;
    let file = |name| place.path().join("once").join(name);
    for (name, days) in [("recent", 399), ("old", 401)] {
        store.offer_once(&key(name), &record("a"), ample()).unwrap();
        File::open(file(name)).unwrap().set_modified(SystemTime::now() - Duration::from_secs(days * 86_400)).unwrap();
    }
    // The release of this id sweeps.
    store.acquire("other", 256);
    store.release("other", 256);
    assert_eq!(["recent", "old"].map(|name| file(name).exists()), [true, false]);
}
