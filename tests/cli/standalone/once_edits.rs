//! `--once-per` when a crontab is edited, and what its ticks print.

use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use kit::{Clocks, Cmd, Directory, Done, Fixture};
use rlock::clock::ms;

struct Host {
    fixture: Fixture<Directory>,
    clocks: Clocks,
}

impl Host {
    fn new() -> Self {
        Self { fixture: Fixture::new(), clocks: Clocks::new() }
    }

    /// rlock at this `time` of 2021, such as `03-01T09:00`.
    fn command(&self, time: &str, args: &[&str]) -> Cmd {
        let now = humantime::parse_rfc3339(&format!("2021-{time}:00Z")).unwrap().duration_since(UNIX_EPOCH).unwrap();
        self.clocks.at(ms(now), self.fixture.rlock(args))
    }

    fn at(&self, time: &str, args: &[&str]) -> Done {
        self.command(time, args).done()
    }

    fn tick(&self, time: &str, period: &str, rest: &str) -> Done {
        let options = ["run", "-k", "job", "--skip", "--once-per", period];
        self.at(time, &options.into_iter().chain(rest.split(' ')).collect::<Vec<_>>())
    }

    /// Leaves of the records what 0.3.0 writes.
    fn downgrade(&self) {
        let path = self.fixture.store.path().join("once/job");
        let downgraded = |line| {
            let mut record: serde_json::Value = serde_json::from_str(line).unwrap();
            record["job"].as_object_mut().unwrap().retain(|name, _| !["ends_ms", "schedule"].contains(&name.as_str()));
            record.to_string() + "\n"
        };
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, text.lines().map(downgraded).collect::<String>()).unwrap();
    }

    /// For each tick `R` if it runs and `-` if not, and then `!` if it prints a message.
    fn story(&self, ticks: &[(&str, &str, &str)]) -> String {
        let letters = |&(time, period, rest): &(&str, &str, &str)| {
            let done = self.tick(time, period, rest);
            [if done.stdout.is_empty() { "-" } else { "R" }, if done.stderr.is_empty() { "" } else { "!" }].concat()
        };
        ticks.iter().map(letters).collect::<Vec<_>>().join(" ")
    }
}

/// The story of a job that succeeds at the first of these `times` under the `old` schedule, and then has the `new` one.
fn edited(old: &str, new: &str, times: &str) -> String {
    let periods = [old].into_iter().chain(std::iter::repeat(new));
    Host::new().story(&times.split(' ').zip(periods).map(|(time, period)| (time, period, "echo a")).collect::<Vec<_>>())
}

/// The ticks of these days of March, which begins with a Monday. Each line has a time of day and a schedule.
fn story_of_days(host: &Host, days: RangeInclusive<u8>, lines: &[(&str, &str)], command: &str) -> String {
    let of_day = |day| lines.iter().map(move |(time, period)| (format!("03-{day:02}T{time}"), *period));
    let ticks: Vec<_> = days.flat_map(of_day).collect();
    host.story(&ticks.iter().map(|(time, period)| (time.as_str(), *period, command)).collect::<Vec<_>>())
}

#[test]
fn a_new_cron_expression_does_not_catch_up_and_says_so_once() {
    for (old, new, times) in [
        ("0 9 1 * *", "0 8 1 * *", "03-01T09:00 03-17T12:00 03-17T12:10 04-01T08:00"),
        ("0 8 1 * *", "0 9 1 * *", "03-01T08:00 03-17T12:00 03-17T12:10 04-01T09:00"),
        ("month", "0 9 10 * *", "03-12T09:00 03-17T12:00 04-01T12:10 04-10T09:00"),
        ("month", "0 9 * * *", "03-01T09:00 03-17T09:31 03-17T12:10 03-18T09:00"),
        ("day", "30 2 * * *", "03-01T00:00 03-01T01:00 03-01T01:10 03-01T02:30"),
        ("week", "0 3 * * mon", "03-01T09:00 03-02T12:00 03-07T12:10 03-08T03:00"),
        ("@yearly", "0 0 1 1,12 *", "01-01T00:00 04-01T09:05 11-30T09:10 12-01T00:00"),
    ] {
        assert_eq!(edited(old, new, times), "R -! - R", "{old} to {new}");
    }
    let host = Host::new();
    host.tick("03-01T09:00", "0 9 1 * *", "echo a").is(0, "a\n");
    let advice = "next runs at 2021-04-01 08:00 UTC (to run it now, start its usual command with --again)";
    host.tick("03-17T12:00", "0 8 1 * *", "echo a").assert_only_message(0, advice);
    host.tick("03-17T12:10", "0 8 1 * *", "--again echo a").is(0, "a\n");
}

