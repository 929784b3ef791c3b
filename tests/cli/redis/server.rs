//! Other programs' keys, ACLs, logins, replicas, clocks and timeouts.

use std::os::unix::fs::PermissionsExt as _;
use std::thread::sleep;
use std::time::Duration;

use kit::{Fate, Proxy, Server, dies, is_alive, rlock, until};
use nix::sys::signal::Signal;
use redis::Value;
use rlock::clock::BootInstant;

use super::Fixture;
use crate::cli::support::tmux::Terminal;

#[test]
#[ignore = "needs Redis"]
fn a_dead_store_is_69_within_the_store_timeout_and_never_75() {
    let fixture = Fixture::new();
    let dead = |args: &[&str]| rlock(["run", "-k", "job", "--store-timeout", "500ms"].iter().chain(args));
    for wait in [&["-n"][..], &["-w", "200ms"], &[]] {
        let args = [wait, &["--", "true"]].concat();
        dead(&args)
            .env("RLOCK_URL", "redis://127.0.0.1:1")
            .done()
            .assert_message(69, &["redis://127.0.0.1:1", "refused"]);
    }
    fixture.freeze();
    let args = ["run", "-k", "job", "--store-timeout", "1s"];
    for wait in [&["-n"][..], &["-w", "300ms"], &[]] {
        let done = fixture.rlock(args.iter().chain(wait).chain(&["--", "touch", "ran"])).done();
        done.assert_message(69, &["did not answer in time"]);
    }
    fixture.thaw();
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "needs Redis"]
fn a_wait_that_expires_without_any_reply_is_69_and_on_time() {
    let fixture = Fixture::new();
    fixture.freeze();
    let proxy = Proxy::before(fixture.server().port());
    let run = fixture.run("job", &["--url", &proxy.url(), "-w", "1s", "--", "touch", "ran"]).start();
    until("the wait has begun", || proxy.made() > 0);
    let began = BootInstant::now();
    // rlock has stopped trying and awaits the response to its release; it never held the key.
    until("the wait has run out", || BootInstant::now().since(began) > Duration::from_millis(1_400));
    fixture.thaw();
    run.done().assert_message(69, &["did not answer in time"]);
    assert!(!fixture.path("ran").exists());
    fixture.freeze();
    let began = BootInstant::now();
    fixture.run("job", &["-w", "3s", "--", "true"]).done().code(69);
    let took = BootInstant::now().since(began);
    assert!(took < kit::allowed(Duration::from_secs(6)), "a wait of 3 s took {took:?}");
    fixture.thaw();
}

#[test]
#[ignore = "needs Redis"]
fn nothing_is_left_without_a_ttl_and_no_queue() {
    let fixture = Fixture::new();
    let holder = fixture.holder_until_go(&[]);
    let waiters: Vec<_> = (0..3).map(|_| fixture.run("job", &["--", "true"]).start()).collect();
    fixture.waiting("job", 3);
    fixture.go();
    for run in waiters.into_iter().chain([holder]) {
        let _ = run.done();
    }
    let keys: Vec<String> = fixture.redis(&["KEYS", "*"]);
    for key in &keys {
        assert!(fixture.redis::<i64>(&["PTTL", key]) > 0, "{key} has no ttl");
        assert!(key != "job" && !key.contains("queue") && !key.contains("waiters"), "{key} is left");
    }
}

