//! Tables, rows, logins, commits and servers that are blocked, and what the server then has to keep for rlock.
//! Each stall is tried on every route to the server.

use std::thread::sleep;
use std::time::Duration;

use kit::{until, within};
use nix::sys::signal::Signal;

use super::connections;
use super::route::{Route, on_every_route};
use super::session::Session;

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

on_every_route! {
    runs_leave_no_request_waiting_for_a_locked_table,
    requests_that_the_server_does_not_track_do_not_pile_up,
    untracked_requests_do_not_pile_up_if_the_version_is_secret,
    a_run_that_is_stopped_cancels_its_request,
    logins_that_hang_do_not_pile_up,
    neither_the_log_nor_another_key_costs_a_lease,
    runs_leave_no_commit_hanging,
    a_holder_outlasts_a_frozen_server,
    a_holder_gives_up_on_a_frozen_server,
}

fn waiting_requests(route: &Route) -> usize {
    connections(&route.fixture.store, "wait_event_type = 'Lock'")
}

fn runs_leave_no_request_waiting_for_a_locked_table(route: &Route) {
    assert_few_requests_wait(route, || waiting_requests(route));
}

/// Locks the tables under four runs, and checks the highest `count` of their waiting requests.
fn assert_few_requests_wait(route: &Route, count: impl Fn() -> usize) {
    let Route { fixture, url, .. } = route;
    let holder = fixture.holder_until_go(&["--url", url, "--ttl=60s"]);
    let waiter = fixture.waiter("job", 1, &["--url", url, "true"]);
    let mut restore = Session::open(&fixture.store, "pg_restore");
    restore.run("BEGIN; LOCK rlock.rlock_format, rlock.rlock_claims");
    let newcomer = fixture.run("new", &["--url", url, "--once=v1", "true"]).start();
    let hasty = fixture.run("hasty", &["--url", url, "--store-timeout=2s", "true"]).start();
    // A new request may overtake the cancel of the last one.
    let most = most(count);
    assert!((3..=5).contains(&most), "{most} requests");
    hasty.done().code(69);
    drop(restore);
    fixture.go();
    for run in [holder, waiter, newcomer] {
        run.done().code(0);
    }
}

fn requests_that_the_server_does_not_track_do_not_pile_up(route: &Route) {
    let Route { fixture, url, .. } = route;
    fixture.store.set("track_activities", "off");
    assert_eq!(super::doctor(fixture, url).stdout.contains("track_activities"), route.is_pooled());
    // The server looks for a closed connection every 100 ms. Until then, every run may have an old and a new request.
    assert_few_requests_wait(route, || {
        let before = waiting_requests(route);
        sleep(Duration::from_millis(200));
        before.min(waiting_requests(route))
    });
}

fn untracked_requests_do_not_pile_up_if_the_version_is_secret(route: &Route) {
    route.fixture.store.sql("REVOKE EXECUTE ON FUNCTION version FROM PUBLIC");
    route.fixture.run("job", &["--url", &route.url, "true"]).done().is(0, "");
    requests_that_the_server_does_not_track_do_not_pile_up(route);
}

fn a_run_that_is_stopped_cancels_its_request(route: &Route) {
    let Route { fixture, url, .. } = route;
    let mut restore = Session::open(&fixture.store, "pg_restore");
    restore.run("BEGIN; LOCK rlock.rlock_format");
    let run = fixture.run("job", &["--url", url, "--store-timeout=1h", "true"]).start();
    until("it waits", || waiting_requests(route) > 0);
    run.signal(Signal::SIGTERM);
    run.done();
    // A pooler keeps its idle connections.
    let remains = if route.is_pooled() { "state <> 'idle'" } else { "true" };
    kit::promptly("its request is gone", || connections(&fixture.store, remains) == 0);
}

