//! Whole worlds of rlocks under seeded faults, judged by what the commands themselves logged.
//!
//! A world has three keys and ten runs at a time on three hosts, each behind its own proxy to one durable Redis (or on
//! one local store with its own file system). Connections lose, hold, delay or drip data, one way or both, or are cut.
//! The server is frozen, restarted (with its data, without, or rolled back), paused, flushed, full, demoted or slow,
//! evicts keys, forgets scripts, revokes permissions or has its clock stepped. rlock, keeper, command and process group
//! get STOP, CONT, TERM and KILL. The disk fills up. Where the server restarts or is promoted, runs have the default
//! grace.
//!
//! With `RLOCK_ENSEMBLE` the store is a cluster of three (`cluster.rs`): its leader is frozen, killed or cut off from
//! its peers, a follower is killed, or all are restarted.
//!
//! Worlds take turns at being exclusive, mixed, all permits, and readers with writers. In each, some runs name several
//! keys in any order, some use `--local-first` with their host's own `/run`, and some start a nested run on their keys.
//! A third use `--on-lost pause`; their commands count while they log, and the others as long as they are alive.
//!
//! `plan.rs` is the schedule, `store.rs` the store, `world.rs` runs the schedule, `command.rs` is the command,
//! `history.rs` checks its log, `traffic.rs` records requests, `stalls.rs` measures the machine, `checker.rs` decides
//! whether the faults explain the rest, `planted.rs` tests the checker, and `comparison.rs` compares other wrappers.
//! `jobs.rs` has worlds of its own, for the laws of `--once` and `--supersede`, also in network partitions.
//!
//! ```sh
//! cargo test --test chaos                                         # the five laws, and the worlds that once failed
//! cargo test --test chaos -- --include-ignored                    # all of it, as root
//! RLOCK_SECONDS=1800 RLOCK_LANES=6 cargo test --test chaos whatever -- --ignored   # six worlds at a time
//! RLOCK_SEED=7 RLOCK_WORLD=3 cargo test --test chaos whatever -- --ignored         # one world's schedule again
//! RLOCK_ENSEMBLE=etcd RLOCK_LANES=2 cargo test --test chaos whatever -- --ignored  # or zk, consul
//! cargo test --test chaos long_side_by_side -- --ignored          # the comparison with other wrappers
//! ```
//!
//! # What counts as a violation
//!
//! More claims' commands under one key than the smallest of their limits, background children included; a command that
//! runs without one of its claims; a token that does not grow or is not the store's; an unexplained exit status; a
//! command that ran although rlock says otherwise; an overtaken waiter; a run that reaches the server before its turn
//! on its host; a nested run that is refused or fails to adopt; a claim that outlives its run; a run that hangs.
//!
//! An exit status needs a cause that the harness recorded for that run at that time (`checker/causes.rs`); what rlock
//! prints excuses nothing. A lost lease is a violation if the faults and the measured delays in its last ttl add up to
//! less than `timing.rs` tolerates. If the delays are needed to explain more than one loss in 20 grants, further worlds
//! are played for up to three minutes, and then the test fails.
//!
//! # What is not promised, and so not injected or not counted
//!
//! * After a flush or a restart that loses writes, a holder may overlap with another run for the rest of its lease, or
//!   lose that lease, but only if the other's request came before any from the holder or from a waiter that had seen it
//!   (`checker/losses.rs`). These cases are counted apart: a new run within a second of a flush; a holder that was cut
//!   off, stopped or starved since the flush or through the grace; a key that `--hold-at-least` keeps. Eviction excuses
//!   no overlap.
//! * A paused run whose lease has expired may resume with an old token if the server has lost the key's token.
//! * No data is lost with a clock that steps back, since even tokens are then not promised to grow.
//! * rlock or its keeper must get to run. Both are taken out only on Redis, and only if the command has no child.
//! * The first process is never killed without its child: rlock does not wait for the children of a finished run.
//! * The server's clock steps forward by less than the margin. One test steps it further, and one lets commands run on
//!   without their lease: both must be detected.
//! * A request that arrives after its run has ended is too rare here. `tests/faults/late_requests.rs` covers it.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it must be")]
#![allow(clippy::print_stdout, reason = "figures, and what was left out")]

mod backend;
mod checker;
mod cluster;
mod command;
mod comparison;
mod history;
mod jobs;
mod plan;
mod planted;
mod stalls;
mod stats;
mod store;
mod traffic;
mod world;

use std::env;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex};
use std::thread;
use std::time::Duration;

use jobs::partitions::{self, Kind};
use libtest_mimic::{Arguments, Failed, Trial};
use rlock::clock::BootInstant;

