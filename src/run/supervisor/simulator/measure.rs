//! Measures how the constants of `timing.rs` perform: needlessly lost leases, hand-over time, and lost queue places.
//! `RLOCK_MEASURE=n cargo test --lib simulator::measure -- --include-ignored --nocapture` measures the current values,
//! and `scripts/tune.sh` prints a table that compares them with others. The trade-offs follow.
//!
//! # The lease
//!
//! Renewing every ttl/2 instead of ttl/3 loses far more leases, and renewing more often gains little for the extra
//! requests. A shorter kill delay would save a few leases, but the command needs that time to exit cleanly.
//!
//! A timeout of ttl/8 per try leaves too few retries before the first signal. A timeout of 1 s does better here, where
//! a lost message silences its connection for good, but worse on a real network: TCP retransmits a lost first packet
//! after a second (RFC 6298, 2.1). The backoff after a failed try makes no difference between 10 and 200 ms.
//!
//! # The queue
//!
//! A shorter grant window costs more paused waiters their place, and a longer one spends more time on dead waiters. A
//! grant for the whole ttl would let a local waiter start without confirming, but the kernel reports only deaths, so a
//! stopped waiter would leave the key idle for that ttl.
//!
//! Refreshing more often adds requests and is no faster. At an interval of 2 s, a lost wake-up costs the place. A
//! heartbeat of 5 s evicts paused waiters, and one of 20 s makes the next live waiter wait up to 24 s instead of 14.
//!
//! A waiter's timeout of window/2 uses up the window. Window/10 does better here, but would break every waiter's
//! connection whenever a server stalls for a third of a second, as it does when saving its data.
//!
//! # A thousand waiters
//!
//! A `CROWD_REFRESH` above 5 s saves few requests, and leaves no room for an outage within the heartbeat. No refresh at
//! all would break the bound of 14 s: only a heartbeat reveals dead waiters, and each would otherwise cost a window.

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

/// Returns the number of leases lost to late renewals per 1,000 h of holding.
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
        // Besides taking up its grant and releasing, a waiter may send 0.6 requests a second while half of the queue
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
