//! What `inspect`, `list` and `ttl` show.

use kit::{Clocks, Done, until};
use rlock::clock::wall_ms;
use serde_json::Value;

use super::Fixture;

#[test]
fn inspect_list_and_ttl_show_a_held_key() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job:backup", &["--label", "nightly", "--", "sleep", "100"]);
    let _waiter = fixture.waiter("job:backup", 1, &["-q", "--", "true"]);
    let pid = holder.pid().as_raw();

    let json = |args: &[&str]| fixture.rlock(args).done().code(0).json();
    let inspect = &json(&["inspect", "--json", "job:backup"])[0];
    assert_eq!((&inspect["v"], &inspect["key"]), (&1.into(), &"job:backup".into()), "{inspect}");
    assert_eq!(inspect["holders"][0]["pid"], pid, "{inspect}");
    assert_eq!((&inspect["holders"][0]["cmd"], &inspect["holders"][0]["label"]), (&"sleep".into(), &"nightly".into()));
    assert_eq!(inspect["queue"].as_array().unwrap().len(), usize::from(fixture.features().ordered), "{inspect}");
    let list = json(&["list", "--json"]);
    assert_eq!((list.len(), &list[0]["key"]), (1, &"job:backup".into()));
    assert!(json(&["list", "--json", "other:*"]).is_empty());
    let ttl = &json(&["ttl", "--json", "job:backup"])[0];
    assert!((1..=30_000).contains(&ttl["left_ms"].as_i64().unwrap()), "{ttl}");

    let done = fixture.rlock(["inspect", "job:backup"]).done().code(0);
    for word in ["job:backup", &pid.to_string(), "sleep", "nightly"] {
        assert!(done.stdout.contains(word), "{word} in {}", done.stdout);
    }
    assert!(fixture.rlock(["list"]).done().code(0).stdout.contains("job:backup"));
    let ms: i64 = fixture.rlock(["ttl", "--ms", "job:backup"]).done().code(0).stdout.trim().parse().unwrap();
    assert!((1..=30_000).contains(&ms));
}

#[test]
fn escape_sequences_never_reach_the_terminal() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--label", "a\u{1b}[31mb\u{202e}c", "--", "sleep", "100"]);
    for args in [&["inspect", "job"][..], &["inspect", "--json", "job"], &["list"], &["ttl", "job"]] {
        let done = fixture.rlock(args).done().code(0);
        for bad in ['\u{1b}', '\u{7}', '\u{202e}', '\r'] {
            assert!(!done.stdout.contains(bad) && !done.stderr.contains(bad), "{bad:?} in {done:?}");
        }
    }
    let busy = fixture.run("job", &["-n", "--", "true"]).done().code(75);
    assert!(!busy.stderr.contains('\u{1b}'), "{busy:?}");
}

/// Runs the command that `inspect` gives for the one thing that blocks `job`, with `filled_in` placeholders.
#[track_caller]
fn clear(fixture: &Fixture, kind: &str, filled_in: impl Fn(&str) -> String) -> String {
    let blocks = fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0)["blocks"].clone();
    let Some([block]) = blocks.as_array().map(Vec::as_slice) else { panic!("{blocks}") };
    assert!(block["kind"] == kind && block["left_ms"].as_u64() > Some(0) && block["until_at"].is_string(), "{block}");
    let command = block["command"].as_str().unwrap();
    let name = if kind == "done" { "bypass" } else { "clear" };
    assert!(fixture.rlock(["inspect", "job"]).done().stdout.contains(&format!("  {name:8}{command}\n")));
    let line = filled_in(command).replace("COMMAND", "echo ran").replacen("rlock ", "\"$R\" ", 1);
    fixture.through("sh", &["-c", &line]).done().code(0).stdout
}

#[test]
fn inspect_gives_the_command_that_clears_a_holder_or_an_id() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job", &["sleep", "100"]);
    clear(&fixture, "holder", |command| format!("{command} --yes"));
    holder.done().code(79);
    fixture.run("job", &["--once=it's v1", "--attempts=1", "false"]).done().code(1);
    assert_eq!(clear(&fixture, "attempts", str::to_owned), "ran\n");
    assert_eq!(clear(&fixture, "done", str::to_owned), "ran\n");
}

#[test]
fn inspect_shows_the_build_that_refuses_lower_ones() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    fixture.run("job", &["--supersede=42", "true"]).done().code(0);
    assert!(fixture.rlock(["inspect", "job"]).done().code(1).stdout.contains("--supersede below build 42 of "));
    assert_eq!(clear(&fixture, "build", |command| command.replace("=N ", "=7 ")), "ran\n");
    fixture.run("job", &["--supersede=8", "true"]).done().code(0);
}

fn blocks(fixture: &Fixture) -> Vec<Value> {
    fixture.rlock(["inspect", "--json", "job"]).done().json()[0]["blocks"].as_array().unwrap().clone()
}