use plan::{Backend, FaultKind, HOSTS, Jobs, NetworkFault, Plan, ServerFault};
use stats::Stats;

/// Worlds run in parallel, since a run mostly waits.
const LANES: u64 = 4;
/// How long each world injects faults.
const LASTS: Duration = Duration::from_secs(15);
/// For how many seconds new worlds start; `RLOCK_SECONDS` overrides it.
const SECONDS: u64 = 25;
/// For how much longer worlds start while they have shown too little: a stall passes, a fault of rlock does not.
const OVERTIME: Duration = Duration::from_secs(180);
const BACKENDS: [Backend; 5] =
    [Backend::Server, Backend::Directory, Backend::Server, Backend::Stepped, Backend::Server];
static ENSEMBLE: LazyLock<Option<String>> = LazyLock::new(|| env::var("RLOCK_ENSEMBLE").ok());

fn main() -> ExitCode {
    let args: Vec<_> = env::args_os().collect();
    if let Some(code) = command::main(&args) {
        return code;
    }
    let mut arguments = Arguments::from_args();
    // The tests mostly wait.
    arguments.test_threads = arguments.test_threads.or(Some(6));
    libtest_mimic::run(&arguments, checker_tests().into_iter().chain(world_tests()).collect()).exit_code()
}

fn checker_tests() -> Vec<Trial> {
    vec![
        trial("the_checks_detect_planted_violations", history::self_test),
        ignored("needs Redis", "a_signal_that_was_not_injected_is_detected", planted::crash),
        ignored("needs Redis", "a_nested_run_that_vanishes_is_detected", planted::nested_crash),
        ignored("needs Redis", "unavailable_without_an_outage_is_detected", planted::unavailable),
        ignored("needs Redis", "busy_without_a_rival_is_detected", planted::busy),
        ignored("needs Redis", "an_early_max_runtime_is_detected", planted::max_runtime),
        ignored("needs Redis", "a_needless_loss_and_a_kill_instead_of_a_pause_are_detected", planted::loss),
        ignored(
            "needs Redis",
            "an_overlap_after_a_restart_needs_a_holder_out_of_reach",
            planted::overlap_after_restart,
        ),
        ignored("needs Redis", "an_overlap_after_a_flush_needs_a_run_that_came_first", planted::overlap_after_flush),
        ignored("needs Redis", "a_grant_of_a_kept_key_is_detected", planted::kept_key),
        ignored("needs Redis", "an_overtaken_waiter_needs_a_fault_before_the_grant", planted::overtaking),
        trial("pipelined_calls_get_their_own_replies", traffic::pipelined_calls_get_their_own_replies),
        trial("a_result_that_shows_nothing_does_not_pass", planted::inconclusive),
    ]
}

fn world_tests() -> Vec<Trial> {
    vec![
        ignored("slow: takes 10 s", "a_step_of_the_servers_clock_is_detected", clock_step),
        ignored("slow: takes 10 s", "commands_that_outlive_their_lease_are_detected", warn_only),
        ignored("slow: takes 15 s", "late_replies_move_no_deadline", late_answers),
        ignored("needs root", "paused_commands_resume_or_die_without_overlap", pauses),
        ignored("needs etcd", "side_by_side_with_other_wrappers", || comparison::side_by_side(Duration::from_secs(6))),
        ignored("long: needs an idle machine", "long_side_by_side", || {
            comparison::side_by_side(Duration::from_secs(2));
        }),
        ignored("needs Redis", "a_few_random_worlds_break_no_promise", || worlds(0, 2, false)),
        if_redis("the_worlds_that_once_failed_on_redis_pass", once_failed_on_redis),
        ignored("needs etcd, ZooKeeper and Consul", "those_that_once_failed_on_clusters_pass", once_failed_on_clusters),
        ignored("needs root", "whatever_fails_no_limit_is_exceeded", || worlds(SECONDS, LANES, true)),
        trial("the_right_job_runs_on_the_local_store", jobs::hold_on::<kit::Directory>),
        trial(
            "a_first_name_inherits_only_its_own_success_and_says_so",
            jobs::a_first_name_inherits_only_its_own_success_and_says_so,
        ),
        ignored("needs Redis", "the_right_job_runs_on_redis", jobs::hold_on::<kit::Redis>),
        ignored("slow: takes 30 s", "the_right_job_runs_on_sentinel", jobs::hold_on::<kit::Sentinel>),
        ignored("slow: takes 30 s", "the_right_job_runs_on_a_cluster", jobs::hold_on::<kit::Cluster>),
        ignored("slow: takes 30 s", "the_right_job_runs_on_a_quorum", jobs::hold_on::<kit::Quorum<3>>),
        ignored("needs etcd", "the_right_job_runs_on_etcd", jobs::hold_on::<kit::Etcd>),
        ignored("needs PostgreSQL", "the_right_job_runs_on_postgres", jobs::hold_on::<kit::Postgres>),
        ignored("needs ZooKeeper", "the_right_job_runs_on_zk", jobs::hold_on::<kit::ZooKeeper>),
        ignored("needs Consul", "the_right_job_runs_on_consul", jobs::hold_on::<kit::ConsulPrefix>),
        ignored("needs root", "partitions_of_sentinel_break_nothing", || partitions::hold_on(Kind::Sentinel)),
        ignored("needs root", "partitions_of_a_cluster_break_nothing", || partitions::hold_on(Kind::Cluster)),
        ignored("needs root", "heals_of_sentinel_break_nothing", || jobs::heals::hold_on(Kind::Sentinel)),
        ignored("needs root", "heals_of_a_cluster_break_nothing", || jobs::heals::hold_on(Kind::Cluster)),
        ignored("long: takes a minute", "long_partitions_of_a_quorum_break_nothing", || {
            partitions::hold_on(Kind::Quorum);
        }),
        ignored("long: takes a minute", "long_partitions_of_etcd_break_nothing", || partitions::hold_on(Kind::Etcd)),
        ignored("long: takes a minute", "long_partitions_of_postgres_break_nothing", || {
            partitions::hold_on(Kind::Postgres);
        }),
        ignored(
            "long: takes a minute",
            "long_the_right_job_runs_while_postgres_crashes",
            jobs::hold_on::<jobs::CrashingPostgres>,
        ),
        ignored("long: takes a minute", "long_partitions_of_zk_break_nothing", || partitions::hold_on(Kind::Zk)),
        ignored("long: takes a minute", "long_partitions_of_consul_break_nothing", || {
            partitions::hold_on(Kind::Consul);
        }),
    ]
}

