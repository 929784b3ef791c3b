//! Release and renewal use resources that are already open, so they work when no new ones are available.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kit::{Fate, Proxy, Running, copied, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::program;

/// A change to the server.
pub(super) type Act = fn(&Fixture);

/// Ways for a server to deny new connections, each with its undo.
pub(super) const DENIALS: [(Act, Act); 2] = [
    (
        |fixture| fixture.redis(&["CONFIG", "SET", "requirepass", "new"]),
        |fixture| fixture.redis(&["CONFIG", "SET", "requirepass", ""]),
    ),
    (
        |fixture| {
            let open = fixture.redis::<String>(&["CLIENT", "LIST"]).lines().count().to_string();
            fixture.redis::<()>(&["CONFIG", "SET", "maxclients", &open]);
        },
        |fixture| fixture.redis(&["CONFIG", "SET", "maxclients", "10000"]),
    ),
];

fn clients(fixture: &Fixture) -> Vec<String> {
    fixture.redis::<String>(&["CLIENT", "LIST"]).lines().map(Into::into).collect()
}

/// Whether a client waits for a wake-up: blocked in BLPOP, or tracking its keys.
fn listens(client: &str) -> bool {
    client.contains(" flags=b") && client.contains(" cmd=blpop ") || client.contains(" flags=t")
}

/// Waits until a client listens; returns its connection id.
fn listener(fixture: &Fixture) -> String {
    until("somebody listens", || {
        let client = clients(fixture).into_iter().find(|client| listens(client))?;
        Some(client.split([' ', '=']).nth(1)?.to_owned())
    })
}

fn holder(fixture: &Fixture, args: &[&str]) -> Running {
    let run = fixture.holder_until_go(args);
    listener(fixture);
    run
}

/// Waits until `count` clients listen.
pub(super) fn listening(fixture: &Fixture, count: usize) {
    until("they listen", || clients(fixture).iter().filter(|client| listens(client)).count() == count);
}

