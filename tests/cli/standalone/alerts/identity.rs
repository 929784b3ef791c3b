//! Which runs count for which job.

use super::Host;

const WORKDAYS: &str = "--expect '0 9 * * 1-5' --overdue-after 2h";
const MORNING: &str = "--expect '0 8 * * *'";
const EVENING: &str = "--expect '30 17 * * *'";

#[test]
fn a_run_by_hand_satisfies_a_schedule_and_leaves_it_as_it_is() {
    let host = Host::new();
    host.works("01-07 09:00", "web1", WORKDAYS, 1);
    host.works("01-07 15:00", "web1", "", 0);
    host.says("01-08 10:59", "ok", "due since 2027-01-08 09:00");
    host.is("01-08 11:00", "overdue");
    host.works("01-08 15:00", "web1", "", 0);
    host.says("01-10 23:00", "ok", "next due 2027-01-11 09:00");
    host.works("01-11 09:00", "web1", WORKDAYS, 0);
    assert!(host.is("01-11 12:00", "ok")["last_missed_at"].is_null());
}

#[test]
fn a_run_by_hand_in_another_zone_keeps_the_zone_of_the_job() {
    keeps_zone("CET-1CEST,M3.5.0,M10.5.0/3");
}

#[test]
#[ignore = "needs tzdata"]
fn a_run_by_hand_keeps_a_zone_that_came_from_a_file() {
    keeps_zone("Europe/Berlin");
}

/// Summer time begins between the run by hand and the next scheduled time.
fn keeps_zone(berlin: &str) {
    let host = Host::new();
    host.at("03-25 08:00", &format!("TZ={berlin} rlock run -k job {WORKDAYS} true")).code(0);
    host.at("03-26 12:00", "TZ=JST-9 rlock run -k job true").code(0);
    host.says("03-28 12:00", "ok", "next due 2027-03-29 07:00");
}

#[test]
fn a_run_by_hand_keeps_the_limit_of_a_job_that_was_only_skipped() {
    let host = Host::new();
    host.at("01-07 09:00", &format!("rlock run -k job rlock run -k job --no-reenter --skip {WORKDAYS} true")).code(0);
    host.runs("01-07 15:00", "");
    host.is("01-08 10:59", "ok");
    host.is("01-08 11:00", "overdue");
}

#[test]
fn the_date_in_a_command_line_does_not_make_another_job() {
    let host = Host::new();
    host.at("01-07 09:00", &format!("rlock run -k job {WORKDAYS} true 2027-01-07.sql")).code(0);
    host.at("01-08 15:00", "rlock run -k job true 2027-01-08.sql").code(0);
    host.is("01-10 23:00", "ok");
}

#[test]
fn another_command_does_not_stand_in_for_a_job() {
    for other in ["--expect 2h", "--expect '0 12 * * *'", ""] {
        let host = Host::new();
        host.works("01-04 08:00", "web1", MORNING, 0);
        host.runs("01-04 12:00", other);
        host.runs("01-07 12:00", other);
        host.says("01-07 12:30", "overdue", "due since 2027-01-05 08:00");
        assert_eq!(host.is("01-07 12:31", "overdue")["detail"].to_string().contains("a manual run"), other.is_empty());
    }
}

#[test]
fn an_edit_replaces_a_schedule_although_another_host_still_has_the_old_one() {
    let host = Host::new();
    host.works("01-04 08:00", "web1", MORNING, 0);
    host.works("01-04 17:30", "web1", EVENING, 0);
    host.works("01-05 08:00", "web2", MORNING, 0);
    host.says("01-05 12:00", "ok", "web2 still ran its earlier schedule");
    host.works("01-05 17:30", "web2", EVENING, 0);
    assert_eq!(host.is("01-06 12:00", "ok")["detail"], "next due 2027-01-06 17:30 UTC");
}

/// A known limit: the two lines look like one whose schedule was edited.
#[test]
fn a_missed_first_line_raises_no_alarm_after_a_second_line_unless_their_names_differ() {
    for (first, second, state) in [("", "", "ok"), ("--name a", "--name a", "ok"), ("--name a", "--name b", "overdue")]
    {
        let host = Host::new();
        host.works("01-04 08:00", "web1", &format!("{first} {MORNING} --overdue-after 2h"), 0);
        host.works("01-04 17:30", "web1", &format!("{second} {EVENING} --overdue-after 2h"), 0);
        host.is("01-05 12:00", state);
    }
}