fn trial(name: &str, test: fn()) -> Trial {
    Trial::test(name, move || std::panic::catch_unwind(test).map_err(|_| Failed::without_message()))
}

/// The harness prints the reason in brackets before the name.
fn ignored(reason: &str, name: &str, test: fn()) -> Trial {
    trial(name, test).with_kind(reason).with_ignored_flag(true)
}

fn if_redis(name: &str, test: fn()) -> Trial {
    if kit::HAS_REDIS { trial(name, test) } else { ignored("redis-server is not installed", name, test) }
}

/// Plays random worlds in `lanes` threads, and starts new ones for `seconds`.
fn worlds(seconds: u64, lanes: u64, may_mount: bool) {
    let seed = kit::seed();
    let seconds = kit::env_number("RLOCK_SECONDS").unwrap_or(seconds);
    let lanes = kit::env_number("RLOCK_LANES").unwrap_or(lanes);
    let only = kit::env_number("RLOCK_WORLD");
    println!("RLOCK_SEED={seed} RLOCK_SECONDS={seconds}");
    let end = BootInstant::now() + Duration::from_secs(seconds);
    let next = AtomicU64::new(only.unwrap_or(0));
    let sum = Mutex::new(Stats::default());
    thread::scope(|scope| {
        for _ in 0..only.map_or(lanes, |_| 1) {
            scope.spawn(|| {
                loop {
                    let world = next.fetch_add(1, Ordering::Relaxed);
                    let stats = play(seed, world, ENSEMBLE.as_deref(), may_mount);
                    let mut sum = sum.lock().unwrap();
                    sum.add(stats);
                    if seconds > 10 * SECONDS && world % 50 == 49 {
                        println!("so far: {sum}");
                    }
                    let end = if sum.is_conclusive() || !sum.is_clean() { end } else { end + OVERTIME };
                    drop(sum);
                    if only.is_some() || BootInstant::now() >= end {
                        return;
                    }
                }
            });
        }
    });
    let sum = sum.into_inner().unwrap();
    println!("{sum}");
    assert!(sum.is_clean());
    assert!(sum.is_conclusive(), "too little ran, or too many leases were lost on a busy machine");
    assert!(sum.left_out.is_empty() || !may_mount, "some faults were not injected");
}

/// Plays these worlds again, each a seed and a number. They have the same schedule, but not the same timing.
fn replay(ensemble: Option<&'static str>, worlds: &[(u64, u64)]) {
    let mut sum = Stats::default();
    // A cluster of three needs much of a small machine.
    for batch in worlds.chunks(if ensemble.is_some() { 1 } else { usize::try_from(LANES).unwrap() }) {
        thread::scope(|scope| {
            let start = |&(seed, world)| scope.spawn(move || play(seed, world, ensemble, false));
            let playing: Vec<_> = batch.iter().map(start).collect();
            for world in playing {
                sum.add(world.join().unwrap());
            }
        });
    }
    assert!(sum.is_clean() && sum.grants > 0, "{sum}");
}

