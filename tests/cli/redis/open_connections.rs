//! Release and renewal use resources that are already open, so they work when no new ones are available.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kit::{Fate, Proxy, Running, copied, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::RLOCK;

/// A change to the server.
pub(super) type Act = fn(&Fixture);

/// Ways for a server to deny new connections, each with its undo.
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

fn clients(stage: &Fixture) -> Vec<String> {
    stage.redis::<String>(&["CLIENT", "LIST"]).lines().map(Into::into).collect()
}

/// Whether a client waits for a wake-up: blocked in BLPOP, or tracking its keys.
fn listens(client: &str) -> bool {
    client.contains(" flags=b") && client.contains(" cmd=blpop ") || client.contains(" flags=t")
}

/// Waits until a client listens; returns its connection id.
fn listener(stage: &Fixture) -> String {
    until("somebody listens", || {
        let client = clients(stage).into_iter().find(|client| listens(client))?;
        Some(client.split([' ', '=']).nth(1)?.to_owned())
    })
}

fn holder(stage: &Fixture, words: &[&str]) -> Running {
    let run = stage.holder_until_go(words);
    listener(stage);
    run
}

/// Waits until `count` clients listen.
pub(super) fn listening(stage: &Fixture, count: usize) {
    until("they listen", || clients(stage).iter().filter(|client| listens(client)).count() == count);
}

#[test]
fn a_release_needs_no_new_login_and_no_new_connection() {
    for (deny, allow) in DENIALS {
        let stage = Fixture::new();
        let run = holder(&stage, &[]);
        let is_peer = |client: &&String| client.contains(" flags=S ") || client.contains(" name=sentinel-");
        assert_eq!(clients(&stage).iter().filter(|client| !is_peer(client)).count(), 4, "two of rlock's, two of ours");
        deny(&stage);
        stage.go();
        run.done().is(0, "");
        allow(&stage);
        assert!(!stage.is_held("job"));

        let run = holder(&stage, &["--ttl", "30s", "--hold-at-least", "9s"]);
        deny(&stage);
        stage.go();
        run.done().is(0, "");
        allow(&stage);
        assert!(stage.left("job") < Duration::from_secs(9), "it is kept, and not for the rest of its lease");
    }
}

#[test]
fn a_renewal_needs_no_new_login_and_no_new_connection() {
    for (deny, allow) in DENIALS {
        let stage = Fixture::new();
        let run = holder(&stage, &["--ttl", "3s"]);
        deny(&stage);
        // Remove the freed connection slot before the next listener can take it.
        stage.redis::<i64>(&["CLIENT", "KILL", "ID", &listener(&stage)]);
        deny(&stage);
        let mut ends = vec![stage.held("job").until_ms];
        until("it is renewed often", || {
            let end = stage.held("job").until_ms;
            if ends.last() != Some(&end) {
                ends.push(end);
            }
            ends.len() > 5
        });
        stage.go();
        run.done().is(0, "");
        allow(&stage);
        assert!(!stage.is_held("job"));
    }
}

#[test]
fn a_terminated_waiter_with_only_one_connection_leaves_no_ghost() {
    for (deny, allow) in DENIALS {
        let stage = Fixture::new();
        let run = holder(&stage, &[]);
        let waiter = stage.waiter("job", 1, &["-q", "--", "touch", "ran"]);
        listening(&stage, 1 + usize::from(stage.can().ordered));
        deny(&stage);
        waiter.signal(Signal::SIGTERM);
        waiter.done().died(Signal::SIGTERM);
        allow(&stage);
        let look = stage.look("job");
        assert!(look.queue.is_empty(), "{look:?}");
        stage.go();
        run.done().is(0, "");
    }
}

/// Runs in a mount namespace in which `store` resolves to this host until `hosts` is emptied.
#[test]
fn the_last_good_address_is_used_while_lookups_fail() {
    let stage = Fixture::single();
    stage.write("hosts", "127.0.0.1 store\n");
    stage.write("nsswitch", "hosts: files\npasswd: files\n");
    let script = "mount --bind hosts /etc/hosts && mount --bind nsswitch /etc/nsswitch.conf && \
                  exec \"$R\" run -k job --ttl 3s -- sh -c 'read x < go'";
    stage.fifo("go");
    let url = format!("redis://store:{}", stage.server().port());
    let words = ["--mount", "--propagation", "private", "sh", "-c", script];
    let run = stage.through("unshare", &words).env("RLOCK_URL", url).start();
    let first = stage.held("job").until_ms;
    listener(&stage);
    // Truncate in place: the file is bind-mounted.
    stage.write("hosts", "");
    stage.redis::<i64>(&["CLIENT", "KILL", "TYPE", "normal"]);
    until("it is renewed", || stage.held("job").until_ms > first + 4_000);
    stage.go();
    run.done().is(0, "");
    assert!(!stage.is_held("job"));
}

#[test]
fn a_release_needs_no_new_thread() {
    let stage = Fixture::single();
    copied(RLOCK, &stage.path("rlock"));
    stage.fifo("go");
    for path in [stage.dir.path(), &stage.path("go"), &stage.path("rlock")] {
        std::os::unix::fs::chown(path, Some(64_555), Some(64_555)).unwrap();
    }
    let url = format!("redis://localhost:{}", stage.server().port());
    let words = ["--reuid=64555", "--regid=64555", "--clear-groups", "./rlock", "run", "-k", "job", "--", "sh", "-c"];
    let run = stage.through("setpriv", &[&words[..], &["read x < go"]].concat()).env("RLOCK_URL", url).start();
    stage.held("job");
    listener(&stage);
    let pid = run.pid().to_string();
    let limited = Command::new("setpriv").args(&words[..3]).args(["prlimit", "--nproc=1", "--pid", &pid]).status();
    assert!(limited.unwrap().success());
    stage.go();
    run.done().is(0, "");
    assert!(!stage.is_held("job"));
}

#[test]
fn a_condemned_grant_whose_reply_was_lost_is_released() {
    let stage = Fixture::single();
    let swallows = Arc::new(AtomicBool::new(true));
    let switch = Arc::clone(&swallows);
    let filter = move |_: &[u8]| if switch.load(Ordering::SeqCst) { Fate::Drop } else { Fate::Pass };
    let proxy = Proxy::on_replies(stage.server().port(), filter);
    // Load the script first: the NOSCRIPT reply would be dropped too.
    stage.run("other", &["--", "true"]).done().is(0, "");
    let waiter = stage.run("job", &["-q", "--ttl", "1h", "--", "touch", "ran"]).env("RLOCK_URL", proxy.url()).start();
    stage.held("job");
    let force = stage.rlock(["force-release", "-q", "--yes", "job"]).start();
    until("it is condemned", || !stage.look("job").condemned.is_empty());
    swallows.store(false, Ordering::SeqCst);
    waiter.done().says(75, &["force-release"]);
    force.done().says(0, &["was held by", "it is free"]);
    assert!(!stage.is_held("job") && !stage.path("ran").exists());
}