#[test]
#[ignore = "needs Redis"]
fn a_release_needs_no_new_login_and_no_new_connection() {
    for (deny, allow) in DENIALS {
        let fixture = Fixture::new();
        let run = holder(&fixture, &[]);
        let is_peer = |client: &&String| client.contains(" flags=S ") || client.contains(" name=sentinel-");
        assert_eq!(
            clients(&fixture).iter().filter(|client| !is_peer(client)).count(),
            4,
            "two of rlock's, two of ours"
        );
        deny(&fixture);
        fixture.go();
        run.done().is(0, "");
        allow(&fixture);
        assert!(!fixture.is_held("job"));

        let run = holder(&fixture, &["--ttl", "30s", "--hold-at-least", "9s"]);
        deny(&fixture);
        fixture.go();
        run.done().is(0, "");
        allow(&fixture);
        assert!(fixture.left("job") < Duration::from_secs(9), "it is kept, and not for the rest of its lease");
    }
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_renewal_needs_no_new_login_and_no_new_connection() {
    for (deny, allow) in DENIALS {
        let fixture = Fixture::new();
        let run = holder(&fixture, &["--ttl", "6s"]);
        deny(&fixture);
        // Remove the freed connection slot before the next listener can take it.
        fixture.redis::<i64>(&["CLIENT", "KILL", "ID", &listener(&fixture)]);
        deny(&fixture);
        let mut ends = vec![fixture.held("job").until_ms];
        until("it is renewed often", || {
            let end = fixture.held("job").until_ms;
            if ends.last() != Some(&end) {
                ends.push(end);
            }
            ends.len() > 5
        });
        fixture.go();
        run.done().is(0, "");
        allow(&fixture);
        assert!(!fixture.is_held("job"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_terminated_waiter_with_only_one_connection_leaves_no_ghost() {
    for (deny, allow) in DENIALS {
        let fixture = Fixture::new();
        let run = holder(&fixture, &[]);
        let waiter = fixture.waiter("job", 1, &["-q", "--", "touch", "ran"]);
        listening(&fixture, 1 + usize::from(fixture.features().ordered));
        deny(&fixture);
        waiter.signal(Signal::SIGTERM);
        waiter.done().died(Signal::SIGTERM);
        allow(&fixture);
        let status = fixture.inspect("job");
        assert!(status.queue.is_empty(), "{status:?}");
        fixture.go();
        run.done().is(0, "");
    }
}

/// Runs in a mount namespace in which `store` resolves to this host until `hosts` is emptied.
#[test]
#[ignore = "needs root"]
fn the_last_good_address_is_used_while_lookups_fail() {
    let fixture = Fixture::single();
    fixture.write("hosts", "127.0.0.1 store\n");
    fixture.write("nsswitch", "hosts: files\npasswd: files\n");
    let script = "mount --bind hosts /etc/hosts && mount --bind nsswitch /etc/nsswitch.conf && \
                  exec \"$R\" run -k job --ttl 6s -- sh -c 'read x < go'";
    fixture.fifo("go");
    let url = format!("redis://store:{}", fixture.server().port());
    let args = ["--mount", "--propagation", "private", "sh", "-c", script];
    let run = fixture.through("unshare", &args).env("RLOCK_URL", url).start();
    let first = fixture.held("job").until_ms;
    listener(&fixture);
    // Truncate in place: the file is bind-mounted.
    fixture.write("hosts", "");
    fixture.redis::<i64>(&["CLIENT", "KILL", "TYPE", "normal"]);
    until("it is renewed", || fixture.held("job").until_ms > first + 7_000);
    fixture.go();
    run.done().is(0, "");
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs root"]
fn a_release_needs_no_new_thread() {
    let fixture = Fixture::single();
    copied(program(), &fixture.path("rlock"));
    fixture.fifo("go");
    for path in [fixture.dir.path(), &fixture.path("go"), &fixture.path("rlock")] {
        std::os::unix::fs::chown(path, Some(64_555), Some(64_555)).unwrap();
    }
    let url = format!("redis://localhost:{}", fixture.server().port());
    let args = ["--reuid=64555", "--regid=64555", "--clear-groups", "./rlock", "run", "-k", "job", "--", "sh", "-c"];
    let run = fixture.through("setpriv", &[&args[..], &["read x < go"]].concat()).env("RLOCK_URL", url).start();
    fixture.held("job");
    listener(&fixture);
    let pid = run.pid().to_string();
    let limited = Command::new("setpriv").args(&args[..3]).args(["prlimit", "--nproc=1", "--pid", &pid]).status();
    assert!(limited.unwrap().success());
    fixture.go();
    run.done().is(0, "");
    assert!(!fixture.is_held("job"));
}

#[test]
#[ignore = "needs Redis"]
fn a_revoked_grant_whose_reply_was_lost_is_released() {
    let fixture = Fixture::single();
    let swallows = Arc::new(AtomicBool::new(true));
    let switch = Arc::clone(&swallows);
    let filter = move |_: &[u8]| if switch.load(Ordering::SeqCst) { Fate::Drop } else { Fate::Pass };
    let proxy = Proxy::on_replies(fixture.server().port(), filter);
    // Load the script first: the NOSCRIPT reply would be dropped too.
    fixture.run("other", &["--", "true"]).done().is(0, "");
    let waiter = fixture.run("job", &["-q", "--ttl", "1h", "--", "touch", "ran"]).env("RLOCK_URL", proxy.url()).start();
    fixture.held("job");
    let force = fixture.rlock(["force-release", "-q", "--yes", "job"]).start();
    until("it is revoked", || !fixture.inspect("job").revoked.is_empty());
    swallows.store(false, Ordering::SeqCst);
    waiter.done().assert_message(75, &["force-release"]);
    force.done().assert_message(0, &["was held by", "it is free"]);
    assert!(!fixture.is_held("job") && !fixture.path("ran").exists());
}
