//! No success hides a missed night, from the metrics or from an export.

use super::{Site, has, on_both_stores};

const DAILY: &str = "--once-per day";
const MAKE_UP: &str = "To retry the period that began 2027-03-02";

on_both_stores!(a_missed_night_is_overdue_for_a_day_after_its_period, a_missed_night_is_made_up_or_dismissed,);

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
