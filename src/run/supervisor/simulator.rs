//! The simulator: thousands of owners (runs of rlock) with simulated time, network and stores. Faults are injected and
//! the laws (invariants) are checked at every step.
//!
//! | | |
//! |---|---|
//! | `cargo test --lib supervisor::simulator` | 400 seeds, and wrong clocks |
//! | `RLOCK_SEEDS=1000000 RLOCK_FIRST=4000 cargo test --lib supervisor::simulator::seeds::the_laws` | a million others |
//! | `RLOCK_SEED=7 cargo test --lib supervisor::simulator::seeds::the_laws -- --nocapture` | the trace of one seed, reproducible on the same commit |
//! | `RLOCK_MEASURE=20 cargo test --lib simulator::measure -- --include-ignored --nocapture --test-threads=1` | how the timing constants perform |
//! | `scripts/tune.sh` | how other values would |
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
//! or without `--now`. Limits are exclusive, shared, permits, or a mix. In every third world permits have slots, and some
//! owners supersede or go next.
//!
//! # The laws
//!
//! - A running command's claim is a holder, and the command is dead when the lease ends. No deadline is later than its
//!   lease. After a loss the command dies within the kill delay. Running commands never exceed their limits.
//! - A paused command does no work. It has stopped when its lease ends, gets no signal but KILL, and resumes only as a
//!   holder that no exclusive grant has overtaken.
//! - Tokens grow, at the store and from command to command. No claim is restored over a later token or past waiters.
//! - A claim leaves only by expiry, its own request or force. No waiter is overtaken, except by one with `--next`
//!   (enforced if no message is lost).
//! - No two running commands share a slot, and none resumes in one that another has used since.
//! - Only a newer superseding claim displaces a waiter, and only one of its kind. No build is
//!   granted the key after a higher one.
//! - A free key with a live waiter is granted within 14 s + 1 % + a few round trips (4 s more if messages are lost),
//!   counted from the last death in the queue or the end of a server outage.
//! - No id is used after its release, and no run gets the key after it has ended. Every run ends; everything expires.
//!
//! A claim is exempt while the server has lost it, and after `force-release --now`; there are no other exemptions.
//!
//! `bug.rs` has bugs that are planted in the modelled parts, to show that the laws catch them.

mod bug;
mod checker;
mod command;
mod connection;
mod measure;
mod network;
mod owner;
mod pause;
mod plan;
mod seeds;
mod server;
mod world;
