//! The advice when something else has happened since the bad night, and how often the work then runs.

use super::{Site, has, on_both_stores};
use crate::cli::support::manual;

const DAILY: &str = "--once-per day";
const NIGHTLY: &str = "--once-per '30 2 * * *' --attempts 1";
/// The times at which two lines take turns, and the hour of each line's schedule.
const TWO_LINES: [(&str, u8); 5] =
    [("03-02 02:30", 2), ("03-02 10:00", 3), ("03-02 10:20", 2), ("03-02 10:40", 3), ("03-02 11:00", 2)];

on_both_stores!(
    inspect_says_that_its_bypass_repeats_and_leaves_a_missed_night_to_status,
    inspect_offers_no_retry_that_status_would_not_give_first,
    the_morning_after_an_evening_job_has_both_ids,
    an_abandoned_schedule_is_offered_retirement_first,
    a_failed_retry_is_dismissed_first_once_the_job_has_succeeded,
    a_restored_schedule_that_misses_its_night_is_retried_first,
    a_hanging_run_is_inspected_first,
    the_manuals_steps_name_a_job_without_a_repeat_or_an_alarm,
    a_second_job_without_a_name_fails_until_its_own_program_succeeds,
);

#[track_caller]
fn actions(site: &Site, state: &str) -> String {
    let job = site.is(state);
    job["advice"].as_array().unwrap().iter().map(|it| it["action"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn inspect_says_that_its_bypass_repeats_and_leaves_a_missed_night_to_status(new: fn() -> Site) {
    let site = new();
    let options = format!(r"{NIGHTLY} -k 'a[1]\*'");
    site.at("03-02 02:30").tick(&options).code(0);
    let shown = site.at("03-02 08:30").enter(r"rlock inspect 'a[1]\*'").stdout;
    assert!(!site.at("03-03 08:30").enter(r"rlock inspect 'a[1]\*'").stdout.contains("blocks"));
    let (_, rest) = shown.split_once("repeats finished work (for a missed run, see: ").unwrap();
    let advice = site.enter(rest.split_once(")\n").unwrap().0).code(1).stderr;
    has(&advice, "To retry the period that began 2027-03-03 02:30");
    has(&advice, "run this with the job's usual --success-codes and --max-runtime");
}

fn inspect_offers_no_retry_that_status_would_not_give_first(new: fn() -> Site) {
    let site = new();
    site.at("03-03 02:30").fail(NIGHTLY);
    site.tick("").is(0, "");
    has(&site.enter(&site.inspects_advice("clear")).stderr, "To mark it as done");
    let while_held = site.enter("rlock run -k job --name other rlock inspect job").stdout;
    has(&while_held, "clear   rlock status");
    has(&while_held, "another run has succeeded since");
    assert_eq!(site.runs(), 2);

    site.at("03-04 02:30").fail(NIGHTLY);
    site.follow("To dismiss");
    let retry = site.inspects_advice("clear");
    site.enter(&format!("{retry}; {retry}")).is(0, "");
    assert_eq!(site.runs(), 4);

    site.at("03-05 02:30").fail(&format!("{NIGHTLY} -k {} -k {}", "x".repeat(500), "y".repeat(500)));
    has(&site.enter(&site.inspects_advice("clear")).stderr, "run the job's usual rlock command");
}

fn the_morning_after_an_evening_job_has_both_ids(new: fn() -> Site) {
    for (has_failed, options) in [(true, DAILY), (false, DAILY), (true, "--once-per day --name a")] {
        let site = new();
        site.at("03-01 22:00").tick(options).is(0, "");
        if has_failed {
            site.at("03-02 22:00").fail(options);
        }
        let before = site.runs();
        let how = "run this with the job's usual --success-codes and --max-runtime";
        let yesterday =
            site.at("03-03 08:30").advice(&format!("03-02 00:00 CET, {how}. This is an extra run, which counts"));
        let today = site.advice(&format!("03-03 00:00 CET, {how}. If it succeeds, the job will not run again"));
        site.enter(&format!("{yesterday}; {yesterday}")).is(0, "");
        has(site.is("ok")["detail"].as_str().unwrap(), "due since 2027-03-03");
        assert_eq!(site.runs(), before + 1);
        site.enter(&format!("{today}; {today}")).is(0, "");
        site.is("ok");
        site.at("03-03 22:00").tick(options).code(0);
        assert_eq!(site.runs(), before + 2);
    }
}

fn an_abandoned_schedule_is_offered_retirement_first(new: fn() -> Site) {
    for (name, remedy, runs) in [("", "to stop expecting it", 2), ("--name a", "it is an extra run", 3)] {
        let site = new();
        let line = |hour| format!("{name} --once-per '30 {hour} * * *' --overdue-after 2h");
        for (time, hour) in TWO_LINES.into_iter().chain([("03-03 02:30", 2)]) {
            site.at(time).tick(&line(hour)).code(0);
        }
        assert_eq!(actions(site.at("03-03 08:30"), "overdue"), "retire retry dismiss");
        has(&site.enter("rlock status").stderr, "other schedule, `30 2 * * *`, has succeeded at 2027-03-03 02:30 CET");
        site.follow(remedy);
        site.is("ok");
        assert_eq!(site.runs(), runs);
        site.at("03-04 08:30").is("overdue");
    }
}

fn a_restored_schedule_that_misses_its_night_is_retried_first(new: fn() -> Site) {
    let site = new();
    for (time, hour) in TWO_LINES {
        site.at(time).tick(&format!("--once-per '30 {hour} * * *' --overdue-after 2h")).code(0);
    }
    assert_eq!(actions(site.at("03-03 05:00"), "overdue"), "retry dismiss retire");
    assert_eq!(actions(site.at("03-03 08:00"), "overdue"), "retry dismiss retire retire retry dismiss");
    assert!(!site.enter("rlock status").stderr.contains("has succeeded"));
}

fn a_failed_retry_is_dismissed_first_once_the_job_has_succeeded(new: fn() -> Site) {
    for (remedy, runs) in [("To dismiss", 4), ("COMMAND must be that of the failed run", 5)] {
        let site = new();
        site.at("03-03 02:30").fail(NIGHTLY);
        site.enter(&format!("export FAIL=1; {}", site.at("03-03 08:30").advice("To retry"))).code(2);
        for night in ["03-04 02:30", "03-05 02:30"] {
            site.at(night).tick(NIGHTLY).is(0, "");
        }
        assert_eq!(actions(site.at("03-05 08:30"), "failing"), "dismiss retry");
        assert!(!site.enter("rlock inspect job").stdout.contains("--attempts"));
        let advice = site.enter("rlock status").stderr;
        has(&advice, "the scheduled job has succeeded since, at 2027-03-05 02:30 CET");
        site.follow(remedy);
        site.is("ok");
        assert_eq!(site.runs(), runs);
        site.at("03-06 08:30").is("overdue");
    }
}

fn a_hanging_run_is_inspected_first(new: fn() -> Site) {
    let site = new();
    let options = format!("{NIGHTLY} --name a --ttl 24h --overdue-after 1h");
    site.at("03-02 02:30").tick(&options).is(0, "");
    let hang = "echo $$ > pid; while [ -e pid ]; do sleep 0.05; done";
    site.at("03-03 02:30").enter(&format!("rlock run -k job {options} -c '{hang}' > log 2>&1 &"));
    let pid = site.fixture.written("pid");
    assert_eq!(actions(site.at("03-03 04:30"), "overdue"), "inspect dismiss retire");
    has(&site.follow("To see what holds the key").stdout, "force-release");
    site.enter(&(site.inspects_advice("clear") + " --yes")).code(0);
    kit::dies(&pid);
}

fn the_manuals_steps_name_a_job_without_a_repeat_or_an_alarm(new: fn() -> Site) {
    for options in [DAILY, NIGHTLY] {
        let site = new();
        site.at("03-03 02:30").tick(options).is(0, "");
        let bypass = site.at("03-03 08:30").inspects_advice("bypass");
        let id = bypass.split(' ').find_map(|word| word.strip_prefix("--once=")).unwrap();
        let mark = manual::example("Marking an ID").replace("job:backup", "job");
        site.enter(&mark.replace("2027-03-01", id)).is(0, "");
        let named = format!("{options} --name backup");
        site.tick(&named).is(0, "");
        site.enter(&format!("RLOCK_TEST_HOST=web2 rlock run -k job --skip {options} -- sh work")).is(0, "");
        has(&site.enter("rlock history job").stdout, "2027-03-03 02:30");
        assert_eq!((site.runs(), &*actions(&site, "ok")), (1, ""));
        // The mark must not have become a second job, which would keep the failure of a retry.
        site.at("03-04 02:30").fail(&named);
        site.enter(&format!("export FAIL=1; {}", site.advice("To retry"))).code(2);
        site.at("03-05 02:30").tick(&named).is(0, "");
        assert_eq!((site.runs(), &*actions(&site, "overdue")), (4, "retry dismiss"));
        site.follow("To retry the period that began 2027-03-04");
        assert_eq!(actions(&site, "ok"), "");
        site.at("03-07 08:30").is("overdue");
    }
}

fn a_second_job_without_a_name_fails_until_its_own_program_succeeds(new: fn() -> Site) {
    for cure in ["--name vacuum -- echo", "--again -- echo", "--again -- true"] {
        let site = new();
        let second = |rest| site.enter(&format!("rlock run -k job {DAILY} {rest}"));
        for (day, code) in [("03-01", 0), ("03-02", 64)] {
            site.at(&format!("{day} 02:30")).tick(DAILY).is(0, "");
            site.at(&format!("{day} 14:00"));
            second("-- echo").code(code);
        }
        site.at("03-03 02:30").tick(DAILY).is(0, "");
        // These mark no ID of this job.
        for options in ["-n", "--once v8", "--once-per day --name heartbeat"] {
            site.at("03-03 08:00").enter(&format!("rlock run -k job {options} true")).code(0);
        }
        has(site.at("03-03 08:30").is("failing")["detail"].as_str().unwrap(), "needs a --name");
        second(cure).code(0);
        site.is("ok");
    }
}

#[test]
fn the_id_of_a_second_job_without_a_name_stays_done() {
    let site = Site::new(None);
    site.at("03-01 02:30").enter("rlock run -k job --once v7 echo").code(0);
    site.enter("rlock run -k job --once v7 sleep 0").code(64);
    let dismissed = site.enter("rlock retire --dismiss job").code(0);
    let said = dismissed.stdout + &dismissed.stderr;
    assert!(said.contains("dismissed") && !said.contains("is not done"), "{said}");
}

#[test]
fn without_all_keys_a_past_period_is_not_left_to_the_jobs_own_line() {
    let site = Site::new(None);
    let keys = format!("-k {} -k {}", "x".repeat(500), "y".repeat(500));
    site.at("03-02 23:00").enter(&format!("rlock run -k job {keys} --once 2027-03-02 false")).code(1);
    site.at("03-03 22:00").tick(&format!("{DAILY} {keys}")).code(0);
    has(
        &site.at("03-04 08:30").enter("rlock status job").stderr,
        "run the job with all its keys and --once 2027-03-02",
    );
}