#[test]
fn an_expression_is_new_although_it_shares_ids_with_the_old_one() {
    let host = Host::new();
    assert_eq!(story_of_days(&host, 4..=6, &[("09:00", "0 9 * * *")], "echo a"), "R R R");
    assert_eq!(story_of_days(&host, 6..=8, &[("12:00", "0 9 * * 1-5")], "echo a"), "-! - R");
}

#[test]
fn any_other_run_after_an_edit_starts_and_says_so_once() {
    for (old, new, times) in [
        ("0 8 * * *", "0 9 * * *", "03-01T08:00 03-01T09:29 03-01T09:40 03-02T09:00"),
        ("0 2 * * *", "0 16 * * *", "03-01T02:00 03-01T16:00 03-01T16:10 03-02T16:00"),
        ("0 9 1 * *", "month", "03-01T09:00 03-17T12:00 03-31T23:00 04-01T00:00"),
        ("month", "day", "03-01T00:00 03-17T12:00 03-17T12:10 03-18T00:00"),
        ("day", "month", "03-17T00:00 03-17T12:00 03-17T12:10 04-01T00:00"),
        ("1d", "@midnight", "03-01T09:00 03-01T12:00 03-01T12:10 03-02T00:00"),
        ("10m", "15m", "03-01T09:00 03-01T09:05 03-01T09:10 03-01T09:15"),
    ] {
        assert_eq!(edited(old, new, times), "R R! - R", "{old} to {new}");
    }
}

const MONTHLY: &str = "0 6 1 * *";

#[test]
fn a_new_job_waits_for_its_next_time_and_then_catches_up_as_usual() {
    let times = ["03-15T12:00", "03-15T12:10", "03-31T12:00", "04-03T12:00", "04-03T12:10", "07-20T12:00"];
    assert_eq!(Host::new().story(&times.map(|time| (time, MONTHLY, "echo a"))), "-! - - R - R");
    for (time, period, story) in [
        ("03-01T06:29", MONTHLY, "R"),
        ("03-01T06:31", MONTHLY, "-!"),
        ("03-15T12:00", "month", "R"),
        ("03-15T12:00", "day", "R"),
        ("03-15T12:00", "30d", "R"),
    ] {
        assert_eq!(Host::new().story(&[(time, period, "echo a")]), story, "{time} {period}");
    }
}

#[test]
fn a_closed_period_is_neither_a_success_nor_overdue() {
    let host = Host::new();
    let line = "-k other --overdue-after=1h --metrics=run.prom --report=report echo a";
    host.tick("03-15T12:00", MONTHLY, line).assert_only_message(0, "does not catch up");
    assert_eq!([&host.fixture.report()["result"], &host.fixture.report()["cause"]], ["already_done", "new_schedule"]);
    for key in ["job", "other"] {
        let job = host.at("03-16T12:00", &["status", "--json", key]).code(0).json().remove(0);
        assert!(job["state"] == "idle" && job["last_success_at"].is_null(), "{job}");
        let detail = job["detail"].as_str().unwrap();
        assert!(detail.contains("next due 2021-04-01 06:00") && detail.contains("skipped 2021-03-01 06:00"), "{job}");
    }
    host.at("04-01T07:01", &["status"]).code(1);
}

#[test]
fn a_name_or_an_undone_edit_does_not_repeat_the_period() {
    let named = [("03-01T06:00", MONTHLY, "echo a"), ("03-15T12:00", MONTHLY, "--name=n echo a")];
    assert_eq!(Host::new().story(&named), "R -!");
    let later = "0 7 1 * *";
    let undone = [("01-01T06:00", MONTHLY), ("02-01T07:00", later), ("03-01T07:00", later), ("03-15T12:00", MONTHLY)];
    assert_eq!(Host::new().story(&undone.map(|(time, period)| (time, period, "echo a"))), "R R R -!");
}

#[test]
fn a_job_that_was_down_catches_up_beside_another_with_the_same_command() {
    let ticks = [("01-01T06:00", "--name=a echo"), ("03-01T06:00", "--name=b echo"), ("03-15T12:00", "--name=a echo")];
    assert_eq!(Host::new().story(&ticks.map(|(time, rest)| (time, MONTHLY, rest))), "R R R");
}

#[test]
fn both_lines_of_a_job_catch_up_after_an_outage() {
    let [night, noon] = ["0 2 * * *", "0 14 * * *"];
    for [first, second] in [[night, noon], [noon, night]] {
        let ticks = [("03-01T02:00", night), ("03-01T14:00", noon), ("03-04T09:00", first), ("03-04T09:01", second)];
        assert_eq!(Host::new().story(&ticks.map(|(time, period)| (time, period, "echo a"))), "R R! R R");
    }
    let undone = [("03-01T02:00", night), ("03-07T00:00", "@weekly"), ("03-12T09:00", night)];
    assert_eq!(Host::new().story(&undone.map(|(time, period)| (time, period, "echo a"))), "R R -!");
}

