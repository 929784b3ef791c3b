//! Measures how the constants of `timing.rs` perform: needlessly lost leases, hand-over time, and lost queue places.
//! `RLOCK_MEASURE=n cargo test --lib simulator::measure -- --include-ignored --nocapture` measures the current values;
//! `scripts/tune.sh` compares them with others. The tables below come from `tune.sh 6`.
//!
//! # The lease
//!
//! Needless losses per 1,000 h of holding (600 h simulated), by ttl and message loss. A lost message silences its
//! connection for good. The halting server freezes every two minutes: half the time for under a second, one time in
//! four for over two, which is more than a ttl of 5 s is sure to survive.
//!
//! | | 30 s, 10 % lost | 5 s, 5 % | 2 s, 5 % | 5 s, 1 %, halting server | requests per minute |
//! |---|---|---|---|---|---|
//! | current | 50 | 2 | 29 | 5168 | 74 |
//! | renew every ttl/2 | 604 | 172 | 425 | 6734 | 50 |
//! | renew every ttl/4 | 19 | 0 | 12 | 4543 | 97 |
//! | renew every ttl/5 | 8 | 2 | 2 | 4392 | 121 |
//! | grace ttl/10 | 8 | 2 | 5 | 3966 | 74 |
//! | grace ttl/4 | 50 | 30 | 129 | 6161 | 74 |
//! | try ttl/30 | 0 | 0 | 0 | 4946 | 76 |
//! | try ttl/8 | 50 | 1510 | 3371 | 5158 | 72 |
//! | try ttl/5 | 8220 | 7001 | 19190 | 5409 | 72 |
//! | longest try 1 s | 0 | 2 | 29 | 5168 | 74 |
//!
//! Renewing every ttl/2 loses ten times as many leases; ttl/4 and ttl/5 gain little for one and two thirds more
//! requests. Halving the grace would save a few, but the command needs that time to exit cleanly. A try of ttl/8 leaves
//! too few retries before the signal. A try of ttl/30 or 1 s does better here but worse on a real network: TCP
//! retransmits a lost first packet after a second (RFC 6298, 2.1), in time for a try of 2 s but not for one of 1 s. The
//! pause after a failed try, 10 to 200 ms, makes no difference.
//!
//! # The queue
//!
//! A hundred waiters share one key, and one in twenty dies (round trip 0.4 ms). The columns: mean hand-over time; the
//! longest time the key was free, including dead waiters' windows; requests per command, including the whole queue's
//! acquire requests and waits; and how many of 2,300 live waiters lost their place. In the last column every other waiter is paused
//! once, for a median of one second.
//!
//! | | hand-over, 1 % lost | 5 % | longest idle | requests per command | places lost | the same with pauses |
//! |---|---|---|---|---|---|---|
//! | current | 94 ms | 187 ms | 4.2 s | 32 | 1 | 12 |
//! | waiter's try window/10 | 73 ms | 127 ms | 5.7 s | 32 | 0 | 9 |
//! | waiter's try window/2 | 132 ms | 429 ms | 7.0 s | 38 | 20 | 12 |
//! | window 1.5 s | 44 ms | 126 ms | 2.0 s | 34 | 15 | 57 |
//! | window 2 s | 62 ms | 152 ms | 2.4 s | 27 | 0 | 19 |
//! | window 5 s | 128 ms | 272 ms | 7.0 s | 39 | 0 | 2 |
//! | refresh 0.5 s for all | 82 ms | 176 ms | 6.0 s | 80 | 0 | 11 |
//! | refresh 1 s for all | 89 ms | 191 ms | 3.6 s | 40 | 0 | 11 |
//! | refresh 2 s for all | 120 ms | 231 ms | 3.6 s | 30 | 2 | 11 |
//! | refresh up to 2.5 s | 92 ms | 214 ms | 3.6 s | 29 | 1 | 9 |
//! | refresh up to 5 s | 78 ms | 201 ms | 3.1 s | 27 | 2 | 9 |
//! | heartbeat 5 s | 75 ms | 174 ms | 4.2 s | 30 | 1 | 19 |
//! | heartbeat 20 s | 104 ms | 222 ms | 4.2 s | 32 | 1 | 12 |
//!
//! A window of 2 s loses 50 % more places to pauses; one of 5 s spends a third more time on dead waiters. Refreshing
//! every 0.5 s more than doubles the requests and is no faster; at 2 s a lost wake-up costs the place. A heartbeat of 5
//! s evicts paused waiters; one of 20 s keeps dead ones longer, so the next waits up to 24 s instead of 14. A waiter's
//! try of window/2 uses up the window. Window/10 does better here, but would break every waiter's connection whenever a
//! server stalls for a third of a second, as it does when saving its data.
//!
//! # A thousand waiters
//!
//! Six seeds of `measure_a_thousand` for each `CROWD_REFRESH`. A simulated hand-over takes 5.6 ms; a faster one leaves
//! less time for refreshes. Places lost are of 18,000 at 0.1 to 1 % of messages lost.
//!
//! | refresh far back | requests per hand-over | places lost | idle after 999 deaths |
//! |---|---|---|---|
//! | 1.7 s in two BLPOPs, as near the head | 7.6 | 0 | 12.6 s |
//! | 1.7 s | 5.7 | 0 | 10.6 s |
//! | 3 s | 4.1 | 0 | 10.9 s |
//! | 5 s (current) | 3.4 | 0 | 12.5 s |
//! | 7 s | 3.3 | 0 | 13.5 s |
//! | 9 s | 3.1 | 0 | 12.8 s |
//!
//! More than 5 s saves little, and leaves no room for an outage within the heartbeat. No refresh at all would break the
//! bound of 14 s: only a heartbeat tells dead waiters from live ones, and each dead one would cost a window.
//!
//! # A grant for the whole ttl
//!
//! It would let a local waiter start without confirming, 0.2 ms sooner. But the kernel reports only deaths: with 100
//! waiters, one in 20 of them stopped (10 seeds), the key lay idle for 30.1 s at a ttl of 30 s, against 3.0 s now.

