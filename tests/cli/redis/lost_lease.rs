//! The lease is lost: the key is overwritten, the claim revoked, the server frozen or dead.

use std::fs::{self};
use std::thread::sleep;
use std::time::Duration;

use kit::{EXITS_ON_TERM, dies, full_pipe, is_alive, last_seen_alive, until, within};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;
use serde_json::Value;

use super::Fixture;
use super::setuid::{BECOME_ROOT, install_setuid, privileged};

/// The `--ttl` of the runs whose server goes away.
const TTL: Duration = Duration::from_secs(6);

const BEATS: &str = "echo $$ > pid; while :; do sleep 0.1; done";
/// Logs TERM and keeps running.
const IGNORES: &str = "trap 'echo TERM >> got' TERM; echo $$ > pid; while :; do sleep 0.1; done";

/// Only on Redis can another program overwrite a holder.
fn take_away(fixture: &Fixture) {
    if fixture.speaks_redis() {
        fixture.redis::<()>(&["SET", "job", "theirs"]);
    } else {
        fixture.rlock(["force-release", "job", "--yes", "--now"]).done().code(0);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_key_that_another_took_stops_the_tree_and_is_left_alone() {
    for (line, args) in [(EXITS_ON_TERM, &[][..]), (IGNORES, &["--kill-after", "2s"])] {
        let fixture = Fixture::alone();
        let args = [&["--ttl", "6s", "--report", "report"], args, &["--", "sh", "-c", line]].concat();
        let run = fixture.run("job", &args).start();
        let pid = fixture.written("pid");
        take_away(&fixture);
        assert_eq!(fixture.written("got"), "TERM");
        run.done().assert_own_message(79, &["`job`", "lease"]);
        assert!(!is_alive(&pid));
        if fixture.speaks_redis() {
            assert_eq!(fixture.redis::<String>(&["GET", "job"]), "theirs");
            assert_eq!(fixture.redis::<i64>(&["PTTL", "job"]), -1);
        }
        let report = fixture.report();
        assert_eq!((&report["outcome"], &report["code"]), (&"lost".into(), &79.into()), "{report}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn on_lost_kill_skips_the_signal_and_warn_lets_it_run() {
    let fixture = Fixture::alone();
    let run = fixture.run("job", &["--ttl", "6s", "--on-lost", "kill", "--", "sh", "-c", IGNORES]).start();
    fixture.written("pid");
    take_away(&fixture);
    run.done().code(79);
    assert!(!fixture.path("got").exists());

    let fixture = Fixture::alone();
    let line = "echo $$ > pid; while ! [ -e stop ]; do sleep 0.01; done; exit 7";
    let run =
        fixture.run("job", &["--ttl", "6s", "--on-lost", "warn", "--report", "report", "--", "sh", "-c", line]).start();
    fixture.written("pid");
    take_away(&fixture);
    sleep(Duration::from_secs(7)); // More than a ttl.
    fixture.write("stop", "");
    run.done().assert_message(7, &["`job`", "lease"]);
    let report = fixture.report();
    assert_eq!(report["outcome"], "lost", "{report}");
}

/// Waits for the death of the command, and checks that it was not seen alive more than `limit` from now.
#[track_caller]
fn dies_within(pid: &str, limit: Duration) {
    let began = BootInstant::now();
    let lived = last_seen_alive(pid).map(|seen| seen.since(began));
    assert!(lived < Some(limit), "the lease was over: the command was alive after {lived:?}");
}

/// Freezes the server, and checks that the tree dies before the lease expires on the server's clock.
fn frozen(args: &[&str], line: &str) -> Fixture {
    let fixture = Fixture::alone();
    let args = [&["--ttl", "6s"], args, &["--", "sh", "-c", line]].concat();
    let run = fixture.run("job", &args).start();
    let pid = fixture.written("pid");
    // The time counts from the freeze: an expiry that is read before it may be out of date, or a minority's.
    fixture.freeze();
    if !fixture.speaks_redis() {
        dies_within(&pid, TTL);
        run.done().code(79);
        return fixture;
    }
    // The exact check follows, but needs the key to be still there.
    dies_within(&pid, TTL + Duration::from_secs(1));
    let now = rlock::clock::wall_ms();
    run.done().code(79);
    fixture.thaw();
    let after: u64 = fixture
        .redis::<Option<String>>(&["GET", "job"])
        .map_or(u64::MAX, |value| serde_json::from_str::<Value>(&value).unwrap()["until_ms"].as_u64().unwrap());
    assert!(now < after, "dead at {now}, the lease ended at {after}");
    fixture
}

#[test]
#[ignore = "needs Redis"]
fn a_frozen_server_ends_the_command_before_the_lease_could_pass() {
    let fixture = frozen(&[], EXITS_ON_TERM);
    assert_eq!(fixture.written("got"), "TERM");
}

#[test]
#[ignore = "needs Redis"]
fn a_command_that_ignores_the_signal_is_killed_in_time() {
    let fixture = frozen(&["--kill-after", "2s"], IGNORES);
    assert_eq!(fixture.written("got"), "TERM");
}

#[test]
#[ignore = "needs Redis"]
fn a_command_that_ignores_the_signal_is_killed_although_renewing_works_again() {
    let fixture = Fixture::alone();
    let args = ["--ttl", "6s", "--kill-after", "1s", "--", "sh", "-c", IGNORES];
    let run = fixture.run("job", &args).start();
    let pid = fixture.written("pid");
    fixture.freeze();
    fixture.written("got");
    let signalled = BootInstant::now();
    fixture.thaw();
    dies(&pid);
    let took = BootInstant::now().since(signalled);
    assert!(took < kit::allowed(Duration::from_millis(1_500)), "killed {took:?} after the signal");
    run.done().code(79);
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs Redis"]
fn an_outage_below_the_tolerance_is_not_noticed() {
    // At 12 s: 2/3 of 12 s, less 2 s of grace, 0.12 s of slack, 0.122 s of margin and a try of 0.8 s leave 4.9 s.
    let fixture = Fixture::alone();
    let run = fixture.run("job", &["--ttl", "12s", "--", "sh", "-c", "echo $$ > pid; exec sleep 11"]).start();
    fixture.written("pid");
    fixture.freeze();
    sleep(Duration::from_millis(if kit::is_timed() { 4_500 } else { 2_500 }));
    fixture.thaw();
    run.done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_server_that_died_ends_the_command_in_time() {
    let mut fixture = Fixture::alone();
    let run = fixture.run("job", &["--ttl", "6s", "--", "sh", "-c", BEATS]).start();
    let pid = fixture.written("pid");
    fixture.stop();
    dies_within(&pid, TTL);
    // On a quorum, a request of the grant may still be under way, so one server's death can show before the others'.
    run.done().without_shortages().after_a_warning().assert_message(79, &["`job`", "lease"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_blocked_stderr_does_not_delay_the_stop() {
    let fixture = Fixture::alone();
    let (_reader, writer) = full_pipe();
    let mut command = fixture.run("job", &["-v", "--ttl", "6s", "--", "sh", "-c", BEATS]);
    let mut child = command.0.stdout(std::process::Stdio::null()).stderr(writer).spawn().unwrap();
    let pid = fixture.written("pid");
    fixture.freeze();
    dies_within(&pid, TTL);
    let status = within(Duration::from_secs(10), || child.try_wait().unwrap());
    assert_eq!(status.and_then(|status| status.code()), Some(79));
    fixture.thaw();
}

#[test]
#[ignore = "needs Redis"]
fn a_frozen_acquire_leaves_no_ghost() {
    let fixture = Fixture::alone();
    fixture.freeze();
    fixture.run("job", &["-n", "--store-timeout", "700ms", "--", "touch", "ran"]).done().code(69);
    let waiter = fixture.run("job", &["--", "touch", "ran"]).start();
    sleep(Duration::from_millis(900)); // A frozen server cannot confirm that the request arrived.
    waiter.signal(Signal::SIGTERM);
    waiter.done().died(Signal::SIGTERM);
    fixture.thaw();
    // The server processes all earlier requests before this one.
    fixture.run("job", &["-n", "--", "true"]).done().is(0, "");
    assert!(!fixture.path("ran").exists());
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs Redis"]
fn force_release_now_passes_the_key_at_once_and_removes_foreign_ones() {
    let fixture = Fixture::alone();
    let holder = fixture.run("job", &["--ttl", "6s", "--", "sh", "-c", EXITS_ON_TERM]).start();
    fixture.written("pid");
    let done = fixture.rlock(["force-release", "job", "--yes", "--now"]).done().code(0);
    assert!(done.stderr.contains("two"), "it says that two may run: {done:?}");
    fixture.run("job", &["-n", "--", "true"]).done().is(0, "");
    holder.done().code(79);

    kit::needs!(fixture.speaks_redis());
    fixture.redis::<()>(&["SET", "job", "theirs"]);
    fixture.rlock(["force-release", "job", "--yes"]).done().code(1);
    assert_eq!(fixture.redis::<String>(&["GET", "job"]), "theirs");
    fixture.rlock(["force-release", "job", "--yes", "--now"]).done().code(0);
    assert!(!fixture.is_held("job"));
}

/// Like `rlock run -- sudo cmd`: the command becomes a user whom rlock may not signal.
#[test]
#[ignore = "needs root"]
fn a_privileged_process_is_named_and_rlock_exits_anyway() {
    let fixture = Fixture::alone();
    install_setuid(&fixture);
    for (line, how) in
        [(format!("exec {BECOME_ROOT}"), "first"), (format!("{BECOME_ROOT} & echo $$ > below; wait"), "child")]
    {
        let own =
            ["--reuid=64340", "--clear-groups", "./rlock", "run", "-kjob", "--ttl=6s", "--report=report", "-c", &line];
        let mut run = fixture.through("setpriv", &own).start();
        let privileged = privileged(&fixture);
        let keeper = run.keeper();
        fixture.freeze();
        until("rlock ends", || run.is_over());
        fixture.thaw();
        let done = run.done().code(79);
        let lines: Vec<_> = done.stderr.lines().collect();
        assert!(lines.iter().all(|line| line.starts_with("rlock: ")), "{lines:?}");
        let named = lines.iter().filter(|line| line.contains(&privileged) && line.contains("sleep")).count();
        assert!(named > 0, "{how}: nobody is named in {lines:?}");
        assert!(
            fixture.written("report").contains(&format!("\"unkilled\":[{privileged}]")),
            "{}",
            fixture.written("report")
        );
        assert!(is_alive(&privileged), "{how}: it was stopped, and this test shows nothing");
        dies(&keeper);
        if how == "child" {
            assert!(!is_alive(&fixture.written("below")), "a killable process survived");
        }
        kit::send(&privileged, Signal::SIGKILL);
        fs::remove_file(fixture.path("privileged")).unwrap();
        fs::remove_file(fixture.path("report")).unwrap();
        fixture.freed("job");
    }
}

kit::long_forms![
    a_command_that_ignores_the_signal_is_killed_although_renewing_works_again,
    an_outage_below_the_tolerance_is_not_noticed
];

#[test]
#[ignore = "needs Redis"]
fn a_script_that_holds_is_stopped_when_its_key_is_taken() {
    let fixture = Fixture::alone();
    let trap = r#"trap '"$R" hold -u 9; exit $?' TERM"#;
    let text = format!("exec 9> file; \"$R\" hold -k job --ttl 15s --kill-after 5s 9 || exit; {trap}; {BEATS}");
    let script = fixture.through("sh", &["-c", &text]).start();
    fixture.written("pid");
    take_away(&fixture);
    let stderr = script.done().code(79).stderr;
    assert!(stderr.contains("the lease is lost") && stderr.contains("had already been lost"), "{stderr}");
}

kit::core_tests![
    a_frozen_server_ends_the_command_before_the_lease_could_pass,
    a_server_that_died_ends_the_command_in_time,
    force_release_now_passes_the_key_at_once_and_removes_foreign_ones
];
