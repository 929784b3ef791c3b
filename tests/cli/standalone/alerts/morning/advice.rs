//! Each command does what its sentence says, and the next problem still alarms.

use super::{Site, has, on_both_stores};

const NIGHTLY: &str = "--once-per '30 2 * * *' --attempts 1";

on_both_stores!(
    a_retry_runs_once_however_often_it_is_pasted,
    a_retry_catches_up_a_job_that_cron_has_not_started,
    a_dismissal_ends_both_alarms_until_the_next_bad_night,
    a_dismissal_leaves_other_jobs_and_the_id_alone,
    only_a_job_without_a_failure_is_offered_retirement,
    the_advice_fits_the_config_file,
    a_stuck_run_is_stopped_and_a_failing_host_dismissed,
);

fn a_retry_runs_once_however_often_it_is_pasted(new: fn() -> Site) {
    let others = ["--once-per day --expect 26h", "--once-per day --key=-b -k 'c d' --name \"it's\"", "--once v7"];
    for options in [NIGHTLY].into_iter().chain(others) {
        let site = new();
        site.at("03-03 02:30").fail(options);
        let retry = site.at("03-03 08:30").advice("To retry");
        if options == NIGHTLY {
            assert_eq!(site.inspects_advice("clear"), retry);
        } else {
            assert!(!site.enter("rlock inspect job").stdout.contains("blocks"));
        }
        site.enter(&format!("export FAIL=1; {retry}")).code(2);
        site.enter(&format!("{retry}; {retry}")).is(0, "");
        assert_eq!(site.is("ok")["advice"].to_string(), "[]");
        site.tick(options).code(0);
        assert_eq!(site.runs(), 3);
        site.at("03-04 02:30").fail(&options.replace("v7", "v8"));
        site.enter(&format!("{retry}; {retry}")).is(0, "");
        site.is("failing");
        assert_eq!(site.runs(), 4);
    }
}

fn a_retry_catches_up_a_job_that_cron_has_not_started(new: fn() -> Site) {
    let site = new();
    site.at("03-01 02:30").tick(NIGHTLY).is(0, "");
    let retry = site.at("03-20 08:30").advice("To retry the period that began 2027-03-20 02:30 CET");
    site.enter(&format!("TZ=PST8; {retry}")).is(0, "");
    let make_up = site.advice("To retry the period that began 2027-03-19 02:30 CET");
    site.enter(&format!("TZ=PST8; {make_up}")).is(0, "");
    site.is("ok");
    site.at("03-21 08:30").is("overdue");
}

fn a_dismissal_ends_both_alarms_until_the_next_bad_night(new: fn() -> Site) {
    for (options, calm, late) in [
        (NIGHTLY, "03-04 03:20", "03-04 03:40"),
        ("--expect '30 2 * * *' -k other", "03-04 03:20", "03-04 03:40"),
        ("--expect 26h", "03-04 04:20", "03-04 04:40"),
        ("--once-per day", "03-04 23:50", "03-05 00:10"),
    ] {
        let site = new();
        site.at("03-02 02:30").tick(options).is(0, "");
        site.at("03-03 02:30").fail(options);
        site.at("03-03 03:00").follow("To dismiss this, and expect the next run");
        site.at(calm).is("ok");
        site.at(late).is("overdue");
        site.follow("To dismiss");
        site.is("ok");
        site.at("03-06 08:30").is("overdue");
        site.fail(options);
        site.follow("To dismiss");
        site.is("ok");
    }
}

fn a_dismissal_leaves_other_jobs_and_the_id_alone(new: fn() -> Site) {
    let site = new();
    let retrying = "--name b --once-per day";
    site.at("03-03 02:30").fail(retrying);
    site.fail(NIGHTLY);
    has(&site.at("03-03 08:30").follow("To dismiss").stderr, "will not retry it");
    site.is("failing");
    has(&site.follow("To dismiss").stderr, "will still retry it");
    site.enter("rlock retire --dismiss job").assert_message(1, &["neither failing nor overdue"]);
    site.tick(NIGHTLY).is(0, "");
    site.is("idle");
    site.fail(retrying);
    site.is("failing");
    assert_eq!(site.runs(), 3);
}

fn only_a_job_without_a_failure_is_offered_retirement(new: fn() -> Site) {
    let site = new();
    site.at("03-03 02:30").fail(NIGHTLY);
    let mail = site.at("03-03 08:30").enter("rlock status -q").code(1);
    assert!(mail.stdout.ends_with(": disk full\n") && !mail.stdout.contains("attempts"));
    has(&mail.stderr, "\njob: the run of 2027-03-03 02:30 CET has failed, and has no attempts left.\n");
    assert!(!mail.stderr.contains("stop expecting"));
    has(&site.enter("rlock check job").code(1).stdout, "expect the next run: rlock retire --dismiss ");
    site.at("03-04 02:30").tick(NIGHTLY).is(0, "");
    assert_eq!(site.at("03-05 08:30").is("overdue")["advice"][2]["action"], "retire");
    site.follow("to stop expecting it");
    assert_eq!(site.at("03-09 08:30").enter("rlock status").stdout, "");
    site.fail(NIGHTLY);
    site.is("failing");
}

