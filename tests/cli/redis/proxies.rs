//! Proxies, and servers without MULTI and SCAN.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use kit::{Fate, Killed, Proxy, Quorum, Server, free_port, until};

use super::Fixture;

/// A twemproxy that shards keys across three servers.
struct Twemproxy {
    _child: Killed,
    url: String,
    _servers: [Server; 2],
    _dir: tempfile::TempDir,
}

impl Twemproxy {
    /// The fixture's server is one of the three.
    fn before(fixture: &Fixture) -> Self {
        let servers = [Server::start(), Server::start()];
        let dir = kit::tempdir();
        let ports = [fixture.server().port(), servers[0].port(), servers[1].port()];
        // twemproxy shards by server name, so keys land alike in every run.
        let [one, two, three] = ports.map(|port| format!("127.0.0.1:{port}:1"));
        // Another process may take a port before twemproxy binds it.
        for _ in 0..5 {
            let port = free_port();
            let config = format!(
                "pool:\n  listen: 127.0.0.1:{port}\n  hash: fnv1a_64\n  distribution: ketama\n  redis: true\n  servers:\n  \
                 - {one} one\n  - {two} two\n  - {three} three\n"
            );
            let file = dir.path().join("twemproxy.yml");
            std::fs::write(&file, config).unwrap();
            let mut proxy = Command::new("nutcracker");
            proxy.arg("-c").arg(&file).args(["-a", "127.0.0.1", "-s", &free_port().to_string()]);
            proxy.arg("-o").arg(dir.path().join("log")).stdout(Stdio::null()).stderr(Stdio::null());
            let mut child =
                Killed(proxy.spawn().expect("nutcracker must be installed; scripts/test.sh --install does that"));
            let is_up = until("twemproxy listens or ends", || {
                let is_open = TcpStream::connect(("127.0.0.1", port)).is_ok();
                (is_open || child.0.try_wait().unwrap().is_some()).then_some(is_open)
            });
            if is_up && child.0.try_wait().unwrap().is_none() {
                return Self { _child: child, url: format!("redis://127.0.0.1:{port}"), _servers: servers, _dir: dir };
            }
        }
        panic!("twemproxy does not start");
    }

    /// Runs redis-cli. The redis crate would first identify itself, which twemproxy rejects.
    fn cli(&self, args: &[&str]) -> String {
        let port = self.url.rsplit(':').next().unwrap();
        let mut cli = Command::new("redis-cli");
        cli.args(["-p", port]).args(args);
        kit::Cmd(cli).done().stdout.trim().to_owned()
    }
}

/// Inspecting and releasing work at `url`, and `list` explains what it needs.
fn all_but_list_works(fixture: &Fixture, url: &str) {
    let rlock = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", url);
    let run = |key: &str, args: &[&str]| fixture.run(key, args).env("RLOCK_URL", url);
    let inspect = |key: &str| rlock(&["inspect", "--json", key]).done().json().remove(0);
    let held = |key: &str| until("it is held", || inspect(key)["holders"][0]["pid"].as_i64());

    let holder = run("job", &["--", "sleep", "100"]).start();
    assert_eq!(held("job"), i64::from(holder.pid().as_raw()));
    let waiter = run("job", &["-q", "--", "true"]).start();
    until("it waits", || inspect("job")["queue"][0]["pid"] == waiter.pid().as_raw());
    let ms = rlock(&["ttl", "--ms", "job"]).done().code(0).stdout;
    assert!((1..=30_000).contains(&ms.trim().parse::<u32>().unwrap()), "{ms}");
    rlock(&["list"]).done().assert_message(78, &["SCAN, which list needs", "name the server behind it with --url"]);
    assert!(rlock(&["inspect", "other", "job"]).done().code(1).stdout.contains("other\n"));

    rlock(&["force-release", "--yes", "job"]).done().assert_message(0, &["was held by"]);
    holder.done().assert_own_message(79, &["force-release"]);
    waiter.done().is(0, "");

    let holder = run("job", &["--", "sleep", "100"]).start();
    held("job");
    rlock(&["force-release", "--yes", "--now", "job"]).done().assert_message(0, &["freed at once"]);
    holder.done().assert_own_message(79, &["the lease is lost"]);
}

