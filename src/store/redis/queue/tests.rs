//! Plays random runs through the script's queue, alone and interleaved with 0.8.0's script. Some are killed before
//! their fold, and some folds come after further runs.
//!
//! The scripts run on a real server, without the locking rule and on the test's clock. What a reader then finds is
//! compared with the totals that a store in Rust would have.
//!
//! ```sh
//! RLOCK_SEEDS=10000 cargo test --lib redis::queue -- --ignored
//! RLOCK_SEED=7 cargo test --lib redis::queue::tests::a_reader -- --ignored
//! ```

mod events;
mod fleet;

use std::collections::BTreeSet;

use kit::{Random, Server};

use self::events::{Event, Events};
use self::fleet::{Fleet, RETENTION, Writer};
use crate::claim::{ClaimId, Limit};
use crate::clock::ms;
use crate::exit::ExitKind;
use crate::job::{Configured, FAILURE_KEPT_FOR, Health, History, LogEntry, Totals};

/// How many random seeds are tested unless `RLOCK_SEEDS` is set.
const SEEDS: u64 = 100;
const EVENTS: usize = 100;
/// The tolerance for the TTL of the totals, which counts down in real time.
const SLACK_MS: u64 = 600_000;
const BEGINNING_MS: u64 = 4_102_444_800_000;

/// The failures that `status` reports from the totals of `log`.
fn failures(log: &History) -> BTreeSet<ClaimId> {
    let log = History { totals: log.totals.clone(), now_ms: log.now_ms, ..History::default() };
    let configured = Configured::default();
    Health::new(&log, Vec::new(), false, &configured).failures().iter().filter_map(|it| it.run.id).collect()
}

/// Those of the [`failures`] on which both releases have the same rule. 0.8.0 knows no line that keeps failing, and
/// counts no spells for a host.
fn common_failures(log: &History) -> BTreeSet<ClaimId> {
    let mut totals = serde_json::json!(log.totals);
    totals.as_object_mut().unwrap().remove("lines");
    let log = History { totals: serde_json::from_value(totals).unwrap(), now_ms: log.now_ms, ..History::default() };
    let configured = Configured::default();
    let health = Health::new(&log, Vec::new(), false, &configured);
    health.failures().iter().filter(|it| !it.is_of_host).filter_map(|it| it.run.id).collect()
}

/// The totals without the copies of failures, which Redis keeps apart.
fn comparable(totals: &Totals) -> Totals {
    let mut totals = totals.clone();
    totals.forget_failures_before(u64::MAX);
    totals
}