#[test]
fn both_lines_are_judged_once_a_host_has_run_each_twice() {
    for name in ["", "--name a"] {
        let host = Host::new();
        host.works("01-03 08:00", "web1", &format!("{name} {MORNING}"), 0);
        host.works("01-03 17:30", "web1", &format!("{name} {EVENING}"), 0);
        for (time, line) in [("04 08:00", MORNING), ("04 17:30", EVENING), ("05 08:00", MORNING), ("06 08:00", MORNING)]
        {
            host.works(&format!("01-{time}"), "web1", &format!("{name} {line}"), 0);
        }
        host.says("01-06 12:00", "overdue", "due since 2027-01-05 17:30");
        host.follows_advice("01-06 12:01", "retire");
        host.says("01-06 12:02", "ok", "next due 2027-01-07 08:00");
    }
}

#[test]
fn a_name_follows_its_job_through_an_edit_of_everything() {
    let host = Host::new();
    host.works("01-04 08:00", "web1", MORNING, 0);
    host.works("01-05 08:00", "web1", &format!("--name a {MORNING}"), 0);
    host.works("01-05 08:01", "web2", MORNING, 0);
    host.runs("01-05 17:30", &format!("--name a {EVENING}"));
    host.says("01-06 12:00", "ok", "a: next due 2027-01-06 17:30");
}

#[test]
fn many_names_do_not_push_out_an_expectation() {
    let host = Host::new();
    host.works("01-04 08:00", "web1", MORNING, 0);
    host.at("01-04 12:00", "for n in $(seq 33); do rlock run -k job --once v1 --once-name $n true; done").code(0);
    host.is("01-05 12:00", "overdue");
}

#[test]
fn shared_runs_and_exclusive_runs_are_expected_separately() {
    let host = Host::new();
    host.runs("01-04 08:00", "-s --expect 2h");
    host.runs("01-04 08:30", "");
    host.runs("01-04 12:00", "-s --expect 2h");
    host.is("01-04 13:00", "ok");
    host.runs("01-04 14:30", "");
    host.is("01-04 15:00", "overdue");
}

#[test]
fn a_hold_still_satisfies_its_table_after_a_run_on_its_key() {
    for (expect, options) in [("25h", ""), ("30 2 * * *", ""), ("25h", "--unset expect")] {
        let host = Host::with_config(&format!("[keys.job]\nexpect = '{expect}'"));
        host.runs("01-04 12:00", options);
        host.at("01-08 02:30", "exec 9>lock; rlock hold -k job 9 && rlock hold -u 9").is(0, "");
        host.is("01-09 02:00", "ok");
        host.advises("01-10 03:00", "overdue", "remove it from the config file");
    }
}

#[test]
fn after_an_edit_is_undone_only_the_restored_schedule_is_expected() {
    let host = Host::new();
    for (time, line) in [("04 08:00", MORNING), ("05 17:30", EVENING), ("06 17:30", EVENING), ("07 08:00", MORNING)] {
        host.runs(&format!("01-{time}"), line);
    }
    assert_eq!(host.is("01-07 19:01", "ok")["detail"], "next due 2027-01-08 08:00 UTC");
}

#[test]
fn a_line_with_neither_its_name_nor_its_schedule_does_not_hide_a_job() {
    let host = Host::new();
    host.works("01-04 08:00", "web2", MORNING, 0);
    host.works("01-04 17:30", "web1", &format!("--name a {EVENING}"), 0);
    host.works("01-06 08:00", "web2", MORNING, 0);
    host.says("01-06 12:00", "overdue", "a: due since 2027-01-05 17:30");
}

#[test]
fn the_run_for_a_past_day_does_not_count_for_today() {
    let host = Host::new();
    host.works("01-06 02:00", "web1", "--once-per day --overdue-after 5h", 1);
    host.works("01-06 09:00", "web1", "--once 2027-01-05", 0);
    host.is("01-06 09:01", "failing");
    host.works("01-06 10:00", "web1", "--once 2027-01-06", 0);
    host.is("01-06 10:01", "ok");
}
