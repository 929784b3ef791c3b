//! Simulates a year of sixteen jobs on three hosts in Berlin, with outages, failures, hangs, freezes, retirements and
//! edits. rlock must miss no alarm, raise no false alarm, drop no run, repeat no run under one schedule, and cause
//! no cron mail except one warning per new crontab line, and those of `--warn-held`.
//!
//! `product.rs` runs the crontab on a simulated fleet, and `model.rs` says what must happen. `fleets.rs` is a second
//! simulator, whose crontabs are drawn at random.
//!
//! ```sh
//! RLOCK_SEEDS=100 cargo test --lib scenarios::simulator::a_year -- --ignored
//! RLOCK_SEED=7 cargo test --lib scenarios::simulator::a_year -- --ignored
//! ```

mod alerts;
mod calendar;
mod crontab;
mod fleets;
mod freezes;
mod model;
mod plan;
mod product;
mod world;

use kit::Random;

use self::model::{Obligation, Reason};
use self::plan::Outages;
use self::world::{Mismatch, Tally, World};

/// How many years are simulated, each with its own random seed, unless `RLOCK_SEEDS` is set.
const SEEDS: u64 = 1;
/// The number of seeds, each a simulated year, within which a planted bug must be caught.
const SEEDS_PER_BUG: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    ScheduleNotLogged,
    NameNotLogged,
    HostNotLogged,
    WarnHeldNotLogged,
    RetirementNotLogged,
    HolderNotSeen,
    FreezeNotLogged,
    FreezeNeverEnds,
    ProgramNotLogged,
    SkipNotLogged,
    NoSummerTime,
    MetricRenamed,
    SuccessNotRecorded,
    FailureRecordedAsDone,
    EditsIgnored,
    OtherArguments,
}

/// Simulates a year for each `wanted` key. Each key has its own random generator, so it can be replayed alone.
fn play(seed: u64, wanted: impl Fn(&str) -> bool, bug: Option<Bug>, tally: &mut Tally) {
    let outages = Outages::new(&mut Random::of(&[seed]));
    for (index, (key, jobs)) in (0..).zip(crontab::FLEET.iter()).filter(|(_, (key, _))| wanted(key)) {
        World::play(key, jobs, &outages, Random::of(&[seed, index]), bug, tally);
    }
}

fn assert_no_mismatch(seed: u64, tally: &Tally) {
    let lines = tally.mismatches.iter().map(|(kind, (count, first))| format!("{count} of {kind:?}, first on {first}"));
    assert!(tally.mismatches.is_empty(), "RLOCK_SEED={seed}\n{}", lines.collect::<Vec<_>>().join("\n"));
}

#[test]
#[ignore = "slow: takes 50 s"]
fn a_year_has_no_missed_and_no_false_alarm() {
    kit::in_isolation(play_years);
}

fn play_years() {
    let mut tally = Tally::default();
    for seed in kit::seed_range(SEEDS) {
        play(seed, |_| true, None, &mut tally);
        assert_no_mismatch(seed, &tally);
    }
    let looks = |obligation| tally.looks.get(&obligation).copied().unwrap_or(0);
    assert!(
        looks(Obligation::May) * 50 < looks(Obligation::Must) + looks(Obligation::MustNot),
        "the model leaves too much open: {tally:?}"
    );
    let reasons = [Reason::Failure, Reason::Host, Reason::Overdue, Reason::MissedPeriod, Reason::Stuck];
    assert!(kit::only_seed().is_some() || tally.reasons.keys().eq(&reasons), "some reason never came alone");
}

#[test]
#[ignore = "slow: takes 45 s"]
fn each_planted_bug_is_caught() {
    kit::in_isolation(plant_bugs);
}

fn plant_bugs() {
    for (bug, key, mismatch) in [
        (Bug::ScheduleNotLogged, "sync", Mismatch::MissedAlarm),
        (Bug::ScheduleNotLogged, "sync", Mismatch::MissNotShown),
        (Bug::NameNotLogged, "app", Mismatch::MissedAlarm),
        (Bug::HostNotLogged, "report", Mismatch::MissedAlarm),
        (Bug::HostNotLogged, "clean", Mismatch::HostNotNamed),
        (Bug::WarnHeldNotLogged, "clean", Mismatch::MissedAlarm),
        (Bug::RetirementNotLogged, "poll", Mismatch::FalseAlarm),
        (Bug::HolderNotSeen, "leader", Mismatch::FalseAlarm),
        (Bug::FreezeNotLogged, "mirror", Mismatch::FalseAlarm),
        (Bug::FreezeNeverEnds, "backup", Mismatch::MissedAlarm),
        (Bug::ProgramNotLogged, "db", Mismatch::MissedAlarm),
        (Bug::SkipNotLogged, "tidy", Mismatch::MissedAlarm),
        (Bug::NoSummerTime, "sync", Mismatch::MissedAlarm),
        (Bug::MetricRenamed, "poll", Mismatch::AlertsDiffer),
        (Bug::SuccessNotRecorded, "archive", Mismatch::RepeatedRun),
        (Bug::FailureRecordedAsDone, "archive", Mismatch::DroppedRun),
        (Bug::EditsIgnored, "invoice", Mismatch::RepeatedRun),
        (Bug::OtherArguments, "archive", Mismatch::NeedlessMail),
    ] {
        let is_caught = |seed| {
            let mut tally = Tally::default();
            play(seed, |other| other == key, Some(bug), &mut tally);
            tally.mismatches.contains_key(&mismatch)
        };
        assert!((1..=SEEDS_PER_BUG).any(is_caught), "{bug:?} makes no {mismatch:?}");
    }
}
