//! A Redis server loses its data: the grace, reclaims and pins.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use crate::cli::support::metrics::of_run;
use kit::{Calls as _, Fate, Proxy, Running, Sentinel, Server, Way, until};
use nix::sys::signal::Signal;
use rlock::claim::{ClaimId, RenewRequest};
use rlock::clock::BootInstant;

type Fixture = kit::Fixture<kit::Redis>;

/// A command that exits 7 on [`Fixture::go`].
const UNTIL_GO: [&str; 4] = ["--", "sh", "-c", "echo in > in; read x < go; exit 7"];
const UNPROVEN: &str = "another run may have held it meanwhile";

/// Starts a holder of `job` whose first renewal is due long after the test has lost its patience.
fn holder<P: kit::TestStore>(fixture: &kit::Fixture<P>, options: &[&str]) -> Running {
    fixture.fifo("go");
    let run = fixture.run("job", &[&["--ttl=1h"], options, &UNTIL_GO].concat()).start();
    fixture.written("in");
    run
}

fn is_stored(fixture: &Fixture, id: ClaimId) -> bool {
    fixture.redis::<bool>(&["EXISTS", "job"]) && fixture.inspect("job").holders.iter().any(|held| held.id == id)
}

/// The lines of CLIENT LIST for connections over TCP. The test itself uses the unix socket, except to inspect.
fn connections(server: &Server) -> Vec<String> {
    let all: String = server.query(&["CLIENT", "LIST"]);
    all.lines().filter(|line| line.contains(" addr=127.0.0.1:")).map(str::to_owned).collect()
}

fn await_tracking(server: &Server) {
    until("the holder tracks its key", || connections(server).iter().any(|line| line.contains(" flags=t ")));
}

fn field(line: &str, name: &str) -> u64 {
    line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok()).unwrap()
}

/// Evicts every key that the server's policy allows.
fn evict(fixture: &Fixture) {
    fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    until("no key with a TTL is left", || {
        let keyspace: String = fixture.redis(&["INFO", "keyspace"]);
        !keyspace.contains("expires=") || keyspace.contains("expires=0,")
    });
    fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
}

/// Stops rlock, but not its command.
pub(super) fn suspend(run: &Running) {
    run.signal(Signal::SIGSTOP);
    until("it has stopped or ended", || matches!(kit::state(&run.pid().to_string()), Some('T' | 'Z')));
}

