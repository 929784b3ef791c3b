//! PgBouncer with its default settings, and servers that have no room.

use std::thread::sleep;
use std::time::Duration;

use kit::{Done, Fate, Proxy, Way, postgres_url, until};

use super::failover::detach;
use super::{Fixture, connections, doctor, used};

/// Starts, and ends once the file `go` exists.
const UNTIL_GO: &str = "echo > $RLOCK_KEY; until test -e go; do sleep 0.2; done";

/// `doctor` through the pooler at `port`, with a slow clock, because a stall would make its probe time out.
fn unhurried_doctor(fixture: &Fixture, port: u16) -> Done {
    let doctor = fixture.rlock(["doctor", "--accept=fsync,ttl"]).env("RLOCK_URL", postgres_url(&[port]));
    let clocks = kit::Clocks::new();
    clocks.slow(doctor).done()
}

#[test]
#[ignore = "needs PostgreSQL"]
fn in_session_mode_holders_waiters_and_adopters_leave_the_pool_to_others() {
    let fixture = used("");
    let (_pooler, port) = fixture.store.pooler_with("pool_mode = session\ndefault_pool_size = 1");
    let url = postgres_url(&[port]);
    let psql = kit::postgres_program("psql");
    let query = format!("timeout 30 {} -XAtc 'SELECT 7' $RLOCK_URL", kit::quoted(psql));
    let run = |key, line: &str| fixture.run(key, &["-q", "-c", line]).env("RLOCK_URL", &url);
    run("job", &query).done().is(0, "7\n");
    run("job", &format!(r#""$R" run -k job -- {query}"#)).env("R", kit::binary()).done().is(0, "7\n");

    let holder = run("job", UNTIL_GO).start();
    fixture.written("job");
    let waiter = run("job", "true").start();
    fixture.waiting("job", 1);
    run("other", &query).done().is(0, "7\n");
    fixture.write("go", "");
    holder.done().is(0, "");
    waiter.done().is(0, "");
    assert!(doctor(&fixture, &url).stdout.contains("session mode"));

    let (_roomy, port) = fixture.store.pooler_with("pool_mode = session");
    unhurried_doctor(&fixture, port).code(1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn in_transaction_mode_a_holder_keeps_its_connection() {
    let fixture = used("");
    let (_pooler, port) = fixture.store.pooler();
    // A busy machine can make a probe fail.
    kit::mostly("one probe is all that it adds", || {
        let proxy = Proxy::before(port);
        fixture.run("job", &["--url", &postgres_url(&[proxy.port()]), "sleep", "5"]).done().code(0);
        proxy.made() <= 2
    });
    assert!(!unhurried_doctor(&fixture, port).stdout.contains("session mode"));
}

#[test]
#[ignore = "slow: 50 s, and needs PostgreSQL"]
fn a_restart_behind_a_pooler_stops_no_holder_and_no_waiter() {
    let mut fixture = used("");
    let (_pooler, port) = fixture.store.pooler();
    let url = postgres_url(&[port]);
    let start = |key: &str, line| fixture.run(key, &["--url", &url, "-c", line]).with_default_grace().start();
    // The outage meets them at every point between two renewals.
    let keys: Vec<_> = (0..10).map(|n| format!("job{n}")).collect();
    let mut runs = Vec::new();
    for key in &keys {
        runs.push(start(key, UNTIL_GO));
        fixture.written(key);
        sleep(Duration::from_millis(900));
    }
    runs.push(start("job0", "true"));
    fixture.waiting("job0", 1);
    fixture.store.crash();
    sleep(Duration::from_secs(5));
    fixture.store.crash_and_restart();
    let restarted = fixture.inspect("job0").now_ms;
    let is_renewed = |key: &String| fixture.inspect(key).holders.iter().all(|it| it.until_ms > restarted + it.ttl_ms);
    until("all have renewed", || keys.iter().all(is_renewed));
    fixture.write("go", "");
    for run in runs {
        run.done().code(0);
    }
}

#[test]
#[ignore = "slow: 25 s, and needs PostgreSQL"]
fn after_a_promotion_a_direct_run_waits_for_a_holder_behind_a_pooler() {
    let mut fixture = used("");
    let (_pooler, port) = fixture.store.pooler();
    let url = postgres_url(&[port]);
    fixture.run("earlier", &["--url", &url, "true"]).done().code(0);
    let mut standby = fixture.store.standby();
    detach(&fixture, &standby);
    let holder = fixture.run("job", &["--url", &url, "--ttl=1m", "-c", UNTIL_GO]).with_default_grace().start();
    fixture.written("job");
    standby.promote();
    standby.sql(&format!("ALTER SYSTEM SET port = {}", fixture.store.port));
    standby.port = fixture.store.port;
    fixture.store.crash();
    // The holder's poll makes the pooler find the server away.
    sleep(Duration::from_secs(3));
    standby.crash_and_restart();
    let promoted = Fixture::at(standby);
    promoted.run("job", &["-n", "--store-timeout=10s", "true"]).with_default_grace().done().code(75);
    fixture.write("go", "");
    holder.done().code(0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_queued_waiter_waits_for_room() {
    let fixture = used("");
    let server = &fixture.store;
    let claim = fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0).stdout;
    let waiter = fixture.waiter("job", 1, &["-q", "--store-timeout=4s", "echo", "ran"]);
    server.sql("ALTER ROLE app CONNECTION LIMIT 0");
    until("all are disconnected", || {
        connections(server, "pg_terminate_backend(CASE usename WHEN 'app' THEN pid END)") == 0
    });
    for _ in 0..2 {
        fixture.run("job", &["--store-timeout=3s", "true"]).done().code(69);
    }
    server.sql("ALTER ROLE app CONNECTION LIMIT -1");
    fixture.rlock(["release", claim.trim()]).done().code(0);
    waiter.done().code(0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_short_run_on_a_distant_server_logs_in_once() {
    let fixture = used("");
    let proxy = Proxy::before(fixture.store.port);
    let delay = Way::Slow(Duration::from_millis(40));
    proxy.set(delay, delay);
    let url = postgres_url(&[proxy.port()]);
    // Each command ends at another point of the holder's first poll.
    for pause in ["0", "0.05", "0.1", "0.15"] {
        let mut ids = 0..;
        // A busy machine can make a try time out.
        kit::mostly("one login is enough", || {
            let before = proxy.made();
            let once = format!("--once={pause}-{}", ids.next().unwrap());
            fixture.run("job", &["--url", &url, &once, "sleep", pause]).done().code(0);
            proxy.made() == before + 1
        });
    }
}

#[test]
#[ignore = "slow: 25 s, and needs PostgreSQL"]
fn a_retry_queues_only_once_in_a_busy_pool_and_keeps_its_role() {
    let fixture = used("");
    fixture.store.sql("CREATE USER secure PASSWORD 'secret' NOINHERIT IN ROLE app; ALTER USER secure SET role = app");
    let (_pooler, port) = fixture.store.pooler();
    let queue = Proxy::on_requests(port, |_, message| {
        if message.starts_with(b"Q") {
            sleep(Duration::from_millis(4500));
        }
        Fate::Pass
    });
    let url = postgres_url(&[queue.port()]).replace("app@", "secure:secret@");
    let claim = fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).done().code(0).stdout;
    // That is time for tries of 2, 4 and 8 s.
    fixture.rlock(["renew", "--store-timeout=15s", claim.trim()]).env("RLOCK_URL", url).done().code(0);
    let log = fixture.store.log();
    assert!(!log.contains("WARNING") && !log.contains("denied"), "{log}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_retry_runs_even_if_its_cancel_is_refused() {
    let fixture = used("");
    fixture.store.sql("REVOKE EXECUTE ON FUNCTION pg_cancel_backend FROM PUBLIC");
    for (earlier, mode) in ["session", "transaction", "statement"].into_iter().enumerate() {
        let (_pooler, port) = fixture.store.pooler_with(&format!("pool_mode = {mode}"));
        let is_first = |connection, message: &[u8]| connection == 1 && message.starts_with(b"Q");
        let proxy =
            Proxy::on_requests(port, move |n, message| if is_first(n, message) { Fate::Close } else { Fate::Pass });
        fixture.run("job", &["--url", &postgres_url(&[proxy.port()]), "true"]).done().code(0);
        assert!(fixture.store.log().matches("denied for function pg_cancel_backend").count() > earlier);
    }
}