#[test]
fn a_job_that_was_refused_for_lack_of_a_name_catches_up_with_one() {
    let [backup, vacuum, named] = ["echo backup", "printf vacuum", "--name=n printf vacuum"];
    let story = |ticks: &[(&str, &str)]| {
        Host::new().story(&ticks.iter().map(|(time, rest)| (*time, MONTHLY, *rest)).collect::<Vec<_>>())
    };
    let february = [("02-01T06:00", backup), ("02-01T06:01", vacuum)];
    let march = [("03-01T06:00", backup), ("03-01T06:01", vacuum), ("03-01T09:00", named)];
    assert_eq!(story(&[&february[..], &march].concat()), "R -! R -! R");
    // So far, this may be an edit.
    assert_eq!(story(&[&february[..], &[("02-01T09:00", named)]].concat()), "R -! -!");
}

#[test]
fn the_advice_for_a_failed_job_whose_period_is_closed_runs_it() {
    let host = Host::new();
    host.tick("03-01T06:00", MONTHLY, "--name=n ehco a").code(127);
    host.tick("03-01T09:00", MONTHLY, "--name=n echo a").assert_only_message(0, "does not catch up");
    let status = host.at("03-01T10:00", &["status"]).code(1);
    assert!(status.stderr.contains("usual rlock command with --again"), "{status:?}");
    host.tick("03-01T10:00", MONTHLY, "--name=n --again echo a").is(0, "a\n");
    host.at("03-01T11:00", &["status"]).code(0);
}

#[test]
fn a_job_that_has_failed_under_its_old_schedule_or_name_catches_up() {
    for (old, new, story) in [
        ((MONTHLY, "expr 0"), ("0 7 1 * *", "expr 0"), "R R"),
        (("day", "--name=n expr 0"), (MONTHLY, "--name=n echo fixed"), "R R"),
        ((MONTHLY, "expr 0"), (MONTHLY, "--name=n expr 0"), "R R"),
        ((MONTHLY, "--name=m expr 0"), (MONTHLY, "--name=n expr 0"), "R R"),
        ((MONTHLY, "expr 0"), ("0 7 1 * *", "echo another job"), "R -!"),
    ] {
        let ticks = [("03-01T06:00", old.0, old.1), ("03-15T12:00", new.0, new.1)];
        assert_eq!(Host::new().story(&ticks), story, "{old:?} to {new:?}");
    }
}

#[test]
fn a_first_run_that_was_on_time_starts_although_a_later_tick_has_closed_its_period() {
    let host = Host::new();
    let holder = host.fixture.holder_until_go(&[]);
    let waiter = host.command("03-01T06:00", &["run", "-qkjob", "--once-per", MONTHLY, "echo", "a"]).start();
    host.fixture.waiting("job", 1);
    host.tick("03-01T06:40", MONTHLY, "echo a").assert_only_message(0, "does not catch up");
    host.fixture.go();
    holder.done().code(0);
    waiter.done().is(0, "a\n");
    host.tick("03-01T06:50", MONTHLY, "echo a").is(0, "");
}

#[test]
fn one_command_runs_on_working_days_and_at_weekends() {
    let host = Host::new();
    let week = |monday: u8| {
        let working_days = story_of_days(&host, monday..=monday + 4, &[("09:00", "0 9 * * 1-5")], "echo a");
        working_days + " " + &story_of_days(&host, monday + 5..=monday + 6, &[("11:00", "0 11 * * 6,0")], "echo a")
    };
    assert_eq!([1, 8, 15].map(week), ["R R R R R R! R", "R R R R R R R", "R R R R R R R"]);
}

#[test]
fn an_evening_run_starts_whatever_became_of_the_morning() {
    let host = Host::new();
    let [morning, evening] = [("08:00", "0 8 * * *"), ("17:30", "30 17 * * *")];
    let command = "sh job";
    let day = |day, morning_code| {
        host.fixture.write("job", format!("echo a; exit {morning_code}"));
        let first = story_of_days(&host, day..=day, &[morning], command);
        host.fixture.write("job", "echo a");
        first + " " + &story_of_days(&host, day..=day, &[evening], command)
    };
    let days = [(1, 0), (2, 1), (3, 1), (4, 0), (5, 0)].map(|(number, code)| day(number, code));
    assert_eq!(days, ["R R!", "R R", "R R", "R R", "R R"]);
}

#[test]
fn a_line_that_has_ever_run_catches_up_in_silence_beside_another() {
    let host = Host::new();
    story_of_days(&host, 1..=1, &[("08:00", "0 8 * * *"), ("12:00", "0 12 1 * *")], "echo a");
    for day in [2, 8, 15] {
        assert_eq!(story_of_days(&host, day..=day, &[("23:00", "0 8 * * *")], "echo a"), "R");
    }
}

