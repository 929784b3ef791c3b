//! A job whose command is in the config file. Its advice is pasted unchanged, into a shell with other variables.

use super::{Site, has, on_both_stores};

const NIGHTLY: &str = "once-per = '30 2 * * *'\nattempts = 1\nskip = true\njitter = '1ms'";

on_both_stores!(
    the_advice_of_a_monitor_without_the_table_is_pasted_as_it_stands,
    a_closed_period_runs_once_and_a_job_without_an_id_runs_too,
    a_command_that_moves_into_the_file_keeps_its_checksums,
    a_retry_in_another_time_zone_leaves_the_schedule_where_it_was,
);

/// Writes the file of the job's host, which the monitor does not read. Returns the crontab line.
fn declare(site: &Site, has_url: bool, table: &str) -> String {
    let url = site.redis.as_ref().map_or_else(|| site.fixture.url(), kit::Server::url);
    let top = if has_url { format!("url = {url:?}") } else { String::new() };
    site.fixture.write("job's file", format!("{top}\n[keys.job]\ncommand = ['sh', 'work']\n{table}"));
    let unset = if has_url { "unset RLOCK_URL; " } else { "" };
    format!("{unset}RLOCK_CONFIG=\"job's file\" rlock run -k job")
}

/// The first advice of `status`, for a shell whose variables name another store and file.
#[track_caller]
fn retry(site: &Site, state: &str) -> String {
    let advice = &site.is(state)["advice"][0];
    let [text, command] = ["text", "command"].map(|name| advice[name].as_str().unwrap());
    let last = &site.enter("rlock history --json job").json().pop().unwrap();
    has(text, &format!("run this as {} on {}", last["user"].as_str().unwrap(), last["host"].as_str().unwrap()));
    assert!(!text.contains("usual") && !command.contains("COMMAND"), "{advice}");
    has(&site.enter("rlock status").stderr, command);
    has(&site.enter("rlock check job").stdout, command);
    format!("export RLOCK_URL=local:$PWD/other RLOCK_CONFIG=/dev/null; {command}")
}

fn the_advice_of_a_monitor_without_the_table_is_pasted_as_it_stands(new: fn() -> Site) {
    for has_url in [true, false] {
        let site = new();
        let line = declare(&site, has_url, NIGHTLY);
        site.at("03-03 02:30").enter(&format!("export FAIL=1; {line}")).code(2);
        let after_attempts = retry(site.at("03-03 08:30"), "failing");
        has(&site.enter("rlock inspect job").stdout, after_attempts.split_once("; ").unwrap().1);
        site.enter(&format!("{after_attempts}; {after_attempts}")).is(0, "");
        site.is("ok");
        site.enter(&line).is(0, "");
        site.at("03-04 02:30").enter(&after_attempts).is(0, "");
        assert_eq!(site.runs(), 2);

        site.at("03-05 02:30").enter(&line).is(0, "");
        let backfill = retry(site.at("03-05 08:30"), "overdue");
        site.enter(&format!("{backfill}; {backfill}")).is(0, "");
        site.is("ok");
        assert_eq!(site.runs(), 4);

        site.at("03-06 02:00").enter("rlock freeze job --for 6h").code(0);
        site.at("03-06 02:30").enter(&line).is(0, "");
        let said = site.at("03-06 05:00").enter("rlock unfreeze job").code(0);
        let all = said.stdout + &said.stderr;
        let (_, owed) = all.lines().find_map(|line| line.split_once("again in that period: ")).unwrap();
        site.enter(&format!("{owed}; {owed}; {line}")).is(0, "");
        site.at("03-06 12:00").is("ok");
        assert_eq!(site.runs(), 5);
    }
}

fn a_closed_period_runs_once_and_a_job_without_an_id_runs_too(new: fn() -> Site) {
    let site = new();
    let line = declare(&site, true, NIGHTLY);
    site.at("03-03 02:30")
        .enter(&format!("R=$(command -v rlock); {}", line.replace("rlock", "PATH=/none \"$R\"")))
        .code(127);
    has(&site.at("03-03 08:30").enter(&line).stderr, "does not catch up");
    let closed = retry(&site, "failing");
    site.enter(&format!("{closed}; {closed}")).is(0, "");
    site.is("ok");
    assert_eq!(site.runs(), 1);

    let site = new();
    let line = declare(&site, true, "expect = '26h'\nskip = true");
    site.at("03-03 02:30").enter(&format!("export FAIL=1; {line}")).code(2);
    site.enter(&retry(&site, "failing")).is(0, "");
    site.is("ok");
}

fn a_command_that_moves_into_the_file_keeps_its_checksums(new: fn() -> Site) {
    for (on_line, in_table) in [("-- sh work 'a b' 7", "['sh', 'work', 'a b', '7']"), ("-c 'sh work 7'", "'sh work 7'")]
    {
        let site = new();
        site.at("03-03 02:30").enter(&format!("rlock run -k job --once-per day {on_line}")).is(0, "");
        let jobs = || site.enter("rlock export").json()[1]["totals"]["jobs"].clone();
        let before = jobs();
        site.fixture.write("config", format!("[keys.job]\nonce-per = 'day'\ncommand = {in_table}"));
        assert_eq!(site.enter("rlock run -k job").code(0).stderr, "");
        let after = jobs();
        assert!(before[""]["args"].is_u64() && after.as_object().unwrap().len() == 1, "{after}");
        for member in ["cmd", "args", "timetable", "once_per", "done", "commands", "edits", "due"] {
            assert_eq!(before[""][member], after[""][member], "{member}");
        }
        assert_eq!(site.runs(), 1);
    }
}

fn a_retry_in_another_time_zone_leaves_the_schedule_where_it_was(new: fn() -> Site) {
    let site = new();
    let line = declare(&site, true, "expect = '30 2 * * *'\noverdue-after = '1h'");
    site.at("03-03 02:30").enter(&line).is(0, "");
    let missed = retry(site.at("03-04 08:30"), "overdue");
    site.enter(&format!("export TZ=JST-9; {missed}")).is(0, "");
    site.at("03-04 23:00").is("ok");
}