#[test]
#[ignore = "needs Redis"]
fn a_run_that_would_not_wait_gets_the_lock_of_a_new_server_after_the_grace() {
    let fixture = Fixture::single();
    let uptime = format!("redis-cli -p {} INFO server | grep uptime_in_seconds; exit 7", fixture.server().port());
    let start =
        |option: &str| fixture.run(&format!("job{option}"), &[option, "-c", &uptime]).with_default_grace().start();
    for (option, run) in ["-n", "-w1", "--skip"].map(|option| (option, start(option))) {
        let done = run.done().code(7);
        let seconds: u64 = done.stdout.trim().rsplit(':').next().unwrap().parse().unwrap();
        assert!(seconds >= 3, "{done:?}");
        assert!(option != "--skip" || done.stderr.is_empty(), "{done:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_store_timeout_bounds_the_grace() {
    let fixture = Fixture::single();
    // A try that timed out would give another reason.
    let clocks = kit::Clocks::new();
    for wait in ["-n", "-w1h"] {
        let args = [wait, "--ttl=10m", "--recovery-grace=10m", "--store-timeout=0.14", "touch", "ran"];
        let done = clocks.slow(fixture.run("job", &args)).done().code(69);
        assert!(done.stderr.contains("--recovery-grace"), "{done:?}");
    }
    assert!(!fixture.path("ran").exists());
}

/// A holder with these options puts its claim back after each loss.
fn notices_a_loss(fixture: &Fixture, options: &[&str], listens: impl Fn()) {
    let run = holder(fixture, options);
    let id = fixture.held("job").id;
    for loss in [&["FLUSHALL"][..], &["DEL", "job"]] {
        listens();
        fixture.redis::<()>(loss);
        until("it is reclaimed", || is_stored(fixture, id));
    }
    fixture.go();
    let done = run.done().code(7);
    assert!(done.stderr.contains(UNPROVEN) && !fixture.is_held("job"), "{done:?}");
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_that_tracks_its_key_notices_a_loss_before_its_renewal() {
    for kind in ["-x", "-s", "--permits=2"] {
        let fixture = Fixture::single();
        notices_a_loss(&fixture, &[kind], || await_tracking(fixture.server()));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_that_may_not_track_notices_a_loss_before_its_renewal() {
    let fixture = Fixture::single();
    fixture.redis::<()>(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-client", "-hello", "-info"]);
    fixture.secret("pw", "pw");
    let url = format!("--url=redis://app@127.0.0.1:{}", fixture.server().port());
    let blocks = || until("it blocks", || connections(fixture.server()).iter().any(|line| line.contains(" flags=b ")));
    notices_a_loss(&fixture, &[&url, "--password-file=pw"], blocks);
}

fn sends(request: &[u8], command: &str) -> bool {
    String::from_utf8_lossy(request).contains(&format!("\r\n{command}\r\n"))
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_behind_a_proxy_notices_a_loss_before_its_renewal() {
    let fixture = Fixture::single();
    // As twemproxy does.
    let proxy = Proxy::on_requests(fixture.server().port(), |_, request| {
        if ["HELLO", "CLIENT", "BLPOP"].iter().any(|command| sends(request, command)) {
            Fate::Close
        } else {
            Fate::Pass
        }
    });
    notices_a_loss(&fixture, &["--url", &proxy.url()], || until("it has tried to listen", || proxy.made() > 4));
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_tracks_its_key_again_after_an_outage() {
    let mut fixture = Fixture::single();
    let run = holder(&fixture, &[]);
    await_tracking(fixture.server());
    fixture.stop();
    // Long enough for a try to listen between two failed renewals.
    thread::sleep(Duration::from_secs(2));
    fixture.restart();
    await_tracking(fixture.server());
    fixture.go();
    run.done().code(7);
}

/// Causes an outage whose last victim is the holder's try to listen, which meets this `fate`.
fn tracks_again_after_a_failed_try_to_listen(fate: fn() -> Fate) {
    let fixture = Fixture::single();
    let is_down = Arc::new(AtomicBool::new(false));
    let outage = Arc::clone(&is_down);
    let proxy = Proxy::on_requests(fixture.server().port(), move |_, request| {
        if !outage.load(Ordering::SeqCst) {
            Fate::Pass
        } else if sends(request, "HELLO") || sends(request, "BLPOP") {
            outage.store(false, Ordering::SeqCst);
            fate()
        } else {
            Fate::Close
        }
    });
    let run = holder(&fixture, &["--url", &proxy.url()]);
    await_tracking(fixture.server());
    is_down.store(true, Ordering::SeqCst);
    proxy.cut();
    until("the outage is over", || !is_down.load(Ordering::SeqCst));
    await_tracking(fixture.server());
    fixture.go();
    run.done().code(7);
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_tracks_its_key_again_if_an_outage_ends_with_a_closed_connection() {
    tracks_again_after_a_failed_try_to_listen(|| Fate::Close);
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_tracks_its_key_again_if_an_outage_ends_with_a_timeout() {
    tracks_again_after_a_failed_try_to_listen(|| Fate::Drop);
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_that_cannot_reclaim_pauses_between_its_tries() {
    let fixture = Fixture::single();
    let tries = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&tries);
    let proxy = Proxy::on_replies(fixture.server().port(), move |reply| {
        counter.fetch_add(usize::from(reply.starts_with(b"-NOREPLICAS")), Ordering::SeqCst);
        Fate::Pass
    });
    let run = holder(&fixture, &["--url", &proxy.url()]);
    await_tracking(fixture.server());
    let began = BootInstant::now();
    let mut commands = redis::pipe();
    commands.del("job").cmd("CONFIG").arg(&["SET", "min-replicas-to-write", "1"]);
    commands.exec(&mut fixture.server().connect()).unwrap();
    until("it has tried often", || tries.load(Ordering::SeqCst) >= 7);
    assert!(BootInstant::now().since(began) > Duration::from_secs(1));
    fixture.redis::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    fixture.value("job");
    fixture.go();
    run.done().code(7);
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_follows_the_sentinels_before_its_renewal() {
    let fixture = kit::Fixture::<Sentinel>::new();
    let servers = fixture.store.servers();
    servers[0].await_replicas(2);
    // The old master goes on serving the holder, and is never told of its successor.
    fixture.store.partition();
    let run = holder(&fixture, &[]);
    fixture.store.fail_over();
    let master = until("a replica is promoted", || servers[1..].iter().find(|server| server.is_master()));
    until("the new master has the lock", || master.query::<bool>(&["EXISTS", "job"]));
    fixture.go();
    run.done().code(7);
}

#[test]
#[ignore = "needs Redis"]
fn an_idle_timeout_closes_no_connection_of_a_holder() {
    let fixture = Fixture::on(Server::with(&["timeout 3"]));
    let run = holder(&fixture, &[]);
    let old = || connections(fixture.server()).iter().filter(|line| field(line, "age") > 5).count();
    until("both have outlived the timeout", || old() == 2);
    fixture.go();
    run.done().is(7, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_uses_its_second_connection_if_the_first_is_lost_and_new_ones_are_refused() {
    let fixture = Fixture::single();
    let run = holder(&fixture, &[]);
    await_tracking(fixture.server());
    let others = connections(fixture.server());
    fixture.redis::<()>(&["CONFIG", "SET", "requirepass", "new"]);
    for line in others.iter().filter(|line| !line.contains(" flags=t ")) {
        fixture.redis::<()>(&["CLIENT", "KILL", "ID", &field(line, "id").to_string()]);
    }
    until("it stops tracking", || !fixture.redis::<String>(&["CLIENT", "LIST"]).contains(" flags=t "));
    fixture.go();
    run.done().is(7, "");
    assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
}

#[test]
#[ignore = "needs Redis"]
fn a_stall_while_new_connections_are_refused_leaves_a_holder_one_for_its_release() {
    let fixture = Fixture::single();
    let proxy = Proxy::before(fixture.server().port());
    let run = holder(&fixture, &["--url", &proxy.url()]);
    await_tracking(fixture.server());
    proxy.refuse();
    proxy.set(Way::Open, Way::Held);
    let made = proxy.made();
    until("both connections have timed out", || proxy.made() > made + 2);
    proxy.set(Way::Open, Way::Open);
    fixture.go();
    let done = run.done().code(7);
    assert!(!fixture.redis::<bool>(&["EXISTS", "job"]), "{done:?}");
}

/// Ends the holder, and checks how many unproven reclaims each output shows.
fn reports_unproven(fixture: &Fixture, run: Running, count: usize) {
    fixture.go();
    let done = run.done().code(7);
    assert_eq!((done.stderr.matches(UNPROVEN).count(), done.stderr.lines().count()), (count, count), "{done:?}");
    assert_eq!(fixture.report()["unproven_reclaims"], count);
    let history = fixture.rlock(["history", "--json", "job"]).done().json();
    let restored: Vec<_> = history.iter().filter(|entry| entry["event"] == "restored").collect();
    assert!(restored.len() == 1 && (restored[0]["outcome"] == "unproven") == (count == 1), "{history:?}");
    assert_eq!(fixture.rlock(["history", "job"]).done().stdout.matches(UNPROVEN).count(), count);
    let metrics = fixture.rlock(["metrics", "job"]).done().code(0).stdout;
    assert!(metrics.contains(&format!("rlock_unproven_reclaims_total{{key=\"job\"}} {count}\n")), "{metrics}");
    let own = of_run(fixture, "metrics");
    assert!(own.contains(&format!("rlock_run_unproven_reclaims{{key=\"job\"}} {count}\n")), "{own}");
}

#[test]
#[ignore = "needs Redis"]
fn a_reclaim_after_a_flush_is_reported_everywhere() {
    let fixture = Fixture::single();
    let run = holder(&fixture, &["--report=report", "--metrics=metrics"]);
    fixture.redis::<()>(&["FLUSHALL"]);
    run.await_message();
    reports_unproven(&fixture, run, 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_reclaim_within_the_grace_is_quiet() {
    let mut fixture = Fixture::on(Server::with_own_clock(&[]));
    // Ends the grace after the first start.
    fixture.server().set_clock(3_600_000);
    let run = holder(&fixture, &["--report=report", "--metrics=metrics", "--recovery-grace=10m"]);
    fixture.restart();
    fixture.value("job");
    reports_unproven(&fixture, run, 0);
}

/// Two runs that both hold `job` on an `allkeys-lru` server, with their claims. The first is suspended.
fn two_holders(fixture: &Fixture) -> [(Running, ClaimId); 2] {
    let first = fixture.holder("job", &["--ttl=1h", "-c", "echo in > first; exec sleep 600"]);
    let first_id = fixture.held("job").id;
    fixture.written("first");
    suspend(&first);
    evict(fixture);
    let second = holder(fixture, &[]);
    [(first, first_id), (second, fixture.held("job").id)]
}

#[test]
#[ignore = "needs Redis"]
fn of_two_holders_that_meet_the_earlier_is_stopped() {
    let fixture = Fixture::on(Server::with(&["maxmemory-policy allkeys-lru"]));
    let [(first, _), (second, _)] = two_holders(&fixture);
    first.signal(Signal::SIGCONT);
    first.done().assert_own_message(79, &["`job`", "the lease is lost"]);
    fixture.go();
    second.done().code(7);
}

#[test]
#[ignore = "needs Redis"]
fn two_holders_that_never_meet_do_not_restore_in_turn_for_ever() {
    let fixture = Fixture::on(Server::with(&["maxmemory-policy allkeys-lru"]));
    let [mut next, mut last] = two_holders(&fixture);
    let has_ended = |run: &Running| !kit::is_alive(&run.pid().to_string());
    until("one is stopped", || {
        suspend(&last.0);
        if has_ended(&last.0) {
            return true;
        }
        evict(&fixture);
        next.0.signal(Signal::SIGCONT);
        until("it reclaims", || is_stored(&fixture, next.1) || has_ended(&next.0));
        std::mem::swap(&mut next, &mut last);
        false
    });
    let done = last.0.done().code(79);
    assert!(done.stderr.contains(UNPROVEN) && done.stderr.contains("taking turns"), "{done:?}");
}

fn pinning() -> Fixture {
    Fixture::on(Server::with(&["maxmemory-policy volatile-lru"]))
}

#[test]
#[ignore = "needs Redis"]
fn an_evicted_holder_is_still_shown_excludes_others_and_can_be_force_released() {
    for kind in ["-x", "-s"] {
        let fixture = pinning();
        let run = holder(&fixture, &[kind]);
        suspend(&run);
        evict(&fixture);
        assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
        let shown = fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0);
        assert_eq!(shown["holders"][0]["pid"], run.pid().as_raw(), "{shown}");
        fixture.run("job", &["-n", "true"]).done().code(75);
        evict(&fixture);
        let force = fixture.rlock(["force-release", "--yes", "job"]).start();
        until("it is revoked", || !fixture.inspect("job").revoked.is_empty());
        run.signal(Signal::SIGCONT);
        run.done().assert_own_message(79, &["force-release"]);
        force.done().assert_message(0, &["was held by"]);
        fixture.run("job", &["-n", "true"]).done().is(0, "");
    }
}

#[test]
#[ignore = "needs Redis"]
fn an_evicted_claim_can_be_released() {
    let fixture = pinning();
    let claim = fixture.rlock(["acquire", "-kjob", "--ttl=1h"]).done().code(0).stdout;
    evict(&fixture);
    fixture.rlock(["release", claim.trim()]).done().is(0, "");
    assert_eq!(fixture.redis::<Vec<String>>(&["KEYS", "*:pins*"]), [""; 0]);
    fixture.run("job", &["-n", "true"]).done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn the_pins_of_an_abandoned_key_are_swept_and_live_ones_stay() {
    let fixture = pinning();
    let pinned = || fixture.redis::<Vec<String>>(&["KEYS", "*:pins*"]).len();
    fixture.rlock(["acquire", "-kunused", "--ttl=2s"]).done().code(0);
    // More than one sweep examines, and all sorted before the abandoned one.
    let live = 17;
    for at in 0..live {
        fixture.rlock(["acquire", &format!("-klive{at}"), "--ttl=1h"]).done().code(0);
    }
    assert_eq!(pinned(), live + 1);
    fixture.freed("unused");
    until("they are swept", || {
        fixture.run("job", &["true"]).done().code(0);
        pinned() == live
    });
    assert!(!fixture.redis::<bool>(&["EXISTS", "unused:rlock1:pins:{unused}"]));
}

#[test]
#[ignore = "needs Redis"]
fn a_free_lock_on_a_healthy_server_takes_one_round_trip() {
    let fixture = Fixture::single();
    // Outlasts the grace, and loads the script.
    fixture.run("other", &["true"]).with_default_grace().done().code(0);
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    let proxy = Proxy::on_requests(fixture.server().port(), move |_, _| {
        counter.fetch_add(1, Ordering::SeqCst);
        Fate::Pass
    });
    let clocks = kit::Clocks::new();
    clocks.slow(fixture.run("job", &["--url", &proxy.url(), "true"]).with_default_grace()).done().code(0);
    assert_eq!(requests.load(Ordering::SeqCst), 2, "an acquire and a release");
}

/// A server that was promoted just now, and has written too little to show how long ago.
pub(crate) fn promoted() -> Fixture {
    // With its backlog, it would forget the promotion after a step of its clock.
    let fixture = Fixture::on(Server::with_own_clock(&["repl-backlog-ttl 0"]));
    let master = Server::with(&["repl-diskless-sync-delay 0"]);
    fixture.redis::<()>(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    until("it replicates", || fixture.redis::<String>(&["INFO", "replication"]).contains("master_link_status:up"));
    fixture.redis::<()>(&["REPLICAOF", "NO", "ONE"]);
    fixture
}

fn has_own_grace(fixture: &Fixture, key: &str) -> bool {
    fixture.redis(&["EXISTS", &format!("{key}:rlock1:promoted:{{{key}}}")])
}

#[test]
#[ignore = "needs Redis"]
fn all_keys_share_the_grace_of_a_promotion() {
    let fixture = promoted();
    // This user can store nothing outside its own keys.
    fixture.redis::<()>(&["ACL", "SETUSER", "default", "resetkeys", "~job*"]);
    let run = |keys: &[&str], timeout| {
        let options = ["run", "-q", "--ttl=1h", "--recovery-grace=10m", timeout];
        fixture.rlock([&options[..], keys, &["true"]].concat()).done()
    };
    fixture.server().step_clock(3_600_000);
    until("the grace has begun", || {
        run(&["-kjob:a"], "--store-timeout=1s").code(69);
        has_own_grace(&fixture, "job:a")
    });
    fixture.server().step_clock(7_200_000);
    run(&["-kjob:a", "-kjob:b", "-kjob:c"], "--store-timeout=10s").is(0, "");
    run(&["-kjob:other"], "--store-timeout=10s").is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn the_grace_of_a_promotion_begins_with_a_request_that_needs_no_grant() {
    let fixture = promoted();
    let run = holder(&fixture, &[]);
    assert!(!has_own_grace(&fixture, "job"));
    fixture.run("job", &["-qq", "-n", "--recovery-grace=1s", "true"]).done().code(75);
    assert!(has_own_grace(&fixture, "job"));
    fixture.go();
    run.done().code(7);
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_learns_at_once_that_a_waiter_has_put_its_claim_back() {
    let fixture = Fixture::single();
    let run = holder(&fixture, &[]);
    let id = fixture.held("job").id;
    let waiter = fixture.waiter("job", 1, &["-q", "true"]);
    suspend(&run);
    fixture.redis::<()>(&["FLUSHALL"]);
    until("the waiter puts it back", || is_stored(&fixture, id));
    run.signal(Signal::SIGCONT);
    until("it has reclaimed", || !fixture.redis::<bool>(&["EXISTS", "job:rlock1:awaited:{job}"]));
    run.await_message();
    fixture.go();
    run.done().assert_message(7, &[UNPROVEN]);
    waiter.done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_command_does_not_start_on_an_expired_lease_that_is_reclaimed_without_proof() {
    for (on_lost, is_reply_lost) in [("terminate", false), ("pause", false), ("terminate", true), ("pause", true)] {
        let fixture = Fixture::single();
        let claim = fixture.rlock(["acquire", "--ttl=30s", "-k", "z"]).done().code(0).stdout;
        let set = fixture.run("job", &["-q", "-k", "z", "--ttl=6s", "--on-lost", on_lost, "echo", "ran"]).start();
        fixture.waiting("z", 1);
        let held = fixture.held("job");
        set.signal(Signal::SIGSTOP);
        fixture.freed("job");
        fixture.run("job", &["true"]).done().is(0, "");
        // As eviction does. The set's token for `job` is now lower than one that a command has used.
        fixture.redis::<()>(&["DEL", "job:rlock1:token:{job}"]);
        if is_reply_lost {
            // As a renewal does that arrives after the run has given up on it.
            let late = RenewRequest { id: held.id, token: Some(held.token), ..kit::renew_request(0) };
            kit::open(&fixture.url()).0.send_renew(&kit::key("job"), &late, kit::ample()).unwrap();
            assert!(is_stored(&fixture, held.id));
        }
        fixture.rlock(["release", claim.trim_end()]).done().code(0);
        set.signal(Signal::SIGCONT);
        set.done().assert_only_message(79, "not run: `job`: the lease is lost: the store no longer has this lock");
        assert_eq!(fixture.keys(), [""; 0]);
    }
}
