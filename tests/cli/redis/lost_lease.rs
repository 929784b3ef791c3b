//! The lease is lost: the key is overwritten, the claim revoked, the server frozen or dead.

use std::fs::{self};
use std::thread::sleep;
use std::time::Duration;

use kit::{OBEYS, dies, full_pipe, is_alive, until, within};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;
use serde_json::Value;

use super::Fixture;
use super::setuid::{RISE, install_rise, risen};

const BEATS: &str = "echo $$ > pid; while :; do sleep 0.1; done";
/// Logs TERM and keeps running.
const IGNORES: &str = "trap 'echo TERM >> got' TERM; echo $$ > pid; while :; do sleep 0.1; done";

/// Only on Redis can another program overwrite a holder.
fn take_away(stage: &Fixture) {
    if stage.speaks_redis() {
        stage.redis::<()>(&["SET", "job", "theirs"]);
    } else {
        stage.rlock(["force-release", "job", "--yes", "--now"]).done().code(0);
    }
}

#[test]
fn a_key_that_another_took_stops_the_tree_and_is_left_alone() {
    for (line, args) in [(OBEYS, &[][..]), (IGNORES, &["--kill-after", "300ms"])] {
        let stage = Fixture::alone();
        let args = [&["--ttl", "2s", "--report", "report"], args, &["--", "sh", "-c", line]].concat();
        let run = stage.run("job", &args).start();
        let pid = stage.written("pid");
        take_away(&stage);
        assert_eq!(stage.written("got"), "TERM");
        run.done().tells(79, &["`job`", "lease"]);
        assert!(!is_alive(&pid));
        if stage.speaks_redis() {
            assert_eq!(stage.redis::<String>(&["GET", "job"]), "theirs");
            assert_eq!(stage.redis::<i64>(&["PTTL", "job"]), -1);
        }
        let report = stage.report();
        assert_eq!((&report["outcome"], &report["code"]), (&"lost".into(), &79.into()), "{report}");
    }
}

#[test]
fn on_lost_kill_skips_the_signal_and_warn_lets_it_run() {
    let stage = Fixture::alone();
    let run = stage.run("job", &["--ttl", "2s", "--on-lost", "kill", "--", "sh", "-c", IGNORES]).start();
    stage.written("pid");
    take_away(&stage);
    run.done().code(79);
    assert!(!stage.path("got").exists());

    let stage = Fixture::alone();
    let line = "echo $$ > pid; while ! [ -e stop ]; do sleep 0.01; done; exit 7";
    let run =
        stage.run("job", &["--ttl", "2s", "--on-lost", "warn", "--report", "report", "--", "sh", "-c", line]).start();
    stage.written("pid");
    take_away(&stage);
    sleep(Duration::from_secs(3)); // More than a ttl.
    stage.write("stop", "");
    run.done().says(7, &["`job`", "lease"]);
    let report = stage.report();
    assert_eq!(report["outcome"], "lost", "{report}");
}

/// Freezes the server, and checks that the tree dies before the lease expires on the server's clock.
fn frozen(args: &[&str], line: &str) -> Fixture {
    let stage = Fixture::alone();
    let args = [&["--ttl", "3s"], args, &["--", "sh", "-c", line]].concat();
    let run = stage.run("job", &args).start();
    let pid = stage.written("pid");
    if !stage.speaks_redis() {
        stage.freeze();
        assert!(within(Duration::from_secs(3), || !is_alive(&pid)).is_some(), "the lease was over");
        run.done().code(79);
        return stage;
    }
    // Holds the latest expiry on the server's clock, in milliseconds since 1970.
    let value = stage.value("job");
    stage.freeze();
    let until_ms = serde_json::from_str::<Value>(&value).unwrap()["until_ms"].as_u64().unwrap();
    dies(&pid);
    let now = rlock::clock::wall_ms();
    // A renewal between the read and the freeze would move the expiry later, which only makes this check stricter.
    assert!(now < until_ms + 1_000, "dead {} ms after the lease's end", now.saturating_sub(until_ms));
    run.done().code(79);
    stage.thaw();
    let after: u64 = stage
        .redis::<Option<String>>(&["GET", "job"])
        .map_or(u64::MAX, |value| serde_json::from_str::<Value>(&value).unwrap()["until_ms"].as_u64().unwrap());
    assert!(now < after, "dead at {now}, the lease ended at {after}");
    stage
}

#[test]
fn a_frozen_server_ends_the_command_before_the_lease_could_pass() {
    let stage = frozen(&[], OBEYS);
    assert_eq!(stage.written("got"), "TERM");
}

#[test]
fn a_command_that_ignores_the_signal_is_killed_in_time() {
    let stage = frozen(&["--kill-after", "500ms"], IGNORES);
    assert_eq!(stage.written("got"), "TERM");
}

#[test]
fn a_command_that_ignores_the_signal_is_killed_although_renewing_works_again() {
    let stage = Fixture::alone();
    let args = ["--ttl", "3s", "--kill-after", "1s", "--", "sh", "-c", IGNORES];
    let run = stage.run("job", &args).start();
    let pid = stage.written("pid");
    stage.freeze();
    stage.written("got");
    let signalled = BootInstant::now();
    stage.thaw();
    dies(&pid);
    let took = BootInstant::now().since(signalled);
    assert!(took < Duration::from_millis(1_500), "killed {took:?} after the signal");
    run.done().code(79);
    assert!(!stage.is_held("job"));
}