#[test]
#[ignore = "needs Redis"]
fn plain_set_excludes_rlock_and_is_excluded_by_it() {
    let fixture = Fixture::new();
    let run = fixture.holder("job", &["--", "sleep", "100"]);
    assert_eq!(fixture.redis::<Value>(&["SET", "job", "x", "NX", "PX", "1000"]), Value::Nil);
    drop(run);
    fixture.redis::<()>(&["DEL", "job"]);
    fixture.redis::<()>(&["SET", "job", "theirs", "NX", "PX", "60000"]);
    fixture.run("job", &["-n", "--", "true"]).done().assert_message(75, &["`job` is held by"]);
    for (args, kind) in [
        (&["HSET", "job", "8743c9c0-0795-4907-87fd-6c719a6b4586:1", "1"][..], "Redisson"),
        (&["RPUSH", "job", "x"], "list"),
        (&["ZADD", "job", "1", "x"], "sorted set"),
        (&["SADD", "job", "x"], "set"),
    ] {
        fixture.redis::<()>(&["DEL", "job"]);
        fixture.redis::<()>(args);
        let done = fixture.run("job", &["-n", "--", "true"]).done().code(75);
        assert!(!done.stderr.contains("WRONGTYPE"), "{kind}: {}", done.stderr);
        let done = fixture.rlock(["inspect", "job"]).done().code(0);
        assert!(done.stdout.contains(kind), "{kind}: {}", done.stdout);
    }
    // A waiter gets the key when the other program lets go, without a wake-up.
    let waiter = fixture.waiter("job", 1, &["--", "true"]);
    fixture.redis::<()>(&["DEL", "job"]);
    waiter.done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_deleted_key_is_taken_again_with_its_old_token() {
    let fixture = Fixture::new();
    let run = fixture.run("job", &["--ttl", "6s", "--", "sh", "-c", "echo $RLOCK_TOKEN > token; exec sleep 7"]).start();
    let token = fixture.written("token");
    fixture.redis::<()>(&["DEL", "job"]);
    let value = fixture.value("job");
    assert!(value.contains(&format!("\"token\":{token},")), "{value}");
    run.done().code(0);
    let log = until("the log says it", || {
        let text = format!("{:?}", fixture.redis::<Value>(&["XRANGE", "job:rlock1:log:{job}", "-", "+"]));
        text.contains("restored").then_some(text)
    });
    assert!(log.contains("released"), "{log}");
}

#[test]
#[ignore = "needs Redis"]
fn a_free_key_is_1_and_one_without_expiry_is_minus_1() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["SET", "theirs", "x"]);
    let free = fixture.rlock(["inspect", "free"]).done().code(1);
    assert!(free.stdout.contains("free"), "{free:?}");
    fixture.rlock(["ttl", "--ms", "theirs"]).done().is(0, "-1\n");
    fixture.rlock(["ttl", "theirs", "free"]).done().code(1);
}

