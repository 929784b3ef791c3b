//! What a server refuses, permanently or for now, and how the error explains it.

use std::io::Write;
use std::net::TcpListener;
use std::path::Path;
use std::thread;
use std::time::Duration;

use kit::{Calls as _, Server, TTL, acquire_request, ample, cut, id, key, open, promptly, renew_request};
use rlock::claim::{AcquireRequest, AcquireResult, Limit, RenewResult};
use rlock::net::cancel::Cancel;
use rlock::registry::Url;
use rlock::store::StoreErrorKind::{Indeterminate, Refused, Unavailable};
use rlock::store::{Backend, Options, StoreError};

use crate::store::support::{StoreExt as _, is_misconfigured};

fn run(server: &Server, command: &str) {
    crate::store::support::run(server, &command.split(' ').collect::<Vec<_>>());
}

/// Runs a command suggested by an error message, split as a shell would split it.
fn paste(server: &Server, command: &str) {
    redis::Cmd::new().arg(kit::pasted(command)).exec(&mut server.connect()).unwrap();
}

fn as_user(server: &Server, login: &str) -> Box<dyn Backend> {
    open(&format!("redis://{login}@127.0.0.1:{}", server.port())).0
}

fn refused<T: std::fmt::Debug>(reply: Result<T, StoreError>) -> String {
    expect!(reply, Err(StoreError { kind: Refused, text, .. }) => text)
}

fn unavailable<T: std::fmt::Debug>(reply: Result<T, StoreError>) -> String {
    expect!(reply, Err(StoreError { kind: Unavailable, text, .. }) => text)
}

/// Options that read the password from `file`.
fn with_file(file: &Path) -> Options {
    Options { password_file: Some(file.into()), ..Options::default() }
}

#[test]
#[ignore = "needs Redis"]
fn a_login_is_refused_in_the_servers_words() {
    let server = Server::with(&["user app on >pw ~* &* +@all", "user free on nopass ~* +@all"]);
    run(&server, "CONFIG SET requirepass secret");
    let mut none = open(&server.url()).0;
    assert!(refused(none.try_acquire("k", 1)).contains("wants a login"));
    assert!(refused(none.inspect(&key("k"), ample())).contains("--password-file"));
    for login in ["app:hunter2", "nobody:hunter2", ":hunter2", "app"] {
        let text = refused(as_user(&server, login).try_acquire("k", 1));
        assert!(text.contains("WRONGPASS invalid username-password pair") && !text.contains("hunter2"), "{text}");
    }
    for login in ["app:pw", ":secret", "free"] {
        as_user(&server, login).try_renew("k", 1).unwrap();
    }
    let text = refused(as_user(&Server::start(), ":hunter2").try_acquire("k", 1));
    assert!(text.contains("without any password") && !text.contains("hunter2"), "{text}");
}

