//! `RLOCK_SLOT`.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use kit::{Random, Running, TestStore as _, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;

use super::Fixture;
use crate::cli::support::paused::{Beating, ends, pausing};

const PRINT: &str = "echo ${RLOCK_SLOT-none}";

/// Starts a holder of one of three permits, and checks its slot.
#[track_caller]
pub(crate) fn holder(fixture: &kit::Fixture<impl kit::TestStore>, name: &str, slot: &str) -> Running {
    let run = fixture.run("job", &["--permits=3", "-c", &format!("{PRINT} > {name}; exec sleep 600")]).start();
    assert_eq!(fixture.written(name), slot);
    run
}

#[test]
fn a_command_gets_the_lowest_free_slot() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().slots);
    let [_first, second, _third] = ["1", "2", "3"].map(|slot| holder(&fixture, slot, slot));
    let key = fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0);
    let slots: BTreeSet<_> = key["holders"].as_array().unwrap().iter().map(|held| held["slot"].as_u64()).collect();
    assert_eq!(slots, [1, 2, 3].map(Some).into());
    let shown = fixture.rlock(["inspect", "job"]).done().stdout;
    assert!(shown.lines().any(|line| line.split_whitespace().eq(["slot", "3"])), "{shown}");
    let waiter = fixture.waiter("job", 1, &["-q", "--permits=3", "--report=report", "-c", PRINT]);
    second.signal(Signal::SIGTERM);
    waiter.done().is(0, "2\n");
    let report = fixture.report();
    assert!(report["slot"] == 2 && report["claims"][0]["slot"] == 2, "{report}");
    fixture.run("job", &["-k", "other", "--permits=3", "printenv", "RLOCK_SLOT"]).done().is(0, "2\n1\n");
    fixture.run("single", &["--permits=1", "-c", PRINT]).done().is(0, "1\n");
    fixture.run("single", &["-c", PRINT]).done().is(0, "none\n");
}

#[test]
fn permits_work_without_a_slot_where_the_store_has_none() {
    let fixture = Fixture::new();
    kit::needs!(fixture.has_permits());
    let expected = if fixture.features().slots { "1\n" } else { "none\n" };
    fixture.run("job", &["--permits=2", "-c", PRINT]).env("RLOCK_SLOT", "7").done().is(0, expected);
}

#[test]
fn acquire_prints_its_slot_and_a_nested_run_has_the_same() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().slots);
    let _first = holder(&fixture, "first", "1");
    let acquire = |format| fixture.rlock(["acquire", "-k", "job", "--permits=3", "--ttl=1h", format]).done().code(0);
    assert!(acquire("--format=env").stdout.lines().any(|line| line == "RLOCK_SLOT=2"));
    let acquired = acquire("--json").json().remove(0);
    assert_eq!(acquired["slot"], 3);
    let claim = acquired["claim"].as_str().unwrap();
    fixture.rlock(["renew", claim]).done().is(0, "");
    fixture.run("job", &["--permits=3", "-c", PRINT]).env("RLOCK_CLAIM", claim).done().is(0, "3\n");
    // A lock on another key passes the slot on.
    fixture.run("other", &["-c", PRINT]).env("RLOCK_SLOT", "3").done().is(0, "3\n");
}

#[test]
#[ignore = "slow: takes 13 s"]
fn a_paused_command_resumes_only_if_nobody_has_used_its_slot() {
    for is_used in [false, true] {
        let fixture = Fixture::on_server();
        kit::needs!(fixture.features().slots);
        let (run, command) = Beating::start(&fixture, pausing(&fixture, &["--permits=3"]));
        run.signal(Signal::SIGSTOP);
        let beats = command.outlives_lease();
        if is_used {
            fixture.run("job", &["--permits=3", "-c", PRINT]).done().is(0, "1\n");
        }
        run.signal(Signal::SIGCONT);
        if is_used {
            command.dies_after(beats);
            ends(run, 79, "lost");
        } else {
            until("it resumes", || command.beats() > beats);
            fixture.run("job", &["--permits=3", "-c", PRINT]).done().is(0, "2\n");
            command.completes(run);
        }
    }
}

