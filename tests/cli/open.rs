//! A last word, and a renewal, on what is open: nothing new is to be had any more, and the key is given back all the
//! same.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::spawn;
use std::time::Duration;

use kit::{Running, copied, until};
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use super::Stage;

/// What is done to a server.
pub(super) type Act = fn(&Stage);

/// What a server does not grant any more, and how that ends.
pub(super) const DENIALS: [(Act, Act); 2] = [
    (
        |stage| stage.redis(&["CONFIG", "SET", "requirepass", "new"]),
        |stage| stage.redis(&["CONFIG", "SET", "requirepass", ""]),
    ),
    (
        |stage| {
            let open = stage.redis::<String>(&["CLIENT", "LIST"]).lines().count().to_string();
            stage.redis::<()>(&["CONFIG", "SET", "maxclients", &open]);
        },
        |stage| stage.redis(&["CONFIG", "SET", "maxclients", "10000"]),
    ),
];

pub(super) fn clients(stage: &Stage) -> Vec<String> {
    stage.redis::<String>(&["CLIENT", "LIST"]).lines().map(Into::into).collect()
}

/// Waits until somebody listens for a call, on the connection with this id.
fn listener(stage: &Stage) -> String {
    until("somebody listens", || {
        let clients = clients(stage);
        let listens = clients.iter().find(|client| client.contains(" flags=b ") && client.contains(" cmd=blpop "))?;
        Some(listens.split([' ', '=']).nth(1)?.to_owned())
    })
}

fn holder(stage: &Stage, words: &[&str]) -> Running {
    if !stage.path("go").exists() {
        mkfifo(&stage.path("go"), Mode::S_IRWXU).unwrap();
    }
    let run = stage.run("job", &[words, &["--", "sh", "-c", "read x < go"]].concat()).start();
    stage.held("job");
    listener(stage);
    run
}

fn let_it_end(stage: &Stage) {
    fs::write(stage.path("go"), "x\n").unwrap();
}

#[test]
fn a_release_needs_no_new_login_and_no_new_connection() {
    for (deny, allow) in DENIALS {
        let stage = Stage::new();
        let run = holder(&stage, &[]);
        assert_eq!(clients(&stage).len(), 4, "two of rlock's, two of ours");
        deny(&stage);
        let_it_end(&stage);
        run.done().is(0, "");
        allow(&stage);
        assert!(!stage.is_held("job"));

        let run = holder(&stage, &["--ttl", "30s", "--hold-at-least", "9s"]);
        deny(&stage);
        let_it_end(&stage);
        run.done().is(0, "");
        allow(&stage);
        assert!(stage.left("job") < Duration::from_secs(9), "it is kept, and not for the rest of its lease");
    }
}

#[test]
fn a_renewal_needs_no_new_login_and_no_new_connection() {
    for (deny, allow) in DENIALS {
        let stage = Stage::new();
        let run = holder(&stage, &["--ttl", "3s"]);
        deny(&stage);
        // The place that this leaves is taken before the next listener has it.
        stage.redis::<i64>(&["CLIENT", "KILL", "ID", &listener(&stage)]);
        deny(&stage);
        let mut ends = vec![stage.held("job").until_ms];
        until("it is renewed often", || {
            let end = stage.held("job").until_ms;
            if ends.last() != Some(&end) {
                ends.push(end);
            }
            (ends.len() > 5).then_some(())
        });
        let_it_end(&stage);
        run.done().is(0, "");
        allow(&stage);
        assert!(!stage.is_held("job"));
    }
}

#[test]
fn a_waiter_that_is_stopped_leaves_no_ghost_where_it_has_but_one_connection() {
    for (deny, allow) in DENIALS {
        let stage = Stage::new();
        let run = holder(&stage, &[]);
        let waiter = stage.run("job", &["-q", "--", "touch", "ran"]).start();
        stage.waiting("job", 1);
        until("both listen", || {
            (clients(&stage).iter().filter(|client| client.contains(" flags=b ")).count() == 2).then_some(())
        });
        deny(&stage);
        waiter.signal(Signal::SIGTERM);
        waiter.done().died(Signal::SIGTERM);
        allow(&stage);
        let look = stage.look("job");
        assert!(look.queue.is_empty(), "{look:?}");
        let_it_end(&stage);
        run.done().is(0, "");
    }
}