#[test]
#[ignore = "needs Redis"]
fn inspecting_renewing_and_granting_work_on_a_server_out_of_memory() {
    let fixture = Fixture::on(Server::with(&["maxmemory-policy noeviction"]));
    let holder = fixture.run("job:a", &["--ttl", "6s", "--", "sh", "-c", "echo $$ > pid; exec sleep 100"]).start();
    let pid = fixture.written("pid");
    fixture.redis::<()>(&["RPUSH", "job:list", "x"]);
    let waiter = fixture.waiter("job:a", 1, &["-q", "--", "true"]);
    fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    let done = fixture.rlock(["inspect", "job:a", "job:list", "job:free"]).done().code(1);
    for words in ["(sh, rlock pid ", "waiting", "another program's list with 1 element", "free"] {
        assert!(done.stdout.contains(words), "{words}: {done:?}");
    }
    assert!(fixture.rlock(["list"]).done().code(0).stdout.contains("job:a"));
    let first = fixture.rlock(["ttl", "--ms", "job:a"]).done().code(0);
    assert!((1..=6000).contains(&first.stdout.trim().parse::<u32>().unwrap()), "{first:?}");
    // It is renewed beyond its ttl.
    let until_ms = || fixture.held("job:a").until_ms;
    let seen = until_ms();
    until("it is renewed", || until_ms() > seen + 6_000);
    assert!(is_alive(&pid));
    fixture.rlock(["force-release", "--yes", "job:a"]).done().code(0);
    holder.done().assert_own_message(79, &["force-release"]);
    waiter.done().is(0, "");
    fixture.run("job:b", &["-n", "--", "true"]).done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn inspecting_needs_no_write_permission() {
    let fixture = Fixture::single();
    let _holder = fixture.holder("job:a", &["--", "sleep", "100"]);
    fixture.redis::<()>(&["ACL", "SETUSER", "looker", "on", ">pw", "~*", "+@read", "+multi", "+exec", "+time"]);
    fixture.secret("pw", "pw");
    let url = format!("redis://looker@127.0.0.1:{}", fixture.server().port());
    for args in [&["inspect", "job:a"][..], &["ttl", "job:a"], &["list", "job:*"]] {
        fixture.rlock([&["--url", &url, "--password-file", "pw"], args].concat()).done().code(0);
    }
    let args = ["--url", &url, "--password-file", "pw", "run", "-k", "job:b", "--", "touch", "ran"];
    fixture.rlock(args).done().assert_message(77, &["looker", "~job:b"]);
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "needs Redis"]
fn a_lost_wake_up_costs_at_most_a_refresh() {
    kit::mostly("the waiter confirms its grant in time", || {
        let took = hand_over_without_a_wake_up();
        assert!(took < kit::allowed(rlock::timing::WINDOW), "{took:?}");
        took < rlock::timing::WINDOW
    });
}

/// The time from a release to the start of a waiter that is not woken.
fn hand_over_without_a_wake_up() -> Duration {
    let fixture = Fixture::single();
    fixture.fifo("go");
    // The holder may not RPUSH: the wake-up fails, but the release must succeed.
    fixture.redis::<()>(&["ACL", "SETUSER", "mute", "on", ">pw", "~*", "+@all", "-rpush"]);
    fixture.secret("pw", "pw");
    let url = format!("redis://mute@127.0.0.1:{}", fixture.server().port());
    let args = ["--url", &url, "--password-file", "pw", "run", "-k", "job", "--", "sh", "-c", "read x < go"];
    let holder = fixture.rlock(args).start();
    fixture.held("job");
    let waiter = fixture.waiter("job", 1, &["--", "sh", "-c", "echo in > in"]);
    let freed = rlock::clock::BootInstant::now();
    fixture.go();
    fixture.written("in");
    let took = rlock::clock::BootInstant::now().since(freed);
    holder.done().code(0);
    waiter.done().code(0);
    took
}

#[test]
#[ignore = "needs Redis"]
fn the_password_leaks_into_no_environment_command_line_or_output() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["CONFIG", "SET", "requirepass", "geheim"]);
    fixture.secret("password", "geheim\n");
    let line = "env; cat /proc/$PPID/cmdline";
    let args = ["-v", "--password-file", "password", "--report", "report", "--", "sh", "-c", line];
    let run = fixture.run("job", &args).done().code(0);
    let report = fixture.lines("report").concat();
    assert!(!format!("{}{}{report}", run.stdout, run.stderr).contains("geheim"), "{run:?} {report}");
    fixture.secret("password", "falsch\n");
    fixture.run("job", &["--password-file", "password", "--", "true"]).done().assert_message(77, &["WRONGPASS"]);
    fixture.run("job", &["--", "true"]).done().assert_message(77, &["wants a login", "--password-file"]);
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_world_readable_password_file_causes_one_warning() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["CONFIG", "SET", "requirepass", "geheim"]);
    let outer = kit::tempdir();
    let dir = outer.path();
    let file = outer.path().join("password");
    std::fs::write(&file, "geheim\n").unwrap();
    let set =
        |path: &std::path::Path, mode| std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    for (of_dir, of_file, is_reported) in [(0o755, 0o644, true), (0o700, 0o644, false), (0o755, 0o640, false)] {
        set(dir, of_dir);
        set(&file, of_file);
        let login = ["--password-file", file.to_str().unwrap()];
        for args in [&["run", "-k", "k", "--ttl", "6s", "--", "sleep", "3"][..], &["ttl", "k"], &["list"]] {
            let done = fixture.rlock(login.iter().chain(args)).done();
            let told = done.stderr.matches("can be read by every user of this host (mode 644)").count();
            assert_eq!(
                (told, done.stderr.lines().count()),
                (usize::from(is_reported), usize::from(is_reported)),
                "{done:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_failed_login_mentions_a_password_file_bound_to_another_url() {
    let fixture = Fixture::single();
    fixture.redis::<()>(&["CONFIG", "SET", "requirepass", "geheim"]);
    fixture.secret("password", "geheim\n");
    let file = fixture.path("config.toml");
    let port = fixture.server().port();
    let hint = format!("{}:1: `password-file` applies only to the `url` in that file", file.display());
    let own = format!("url = 'redis://127.0.0.1:{port}'");
    for (rest, url, is_reported) in [
        ("", format!("redis://127.0.0.1:{port}"), true),
        ("url = 'redis://db1'", format!("redis://127.0.0.1:{port}"), true),
        ("", format!("redis://word@127.0.0.1:{port}"), true),
        ("", format!("redis://:falsch@127.0.0.1:{port}"), false),
    ] {
        std::fs::write(&file, format!("password-file = '{}'\n{rest}\n", fixture.path("password").display())).unwrap();
        for args in [&["run", "-k", "k", "--", "touch", "ran"][..], &["inspect", "k"]] {
            let refused = fixture.rlock(args).env("RLOCK_URL", &url).env("RLOCK_CONFIG", &file).done().code(77).stderr;
            assert_eq!(refused.contains(&hint), is_reported, "{rest} {url}: {refused}");
            assert!(!["word@", "user word", "geheim"].iter().any(|secret| refused.contains(secret)), "{refused}");
        }
    }
    std::fs::write(&file, format!("password-file = '{}'\n{own}\n", fixture.path("password").display())).unwrap();
    let url = format!("redis://127.0.0.1:{port}");
    fixture.run("k", &["--", "true"]).env("RLOCK_URL", url).env("RLOCK_CONFIG", &file).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "needs Redis"]
fn escape_sequences_of_others_never_reach_the_terminal() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["SET", "theirs", "x\u{1b}]0;title\u{7}\r\n"]);
    for args in [&["inspect", "theirs"][..], &["inspect", "--json", "theirs"], &["list"]] {
        let done = fixture.rlock(args).done().code(0);
        for bad in ['\u{1b}', '\u{7}', '\r'] {
            assert!(!done.stdout.contains(bad) && !done.stderr.contains(bad), "{bad:?} in {done:?}");
        }
    }
}

