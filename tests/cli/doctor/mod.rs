//! `rlock doctor` on real servers that are set up well and badly.

mod acl;
mod advice;
mod declared_commands;
mod deployments;
mod protections;

use std::time::Duration;

use kit::{Cmd, Directory, Done, Proxy, Server, TestStore as _, Way, free_port, pasted, rlock, until};
use serde_json::Value;

const DURABLE: [&str; 2] = ["appendonly yes", "appendfsync always"];

fn durable(lines: &[&str]) -> Server {
    Server::with(&[&DURABLE, lines].concat())
}

/// rlock with the arguments in `line`.
fn at(url: &str, line: &str) -> Cmd {
    rlock(line.split_whitespace()).env("RLOCK_URL", url)
}

fn doctor(url: &str, options: &str) -> Done {
    at(url, &format!("doctor {options}")).done()
}

fn as_app(url: &str) -> String {
    url.replace("://", "://app:pw@")
}

/// Runs a command as a shell would pass it to redis-cli.
fn paste(server: &Server, line: &str) {
    redis::Cmd::new().arg(pasted(line.trim())).exec(&mut server.connect()).expect(line);
}

#[test]
#[ignore = "needs Redis"]
fn garnet_is_named_with_its_problem() {
    // Each replacement has the length of its original, which keeps the replies valid.
    const AS_GARNET: &[(&str, &str)] = &[
        ("redis_git_sha1:", "garnet_version:"),
        ("second_repl_offset:-1\r\nrepl_b", "second_repl_offset:N/A\r\nreplb"),
    ];
    let server = durable(&[]);
    let proxy = Proxy::rewriting(server.port(), AS_GARNET);
    let report = at(&proxy.url(), "doctor").with_default_grace().done().code(1).stdout;
    assert!(report.contains("problem: the server is Garnet") && report.contains("a script atomically"), "{report}");
}

/// Asserts the exit code and the names of the findings, notes in parentheses. Returns the report.
#[track_caller]
pub(crate) fn finds(url: &str, options: &str, code: i32, expected: &str) -> Value {
    let report = doctor(url, &format!("--json {options}")).code(code).json().remove(0);
    let name = |finding: &Value| {
        let check = finding["check"].as_str().unwrap();
        if finding["severity"] == "note" { format!("({check})") } else { check.into() }
    };
    let found: Vec<_> = report["findings"].as_array().unwrap().iter().map(name).collect();
    assert_eq!((found.join(" ").as_str(), &report["safe"]), (expected, &Value::from(code == 0)), "{report:#}");
    report
}