/// In a mount namespace where `store` is a name of this host, and no more when `hosts` is emptied.
#[test]
fn an_address_that_was_right_is_kept_while_its_name_is_not_found() {
    let stage = Stage::new();
    fs::write(stage.path("hosts"), "127.0.0.1 store\n").unwrap();
    fs::write(stage.path("nsswitch"), "hosts: files\npasswd: files\n").unwrap();
    let script = "mount --bind hosts /etc/hosts && mount --bind nsswitch /etc/nsswitch.conf && \
                  exec \"$R\" run -k job --ttl 3s -- sh -c 'read x < go'";
    mkfifo(&stage.path("go"), Mode::S_IRWXU).unwrap();
    let url = format!("redis://store:{}", stage.server().port());
    let words = ["--mount", "--propagation", "private", "sh", "-c", script];
    let run = stage.through("unshare", &words).env("RLOCK_URL", url).start();
    let first = stage.held("job").until_ms;
    listener(&stage);
    // In place: the file is what is mounted.
    fs::write(stage.path("hosts"), "").unwrap();
    stage.redis::<i64>(&["CLIENT", "KILL", "TYPE", "normal"]);
    until("it is renewed", || (stage.held("job").until_ms > first + 4_000).then_some(()));
    let_it_end(&stage);
    run.done().is(0, "");
    assert!(!stage.is_held("job"));
}

#[test]
fn a_release_needs_no_new_thread() {
    let stage = Stage::new();
    copied(env!("CARGO_BIN_EXE_rlock"), &stage.path("rlock"));
    let (out, go) = (stage.path("go"), stage.path("rlock"));
    mkfifo(&out, Mode::S_IRWXU).unwrap();
    for path in [stage.dir.path(), &out, &go] {
        std::os::unix::fs::chown(path, Some(64_555), Some(64_555)).unwrap();
    }
    let url = format!("redis://localhost:{}", stage.server().port());
    let words = ["--reuid=64555", "--regid=64555", "--clear-groups", "./rlock", "run", "-k", "job", "--", "sh", "-c"];
    let run = stage.through("setpriv", &[&words[..], &["read x < go"]].concat()).env("RLOCK_URL", url).start();
    stage.held("job");
    listener(&stage);
    let pid = run.pid().to_string();
    let limited = Command::new("setpriv").args(&words[..3]).args(["prlimit", "--nproc=1", "--pid", &pid]).status();
    let limited = limited.unwrap();
    assert!(limited.success());
    let_it_end(&stage);
    run.done().is(0, "");
    assert!(!stage.is_held("job"));
}

/// What becomes of an answer.
pub(super) enum Fate {
    Passed,
    Swallowed,
    /// The connection is closed after it.
    Last,
}

/// The URL of a way to the server on which `judge` says what becomes of each answer. Its threads end with the connections.
pub(super) fn way(stage: &Stage, judge: impl Fn(&[u8]) -> Fate + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let (server, judge) = (stage.server().port(), Arc::new(judge));
    spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", server)).unwrap();
            for (mut from, mut to, is_answer) in [
                (client.try_clone().unwrap(), server.try_clone().unwrap(), false),
                (server.try_clone().unwrap(), client.try_clone().unwrap(), true),
            ] {
                let judge = Arc::clone(&judge);
                spawn(move || {
                    let mut bytes = [0; 4096];
                    while let Ok(count @ 1..) = from.read(&mut bytes) {
                        let fate = if is_answer { judge(&bytes[..count]) } else { Fate::Passed };
                        let is_passed = !matches!(fate, Fate::Swallowed);
                        if is_passed && to.write_all(&bytes[..count]).is_err() || matches!(fate, Fate::Last) {
                            break;
                        }
                    }
                    for end in [from, to] {
                        let _ = end.shutdown(Shutdown::Both);
                    }
                });
            }
        }
    });
    url
}

#[test]
fn a_grant_whose_answer_was_lost_is_given_back_by_who_hears_of_its_end() {
    let stage = Stage::new();
    let swallows = Arc::new(AtomicBool::new(true));
    let switch = Arc::clone(&swallows);
    let url = way(&stage, move |_| if switch.load(Ordering::SeqCst) { Fate::Swallowed } else { Fate::Passed });
    // The server knows the script from here on: the answer that it does not would be swallowed too.
    stage.run("other", &["--", "true"]).done().is(0, "");
    let waiter = stage.run("job", &["-q", "--ttl", "1h", "--", "touch", "ran"]).env("RLOCK_URL", url).start();
    stage.held("job");
    let force = stage.rlock(["force-release", "-q", "--yes", "job"]).start();
    until("it is condemned", || (!stage.look("job").condemned.is_empty()).then_some(()));
    swallows.store(false, Ordering::SeqCst);
    waiter.done().says(75, &["force-release"]);
    force.done().says(0, &["was held by", "it is free"]);
    assert!(!stage.is_held("job") && !stage.path("ran").exists());
}
