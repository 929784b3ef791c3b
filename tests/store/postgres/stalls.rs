//! Tables, rows and logins that are blocked, and what the server then has to keep for rlock.

use std::thread::sleep;
use std::time::Duration;

use kit::{postgres_url, until, within};

use super::session::Session;
use super::{connections, used};

/// Longer than the short leases here.
const STALL: Duration = Duration::from_secs(10);

/// The highest `count` during a stall.
fn most(count: impl Fn() -> usize) -> usize {
    let mut most = 0;
    within(STALL, || {
        sleep(Duration::from_millis(300));
        most = most.max(count());
        false
    });
    most
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer; slow: 25 s"]
fn runs_leave_no_request_waiting_for_a_locked_table() {
    let fixture = used("");
    let server = &fixture.store;
    let (_pooler, port) = server.pooler();
    for url in [fixture.url(), postgres_url(&[port])] {
        let holder = fixture.holder_until_go(&["--url", &url, "--ttl=60s"]);
        let waiter = fixture.waiter("job", 1, &["--url", &url, "true"]);
        let mut restore = Session::open(server, "pg_restore");
        restore.run("BEGIN; LOCK rlock.rlock_format, rlock.rlock_claims");
        let newcomer = fixture.run("new", &["--url", &url, "--once=v1", "true"]).start();
        let hasty = fixture.run("hasty", &["--url", &url, "--store-timeout=2s", "true"]).start();
        let blocked = || connections(server, "wait_event_type = 'Lock'");
        // A new request may overtake the cancel of the last one.
        let most = most(blocked);
        assert!((3..=5).contains(&most), "{most} requests through {url}");
        hasty.done().code(69);
        drop(restore);
        fixture.go();
        for run in [holder, waiter, newcomer] {
            run.done().code(0);
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_run_that_is_stopped_cancels_its_request() {
    let fixture = used("");
    let mut restore = Session::open(&fixture.store, "pg_restore");
    restore.run("BEGIN; LOCK rlock.rlock_format");
    let run = fixture.run("job", &["--store-timeout=1h", "true"]).start();
    until("it waits", || connections(&fixture.store, "wait_event_type = 'Lock'") > 0);
    run.signal(nix::sys::signal::Signal::SIGTERM);
    run.done();
    kit::promptly("its request is gone", || connections(&fixture.store, "true") == 0);
}

#[test]
#[ignore = "needs PostgreSQL; slow: 12 s"]
fn logins_that_hang_do_not_pile_up() {
    let fixture = used("");
    let server = &fixture.store;
    let holder = fixture.holder_until_go(&["--ttl=6s"]);
    let mut blocker = Session::open(server, "psql");
    blocker.run("BEGIN; LOCK pg_db_role_setting");
    let run = fixture.run("other", &["true"]).start();
    let postmaster = kit::TestStore::own_server(server).unwrap().to_string();
    let title = |pid| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let most = most(|| kit::children(&postmaster).into_iter().map(title).filter(|it| it.contains(" startup")).count());
    assert!((1..=3).contains(&most), "{most} logins");
    drop(blocker);
    run.done().code(0);
    fixture.go();
    holder.done().is(0, "");
}

#[test]
#[ignore = "needs PostgreSQL; slow: 25 s"]
fn neither_the_log_nor_another_key_costs_a_lease() {
    for (lock, options) in [
        ("LOCK rlock.rlock_records IN SHARE MODE", "-q"),
        ("SELECT FROM rlock.rlock_keys WHERE key = 'later' FOR UPDATE", "--key=later"),
    ] {
        let fixture = used("");
        fixture.run("later", &["true"]).done().code(0);
        let mut blocker = Session::open(&fixture.store, "psql");
        blocker.run(&format!("BEGIN; {lock}"));
        let holder = fixture.holder_until_go(&["--ttl=6s", options]);
        assert_eq!(within(STALL, || !fixture.is_held("job")), None, "{lock}");
        drop(blocker);
        fixture.go();
        holder.done().code(0);
    }
}
