//! Random histories of freezers, runs, interrupts and kills. Between a freeze's return and its end, only runs that
//! adopt a freeze start, and those still exclude each other.
//!
//! Every actor appends its events to one file, which so gives their order.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::panic::{self, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Barrier, Mutex};
use std::thread::{self, sleep};

use kit::{Random, Running};
use nix::sys::signal::Signal;

use super::{Fixture, typed, with_jobs};

/// The argument of each freezer, and the keys that it selects.
const FREEZERS: [(&str, &[&str]); 3] = [("job:*", &["a", "b"]), ("job:a", &["a"]), ("job:[b]", &["b"])];
const ROUNDS: usize = 4;

/// The fixture, which an actor locks only to start a command.
type Shared = Mutex<Fixture>;

fn record(shared: &Shared, event: &str) {
    let mut file = OpenOptions::new().create(true).append(true).open(shared.lock().unwrap().path("events")).unwrap();
    file.write_all(format!("{event}\n").as_bytes()).unwrap();
}

fn rlock(shared: &Shared, args: &[&str]) -> Running {
    shared.lock().unwrap().rlock(args).start()
}

/// Starts a run of this `kind` on `key`.
fn run(shared: &Shared, key: &str, kind: &str, claims: &str) -> Running {
    let line = format!("echo {kind} {key} >> events; sleep 0.05; echo ended {key} >> events");
    let wait = if kind == "plain" { "-w1" } else { "-w30" };
    shared.lock().unwrap().run(&format!("job:{key}"), &[wait, "-c", &line]).env("RLOCK_CLAIM", claims).start()
}

fn freezer(shared: &Shared, (argument, keys): (&str, &[&str]), mut random: Random) {
    for _ in 0..ROUNDS {
        sleep(random.ms(0, 400));
        let length = format!("--for={}s", shared.lock().unwrap().features().greatest_ttl.as_secs().min(3600));
        let freeze = rlock(shared, &["freeze", "-q", argument, &length, "--format=word"]);
        if random.one_in(3) {
            sleep(random.ms(0, 150));
            freeze.signal(Signal::SIGINT);
        }
        let freeze = freeze.done();
        if freeze.status.code().is_none() {
            continue;
        }
        let claims = freeze.code(0).stdout;

        for key in keys {
            record(shared, &format!("frozen {key} {argument}"));
        }
        let steps: Vec<_> =
            (0..random.below(3)).map(|_| run(shared, random.pick(keys), "adopted", claims.trim())).collect();
        for step in steps {
            step.done().code(0);
        }
        sleep(random.ms(0, 200));
        for key in keys {
            record(shared, &format!("thawed {key} {argument}"));
        }
        rlock(shared, &["unfreeze", argument]).done().code(0);
    }
}

/// Kills freezes at random moments. What they leave expires by itself.
fn victim(shared: &Shared, mut random: Random) {
    for _ in 0..2 {
        sleep(random.ms(0, 800));
        let freeze = rlock(shared, &["freeze", "jo[b]:*", "--for=2s"]);
        sleep(random.ms(0, 100));
        freeze.signal(Signal::SIGKILL);
        freeze.done();
    }
}

/// Asserts the law, and counts the starts of plain runs, those of adopters, and the freezes that overlap another.
fn check(events: &str) -> [usize; 3] {
    let mut freezes = BTreeMap::<_, BTreeSet<_>>::new();
    let mut running = BTreeMap::new();
    let mut counts = [0; 3];
    for (number, event) in events.lines().enumerate() {
        let words: Vec<_> = event.split(' ').collect();
        let freezes = freezes.entry(words[1]).or_default();
        let is_lawful = match words[..] {
            ["plain", key] => {
                counts[0] += 1;
                freezes.is_empty() && running.insert(key, "plain").is_none()
            }
            ["adopted", key] => {
                counts[1] += 1;
                running.insert(key, "adopted").is_none()
            }
            ["ended", key] => running.remove(key).is_some(),
            ["frozen", key, argument] => {
                counts[2] += usize::from(!freezes.is_empty());
                freezes.insert(argument) && running.get(key) != Some(&"plain")
            }
            ["thawed", _, argument] => freezes.remove(argument),
            _ => false,
        };
        assert!(is_lawful, "line {number}, `{event}`, of:\n{events}");
    }
    counts
}

/// Plays an actor, and then waits for the others. The end of a thread removes the claim files that its commands have
/// used, and another freeze may still share them.
fn act_until_all_end(end: &Barrier, actor: impl FnOnce() + UnwindSafe) {
    // A shared claim can be adopted only by the user who has made it.
    kit::group::only_root();
    let result = panic::catch_unwind(actor);
    end.wait();
    if let Err(failure) = result {
        panic::resume_unwind(failure);
    }
}

fn play(seed: u64) -> [usize; 3] {
    let shared = &Mutex::new(with_jobs());
    let is_over = &AtomicBool::new(false);
    let end = &Barrier::new(FREEZERS.len() + 1);
    let random = |actor| Random::of(&[seed, actor]);
    thread::scope(|scope| {
        for key in ["a", "b"] {
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    run(shared, key, "plain", "").done();
                }
            });
        }
        let freezers = FREEZERS.into_iter().zip(0..);
        let mut actors: Vec<_> = freezers
            .map(|(it, at)| scope.spawn(move || act_until_all_end(end, || freezer(shared, it, random(at)))))
            .collect();
        actors.push(scope.spawn(move || act_until_all_end(end, || victim(shared, random(9)))));
        let failures = actors.into_iter().filter_map(|actor| actor.join().err()).count();
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(failures, 0, "seed {seed}");
    });

    // No long freeze is left behind.
    let fixture = &shared.lock().unwrap();
    for key in ["job:a", "job:b"] {
        assert!(fixture.inspect(key).left().unwrap_or_default().as_secs() <= 35, "seed {seed}");
    }
    typed(fixture, "unfreeze --all job:*");
    check(&fs::read_to_string(fixture.path("events")).unwrap())
}

#[test]
fn only_adopters_start_during_a_freeze_and_they_take_turns() {
    kit::needs!(Fixture::new().features().detached);
    let mut seen = [0; 3];
    let first = kit::seed();
    for seed in first..first + 50 {
        seen.iter_mut().zip(play(seed)).for_each(|(sum, count)| *sum += count);
        if seed + 1 >= first + kit::scaled(10) && !seen.contains(&0) {
            return;
        }
    }
    panic!("the histories lack plain runs, adopters or overlapping freezes: {seen:?}");
}

kit::core_tests![only_adopters_start_during_a_freeze_and_they_take_turns];
