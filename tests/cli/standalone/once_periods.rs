//! `--once-per` on hosts whose clocks and zones differ.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use kit::{
    Clocks, Cluster, Cmd, Directory, Done, Fixture, Quorum, Random, Redis, Sentinel, Server, Starter, TestStore,
};
use nix::sys::signal::Signal;
use rlock::clock::{ms, wall_ms};

const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

/// Hosts that share a Redis server.
struct Fleet {
    fixture: Fixture<Redis>,
    clocks: Clocks,
}

fn epoch_ms(utc: &str) -> u64 {
    ms(humantime::parse_rfc3339(&format!("{utc}:00Z")).unwrap().duration_since(UNIX_EPOCH).unwrap())
}

impl Fleet {
    fn new() -> Self {
        Self { fixture: Fixture::on(Server::with_own_clock(&[])), clocks: Clocks::new() }
    }

    /// Runs `command` when it is `now_ms` on the server, on a host whose clock is `ahead_ms` ahead of that.
    fn at(&self, now_ms: u64, ahead_ms: u64, command: Cmd) -> Done {
        self.fixture.server().step_clock(now_ms.cast_signed() - wall_ms().cast_signed());
        self.clocks.at(now_ms + ahead_ms, command).done()
    }

    /// A tick of cron, on a host with these variables.
    fn tick(&self, period: &str, variables: &[(&str, &str)], now_ms: u64) -> Done {
        let mut command = self.fixture.run("job", &["--skip", "--once-per", period, "printenv", "RLOCK_ONCE"]);
        command.0.envs(variables.iter().copied());
        self.at(now_ms, 0, command)
    }