/// The end of the run `number` of the job `name`.
fn end(number: u64, name: &str, code: u8) -> (u64, Event) {
    let note = LogEntry {
        id: Some(ClaimId::from_bits(number.into())),
        limit: Some(Limit::EXCLUSIVE),
        metadata: format!(r#""host":"web1","cmd":"{name}","once_name":"{name}""#),
        held_ms: Some(1),
        ..LogEntry::finished(ExitKind::Ok, code)
    };
    (BEGINNING_MS + number * 1000, Event::Note(note))
}

fn claims(numbers: &[u128]) -> BTreeSet<ClaimId> {
    numbers.iter().map(|number| ClaimId::from_bits(*number)).collect()
}

#[test]
#[ignore = "needs Redis"]
fn a_reader_finds_what_a_store_in_rust_would_have() {
    let server = Server::start();
    for seed in kit::seed_range(kit::scaled(SEEDS)) {
        let mut fleet = Fleet::new(&server);
        let mut random = Random::of(&[seed, 1]);
        let percent = random.pick(&[0, 30, 100]);
        for event in Events::new(seed).take(EVENTS) {
            let writer = if random.percent(percent) { Writer::Stalled } else { Writer::New };
            fleet.play(writer, &event);
            if random.one_in(4) {
                fleet.resume(&mut random);
            }
            let [found, expected] = [&fleet.read().totals, &fleet.expected.totals].map(comparable);
            assert_eq!(found, expected, "RLOCK_SEED={seed}, after {event:?}");

            let kept_ms = ms(fleet.expected.totals.kept_for(RETENTION.of_totals(), false));
            let is_kept = fleet.ttl_ms().is_none_or(|ttl_ms| percent > 0 || ttl_ms.abs_diff(kept_ms) < SLACK_MS);
            assert!(is_kept, "RLOCK_SEED={seed}: kept for {:?} ms, not {kept_ms}", fleet.ttl_ms());
        }
        let read = fleet.read_whole();
        assert_eq!(read.entries, fleet.expected.entries, "RLOCK_SEED={seed}");
        // A reader drops a failure that was reported twice.
        assert_eq!(read.totals.kept_failures(), fleet.read().totals.kept_failures(), "RLOCK_SEED={seed}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn beside_0_8_neither_release_misses_a_failure() {
    let [server, second_server] = [(); 2].map(|()| Server::start());
    for seed in kit::seed_range(kit::scaled(SEEDS)) {
        let [mut fleet, mut only_old] = [&server, &second_server].map(Fleet::new);
        let mut random = Random::of(&[seed, 2]);
        let percent = random.pick(&[10, 50, 90]);
        let is_plain = random.one_in(2);
        for event in Events::new(seed).plain_if(is_plain).take(EVENTS) {
            fleet.play(if random.percent(percent) { Writer::Old } else { Writer::New }, &event);
            only_old.play(Writer::Old, &event);
            let [new, old] = [fleet.read(), fleet.read_as_0_8()];
            let expected = common_failures(&fleet.expected);
            let of_each_alone = &failures(&fleet.expected) & &failures(&only_old.read_as_0_8());
            for (reader, log) in [("this release", &new), ("0.8.0", &old)] {
                assert_eq!(common_failures(log), expected, "RLOCK_SEED={seed}, {reader} after {event:?}");
                assert!(failures(log).is_superset(&of_each_alone), "RLOCK_SEED={seed}, {reader} after {event:?}");
            }

            let success_ms = fleet.expected.totals.last_success_ms;
            assert_eq!(new.totals.last_success_ms, success_ms, "RLOCK_SEED={seed}");
            // A writer that was only skipped ends the successes of readers with its fold.
            assert!(success_ms.is_none() || old.totals.last_success_ms == success_ms, "RLOCK_SEED={seed}");
        }
    }
}

/// These jobs have names and are never edited. Otherwise 0.8.0 may guess differently which job a run belongs to, since it
/// lacks the runs in the queue.
#[test]
#[ignore = "needs Redis"]
fn beside_0_8_a_kill_before_the_fold_changes_no_verdict() {
    let server = Server::start();
    for seed in kit::seed_range(kit::scaled(SEEDS)) {
        let mut fleet = Fleet::new(&server);
        let mut random = Random::of(&[seed, 3]);
        for number in 1..=50 {
            let run = end(number, random.pick(&["dump", "prune", "sync"]), random.one_in(3).into());
            let retirement = LogEntry::retirement(ClaimId::from_bits(number.into()), String::new());
            let event = if random.one_in(12) { (run.0, Event::Note(retirement)) } else { run };
            fleet.play(random.pick(&[Writer::Old, Writer::New, Writer::Stalled]), &event);
            if random.one_in(5) {
                fleet.resume(&mut random);
            }
            let [found, expected] = [failures(&fleet.read()), failures(&fleet.expected)];
            assert_eq!(found, expected, "RLOCK_SEED={seed}, after run {number}");
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_failure_that_is_not_folded_shows_in_both_releases() {
    let server = Server::start();
    let mut fleet = Fleet::new(&server);
    fleet.play(Writer::Stalled, &end(1, "dump", 1));
    assert_eq!([failures(&fleet.read()), failures(&fleet.read_as_0_8())], [claims(&[1]), claims(&[1])]);

    fleet.play(Writer::Stalled, &end(2, "prune", 0));
    assert_eq!([failures(&fleet.read()), failures(&fleet.read_as_0_8())], [claims(&[1]), claims(&[1])]);

    fleet.play(Writer::Old, &end(3, "prune", 0));
    assert_eq!([failures(&fleet.read()), failures(&fleet.read_as_0_8())], [claims(&[1]), claims(&[1])]);
    assert!(fleet.ttl_ms() > Some(ms(FAILURE_KEPT_FOR) - SLACK_MS));
    fleet.play(Writer::New, &end(4, "prune", 0));
    assert_eq!([failures(&fleet.read()), failures(&fleet.read_as_0_8())], [claims(&[1]), claims(&[1])]);
}

#[test]
#[ignore = "needs Redis"]
fn a_late_entry_changes_no_later_result() {
    let server = Server::start();
    for (first, second, open) in [(0, 1, &[2][..]), (1, 0, &[]), (1, 1, &[2])] {
        let mut fleet = Fleet::new(&server);
        fleet.play(Writer::Stalled, &end(1, "dump", first));
        fleet.play(Writer::Old, &end(2, "dump", second));
        assert_eq!(failures(&fleet.read()), claims(open));
        fleet.resume(&mut Random::of(&[1]));
        fleet.play(Writer::New, &end(3, "prune", 0));
        assert_eq!([failures(&fleet.read()), failures(&fleet.read_as_0_8())], [claims(open), claims(open)]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_last_release_sees_the_success_of_a_named_job_before_its_fold() {
    let server = Server::start();
    let mut fleet = Fleet::new(&server);
    for number in 1..=20 {
        let event = end(number, "dump", 0);
        fleet.play(Writer::New, &event);
        let (log, configured) = (fleet.read_as_0_8(), Configured::default());
        assert_eq!(Health::new(&log, Vec::new(), false, &configured).success_of(Some("dump")), Some(event.0));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_damaged_queue_is_replaced() {
    let server = Server::start();
    for queue in ["3", "{}", r#"{"version":1,"count":1,"items":3}"#, r#"{"version":1,"count":1,"items":[3]}"#] {
        let mut fleet = Fleet::new(&server);
        let totals = format!(r#"{{"runs":{{}},"finished":"","lost":"","queue":{queue}}}"#);
        redis::cmd("SET").arg("job:rlock1:log-totals:{job}").arg(totals).exec(&mut server.connect()).unwrap();
        assert!(fleet.play(Writer::New, &end(1, "dump", 1)));
        assert_eq!((failures(&fleet.read()), fleet.queued()), (claims(&[1]), 0), "{queue}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn only_runs_that_matter_fold_at_once() {
    let server = Server::start();
    let mut fleet = Fleet::new(&server);
    let mut folds = |numbers: std::ops::RangeInclusive<u64>, name, code| {
        numbers.filter(|number| fleet.play(Writer::New, &end(*number, name, code))).collect::<Vec<_>>()
    };
    assert_eq!(folds(1..=40, "dump", 0), [16, 32]);
    assert_eq!(folds(41..=42, "dump", 1), [41, 42]);
    assert_eq!(folds(43..=50, "prune", 0), [43], "the first ends the failure of the key, and none that of the job");
    assert_eq!(folds(51..=60, "dump", 0), [51]);
}

#[test]
#[ignore = "needs Redis"]
fn a_full_queue_drops_no_failure() {
    let server = Server::start();
    let mut fleet = Fleet::new(&server);
    fleet.play(Writer::Stalled, &end(1, "dump", 1));
    for number in 2..400 {
        fleet.play(Writer::Stalled, &end(number, "prune", 0));
    }
    assert_eq!((fleet.queued(), fleet.read().totals.count()), (256, 399));
    assert_eq!(failures(&fleet.read()), claims(&[1]));
    fleet.play(Writer::New, &end(400, "prune", 0));
    assert_eq!((fleet.queued(), failures(&fleet.read_as_0_8())), (0, claims(&[1])));
}

kit::core_tests![a_reader_finds_what_a_store_in_rust_would_have, beside_0_8_neither_release_misses_a_failure];
