//! rlock's own exit codes, for a wrong command line, configuration or store.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use kit::{Done, Running, full_pipe};
use rlock::clock::BootInstant;

use crate::cli::program;
use crate::cli::support::socket_server::Server;

/// rlock without a store, with this environment.
fn rlock(args: &[&str], environment: &[(&str, &str)]) -> Done {
    let mut command = kit::rlock(args).under(&["setsid", "--wait"]);
    command.0.envs(environment.iter().copied());
    command.done()
}

#[test]
fn a_wrong_command_line_is_64_and_one_line() {
    rlock(&["run", "-k", "a", "-F", "x"], &[]).assert_only_message(64, "-F is a flock option: omit it");
    rlock(&["inspect"], &[]).assert_only_message(64, "try: rlock inspect --help");
    rlock(&["run", "-k", "a", "--tll", "3s", "x"], &[])
        .assert_only_message(64, "a similar option exists: '--ttl'; try: rlock run --help");
    rlock(&["run", "-k", "a", "--ttl", "0", "x"], &[]).assert_only_message(64, "give a duration from 2s to 24h");
    rlock(&["run", "-k", "a", "--permits=0", "x"], &[]).assert_only_message(64, "not a number of holders");
    rlock(&["run", "-k", "a", "-n", "-w", "3", "x"], &[]).assert_only_message(64, "cannot be used with");
    rlock(&["inspect", "a}b"], &[]).assert_only_message(64, "the key `a}b` has a brace");
    rlock(&["--url", "redis://u:hunter2@h", "list"], &[]).assert_only_message(64, "--password-file");
    rlock(&["--url", "gopher://h", "list"], &[]).assert_only_message(64, "--url: the URL ");
}

#[test]
fn without_arguments_the_short_help_is_shown_as_an_error() {
    let help = rlock(&["-h"], &[]).stdout;
    let ended = rlock(&[], &[]);
    assert_eq!((ended.status.code(), ended.stdout.as_str(), ended.stderr), (Some(64), "", help), "its code and text");
}

#[test]
fn an_empty_variable_is_78_whichever_it_is() {
    for (name, way_out) in
        [("RLOCK_URL", "give a URL, as in redis://db1, or unset it"), ("RLOCK_CONFIG", "name a file, or unset it")]
    {
        for args in [&["list"][..], &["run", "-k", "k", "--", "true"]] {
            let ended = rlock(args, &[(name, "")]);
            ended.assert_only_message(78, &format!("{name} is empty; {way_out}"));
        }
    }
    rlock(&["list", "--url", ""], &[]).assert_only_message(64, "--url");
    rlock(&["list", "--config", ""], &[]).assert_only_message(64, "--config");
}

#[test]
fn help_and_version_go_to_stdout() {
    for args in [&["--help"][..], &["-h"], &["run", "--help"], &["--version"], &["force-release", "-h"]] {
        let ended = rlock(args, &[("RLOCK_URL", "redis://u:hunter2@h")]);
        assert!(ended.status.code() == Some(0) && ended.stderr.is_empty() && !ended.stdout.is_empty(), "{ended:?}");
        assert!(!ended.stdout.contains("hunter2"), "{ended:?}");
    }
}

#[test]
fn a_wrong_configuration_is_78() {
    let dir = kit::tempdir();
    let file = dir.path().join("config.toml");
    let file = file.to_str().unwrap();
    std::fs::write(file, "url = 'redis://h'\n\nttl = 'soon'\ntll = 3\n").unwrap();
    rlock(&["list"], &[("RLOCK_URL", "gopher://u:hunter2@h")]).assert_only_message(78, "RLOCK_URL: the URL ");
    rlock(&["acquire", "--ttl=30s", "-kk"], &[("RLOCK_CONFIG", file)])
        .assert_only_message(78, &format!("{file}:4: unknown setting `tll`"));
    rlock(&["acquire", "--ttl=30s", "-kk", "--config", file], &[])
        .assert_only_message(78, &format!("{file}:4: unknown setting `tll`"));
    rlock(&["--config", "/proc/nonexistent/x", "list"], &[]).assert_only_message(78, "cannot read /proc/nonexistent/x");
    // A pipe would wait for a writer.
    let pipe = dir.path().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let pipe = pipe.to_str().unwrap();
    rlock(&["--config", pipe, "list"], &[])
        .assert_only_message(78, &format!("cannot read {pipe}: it is not a regular file; correct"));
    rlock(&["--config", "/", "list"], &[]).assert_only_message(78, "cannot read /: it is a directory; correct");
    rlock(&["--password-file", "/proc/nonexistent/x", "list"], &[("RLOCK_URL", "redis://h")])
        .assert_only_message(78, "/proc/nonexistent/x");
    std::fs::write(file, "url = 'redis://h'\n\nttl = 'soon'\n").unwrap();
    rlock(&["--config", file, "run", "-k", "k", "x"], &[])
        .assert_only_message(78, &format!("{file}:3: `ttl` `soon` is not a duration"));
}

#[test]
fn a_dead_or_silent_store_is_69_in_time() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("redis://{}", silent.local_addr().unwrap());
    for url in ["redis://127.0.0.1:1", silent.as_str(), "unix:///proc/nonexistent/redis.sock"] {
        for args in [&["inspect", "k"][..], &["list"], &["ttl", "k"], &["force-release", "-y", "k"]] {
            let start = BootInstant::now();
            let args = [&["--url", url, "--store-timeout", "0.5"], args].concat();
            rlock(&args, &[]).assert_only_message(69, "no answer within 500ms");
            let took = BootInstant::now().since(start);
            let in_time = Duration::from_millis(500)..kit::allowed(Duration::from_secs(3));
            assert!(in_time.contains(&took), "{took:?}: {args:?}");
        }
    }
}

/// Retries back off even in the last millisecond before the timeout.
#[test]
fn a_store_that_refuses_at_once_is_retried_with_backoff() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    thread::spawn(move || {
        for _ in listener.incoming() {
            count.fetch_add(1, Relaxed);
        }
    });
    for _ in 0..8 {
        let before = asked.load(Relaxed);
        rlock(&["--url", &url, "--store-timeout", "0.31", "ttl", "k"], &[])
            .assert_only_message(69, "no answer within 310ms");
        // At 0, 50 and 150 ms, plus one TLS probe; the next retry would be past the timeout.
        assert!((1..=4).contains(&(asked.load(Relaxed) - before)), "{asked:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_refused_login_is_77() {
    let server = Server(kit::Server::with(&["requirepass hunter2"]));
    server.rlock(&["inspect", "k"]).assert_only_message(77, "--password-file");
    let file = server.0.socket().with_file_name("password");
    std::fs::write(&file, "wrong-one\n").unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let args = ["--password-file", file.to_str().unwrap(), "inspect", "k"];
    let refused = server.rlock(&args);
    refused.assert_only_message(77, "");
    assert!(!refused.stderr.contains("wrong-one"), "{refused:?}");
    std::fs::write(&file, "hunter2\n").unwrap();
    server
        .rlock(&args)
        .is(1, &format!("k\n  store   {}\n  free\n  note    the log has no run of this key\n", server.url()));
}

#[test]
fn a_stderr_that_nobody_reads_holds_nothing_up() {
    let (_reader, writer) = full_pipe();
    let start = BootInstant::now();
    Running::from(kit::isolated(program()).arg("frobnicate").stderr(writer).spawn().unwrap()).done().code(64);
    assert!(BootInstant::now().since(start) < Duration::from_secs(10));
}

kit::long_forms![a_dead_or_silent_store_is_69_in_time];
