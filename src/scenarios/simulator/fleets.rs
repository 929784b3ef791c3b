//! Draws small fleets in which rlock may take one job for another, and plays eight days or months of each.
//!
//! `draw.rs` draws a fleet, `history.rs` plays it, and `law.rs` judges what has happened. A violation prints its history
//! as a scenario for `src/scenarios/table/`.
//!
//! ```sh
//! RLOCK_SEEDS=5000 cargo test --lib simulator::fleets
//! RLOCK_SEED=7 cargo test --lib simulator::fleets::each_job
//! ```

mod draw;
mod history;
mod law;

use std::collections::BTreeSet;

use self::draw::Draw;
use self::history::History;

/// How many fleets the full tier plays. `cargo test` plays a tenth.
const SEEDS: u64 = 500;
/// Fleets that have once broken the law, with joint failures, owed work, a first name, a shared ID or a failing line.
const ONCE_FAILED: [u64; 8] = [68, 92, 104, 172, 177, 199, 256, 295];

fn play(seeds: impl Iterator<Item = u64>) {
    let mut violations = Vec::new();
    let mut first_scenario = None;
    for seed in seeds {
        let draw = Draw::new(seed);
        let history = History::play(&draw);
        if let Err(violation) = law::judge(&draw, &history) {
            let title = format!("RLOCK_SEED={seed}: {}", violation.text);
            first_scenario.get_or_insert_with(|| history.scenario(&title, violation.at));
            violations.push(format!("{title} ({})", Vec::from_iter(draw.kinds()).join(", ")));
        }
    }
    assert!(violations.is_empty(), "\n{}\n\n{}", violations.join("\n"), first_scenario.unwrap());
}

#[test]
fn each_job_does_its_work_once_or_raises_an_alarm() {
    kit::in_isolation(|| play(kit::seed_range(kit::scaled(SEEDS))));
}

#[test]
fn the_fleets_that_once_failed_keep_the_law() {
    kit::in_isolation(|| play(ONCE_FAILED.into_iter()));
}

#[test]
fn the_seeds_of_the_quick_tier_draw_every_kind_of_fleet() {
    let drawn: BTreeSet<_> = (1..=SEEDS / 10).chain(ONCE_FAILED).flat_map(|seed| Draw::new(seed).kinds()).collect();
    let kinds = "healthy, Day, Month, Plain, Expect, Id, Calendar, Cron, retries, races, overdue-after, \
        two jobs, shared program, shared IDs, separate hosts, pods, named, ByHost, ByBuild, ByTempFile, ByDate, \
        edit of Program, edit of Arguments, edit of Time, edit of Name, canary of Program, canary of Arguments, \
        rollback, Outage, DataLoss, Freeze, FailingJob, MissingJob, FailingHosts";
    assert_eq!(drawn, kinds.split(", ").map(String::from).collect());
}
