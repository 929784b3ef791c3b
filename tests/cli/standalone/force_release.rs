//! `force-release` of claims that are made through the library.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};
use std::thread;
use std::thread::sleep;
use std::time::Duration;

use kit::{Calls as _, Done, Watchdog, ample, key, promptly, send};
use nix::sys::signal::Signal;
use rlock::claim::{AcquireResult, ClaimId, RenewRequest, RenewResult};
use rlock::clock::BootInstant;

use crate::cli::support::socket_server::Server;

const DB1: &str = r#""host":"db1","pid":4121,"user":"backup","cmd":"pg_dump""#;
const ID: ClaimId = ClaimId::from_bits(1);
const TTL: Duration = Duration::from_secs(60);

/// Renews until revoked, then releases after `dying`.
fn hold_until_revoked(server: &Server, dying: Duration) {
    let mut store = server.open();
    let renew = RenewRequest { ttl_ms: 60_000, ..kit::renew_request(1) };
    promptly("it is told to stop", || store.send_renew(&key("k"), &renew, ample()) == Ok(RenewResult::Revoked));
    assert!(!server.status("k").is_free());
    sleep(dying);
    store.send_release(&key("k"), ID, TTL, ample()).unwrap();
}

#[test]
#[ignore = "needs Redis"]
fn a_free_key_was_not_held() {
    let server = Server::start();
    server.rlock(&["force-release", "k"]).assert_only_message(0, "`k` was not held");
    server.rlock(&["force-release", "k", "--claim", &ID.to_string()]).assert_only_message(0, "`k` was not held");
    let json = server.rlock(&["force-release", "k", "--json"]).json();
    assert_eq!((&json[0]["outcome"], &json[0]["code"]), (&"not_held".into(), &0.into()));
}

#[test]
#[ignore = "needs Redis"]
fn confirmation_without_a_terminal_is_64() {
    let server = Server::start();
    server.acquire("k", 1, 60_000, DB1);
    let ended = server.rlock(&["force-release", "k"]);
    ended.assert_only_message(64, "left alone: `k` is held by backup@db1 (pg_dump) for");
    ended.assert_only_message(64, "pass --yes");
    assert_eq!(server.status("k").revoked, []);
}

#[test]
#[ignore = "needs Redis"]
fn the_holder_is_told_to_stop_and_then_the_key_passes() {
    let server = Server::start();
    server.acquire("k", 1, 60_000, DB1);
    let dying = Duration::from_millis(300);
    let ended = thread::scope(|scope| {
        scope.spawn(|| hold_until_revoked(&server, dying));
        let start = BootInstant::now();
        let ended = server.rlock(&["force-release", "k", "--yes"]);
        assert!(BootInstant::now().since(start) >= dying, "it did not wait");
        ended
    });
    ended.assert_only_message(0, "`k` was held by backup@db1 (pg_dump, rlock pid 4121) for");
    ended.assert_only_message(0, "s; it is free");
    assert!(!ended.stderr.contains(" lease"), "{ended:?}");
    assert!(server.status("k").is_free());
}

#[test]
#[ignore = "needs Redis"]
fn a_dead_holder_expires_with_its_lease() {
    let server = Server::start();
    server.acquire("k", 1, 2_000, DB1);
    server.rlock(&["force-release", "k", "-y", "-w", "0.3"]).assert_only_message(75, "`k` is still held by backup@db1");
    server.rlock(&["force-release", "k", "-y", "-q"]).assert_only_message(0, "; it is free");
    assert!(server.status("k").is_free());
}

