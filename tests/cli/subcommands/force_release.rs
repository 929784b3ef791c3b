//! `force-release` of a live holder.

use std::time::Duration;

use kit::EXITS_ON_TERM;
use rlock::clock::BootInstant;

use super::Fixture;

#[test]
fn force_release_stops_the_holder_and_then_the_key_passes() {
    let fixture = Fixture::new();
    let holder = fixture.run("job", &["--ttl", "1m", "--", "sh", "-c", EXITS_ON_TERM]).start();
    let pid = fixture.written("pid");
    let line = format!("grep -qs '^State:.[^ZX]' /proc/{pid}/status && echo overlap; echo next > next");
    let next = fixture.waiter("job", 1, &["-q", "--", "sh", "-c", &line]);
    let asked = BootInstant::now();
    let done = fixture.rlock(["force-release", "job", "--yes"]).done().code(0);
    assert!(format!("{}{}", done.stdout, done.stderr).contains("was held by"), "{done:?}");
    fixture.written("next");
    let took = BootInstant::now().since(asked);
    assert!(took < kit::allowed(Duration::from_secs(5)), "the holder noticed only at a renewal");
    assert_eq!(fixture.written("got"), "TERM");
    holder.done().assert_own_message(79, &["`job`", "force-release"]);
    next.done().is(0, "");
    fixture.rlock(["force-release", "free", "--yes"]).done().code(0);
}

#[test]
fn force_release_without_yes_and_without_a_terminal_asks_nobody() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--", "sleep", "100"]);
    let done = fixture.rlock(["force-release", "job"]).done().code(64);
    assert!(done.stderr.contains("--yes"), "{done:?}");
    fixture.rlock(["force-release", "job", "--yes", "--claim", &"0".repeat(32)]).done().code(1);
    assert!(fixture.is_held("job"));
}

#[test]
fn force_release_of_a_kept_key_does_not_warn_of_overlap() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    for now in [&["--now"][..], &[]] {
        fixture.run("job", &["--hold-at-least", "1h", "--", "true"]).done().is(0, "");
        assert!(fixture.is_held("job"));
        let done = fixture.rlock([&["force-release", "--yes", "job"], now].concat()).done().code(0);
        assert!(!done.stderr.contains("side by side") && done.stderr.contains("was held by"), "{done:?}");
        assert!(!fixture.is_held("job"));
    }
}

#[test]
fn inspect_shows_who_told_a_holder_to_stop_and_marks_a_reason_that_was_cut() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&["--on-lost", "warn"]);
    fixture.rlock(["force-release", "-y", "-w", "0", "--reason", &"x".repeat(300), "job"]).done().code(75);
    let shown = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
    let line = shown.lines().find(|line| line.starts_with("  revoked by ")).expect(&shown);
    assert!(line.ends_with(&format!(": {}…", "x".repeat(253))), "{line}");
}

kit::core_tests![force_release_stops_the_holder_and_then_the_key_passes];

kit::long_forms![force_release_stops_the_holder_and_then_the_key_passes];