#[test]
#[ignore = "needs twemproxy"]
fn all_but_list_works_through_a_twemproxy() {
    let fixture = Fixture::single();
    let proxy = Twemproxy::before(&fixture);
    all_but_list_works(&fixture, &proxy.url);
    let rlock = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", &proxy.url);
    // A run looks at a foreign key once and describes it.
    for words in [&["HSET", "hash", "a", "b"][..], &["RPUSH", "list", "a"], &["SET", "string", "a"]] {
        proxy.cli(words);
    }
    rlock(&["run", "-n", "-k", "hash", "--", "true"])
        .done()
        .assert_message(75, &["another program's hash with 1 field"]);
    let shown = rlock(&["inspect", "hash", "list", "string"]).done().code(0).stdout;
    for words in ["a=b", "another program's list with 1 element", "value   a\n"] {
        assert!(shown.contains(words), "{words}: {shown}");
    }
    let said = rlock(&["force-release", "--yes", "--now", "hash"]).done().code(0).stderr;
    assert!(said.starts_with("rlock: removed `hash`, which was another program's hash"), "{said}");
    assert!(said.lines().count() == 2 && said.contains("`hash:rlock1:log:{hash}`"), "{said}");
}

/// twemproxy routes a direct request for a side key by that key's own name.
#[test]
#[ignore = "needs twemproxy"]
fn a_side_key_is_read_where_its_lock_is_kept() {
    let fixture = Fixture::single();
    let proxy = Twemproxy::before(&fixture);
    let rlock = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", &proxy.url);
    // Chosen to hash to different servers.
    let key = "job";
    let queue = "job:rlock1:queue:{job}";
    let _holder = rlock(&["run", "-k", key, "--", "sleep", "100"]).start();
    until("it is held", || proxy.cli(&["EXISTS", key]) == "1");
    let _waiter = rlock(&["run", "-q", "-k", key, "--", "true"]).start();
    let waits = "return redis.call('ZCARD', KEYS[1] .. ':rlock1:queue:{job}')";
    until("it waits", || proxy.cli(&["EVAL", waits, "1", key]) == "1");
    assert_eq!(proxy.cli(&["ZCARD", queue]), "0", "the key was chosen wrongly");
    assert!(rlock(&["inspect", key]).done().code(0).stdout.contains("queue   1. "));
}

/// Like a proxy that replies with an error to unsupported commands.
#[test]
#[ignore = "needs Redis"]
fn all_but_list_works_without_multi_and_scan() {
    let lines = ["MULTI", "EXEC", "SCAN"].map(|word| format!("rename-command {word} \"\""));
    let fixture = Fixture::on(Server::with(&lines.each_ref().map(String::as_str)));
    let url = fixture.url();
    all_but_list_works(&fixture, &url);
}

fn has(request: &[u8], word: &str) -> bool {
    String::from_utf8_lossy(request).contains(&format!("\r\n{word}\r\n"))
}

/// A read-only user may be unable to run scripts, so a closed connection must not trigger the script fallback.
#[test]
#[ignore = "needs Redis"]
fn a_closed_connection_is_not_mistaken_for_a_proxy() {
    let fixture = Fixture::single();
    let _holder = fixture.holder("job", &["--", "sleep", "100"]);
    let rights = ["+@read", "+multi", "+exec", "+time", "+scan", "+ping", "-@scripting"];
    let user = ["ACL", "SETUSER", "looker", "on", ">pw", "~*"];
    fixture.redis::<()>(&[&user[..], &rights].concat());
    fixture.secret("pw", "pw");
    for count in 0..3 {
        for args in [&["inspect", "job"][..], &["ttl", "job"], &["list"]] {
            let args = [&["--password-file", "pw"], args].concat();
            let proxy = Proxy::on_requests(fixture.server().port(), move |connection, request| {
                if connection <= count && !has(request, "AUTH") { Fate::Close } else { Fate::Pass }
            });
            let url = format!("redis://looker@127.0.0.1:{}", proxy.port());
            let done = fixture.rlock(&args).env("RLOCK_URL", url).done().code(0);
            assert!(!done.stdout.is_empty() && done.stderr.is_empty(), "{count}, {args:?}: {done:?}");
        }
    }
}

