//! The log where it depends on the store, `--watch`, and the examples of docs/reference/monitoring.md.

use std::fmt::Write as _;
use std::fs;
use std::time::Duration;

use kit::{Directory, Fixture, Proxy, Redis, Server, Way, acquire_request, ample, id, key, until};
use rlock::claim::{AcquireRequest, Op};
use rlock::clock::BootInstant;
use rlock::store::OpRequest;
use serde_json::json;

use crate::cli::support::manual;
use crate::cli::support::tmux::Terminal;

fn on_a_server() -> Fixture<Redis> {
    Fixture::on(Server::start())
}

#[test]
#[ignore = "needs Redis"]
fn logging_a_run_takes_no_request_of_its_own() {
    let fixture = on_a_server();
    fixture.run("job", &["true"]).done().is(0, "");
    fixture.rlock(["acquire", "--ttl=30s", "-k", "job"]).done().code(0);
    fixture.run("job", &["--skip", "true"]).done().is(0, "");
    assert_eq!(fixture.server().calls("evalsha"), 2 + 1 + 1);
    assert_eq!(fixture.rlock(["stats", "--json"]).done().json()[0]["runs"], 2);
}

/// The totals of `job` as they are stored, which is what 0.8.0 reads.
fn stored_totals(server: &Server) -> serde_json::Value {
    let text: String = redis::cmd("GET").arg("job:rlock1:log-totals:{job}").query(&mut server.connect()).unwrap();
    serde_json::from_str(&text).unwrap()
}

