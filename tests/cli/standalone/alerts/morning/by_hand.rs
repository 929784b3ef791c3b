//! What a run by hand means for a job, and what it says about that.

use super::{Site, has, on_both_stores};

const MONTHLY: &str = "--once-per month --attempts 2";

on_both_stores!(a_success_without_the_id_leaves_the_period_due,);

fn a_success_without_the_id_leaves_the_period_due(new: fn() -> Site) {
    let site = new();
    site.at("05-01 00:10").fail(MONTHLY);
    let said = site.enter("rlock run -vk job -- sh work").code(0).stderr;
    has(&said, "the period that began 2027-05-01 00:00 CET stays due");
    has(&said, "-k job --once 2027-05");
    assert_eq!(site.at("05-20 08:30").is("ok")["detail"], "still due since 2027-05-01 00:00 UTC+01:00");
    site.enter("rlock status -q").is(0, "");
    site.follow("To mark it as done");
    has(site.is("ok")["detail"].as_str().unwrap(), "next due 2027-06-01");
    site.tick(MONTHLY).code(0);
    assert_eq!(site.runs(), 2);
    site.enter("rlock run -vk job -- sh work").is(0, "");
}

#[test]
fn a_run_by_hand_from_the_period_before_is_no_reason_to_skip_this_one() {
    let site = Site::new(None);
    site.at("05-01 00:10").tick("--name a --once-per day").is(0, "");
    site.clocks.set_shared(site.at("05-01 23:50").now_ms.get());
    site.fixture.fifo("go");
    let by_hand = site.fixture.run("job", &["--name=a", "--ttl=1h", "-c", "sleep 3; echo in > in; read -r _ < go"]);
    let by_hand = site.clocks.shared(by_hand).start();
    site.fixture.written("in");
    // The log dates a run's start by its end and its length.
    site.clocks.set_shared(site.at("05-02 00:00").now_ms.get());
    site.fixture.go();
    by_hand.done().code(0);
    assert_eq!(site.enter("rlock status").code(0).stderr, "");
    site.enter(r#"rlock export > all && rlock --url "local:$PWD/moved" import all"#).code(0);
    assert_eq!(site.enter(r#"rlock --url "local:$PWD/moved" status"#).code(0).stderr, "");
}

#[test]
fn the_retry_of_a_job_with_the_name_of_unnamed_readers_has_that_name() {
    let site = Site::new(None);
    site.at("05-01 00:10").fail("--name 'shared runs' --once v1");
    site.follow("To retry");
    site.tick("--name 'shared runs' --once v1").code(0);
    assert_eq!(site.runs(), 2);
}

#[test]
fn a_pasted_line_says_that_its_attempts_are_used_up() {
    let site = Site::new(None);
    let line = "--once-per '30 2 * * *' --attempts 1";
    site.at("03-03 02:30").fail(line);
    site.tick(line).is(0, "");
    site.tick(&format!("-v {line}")).assert_message(0, &["`2027-03-03 02:30` has no success after 1 attempt"]);
}

#[test]
fn an_edit_is_said_to_skip_or_repeat_only_what_it_does() {
    let site = Site::new(None);
    site.at("09-05 06:00").tick("--once-per '0 6 5 * *'").is(0, "");
    let mail = site.at("10-03 12:00").tick("--once-per '0 6 1 * *'");
    mail.assert_message(0, &["`2027-10-01 06:00` is skipped", "next runs at 2027-11-01 06:00 CET", "with --again"]);
    has(&site.tick("-v --once-per '0 6 1 * *'").stderr, "`2027-10-01 06:00` was skipped");
    site.at("12-01 09:00").tick("--once-per '0 9 * * *'").is(0, "");
    let mail = site.at("12-02 08:00").tick("--once-per '0 8 * * *'");
    mail.assert_message(0, &["it last succeeded for period `2027-12-01 09:00`"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_crontabs_run_reads_no_log_and_a_refused_read_stops_no_run() {
    let site = Site::new(Some(kit::Server::with_own_clock(&[])));
    let redis = site.redis.as_ref().unwrap();
    site.at("05-01 00:10");
    for options in [MONTHLY, "", "--once v1", "--expect 1d"] {
        site.tick(options).code(0);
    }
    assert_eq!(redis.calls("xrevrange"), 0);
    redis::cmd("ACL").arg(&["SETUSER", "default", "-xrevrange"]).exec(&mut redis.connect()).unwrap();
    site.enter("rlock run -vk job echo ran").is(0, "ran\n");
    site.enter("rlock run -vk job --once 2027-05 --again true").assert_message(0, &["cannot read the key's log"]);
}
