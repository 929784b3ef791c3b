use std::time::Duration;

use kit::{Fate, Proxy};
use rlock::timing;

use crate::faults::Fixture;

/// Counts all of rlock's requests.
fn requests(fixture: &Fixture) -> u64 {
    ["eval", "evalsha", "blpop"].iter().map(|command| fixture.server().calls(command)).sum()
}

/// Passes a key through `waiters` runs; returns the requests per hand-over, less `refreshes` for each second of
/// waiting.
fn requests_per_hand_over(waiters: usize, refreshes: f64) -> f64 {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&["--ttl", "60s"]);
    let args = ["-q", "--ttl", "60s", "--", "sh", "-c", "read up rest < /proc/uptime; echo $up >> started"];
    let running: Vec<_> = (1..=waiters).map(|at| fixture.waiter("job", at, &args)).collect();
    let before = requests(&fixture);
    let freed = rlock::clock::BootInstant::now().since_boot();
    fixture.go();
    for run in running.into_iter().chain([holder]) {
        run.done().is(0, "");
    }
    let all = requests(&fixture) - before;

    let waited: f64 = fixture
        .lines("started")
        .iter()
        .map(|up| Duration::from_secs_f64(up.parse().unwrap()).saturating_sub(freed).as_secs_f64())
        .sum();

    (f64::from(u32::try_from(all).unwrap()) - refreshes * waited) / f64::from(u32::try_from(waiters).unwrap())
}

#[test]
#[ignore = "needs Redis"]
fn a_hand_over_costs_two_requests_or_three_however_many_wait() {
    // At most an acquire request and two BLPOPs per refresh.
    let most_refreshes = 3.0 / timing::REFRESH.as_secs_f64();
    for waiters in [10, 100] {
        kit::when_quiet("a queue drains on few requests", || {
            let cost = requests_per_hand_over(waiters, most_refreshes);
            // A stall adds retries, but a release that woke all of 100 waiters would cost far more.
            assert!(cost < 10.0, "{waiters} waiters: {cost:.2} requests a hand-over");
            cost < 3.0
        });
    }
}

#[test]
#[ignore = "long: needs an idle machine"]
fn long_every_hand_over_costs_two_requests_or_three() {
    // Each waiter asks and listens at least once per refresh interval.
    let least_refreshes = 2.0 / timing::LONGEST_REFRESH.as_secs_f64();
    for waiters in [10, 100] {
        let cost = requests_per_hand_over(waiters, least_refreshes);
        println!("{waiters} waiters: {cost:.2} requests a hand-over");
        assert!(cost < 3.0, "{waiters} waiters: {cost:.2} requests a hand-over");
    }
}

#[test]
#[ignore = "needs Redis"]
fn on_a_busy_key_only_a_claim_that_may_come_back_gets_a_lasting_tombstone() {
    let fixture = Fixture::single();
    let gone = "job:rlock1:gone:{job}";
    for other in 0..rlock::claim::MANY_TOMBSTONES {
        fixture.redis::<()>(&["ZADD", gone, "9000000000000", &other.to_string()]);
    }
    let in_an_hour = (rlock::clock::wall_ms() + 3_600_000).to_string();
    let long = || fixture.redis::<usize>(&["ZCOUNT", gone, &in_an_hour, "(9000000000000"]);
    let before = long();
    // A server that is slow to answer would make a run unsure.
    let clocks = kit::Clocks::new();
    clocks.slow(fixture.run("job", &["--ttl=24h", "true"])).done().code(0);
    let claim = clocks.slow(fixture.rlock(["acquire", "-kjob", "--ttl=24h"])).done().code(0).stdout;
    clocks.slow(fixture.rlock(["release", claim.trim()])).done().code(0);
    assert_eq!(long(), before, "owners leave brief tombstones");
    let holder = fixture.holder("job", &["--ttl=24h", "-c", "echo in > in; sleep 100"]);
    fixture.written("in");
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().code(0);
    holder.done().code(79);
    assert_eq!(long(), before + 1);
    let proxy = Proxy::on_requests(fixture.server().port(), |nth, _| if nth == 1 { Fate::Drop } else { Fate::Pass });
    fixture.run("job", &["--url", &proxy.url(), "--ttl=24h", "true"]).done().code(0);
    assert_eq!(long(), before + 2);
}

kit::long_forms![a_hand_over_costs_two_requests_or_three_however_many_wait];