#[test]
#[ignore = "needs Redis"]
fn only_a_run_that_can_change_an_alarm_takes_a_third_request() {
    let fixture = on_a_server();
    fixture.run("other", &["true"]).done().is(0, "");
    for (args, code, requests) in [
        (&["true"][..], 0, 2),
        (&["--name=dump", "false"], 1, 3),
        (&["--name=dump", "true"], 0, 3),
        (&["--name=dump", "true"], 0, 2),
        (&["--name=prune", "--expect=1h", "true"], 0, 3),
        (&["--name=dump", "true"], 0, 2),
        (&["--name=prune", "true"], 0, 3),
    ] {
        let before = fixture.server().calls("evalsha");
        fixture.run("job", args).done().code(code);
        assert_eq!(fixture.server().calls("evalsha") - before, requests, "{args:?}");
        assert_eq!(stored_totals(fixture.server())["queue"]["items"].is_null(), requests == 3, "{args:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn whatever_logs_a_failure_or_an_operators_act_also_folds_it() {
    let fixture = on_a_server();
    let is_folded = || stored_totals(fixture.server())["queue"]["items"].is_null();
    fixture.run("job", &["-k", "other", "false"]).done().code(1);
    assert!(is_folded());
    for line in ["retire --dismiss job", "freeze job --for 1h", "unfreeze job", "retire job"] {
        fixture.rlock(line.split(' ')).done().code(0);
        assert!(is_folded(), "{line}");
    }

    // The next holder folds a loss before it starts, since it may never release either.
    fixture.rlock(["acquire", "--ttl=2s", "-k", "job"]).done().code(0);
    let _holder = fixture.run("job", &["-c", "echo > up; exec sleep 600"]).start();
    fixture.written("up");
    assert!(is_folded() && stored_totals(fixture.server())["runs"]["lost"] == 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_counts_each_run_once_and_has_no_queue_to_bound() {
    let fixture = Fixture::<kit::Quorum<3>>::new();
    fixture.run("job", &["true"]).done().is(0, "");
    let holder = fixture.holder("job", &["-c", "echo > up; exec sleep 600"]);
    fixture.written("up");
    fixture.run("job", &["--skip", "true"]).done().is(0, "");
    fixture.run("job", &["--max-queue=1", "true"]).done().assert_only_message(78, "omit --max-queue");
    fixture.rlock(["force-release", "-y", "--reason=stuck", "job"]).done().code(0);
    holder.done().assert_message(79, &["stuck"]);
    let stats = fixture.rlock(["stats", "--json"]).done().json().remove(0);
    assert_eq!(["runs", "succeeded", "busy", "force_released"].map(|name| &stats[name]), [3, 1, 1, 1]);
}

#[test]
#[ignore = "needs Redis"]
fn older_and_newer_entries_are_shown() {
    let fixture = on_a_server();
    let claim = id(1);
    for fields in [
        format!(r#"event released id {claim} limit 1 token 7 held_ms 1500 record "user":"old""#),
        format!(r#"entry {{"event":"moved","id":"{claim}","to":["b"]}} zone eu"#),
        "entry {".into(),
    ] {
        fixture.redis::<()>(&format!("XADD job:rlock1:log:{{job}} * {fields}").split(' ').collect::<Vec<_>>());
    }
    let table = fixture.rlock(["history", "job"]).done().code(0).stdout;
    assert!(["1.5s  old", "moved", r#"to=["b"], zone="eu""#].iter().all(|part| table.contains(part)), "{table}");
    assert_eq!(
        fixture.rlock(["history", "--json", "job"]).done().json()[1]["unknown"],
        json!({"to": ["b"], "zone": "eu"})
    );
    assert_eq!(fixture.rlock(["stats", "--json"]).done().json()[0]["held"]["max_ms"], 1500);
}

#[test]
#[ignore = "needs Redis"]
fn a_failure_that_an_earlier_release_has_logged_is_the_last_failure() {
    let fixture = on_a_server();
    fixture.run("job", &["true"]).done().is(0, "");
    let entry = json!({"result": "failed", "event": "finished", "id": id(1), "limit": 1, "outcome": "ran", "code": 1});
    let later = format!("{}-0", rlock::clock::wall_ms() + 5);
    fixture.redis::<()>(&["XADD", "job:rlock1:log:{job}", &later, "entry", &entry.to_string()]);
    assert!(fixture.rlock(["check", "job", "--max-age=1h"]).done().code(0).stdout.contains("last failure"));
}

#[test]
#[ignore = "needs Redis"]
fn a_log_that_cannot_be_written_does_not_affect_the_lock() {
    let fixture = on_a_server();
    for side in ["log", "log-open", "log-totals", "log-minor", "log-failed"] {
        let name = format!("job:rlock1:{side}:{{job}}");
        fixture.redis::<()>(&["DEL", &name]);
        fixture.redis::<()>(&["RPUSH", &name, "x"]);
        fixture.run("job", &["-n", "true"]).done().is(0, "");
    }
    fixture.rlock(["history", "job"]).done().assert_only_message(78, "WRONGTYPE");
    let fixture = Fixture::<Directory>::new();
    for damage in ["true", "echo junk > job", "rm job; mkfifo job", "rm job; ln -s ../../target job", "true"] {
        let line = format!("cd {}/logs; {damage}", kit::quoted(fixture.store.path()));
        let done = fixture.run("job", &["-n", "-c", &line]).done();
        if fixture.store.path().join("logs/job").symlink_metadata().unwrap().is_file() {
            done.is(0, "");
        } else {
            done.assert_only_message(0, "was not logged");
        }
    }
    assert!(!fixture.store.path().join("../target").exists());
}

#[test]
fn a_damaged_key_does_not_stop_the_metrics_of_others() {
    let fixture = Fixture::<Directory>::new();
    fixture.run("job", &["-k", "other", "true"]).done().is(0, "");
    for copy in ["a", "b"] {
        fs::write(fixture.store.path().join("keys/other").join(copy), "junk").unwrap();
    }
    assert!(fixture.rlock(["metrics", "j*"]).done().code(0).stdout.contains(r#"{key="job",result="succeeded"} 1"#));
}

#[test]
#[ignore = "needs Redis"]
fn a_success_from_before_the_clock_was_set_back_does_not_satisfy_check() {
    let fixture = on_a_server();
    let ahead_ms = rlock::clock::wall_ms() + 3_600_000;
    let totals = json!({"runs": {}, "finished": "", "lost": "", "last_success_ms": ahead_ms, "last_run_ms": ahead_ms});
    fixture.redis::<()>(&["SET", "job:rlock1:log-totals:{job}", &totals.to_string()]);
    assert!(fixture.rlock(["check", "job", "--max-age=1m"]).done().code(1).stdout.contains("the store's clock"));
    fixture.run("job", &["false"]).done().is(1, "");
    assert!(fixture.rlock(["check", "job", "--max-age=1m"]).done().code(1).stdout.contains("last failure"));
}

#[test]
#[ignore = "needs Redis"]
fn dead_waiters_behind_a_live_one_do_not_count_for_max_queue() {
    let fixture = on_a_server();
    let _holder = fixture.holder_until_go(&[]);
    let _live = fixture.waiter("job", 1, &["true"]);
    // A place without a heartbeat.
    fixture.redis::<()>(&["ZADD", "job:rlock1:queue:{job}", "2", &id(1).to_string()]);
    fixture.run("job", &["--max-queue=0", "true"]).done().assert_only_message(75, "; 1 waiting is more");
    fixture.run("job", &["-q", "--max-queue=1", "-w1", "true"]).done().assert_only_message(75, "gave up");
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "-getrange"]);
    fixture.run("job", &["--max-queue=0", "true"]).done().assert_message(75, &["--max-queue", "(sh) for "]);
}

#[test]
#[ignore = "needs tmux"]
fn stats_adds_up_and_fits_eighty_columns() {
    let fixture = Fixture::<Directory>::new();
    fixture.through("sh", &["-c", r#""$R" release $("$R" acquire --ttl=30s -k job:backup)"#]).done().is(0, "");
    let terminal = Terminal::open(&fixture);
    terminal.resize(80, 24);
    terminal.line(r#""$R" stats"#);
    terminal.shows("job:backup  1     0   0       0     0     0       1 ");
    terminal.shows("KEY         HELD p50/p90/max");
}

#[test]
#[ignore = "needs Redis"]
fn stats_skips_the_logs_that_its_user_may_not_read() {
    let fixture = on_a_server();
    fixture.run("job", &["-k", "a", "true"]).done().is(0, "");
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "resetkeys", "~job*"]);
    assert_eq!(fixture.rlock(["stats", "--json"]).done().code(0).json().len(), 1);
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "-xrevrange"]);
    fixture.rlock(["stats"]).done().assert_only_message(77, "+xrevrange");
    let shown = fixture.rlock(["inspect", "job:other"]).done().code(1).stdout;
    assert!(shown.contains("\n  free\n") && !shown.contains("no run"), "{shown}");
}

#[test]
#[ignore = "needs tmux"]
fn stats_over_a_thousand_full_logs_takes_few_round_trips_and_can_be_interrupted() {
    let fixture = on_a_server();
    (0..22).for_each(|_| fixture.run("job", &["true"]).done().is(0, ""));
    let copy = "for n = 1, 1000 do for _, side in ipairs({'log', 'log-totals', 'token'}) do \
        redis.call('RESTORE', 'k' .. n .. ':rlock1:' .. side .. ':{k' .. n .. '}', 0, \
        redis.call('DUMP', 'job:rlock1:' .. side .. ':{job}')) end end";
    fixture.redis::<()>(&["EVAL", copy, "0"]);
    fixture.redis::<()>(&["CONFIG", "RESETSTAT"]);
    let began = BootInstant::now();
    let done = fixture.through("bash", &["-c", r#"time "$R" stats 'k*' > table"#]).done().code(0);
    let took = BootInstant::now().since(began);
    let reads: u64 = fixture.redis::<redis::InfoDict>(&["INFO", "stats"]).get("total_reads_processed").unwrap();
    println!("{took:?}, {reads} requests; {}", done.stderr);
    assert_eq!((fixture.lines("table").len(), fixture.server().calls("xrevrange")), (1001, 3000));
    // 3,000 keys / 250 per SCAN + 1,000 logs / 16 per request are 75.
    assert!(reads < 100, "{reads}");

    let proxy = Proxy::before(fixture.server().port());
    let terminal = Terminal::open(&fixture);
    proxy.set(Way::Slow(Duration::from_millis(100)), Way::Open);
    terminal.line(&format!(r#""$R" stats --url {}"#, proxy.url()));
    terminal.shows("of 1001 logs");
    fixture.server().freeze();
    terminal.key("C-c");
    terminal.line("echo $? > code");
    terminal.wrote("code", &["130"]);
    assert!(!terminal.screen().contains("of 1001 logs"));
}

#[test]
#[ignore = "needs tmux"]
fn a_watch_follows_locks_the_window_and_the_store_and_leaves_the_terminal_clean() {
    let fixture = Fixture::<Directory>::new();
    let mut server = Server::start();
    let terminal = Terminal::open(&fixture);
    let modes = || terminal.tmux(&["display", "-p", "#{alternate_on} #{cursor_flag}"]).stdout;
    terminal.resize(80, 24);
    terminal.line(&format!(r#""$R" list --watch --url {}"#, server.url()));
    terminal.shows(" 0 held");
    assert_eq!(modes(), "1 0\n");
    let mut store = kit::open(&server.url()).0;
    for at in 0..200 {
        store
            .apply(
                OpRequest::new(
                    &key(&format!("job{at:03}")),
                    &Op::Acquire(AcquireRequest { ttl_ms: 600_000, ..acquire_request(1, false) }),
                ),
                ample(),
            )
            .result
            .unwrap();
    }
    terminal.shows("and 180 more lines");
    terminal.shows("job000");
    store.apply(OpRequest::new(&key("job000"), &Op::Release { id: id(1), ttl_ms: 1 }), ample()).result.unwrap();
    terminal.shows("199 held");
    terminal.resize(40, 10);
    terminal.shows("and 193 more lines");
    assert!(terminal.screen().lines().nth(3).unwrap().starts_with("job001"), "{}", terminal.screen());
    terminal.resize(120, 24);
    server.stop();
    terminal.shows("out of date");
    server.restart();
    terminal.shows(" 0 held");
    until("the old rows are gone", || !terminal.screen().contains("job"));
    terminal.key("C-z");
    terminal.shows("Stopped");
    assert_eq!(modes(), "0 1\n");
    terminal.line("fg");
    terminal.shows(" 0 held");
    server.freeze();
    terminal.key("C-c");
    terminal.line("echo $? > code");
    terminal.wrote("code", &["130"]);
    assert!(modes() == "0 1\n" && !terminal.scrollback().contains("WAITERS"));
    terminal.line(r#""$R" inspect --watch job"#);
    terminal.shows("  free");
}

#[test]
fn a_watch_without_a_terminal_prints_each_change_once_and_ends_with_its_reader() {
    let fixture = Fixture::<Directory>::new();
    let lines = [r#"exec "$R" inspect --watch job > text"#, r#"exec "$R" list --watch --json > json"#];
    let _watches = lines.map(|line| fixture.through("sh", &["-c", line]).start());
    let printed =
        |count| until("both print", || [fixture.lines("text").len(), fixture.lines("json").len() + 1] == [count; 2]);
    printed(1);
    let holder = fixture.holder_until_go(&["--ttl=6s"]);
    printed(2);
    let until_ms = fixture.held("job").until_ms;
    until("two renewals", || fixture.held("job").until_ms > until_ms + 3000);
    fixture.go();
    holder.done().is(0, "");
    printed(3);
    let text = fixture.lines("text");
    let json = fixture.reports("json");
    assert!(text[1].contains("job  held by") && text[2].ends_with("job  free"), "{text:?}");
    assert_eq!([&json[0]["free"], &json[1]["free"]], [false, true]);
    fixture.through("sh", &["-c", r#""$R" inspect --watch job | head -n1"#]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn the_examples_of_the_manual_work() {
    let fixture = on_a_server();
    let page = manual::read("docs/reference/monitoring.md");
    let [config] = manual::blocks(&page, "toml")[..] else { panic!("a config file has no test") };
    let [export] = manual::blocks(&page, "crontab")[..] else { panic!("a crontab has no test") };
    fixture.write("config", config);
    let mut script = "set -e; ln -s \"$R\" rlock; PATH=$PWD:$PATH; rlock run -k job --expect 26h true\n".to_owned();
    for line in export.lines().filter(|line| !line.contains('=')) {
        let command = line.split_whitespace().skip(5).collect::<Vec<_>>().join(" ");
        writeln!(script, "{}", command.replace("/var/lib/prometheus/node-exporter/", "")).unwrap();
    }
    fixture.through("sh", &["-c", &script]).env("RLOCK_CONFIG", "config").done().is(0, "");
    fixture.run("job", &["--metrics=run.prom", "true"]).done().is(0, "");
    let exported = fixture.written("rlock.prom") + "\n" + &fixture.written("run.prom");
    let names = |text: &str| -> std::collections::BTreeSet<String> {
        let words = text.split(|c: char| !c.is_ascii_lowercase() && c != '_');
        words.filter(|word| word.starts_with("rlock_")).map(Into::into).collect()
    };
    assert_eq!(names(&page), exported.lines().filter(|line| line.starts_with("# TYPE")).flat_map(names).collect());
    assert!(names(&manual::read("examples/alerts.yml")).is_subset(&names(&page)));
}

#[test]
#[ignore = "needs Redis"]
fn an_expected_job_is_remembered_until_long_after_it_is_overdue() {
    let server = kit::Server::start();
    let days_kept = |line: &str| {
        kit::rlock(line.split(' ')).env("RLOCK_URL", server.url()).done().is(0, "");
        let mut connection = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
        let names: Vec<String> = redis::cmd("KEYS").arg("job:rlock1:log-totals*").query(&mut connection).unwrap();
        redis::cmd("TTL").arg(&names[0]).query::<u64>(&mut connection).unwrap().div_ceil(86_400)
    };
    assert_eq!(["run -k job --expect 90d true", "run -k job true", "retire -q job"].map(days_kept), [490, 490, 45]);
}