    /// The IDs that ran, when a host in `zone` starts the job at each of these times.
    fn ran(&self, period: &str, zone: &str, times: &[&str]) -> Vec<String> {
        let run = |utc: &&str| {
            let command = self.fixture.run("job", &["--once-per", period, "printenv", "RLOCK_ONCE"]).env("TZ", zone);
            self.at(epoch_ms(utc), 0, command).code(0).stdout.trim_end().to_owned()
        };
        times.iter().map(run).collect()
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_host_that_is_years_ahead_neither_blocks_nor_expires_other_days() {
    let fleet = Fleet::new();
    assert_eq!(fleet.ran("day", "UTC0", &["2027-01-04T12:00"]), ["2027-01-04"]);
    for (days, option, code) in [(366, "-q", 78), (366, "--again", 0), (1462, "--again", 0)] {
        let run = fleet.fixture.run("job", &[option, "--once-per=day", "printenv", "RLOCK_ONCE"]);
        fleet.at(epoch_ms("2027-01-04T12:00"), days * 86_400_000, run).code(code);
    }
    assert_eq!(fleet.ran("day", "UTC0", &["2027-01-04T13:00", "2027-01-05T12:00"]), ["", "2027-01-05"]);
}

#[test]
#[ignore = "needs Redis"]
fn an_unknown_zone_is_named_even_with_skip() {
    let fleet = Fleet::new();
    for zone in ["Pacific/Aukland", ":/no/such/file", "/dev/zero"] {
        let done = fleet.tick("day", &[("TZ", zone)], epoch_ms("2021-01-04T12:00"));
        done.assert_message(0, &[&format!("TZ={zone} is not known"), "count in UTC;"]);
        fleet.tick("day", &[("TZ", zone)], epoch_ms("2021-01-04T12:10")).is(0, "");
    }
    for zone in ["", "UTC", "Etc/UTC", BERLIN] {
        fleet.tick("day", &[("TZ", zone)], epoch_ms("2021-01-04T12:00")).is(0, "");
    }
}

#[test]
#[ignore = "needs tzdata"]
fn zones_are_read_as_the_c_library_reads_them() {
    let fleet = Fleet::new();
    let zones =
        ["Pacific/Chatham", ":Europe/Dublin", "/usr/share/zoneinfo/Asia/Tokyo", "EST5EDT", "UTC+3", "europe/kyiv"];
    for zone in zones {
        let local =
            fleet.fixture.through("date", &["-d", "2021-07-04T12:00Z", "+%FT%R/"]).env("TZ", zone).done().stdout;
        let done = fleet.tick("* * * * *", &[("TZ", zone)], epoch_ms("2021-07-04T12:00"));
        assert!(
            done.stdout.starts_with(local.trim()) && done.stderr.is_empty() != (zone == zones[5]),
            "{zone}: {done:?}"
        );
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_skip_says_when_the_clocks_may_have_cost_a_run() {
    const LONDON: &str = "GMT0BST,M3.5.0/1,M10.5.0";
    for (period, variable, second, advice) in [
        ("1d", "TZ", "2021-03-28T23:10", "--once-per day"),
        ("6h", "TZ", "2021-03-28T05:10", "--once-per '0 */6 * * *'"),
        ("12h", "CRON_TZ", "2021-03-28T11:10", "--once-per '0 */12 * * *'"),
    ] {
        let fleet = Fleet::new();
        let tick = |utc| fleet.tick(period, &[("TZ", "UTC0"), (variable, LONDON)], epoch_ms(utc));
        assert_ne!(tick("2021-03-28T00:10").stdout, "");
        tick("2021-03-28T03:10").is(0, "");
        tick(second).assert_message(0, &["not run: ", ", but the offset of the zone", LONDON, advice]);
        tick(second).is(0, "");
    }
    let fleet = Fleet::new();
    let tick = |now_ms| fleet.tick("day", &[("TZ", "UTC0")], now_ms);
    let evening_ms = epoch_ms("2021-03-28T20:00");
    tick(evening_ms).is(0, "2021-03-28\n");
    let in_tokyo = fleet.tick("day", &[("TZ", "UTC0"), ("CRON_TZ", "JST-9")], evening_ms);
    in_tokyo.assert_only_message(0, "another period in CRON_TZ=JST-9");
    fleet.tick("day", &[("TZ", "UTC0"), ("CRON_TZ", "JST-9")], evening_ms).is(0, "");
    tick(epoch_ms("2021-03-29T00:00") - 4900).assert_only_message(0, "the next period was only ");
    tick(epoch_ms("2021-03-29T00:00") - 3900).is(0, "");
    let early = fleet.fixture.run("job", &["--once-per=day", "printenv", "RLOCK_ONCE"]);
    fleet.at(epoch_ms("2021-03-29T23:30"), 40 * 60_000, early).is(0, "2021-03-30\n");
    tick(epoch_ms("2021-03-30T02:00")).assert_only_message(0, "before its period");
    tick(epoch_ms("2021-03-30T02:00")).is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn the_last_hour_of_a_day_of_25_blames_no_other_zone() {
    let fleet = Fleet::new();
    let tick = |utc| fleet.tick("day", &[("TZ", BERLIN), ("CRON_TZ", "UTC0")], epoch_ms(utc));
    tick("2021-10-31T00:30").is(0, "2021-10-31\n");
    tick("2021-10-31T22:30").is(0, "");
}

#[test]
#[ignore = "needs tzdata"]
fn the_advice_has_the_right_time_around_an_irregular_change_of_the_clock() {
    // Morocco was at +00 from 11 April to 16 May, and otherwise at +01.
    for (failed, read, period) in [
        ("2021-04-20T02:30", "2021-04-20T02:40", "2021-04-20 02:30 +00"),
        ("2021-04-10T01:30", "2021-04-13T02:00", "2021-04-12 02:30 +00"),
        ("2021-05-15T02:30", "2021-05-17T02:00", "2021-05-17 02:30 +01"),
    ] {
        let fleet = Fleet::new();
        let run = fleet.fixture.run("job", &["--once-per=30 2 * * *", "false"]).env("TZ", "Africa/Casablanca");
        fleet.at(epoch_ms(failed), 0, run).code(1);
        let advice = fleet.at(epoch_ms(read), 0, fleet.fixture.rlock(["status"])).stderr;
        assert!(advice.contains(&format!("the period that began {period}")), "{advice}");
    }
}

#[test]
fn a_wait_does_not_move_a_run_into_the_next_period() {
    let fixture = Fixture::<Directory>::new();
    let holder = fixture.holder_until_go(&[]);
    let waiter = fixture.waiter("job", 1, &["-q", "--once-per=1s", "printenv", "RLOCK_ONCE"]);
    let queued_ms = wall_ms();
    kit::until("the next period has begun", || wall_ms() > queued_ms + 1000);
    fixture.go();
    holder.done().code(0);
    let id = waiter.done().code(0).stdout;
    assert!(
        humantime::parse_rfc3339(id.trim_end_matches("/1s\n")).unwrap()
            <= UNIX_EPOCH + Duration::from_millis(queued_ms)
    );
}

const CONTENDERS: u64 = 20;
/// The fleet's time advances by this much with each run that gets the lock, so a period has twelve.
const STEP_MS: u64 = 1000;
/// Short enough for the fleet's time to stay within an hour of the server's.
const PERIOD_MS: u64 = 12_000;
/// A contender's clock is off by up to this much.
const MOST_SKEW_MS: u64 = 18_000;

/// Runs the job until the fleet's time, which `steps` counts, has passed through `periods`.
fn contend(starter: &Starter, clocks: &Clocks, steps: &AtomicU64, periods: u64, mut random: Random) {
    let zero_ms = wall_ms() + random.below(2 * MOST_SKEW_MS) - MOST_SKEW_MS;
    loop {
        let elapsed_ms = steps.load(Ordering::SeqCst) * STEP_MS;
        if elapsed_ms >= periods * PERIOD_MS {
            return;
        }
        let plan = random.pick(&["true", "false", "false"]);
        let script = format!("echo $RLOCK_ONCE $RLOCK_CLAIM >> starts; {plan}");
        let wait = random.pick(&["--skip", "-qq"]);
        let is_killed = random.percent(4);
        let report = if is_killed { "--report=killed" } else { "--report=reports" };
        let args = [wait, "--once-per=12s", "--ttl=3s", report, "--label", plan, "-c", &script];
        let run = clocks.at(zero_ms + elapsed_ms, starter.run("job", &args)).start();
        if is_killed {
            thread::sleep(random.ms(0, 40));
            run.signal(Signal::SIGKILL);
        }
        run.done();
        steps.fetch_add((wait != "--skip").into(), Ordering::SeqCst);
    }
}

fn each_period_has_one_success<P: TestStore>(periods: u64) {
    let fixture = Fixture::<P>::new();
    let clocks = Clocks::new();
    let steps = AtomicU64::new(0);
    let seed = kit::seed();
    fixture.write("starts", "");
    fixture.write("reports", "");
    fixture.write("killed", "");
    thread::scope(|scope| {
        for contender in 0..CONTENDERS {
            let starter = fixture.starter();
            let clocks = &clocks;
            let steps = &steps;
            scope.spawn(move || contend(&starter, clocks, steps, periods, Random::of(&[seed, contender])));
        }
    });
    let mut records = kit::open(&fixture.url()).0.once_records(&kit::key("job"), kit::ample()).unwrap();
    // The record of a warning is no period.
    records.retain(|record| !record.id.starts_with("doubt\t"));
    let done: BTreeMap<_, _> = records.iter().filter(|it| it.done).map(|it| (&*it.id, it.claim.to_string())).collect();
    let starts = fixture.lines("starts");
    for (id, claim) in &done {
        let last = starts.iter().rfind(|line| line.starts_with(id));
        assert_eq!(last, Some(&format!("{id} {claim}@job")), "the success is the last start; seed {seed}");
    }
    let mut reports = fixture.reports("reports");
    // SIGKILL can end a write at the boundary of a page.
    reports.extend(fixture.lines("killed").iter().filter_map(|line| serde_json::from_str(line).ok()));
    for report in &reports {
        let success = done.get(report["once"].as_str().unwrap());
        let is_right = match report["result"].as_str().unwrap() {
            "succeeded" => report["recorded"] == true && success.is_some_and(|claim| report["claim"] == **claim),
            "already_done" => success.is_some(),
            "failed" => report["label"] == "false" && success.is_none_or(|claim| report["claim"] != **claim),
            result => result == "busy" || result == "lost",
        };
        assert!(is_right, "{report}; seed {seed}");
    }
    let count = |result: &str| reports.iter().filter(|report| report["result"] == result).count();
    let counts = ["succeeded", "failed", "already_done", "busy", "lost"].map(|result| (result, count(result)));
    println!("{} of {} periods done, {} starts, {counts:?}", done.len(), records.len(), starts.len());
    assert!(done.len() as u64 > periods / 2 && count("failed") > 0 && count("already_done") > 0, "seed {seed}");
}

#[test]
#[ignore = "needs Redis"]
fn twenty_contenders_with_skewed_clocks_succeed_once_in_each_period() {
    each_period_has_one_success::<Directory>(10);
    each_period_has_one_success::<Redis>(10);
}

#[test]
#[ignore = "long: takes 10 minutes"]
fn long_twenty_contenders_over_200_periods() {
    each_period_has_one_success::<Directory>(200);
    each_period_has_one_success::<Redis>(200);
    each_period_has_one_success::<Sentinel>(200);
    each_period_has_one_success::<Cluster>(200);
    each_period_has_one_success::<Quorum<3>>(200);
}
