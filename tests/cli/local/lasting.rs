//! Neither a sleep of the host nor a stop costs a live run its lock or its command.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use kit::{Clocks, Cmd, LOGS_SIGNALS, Running, is_alive, send, state, until, within};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;

use super::Fixture;
use crate::cli::program;
use crate::cli::support::suspend::stop_between_operations;
use crate::cli::support::tmux::Terminal;

/// Ignores TERM, but logs it.
const LOGGER: [&str; 4] = ["--", "perl", "-e", LOGS_SIGNALS];

fn is_busy(run: Cmd) -> bool {
    run.done().status.code() == Some(75)
}

/// Starts the logger, and stops its rlock. Also returns the logger's pid.
fn stopped(fixture: &Fixture, options: &[&str]) -> (Running, String) {
    let run = fixture.run("job", &[options, &["--report=report"], &LOGGER].concat()).start();
    let pid = fixture.written("pid");
    stop_between_operations(&run.pid().to_string());
    (run, pid)
}

fn await_expiry(fixture: &Fixture) {
    until("the lease is overdue", || {
        let status = fixture.inspect("job");
        status.holders[0].until_ms + 1000 < status.now_ms
    });
}

fn results(fixture: &Fixture) -> Vec<String> {
    let history = fixture.rlock(["history", "--json", "job"]).done().json();
    history.iter().filter_map(|entry| Some(entry["result"].as_str()?.to_owned())).collect()
}

#[test]
fn a_sleep_of_the_host_costs_nothing() {
    let nested = [program(), "run", "-k", "job", "-k", "inner"];
    for options in [&[][..], &["--on-lost=kill"], &["--on-lost=pause"], &["--permits=1", "-k", "other"], &nested] {
        let (fixture, clocks) = (Fixture::new(), Clocks::new());
        clocks.set_shared(rlock::clock::wall_ms());
        let run = clocks.shared(fixture.run("job", &[options, &LOGGER].concat())).start();
        fixture.written("pid");

        for minutes in [1, 60 * 24 * 60] {
            clocks.sleep_shared(Duration::from_secs(minutes * 60));
            // The kernel would wake both by their timers.
            send(&run.keeper(), Signal::SIGCONT);
            run.signal(Signal::SIGCHLD);
            assert!(is_busy(clocks.shared(fixture.run("job", &["-n", "true"]))), "{options:?}");
            until("it is renewed", || {
                let left = clocks.shared(fixture.rlock(["ttl", "--ms", "job"])).done().code(0).stdout;
                (1..=30_000).contains(&left.trim().parse().unwrap())
            });
        }
        fixture.write("stop", "");
        assert_eq!(run.done().code(0).stderr, "", "{options:?}");
        assert_eq!(fixture.lines("got"), [""; 0], "{options:?}");
    }
}

/// In a crowd, the keepers' requests would make more renewals late, until leases are lost.
#[test]
#[ignore = "slow: takes 12 s"]
fn the_keeper_does_not_compete_with_a_renewal() {
    let fixture = Fixture::new();
    // The first renewal begins after 10 s, and has 2 s. From then on the keeper is right to ask.
    let overdue_at = BootInstant::now() + Duration::from_secs(12);
    let run = fixture.run("job", &LOGGER).start();
    fixture.written("pid");
    let keeper = run.keeper();
    let folder = File::open(fixture.store.path().join("keys/job")).unwrap();
    let guard = Flock::lock(folder, FlockArg::LockExclusive).expect("a lock");
    let inode = format!(":{} ", guard.metadata().unwrap().ino());
    let waits = |pid: &str| {
        let is_its_wait = |line: &str| ["->", &inode, &format!(" {pid} ")].iter().all(|part| line.contains(part));
        fs::read_to_string("/proc/locks").unwrap().lines().any(is_its_wait)
    };

    until("rlock renews", || waits(&run.pid().to_string()));
    let is_early = || waits(&keeper) && BootInstant::now() < overdue_at;
    assert_eq!(within(overdue_at.left(), is_early), None, "the keeper waits too");

    drop(guard);
    fixture.write("stop", "");
    run.done().code(0);
}

#[test]
fn a_stopped_run_keeps_its_key_and_others_wait() {
    let fixture = Fixture::new();
    let (run, pid) = stopped(&fixture, &["--ttl=2s"]);
    let next = fixture.waiter("job", 1, &["-q", "echo", "next"]);
    await_expiry(&fixture);
    fixture.run("job", &["-n", "true"]).done().assert_message(75, &["is held by", "probably suspended"]);
    assert!(fixture.rlock(["inspect", "job"]).done().stdout.contains("0s left of 2s; not renewed for"));
    assert_eq!(results(&fixture), ["busy"]);
    assert!(is_alive(&pid));

    fixture.write("stop", "");
    run.signal(Signal::SIGCONT);
    run.done().is(0, "");
    next.done().is(0, "next\n");
}

