//! rlock sweeps files by their age, so a test's clock must not make them look old, to that test or to others.

use std::os::unix::fs::MetadataExt as _;

use kit::{Clocks, Directory, Fixture};
use rlock::clock::wall_ms;

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;

/// Prints five dates of new files. Like rlock, these programs use `futimens`, `statx` and `fstatat`.
const DATES: &str = r#"
touch written
touch -d "@$(date +%s)" dated
stat -c '%Y %Z' written dated
find written -printf %Ts
"#;

#[test]
fn a_file_has_the_same_age_under_every_clock() {
    let clocks = Clocks::new();
    let is_near = |seconds: u64, now_ms: u64| (seconds * 1000).abs_diff(now_ms) < HOUR_MS;
    for now_ms in [wall_ms() + YEAR_MS, wall_ms() - YEAR_MS] {
        let fixture = Fixture::<Directory>::new();
        let dates = clocks.at(now_ms, fixture.through("sh", &["-ec", DATES])).done().code(0).stdout;
        let fresh = dates.split_whitespace().filter(|date| is_near(date.parse().unwrap(), now_ms));
        assert_eq!(fresh.count(), 5, "{dates}");
        assert!(is_near(fixture.path("dated").metadata().unwrap().mtime().unsigned_abs(), wall_ms()));
    }
}