#[test]
#[ignore = "slow: takes 15 s"]
fn it_says_whom_it_waits_for_and_how_long() {
    let server = Server::start();
    server.acquire("k", 1, 6_000, DB1);
    // A terminal gets a status line, which is erased afterwards.
    let ended = server.on_terminal(&["force-release", "k", "-y"], "");
    assert!(
        ended.stdout.matches("s for backup@db1 (pg_dump, rlock pid 4121) to stop, lease ").count() > 1,
        "{ended:?}"
    );
    assert_eq!(ended.stdout.matches("if you know db1 is down, use --now").count(), 1, "{ended:?}");
    let (_, last) = ended.stdout.rsplit_once("\x1b[J\r").unwrap();
    assert!(last.contains("`k` was held by") && last.contains("it is free"), "{ended:?}");
    server.acquire("k", 2, 9_000, DB1);
    promptly("it has missed a renewal", || {
        let shown = server.rlock(&["inspect", "--json", "k"]).json().remove(0);
        shown["holders"][0]["not_renewed_ms"].is_u64()
    });
    let ended = server.rlock(&["force-release", "k", "-y"]);
    let [waiting, advice, passed] = &ended.stderr.lines().collect::<Vec<_>>()[..] else { panic!("{ended:?}") };
    assert!(waiting.starts_with("rlock: db1 has not released `k` yet; its lease ends in "), "{ended:?}");
    assert!(waiting.ends_with("s; it was not renewing even before force-release"), "{ended:?}");
    assert!(advice.contains("db1 is down, use --now") && advice.len() <= 80, "{ended:?}");
    assert!(ended.status.code() == Some(0) && passed.ends_with("; it is free"), "{ended:?}");
}

#[test]
#[ignore = "needs Redis"]
fn several_keys_are_released_in_turn() {
    let server = Server::start();
    server.acquire("a", 1, 2_000, DB1);
    server.acquire("b", 2, 60_000, DB1);
    server.acquire("c", 3, 2_000, DB1);
    server.cli(&["SET", "s", "x"]);
    // If one key cannot be confirmed, none is released.
    server.rlock(&["force-release", "free", "a", "b"]).assert_only_message(64, "`a` is held by");
    assert_eq!(server.status("a").revoked, []);
    let ended = server.rlock(&["force-release", "-yq", "-w", "9", "free", "a", "s", "c"]);
    let lines: Vec<_> = ended.stderr.lines().collect();
    assert_eq!((ended.status.code(), lines.len()), (Some(1), 4), "{ended:?}");
    for (line, part) in lines.iter().zip(["`free` was not held", "`a` was held by", "`s` is held by", "`c` was "]) {
        assert!(line.contains(part), "{part:?} in {ended:?}");
    }
    let ended = server.rlock(&["force-release", "-y", "-w0", "--json", "s", "b", "free"]);
    let json = ended.json();
    let outcomes: Vec<_> = json.iter().map(|one| (one["key"].as_str().unwrap(), one["code"].as_u64())).collect();
    assert_eq!(outcomes, [("s", Some(1)), ("b", Some(75)), ("free", Some(0))], "{ended:?}");
    assert_eq!(ended.status.code(), Some(75));
}

#[test]
#[ignore = "needs Redis"]
fn all_keys_are_confirmed_before_any_is_released() {
    let server = Server::start();
    for (key, id) in [("a", 1), ("b", 2), ("c", 3)] {
        server.acquire(key, id, 60_000, DB1);
    }
    let ended = server.on_terminal(&["force-release", "--now", "a", "b", "c"], "y\nn\ny\n");
    let (asked, done) = ended.stdout.split_at(ended.stdout.rfind("[y/N]").unwrap());
    assert!(asked.matches("[y/N]").count() == 2 && !asked.contains("passed on"), "{ended:?}");
    assert!(done.contains("`b` was left alone") && done.matches("freed at once").count() == 2, "{ended:?}");
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert!(server.status("a").is_free() && !server.status("b").is_free() && server.status("c").is_free());
}