/// A replica of the fixture's server that has caught up with it.
fn replica(fixture: &Fixture) -> Server {
    let replica = Server::start();
    let port = fixture.server().port().to_string();
    redis::cmd("REPLICAOF").arg("127.0.0.1").arg(port).exec(&mut replica.connect()).unwrap();
    // The first write arrives with the snapshot; only the second shows that the stream has begun.
    for _ in 0..2 {
        fixture.redis::<()>(&["SET", "seen", "x", "PX", "60000"]);
        until("the replica follows", || fixture.redis::<u32>(&["WAIT", "1", "100"]) == 1);
    }
    replica
}

/// WAIT covers only its own connection's writes, so it succeeds trivially on a new one.
#[test]
#[ignore = "needs Redis"]
fn wait_is_sent_only_on_the_connection_that_got_the_grant() {
    let fixture = Fixture::single();
    let replica = replica(&fixture);
    replica.freeze();
    let is_grant = |answer: &[u8]| answer.windows(7).any(|word| word == b"granted");
    let filter = move |reply: &[u8]| if is_grant(reply) { Fate::PassAndClose } else { Fate::Pass };
    let proxy = Proxy::on_replies(fixture.server().port(), filter);
    // The message has the last try's error, so a stall must not make that try time out.
    let clocks = kit::Clocks::new();
    let args = ["-q", "--wait-replicas", "1", "--store-timeout", "0.14", "--", "touch", "ran"];
    let run = clocks.slow(fixture.run("job", &args).env("RLOCK_URL", proxy.url()));
    run.done().assert_message(69, &["closed", "not run"]);
    assert!(!fixture.path("ran").exists());
    replica.thaw();
}