fn the_advice_fits_the_config_file(new: fn() -> Site) {
    let site = new();
    site.fixture.write("config", "[keys.job]\nonce-per = 'day'\nattempts = 1\n[keys.script]\nexpect = '30 2 * * *'");
    site.at("03-02 02:30").enter("exec 9</dev/null; rlock hold -k script 9; rlock hold -u 9").is(0, "");
    site.at("03-03 02:30").fail("");
    assert_eq!(site.at("03-03 08:30").inspects_advice("clear"), site.advice("To retry"));
    site.follow("To retry");
    assert_eq!(site.runs(), 2);
    has(&site.enter("rlock status script").code(1).stdout, "overdue  1d6h ago");
    site.follow("To dismiss");
    site.enter("rlock status -q").is(0, "");
    assert_eq!(site.at("03-04 08:30").is("overdue")["key"], "script");
}

fn a_stuck_run_is_stopped_and_a_failing_host_dismissed(new: fn() -> Site) {
    let site = new();
    for day in ["03-01", "03-02"] {
        site.at(&format!("{day} 02:30"));
        site.enter("RLOCK_TEST_HOST=web2 FAIL=1 rlock run -k job --expect 2d sh work").code(2);
        site.tick("--expect 2d").is(0, "");
    }
    site.follow("To dismiss the failures of that host");
    has(&site.enter("rlock history job").stdout, "failures on web2");
    site.is("ok");
    site.enter("rlock run -k job --ttl 1h --warn-held 1s -c 'echo $$ > pid; exec sleep 600' > log 2>&1 &");
    let pid = site.fixture.written("pid");
    kit::until("the run is stuck", || site.enter("rlock status").stdout.contains("stuck"));
    site.enter(&(site.advice("To stop the run") + " --yes")).code(0);
    assert!(!kit::is_alive(&pid));
}

#[test]
fn jobs_that_fail_alike_share_one_block() {
    let site = Site::new(None);
    site.at("03-03 02:30").enter("for n in $(seq 20); do rlock run -k job$n --once v1 false || true; done");
    let mail = site.enter("rlock status").code(1);
    assert_eq!((mail.stdout.lines().count(), mail.stderr.matches("To retry").count()), (21, 1));
    has(&mail.stderr, "job10 and 18 more");
}

#[test]
fn without_all_keys_the_retry_is_the_jobs_own_line() {
    let site = Site::new(None);
    site.at("03-03 02:30").fail(&format!("{NIGHTLY} -k {} -k {}", "x".repeat(500), "y".repeat(500)));
    let advice = site.enter("rlock status job").code(1).stderr;
    has(&advice, "run the job's usual rlock command without --attempts.");
    assert!(!advice.contains("rlock run"));
}

#[test]
fn a_job_that_makes_its_own_ids_is_told_to_leave_out_its_attempts() {
    let site = Site::new(None);
    let options = "--once $(date +%F) --expect 1d";
    site.at("03-03 02:30").fail(&format!("{options} --attempts 1"));
    has(&site.enter(&site.inspects_advice("clear")).stderr, "run the job's usual rlock command without --attempts");
    site.tick(options).is(0, "");
    assert_eq!(site.runs(), 2);
    site.is("ok");
}

#[test]
fn the_old_name_of_a_job_is_offered_no_retry_of_work_that_is_done() {
    let site = Site::new(None);
    site.at("03-02 02:30").tick("--once-per day --name a").is(0, "");
    site.at("03-05 02:30").tick("--once-per day --name b").is(0, "");
    assert!(!site.enter("rlock status").code(1).stderr.contains("rlock run"));
    site.fail("--once-per day --name a");
    assert!(!site.enter("rlock status").code(1).stderr.contains("rlock run"));
}

#[test]
fn a_slip_in_a_command_gets_its_own_cause() {
    let site = Site::new(None);
    site.at("03-03 02:30").fail("");
    site.enter("rlock retire --host web2 'jo*'").assert_message(1, &["no matching key has a failure on `web2`"]);
    site.enter("rlock status jo").assert_message(1, &["no job matches `jo` in ", "to see all jobs, run: rlock status"]);
    site.enter("rlock run job:x echo hi").assert_message(64, &["as in: rlock run -k KEY -- COMMAND"]);
}
