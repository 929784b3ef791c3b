//! The jobs and schedules in a key's totals. A schedule depends on the time of day, so these tests turn the clocks back
//! to the capture instead of changing stored times.

use std::time::{Duration, UNIX_EPOCH};

use kit::{Clocks, Directory, Done, Fixture, TestStore, pasted};
use serde_json::Value;

use super::postgres::Database;
use super::redis::Servers;
use super::reports::covers;
use super::{Stored, Tokens, local};
use crate::upgrade::Build::{Latest, Present};
use crate::upgrade::snapshot::Snapshot;

const KEYS: [&str; 13] = [
    "each-day",
    "nightly",
    "edited",
    "two-jobs",
    "abroad",
    "one-retired",
    "dismissed",
    "excused",
    "retried",
    "by-hand",
    "ahead",
    "closed",
    "thawed",
];
const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
const DAY_MS: u64 = 24 * 3_600_000;

/// Runs the latest release with its host's clock set to the store's, which may be far behind during a capture.
pub(super) fn run_release(fixture: &Fixture<impl TestStore>, clocks: &Clocks, line: &str) -> Done {
    let words = pasted(line);
    let args: Vec<_> = words.iter().map(String::as_str).collect();
    let zone = if line.contains("-k abroad") { BERLIN } else { "UTC0" };
    clocks.at(fixture.inspect("job").now_ms, Latest.with(fixture, &args).env("TZ", zone)).done()
}

/// The logs are so short that the local store moves the schedules into its totals.
pub(super) fn run_jobs(fixture: &Fixture<impl TestStore>) {
    let clocks = Clocks::new();
    let now = UNIX_EPOCH + Duration::from_millis(fixture.inspect("job").now_ms);
    let now = humantime::format_rfc3339(now).to_string();
    let (today, _) = now.split_once('T').unwrap();
    for (options, command, code) in [
        ("-k each-day --once-per day", "true", 0),
        ("-k nightly --expect '0 3 * * *' --overdue-after 2h --warn-held 1h", "true", 0),
        ("-k nightly", "true", 0),
        ("-k edited --expect '0 3 * * *'", "true", 0),
        ("-k edited --expect '0 4 * * *'", "true", 0),
        ("-k two-jobs --once-per week --once-name first", "false", 1),
        ("-k two-jobs --once-per week --once-name second", "true", 0),
        ("-k abroad --expect '0 3 * * *' --name backup", "true", 0),
        ("-k one-retired --expect day --name backup", "true", 0),
        ("-k one-retired --expect week --name prune", "false", 1),
        ("-k dismissed --expect day", "true", 0),
        ("-k dismissed --expect day", "false", 1),
        ("-k excused --once-per day --attempts 1 --overdue-after 1s", "false", 1),
        ("-k retried --once-per day", "false", 1),
        (&format!("-k retried --once {today}"), "true", 0),
        ("-k by-hand --once-per day --name backup", "false", 1),
        ("-k by-hand --name backup", "true", 0),
        ("-k ahead --once-per day --name backup", "false", 1),
        ("-k ahead --once 2100-01-01 --name backup", "true", 0),
        // A new schedule closes its present period without a run.
        ("-k closed --once-per '0 0 1 1 *'", "false", 0),
        ("-k thawed --expect 1h", "true", 0),
    ] {
        run_release(fixture, &clocks, &format!("run --log-entries 1 {options} {command}")).code(code);
    }
    run_release(fixture, &clocks, "retire --job prune one-retired").code(0);
    run_release(fixture, &clocks, "retire --host localhost dismissed").code(0);
    run_release(fixture, &clocks, "retire --dismiss excused").code(0);
    if fixture.features().detached {
        run_release(fixture, &clocks, "freeze thawed --for 1h").code(0);
        run_release(fixture, &clocks, "unfreeze thawed").code(0);
        run_release(fixture, &clocks, "run --log-entries 1 -k thawed --expect 1h true").code(0);
    }
}

/// Adds a section `schedule KEY` with the status of each job.
pub(super) fn add_reports(snapshot: &mut Snapshot, fixture: &Fixture<impl TestStore>) {
    let clocks = Clocks::new();
    for key in KEYS {
        let mut status = run_release(fixture, &clocks, &format!("status --json {key}")).json().remove(0);
        let remove_varying = |job: &mut Value| {
            job.as_object_mut().unwrap().retain(|name, _| !name.ends_with("_age_ms") && name != "advice");
        };
        remove_varying(&mut status);
        for job in status["jobs"].as_array_mut().unwrap() {
            remove_varying(job);
            job.as_object_mut().unwrap().remove("last_success_at");
        }
        snapshot.add(&format!("schedule {key}"), &status.to_string());
    }
}

