//! No success hides a missed night, and nights that have succeeded raise no alarm.

use super::{Site, has, on_both_stores};

const DAILY: &str = "--once-per day";
const MAKE_UP: &str = "To retry the period that began 2027-03-02";

on_both_stores!(
    a_missed_night_is_overdue_for_a_day_after_its_period,
    a_missed_night_is_made_up_or_dismissed,
    a_period_that_may_be_missed_is_not_kept_overdue,
    a_retry_of_today_does_not_make_up_yesterday,
    a_run_counts_for_its_period_although_it_ends_in_the_next,
    hosts_that_fail_together_met_an_outage,
    an_edit_that_is_undone_leaves_no_schedule_behind,
    two_lines_that_take_turns_are_both_expected,
);

fn miss_the_second_night(site: &Site, options: &str) {
    for night in ["03-01 02:30", "03-03 02:30"] {
        site.at(night).tick(options).is(0, "");
    }
}

fn a_missed_night_is_overdue_for_a_day_after_its_period(new: fn() -> Site) {
    for (options, last, over) in [
        (DAILY, "03-03 23:55", "03-04 00:01"),
        ("--expect day", "03-03 23:55", "03-04 00:01"),
        ("--once-per '30 2 * * *'", "03-04 02:25", "03-04 02:31"),
        ("--expect '30 2 * * *' --name a", "03-04 02:25", "03-04 02:31"),
    ] {
        let site = new();
        miss_the_second_night(&site, options);
        site.at("03-03 08:30").enter("rlock check job").code(1);
        let job = site.at(last).is("overdue");
        has(job["detail"].as_str().unwrap(), "due since 2027-03-02");
        assert!(job["due_at"].as_str().unwrap() < "2027-03-03T02", "the alert of the metric fires too: {job}");
        site.at(over).is("ok");
    }

    // Summer time begins on 28 March.
    let site = new();
    for night in ["03-27 04:00", "03-29 04:00"] {
        site.at(night).enter(&format!("TZ=CET-1CEST,M3.5.0,M10.5.0/3 rlock run -k job {DAILY} true")).code(0);
    }
    site.is("overdue");
}

fn a_missed_night_is_made_up_or_dismissed(new: fn() -> Site) {
    for (options, remedy, runs) in [
        (DAILY, MAKE_UP, 3),
        ("--once-per '30 2 * * *' --name a -k other", MAKE_UP, 3),
        (DAILY, "To dismiss", 2),
        ("--expect '30 2 * * *'", "To dismiss", 2),
    ] {
        let site = new();
        miss_the_second_night(&site, options);
        site.at("03-03 08:30").enter(r#"rlock export > all && rlock --url "local:$PWD/moved" import all"#).code(0);
        has(&site.enter(r#"rlock --url "local:$PWD/moved" status"#).code(1).stderr, remedy);
        let said = site.enter(&site.advice(remedy).replace("rlock run", "rlock run -v")).code(0).stderr;
        assert!(!said.contains("does not count"), "{said}");
        site.is("ok");
        assert_eq!(site.runs(), runs);
        site.enter(r#"rlock export > all && rlock --url "local:$PWD/moved" import all"#).code(0);
        site.enter(r#"rlock --url "local:$PWD/moved" status -q"#).is(0, "");
        site.at("03-05 02:30").tick(options).is(0, "");
        site.is("overdue");
    }
}

fn a_period_that_may_be_missed_is_not_kept_overdue(new: fn() -> Site) {
    for options in ["--once-per 12h", "--once-per day --overdue-after 2d", "--once-per day --expect 3d"] {
        let site = new();
        miss_the_second_night(&site, options);
        site.is("ok");
    }

    // The first period of a new job is only a part of one.
    let site = new();
    site.at("03-02 15:00").fail(DAILY);
    site.at("03-03 02:30").tick(DAILY).is(0, "");
    site.is("ok");
}

fn a_retry_of_today_does_not_make_up_yesterday(new: fn() -> Site) {
    let site = new();
    site.at("03-01 22:00").tick(DAILY).is(0, "");
    site.at("03-03 08:30").follow("To retry the period that began 2027-03-03");
    site.is("overdue");
    site.at("03-03 22:00").tick(DAILY).code(0);
    site.is("overdue");
    site.follow(MAKE_UP);
    site.is("ok");
    assert_eq!(site.runs(), 3);
}

fn a_run_counts_for_its_period_although_it_ends_in_the_next(new: fn() -> Site) {
    for (job, retry) in
        [(DAILY, "--once 2027-03-02"), ("--once-per day --name a", "--name a --once 2027-03-02"), (DAILY, DAILY)]
    {
        let site = new();
        site.at("03-01 02:30").tick(job).is(0, "");
        site.at("03-02 02:30").fail(job);
        site.at("03-02 23:50").runs_until("03-03 00:30", retry);
        has(site.is("ok")["detail"].as_str().unwrap(), "due since 2027-03-03");
        site.at("03-04 00:01").is("overdue");
        site.at("03-04 02:30").tick(job).is(0, "");
        has(site.at("03-04 08:30").is("overdue")["detail"].as_str().unwrap(), "missed 2027-03-03");
    }
}

fn hosts_that_fail_together_met_an_outage(new: fn() -> Site) {
    let both = &["web1", "web2"][..];
    for (nights, state) in [
        (&[both, both][..], "ok"),
        (&[&["web1"], both], "ok"),
        (&[both, &["web1"]], "ok"),
        (&[&["web1"], &["web1"], both], "failing"),
    ] {
        let site = new();
        for (day, failing) in (1..).zip(nights) {
            site.at(&format!("03-0{day} 02:30"));
            for host in *failing {
                site.enter(&format!("RLOCK_TEST_HOST={host} FAIL=1 rlock run -k job {DAILY} sh work")).code(2);
            }
            site.enter(&format!("RLOCK_TEST_HOST=web3 rlock run -k job {DAILY} sh work")).code(0);
        }
        site.is(state);
    }
}

fn an_edit_that_is_undone_leaves_no_schedule_behind(new: fn() -> Site) {
    for option in ["--expect", "--once-per", "--name a --once-per"] {
        let site = new();
        for (day, hour) in (1..).zip([2, 3, 3, 2, 2, 2, 3, 3, 2]) {
            site.at(&format!("03-0{day} 0{hour}:30")).tick(&format!("{option} '30 {hour} * * *'")).code(0);
            site.at(&format!("03-0{day} 08:30")).is("ok");
        }
        assert_eq!(site.runs(), 9);
        has(site.at("03-10 08:30").is("overdue")["detail"].as_str().unwrap(), "due since 2027-03-10 02:30");
    }
}

fn two_lines_that_take_turns_are_both_expected(new: fn() -> Site) {
    let site = new();
    let [workdays, weekend] = ["--expect '0 8 * * 1-5'", "--expect '0 9 * * 6,0'"];
    for day in 5..=19 {
        if [6, 7, 13, 14].contains(&day) {
            site.at(&format!("03-{day:02} 09:00")).tick(weekend).code(0);
        } else {
            site.at(&format!("03-{day:02} 08:00")).tick(workdays).code(0);
        }
    }
    site.is("ok");
    has(site.at("03-20 12:00").is("overdue")["detail"].as_str().unwrap(), "due since 2027-03-20 09:00");
}