/// The kernel keeps the lock on a slot's file until the command's last process is dead.
const USE_SLOT: &str = "exec 9< slot$RLOCK_SLOT; flock -n -E 99 9; [ $? != 99 ] || echo $RLOCK_SLOT >> clashes; \
    echo $RLOCK_SLOT >> grants; sleep 0.03";

/// Ten runs at a time compete for four permits, while they are signalled and revoked, and a server pauses.
fn contend(grants: usize) {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().slots);
    let seed = kit::seed();
    println!("RLOCK_SEED={seed}");
    let mut random = Random::new(seed);
    (1..=4).for_each(|slot| fixture.write(&format!("slot{slot}"), ""));
    // Without flock(1), no clash would show.
    fixture.through("flock", &["slot1", "flock", "-n", "-E", "99", "slot1", "true"]).done().is(99, "");
    let start = || fixture.run("job", &["-qq", "--permits=4", "--ttl=2s", "-c", USE_SLOT]).start();
    let mut runs: Vec<_> = (0..10).map(|_| start()).collect();
    let mut stopped = Vec::new();
    let mut faults = 0;
    while fixture.lines("grants").len() < grants {
        sleep(Duration::from_millis(10));
        for run in &mut runs {
            if !stopped.iter().any(|(pid, _)| *pid == run.pid()) && run.is_over() {
                *run = start();
            }
        }
        if random.one_in(20) {
            faults += 1;
            let victim = &runs[random.index(runs.len())];
            let until = BootInstant::now() + Duration::from_millis(random.below(3000));
            stopped.extend(strike(&fixture, victim, &mut random).map(|pid| (pid, until)));
        }
        for (pid, _) in stopped.extract_if(.., |(_, until)| *until <= BootInstant::now()) {
            kill(pid, Signal::SIGCONT).unwrap();
        }
        assert!(faults < 10 * grants, "the grants have stopped");
    }
    for (pid, _) in stopped {
        kill(pid, Signal::SIGCONT).unwrap();
    }
    runs.into_iter().for_each(Running::ended);
    let used = fixture.lines("grants");
    println!("{} grants under {faults} faults", used.len());
    assert_eq!(fixture.lines("clashes"), [""; 0]);
    assert_eq!(BTreeSet::from_iter(used), ["1", "2", "3", "4"].map(String::from).into());
}

/// Injects one fault. Returns the process that it has stopped, if any.
fn strike(fixture: &Fixture, victim: &Running, random: &mut Random) -> Option<Pid> {
    match random.below(12) {
        0 | 1 => victim.signal(Signal::SIGKILL),
        2 | 3 => {
            victim.signal(Signal::SIGSTOP);
            return Some(victim.pid());
        }
        4 => {
            // The local store has no server.
            for mut server in fixture.store.redis_clients() {
                redis::cmd("CLIENT").arg("PAUSE").arg(random.below(2500)).exec(&mut server).unwrap();
                println!("the server is paused");
            }
        }
        5..8 => {
            let held = fixture.inspect("job").holders.pop()?;
            fixture.rlock(["force-release", "--yes", "--claim", &format!("{}@job", held.id)]).done();
        }
        _ => victim.signal(Signal::SIGTERM),
    }
    None
}

#[test]
#[ignore = "slow: takes 7 s"]
fn no_slot_is_used_twice_at_once_under_random_faults() {
    contend(150);
}

#[test]
#[ignore = "slow: takes 60 s"]
fn no_slot_is_used_twice_at_once_in_two_thousand_grants() {
    contend(2000);
}

kit::core_tests![a_command_gets_the_lowest_free_slot, permits_work_without_a_slot_where_the_store_has_none];