#[test]
#[ignore = "needs Redis"]
fn a_mark_that_the_store_lost_is_set_again() {
    let server = Server::start();
    server.acquire("k", 1, 60_000, DB1);
    let ended = thread::scope(|scope| {
        scope.spawn(|| {
            promptly("it is marked", || !server.status("k").revoked.is_empty());
            assert_eq!(server.cli(&["DEL", "k:rlock1:gone:{k}"]), "1");
            hold_until_revoked(&server, Duration::ZERO);
        });
        server.rlock(&["force-release", "k", "-y"])
    });
    ended.assert_only_message(0, "; it is free");
}

#[test]
#[ignore = "needs Redis"]
fn it_says_to_whom_the_key_has_passed() {
    let server = Server::start();
    server.acquire("k", 1, 2_000, DB1);
    server.acquire("k", 2, 60_000, r#""host":"db2","pid":7,"user":"deploy","cmd":"make""#);
    let ended = thread::scope(|scope| {
        scope.spawn(|| {
            promptly("the next one holds", || {
                let record = r#""host":"db2","pid":7,"user":"deploy","cmd":"make""#;
                matches!(server.acquire("k", 2, 60_000, record), AcquireResult::Granted { .. })
            });
        });
        server.rlock(&["force-release", "k", "-y"])
    });
    ended.assert_only_message(0, "; it has passed to deploy@db2 (make)");
}

#[test]
#[ignore = "needs Redis"]
fn a_removal_with_a_late_reply_is_reported_as_done() {
    let server = Server::start();
    server.cli(&["SET", "s", "x"]);
    let mut child = server.start_on_terminal(&["force-release", "s", "--now"]);
    let _watchdog = Watchdog::on(&child);
    let mut typed = child.stdin.take().unwrap();
    let mut screen_end = child.stdout.take().unwrap();
    let mut screen = String::new();
    let mut shows = |part: &str| {
        let mut bytes = [0; 512];
        while !screen.contains(part) {
            let count = screen_end.read(&mut bytes).unwrap();
            assert!(count > 0, "{part:?} is not in {screen:?}");
            screen += &String::from_utf8_lossy(&bytes[..count]);
        }
    };
    shows("[y/N]");
    server.0.freeze();
    typed.write_all(b"y\n").unwrap();
    shows("trying for another");
    server.0.thaw();
    shows("removed `s`, which was another program's string");
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(server.cli(&["EXISTS", "s"]), "0");
}

#[test]
#[ignore = "needs Redis"]
fn only_the_named_claim_is_removed() {
    let server = Server::start();
    server.acquire("k", 1, 60_000, DB1);
    server.acquire("k", 2, 60_000, "");
    let name = |id| ClaimId::from_bits(id).to_string();
    server.rlock(&["force-release", "k", "-y", "--claim", &name(3)]).assert_only_message(1, ", not by that claim");
    server
        .rlock(&["force-release", "k", "-y", "--claim", &name(2)])
        .assert_only_message(0, &format!("removed: claim {} waited for `k`", name(2)));
    assert_eq!(server.acquire("k", 2, 60_000, ""), AcquireResult::Gone);
    let status = server.status("k");
    assert!(status.queue.is_empty() && status.revoked.is_empty() && status.holders[0].id == ID);
}

#[test]
#[ignore = "needs Redis"]
fn now_passes_the_key_in_the_same_step() {
    let server = Server::start();
    server.acquire("k", 1, 60_000, DB1);
    server.acquire("k", 2, 60_000, "");
    let ended = server.rlock(&["force-release", "k", "--yes", "--now", "--json"]);
    let json = ended.json();
    assert_eq!(
        (ended.status.code(), &json[0]["outcome"], &json[0]["holders"][0]["host"]),
        (Some(0), &"passed_at_once".into(), &"db1".into())
    );
    assert_eq!(server.status("k").holders[0].id, ClaimId::from_bits(2));
    server.acquire("other", 3, 60_000, DB1);
    server
        .rlock(&["force-release", "other", "-y", "--now"])
        .assert_only_message(0, "two commands may run side by side");
}

#[test]
#[ignore = "needs Redis"]
fn the_suggested_command_deletes_only_in_the_right_database() {
    let server = Server::start();
    server.cli(&["RPUSH", "l", "x"]);
    server.cli(&["-n", "3", "RPUSH", "l", "x"]);
    let url = format!("{}?db=3", server.url());
    let ended = server.rlock(&["--url", &url, "force-release", "l", "-y", "--now"]);
    let (_, command) = ended.stderr.split_once("to remove it: ").unwrap();
    let (command, _) = command.rsplit_once(')').unwrap();
    let removed = Command::new("timeout").args(["60", "sh", "-c", command]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&removed.stdout).trim(), "1", "{command}");
    assert_eq!(server.cli(&["EXISTS", "l"]), "1");
}

