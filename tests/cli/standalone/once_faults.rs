//! `--once` when the store fails, is full, or has lost or damaged its records.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kit::{Directory, Fate, Fixture, Proxy, Quorum, Redis, Server, until};
use nix::sys::signal::Signal;

const RECORDS: &str = "job:rlock1:once:{job}";

fn contains(chunk: &[u8], text: &str) -> bool {
    chunk.windows(text.len()).any(|part| part == text.as_bytes())
}

/// A proxy that refuses the requests with this text while the flag is set.
fn refusing(fixture: &Fixture<Redis>, text: &'static str) -> (Proxy, Arc<AtomicBool>) {
    let refuses = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&refuses);
    let filter = move |_, chunk: &[u8]| {
        if contains(chunk, text) && flag.load(Ordering::SeqCst) { Fate::Close } else { Fate::Pass }
    };
    (Proxy::on_requests(fixture.server().port(), filter), refuses)
}

#[test]
#[ignore = "needs Redis"]
fn the_lock_is_kept_until_the_success_is_written() {
    let fixture = Fixture::single();
    let (proxy, refuses) = refusing(&fixture, r#""done":true"#);
    let first = fixture.run("job", &["--url", &proxy.url(), "--once=a", "--ttl=6s", "-c", "echo > ran"]).start();
    fixture.written("ran");
    let second = fixture.waiter("job", 1, &["-q", "--once=a", "-c", "echo > ran 2"]);
    let held = fixture.held("job");
    until("the first lease would have expired", || fixture.inspect("job").now_ms > held.until_ms);
    assert_eq!(fixture.held("job").id, held.id);
    refuses.store(false, Ordering::SeqCst);
    first.done().is(0, "");
    second.done().assert_only_message(0, "`a` was done");
}

#[test]
#[ignore = "needs Redis"]
fn a_success_is_retried_while_the_lease_lasts() {
    let fixture = Fixture::single();
    let (proxy, refuses) = refusing(&fixture, r#""done":true"#);
    let options = ["--url", &proxy.url(), "--once=a", "--ttl=5m", "--store-timeout=2s", "--report=report"];
    let run = fixture.run("job", &[&options[..], &["-c", "echo > ran"]].concat()).start();
    fixture.written("ran");
    let ended = fixture.inspect("job").now_ms;
    until("--store-timeout has passed", || fixture.inspect("job").now_ms > ended + 3000);
    refuses.store(false, Ordering::SeqCst);
    run.done().is(0, "");
    assert!(!fixture.is_held("job"));
    assert_eq!(fixture.report()["recorded"], true);
}

#[test]
#[ignore = "needs Redis"]
fn a_success_that_cannot_be_written_is_said_even_with_skip() {
    let fixture = Fixture::single();
    let (proxy, _) = refusing(&fixture, r#""done":true"#);
    let url = proxy.url();
    let args =
        |ttl, timeout| ["--url", &url, "--skip", "--once=a", "--report=report", ttl, timeout, "-c", "echo > ran"];
    fixture
        .run("job", &args("--ttl=6s", "--store-timeout=2s"))
        .done()
        .assert_only_message(0, "`a` is not known to be recorded");
    assert_eq!(fixture.report()["recorded"], false);
    fixture.freed("job");

    // A stop signal ends the retries.
    let before = proxy.made();
    let run = fixture.run("job", &args("--ttl=1h", "--store-timeout=1h")).start();
    until("it retries", || proxy.made() > before + 3);
    run.signal(Signal::SIGTERM);
    run.done().assert_only_message(0, "`a` is not known to be recorded");
}

#[test]
#[ignore = "needs Redis"]
fn nothing_starts_unless_the_store_has_counted_the_attempt() {
    let fixture = Fixture::single();
    let (proxy, _) = refusing(&fixture, r#""done":false"#);
    let done = fixture.run("job", &["--url", &proxy.url(), "-q", "--once=a", "--store-timeout=2s", "echo"]).done();
    done.assert_only_message(69, "not run");
    fixture.freed("job");
}

#[test]
#[ignore = "needs Redis"]
fn a_success_that_arrives_between_the_check_and_the_start_stands() {
    let fixture = Fixture::single();
    fixture.run("job", &["--once=a", "false"]).done().is(1, "");
    let (proxy, refuses) = refusing(&fixture, r#""attempts":2"#);
    let second = fixture.run("job", &["--url", &proxy.url(), "-q", "--once=a", "false"]).start();
    until("it retries its start", || proxy.made() > 3);
    let success = fixture.redis::<String>(&["HGET", RECORDS, "a"]).replace(r#""done":false"#, r#""done":true"#);
    fixture.redis::<()>(&["HSET", RECORDS, "a", &success]);
    refuses.store(false, Ordering::SeqCst);
    second.done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn lost_replies_use_up_no_attempt() {
    let fixture = Fixture::single();
    let seen = [AtomicBool::new(false), AtomicBool::new(false)];
    let proxy = Proxy::on_replies(fixture.server().port(), move |chunk| {
        let which = [r#""done":false"#, r#""done":true"#].iter().position(|text| contains(chunk, text));
        if which.is_some_and(|which| !seen[which].swap(true, Ordering::SeqCst)) { Fate::Close } else { Fate::Pass }
    });
    let run = || fixture.run("job", &["--url", &proxy.url(), "-q", "--once=a", "--attempts=1", "echo", "ran"]).done();
    run().is(0, "ran\n");
    assert!(proxy.made() >= 3);
    run().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn records_expire_after_400_days_unless_that_would_let_the_server_evict_them() {
    for (policy, days) in [("noeviction", 399), ("volatile-lru", 0)] {
        let fixture = Fixture::on(Server::with(&[&format!("maxmemory-policy {policy}")]));
        fixture.run("job", &["--once=a", "echo"]).done().is(0, "\n");
        fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
        fixture.run("job", &["--once=a", "echo"]).done().is(0, "");
        fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
        assert_eq!((fixture.redis::<i64>(&["PTTL", RECORDS]) - 1) / 86_400_000, days, "{policy}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_next_run_or_skip_takes_the_expiry_back_if_the_policy_changes() {
    for id in ["--once=a", "--once=b"] {
        let fixture = Fixture::single();
        fixture.redis::<()>(&["ACL", "SETUSER", "default", "-persist"]);
        fixture.run("job", &["--once=a", "echo"]).done().is(0, "\n");
        fixture.redis::<()>(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
        fixture.run("job", &[id, "echo"]).done().code(0);
        assert_eq!(fixture.redis::<i64>(&["PTTL", RECORDS]), -1);
        fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
        fixture.run("job", &["--once=a", "echo"]).done().is(0, "");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_failure_is_remembered_for_400_days_and_a_success_for_45() {
    let fixture = Fixture::single();
    for (command, code, days) in [("false", 1, 399), ("true", 0, 44)] {
        fixture.run("job", &[command]).done().is(code, "");
        assert_eq!((fixture.redis::<i64>(&["PTTL", "job:rlock1:log-totals:{job}"]) - 1) / 86_400_000, days);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_tick_needs_neither_the_list_of_records_nor_the_mark_of_its_doubt() {
    let fixture = Fixture::single();
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "-hvals"]);
    fixture.run("job", &["--skip", "--once-per=day", "echo"]).done().is(0, "\n");
    fixture.run("job", &["--skip", "--once=a", "echo"]).done().is(0, "\n");
    let (proxy, _refuses) = refusing(&fixture, "said=");
    for _ in 0..2 {
        let done = fixture.run("job", &["--url", &proxy.url(), "--skip", "--once=a", "true"]).done();
        done.assert_only_message(0, "`echo` made that record");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_record_needs_its_replicas() {
    let fixture = Fixture::<kit::Sentinel>::new();
    let run = || fixture.run("job", &["-q", "--once=a", "--wait-replicas=1", "echo", "ran"]).done();
    run().is(0, "ran\n");
    let copies = fixture.store.servers()[1..].iter().filter(|replica| {
        let record: Option<String> = redis::Cmd::hget(RECORDS, "a").query(&mut replica.connect()).unwrap();
        record.is_some_and(|record| record.contains(r#""done":true"#))
    });
    assert!(copies.count() >= 1 && fixture.store.servers()[0].calls("wait") >= 3);
}

#[test]
#[ignore = "needs Redis"]
fn a_quorum_keeps_a_success_while_its_servers_lose_their_data_in_turn() {
    let fixture = Fixture::<Quorum<3>>::new();
    let run = || fixture.run("job", &["-q", "--once=a", "echo", "ran"]).done();
    run().is(0, "ran\n");
    for server in fixture.store.servers() {
        until("it has the success", || {
            run().is(0, "");
            let record: Option<String> = redis::Cmd::hget(RECORDS, "a").query(&mut server.connect()).unwrap();
            record.is_some_and(|record| record.contains(r#""done":true"#))
        });
        redis::cmd("FLUSHALL").exec(&mut server.connect()).unwrap();
        until("it has the success again", || {
            run().is(0, "");
            redis::Cmd::hexists(RECORDS, "a").query::<bool>(&mut server.connect()).unwrap()
        });
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_record_that_cannot_be_read_is_not_taken_for_none() {
    for damage in ["junk", r#"{"rlock":2,"id":"a"}"#] {
        let fixture = Fixture::single();
        fixture.redis::<()>(&["HSET", RECORDS, "a", damage]);
        fixture.run("job", &["--once=a", "echo"]).done().assert_only_message(78, "remove it: HDEL ");
        assert!(!fixture.is_held("job") && fixture.redis::<String>(&["HGET", RECORDS, "a"]) == damage);
    }
    for damage in ["", "junk\n", "{\"rlock\":2,\"id\":\"a\",\"done\":true}\n"] {
        let fixture = Fixture::<Directory>::new();
        fixture.run("job", &["--once=a", "true"]).done().is(0, "");
        let path = fixture.store.path().join("once/job");
        fs::write(&path, damage).unwrap();
        fixture.run("job", &["--once=a", "echo"]).done().assert_only_message(78, &format!("rm {}", kit::quoted(&path)));
        assert_eq!(fs::read_to_string(path).unwrap(), damage);
    }
}
