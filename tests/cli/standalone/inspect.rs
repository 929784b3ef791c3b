//! `inspect`, `list` and `ttl` of claims that are made through the library.

use std::process::Stdio;

use kit::{Running, promptly};

use crate::cli::support::socket_server::Server;

const DB1: &str = r#""host":"db1","pid":4121,"user":"backup","cmd":"pg_dump","label":"nightly""#;
const DB2: &str = r#""host":"db2","pid":7,"user":"app","cmd":"sh""#;

#[test]
#[ignore = "needs Redis"]
fn inspect_shows_who_holds_and_who_waits() {
    let server = Server::start();
    server.acquire("job:a", 1, 60_000, DB1);
    server.acquire("job:a", 2, 60_000, DB2);
    server.acquire("job:a", 3, 60_000, "");
    let shown = server.rlock(&["inspect", "job:a"]);
    let token = server.status("job:a").holders[0].token;
    assert_eq!((shown.status.code(), shown.stderr.as_str()), (Some(0), ""), "{shown:?}");
    let mut lines: Vec<&str> = shown.stdout.lines().collect();
    assert_eq!((lines[0], lines.remove(2)), ("job:a", "  kind    exclusive"));
    assert_eq!(lines[1], format!("  store   {}", server.url()));
    assert_eq!(lines[2], "  held by backup@db1 (pg_dump, nightly, rlock pid 4121)");
    assert!(lines[3].starts_with("  since   20") && lines[4].contains("s left of 1m"), "{shown:?}");
    assert_eq!(lines[5], format!("  token   {token}"));
    assert_eq!(lines[6], "  claim   00000000000000000000000000000001");
    assert!(lines[7].starts_with("  queue   1. app@db2 (sh, rlock pid 7) waiting "), "{shown:?}");
    assert!(lines[8].starts_with("          2. somebody waiting "), "{shown:?}");
    assert_eq!(lines[9..], [format!("  clear   rlock force-release --url {} job:a", server.url())]);
}

#[test]
#[ignore = "needs Redis"]
fn inspect_is_1_when_one_is_free_and_json_is_one_object_a_line() {
    let server = Server::start();
    server.acquire("a", 1, 60_000, DB1);
    server.acquire("a", 2, 60_000, DB2);
    server
        .rlock(&["inspect", "b"])
        .is(1, &format!("b\n  store   {}\n  free\n  note    the log has no run of this key\n", server.url()));
    let shown = server.rlock(&["inspect", "--json", "a", "b"]);
    assert_eq!(shown.status.code(), Some(1));
    let [a, b] = &shown.json()[..] else { panic!("{shown:?}") };
    assert_eq!((&a["v"], &a["key"], &a["free"]), (&1.into(), &"a".into(), &false.into()));
    let holder = &a["holders"][0];
    assert_eq!((&holder["host"], &holder["pid"], &holder["label"]), (&"db1".into(), &4121.into(), &"nightly".into()));
    assert_eq!(holder["claim"], "00000000000000000000000000000001");
    assert_eq!(holder["token"], a["token"]);
    assert!(holder["left_ms"].as_u64().is_some_and(|ms| ms <= 60_000 && ms > 30_000), "{holder}");
    assert!(holder["since_at"].as_str().is_some_and(|at| at.ends_with('Z')), "{holder}");
    assert_eq!((&a["queue"][0]["position"], &a["queue"][0]["host"]), (&1.into(), &"db2".into()));
    assert_eq!((&b["free"], &b["left_ms"], &b["holders"]), (&true.into(), &().into(), &serde_json::json!([])));
}

