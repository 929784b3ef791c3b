//! When a scheduled job is overdue. The local store goes by the clock of each command, so days pass at once.

mod identity;
mod morning;
mod remedies;
mod untidy_fleet;

use std::fs;
use std::time::UNIX_EPOCH;

use kit::{Clocks, Cmd, Directory, Done, Fixture};
use rlock::clock::ms;
use serde_json::Value;

use crate::cli::support::manual;

/// A host on UTC. Times are in 2027, whose January begins with a Friday.
struct Host {
    fixture: Fixture<Directory>,
    clocks: Clocks,
}

impl Host {
    fn new() -> Self {
        Self { fixture: Fixture::new(), clocks: Clocks::new() }
    }

    fn with_config(text: &str) -> Self {
        let host = Self::new();
        fs::write(host.fixture.path("config.toml"), text).unwrap();
        host
    }

    fn command(&self, time: &str, line: &str) -> Cmd {
        let now = humantime::parse_rfc3339(&format!("2027-{}:01Z", time.replace(' ', "T"))).unwrap();
        let config = self.fixture.path("config.toml");
        let command = self.fixture.through("sh", &["-c", &line.replace("rlock ", r#""$R" "#)]).env("TZ", "UTC");
        let command = if config.exists() { command.env("RLOCK_CONFIG", config) } else { command };
        self.clocks.at(ms(now.duration_since(UNIX_EPOCH).unwrap()), command)
    }

    fn at(&self, time: &str, line: &str) -> Done {
        self.command(time, line).done()
    }

    fn runs(&self, time: &str, options: &str) {
        let done = self.at(time, &format!("rlock run -k job --skip {options} -- true")).code(0);
        assert_eq!(done.stderr, "");
    }

    /// Runs the same command on any `host`, with any exit `code`.
    fn works(&self, time: &str, host: &str, options: &str, code: i32) {
        let line = format!("RLOCK_TEST_HOST={host} CODE={code} rlock run -k job {options} -c 'exit $CODE'");
        self.at(time, &line).code(code);
    }

    /// Runs the first command that `status` advises for this `action`.
    #[track_caller]
    fn follows_advice(&self, time: &str, action: &str) {
        let job = self.at(time, "rlock status --json").json().remove(0);
        self.at(time, advice_in(&job, action).first().unwrap_or_else(|| panic!("{job}"))).is(0, "");
    }

    /// The job, once `status`, `check` and the metrics are seen to agree on its `state`.
    #[track_caller]
    fn is(&self, time: &str, state: &str) -> Value {
        let job = self.at(time, "rlock status --json").json().remove(0);
        assert_eq!(job["state"], state, "{time}: {job}");
        let is_problem = job["problem"] == true;
        self.at(time, "rlock check").code(is_problem.into());
        let metrics = self.at(time, "rlock metrics").code(0).stdout;
        assert_eq!(metrics.contains(&format!(",state=\"{state}\",")), is_problem, "{metrics}");
        job
    }

    #[track_caller]
    fn advises(&self, time: &str, state: &str, part: &str) {
        self.is(time, state);
        let advice = self.at(time, "rlock status").stderr;
        assert!(advice.contains(part), "{advice}");
    }

    #[track_caller]
    fn says(&self, time: &str, state: &str, part: &str) {
        let job = self.is(time, state);
        assert!(job["detail"].as_str().unwrap().contains(part), "{job}");
    }
}

/// The commands that a job's advice has for this `action`.
fn advice_in<'a>(job: &'a Value, action: &str) -> Vec<&'a str> {
    let advice = job["advice"].as_array().into_iter().flatten();
    advice.filter(|item| item["action"] == action).filter_map(|item| item["command"].as_str()).collect()
}

#[test]
fn the_example_crontab_mails_a_missed_night_even_after_a_late_one() {
    let crontab = manual::read("examples/crontab");
    let line = |part: &str| {
        let line = crontab.lines().find(|line| line.contains(part)).unwrap();
        line[line.find("rlock ").unwrap()..].replace("-- backup", "-- true")
    };
    for first in ["01-04 02:30", "01-04 07:10"] {
        let host = Host::new();
        host.at("01-03 12:00", &line("job:backup")).assert_only_message(0, "does not catch up");
        host.at(first, &line("job:backup")).is(0, "");
        host.at("01-04 08:30", &line("rlock status")).is(0, "");
        let mail = host.at("01-05 08:30", &line("rlock status")).code(1).stdout;
        assert!(mail.contains("due since 2027-01-05 02:30 UTC, last run on "), "{mail}");
        host.at("01-06 02:30", &line("job:backup")).is(0, "");
        host.at("01-06 08:30", &line("rlock status")).code(1);
        host.says("01-07 02:40", "ok", "missed 2027-01-05 02:30");
    }
}

#[test]
fn a_job_that_started_on_time_is_overdue_an_hour_after_its_next_time() {
    for option in ["--once-per", "--expect"] {
        let host = Host::new();
        host.runs("01-01 09:00", &format!("{option} '0 9 1 * *'"));
        host.runs("01-01 15:00", &format!("{option} '0 9 1 * *'"));
        host.says("01-20 12:00", "ok", "next due 2027-02-01 09:00");
        host.is("02-01 09:59", "ok");
        host.advises("02-01 10:00", "overdue", "to stop expecting it:\n    rlock retire ");
        host.runs("02-01 11:00", "");
        host.is("02-01 11:01", "ok");
    }
}

#[test]
fn a_weekend_is_no_missed_day() {
    let host = Host::new();
    host.runs("01-07 09:00", "--expect '0 9 * * 1-5'");
    host.says("01-07 12:00", "ok", "next due 2027-01-08 09:00");
    host.runs("01-08 09:00", "--expect '0 9 * * 1-5'");
    host.says("01-10 23:00", "ok", "next due 2027-01-11 09:00");
    host.runs("01-11 09:00", "--expect '0 9 * * 1-5'");
    assert_eq!(host.is("01-11 12:00", "ok")["last_missed_at"], Value::Null);
}

#[test]
fn a_weekly_job_is_expected_on_sunday_as_cron_starts_it() {
    let host = Host::new();
    host.runs("01-03 00:00", "--expect @weekly");
    host.says("01-09 23:00", "ok", "next due 2027-01-10 00:00");
    host.is("01-10 01:00", "overdue");
}

#[test]
fn a_job_that_another_time_starts_has_its_whole_period() {
    for period in ["'0 0 * * *'", "day"] {
        let host = Host::new();
        host.runs("01-04 05:00", &format!("--again --once-per {period}"));
        host.is("01-05 23:59", "ok");
        host.is("01-06 00:00", "overdue");
    }
}

#[test]
fn only_a_chosen_limit_holds_for_a_job_that_is_running() {
    for (limit, state) in [("", "running"), ("--overdue-after 90m", "overdue")] {
        let host = Host::new();
        let options = format!("--once-per '30 2 * * *' {limit}");
        host.runs("01-04 02:30", &options);
        let run = format!("exec rlock run -k job {options} -c 'until test -e go; do sleep 0.01; done'");
        let run = host.command("01-05 02:30", &run).start();
        host.fixture.held("job");
        host.is("01-05 03:59", "running");
        host.is("01-05 04:00", state);
        host.fixture.go();
        run.done().is(0, "");
    }
}

#[test]
fn the_limit_counts_from_the_start_of_a_period_and_may_exceed_it() {
    let host = Host::new();
    host.runs("01-04 05:10", "--once-per hour --overdue-after 3h");
    host.says("01-04 08:59", "ok", "due since 2027-01-04 06:00");
    host.is("01-04 09:00", "overdue");
    host.at("01-04 09:00", "rlock run -k job --expect 1h --overdue-after 1h true")
        .assert_only_message(64, "give --expect a cron expression");
}

#[test]
fn a_daily_job_does_not_hide_a_monthly_job_on_its_key() {
    let host = Host::new();
    let daily = "--once-per day --once-name dump";
    host.runs("01-01 09:00", "--once-per '0 9 1 * *' --once-name prune");
    host.runs("01-31 08:00", daily);
    host.runs("02-01 08:00", daily);
    host.is("02-01 09:30", "ok");
    host.runs("02-02 08:00", daily);
    host.says("02-02 08:30", "overdue", "prune: due since 2027-02-01 09:00");
}

#[test]
fn a_job_that_gets_a_name_leaves_no_expectation_behind() {
    let host = Host::new();
    host.runs("01-04 05:00", "--once-per day");
    for day in 5..9 {
        host.runs(&format!("01-0{day} 05:00"), "--once-per day --once-name dump");
    }
    host.is("01-08 06:00", "ok");
}

#[test]
fn two_schedules_without_names_are_two_jobs() {
    let host = Host::new();
    let daily = |day| host.at(&format!("{day} 02:00"), "rlock run -k job --once-per '0 2 * * *' true dump").code(0);
    let monthly = |day, command| {
        host.at(&format!("{day} 04:00"), &format!("rlock run -k job --once-per '0 4 1 * *' {command} prune"))
    };
    daily("03-01");
    monthly("03-01", "false").code(1);
    host.says("03-02 08:30", "failing", "due since 2027-03-02 02:00");
    daily("03-02");
    host.says("03-02 08:30", "failing", "exit 1 on ");
    monthly("03-02", "true").code(0);
    host.is("03-02 08:30", "ok");
    host.says("03-03 08:30", "overdue", "due since 2027-03-03 02:00");
}

#[test]
fn a_job_that_is_renamed_or_wholly_edited_is_expected_until_it_is_retired() {
    for [old, new] in [
        ["--once-per day --once-name a true", "--once-per day --once-name b true"],
        ["--once-per '0 4 * * *' true", "--once-per '0 5 * * *' nice true"],
    ] {
        let host = Host::new();
        for (day, line) in (4..).zip([old, new, new, new, new]) {
            host.at(&format!("01-0{day} 05:00"), &format!("rlock run -k job {line}")).code(0);
        }
        host.says("01-08 06:30", "overdue", "due since 2027-01-05 ");
        host.follows_advice("01-08 06:31", "retire");
        host.is("01-08 06:32", "ok");
        host.says("01-10 06:30", "overdue", "due since 2027-01-09 ");
    }
}

#[test]
fn a_job_that_a_freeze_keeps_from_its_first_run_is_overdue() {
    let host = Host::new();
    host.at("03-01 01:00", "rlock acquire -k job --ttl 3d").code(0);
    host.runs("03-01 02:30", "--once-per '30 2 * * *' --overdue-after 5h");
    host.is("03-01 07:29", "held");
    assert!(!host.is("03-01 07:31", "overdue")["detail"].to_string().contains("retire"));
}

#[test]
fn a_monthly_job_shows_the_runs_that_its_log_has_lost() {
    let host = Host::new();
    for month in 1..=11 {
        let command = if month == 3 { "false" } else { "true" };
        host.at(&format!("{month:02}-01 09:00"), &format!("rlock run -k job --once-per month {command}"));
    }
    let table = host.at("11-20 12:00", "rlock status").code(0).stdout;
    assert!(table.contains(" +x++++++++ "), "{table}");
}

#[test]
fn the_table_of_a_hold_expects_it_to_run() {
    for (expect, last_well, overdue) in
        [("25h", "01-05 03:29", "01-05 03:31"), ("30 2 * * *", "01-05 03:29", "01-05 03:30")]
    {
        let host = Host::with_config(&format!("[keys.job]\nexpect = '{expect}'"));
        host.is("01-04 02:00", "missing");
        host.at("01-04 02:30", "exec 9>lock; rlock hold -k job 9 && rlock hold -u 9").is(0, "");
        host.is(last_well, "idle");
        host.is(overdue, "overdue");
    }
}
