//! Whole worlds of rlocks under faults from a seed, and a judge of what the commands themselves wrote.
//!
//! A world has three hosts, each behind a proxy of its own, on one Redis that keeps what it acknowledged (or one local
//! store on a file system of its own), three keys, ten runs at a time, and faults at the instants that its seed gives:
//! lines that lose, hold, delay, drip or cut, one way or both; a server that is frozen, killed and started again,
//! paused, emptied, full, demoted, slow, forgetful of scripts, without rights, or whose clock is stepped; rlock, keeper,
//! command and all of them stopped, killed and told to end; a full disk. `plan.rs` is the schedule, `place.rs` the
//! store, `world.rs` carries it out, `command.rs` is the command, `history.rs` checks what that wrote and knows of no
//! fault, `judge.rs` asks whether the faults explain the rest, `table.rs` holds other wrappers against the same.
//!
//! ```sh
//! cargo test --test worlds                                        # what CI does
//! RLOCK_SECONDS=1800 RLOCK_LANES=6 cargo test --test worlds whatever   # half an hour, six worlds side by side
//! RLOCK_SEED=7 RLOCK_WORLD=3 cargo test --test worlds whatever    # one world's schedule again
//! cargo test --test worlds side_by_side                           # the table for the README
//! ```
//!
//! # What is counted
//!
//! Two commands of one key at once, what each left in the background included; a token that does not grow; a run whose
//! end nothing explains; a command that ran although its rlock says that it did not; a place in the queue that was lost
//! for nothing; a claim whose run is over; a run that never ends. A lease lost is needless where the faults of its last
//! ttl add up to less than is tolerated (DESIGN section 5) and the machine ran us all the while; some are let pass.
//!
//! # What is not promised, and so not made or not counted
//!
//! * FLUSHALL: the store loses what it acknowledged, so another may take the key while the old holder runs. Overlaps
//!   are not counted within the ttl of the old holder after it; later ones are. Nor is it counted that one who was
//!   granted the key before starts, within that ttl, after one who was granted it then: the resource refuses its token.
//!   Under a clock that goes back it is not made at all: then not even the token would be promised.
//! * rlock and its keeper are not both killed, nor is the keeper of an rlock that is stopped: one of them must run.
//! * Nobody kills the first process alone while it has a child: after that run is over its children are not waited for.
//! * The server's clock goes forward by less than the margin. A test of its own steps it further, and one lets commands
//!   go on without their lease: both must be seen.
//!
//! # What was put in on purpose, and what saw it
//!
//! | bug | seen as |
//! |---|---|
//! | the keeper does nothing | overlaps: 74 in 286 grants |
//! | only the first process is signalled and killed | overlaps: 204 in 287 grants |
//! | the deadline from the time of the reply | an overlap of 254 ms in 42 grants, in the test of late answers |
//! | no drop after a wait that got no answer | not here for certain; `late.rs`: an ask that arrives late enqueues its dead run |

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it must be")]
#![allow(clippy::print_stdout, reason = "figures, and what was left out")]

mod command;
mod history;
mod judge;
mod place;
mod plan;
mod table;
mod world;

use std::env;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use libtest_mimic::{Arguments, Failed, Trial};
use rlock::clock::{Boot, wall_ms};

use judge::Figures;
use plan::{Ground, HOSTS, Jobs, Line, Plan, Upheaval, What};

/// Worlds side by side: most of the time of a run is waiting.
const LANES: u64 = 4;
/// How long faults come in one world.
const LASTS: Duration = Duration::from_secs(15);
/// How long new worlds begin, unless `RLOCK_SECONDS` says.
const SECONDS: u64 = 25;
const GROUNDS: [Ground; 5] = [Ground::Server, Ground::Directory, Ground::Server, Ground::Stepped, Ground::Server];

fn main() -> ExitCode {
    let words: Vec<_> = env::args_os().collect();
    if let Some(code) = command::main(&words) {
        return code;
    }
    let trials: [(&str, fn()); 6] = [
        ("the_checks_see_what_they_are_to_see", history::sees),
        ("a_step_of_the_servers_clock_is_seen", a_step_is_seen),
        ("commands_that_go_on_without_their_lease_are_seen", warned_is_seen),
        ("answers_that_are_late_move_no_deadline", late_answers),
        ("side_by_side_with_other_wrappers", table::side_by_side),
        ("whatever_befalls_no_two_are_inside_at_once", worlds),
    ];
    let trials = trials.into_iter().map(|(name, test)| {
        Trial::test(name, move || {
            let done = std::panic::catch_unwind(test);
            done.map_err(|_| Failed::without_message())
        })
    });
    let mut arguments = Arguments::from_args();
    // They wait for most of their time.
    arguments.test_threads = arguments.test_threads.or(Some(6));
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}