#[test]
#[ignore = "needs Redis"]
fn a_grant_that_too_few_replicas_have_is_released_and_nothing_runs() {
    let fixture = Fixture::single();
    let args = ["--wait-replicas", "1", "--report", "report", "--", "touch", "ran"];
    fixture.run("job", &args).done().assert_message(69, &["0 of the 1 replicas", "--wait-replicas", "not run"]);
    assert!(!fixture.is_held("job") && !fixture.path("ran").exists());
    let _replica = replica(&fixture);
    fixture
        .run("job", &["--wait-replicas", "2", "--", "touch", "ran"])
        .done()
        .assert_message(69, &["1 of the 2 replicas"]);
    assert!(!fixture.is_held("job") && !fixture.path("ran").exists());
    fixture.run("job", &args).done().is(0, "");
    assert!(fixture.path("ran").exists() && !fixture.is_held("job"));
}

#[test]
#[ignore = "slow: takes 11 s"]
fn a_renewal_that_too_few_replicas_have_does_not_count() {
    let fixture = Fixture::single();
    let replica = replica(&fixture);
    let args = ["--ttl", "6s", "--wait-replicas", "1", "--", "sh", "-c", "echo $$ > pid; exec sleep 100"];
    let run = fixture.run("job", &args).start();
    let pid = fixture.written("pid");
    // Let two replicated renewals happen first.
    sleep(Duration::from_secs(6));
    assert!(is_alive(&pid));
    replica.freeze();
    run.done().after_a_warning().assert_own_message(79, &["not renewed in time", "--wait-replicas"]);
    assert!(!is_alive(&pid));
    replica.thaw();
}

#[test]
#[ignore = "needs Redis"]
fn a_step_of_the_servers_clock_causes_a_warning() {
    for (ahead_ms, words) in [(3_000, "was set forward by at least 2."), (-3_000, "was set back by at least 2.")] {
        let fixture = Fixture::on(Server::with_own_clock(&[]));
        let line = "echo $$ > pid; while ! [ -e stop ]; do sleep 0.01; done";
        let run = fixture.run("job", &["--ttl", "6s", "--", "sh", "-c", line]).start();
        fixture.written("pid");
        let renewed = |fixture: &Fixture| fixture.held("job").until_ms;
        let first = renewed(&fixture);
        // Control: a renewal under an unchanged clock causes no warning.
        until("it is renewed", || renewed(&fixture) > first);
        fixture.server().set_clock(ahead_ms);
        run.await_message();
        fixture.write("stop", "");
        run.done().assert_message(0, &["`job`: the clock of ", words, "time service"]);
    }
}

#[test]
#[ignore = "slow: takes 9 s"]
fn a_failed_renewal_is_reported_once_per_reason() {
    let mut fixture = Fixture::new();
    let run = fixture.holder("job", &["-v", "--ttl", "9s", "--", "sleep", "100"]);
    fixture.stop();
    let printed = run.done().code(79).stderr;
    let failed: Vec<_> = printed.lines().filter(|line| line.contains("a renewal failed")).collect();
    assert!(failed.iter().any(|line| line.contains("refused")), "{printed}");
    assert!(failed.windows(2).all(|pair| pair[0] != pair[1]), "{printed}");
}

#[test]
#[ignore = "needs tmux"]
fn the_status_line_updates_while_the_server_is_silent() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--ttl", "1h", "--", "sleep", "100"]);
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -k job -- true"#);
    terminal.shows(": held by ");
    fixture.freeze();
    // After two updates of the line, no reply is still in flight.
    for _ in 0..3 {
        let line = terminal.shows("did not answer in time; tried for ");
        until("the line changes", || terminal.shows("; tried for ") != line);
    }
    fixture.thaw();
    terminal.shows(": held by ");
}

