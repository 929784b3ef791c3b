//! `history`, `stats`, `check` and `metrics`.
//!
//! `RLOCK_RUNS=1000` is the long form of the first test.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use kit::{Running, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::Fixture;
use crate::cli::subcommands::acquire_release::acquire;
use crate::cli::support::metrics::of_run;
use crate::cli::support::sandbox::ELSEWHERE;

const LANES: u64 = 20;

fn rlock(fixture: &Fixture, line: &str) -> kit::Done {
    fixture.rlock(line.split(' ')).done()
}

/// The output, which may be larger than a pipe.
fn output(fixture: &Fixture, line: &str) -> String {
    fixture.through("sh", &["-c", &format!(r#""$R" {line} > output"#)]).done().is(0, "");
    fs::read_to_string(fixture.path("output")).unwrap()
}

fn passes_promtool(fixture: &Fixture, file: &str) {
    fixture
        .through("promtool", &["check", "metrics"])
        .stdin(fs::File::open(fixture.path(file)).unwrap())
        .done()
        .is(0, "");
}

/// Ten runs in each lane, all lanes at once: 4 succeed, 1 fails, 2 are busy, 2 are lost and 1 is force-released.
fn round(fixture: &Fixture) {
    let start = |line: &str| -> Vec<Running> {
        let args = |lane: u64| format!("--config=config {}", line.replace('#', &lane.to_string()));
        (0..LANES).map(|lane| fixture.rlock(args(lane).split(' ')).start()).collect()
    };
    let end = |all: Vec<Running>, code| {
        for run in all {
            run.done().code(code);
        }
    };
    let hold = |ttl: &str| {
        let holders = start(&format!("run -k k# --ttl={ttl} sh hold"));
        for lane in 0..LANES {
            until("the command runs", || fs::remove_file(fixture.path(&format!("k{lane}"))).is_ok());
        }
        holders
    };
    for (command, code) in [("true", 0), ("false", 1), ("true", 0)] {
        end(start(&format!("run -k all {command}")), code);
    }
    let holders = hold("30s");
    end(start("run -k k# --skip false"), 0);
    end(start("run -k k# -w0.5 false"), 75);
    end(start("force-release -y k#"), 0);
    end(holders, 79);
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        let holders = hold("3s");
        for holder in &holders {
            if signal == Signal::SIGKILL {
                holder.crash();
            } else {
                holder.signal(signal);
            }
        }
        end(start("run -k k# true"), 0);
        if signal == Signal::SIGSTOP {
            for holder in holders {
                holder.signal(Signal::SIGCONT);
                holder.done().code(79);
            }
        }
    }
}

#[test]
#[ignore = "needs promtool"]
fn stats_history_metrics_and_reports_agree_with_what_was_done() {
    let fixture = Fixture::on_server();
    let rounds = kit::env_number("RLOCK_RUNS").unwrap_or(1).div_ceil(10 * LANES);
    fixture.write("config", "log-entries = 10000\nreport = 'report'\nquiet = true");
    fixture.write("hold", "touch $RLOCK_KEY; exec sleep 600");
    (0..rounds).for_each(|_| round(&fixture));

    let stats = kit::json_lines(&output(&fixture, "stats --json"));
    let history = kit::json_lines(&output(&fixture, "history --json all $(seq -f k%g 0 19)"));
    let metrics = output(&fixture, "metrics");
    passes_promtool(&fixture, "output");
    assert_eq!(stats.len() as u64, LANES + 1);
    for of_key in &stats {
        let key = &of_key["key"];
        let done = if key == "all" { [2 * LANES, LANES, 0, 0, 0] } else { [2, 0, 2, 2, 1] }.map(|count| count * rounds);
        for (result, count) in ["succeeded", "failed", "busy", "lost", "force_released"].into_iter().zip(done) {
            let logged = history.iter().filter(|entry| entry["key"] == *key && entry["result"] == result).count();
            assert_eq!((&of_key[result], logged as u64), (&json!(count), count), "{result} in {of_key}");
            assert!(metrics.contains(&format!("rlock_runs_total{{key={key},result=\"{result}\"}} {count}\n")));
        }
        let runs: u64 = done.iter().sum();
        assert_eq!([&of_key["runs"], &of_key["cut_off"]], [runs, 0]);
        assert!(metrics.contains(&format!("rlock_held_seconds_count{{key={key}}} {}\n", runs - done[2])));
    }
    let essence = |run: &Value| {
        (run["claim"].to_string(), ["key", "outcome", "code", "token", "held_ms", "pid"].map(|name| run[name].clone()))
    };
    let reports: BTreeMap<_, _> = fixture.reports("report").iter().map(essence).collect();
    let finished: Vec<_> = history.iter().filter(|entry| entry["event"] == "finished").map(essence).collect();
    assert_eq!([reports.len() as u64, finished.len() as u64], [9 * LANES * rounds; 2], "all but the killed");
    for (claim, entry) in finished {
        assert_eq!(entry, reports[&claim]);
    }
}

#[test]
fn history_selects_entries_and_shows_local_times() {
    let fixture = Fixture::new();
    rlock(&fixture, "history job").assert_only_message(0, "`job` has no log entries");
    fixture.run("job", &["-c", "exit 3"]).done().is(3, "");
    fixture.run("job", &["-k", "other", "true"]).done().is(0, "");
    let holder = fixture.holder_until_go(&[]);
    let waiter = fixture.run("job", &["-q", "-k", "a", "true"]).start();
    fixture.waiting("job", 1);
    waiter.signal(Signal::SIGTERM);
    waiter.done().died(Signal::SIGTERM);
    let codes = |options: &str| -> Value {
        rlock(&fixture, &format!("history --json {options}")).json().iter().map(|entry| entry["code"].clone()).collect()
    };
    assert_eq!(codes("job --since=1h"), json!([null, 3, null, 0, null, 143]));
    assert_eq!([codes("job --failed"), codes("other -n1")], [json!([3, 143]), json!([0])]);
    until("the entries are old", || codes("job --since=50ms") == json!([]));
    let at = rlock(&fixture, "history --json -n1 job").json()[0]["logged_at"].as_str().unwrap().to_owned();
    let local = fixture.through("date", &["-d", &at, "+%F %T"]).env("TZ", "IST-5:30").done().stdout;
    let table = fixture.rlock(["history", "-n1", "job"]).env("TZ", "IST-5:30").done().stdout;
    assert!(
        table.contains(local.trim_end()) && table.ends_with("interrupted while waiting, exit 143, killed by SIGTERM\n"),
        "{table}"
    );
    drop(holder);
}

#[test]
fn check_sees_the_last_success_beyond_both_bounds_of_the_log() {
    let fixture = Fixture::new();
    let check = |options: &str, code, part: &str| {
        let done = rlock(&fixture, &format!("check job {options}")).code(code);
        assert!(done.stdout.lines().next().unwrap().contains(part) && done.stderr.is_empty(), "{done:?}");
    };
    let whose = fixture.inspect("job").whose.map(|whose| format!(" in {whose}")).unwrap_or_default();
    check("--max-age=1h", 1, &format!("RLOCK WARNING - job: no success in the log; free{whose} | held=0s waiters=0"));
    check("x* --max-held=1h", 64, "RLOCK UNKNOWN - x*: `x*` is a key here, not a pattern");
    rlock(&fixture, "run -k x* true").assert_only_message(0, "`x*` is locked as one key");
    rlock(&fixture, "check x* --max-held=1h").code(0);
    check("--max-held=1h", 1, "RLOCK WARNING - job: missing: no run in the log");
    rlock(&fixture, "run -k job --log-max-age=100ms true").is(0, "");
    until("the entries have expired", || rlock(&fixture, "history job").stderr.contains("last success"));
    check("--max-age=32d", 0, "RLOCK OK - job: last success");
    check("--max-age=50ms", 1, "ago, more than 50ms");
    check("--max-age=93d", 78, "RLOCK UNKNOWN - job: a success is remembered for only 45d: set log-max-age to 93d");
    let _holder = fixture.holder_until_go(&[]);
    (0..5).for_each(|_| rlock(&fixture, "run -k job --log-entries=3 --log-max-age=93d --skip true").is(0, ""));
    check("--max-age=93d --max-held=1h", 0, "RLOCK OK");
    let stats = rlock(&fixture, "stats --json j*").json().remove(0);
    assert!(stats["busy"] == 3 && stats["cut_off"] == 3 && stats["last_success_at"].is_string(), "{stats}");
    check("--max-held=1ms", 1, "more than 1ms");
    check("a|b --max-age=1h", 1, r"RLOCK WARNING - a\x7cb: no success");
    rlock(&fixture, "check -q job --max-age=1h").is(0, "");
    check("--max-age=1h --url=unix:///nonexistent --store-timeout=0.1", 69, "RLOCK UNKNOWN - job: ");
}

#[test]
fn a_long_queue_and_an_old_holder_are_reported() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let _holder = fixture.holder_until_go(&[]);
    let _first = fixture.waiter("job", 1, &["--max-queue=0", "true"]);
    let _second = fixture.waiter("job", 2, &["--max-queue=1", "true"]);
    rlock(&fixture, "run -k job --max-queue=1 echo").assert_only_message(75, "2 waiting is more than --max-queue");
    rlock(&fixture, "check job --max-queue=2").code(0);
    assert!(rlock(&fixture, "check job --max-queue=1").code(1).stdout.contains("2 waiting, more than 1"));
    rlock(&fixture, "run -k job --skip --warn-held=1h echo").is(0, "");
    rlock(&fixture, "run -k job --skip --warn-held=1ms echo").assert_only_message(0, "longer than --warn-held 1ms");
    assert_eq!(rlock(&fixture, "stats --json").json()[0]["busy"], 3);
}

#[test]
fn the_holder_and_the_log_learn_who_forced_the_release() {
    for option in ["-q", "--now"] {
        let fixture = Fixture::new();
        let holder = fixture.holder("job", &["--metrics=run.prom", "-c", "echo > up; exec sleep 600"]);
        fixture.written("up");
        let force =
            fixture.rlock(["force-release", "-y", option, "--label=on call", "--reason=disk\x1b full", "job"]).start();
        let told = r" (on call) ran force-release (reason: disk\x1b full)";
        let logged = format!(r" (on call, rlock pid {}): disk\x1b full", force.pid());
        force.done().code(0);
        holder.done().assert_message(79, &["force-release", told]);
        let failed = rlock(&fixture, "history --failed job").stdout;
        assert!(failed.contains(&logged) && failed.lines().count() == 2, "{failed}");
        assert!(of_run(&fixture, "run.prom").contains(r#"rlock_run_result{key="job",result="force_released"} 1"#));
    }
}

#[test]
fn renew_and_release_say_who_forced_the_release() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let forced = ["(ann, rlock pid ", "): stuck"];
    for code in [0, 79] {
        let claim = acquire(&fixture, &[]);
        rlock(&fixture, "force-release -y --label=ann --reason=stuck job").code(0);
        fixture.rlock(["renew", &claim]).done().assert_message(79, &forced);
        if code == 79 {
            fixture.run("job", &["true"]).done().is(0, "");
        }
        fixture.rlock(["release", &claim]).done().assert_message(code, &forced);
    }
}

/// As under `sudo -u` below a private home, the working directory has no absolute path that rlock can use.
#[test]
fn a_relative_metrics_path_stays_relative() {
    let fixture = Fixture::new();
    let script = r#"mkdir gone; cd gone; rmdir ../gone; "$R" metrics --output=../m.prom"#;
    fixture.through("sh", &["-c", script]).done().is(0, "");
    assert!(fixture.path("m.prom").is_file());
}

#[test]
#[ignore = "needs promtool"]
fn metrics_files_are_valid_and_replaced_in_one_step() {
    let fixture = Fixture::new();
    let key = r#"a"\ü"#;
    let _holder = fixture.holder(key, &["sleep", "600"]);
    fixture.run(key, &["--skip", "--metrics=m.prom", "true"]).done().is(0, "");
    assert!(of_run(&fixture, "m.prom").contains(r#"rlock_run_result{key="a\"\\ü",result="busy"} 1"#));
    passes_promtool(&fixture, "m.prom");
    let before = fs::metadata(fixture.path("m.prom")).unwrap();
    fixture.through("sh", &["-c", r#"umask 077; "$R" metrics --output=m.prom"#]).done().is(0, "");
    let after = fs::metadata(fixture.path("m.prom")).unwrap();
    assert!(before.ino() != after.ino() && after.mode() & 0o777 == 0o644);
    assert!(fixture.written("m.prom").contains(r#"rlock_holders{key="a\"\\ü"} 1"#));
    passes_promtool(&fixture, "m.prom");
    fixture.fifo("fifo");
    rlock(&fixture, "metrics --output=fifo").assert_only_message(73, "fifo: it is not a regular file");
    rlock(&fixture, "run -k job --metrics=no/m.prom false")
        .assert_only_message(1, "cannot write the metrics to no/m.prom");
    assert_eq!(fs::read_dir(fixture.path("")).unwrap().count(), 2);
}

#[test]
fn bad_options_are_named() {
    let fixture = Fixture::new();
    for (line, part) in [
        ("check job --shared --max-held=1h", "add --max-age"),
        ("check job --max-queue -1", "--max-queue `-1`"),
        ("history job -n x", "-n `x`"),
        ("stats --since lately", "--since `lately`"),
        ("stats --log-entries=10001", "0 to 10000"),
        ("run -k job --metrics= true", "--metrics is empty"),
    ] {
        rlock(&fixture, line).assert_only_message(64, part);
    }
    rlock(&fixture, "run -k job --log-entries=0 true").is(0, "");
    rlock(&fixture, "stats").is(0, "");
}

#[test]
#[ignore = "needs root"]
fn the_release_of_an_expired_claim_is_79_only_after_a_conflicting_grant() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    // The kind of the claim, that of the run that comes and goes, and the code.
    let cases = [
        ("-x", None, 0),
        ("-x", Some("-x"), 79),
        ("-x", Some("-s"), 79),
        ("-x", Some("--log-entries=2"), 79),
        ("-s", Some("-s"), 0),
        ("-s", Some("-x"), 79),
    ];
    let cases =
        cases.into_iter().filter(|(own, other, _)| fixture.takes(own) && other.is_none_or(|it| fixture.takes(it)));
    let cases = cases.flat_map(|case| [(case, &["env"][..]), (case, &ELSEWHERE)]).enumerate();
    let take = |at, kind| rlock(&fixture, &format!("acquire -k k{at} --ttl=2s {kind}")).code(0).stdout;
    let claims: Vec<_> = cases.clone().map(|(at, ((kind, ..), _))| take(at, kind)).collect();
    for ((at, ((_, other, code), host)), claim) in cases.zip(claims) {
        let key = format!("k{at}");
        fixture.freed(&key);
        if let Some(other) = other {
            fixture.run(&key, &[other, "true"]).done().is(0, "");
        }
        let release = || fixture.rlock(["release", claim.trim_end()]).under(host).done();
        release().assert_only_message(code, &key);
        take(at, "-x");
        release().is(0, "");
    }
}

/// Stands in for the minute and a half after which the tombstones of `job` expire. The store tests of etcd and Consul
/// remove theirs.
fn forget_tombstones(fixture: &Fixture) {
    if let Some(directory) = fixture.url().strip_prefix("local:") {
        std::fs::remove_dir_all(format!("{directory}/keys/job")).unwrap();
    }
    for mut server in kit::TestStore::redis_clients(&fixture.store) {
        redis::Cmd::del("job:rlock1:gone:{job}").exec(&mut server).unwrap();
    }
}

#[test]
#[ignore = "needs root"]
fn a_second_release_from_another_host_is_0_when_only_the_log_remembers_the_first() {
    kit::needs!(Fixture::new().features().detached);
    for others in [0, 40] {
        let fixture = Fixture::new();
        let claim = acquire(&fixture, &[]);
        let release = || fixture.rlock(["release", &claim]).under(&ELSEWHERE).done().is(0, "");
        release();
        forget_tombstones(&fixture);
        (0..others).for_each(|_| fixture.run("job", &["true"]).done().is(0, ""));
        acquire(&fixture, &[]);
        release();
    }
}

kit::core_tests![history_selects_entries_and_shows_local_times];

#[test]
fn the_table_of_history_says_skipped_where_its_json_says_finished() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--", "sleep", "100"]);
    fixture.run("job", &["--skip", "true"]).done().code(0);
    let table = fixture.rlock(["history", "job"]).done().code(0).stdout;
    assert!(table.contains("  job  skipped  ") && !table.contains("finished"), "{table}");
    assert_eq!(fixture.rlock(["history", "--json", "-n1", "job"]).done().json()[0]["event"], "finished");
}
