//! The simulator: thousands of owners (runs of rlock) with simulated time, network and stores. Faults are injected and
//! the laws are checked at every step. `rule.rs` tests the locking rule alone, `recovery.rs` a store that loses data.
//!
//! | | |
//! |---|---|
//! | `cargo test --test sim` | 4,000 seeds, planted bugs, wrong clocks, short measurements |
//! | `RLOCK_SEEDS=1000000 RLOCK_FIRST=4000 cargo test --test sim the_laws` | a million others |
//! | `RLOCK_SEED=7 cargo test --test sim the_laws -- --nocapture` | the trace of one seed, reproducible on the same commit |
//! | `RLOCK_MEASURE=20 cargo test --test sim measure -- --include-ignored --nocapture --test-threads=1` | how the timing constants perform |
//! | `tests/sim/tune.sh` | how other values would |
//!
//! # What is real
//!
//! The server runs `claim.rs`. Each owner runs the real `lock/claimant.rs` and the real decisions of the main thread
//! (`run/supervisor.rs`, `lock/lease.rs`). All are pure, so a seed runs on one thread in one fixed order.
//!
//! The rest is modelled: the network; the server's clock, health and wake lists; the connections of `store/redis`
//! (dialling, round trips, the release that follows unanswered requests); the event loop; the keeper; the command and
//! its descendants. The local store, which learns of deaths from the kernel, is not simulated.
//!
//! # Faults
//!
//! Messages are lost, delayed, duplicated and reordered in both directions; owners are cut off, one way or both; rlock
//! is stopped, or its machine pauses for less than the slack; rlock, keepers and hosts die; the server freezes or
//! restarts, with or without its data; clocks drift up to 1 % apart; operators send signals and `force-release`, with
//! or without `--now`. Limits are exclusive, shared, permits, or a mix.
//!
//! # The laws
//!
//! - A running command's claim is a holder, and the command is dead when the lease ends. No deadline is later than its
//!   lease. After a loss the command dies within the grace. Running commands never exceed any of their limits.
//! - A paused command is no actor. It has stopped when its lease ends, gets no signal but KILL, and resumes only as a
//!   holder that no exclusive grant has overtaken.
//! - Tokens grow, at the store and from command to command. No claim is restored over a later token or past waiters.
//! - A claim leaves only by expiry, its own request or force. No waiter is overtaken (enforced if no message is lost).
//! - A free key with a live waiter is granted within 14 s + 1 % + a few round trips (4 s more if messages are lost),
//!   counted from the last death in the queue or the end of a server outage.
//! - No id is used after its release, and no run gets the key after it has ended. Every run ends; everything expires.
//!
//! A claim is exempt while the server has lost it, and after `force-release --now`; there are no other exemptions.
//!
//! # Findings
//!
//! One real bug, in 50 of the first 4,000 seeds: a waiter doubled its timeout at every refused connection, so rlock
//! panicked after about 40 s of refusals.
//!
//! The following were planted by hand, one at a time, and broke a law in this many of the first 4,000 seeds. The
//! figures date from when the claimant was `wait.rs`, `hold.rs` and `worker.rs`.
//!
//! | bug | where | seeds | law |
//! |---|---|---|---|
//! | deadline from the reply: grant | `wait.rs` | 947 | deadline |
//! | deadline from the reply: renewal | `hold.rs` | 629 | deadline |
//! | deadline from the last unanswered acquire request | `hold.rs` | 630 | deadline |
//! | no release at the end of a wait | `wait.rs` | 854 | no grant after a run ends |
//! | interrupted acquire request is forgotten | `wait.rs` | 12 | the same |
//! | unanswered acquire request is forgotten | `wait.rs` | 35 | the same |
//! | release without owner check | `claim.rs` | 2,938 | no removal by others |
//! | heartbeat ignored | `claim.rs` | 200 | everything expires; 14 s |
//! | renew after release | `hold.rs` | 3,994 | no id after its release |
//! | id used again after its release | `worker.rs` | 1,548 | no id after its release |
//! | wake-up lost: refresh of a minute | `wait.rs` | 24 | no overtaking; 14 s |
//! | wake-up lost: none sent, refresh of a minute | `claim.rs`, `wait.rs` | 87 | 14 s; no overtaking |
//! | no tombstone | `claim.rs` | 244 | no grant after a run ends |
//! | no margin | `lease.rs` | 3,052 | deadline |
//! | no slack | `lease.rs` | 56 | dead when its lease ends |
//! | holders' limits ignored | `claim.rs` | 1,362 | limits |
//! | loss undone after the signal | `lease.rs` | 10 | dead within the grace |
//! | restored over a later token | `claim.rs` | 43 | restored |
//! | token without the clock floor | `claim.rs` | 172 | tokens grow |
//! | a reply of "gone" is ignored | `hold.rs` | 163 | dead within the grace |
//! | restored passes waiters | `claim.rs` | 7 | restored |
//! | a release frees before the tree is dead | `supervisor.rs` | 420 | runs, so holds |
//! | released on the first signal | `supervisor.rs` | 835 | runs, so holds |
//! | the head of the queue is skipped | `claim.rs` | 121 | no overtaking |
//!
//! Two were masked: starting the command on a late grant (the keeper refuses), and `left` for `min(left, ttl)` (the
//! server's clock would have to go back). `bug.rs` has the bugs that every test run plants in the modelled parts.

#![allow(clippy::print_stdout, reason = "a replayed seed prints its trace")]

mod bug;
mod checker;
mod clock;
mod command;
mod connection;
mod lock_set;
mod measure;
mod network;
mod owner;
mod pause;
mod plan;
mod recovery;
mod rule;
mod seeds;
mod server;
mod world;