/// Carries out every fix that is a command.
fn apply_fixes(server: &Server, report: &Value) {
    let fixes = report["findings"].as_array().unwrap().iter().map(|finding| finding["fix"].as_str().unwrap());
    for fix in fixes.filter(|fix| fix.starts_with("CONFIG ") || fix.starts_with("ACL ")) {
        paste(server, fix.split(", ").next().unwrap());
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_default_server_is_safe_once_the_fixes_are_applied() {
    let server = Server::start();
    let text = doctor(&server.url(), "").code(1).stdout;
    for part in ["  round trip  ", "master\n", "problem: appendonly is off\n  why  a restart", "\n2 problems found.\n"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    apply_fixes(&server, &finds(&server.url(), "", 1, "persistence fsync"));
    let report = finds(&server.unix_url(), "", 0, "");
    assert_eq!(report["nodes"][0]["facts"]["appendonly"], true);
    assert_eq!(redis::cmd("DBSIZE").query(&mut server.connect()), Ok(0));
}

#[test]
#[ignore = "needs Redis"]
fn the_named_key_is_left_as_it_is() {
    let server = durable(&[]);
    at(&server.url(), "acquire --ttl=30s -k job:a").done().code(0);
    let state = || redis::pipe().get("job:a").cmd("DBSIZE").query::<(String, u32)>(&mut server.connect()).unwrap();
    let before = state();
    finds(&server.url(), "-k job:a", 0, "");
    assert_eq!(state(), before);
}

#[test]
#[ignore = "needs Redis"]
fn missing_permissions_are_found_with_rules_that_fix_them() {
    let server = durable(&["user app on >pw"]);
    let url = as_app(&server.url());
    doctor(&url, "")
        .assert_message(77, &["cannot check the role, persistence, eviction policy", "ACL SETUSER app +info"]);
    paste(&server, "ACL SETUSER app +info");
    apply_fixes(&server, &finds(&url, "", 1, "permissions (fsync) (tracking)"));
    finds(&url, "", 0, "(keys) (fsync)");
    apply_fixes(&server, &finds(&url, "-k job:a", 1, "keys (fsync)"));
    finds(&url, "-k job:a", 0, "(fsync)");
    at(&url, "run -k job:a true").done().is(0, "");
    paste(&server, "ACL SETUSER app -scan");
    finds(&url, "-k job:a", 0, "(permissions) (fsync)");
    assert_eq!(redis::cmd("KEYS").arg("*probe*").query(&mut server.connect()), Ok(Vec::<String>::new()));
}

#[test]
#[ignore = "needs Redis"]
fn replicas_are_weighed_against_wait_replicas() {
    let master = durable(&["repl-diskless-sync-delay 0"]);
    let replica = durable(&[&format!("replicaof 127.0.0.1 {}", master.port())]);
    until("the replica is online", || {
        redis::cmd("INFO").query::<String>(&mut master.connect()).unwrap().contains("state=online")
    });
    // With one replica, either setting would stop all jobs after a failover.
    let report = finds(&master.url(), "", 1, "replication min_replicas");
    assert!(
        [0, 1].iter().all(|at| report["findings"][at]["fix"].as_str().unwrap().starts_with("add a second replica"))
    );
    finds(&master.url(), "--wait-replicas 1", 0, "(replication)");
    paste(&master, "CONFIG SET min-replicas-to-write 1");
    finds(&master.url(), "", 1, "replication min_replicas (min_replicas)");
    finds(&replica.url(), "", 1, "role");
    paste(&master, "CONFIG SET min-replicas-to-write 2");
    // Redis 6 exempts scripts from that setting.
    finds(
        &master.url(),
        "--wait-replicas 2",
        1,
        if Server::is_redis_6() { "replication (min_replicas)" } else { "writes replication (min_replicas)" },
    );
}

#[test]
#[ignore = "needs Redis"]
fn a_wrong_clock_and_a_slow_link_are_measured() {
    let server = Server::with_own_clock(&DURABLE);
    let proxy = Proxy::before(server.port());
    proxy.set(Way::Slow(Duration::from_millis(25)), Way::Open);
    server.set_clock(90_000);
    let node = &finds(&proxy.url(), "--ttl 2s", 1, "ttl clock")["nodes"][0];
    let round_trip_ms = node["round_trip_us"].as_u64().unwrap() / 1000;
    assert!(round_trip_ms >= 25 && node["clock_ahead_ms"].as_u64().unwrap().abs_diff(90_000) < round_trip_ms, "{node}");
}

#[test]
#[ignore = "needs Redis"]
fn a_store_that_cannot_be_judged_has_its_own_exit_code() {
    doctor(&format!("redis://127.0.0.1:{}", free_port()), "--store-timeout 0.2")
        .assert_only_message(69, "cannot be reached");
    let server = durable(&["rename-command INFO ''"]);
    let done = doctor(&server.url(), "");
    done.assert_message(78, &["INFO is missing"]);
    assert!(done.stdout.ends_with("but the check is incomplete.\n"), "{done:?}");
    paste(&server, "CONFIG SET requirepass secret");
    doctor(&server.url(), "").assert_only_message(77, "wants a login");
    doctor(&as_app(&server.url()), "").assert_only_message(77, "refuses the login");
    server.freeze();
    doctor(&server.url(), "--store-timeout 0.2").assert_only_message(69, "did not answer");
}

#[test]
fn the_timeline_shows_when_a_command_is_stopped() {
    let directory = Directory::start();
    let text = doctor(&directory.url(), "--ttl 30s").code(0).stdout;
    for line in
        ["10s    the next renewal", "24.4s  the first signal", "29.4s  KILL", "30s    the key is free", "12.4s is"]
    {
        assert!(text.contains(line), "{line}: {text}");
    }
    let timeline = &doctor(&directory.url(), "--json --kill-after 1s").json()[0]["timeline"];
    assert_eq!([&timeline["signal_ms"], &timeline["outage_ms"]], [28_398, 16_398]);
    doctor(&directory.url(), "--ttl 1s").assert_only_message(64, "--ttl");
}

#[test]
fn a_directory_is_tried_out() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let url = format!("local:{}/locks", dir.path().display());
    assert!(finds(&url, "", 0, "(directory)")["nodes"][0]["facts"]["reach"].is_string());
    at(&url, "list").done().is(0, "");
    finds(&url, "--wait-replicas 1", 1, "settings (directory)");
    doctor("local:/tmp", "").assert_only_message(78, "use a dedicated directory");
}
