//! The simulator: thousands of owners on simulated time, network and stores, with every fault that can be thought of, and
//! laws that are checked at every step.
//!
//! | | |
//! |---|---|
//! | `cargo test --test sim` | 4,000 seeds, the bugs, the clocks, the short measures |
//! | `RLOCK_SEEDS=1000000 RLOCK_FIRST=4000 cargo test --test sim the_laws` | a million others |
//! | `RLOCK_SEED=7 cargo test --test sim the_laws -- --nocapture` | all that happens in one; a seed and a commit repeat it exactly |
//! | `RLOCK_MEASURE=20 cargo test --test sim measure -- --nocapture --test-threads=1` | what the constants cost and bring |
//! | `tests/sim/tune.sh` | what others would |
//!
//! # What is real
//!
//! `claim.rs` is the server's rule. Each owner runs the real store's thread (`run/worker.rs`, `wait.rs`, `hold.rs`, with
//! `lease::Pace` and `timing.rs`) and the real decisions of its main thread (`run/next.rs`, `lease::Lease`). The thread is
//! blocking code; it is not copied into a state machine, which could differ from it, but runs on a stack of its own that
//! gives way wherever it would block: behind `trait Store` and `trait Around`. So a switch costs less than a
//! microsecond, one seed is one thread, and everything has one order.
//!
//! Modelled are the network, the server's clock, health and wake lists, the connections of `store/redis` (dialling, round
//! trips, a drop that follows what was never answered), the loop that carries out what `next` says, the keeper, and the
//! command with what it leaves behind. The local store, whose kernel says who is dead, is not.
//!
//! # What happens
//!
//! Messages are lost, late, doubled and out of order both ways; owners are cut off, one way or both; rlock is stopped, or
//! the machine for less than the slack; rlock, keeper and hosts die; the server freezes, restarts with and without its
//! data; clocks are up to 1 % apart; `force-release` with and without `--now`; signals. Limits are exclusive, shared,
//! permits and all mixed.
//!
//! # The laws
//!
//! Whoever's command runs stands among the holders, and is dead when its lease ends; a deadline is never later than the
//! lease; no more commands run than every limit allows; tokens grow, at the store and from command to command; nobody is
//! removed but by expiry, by himself or by force; nobody is passed (strict where nothing is lost); a free key with a live
//! waiter is granted within 14 s, 1 % and a few round trips (and four seconds where messages are lost), counted from the
//! last death in the queue and from the return of a server that was away; after a loss the command is dead within the grace;
//! nobody is restored over a later number or past waiters; an id is not used after its drop; no run that is over gets the
//! key; every run ends; nothing is left for ever. A claim is exempt while the server, having lost its data, does not know
//! it, and after `force-release --now`: that is all DESIGN 9 leaves out.
//!
//! # What it has found
//!
//! A seed belongs to the commit that holds this line.
//!
//! | in rlock | seed | mended by |
//! |---|---|---|
//! | a waiter's patience doubled at every refused connection: rlock panicked after about 40 s of them in one wait | 50 of the first 4,000 | "run: only a try that waited doubles the patience" |
//!
//! Bugs that were put into rlock by hand, one at a time; of the first 4,000 seeds so many broke a law:
//!
//! | bug | where | seeds | law |
//! |---|---|---|---|
//! | deadline from the reply: grant | `wait.rs` | 947 | deadline |
//! | deadline from the reply: renewal | `hold.rs` | 629 | deadline |
//! | deadline from the last unanswered ask | `hold.rs` | 630 | deadline |
//! | no drop at the end of a wait | `wait.rs` | 854 | no run that is over gets the key |
//! | interrupted ask leaves no trace | `wait.rs` | 12 | the same |
//! | unanswered ask leaves no trace | `wait.rs` | 35 | the same |
//! | release without owner check | `claim.rs` | 2,938 | nobody is removed |
//! | heartbeat ignored | `claim.rs` | 200 | nothing is left; 14 s |
//! | renew after release | `hold.rs` | 3,994 | no id after its drop |
//! | id used again after its drop | `worker.rs` | 1,548 | no id after its drop |
//! | wake-up lost: refresh of a minute | `wait.rs` | 24 | nobody is passed; 14 s |
//! | wake-up lost: none sent, refresh of a minute | `claim.rs`, `wait.rs` | 87 | 14 s; nobody is passed |
//! | no tombstone | `claim.rs` | 244 | no run that is over gets the key |
//! | no margin | `lease.rs` | 3,052 | deadline |
//! | no slack | `lease.rs` | 56 | dead when its lease ends |
//! | holders' limits ignored | `claim.rs` | 1,362 | no more than every limit |
//! | a way back from the signal | `lease.rs` | 10 | dead within the grace |
//! | restored over a later number | `claim.rs` | 43 | restored |
//! | number without the clock floor | `claim.rs` | 172 | tokens grow |
//! | gone is not believed | `hold.rs` | 163 | dead within the grace |
//! | restored passes waiters | `claim.rs` | 7 | restored |
//! | a drop frees before the tree is dead | `next.rs` | 420 | runs, so holds |
//! | released on the first signal | `next.rs` | 835 | runs, so holds |
//! | the first in the queue is passed | `claim.rs` | 121 | nobody is passed |
//!
//! Not caught, since something else stands before them: a grant that comes late and starts the command at once (the keeper
//! refuses); `min(left, ttl)` without the minimum (the server's clock would have to go back).
//! Those that rlock's parts in the simulation are given stand in `bug.rs`.

#![allow(clippy::print_stdout, reason = "a seed that is played again shows all that happens")]

mod bug;
mod checker;
mod clock;
mod command;
mod line;
mod measure;
mod network;
mod owner;
mod party;
mod plan;
mod rule;
mod seeds;
mod server;
mod world;