use kit::env_number;

use super::checker::Counts;
use super::plan::Plan;
use super::seeds::play;
use crate::testing::clock::{MS, seconds};

fn of(seeds: u64, plan: impl Fn(u64) -> Plan + Sync) -> Counts {
    let (counts, broken) = play(0, seeds, None, plan);
    assert!(broken.is_empty(), "{:?}", broken[0]);
    counts
}

fn float(count: u64) -> f64 {
    f64::from(u32::try_from(count).expect("a count"))
}

fn hours(counts: &Counts) -> f64 {
    seconds(counts.held_ns) / 3600.0
}

/// Needless losses per 1,000 h.
fn loss_rate(counts: &Counts) -> f64 {
    float(counts.late) * 1000.0 / hours(counts)
}

/// Losing one message in fifty costs no lease of 30 s.
#[test]
#[ignore = "slow: takes 4 s"]
fn measure_needless_losses() {
    let more = env_number("RLOCK_MEASURE");
    println!("ttl, lost messages, losses in 1,000 h, the same with a server that halts, requests per minute");
    for ttl in [30, 5, 2] {
        for percent in [1, 2, 5] {
            if more.is_none() && (ttl, percent) != (30, 2) {
                continue;
            }
            let seeds = 5 * more.unwrap_or(1);
            let steady = of(seeds, |seed| Plan::steady(seed, ttl, percent * 10_000));
            let halting = of(seeds, |seed| Plan::halting(seed, ttl, percent * 10_000));
            let a_minute = float(steady.requests) / hours(&steady) / 60.0;
            println!("{ttl:2} s, {percent} %, {:7.1}, {:7.1}, {a_minute:5.1}", loss_rate(&steady), loss_rate(&halting));
            if (ttl, percent) == (30, 2) {
                assert_eq!(steady.late, 0, "leases lost in {:.0} h", hours(&steady));
            }
        }
    }
}