fn logins_that_hang_do_not_pile_up(route: &Route) {
    let Route { fixture, url, .. } = route;
    let server = &fixture.store;
    let holder = fixture.holder_until_go(&["--ttl=6s"]);
    // A pooler must have no idle connection to offer.
    let mut occupant = route.session();
    occupant.run("BEGIN");
    let mut blocker = Session::open(server, "psql");
    blocker.run("BEGIN; LOCK pg_db_role_setting");
    let run = fixture.run("other", &["--url", url, "true"]).start();
    let postmaster = kit::TestStore::own_server(server).unwrap().to_string();
    let title = |pid| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let most = most(|| kit::children(&postmaster).into_iter().map(title).filter(|it| it.contains(" startup")).count());
    assert!((1..=3).contains(&most), "{most} logins");
    drop(blocker);
    run.done().code(0);
    fixture.go();
    holder.done().is(0, "");
}

fn neither_the_log_nor_another_key_costs_a_lease(route: &Route) {
    let Route { fixture, url, .. } = route;
    fixture.run("later", &["true"]).done().code(0);
    for (lock, options) in [
        ("LOCK rlock.rlock_records IN SHARE MODE", "-q"),
        ("SELECT FROM rlock.rlock_keys WHERE key = 'later' FOR UPDATE", "--key=later"),
    ] {
        let mut blocker = Session::open(&fixture.store, "psql");
        blocker.run(&format!("BEGIN; {lock}"));
        let holder = fixture.holder_until_go(&["--url", url, "--ttl=6s", options]);
        assert_eq!(within(STALL, || !fixture.is_held("job")), None, "{lock}");
        drop(blocker);
        fixture.go();
        holder.done().code(0);
    }
}

/// No timeout ends a commit that waits for a standby. The login sets a role, which may not cancel the login's sessions.
fn runs_leave_no_commit_hanging(route: &Route) {
    let Route { fixture, url, .. } = route;
    let server = &fixture.store;
    server.sql("CREATE ROLE locker ROLE app; ALTER ROLE app SET role = locker");
    server.sql(&super::acl(fixture, &url.replace("app@", "locker@")));
    let holder = fixture.holder_until_go(&["--url", url, "--ttl=6s"]);
    server.set("synchronous_standby_names", "absent");
    let runs = ["a", "b", "c"].map(|key| fixture.run(key, &["--url", url, "--store-timeout=4s", "true"]).start());
    // Each run has one request. A new request may overtake the cancel of the last one.
    let most = most(|| connections(server, "wait_event = 'SyncRep' OR wait_event_type = 'Lock'"));
    assert!((1..=5).contains(&most), "{most} requests");
    for run in runs {
        run.done().code(69);
    }
    holder.done().code(79);
    kit::promptly("no request is left", || connections(server, "state <> 'idle'") == 0);
}

/// Freezes the server for as long as `freeze` takes. rlock must leave no request behind.
fn while_frozen(route: &Route, freeze: impl FnOnce()) {
    let server = &route.fixture.store;
    server.signal(Signal::SIGSTOP);
    freeze();
    server.signal(Signal::SIGCONT);
    // A holder, its second connection, and one that overtakes either.
    kit::promptly("few connections are left", || connections(server, "true") <= 3);
}

fn a_holder_outlasts_a_frozen_server(route: &Route) {
    let holder = route.fixture.holder_until_go(&["--url", &route.url, "--ttl=60s"]);
    // By then it has probed the pooler's mode.
    sleep(Duration::from_secs(3));
    while_frozen(route, || sleep(STALL));
    route.fixture.go();
    holder.done().code(0);
}

fn a_holder_gives_up_on_a_frozen_server(route: &Route) {
    let holder = route.fixture.holder_until_go(&["--url", &route.url, "--ttl=6s"]);
    sleep(Duration::from_secs(3));
    while_frozen(route, || drop(holder.done().code(79)));
    kit::promptly("no request is left", || connections(&route.fixture.store, "state <> 'idle'") == 0);
}