/// How the first waiter's line names its place.
fn position(fixture: &Fixture) -> &'static str {
    if fixture.features().ordered { ", queue position 1: " } else { ": " }
}

#[test]
#[ignore = "needs Redis"]
fn run_and_inspect_describe_a_foreign_key_alike() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["SET", "timed", "2b8fd0a6c3f611ee8a6a0242ac120002", "PX", "600000"]);
    fixture.redis::<()>(&["SET", "endless", "2b8fd0a6c3f611ee8a6a0242ac120002"]);
    fixture.redis::<()>(&["RPUSH", "a b", "x"]);
    fixture.redis::<()>(&["SET", "newer", r#"{"rlock":9,"id":"?"}"#, "PX", "600000"]);
    let renewed = " left unless its program renews it";
    let force = format!("rlock force-release --now --url {}", rlock::text::quoted(&fixture.url()));
    let ends = |key: &str| format!(": it never expires; only its program or `{force} {key}` frees it");
    for (key, what, ends) in [
        ("timed", "another program's string, 9m", renewed.to_owned()),
        ("endless", "another program's string, no expiry", ends("endless")),
        (
            "a b",
            "another program's list with 1 element, no expiry",
            ": it never expires, and rlock does not remove it".into(),
        ),
        ("newer", "the lock of a newer rlock (string), 9m", renewed.to_owned()),
    ] {
        let busy = fixture.run(key, &["-nv", "--", "touch", "ran"]).done();
        let inspect = fixture.rlock(["inspect", key]).done().code(0).stdout;
        assert!(inspect.contains(&format!("  held by {what}")), "{inspect}");
        busy.assert_message(75, &[&format!("not run: `{key}` is held by {what}"), &ends, " (see: rlock inspect "]);
        let waited = fixture.run(key, &["-w", "1500ms", "--", "touch", "ran"]).done().code(75).stderr;
        let [waiting, busy] = waited.lines().collect::<Vec<_>>()[..] else { panic!("{waited}") };
        assert!(waiting.contains(&format!("{}`{key}` is held by {what}", position(&fixture))), "{waited}");
        assert!(waiting.starts_with("rlock: waiting") && waiting.ends_with(&ends), "{waited}");
        assert!(busy.contains("gave up after 1.5s") && busy.contains(what), "{waited}");
    }
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "needs tmux"]
fn a_silent_store_is_reported_during_retries_and_gets_its_full_timeout() {
    let fixture = Fixture::new();
    fixture.freeze();
    let began = BootInstant::now();
    let done = fixture.run("job", &["--store-timeout", "4s", "--", "touch", "ran"]).done().code(69);
    assert!(BootInstant::now().since(began) >= Duration::from_secs(4));
    let lines: Vec<_> = done.stderr.lines().collect();
    let [while_tried, at_the_end] = lines[..] else { panic!("{done:?}") };
    assert!(while_tried.contains("did not answer in time; tried for 2s, "), "{while_tried}");
    assert!(while_tried.ends_with(" (see --store-timeout)"), "{while_tried}");
    assert!(at_the_end.starts_with("rlock: not run: "), "{at_the_end}");
    assert!(at_the_end.contains("; tried for 4s: check "), "{at_the_end}");
    // A terminal shows one status line, which is erased at the end.
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -k job --store-timeout 5s -- touch ran"#);
    let first = terminal.shows("; tried for ");
    until("the line changes", || terminal.shows("; tried for ") != first);
    assert!(terminal.shows("not run: ").contains("; tried for 5s"));
    assert_eq!(terminal.screen().matches("; tried for ").count(), 1, "{}", terminal.screen());
    fixture.thaw();
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "slow: takes 17 s"]
fn a_flapping_store_is_reported_once_a_minute() {
    let fixture = Fixture::new();
    let began = BootInstant::now();
    let holder = fixture.holder("job", &["--ttl", "1h", "--", "sleep", "1000"]);
    let waiter = fixture.through("sh", &["-c", "exec \"$R\" run -k job -- true 2> stderr"]).start();
    fixture.waiting("job", 1);
    let silences = || fixture.lines("stderr").iter().filter(|line| line.contains("; tried for ")).count();
    let requests = || fixture.server().calls("evalsha");
    fixture.freeze();
    until("the outage is reported", || silences() == 1);
    for _ in 0..2 {
        fixture.thaw();
        let before = requests();
        until("the store has answered", || requests() > before + 2);
        fixture.freeze();
        sleep(Duration::from_secs(5));
    }
    fixture.thaw();
    holder.signal(Signal::SIGTERM);
    holder.done().died(Signal::SIGTERM);
    waiter.done().is(0, "");
    let minutes = usize::try_from(BootInstant::now().since(began).as_secs() / 60).unwrap();
    assert!(silences() <= 1 + minutes, "{:?}", fixture.lines("stderr"));
}

#[test]
#[ignore = "needs tmux"]
fn a_wait_that_never_ends_by_itself_says_so_at_once() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["SET", "job", "x", "PX", "600000"]);
    let words = "never expires";
    let early = fixture.run("job", &["-w", "500ms", "--", "true"]).done().code(75).stderr;
    assert_eq!(early.lines().count(), 1, "{early}");
    fixture.redis::<()>(&["SET", "job", "x"]);
    let early = fixture.run("job", &["-w", "500ms", "--", "true"]).done().code(75).stderr;
    let [waiting, _] = early.lines().collect::<Vec<_>>()[..] else { panic!("{early}") };
    assert!(
        waiting.starts_with(&format!("rlock: waiting{}", position(&fixture))) && waiting.contains(words),
        "{early}"
    );
    fixture.run("job", &["-q", "-w", "500ms", "--", "true"]).done().assert_message(75, &["is held by"]);
    // On a terminal the warning stays above the status line.
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" run -k job -- echo it runs; echo rc=$?"#);
    terminal.shows(": held by ");
    assert_eq!(terminal.screen().matches(words).count(), 1, "{}", terminal.screen());
    fixture.redis::<()>(&["DEL", "job"]);
    terminal.shows("rc=0");
    assert!(terminal.screen().contains(words), "{}", terminal.screen());
}