fn once_failed_on_redis() {
    replay(None, &[(611_856, 20), (611_856, 119), (1_798_347_843_591, 27), (1_798_352_342_708, 2)]);
}

fn once_failed_on_clusters() {
    replay(Some("etcd"), &[3, 17, 18].map(|world| (1_798_171_359_361, world)));
    replay(Some("zk"), &[5, 6].map(|world| (1_798_171_359_815, world)));
    replay(Some("consul"), &[(1_798_171_360_166, 12)]);
}

fn play(seed: u64, world: u64, ensemble: Option<&'static str>, may_mount: bool) -> Stats {
    let backend = BACKENDS[usize::try_from(world).unwrap() % BACKENDS.len()];
    let backend = ensemble.map_or(backend, Backend::Ensemble);
    let plan = Plan { may_mount, ..Plan::new(seed, world, backend, LASTS) };
    if kit::env_number("RLOCK_WORLD").is_some() {
        println!("{:#?}", plan.faults.iter().map(|fault| format!("{fault:?}")).collect::<Vec<_>>());
    }
    let recording = world::play(plan);
    let stats = checker::check(&recording);
    if !stats.is_clean() {
        println!("RLOCK_SEED={seed} RLOCK_WORLD={world} is kept in {}\n{stats}", recording.keep().display());
    }
    stats
}

/// Plays four worlds in parallel, again and again until they show what they are for: a stall can keep the commands
/// from running when the faults come. The findings of every round count.
fn few(plan: impl Fn(u64) -> Plan + Sync, is_shown: impl Fn(&Stats) -> bool) -> Stats {
    let end = BootInstant::now() + OVERTIME;
    let mut sum = Stats::default();
    while !is_shown(&sum) {
        assert!(BootInstant::now() < end, "these worlds do not show what they are for: {sum}");
        thread::scope(|scope| {
            let plan = &plan;
            let start = |world| scope.spawn(move || checker::check(&world::play(plan(world))));
            let worlds: Vec<_> = (0..4).map(start).collect();
            for world in worlds {
                sum.add(world.join().unwrap());
            }
        });
    }
    sum
}

fn is_detected(plan: impl Fn(u64) -> Plan + Sync) {
    few(plan, Stats::shows_broken_exclusion);
}

fn clock_step() {
    // Each step expires every lease.
    let step = |at| (FaultKind::Server(ServerFault::ClockForward(10_000)), at, 10);
    is_detected(|world| Plan::only(world, Backend::Stepped, &[step(1_000), step(2_000), step(3_000), step(4_000)]));
}

/// Applies these faults to every host but the first.
fn elsewhere(faults: &[(NetworkFault, u64, u64)]) -> Vec<(FaultKind, u64, u64)> {
    let of =
        |host: usize| faults.iter().map(move |(how, at, lasts)| (FaultKind::Network { host, how: *how }, *at, *lasts));
    (1..HOSTS).flat_map(of).collect()
}

fn warn_only() {
    let faults = elsewhere(&[(NetworkFault::LostLost, 1_000, 5_000)]);
    is_detected(|world| Plan { jobs: Jobs::Warned, ..Plan::only(world, Backend::Server, &faults) });
}

/// A lease counts from the time of the request, not of the reply.
fn late_answers() {
    let faults = elsewhere(&[
        (NetworkFault::Late(150), 500, 2_500),
        (NetworkFault::Late(400), 3_000, 3_000),
        (NetworkFault::LostLost, 6_000, 5_000),
    ]);
    let plan = |world| Plan { jobs: Jobs::Stubborn, ..Plan::only(world, Backend::Server, &faults) };
    let sum = few(plan, |sum| sum.lost > sum.lost_when_busy.len());
    assert!(sum.is_clean(), "{sum}");
}

/// Random worlds seldom let a paused command resume: an exclusive waiter nearly always takes its key.
fn pauses() {
    let faults = elsewhere(&[(NetworkFault::LostLost, 1_500, 4_500)]);
    let plan = |world| {
        let limits: &[usize] = if world % 2 == 0 { &[history::SHARED] } else { &[1, 2, 3] };
        Plan {
            jobs: Jobs::Stubborn,
            is_varied: true,
            may_mount: true,
            limits,
            ..Plan::only(world, Backend::Server, &faults)
        }
    };
    let sum = few(plan, |sum| sum.kinds.get("resumed").is_some_and(|count| *count > 0));
    println!("{sum}");
    assert!(sum.is_clean());
}