#[test]
#[ignore = "needs Redis"]
fn a_foreign_key_is_removed_only_with_now() {
    let server = Server::start();
    server.cli(&["SET", "s", "x"]);
    server.cli(&["RPUSH", "l", "x"]);
    server.rlock(&["force-release", "s", "-y"]).assert_only_message(1, "its holder is gone, --now removes it");
    server.rlock(&["force-release", "l", "-y", "--now"]).assert_only_message(1, "redis-cli ");
    assert_eq!(server.cli(&["EXISTS", "s", "l"]), "2");
    server.rlock(&["force-release", "s", "--now"]).assert_only_message(64, "pass --yes");
    server
        .rlock(&["force-release", "s", "-y", "--now", "--log-entries=0"])
        .assert_only_message(0, "removed `s`, which was another program's string");
    assert_eq!(server.cli(&["EXISTS", "s", "l"]), "1");
}

#[test]
#[ignore = "needs Redis"]
fn on_a_terminal_it_shows_the_holder_and_asks() {
    let server = Server::start();
    server.acquire("k", 1, 60_000, DB1);
    for no in ["n\n", "\n"] {
        let ended = server.on_terminal(&["force-release", "k"], no);
        assert_eq!(ended.status.code(), Some(1), "{ended:?}");
        assert!(
            ended.stdout.contains("is held by backup@db1 (pg_dump, rlock pid 4121)") && ended.stdout.contains("[y/N]"),
            "{ended:?}"
        );
        assert!(ended.stdout.contains("`k` was left alone"), "{ended:?}");
    }
    assert_eq!(server.status("k").revoked, []);
    let ended = server.on_terminal(&["force-release", "k", "--now"], "y\n");
    assert!(ended.status.code() == Some(0) && ended.stdout.contains("freed at once"), "{ended:?}");
    assert!(server.status("k").is_free());
}

#[test]
#[ignore = "needs Redis"]
fn a_signal_ends_the_wait_and_the_holder_stays_revoked() {
    let server = Server::start();
    server.acquire("k", 1, 60_000, DB1);
    let signalled = |signal| {
        let mut command = kit::rlock(["force-release", "k", "-yv"]).env("RLOCK_URL", server.url()).0;
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let _watchdog = Watchdog::on(&child);
        // This line appears once the signal handler is installed and the mark is acknowledged.
        let mut printed = BufReader::new(child.stderr.take().unwrap());
        let mut line = String::new();
        printed.read_line(&mut line).unwrap();
        assert!(line.contains("asked to stop; its lease has"), "{line}");
        send(&child.id().to_string(), signal);
        Done::from(child.wait_with_output().unwrap()).died(signal);
        let mut rest = String::new();
        printed.read_to_string(&mut rest).unwrap();
        rest
    };
    let printed = signalled(Signal::SIGINT);
    assert!(printed.contains("the holder of `k` has already been asked to stop"), "{printed}");
    assert_eq!(server.status("k").revoked, [ID]);
    for plain in [Signal::SIGTERM, Signal::SIGHUP] {
        assert_eq!(signalled(plain), "", "their default action is kept");
    }
}