#[test]
fn a_weekly_job_that_has_caught_up_runs_on_the_next_sunday() {
    assert_eq!(edited("@weekly", "@weekly", "02-28T00:00 03-08T10:00 03-13T10:00 03-14T00:00"), "R R - R");
}

#[test]
fn a_daily_and_a_monthly_job_stay_two_jobs() {
    let days = ["03-01T02:00", "03-02T02:00", "04-01T02:00", "04-02T02:00", "05-01T02:00"];
    for (monthly, first) in [("echo monthly", "R"), ("printf daily", "R"), ("echo daily", "R!")] {
        let ticks: Vec<_> =
            days.iter().flat_map(|day| [(*day, "day", "echo daily"), (day, "month", monthly)]).collect();
        assert_eq!(Host::new().story(&ticks), format!("R {first} R - R R R - R R"), "{monthly}");
    }
}

#[test]
fn hosts_with_the_old_crontab_and_the_new_each_run() {
    let lines = [("08:00", "0 8 * * *"), ("09:00", "0 9 * * *")];
    assert_eq!(story_of_days(&Host::new(), 1..=3, &lines, "echo a"), "R R! R R R R");
}

#[test]
fn an_edit_keeps_attempts_used_up_and_undoes_no_again() {
    let [old, new] = ["0 9 * * *", "0 8 * * *"];
    let fails = "--attempts=2 expr 0";
    let times = ["03-01T09:00", "03-01T10:00", "03-01T11:00", "03-01T12:00", "03-02T08:00"];
    for (periods, story) in [([old, old, new, new, new], "R R -! - R"), ([old, new, new, new, new], "R R R - R")] {
        let ticks: Vec<_> = times.into_iter().zip(periods).map(|(time, it)| (time, it, fails)).collect();
        assert_eq!(Host::new().story(&ticks), story);
    }
    let again = "--once-name=a --again expr 0";
    let works = "--once-name=a echo a";
    assert_eq!(Host::new().story(&[(times[0], old, works), (times[1], new, again), (times[2], new, works)]), "R R R");
}

#[test]
fn a_success_of_an_earlier_release_counts() {
    let host = Host::new();
    host.tick("03-01T09:00", "0 9 1 * *", "echo a").is(0, "a\n");
    host.downgrade();
    host.tick("03-17T12:00", "0 8 1 * *", "--report=report echo a").assert_only_message(0, "does not catch up");
    assert_eq!(host.fixture.report()["result"], "already_done");
}

#[test]
fn the_time_in_a_command_line_makes_no_other_job() {
    let ticks = [
        ("03-01T09:00", "0 9 1 * *", "echo db1-0900 2021-03-01T09:00:00 1614589200"),
        ("03-01T09:10", "0 9 1 * *", "echo db1-0910 2021-03-01T09:10:00 1614589800"),
        ("03-02T09:00", "0 8 1 * *", "echo db1-0900 2021-03-02T09:00:00 1614675600"),
        ("03-02T09:00", "0 8 1 * *", "echo db2-0900 2021-03-02T09:00:00 1614675600"),
    ];
    assert_eq!(Host::new().story(&ticks), "R - -! -!");
}

#[test]
fn a_doubt_is_said_again_only_after_it_has_stayed_away_or_when_asked() {
    let host = Host::new();
    let day = |day: &str| {
        let time = format!("03-{day}T09:00");
        host.story(&["echo a", "echo b", "echo c"].map(|line| (time.as_str(), "day", line)))
    };
    assert_eq!(["01", "02", "09", "16", "30"].map(day), ["R -! -", "R - -", "R - -", "R - -", "R -! -"]);
    assert!(host.tick("03-30T10:00", "day", "-v echo d").stderr.contains("with another command line"));
}

#[test]
fn inspect_says_that_attempts_block_until_their_period_ends() {
    let host = Host::new();
    let blocks = || host.fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0)["blocks"].clone();
    host.tick("03-01T09:00", "day", "--attempts=1 false").code(1);
    assert_eq!(blocks(), serde_json::json!([]));
    let command = host.fixture.run("job", &["--once-per=day", "--attempts=1", "false"]).env("TZ", "JST-9");
    let day_ms = rlock::clock::wall_ms().next_multiple_of(86_400_000);
    host.clocks.at(day_ms, command).done().code(1);
    let until = || humantime::parse_rfc3339(blocks()[0]["until_at"].as_str().unwrap()).unwrap();
    let end = UNIX_EPOCH + Duration::from_millis(day_ms + 15 * 3_600_000);
    assert_eq!(until(), end);
    host.downgrade();
    assert_eq!(until(), end);
}