#[test]
#[ignore = "needs Redis"]
fn a_clock_that_is_set_back_keeps_nobody_out_for_longer_than_a_ttl() {
    let fixture = Fixture::on(Server::with_own_clock(&[]));
    let line = "echo $$ > pid; exec sleep 1000";
    let run = fixture.run("job", &["--ttl", "6s", "--", "sh", "-c", line]).start();
    let pid = fixture.written("pid");
    fixture.server().set_clock(-300_000);
    run.crash();
    dies(&pid);
    // A dead waiter at the head costs its heartbeat, not the size of the clock step.
    let waiter = fixture.waiter("job", 1, &["-q", "--", "true"]);
    waiter.signal(Signal::SIGKILL);
    fixture.server().set_clock(-600_000);
    fixture.run("job", &["-q", "-w", "50s", "--", "true"]).done().is(0, "");
}

kit::long_forms![a_lost_wake_up_costs_at_most_a_refresh, a_wait_that_expires_without_any_reply_is_69_and_on_time];

#[test]
#[ignore = "needs Redis"]
fn an_export_that_is_refused_and_finds_no_key_is_77() {
    let fixture = Fixture::single();
    fixture.rlock(["export"]).done().code(1);
    fixture.rlock(["acquire", "--ttl=30s", "-kjob", "--log-entries=0"]).done().code(0);
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "resetkeys", "~other:*"]);
    fixture.rlock(["export"]).done().code(77);
}
