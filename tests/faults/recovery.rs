//! The long form: `RLOCK_ROUNDS=50 cargo test --test integration faults::recovery -- --ignored --nocapture`.

mod lock_kinds;
mod past;
mod round;

use std::collections::HashSet;
use std::thread;
use std::time::Duration;

use kit::{Cluster, Fixture, Sentinel, Server, TestStore, until};

use self::round::{Round, Tally, repeat};

/// In a cluster, the first master has them all.
const KEYS: [&str; 4] = ["{job}0", "{job}1", "{job}2", "{job}3"];

/// Starts an exclusive holder on each key.
fn holders<P: TestStore>(fixture: &Fixture<P>) -> Round {
    let mut round = Round::new(fixture);
    for key in KEYS {
        round.hold(key, &[], "-x", key);
    }
    round.await_holders();
    round
}

/// Starts an exclusive rival for each key.
fn rivals(round: &mut Round) {
    for key in KEYS {
        round.contend(key, &[], "-x", key);
    }
}

/// Kills the server, and starts it without its data a second later.
fn crash(fixture: &mut crate::faults::Fixture) {
    // A holder tries again no sooner than a second after its grant, which would be just as the server is back.
    thread::sleep(Duration::from_secs(1));
    fixture.stop();
    thread::sleep(Duration::from_secs(1));
    fixture.restart();
}

fn flush(fixture: &mut crate::faults::Fixture) {
    fixture.redis::<()>(&["FLUSHALL"]);
}

fn with_waiters(fault: fn(&mut crate::faults::Fixture)) -> Tally {
    let mut fixture = crate::faults::Fixture::single();
    let mut round = holders(&fixture);
    rivals(&mut round);
    round.await_waiters(fixture.server());
    fault(&mut fixture);
    round.finish(fixture.server())
}

fn restart_before_new_runs() -> Tally {
    let mut fixture = crate::faults::Fixture::single();
    let mut round = holders(&fixture);
    crash(&mut fixture);
    rivals(&mut round);
    round.finish(fixture.server())
}

/// Fills the cache with keys that have a TTL, until each of the locks has been evicted.
fn turn_over(server: &Server) {
    let mut listener = server.connect();
    let mut evictions = listener.as_pubsub();
    let mut remaining = HashSet::from(KEYS.map(|key| format!("__keyspace@0__:{key}")));
    for channel in &remaining {
        evictions.subscribe(channel).unwrap();
    }
    evictions.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    let mut writer = server.connect();
    let mut names = (0..).map(|at| format!("cache:{at}"));
    until("every lock is evicted", || {
        // All of the memory at once: the holders' checks would keep their keys in a cache that turns over slowly.
        let mut fill = redis::pipe();
        for name in names.by_ref().take(100) {
            fill.set_ex(&name, "", 3600).setrange(&name, 40_000, "x").expire(&name, 3600);
        }
        // The server refuses writes while it has nothing left to evict.
        let _ = fill.atomic().exec(&mut writer);
        while let Ok(message) = evictions.get_message() {
            remaining.remove(message.get_channel_name());
        }
        remaining.is_empty()
    });
}

fn eviction() -> Tally {
    let config = ["maxmemory 4mb", "maxmemory-policy volatile-lru", "notify-keyspace-events Ke"];
    let fixture = crate::faults::Fixture::on(Server::with(&config));
    let mut round = holders(&fixture);
    turn_over(fixture.server());
    rivals(&mut round);
    turn_over(fixture.server());
    round.finish(fixture.server())
}

fn promoted<'a>(replicas: &[&'a Server]) -> &'a Server {
    until("a replica is promoted", || replicas.iter().copied().find(|replica| replica.is_master()))
}

/// The master dies, and its replicas know nothing of the locks. Half of the rivals wait already; the others arrive
/// after the promotion.
fn lagging_replica<P: TestStore>(place: P, servers: fn(&mut P) -> &mut [Server], replicas: [usize; 2]) -> Tally {
    let mut fixture = Fixture::at(place);
    servers(&mut fixture.store)[0].cut_replicas();
    let mut round = holders(&fixture);
    let servers = servers(&mut fixture.store);
    let (early, late) = KEYS.split_at(KEYS.len() / 2);
    for key in early {
        round.contend(key, &[], "-x", key);
    }
    round.await_waiters(&servers[0]);
    servers[0].stop();
    let master = promoted(&replicas.map(|at| &servers[at]));
    for key in late {
        round.contend(key, &[], "-x", key);
    }
    round.finish(master)
}

/// The holders start just after the promotion, and their rivals once every sentinel names the new master. rlock asks
/// the first two sentinels, so it learns nothing from a `leader` that is the third.
fn planned_failover(leader: usize) -> Tally {
    let fixture = Fixture::<Sentinel>::new();
    let servers = fixture.store.servers();
    // Otherwise the grace after the servers' start would cover the failover.
    fixture.run("other", &["-q", "--", "true"]).with_default_grace().done().code(0);
    servers[0].await_replicas(2);
    fixture.store.fail_over_by(leader);
    let master = promoted(&[&servers[1], &servers[2]]);
    let mut round = holders(&fixture);
    until("the sentinels agree", || (0..3).all(|sentinel| fixture.store.master_of(sentinel) != 0));
    rivals(&mut round);
    round.finish(master)
}

#[test]
#[ignore = "needs Redis"]
fn no_command_overlaps_and_no_holder_is_stopped_when_a_server_loses_its_locks() {
    repeat(&[
        ("a restart, with waiters", &|| with_waiters(crash)),
        ("a restart, then new runs", &restart_before_new_runs),
        ("volatile-lru", &eviction),
        ("FLUSHALL, with waiters", &|| with_waiters(flush)),
    ]);
}

#[test]
#[ignore = "slow: takes 15 s"]
fn no_command_overlaps_and_no_holder_is_stopped_in_a_failover() {
    repeat(&[
        ("Sentinel, a lagging replica", &|| lagging_replica(Sentinel::with_failover(), Sentinel::servers_mut, [1, 2])),
        ("Cluster, a lagging replica", &|| lagging_replica(Cluster::with_failover(), Cluster::servers_mut, [3, 6])),
        ("SENTINEL FAILOVER, led by a sentinel that is asked", &|| planned_failover(0)),
        ("SENTINEL FAILOVER, led by another", &|| planned_failover(2)),
    ]);
}

#[test]
#[ignore = "slow: takes 40 s, and needs Redis"]
fn acquire_takes_no_grant_from_a_master_that_any_sentinel_is_replacing() {
    let fixture = Fixture::<Sentinel>::new();
    // rlock does not wait for a sentinel that answers over 100 ms later than the others.
    let clocks = kit::Clocks::new();
    let servers = fixture.store.servers();
    servers[0].await_replicas(2);
    fixture.store.fail_over_by(2);
    let master = promoted(&[&servers[1], &servers[2]]);
    clocks.slow(fixture.rlock(["acquire", "--ttl=30s", "-q", "-k", "job"])).done().code(0);
    assert!(master.query::<bool>(&["EXISTS", "job"]));
}

kit::long_forms![acquire_takes_no_grant_from_a_master_that_any_sentinel_is_replacing];