#[test]
#[ignore = "needs Redis"]
fn inspect_shows_missed_renewals() {
    let server = Server::start();
    // The holder should renew every 2 s, so its lease outlasts a missed renewal by 4 s.
    server.acquire("dead", 1, 6_000, DB1);
    server.acquire("alive", 2, 60_000, DB1);
    let holder = |key| server.rlock(&["inspect", "--json", key]).json().remove(0)["holders"][0].clone();
    let alive = holder("alive");
    assert_eq!((&alive["not_renewed_ms"], &alive["renew_every_ms"]), (&().into(), &20_000.into()));
    let mut dead = holder("dead");
    promptly("the missed renewal shows", || {
        dead = holder("dead");
        !dead["not_renewed_ms"].is_null() || dead.is_null()
    });
    assert!(dead["not_renewed_ms"].as_u64().is_some_and(|ms| ms > 2_400) && dead["renew_every_ms"] == 2_000, "{dead}");
    let shown = server.rlock(&["inspect", "dead"]).stdout;
    let lease = shown.lines().find(|line| line.starts_with("  lease ")).unwrap_or_else(|| panic!("{shown}"));
    assert!(lease.contains(" left of 6s; not renewed for ") && lease.ends_with("s, it renews every 2s"), "{lease}");
    assert!(!server.rlock(&["inspect", "alive"]).stdout.contains("not renewed"));
    server
        .rlock(&["force-release", "dead"])
        .assert_only_message(64, "s, it renews every 2s; no terminal, so pass --yes");
}

#[test]
#[ignore = "needs Redis"]
fn a_pattern_given_as_a_key_suggests_list() {
    let server = Server::start();
    for args in [&["inspect", "job:*"][..], &["ttl", "job:*"], &["force-release", "job:*"]] {
        let ended = server.rlock(args);
        let list = format!("rlock list --all --url {} 'job:*'", server.0.unix_url());
        let hint = format!("rlock: `job:*` is a key here, not a pattern (see: {list})\n");
        assert!(ended.stderr.contains(&hint), "{args:?}: {ended:?}");
    }
    server.acquire("job:*", 1, 60_000, DB1);
    for args in [&["inspect", "job:*", "none"][..], &["ttl", "job:*", "none"], &["force-release", "job:*", "-yw0"]] {
        let ended = server.rlock(args);
        assert!(!ended.stderr.contains("pattern"), "{args:?}: {ended:?}");
    }
    let ended = server.rlock(&["ttl", "--", "-[a]"]);
    let (_, hint) = ended.stderr.trim_end().trim_end_matches(')').split_once("(see: rlock ").unwrap();
    assert_eq!(hint, format!("list --all --url {} -- '-[a]'", server.0.unix_url()));
}