#[test]
#[ignore = "needs twemproxy"]
fn doctor_says_what_twemproxy_lacks_and_hides() {
    let fixture = Fixture::new();
    let proxy = Twemproxy::before(&fixture);
    let done = fixture.rlock(["doctor", "--url", &proxy.url]).done();
    done.assert_message(78, &["INFO is missing", "name the server behind it"]);
    assert!(done.stdout.contains("note: the server lacks BLPOP, EXEC, MULTI"), "{done:?}");
}

/// The replies are those of Redis 5.0.14.
#[test]
#[ignore = "needs Redis"]
fn a_server_older_than_redis_6_works_with_one_warning() {
    let no_info = "-NOPERM no\r\n";
    let info = "$37\r\n# Server\r\nredis_version:5.0.14\r\nx:y\r\n\r\n";
    for (about, name) in [(info, "is Redis 5.0.14, older than Redis 6.0: "), (no_info, "is older than Redis 6.0: ")] {
        let fixture = Fixture::single();
        // How often each claim has listened.
        let pops: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
        let counts = Arc::clone(&pops);
        let proxy = Proxy::on_requests(fixture.server().port(), move |_, request| {
            if has(request, "BLPOP") {
                let list = String::from_utf8_lossy(request).split("\r\n").nth(4).unwrap().to_owned();
                *counts.lock().unwrap().entry(list).or_default() += 1;
                return Fate::Reply("-ERR timeout is not an integer or out of range\r\n");
            }
            if has(request, "TRACKING") {
                return Fate::Reply("-ERR unknown command\r\n-ERR unknown subcommand\r\n");
            }
            if has(request, "HELLO") {
                return Fate::Reply("-ERR unknown command\r\n");
            }
            if has(request, "INFO") { Fate::Reply(about) } else { Fate::Pass }
        });
        let url = proxy.url();
        fixture.fifo("go");
        let holder = fixture.run("job", &["--", "sh", "-c", "read x < go"]).env("RLOCK_URL", &url).start();
        fixture.held("job");
        let waiter = fixture.run("job", &["-q", "--", "true"]).env("RLOCK_URL", &url).start();
        until("both have listened again and again", || {
            let pops = pops.lock().unwrap();
            pops.len() == 2 && pops.values().all(|count| *count > 1)
        });
        for args in [&["inspect", "job"][..], &["ttl", "job"], &["list"]] {
            let done = fixture.rlock(args).env("RLOCK_URL", &url).done().code(0);
            assert_eq!(done.stderr, "", "{args:?}");
        }
        fixture.go();
        let way_out = "use Redis 6.0 or Valkey 7.2, or newer";
        holder.done().assert_message(0, &[name, "a key passes up to 1s late", way_out]);
        waiter.done().assert_message(0, &[name, way_out]);
    }
}

/// A quorum renews its keys one by one. One round takes 20 x 120 ms, but is due every 2 s.
#[test]
#[ignore = "needs Redis"]
fn a_set_that_cannot_be_renewed_in_time_is_given_up() {
    let fixture = kit::Fixture::<Quorum<3>>::new();
    let slowly = |server: &Server| {
        Proxy::on_requests(server.port(), |_, request| {
            // Delayed releases would take 2.4 s of the 3 s that rlock gives them, which leaves no room for a stall.
            if !String::from_utf8_lossy(request).contains("\r\ndrop ") {
                std::thread::sleep(std::time::Duration::from_millis(120));
            }
            Fate::Pass
        })
    };
    let proxies: Vec<_> = fixture.store.servers().iter().map(slowly).collect();
    let url = proxies.iter().map(Proxy::url).collect::<Vec<_>>().join(" ") + "?quorum-max-ttl=0";
    let mut run = fixture.rlock(["run", "-q", "--url", &url, "--ttl=6s", "--store-timeout=6s", "-c", "touch ran"]);
    run.0.args((0..20).map(|key| format!("-k{key}")));
    run.done().assert_message(69, &["too slow", "not run", "--ttl"]);
    assert!(fixture.keys().is_empty() && !fixture.path("ran").exists());
}