/// A hundred waiters, of which one in twenty dies: live waiters are almost never overtaken or evicted.
#[test]
fn measure_hand_over() {
    println!("lost messages, mean hand-over, longest idle, places lost of commands, requests per command");
    for percent in [0, 1, 5] {
        let counts = of(4 * env_number("RLOCK_MEASURE").unwrap_or(1), |seed| Plan::crowd(seed, percent * 10_000));
        println!(
            "{percent} %, {:6.1} ms, {:5.2} s, {} of {}, {:.1}",
            seconds(counts.hand_over_ns) * 1000.0 / float(counts.hand_overs),
            seconds(counts.longest_idle),
            counts.missed,
            counts.commands,
            float(counts.requests) / float(counts.commands),
        );
        assert!(counts.passed * 1000 <= counts.commands && counts.missed * 100 <= counts.commands, "{counts:?}");
    }
}

/// A queue of a thousand drains on few requests, and its last waiter is served in time if all others die.
#[test]
#[ignore = "slow: takes 3 s"]
fn measure_a_thousand() {
    let more = env_number("RLOCK_MEASURE");
    let rows = [(0, 0, 0), (0, 0, 999), (1_000, 0, 0), (10_000, 0, 0), (10_000, 20, 0)];
    println!("lost messages, work, dead waiters: mean hand-over, longest idle, places lost, requests per hand-over");
    for (lost_ppm, work_ms, dead) in rows.into_iter().take(if more.is_some() { rows.len() } else { 2 }) {
        let counts = of(more.unwrap_or(1), |seed| Plan::thousand(seed, lost_ppm, work_ms * MS, dead));
        let requests = float(counts.requests - counts.early_requests) / float(counts.hand_overs);
        println!(
            "{lost_ppm} ppm, {work_ms} ms, {dead}: {:.1} ms, {:.2} s, {} of {}, {requests:.2}",
            seconds(counts.hand_over_ns) * 1000.0 / float(counts.hand_overs),
            seconds(counts.longest_idle),
            counts.missed,
            counts.commands,
        );
        // Beside its release and its confirmation, a waiter may send 0.6 requests a second while half of the queue
        // drains: three in all if a hand-over takes 3.3 ms.
        let most = 2.0 + 0.6 * seconds(counts.hand_over_ns) / float(more.unwrap_or(1)) / 2.0;
        assert!(lost_ppm > 0 || counts.missed == 0 && requests <= most, "{counts:?}");
    }
}

/// Prints one row of the table of `tune.sh`, for the constants now in `timing.rs`.
#[test]
#[ignore = "slow: takes 5 s"]
fn measure_variant() {
    let more = env_number("RLOCK_MEASURE").unwrap_or(1);
    let mut laws = 0;
    let mut of = |seeds: u64, plan: &(dyn Fn(u64) -> Plan + Sync)| {
        let (counts, broken) = play(0, seeds * more, None, plan);
        laws += broken.len();
        counts
    };
    let steady = [(30, 10), (5, 5), (2, 5)].map(|(ttl, lost)| of(5, &|seed| Plan::steady(seed, ttl, lost * 10_000)));
    let halting = of(5, &|seed| Plan::halting(seed, 5, 10_000));
    let crowds = [0, 1, 5].map(|percent| of(4, &|seed| Plan::crowd(seed, percent * 10_000)));
    let lossy = crowds[2];
    let paused = of(4, &|seed| Plan::paused_crowd(seed, 10_000));
    let mut row: Vec<_> = steady.iter().chain([&halting]).map(|counts| format!("{:.0}", loss_rate(counts))).collect();
    row.push(format!("{:.0}", float(halting.requests) / hours(&halting) / 60.0));
    row.extend(crowds.map(|crowd| format!("{:.0} ms", seconds(crowd.hand_over_ns) * 1000.0 / float(crowd.hand_overs))));
    row.push(format!("{:.1} s | {} of {}", seconds(lossy.longest_idle), lossy.missed, lossy.commands));
    row.push(format!("{:.0}", float(lossy.requests) / float(lossy.commands)));
    println!("VARIANT {} | {} of {} | {laws} |", row.join(" | "), paused.missed, paused.commands);
    assert!(laws == 0 || env_number("RLOCK_MEASURE").is_some(), "{laws} seeds broke a law");
}