#[test]
#[ignore = "needs Redis"]
fn a_foreign_key_is_described() {
    let server = Server::start();
    server.cli(&["SET", "s", "x", "PX", "50000"]);
    server.cli(&["HSET", "h", "7d1b3f0e-8f0a-4e5b-9d53-0a5a1c1f2b3c:1", "1"]);
    server.cli(&["RPUSH", "l", "a", "b"]);
    server.cli(&["SET", "n", r#"{"rlock":9,"id":"?"}"#]);
    for (key, what) in
        [("s", "another program's string"), ("h", "Redisson"), ("l", "another program's list"), ("n", "newer rlock")]
    {
        let shown = server.rlock(&["inspect", key]);
        assert!(
            shown.status.code() == Some(0) && shown.stdout.contains("held by") && shown.stdout.contains(what),
            "{shown:?}"
        );
        let json = server.rlock(&["inspect", "--json", key]).json();
        assert!(json[0]["foreign"]["what"].as_str().is_some_and(|told| told.contains(what)), "{json:?}");
    }
    server.rlock(&["ttl", "--ms", "h"]).is(0, "-1\n");
    server.rlock(&["ttl", "h"]).is(0, "without end\n");
    assert!(server.rlock(&["ttl", "s"]).stdout.starts_with('4'));
}

#[test]
#[ignore = "needs Redis"]
fn nothing_that_moves_a_cursor_is_printed_raw() {
    let server = Server::start();
    server.acquire("a", 1, 60_000, r#""host":"\u001b[2Jdb1","user":"\u202eu","cmd":"c\nd","label":"\u0007""#);
    server.cli(&["SET", "f", "\u{1b}]0;evil\u{7}\n\u{9b}", "PX", "50000"]);
    server.cli(&["HSET", "h", "\u{1b}[31m", "\u{202e}"]);
    for args in [
        &["inspect", "a", "f", "h"][..],
        &["inspect", "--json", "a", "f", "h"],
        &["list"],
        &["list", "--json"],
        &["force-release", "a"],
        &["force-release", "f"],
        &["force-release", "h", "--json"],
        &["inspect", "bad\u{1b}[2J"],
        &["ttl", "--b\u{1b}[2Jad"],
        &["--url", "x\u{1b}[2J", "list"],
    ] {
        let shown = server.rlock(args);
        for c in (shown.stdout + &shown.stderr).chars().filter(|c| *c != '\n') {
            assert!(!c.is_control() && c != '\u{202e}', "{args:?} printed {c:?}");
        }
    }
    let shown = server.rlock(&["inspect", "a"]);
    assert!(shown.stdout.contains(r"\u{202e}u@\x1b[2Jdb1 (c\nd, \x07)"), "{shown:?}");
}

#[test]
#[ignore = "needs Redis"]
fn ttl_prints_the_remaining_time() {
    let server = Server::start();
    server.acquire("a", 1, 60_000, DB1);
    let left: u64 = server.rlock(&["ttl", "--ms", "a"]).stdout.trim().parse().unwrap();
    assert!((30_000..=60_000).contains(&left), "{left}");
    assert!(server.rlock(&["ttl", "a"]).stdout.ends_with("s\n"));
    server.rlock(&["ttl", "b"]).is(1, "free\n");
    server.rlock(&["ttl", "--ms", "b"]).is(1, "-2\n");
    let both = server.rlock(&["ttl", "a", "bcd"]);
    assert!(
        both.status.code() == Some(1) && both.stdout.starts_with("a    ") && both.stdout.ends_with("bcd  free\n"),
        "{both:?}"
    );
    let json = server.rlock(&["ttl", "--json", "a", "b"]).json();
    assert!(json[0]["left_ms"].is_u64() && json[1]["left_ms"].is_null() && json[1]["free"] == true, "{json:?}");
}

#[test]
#[ignore = "needs Redis"]
fn list_shows_the_keys_in_order() {
    let server = Server::start();
    server.rlock(&["list"]).is(0, "");
    server.acquire("job:b", 1, 60_000, DB1);
    server.acquire("job:b", 2, 60_000, DB2);
    server.acquire("job:a", 3, 60_000, DB2);
    server.acquire("other", 4, 60_000, "");
    server.cli(&["SET", "foreign", "x"]);
    let all = server.rlock(&["list"]);
    let rows: Vec<Vec<&str>> = all
        .stdout
        .lines()
        .map(|line| line.split("  ").filter(|cell| !cell.is_empty()).map(str::trim).collect())
        .collect();
    assert_eq!(rows[0], ["KEY", "KIND", "HOLDER", "HELD", "LEFT", "WAITERS"]);
    assert_eq!((rows[1][0], rows[1][2], rows[1][5]), ("job:a", "app@db2 (sh, rlock pid 7)", "0"));
    assert_eq!((rows[2][0], rows[2][2], rows[2][5]), ("job:b", "backup@db1 (pg_dump, nightly, rlock pid 4121)", "1"));
    assert_eq!((rows.len(), rows[3][0]), (4, "other"));
    let json = server.rlock(&["--json", "list", "job:*"]).json();
    assert_eq!(json.iter().map(|view| view["key"].as_str().unwrap()).collect::<Vec<_>>(), ["job:a", "job:b"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_reader_that_went_away_is_no_error() {
    let server = Server::start();
    server.acquire("a", 1, 60_000, DB1);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ended =
        Running::from(server.command(&["inspect", "a"]).stdout(writer).stderr(Stdio::piped()).spawn().unwrap()).done();
    assert!(ended.status.success() && ended.stderr.is_empty(), "{ended:?}");
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let ended =
        Running::from(server.command(&["inspect", "a"]).stdout(full).stderr(Stdio::piped()).spawn().unwrap()).done();
    assert_eq!(ended.status.code(), Some(71), "{ended:?}");
}