fn given(name: &str) -> Option<u64> {
    env::var(name).ok().map(|text| text.parse().unwrap())
}

fn worlds() {
    let seed = given("RLOCK_SEED").unwrap_or_else(|| wall_ms() % 1_000_000);
    let seconds = given("RLOCK_SECONDS").unwrap_or(SECONDS);
    let lanes = given("RLOCK_LANES").unwrap_or(LANES);
    let only = given("RLOCK_WORLD");
    println!("RLOCK_SEED={seed} RLOCK_SECONDS={seconds}");
    let end = Boot::now() + Duration::from_secs(seconds);
    let (next, sum) = (AtomicU64::new(only.unwrap_or(0)), Mutex::new(Figures::default()));
    thread::scope(|scope| {
        for _ in 0..lanes {
            scope.spawn(|| {
                loop {
                    let world = next.fetch_add(1, Ordering::Relaxed);
                    let figures = play(seed, world);
                    let mut sum = sum.lock().unwrap();
                    sum.add(figures);
                    if seconds > 10 * SECONDS && world % 50 == 49 {
                        println!("so far: {sum}");
                    }
                    drop(sum);
                    if only.is_some() || Boot::now() >= end {
                        return;
                    }
                }
            });
            if only.is_some() {
                break;
            }
        }
    });
    let sum = sum.into_inner().unwrap();
    println!("{sum}");
    assert!(sum.is_clean());
    assert!(!sum.loses_too_many());
    assert!(sum.grants() > 10, "nothing ran");
}

fn play(seed: u64, world: u64) -> Figures {
    let ground = GROUNDS[usize::try_from(world).unwrap() % GROUNDS.len()];
    let plan = Plan::new(seed, world, ground, LASTS);
    if given("RLOCK_WORLD").is_some() {
        println!("{:#?}", plan.faults.iter().map(|fault| format!("{fault:?}")).collect::<Vec<_>>());
    }
    let past = world::play(plan);
    let figures = judge::judge(&past);
    if !figures.is_clean() {
        println!("RLOCK_SEED={seed} RLOCK_WORLD={world} is kept in {}\n{figures}", past.keep().display());
    }
    figures
}

/// A few worlds side by side.
fn few(plan: impl Fn(u64) -> Plan + Sync) -> Figures {
    let mut sum = Figures::default();
    thread::scope(|scope| {
        let plan = &plan;
        let worlds: Vec<_> = (0..4).map(|world| scope.spawn(move || judge::judge(&world::play(plan(world))))).collect();
        for world in worlds {
            sum.add(world.join().unwrap());
        }
    });
    sum
}

/// What is outside the promise is seen in one of them; where it cannot be made there is nothing to see.
fn is_seen(plan: impl Fn(u64) -> Plan + Sync) {
    let figures = few(plan);
    assert!(!figures.overlaps.is_empty() || !figures.left_out.is_empty(), "the checks are blind: {figures}");
}

fn a_step_is_seen() {
    // Each of them ends every lease that there is.
    let step = |at| (What::Server(Upheaval::ClockForward(10_000)), at, 10);
    is_seen(|world| Plan::only(world, Ground::Stepped, &[step(1_000), step(2_000), step(3_000), step(4_000)]));
}

/// The first host goes on, and these happen to the lines of the others.
fn elsewhere(faults: &[(Line, u64, u64)]) -> Vec<(What, u64, u64)> {
    let of = |host: usize| faults.iter().map(move |(how, at, lasts)| (What::Line { host, how: *how }, *at, *lasts));
    (1..HOSTS).flat_map(of).collect()
}

fn warned_is_seen() {
    let faults = elsewhere(&[(Line::LostLost, 1_000, 5_000)]);
    is_seen(|world| Plan { jobs: Jobs::Warned, ..Plan::only(world, Ground::Server, &faults) });
}

/// An answer says when the lease ends, as of when it was asked for.
fn late_answers() {
    let faults =
        elsewhere(&[(Line::Late(150), 500, 2_500), (Line::Late(400), 3_000, 3_000), (Line::LostLost, 6_000, 5_000)]);
    let plan = |world| Plan { jobs: Jobs::Stubborn, ..Plan::only(world, Ground::Server, &faults) };
    let sum = few(plan);
    assert!(sum.is_clean() && sum.lost() > 0, "{sum}");
}
