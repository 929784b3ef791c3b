//! Renewal and release.

use std::thread::sleep;
use std::time::Duration;

use kit::{is_alive, within};
use nix::sys::signal::Signal;

use super::Fixture;

#[test]
fn a_command_four_times_as_long_as_its_ttl_keeps_the_lock() {
    let fixture = Fixture::new();
    let ttl: u64 = if kit::is_timed() { 2 } else { 6 };
    let line = format!("echo $$ > pid; exec sleep {}", 4 * ttl);
    let mut run = fixture.run("job", &["--ttl", &format!("{ttl}s"), "--", "sh", "-c", &line]).start();
    let pid = fixture.written("pid");
    let held = fixture.held("job");
    let mut reads = 0;
    while !run.is_over() {
        let status = fixture.inspect("job");
        if !is_alive(&pid) {
            break;
        }
        reads += 1;
        let [now] = &status.holders[..] else { panic!("{status:?}") };
        let left = now.until_ms.saturating_sub(status.now_ms);
        assert!((1..=ttl * 1000).contains(&left), "its lease has {left} ms left");
        assert_eq!((now.id, now.token), (held.id, held.token));
        sleep(Duration::from_millis(20));
    }
    run.done().is(0, "");
    assert!(reads > if kit::is_timed() { 100 } else { 8 }, "only {reads} reads");
}

#[test]
fn the_key_is_gone_within_100_ms_of_the_commands_end() {
    let fixture = Fixture::new();
    let run = fixture.run("job", &["--", "sh", "-c", "echo $$ > pid; exec sleep 100"]).start();
    let pid = fixture.written("pid");
    kit::send(&pid, Signal::SIGTERM);
    let gone = within(kit::allowed(Duration::from_millis(100)), || !fixture.is_held("job"));
    assert!(gone.is_some(), "the key is still there");
    run.done().died(Signal::SIGTERM);
}

kit::long_forms![
    a_command_four_times_as_long_as_its_ttl_keeps_the_lock,
    the_key_is_gone_within_100_ms_of_the_commands_end,
];

kit::core_tests![a_command_four_times_as_long_as_its_ttl_keeps_the_lock];
