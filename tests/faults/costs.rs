use std::time::Duration;

use crate::Stage;

/// Counts all of rlock's requests.
fn requests(stage: &Stage) -> u64 {
    ["eval", "evalsha", "blpop"].iter().map(|command| stage.server().calls(command)).sum()
}

/// Passes a key through `waiters` runs; returns the requests per hand-over, excluding refreshes.
fn requests_per_hand_over(waiters: usize) -> f64 {
    let stage = Stage::new();
    let holder = stage.holder_until_go(&["--ttl", "60s"]);
    let args = ["-q", "--ttl", "60s", "--", "sh", "-c", "read up rest < /proc/uptime; echo $up >> started"];
    let running: Vec<_> = (1..=waiters).map(|at| stage.waiter("job", at, &args)).collect();
    let before = requests(&stage);
    let freed = rlock::clock::Boot::now().since_boot();
    stage.go();
    for run in running.into_iter().chain([holder]) {
        run.done().is(0, "");
    }
    let all = requests(&stage) - before;
    // Each waiter asks and listens at least once per refresh interval.
    let waited: f64 = stage
        .lines("started")
        .iter()
        .map(|up| Duration::from_secs_f64(up.parse().unwrap()).saturating_sub(freed).as_secs_f64())
        .sum();
    let refreshes = 2.0 * waited / rlock::timing::LONGEST_REFRESH.as_secs_f64();
    (f64::from(u32::try_from(all).unwrap()) - refreshes) / f64::from(u32::try_from(waiters).unwrap())
}

#[test]
fn a_hand_over_costs_two_requests_or_three_however_many_wait() {
    for waiters in [10, 100] {
        let cost = requests_per_hand_over(waiters);
        println!("{waiters} waiters: {cost:.2} requests a hand-over");
        assert!(cost < 3.0, "{waiters} waiters: {cost:.2} requests a hand-over");
    }
}