#[test]
#[ignore = "needs Redis"]
fn a_password_is_never_echoed() {
    let dir = kit::tempdir();
    let file = dir.path().join("password");
    std::fs::write(&file, "hunter2-secret\n").unwrap();
    for (line, part) in
        [("rename-command AUTH \"\"", "unknown command 'AUTH'"), ("user app on >pw ~* &* +@all", "WRONGPASS")]
    {
        let server = Server::with(&[line]);
        for user in ["", "app@"] {
            let url = Url::parse(&format!("redis://{user}127.0.0.1:{}/3", server.port())).unwrap();
            let mut store = url.open(&with_file(&file), &Cancel::new().unwrap());
            let text = store.try_acquire("k", 1).unwrap_err().to_string();
            assert!(!text.contains("hunter2") && !text.contains("args beginning"), "{text}");
            // Redis 6 quotes with backticks.
            assert!(text.replace('`', "'").contains(part) || user.is_empty(), "{text}");
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_login_without_a_password_says_so() {
    let server = Server::with(&["user app on >pw ~* &* +@all"]);
    let text = refused(as_user(&server, "app").try_acquire("k", 1));
    assert!(text.contains("a user and no password") && text.contains("RLOCK_URL") && !text.contains("app"), "{text}");
    run(&server, "CONFIG SET requirepass secret");
    let text = refused(open(&server.url()).0.try_acquire("k", 1));
    assert!(text.contains("wants a login; pass") && !text.contains("multibulk"), "{text}");
}

#[test]
#[ignore = "needs Redis"]
fn the_acl_suggested_for_a_removal_suffices() {
    let server = Server::with(&["user app on >pw"]);
    for set in ["SET k x", "HSET k a b"] {
        run(&server, "DEL k");
        run(&server, set);
        let shown = open(&server.url()).0.status("k").foreign.unwrap();
        run(&server, "ACL SETUSER app reset on >pw");
        let mut app = as_user(&server, "app:pw");
        let text = refused(app.remove_foreign(&key("k"), &shown, ample()));
        paste(&server, rule(&text));
        assert_eq!(app.remove_foreign(&key("k"), &shown, ample()), Ok(true), "{text}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_acl_suggested_for_select_suffices() {
    let server = Server::with(&["user app on >pw ~* &* +@all -select"]);
    let url = format!("redis://app:pw@127.0.0.1:{}/3", server.port());
    let text = refused(open(&url).0.inspect(&key("k"), ample()));
    paste(&server, rule(&text));
    open(&url).0.status("k");
}

#[test]
#[ignore = "needs Redis"]
fn a_password_file_is_read_again_at_each_connect() {
    let server = Server::with(&["user app on >first ~* &* +@all"]);
    let dir = kit::tempdir();
    let file = dir.path().join("password");
    let url = Url::parse(&format!("redis://app@127.0.0.1:{}", server.port())).unwrap();
    let mut store = url.open(&with_file(&file), &Cancel::new().unwrap());
    let config = |store: &mut dyn Backend, part: &str| is_misconfigured(store.inspect(&key("k"), ample()), part);
    config(&mut *store, "No such file");
    std::fs::write(&file, "\n").unwrap();
    config(&mut *store, "has an empty line and no password; write");
    std::fs::write(&file, "x".repeat(16_385)).unwrap();
    config(&mut *store, "16384");
    std::fs::write(&file, "first\n").unwrap();
    store.status("k");
    run(&server, "ACL SETUSER app >second <first");
    std::fs::write(&file, "second").unwrap();
    cut(&server, store.as_ref());
    store.status("k");
    // Opening a FIFO would block until it has a writer.
    std::fs::remove_file(&file).unwrap();
    nix::unistd::mkfifo(&file, nix::sys::stat::Mode::S_IRWXU).unwrap();
    config(&mut *url.open(&with_file(&file), &Cancel::new().unwrap()), "not a regular file");
    // A file that once worked is probably being replaced, so the error is temporary.
    cut(&server, store.as_ref());
    assert!(unavailable(store.inspect(&key("k"), ample())).contains("not a regular file"));
    std::fs::remove_file(&file).unwrap();
    assert!(unavailable(store.inspect(&key("k"), ample())).contains("No such file"));
    std::fs::write(&file, "").unwrap();
    assert!(unavailable(store.inspect(&key("k"), ample())).contains("is empty; write"));
    std::fs::write(&file, "second").unwrap();
    store.status("k");
}

/// The ACL command that a refusal suggests.
fn rule(text: &str) -> &str {
    text.split("grant it with: ").nth(1).unwrap_or_else(|| panic!("no rule: {text}"))
}

/// Runs every operation, and passes its error, if any, to `check`.
fn every_operation(
    server: &Server,
    store: &mut dyn Backend,
    name: &str,
    check: &mut dyn FnMut(&str, Option<StoreError>),
) {
    let key = key(name);
    check("acquire", store.send_acquire(&key, &acquire_request(1, false), ample()).err());
    check("queue", store.send_acquire(&key, &acquire_request(2, true), ample()).err());
    check("busy", store.send_acquire(&key, &acquire_request(3, false), ample()).err());
    check("renew", store.send_renew(&key, &renew_request(1), ample()).err());
    // The wake-up is there already, so the wait needs no short deadline.
    server.query::<()>(&["RPUSH", &rlock::store::redis::layout::wake_key(&key, id(1)), "1"]);
    check("wait", store.wait_for(&key, id(1), ample()).err());
    check("inspect", store.inspect(&key, ample()).err());
    check("revoke", store.send_revoke(&key, id(1), TTL, ample()).err());
    check("release", store.send_release(&key, id(1), TTL, ample()).err());
    check("finish", store.send_finish(&key, id(2), Duration::ZERO, TTL, ample()).err());
    check(
        "share",
        store.send_acquire(&key, &AcquireRequest { limit: Limit::SHARED, ..acquire_request(4, false) }, ample()).err(),
    );
    check("release a share", store.send_release(&key, id(4), TTL, ample()).err());
}

#[test]
#[ignore = "needs Redis"]
fn the_suggested_acl_covers_exactly_the_key() {
    let server = Server::with(&["user app on >pw"]);
    for name in ["job:a", "a b*c", "{t}x", "root", "a;b|c&(d)<e>#~!", "it's \"$HOME\" `\\", "a\u{200b}b"] {
        run(&server, "ACL SETUSER app reset on >pw");
        let mut app = as_user(&server, "app:pw");
        let text = refused(app.try_acquire(name, 1));
        paste(&server, rule(&text));
        assert!(app.try_acquire(name, 1).is_ok(), "{text}");
        let text = refused(app.inspect(&key(name), ample()));
        paste(&server, rule(&text));
        every_operation(&server, &mut *app, name, &mut |what, error| assert_eq!(error, None, "{what} of {name}"));
        // Another key is not covered.
        let text = refused(app.try_acquire("other", 1));
        assert!(text.contains("'~other' '~other:rlock1:*'"), "{text}");
        let text = refused(app.wait_for(&key("other"), id(1), ample()));
        assert!(text.contains("~other:rlock1:*"), "{text}");
        refused(app.inspect(&key("other"), ample()));
        let text = refused(app.list(None, TTL, &mut |_, _| true));
        paste(&server, &rule(&text).replace(" '~*'", ""));
        // Keys that the user may not read are skipped.
        open(&server.url()).0.try_acquire("other", 1).unwrap();
        app.try_acquire(name, 5).unwrap();
        assert_eq!(app.names(None), [name]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn each_command_that_is_missing_is_a_refusal() {
    let server = Server::with(&["user app on >pw"]);
    let mut app = as_user(&server, "app:pw");
    let change = refused(app.try_acquire("k", 1));
    let inspect = refused(app.inspect(&key("k"), ample()));
    let change = rule(&change).to_owned();
    let inspect = rule(&inspect).to_owned();
    let args = change.split(' ').chain(inspect.split(' '));
    let mut commands: Vec<_> = args.filter_map(|word| word.strip_prefix('+')).collect();
    commands.sort_unstable();
    commands.dedup();
    for command in commands {
        run(&server, "FLUSHALL");
        paste(&server, &change);
        paste(&server, &inspect);
        run(&server, &format!("ACL SETUSER app -{command}"));
        let mut count = 0;
        every_operation(&server, &mut *app, "k", &mut |what, error| match error {
            None => {}
            Some(StoreError { kind: Refused, .. }) => count += 1,
            Some(other) => panic!("{what} without {command}: {other:?}"),
        });
        // The log and the wake-ups are best effort, and EVAL is needed only to load the script.
        let optional = matches!(command, "xadd" | "xtrim" | "rpush" | "eval");
        assert!(count > 0 || optional, "nothing is refused without {command}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_replica_and_a_demoted_master() {
    let master = Server::start();
    let server = Server::start();
    let mut store = open(&server.url()).0;
    store.try_acquire("k", 1).unwrap();
    run(&server, &format!("REPLICAOF 127.0.0.1 {}", master.port()));
    promptly("the replica follows", || {
        let info: String = redis::cmd("INFO").arg("replication").query(&mut server.connect()).unwrap();
        info.contains("master_link_status:up")
    });
    // The replica has lost the claim, but must not report it as gone.
    for _ in 0..2 {
        assert!(unavailable(store.try_renew("k", 1)).contains("READONLY"));
        assert!(!store.is_up());
    }
    unavailable(store.try_acquire("k", 1));
    unavailable(store.send_release(&key("k"), id(1), TTL, ample()));
    unavailable(store.send_revoke(&key("k"), id(1), TTL, ample()));
    unavailable(store.send_finish(&key("k"), id(1), TTL, TTL, ample()));
    assert!(unavailable(store.wait_for(&key("k"), id(1), ample())).contains("READONLY"));
    run(&master, "SET k x");
    promptly("the key is replicated", || store.status("k").foreign.is_some());
    let shown = store.status("k").foreign.unwrap();
    assert!(unavailable(store.remove_foreign(&key("k"), &shown, ample())).contains("READONLY"));
    // Nor may it report that the key has changed.
    run(&master, "SET k yy");
    promptly("the change is replicated", || store.status("k").foreign != Some(shown.clone()));
    unavailable(store.remove_foreign(&key("k"), &shown, ample()));
    run(&server, "REPLICAOF NO ONE");
    run(&server, "DEL k");
    store.acquire("k", 2);
}

#[test]
#[ignore = "needs Redis"]
fn a_server_out_of_memory_still_renews_and_releases() {
    let server = Server::with(&["maxmemory-policy noeviction"]);
    let mut store = open(&server.url()).0;
    store.try_acquire("k", 1).unwrap();
    run(&server, "CONFIG SET maxmemory 1");
    expect!(store.try_renew("k", 1), Ok(RenewResult::Renewed { .. }));
    match store.try_acquire("other", 2) {
        Ok(AcquireResult::Granted { .. }) => {}
        Err(StoreError { kind: Unavailable, text, .. }) => assert!(text.contains("OOM"), "{text}"),
        other => panic!("{other:?}"),
    }
    store.release("k", 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_server_that_is_loading_and_one_that_is_busy() {
    let server = Server::with(&[
        if Server::is_redis_6() { "" } else { "enable-debug-command yes" },
        "key-load-delay 10000",
        "rdbcompression no",
    ]);
    // A loading server answers after every 2 MiB.
    run(&server, "DEBUG POPULATE 200 key 100000");
    let mut store = open(&server.url()).0;
    let mut redis = server.connect();
    let reload = thread::spawn(move || redis::cmd("DEBUG").arg("RELOAD").exec(&mut redis));
    let text =
        promptly("the server is loading", || Some(store.try_acquire("k", 1)).filter(Result::is_err).map(unavailable));
    assert!(text.contains("LOADING"), "{text}");
    reload.join().unwrap().unwrap();
    store.try_acquire("k", 1).unwrap();

    run(&server, "CONFIG SET lua-time-limit 50");
    let mut redis = server.connect();
    let busy = thread::spawn(move || redis::cmd("EVAL").arg("while true do end").arg(0).exec(&mut redis));
    let is_busy = |reply| matches!(reply, Err(StoreError { kind: Unavailable, text, .. }) if text.contains("BUSY"));
    promptly("the server is busy", || is_busy(store.try_renew("k", 1)));
    run(&server, "SCRIPT KILL");
    assert!(busy.join().unwrap().is_err());
    store.try_renew("k", 1).unwrap();
}

#[test]
#[ignore = "needs Redis"]
fn a_server_with_no_room_for_another_client() {
    let server = Server::start();
    let mut store = open(&server.url()).0;
    store.status("k");
    cut(&server, store.as_ref());
    let mut held = server.connect();
    redis::cmd("CONFIG").arg(&["SET", "maxclients", "1"]).exec(&mut held).unwrap();
    match store.try_acquire("k", 1) {
        // The reply may be lost in the reset that follows it.
        Err(StoreError { kind: Unavailable, text, .. }) => assert!(text.contains("max number of clients"), "{text}"),
        Err(StoreError { kind: Indeterminate, .. }) => {}
        other => panic!("{other:?}"),
    }
}

#[test]
fn something_that_is_not_redis() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for client in listener.incoming() {
            client.unwrap().write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n").unwrap();
        }
    });
    is_misconfigured(open(&url).0.try_acquire("k", 1), "does not speak the Redis protocol");
}