#[test]
#[ignore = "needs tmux"]
fn ctrl_z_may_outlast_the_lease() {
    let fixture = Fixture::new();
    let terminal = Terminal::open(&fixture);
    fixture.write("logger", LOGS_SIGNALS);
    terminal.line(r#""$R" run -k job --ttl 2s -- perl logger"#);
    let pid = fixture.written("pid");
    terminal.key("C-z");
    terminal.shows("suspended; the lock stays held");
    await_expiry(&fixture);
    assert_eq!(state(&pid), Some('T'));

    fixture.write("stop", "");
    terminal.line("fg; echo rc=$?");
    terminal.shows("rc=0");
}

#[test]
fn the_keeper_enforces_force_release() {
    for (options, is_told) in [(&[][..], true), (&["--on-lost=pause"], true), (&["--on-lost=kill"], false)] {
        let fixture = Fixture::new();
        let (run, pid) = stopped(&fixture, &[options, &["-k", "other", "--ttl=1h", "--kill-after=2s"]].concat());
        send(&run.keeper(), Signal::SIGSTOP);
        let next = fixture.waiter("job", 1, &["-q", "-c", &format!("! grep -s '^State:.[RSDT]' /proc/{pid}/status")]);
        fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
        next.done().is(0, "");
        assert_eq!(fixture.lines("got").contains(&"TERM".into()), is_told, "{options:?}");
        assert_eq!(state(&run.pid().to_string()), Some('T'));

        let before = results(&fixture);
        run.signal(Signal::SIGCONT);
        let said = run.done().code(79).stderr;
        assert!(said.contains("`job`: the lease is lost: somebody ran force-release"), "{said}");
        assert!(!said.contains("after the lease had ended"), "{said}");
        assert_eq!(results(&fixture), before);
    }
}

#[test]
fn force_release_gives_an_overdue_command_its_time_to_die() {
    let fixture = Fixture::new();
    let (_run, pid) = stopped(&fixture, &["--ttl=6s"]);
    await_expiry(&fixture);
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    assert!(!is_alive(&pid) && fixture.lines("got").contains(&"TERM".into()));
}

#[test]
fn force_release_frees_the_key_of_a_command_that_may_run_on() {
    let fixture = Fixture::new();
    let (_run, pid) = stopped(&fixture, &["--ttl=2s", "--on-lost=warn"]);
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    assert!(is_alive(&pid) && !fixture.is_held("job"));
}

#[test]
fn the_keeper_enforces_max_runtime() {
    let fixture = Fixture::new();
    let (run, pid) = stopped(&fixture, &["--ttl=1h", "--max-runtime=5s", "--kill-after=1s"]);
    fixture.freed("job");
    assert!(!is_alive(&pid));
    assert_eq!(results(&fixture), ["failed"]);

    run.signal(Signal::SIGCONT);
    run.done().code(124);
    assert_eq!(fixture.lines("got").iter().filter(|it| *it == "TERM").count(), 1);
    assert_eq!(results(&fixture), ["failed"]);
}

#[test]
fn force_release_cuts_short_the_time_after_max_runtime() {
    let fixture = Fixture::new();
    let (_run, pid) = stopped(&fixture, &["--ttl=6s", "--max-runtime=5s", "--kill-after=10m"]);
    until("it gets TERM", || fixture.lines("got").contains(&"TERM".into()));
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    assert!(!is_alive(&pid));
}

/// The key must stay held until the success is recorded.
#[test]
fn a_command_that_has_ended_in_time_is_not_overrun() {
    let fixture = Fixture::new();
    let (run, _) = stopped(&fixture, &["--once=a", "--max-runtime=5s"]);
    fixture.write("stop", "");
    assert!(is_busy(fixture.run("job", &["-w6s", "true"])));
    run.signal(Signal::SIGCONT);
    run.done().is(0, "");
    assert_eq!(fixture.report()["recorded"], true);
}

#[test]
fn a_command_whose_key_has_passed_on_gets_no_time_to_clean_up() {
    let fixture = Fixture::new();
    let (_run, pid) = stopped(&fixture, &["--ttl=1h", "--kill-after=10m"]);
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().code(0);
    kit::dies(&pid);
}

#[test]
fn max_runtime_ends_the_turn_of_a_stopped_nested_run() {
    let fixture = Fixture::new();
    let _owner = fixture.holder("job", &["-c", "echo $RLOCK_CLAIM > claim; exec sleep 600"]);
    let nested = |args: &[&str]| fixture.run("job", args).env("RLOCK_CLAIM", fixture.written("claim"));
    let first = nested(&[&["--max-runtime=5s", "--kill-after=100ms"][..], &LOGGER].concat()).start();
    let pid = fixture.written("pid");
    stop_between_operations(&first.pid().to_string());
    nested(&["-q", "true"]).done().is(0, "");
    assert!(!is_alive(&pid));
}

/// After a sleep, the last renewal is old, but the revocation has given the lease a whole ttl.
#[test]
fn a_revocation_after_a_sleep_leaves_the_time_to_clean_up() {
    let (fixture, clocks) = (Fixture::new(), Clocks::new());
    clocks.set_shared(rlock::clock::wall_ms());
    let run = clocks.shared(fixture.run("job", &[&["--ttl=1h", "--kill-after=10m"][..], &LOGGER].concat())).start();
    fixture.written("pid");
    stop_between_operations(&run.pid().to_string());
    clocks.sleep_shared(Duration::from_secs(86_400));
    clocks.shared(fixture.rlock(["force-release", "--yes", "-w0", "job"])).done().code(75);
    run.signal(Signal::SIGCONT);

    until("it gets TERM", || fixture.lines("got").contains(&"TERM".into()));
    run.await_message();
    assert!(is_busy(clocks.shared(fixture.run("job", &["-w1s", "true"]))));
    fixture.write("stop", "");
    let said = run.done().code(79).stderr;
    assert!(!said.contains("after the lease had ended"), "{said}");
}

#[test]
fn a_waiter_waits_on_after_a_sleep() {
    let (fixture, clocks) = (Fixture::new(), Clocks::new());
    clocks.set_shared(rlock::clock::wall_ms());
    fixture.fifo("go");
    let _holder = clocks.shared(fixture.run("job", &["-c", "read x < go"])).start();
    fixture.held("job");
    let waiter = clocks.shared(fixture.run("job", &["-q", "echo", "next"])).start();
    fixture.waiting("job", 1);
    stop_between_operations(&waiter.pid().to_string());
    clocks.sleep_shared(Duration::from_secs(50));
    waiter.signal(Signal::SIGCONT);
    fixture.go();
    waiter.done().is(0, "next\n");
}

/// Nothing would show the death of such a run.
#[test]
fn a_lease_expires_once_its_fifo_is_deleted() {
    let fixture = Fixture::new();
    let (_run, pid) = stopped(&fixture, &["--ttl=6s"]);
    fs::remove_dir_all(fixture.store.path().join("claims")).unwrap();
    fixture.freed("job");
    assert!(!is_alive(&pid));
}

#[test]
fn a_stopped_run_may_still_restore_a_deleted_store() {
    let fixture = Fixture::new();
    let (run, _) = stopped(&fixture, &["--ttl=1h"]);
    fs::remove_dir_all(fixture.store.path()).unwrap();
    // The keeper looks twice a second.
    std::thread::sleep(Duration::from_millis(1500));
    run.signal(Signal::SIGCONT);
    fixture.held("job");
    fixture.write("stop", "");
    run.done().code(0);
}

/// 0.7.0 frees an expired claim, and shortens any lease to one ttl.
#[test]
fn the_stored_expiry_and_ttl_are_distant() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&[]);
    let file = fs::read_to_string(fixture.store.path().join("keys/job/a")).unwrap();
    let text = file.lines().nth(1).unwrap();
    let saved = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Value>().next().unwrap().unwrap();
    let [since, until, ttl] = ["since_ms", "until_ms", "ttl_ms"].map(|it| saved["state"]["holders"][0][it].as_u64());
    assert_eq!(ttl, Some(3650 * 86_400_000 + 30_000));
    assert!(until >= since.zip(ttl).map(|(since, ttl)| since + ttl));
    assert!(fixture.left("job") <= Duration::from_secs(30));
}

#[test]
fn a_step_of_an_acquire_still_ends_with_its_lease() {
    let fixture = Fixture::new();
    let claim = fixture.rlock(["acquire", "-k", "job", "--ttl=6s"]).done().code(0).stdout;
    let run = fixture.run("job", &LOGGER).env("RLOCK_CLAIM", claim.trim()).start();
    let pid = fixture.written("pid");
    stop_between_operations(&run.pid().to_string());
    fixture.freed("job");
    assert!(!is_alive(&pid));
}