fn kinds(fixture: &Fixture) -> Vec<Value> {
    blocks(fixture).iter().map(|block| block["kind"].clone()).collect()
}

/// Runs `job` on `host`, which is in `zone`.
fn run_on(fixture: &Fixture, host: &str, zone: &str, args: &[&str]) -> Done {
    let run = fixture.run("job", args).env("RLOCK_TEST_HOST", host).env("TZ", zone);
    Clocks::new().at(wall_ms(), run).done()
}

#[test]
fn each_of_several_holders_gets_a_command_that_stops_no_other() {
    let fixture = Fixture::new();
    kit::needs!(fixture.has_permits());
    let start = |name: &str| {
        let run = fixture.run("job", &["--permits=2", "-c", &format!("echo > {name}; exec sleep 600")]).start();
        fixture.written(name);
        run
    };
    let [mut healthy, hung] = ["healthy", "hung"].map(start);
    let shown = fixture.rlock(["inspect", "job"]).done().code(0).stdout;
    let is_its_note = |line: &&str| line.contains("to stop only") && line.contains(&format!(" pid {})", hung.pid()));
    let advice = shown.lines().skip_while(|line| !is_its_note(line)).nth(1).expect(&shown);
    let options = advice.strip_prefix("  clear   rlock force-release").expect(&shown);
    fixture.through("sh", &["-c", &format!(r#""$R" force-release --yes{options}"#)]).done().code(0);
    hung.done().code(79);
    assert!(!healthy.is_over() && fixture.inspect("job").revoked.is_empty());
    assert_eq!(kinds(&fixture), ["holder"]);
}

#[test]
fn a_period_that_is_over_blocks_nothing() {
    let fixture = Fixture::new();
    fixture.run("job", &["--once-per=1s", "true"]).done().code(0);
    fixture.run("job", &["--once=2020-01-01T00:00:00Z/1s", "true"]).done().code(0);
    until("the period is over", || blocks(&fixture).is_empty());
}

#[test]
fn attempts_block_only_a_job_that_has_used_them_up() {
    let fixture = Fixture::new();
    let fail = |options: &[&str]| fixture.run("job", &[options, &["--once-per=200d", "false"]].concat()).done().code(1);
    fail(&[]);
    assert_eq!(kinds(&fixture), [""; 0]);
    fail(&["--attempts=3"]);
    assert_eq!(kinds(&fixture), [""; 0]);
    // This run logs nothing, like one whose host has died.
    fail(&["--attempts=3", "--log-entries=0"]);
    assert_eq!(kinds(&fixture), ["attempts"]);
    fixture.run("job", &["--name=other", "--once-per=200d", "true"]).done().code(0);
    assert_eq!(kinds(&fixture), ["done", "attempts"]);
    assert!(blocks(&fixture).iter().all(|block| block["left_ms"].as_u64() <= Some(200 * 86_400_000)));
}

#[test]
fn inspect_shows_a_host_that_keeps_failing() {
    let fixture = Fixture::new();
    for (host, code) in [("web2", 2), ("web1", 0), ("web2", 2), ("web1", 0)] {
        run_on(&fixture, host, "UTC", &["--name=dump", "-c", &format!("exit {code}")]).code(code);
    }
    let is_shown = || fixture.rlock(["inspect", "job"]).done().stdout.contains("ago: dump: repeated exit 2 on web2\n");
    assert!(is_shown());
    let _holder = fixture.holder("job", &["sleep", "600"]);
    assert!(is_shown());
}

#[test]
fn the_trace_and_inspect_name_the_zone_of_each_host() {
    let fixture = Fixture::new();
    for (host, zone, name) in [("web1", "CET-1", "CET (+01:00)"), ("web2", "JST-9", "JST (+09:00)")] {
        let trace = run_on(&fixture, host, zone, &["--trace", "--once-per=month", "true"]).code(0).stderr;
        assert!(trace.contains(&format!(" time zone {name}, from TZ={zone}\n")), "{trace}");
    }
    let shown = fixture.rlock(["inspect", "job"]).done().stdout;
    assert!(shown.contains("  zone    CET (+01:00) on web1\n  zone    JST (+09:00) on web2\n"), "{shown}");
}

kit::core_tests![inspect_list_and_ttl_show_a_held_key];

#[test]
fn a_free_key_is_said_to_have_no_run_only_if_the_log_shows_that() {
    let fixture = Fixture::new();
    let has_note = |args: &[&str]| {
        let shown = fixture.rlock([&["inspect"], args].concat()).done().code(1).stdout;
        shown.contains("\n  note    the log has no run of this key\n")
    };
    fixture.run("job:backup", &["true"]).done().code(0);
    assert!(has_note(&["job:bakup"]));
    assert!(!has_note(&["job:backup"]) && !has_note(&["job:bakup", "--log-entries", "0"]));
    fixture.run("job:quiet", &["--once=v1", "--log-entries=0", "true"]).done().code(0);
    assert!(!has_note(&["job:quiet"]));
}
