//! Generated fleets that nobody keeps tidy, played with the real binary on the local store.
//!
//! A key has several jobs, and a job several lines. There are edits that reach the hosts one by one, runs by hand,
//! outages of all hosts, another time zone, a service that holds the key for days, and an operator who follows the
//! advice of `status`. `crontab.rs` knows what the people meant, and uses nothing of rlock.
//!
//! ```sh
//! RLOCK_WORLDS=50 cargo test --test integration untidy_fleet -- --ignored --nocapture
//! ```

mod crontab;
mod hosts;
mod world;

use self::world::{Tally, World};

#[test]
#[ignore = "slow: takes 60 s"]
fn no_run_is_dropped_no_alarm_is_missed_and_advice_ends_each_false_alarm() {
    let mut tally = Tally::default();
    for world in 0..kit::env_number("RLOCK_WORLDS").unwrap_or(6) {
        World::play(kit::seed() + world, &mut tally);
    }
    println!("{:?}", tally.seen);
    let faults = tally.faults.iter().map(|(kind, (count, story))| format!("{count} of {kind}, first:\n{story}"));
    assert!(tally.faults.is_empty(), "{}", faults.collect::<Vec<_>>().join("\n\n"));
    assert!(["due run", "due alarm", "calm", "advice", "retry"].iter().all(|kind| tally.seen.contains_key(kind)));
}