#[test]
fn an_outage_below_the_tolerance_is_not_noticed() {
    // At 12 s: 2/3 of 12 s, less 2 s of grace, 0.12 s of slack, 0.122 s of margin and a try of 0.8 s leave 4.9 s.
    let stage = Fixture::alone();
    let run = stage.run("job", &["--ttl", "12s", "--", "sh", "-c", "echo $$ > pid; exec sleep 11"]).start();
    stage.written("pid");
    stage.freeze();
    sleep(Duration::from_millis(4_500));
    stage.thaw();
    run.done().is(0, "");
}

#[test]
fn a_server_that_died_ends_the_command_in_time() {
    let mut stage = Fixture::alone();
    let run = stage.run("job", &["--ttl", "2s", "--", "sh", "-c", BEATS]).start();
    let pid = stage.written("pid");
    stage.stop();
    let stopped = BootInstant::now();
    dies(&pid);
    assert!(BootInstant::now().since(stopped) < Duration::from_secs(2), "the lease was over");
    run.done().after_a_warning().says(79, &["`job`", "lease"]);
}

#[test]
fn a_blocked_stderr_does_not_delay_the_stop() {
    let stage = Fixture::alone();
    let (_reader, writer) = full_pipe();
    let mut command = stage.run("job", &["-v", "--ttl", "2s", "--", "sh", "-c", BEATS]);
    let mut child = command.0.stdout(std::process::Stdio::null()).stderr(writer).spawn().unwrap();
    let pid = stage.written("pid");
    stage.freeze();
    let frozen = BootInstant::now();
    dies(&pid);
    assert!(BootInstant::now().since(frozen) < Duration::from_secs(2), "the lease was over");
    let status = within(Duration::from_secs(10), || child.try_wait().unwrap());
    assert_eq!(status.and_then(|status| status.code()), Some(79));
    stage.thaw();
}

#[test]
fn a_frozen_acquire_leaves_no_ghost() {
    let stage = Fixture::alone();
    stage.freeze();
    stage.run("job", &["-n", "--store-timeout", "700ms", "--", "touch", "ran"]).done().code(69);
    let waiter = stage.run("job", &["--", "touch", "ran"]).start();
    sleep(Duration::from_millis(900)); // A frozen server cannot confirm that the ask arrived.
    waiter.signal(Signal::SIGTERM);
    waiter.done().died(Signal::SIGTERM);
    stage.thaw();
    // The server processes all earlier requests before this one.
    stage.run("job", &["-n", "--", "true"]).done().is(0, "");
    assert!(!stage.path("ran").exists());
    assert!(!stage.is_held("job"));
}

#[test]
fn force_release_now_passes_the_key_at_once_and_removes_foreign_ones() {
    let stage = Fixture::alone();
    let holder = stage.run("job", &["--ttl", "3s", "--", "sh", "-c", OBEYS]).start();
    stage.written("pid");
    let done = stage.rlock(["force-release", "job", "--yes", "--now"]).done().code(0);
    assert!(done.stderr.contains("two"), "it says that two may run: {done:?}");
    stage.run("job", &["-n", "--", "true"]).done().is(0, "");
    holder.done().code(79);

    kit::needs!(stage.speaks_redis());
    stage.redis::<()>(&["SET", "job", "theirs"]);
    stage.rlock(["force-release", "job", "--yes"]).done().code(1);
    assert_eq!(stage.redis::<String>(&["GET", "job"]), "theirs");
    stage.rlock(["force-release", "job", "--yes", "--now"]).done().code(0);
    assert!(!stage.is_held("job"));
}

/// Like `rlock run -- sudo cmd`: the command becomes a user whom rlock may not signal.
#[test]
fn a_privileged_process_is_named_and_rlock_exits_anyway() {
    let stage = Fixture::alone();
    install_rise(&stage);
    for (line, how) in [(format!("exec {RISE}"), "first"), (format!("{RISE} & echo $$ > below; wait"), "child")] {
        let own =
            ["--reuid=64340", "--clear-groups", "./rlock", "run", "-kjob", "--ttl=2s", "--report=report", "-c", &line];
        let mut run = stage.through("setpriv", &own).start();
        let risen = risen(&stage);
        let keeper = run.keeper();
        stage.freeze();
        until("rlock ends", || run.is_over());
        stage.thaw();
        let done = run.done().code(79);
        let lines: Vec<_> = done.stderr.lines().collect();
        assert!(lines.iter().all(|line| line.starts_with("rlock: ")), "{lines:?}");
        let named = lines.iter().filter(|line| line.contains(&risen) && line.contains("sleep")).count();
        assert!(named > 0, "{how}: nobody is named in {lines:?}");
        assert!(stage.written("report").contains(&format!("\"unkilled\":[{risen}]")), "{}", stage.written("report"));
        assert!(is_alive(&risen), "{how}: it was stopped, and this test shows nothing");
        dies(&keeper);
        if how == "child" {
            assert!(!is_alive(&stage.written("below")), "a killable process survived");
        }
        kit::send(&risen, Signal::SIGKILL);
        fs::remove_file(stage.path("risen")).unwrap();
        fs::remove_file(stage.path("report")).unwrap();
        stage.freed("job");
    }
}