/// Asserts that the present build judges each job as the release did, and raises the alarm after a missed night.
pub(super) fn check(fixture: &Fixture<impl Stored>, snapshot: &Snapshot) {
    let clocks = Clocks::new();
    let status_at = |now_ms: u64, key: &str| {
        fixture.store.set_clock(now_ms);
        clocks.at(now_ms, Present.with(fixture, &["status", "--json", key])).done().json().remove(0)
    };
    for section in snapshot.all("schedule") {
        let key = &section.words[1];
        let mut then: Value = serde_json::from_str(&section.text).unwrap();
        // Each server of a quorum has its own time of a success.
        then.as_object_mut().unwrap().remove("last_success_at");
        // Releases before 0.6.0 did not name the zone of a time.
        let detail = then["detail"].as_str().unwrap();
        if detail.contains("due ") && !detail.contains(" UTC") {
            then["detail"] = format!("{detail} UTC").into();
        }
        let now = status_at(snapshot.at_ms(), key);
        assert!(covers(&now, &then, &Tokens::new()), "now:\n{now}\nthen:\n{then}");
    }
    assert_eq!(status_at(snapshot.at_ms() + 2 * DAY_MS, "nightly")["state"], "overdue");
    if snapshot.mentions("0 0 1 1 *") {
        fixture.store.set_clock(snapshot.at_ms());
        let run = Present.with(fixture, &["run", "-k", "closed", "--once-per", "0 0 1 1 *", "echo", "ran"]);
        assert_eq!(clocks.at(snapshot.at_ms(), run.env("TZ", "UTC0")).done().code(0).stdout, "");
    }
}

fn check_on<P: Stored>(text: &str) {
    let snapshot = Snapshot::parse(text);
    let fixture = Fixture::<P>::new();
    fixture.store.load(&snapshot);
    check(&fixture, &snapshot);
}

#[test]
fn the_schedules_in_a_directory_are_judged_as_before() {
    for text in [local::V0_4_0, local::V0_5_0, local::V0_6_0, local::V0_6_1, local::V0_7_0, local::V0_8_0] {
        let snapshot = Snapshot::parse(text);
        let fixture = Fixture::<Directory>::new();
        local::write_files(&fixture.store.path(), &snapshot, |_, text| text.to_owned());
        check(&fixture, &snapshot);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_schedules_on_redis_and_a_quorum_are_judged_as_before() {
    check_on::<Servers<1>>(include_str!("../fixtures/0effb77-redis.txt"));
    check_on::<Servers<3>>(include_str!("../fixtures/0effb77-quorum.txt"));
    check_on::<Servers<1>>(include_str!("../fixtures/a0ee2a31-redis.txt"));
    check_on::<Servers<3>>(include_str!("../fixtures/a0ee2a31-quorum.txt"));
    check_on::<Servers<1>>(include_str!("../fixtures/1bd7dd45-redis.txt"));
    check_on::<Servers<3>>(include_str!("../fixtures/1bd7dd45-quorum.txt"));
    check_on::<Servers<1>>(include_str!("../fixtures/880c8290-redis.txt"));
    check_on::<Servers<1>>(include_str!("../fixtures/1b0b24e7-redis.txt"));
    check_on::<Servers<1>>(include_str!("../fixtures/1aa683d7-redis.txt"));
    check_on::<Servers<3>>(include_str!("../fixtures/880c8290-quorum.txt"));
    check_on::<Servers<3>>(include_str!("../fixtures/1b0b24e7-quorum.txt"));
    check_on::<Servers<3>>(include_str!("../fixtures/1aa683d7-quorum.txt"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_schedules_on_postgres_are_judged_as_before() {
    check_on::<Database>(include_str!("../fixtures/0effb77-postgres.txt"));
    check_on::<Database>(include_str!("../fixtures/a0ee2a31-postgres.txt"));
    check_on::<Database>(include_str!("../fixtures/1bd7dd45-postgres.txt"));
    check_on::<Database>(include_str!("../fixtures/880c8290-postgres.txt"));
    check_on::<Database>(include_str!("../fixtures/1b0b24e7-postgres.txt"));
    check_on::<Database>(include_str!("../fixtures/1aa683d7-postgres.txt"));
}
