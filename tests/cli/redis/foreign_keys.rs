//! Keys held by other programs, which ignore rlock's queue and wake nobody on release.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::thread::sleep;
use std::time::Duration;

use kit::{Server, until};
use rlock::clock::BootInstant;

use super::Fixture;

const MS: fn(u64) -> Duration = Duration::from_millis;

/// A server without change notifications, like a proxy or Redis before 6.0.
fn without_tracking() -> Fixture {
    Fixture::on(Server::with(&["rename-command HELLO \"\""]))
}

/// Takes the key repeatedly like a string-based lock library: poll, hold, compare and delete.
fn contend(server: &Server, name: &str, taken: &AtomicUsize, enough: usize) {
    let mut connection = server.connect();
    let release = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end";
    while taken.load(Relaxed) < enough {
        let mut set = redis::cmd("SET");
        let is_taken: bool = set.arg("job").arg(name).arg("NX").arg("PX").arg(10_000).query(&mut connection).unwrap();
        if !is_taken {
            sleep(MS(100));
            continue;
        }
        taken.fetch_add(1, Relaxed);
        sleep(MS(30));
        redis::cmd("EVAL").arg(release).arg(1).arg("job").arg(name).exec(&mut connection).unwrap();
        sleep(MS(60));
    }
}

/// Against three plain clients, rlock gets at least half its fair quarter. It asks again only once a rival has the key,
/// so uncontended grants do not count.
fn gets_its_share(stage: &Fixture) {
    let taken = AtomicUsize::new(0);
    let enough = 60;
    let mut own = 0;
    thread::scope(|scope| {
        for name in ["one", "two", "three"] {
            let server = stage.server();
            let taken = &taken;
            scope.spawn(move || contend(server, name, taken, enough));
        }
        while taken.load(Relaxed) + own < enough {
            let before = taken.load(Relaxed);
            stage.run("job", &["--", "true"]).done().code(0);
            own += 1;
            until("one of them has it", || taken.load(Relaxed) > before || own + before >= enough);
        }
        taken.fetch_max(enough, Relaxed);
    });
    println!("rlock {own} of {enough}");
    assert!(own * 4 * 2 >= enough, "{own} of {enough}");
}

#[test]
fn rlock_gets_its_share_beside_three_that_poll() {
    gets_its_share(&Fixture::new());
}

#[test]
fn rlock_gets_its_share_without_change_notifications() {
    gets_its_share(&without_tracking());
}

#[test]
fn the_first_waiter_asks_whenever_the_key_has_changed() {
    let stage = Fixture::new();
    kit::needs!(stage.can().ordered);
    let is_tracking = || stage.redis::<String>(&["CLIENT", "LIST"]).contains(" flags=t");
    stage.redis::<()>(&["SET", "job", "0"]);
    let waiter = stage.waiter("job", 1, &["--", "true"]);
    until("it watches", || is_tracking() && stage.server().calls("pttl") >= 5);
    let began = BootInstant::now();
    for value in 1..=20 {
        let asked = stage.server().calls("evalsha");
        let looked = stage.server().calls("pttl");
        stage.redis::<()>(&["SET", "job", &value.to_string()]);
        until("it asks", || stage.server().calls("evalsha") > asked);
        // The script reads two TTLs, and re-arming the tracking reads two more.
        until("tracking is re-armed", || stage.server().calls("pttl") >= looked + 4);
    }
    // Without notifications the waiter would ask only once a second.
    let took = BootInstant::now().since(began);
    assert!(took < MS(10_000), "{took:?}");
    stage.redis::<()>(&["DEL", "job"]);
    waiter.done().code(0);
    until("the tracking connection is closed", || !is_tracking());
}

#[test]
fn a_key_that_stays_held_costs_little_and_only_its_first_waiter_watches() {
    let stage = Fixture::new();
    kit::needs!(stage.can().ordered);
    stage.redis::<()>(&["SET", "job", "x"]);
    let waiters: Vec<_> = (0..4).map(|_| stage.run("job", &["--", "true"]).start()).collect();
    stage.waiting("job", 4);
    until("one watches", || stage.server().calls("client|tracking") == 1);
    let asked = stage.server().calls("evalsha");
    let looked = stage.server().calls("pttl");
    until("they have asked", || stage.server().calls("evalsha") >= asked + 12);
    // At most four per ask: two for the look, and the script's reads of the key's and the waiters' TTLs.
    let asked = stage.server().calls("evalsha") - asked;
    let looked = stage.server().calls("pttl") - looked;
    assert!(looked <= asked * 4, "{looked} for {asked}");
    assert_eq!(stage.server().calls("client|tracking"), 1);
    stage.redis::<()>(&["DEL", "job"]);
    for waiter in waiters {
        let _ = waiter.done().code(0);
    }
}

#[test]
fn without_notifications_only_the_first_waiter_polls_and_pauses_in_between() {
    let stage = without_tracking();
    stage.redis::<()>(&["SET", "job", "x", "PX", "60000"]);
    let waiters: Vec<_> = (0..4).map(|_| stage.run("job", &["--", "true"]).start()).collect();
    stage.waiting("job", 4);
    // The counter includes the script's reads, so subtract two per ask.
    let looks = || stage.server().calls("pttl").saturating_sub(stage.server().calls("evalsha") * 2) / 2;
    let began = BootInstant::now();
    let before = looks();
    until("it has looked", || looks() >= before + 60);
    let took = BootInstant::now().since(began);
    assert!(took >= MS(60 * 20), "60 looks in {took:?}");
    stage.redis::<()>(&["DEL", "job"]);
    for waiter in waiters {
        let _ = waiter.done().code(0);
    }
}

#[test]
fn the_first_waiter_takes_a_key_that_expires() {
    for stage in [Fixture::new(), without_tracking()] {
        stage.redis::<()>(&["SET", "job", "x", "PX", "1500"]);
        stage.run("job", &["-w", "30s", "--", "true"]).done().code(0);
        // If the key is renewed, the wait continues.
        stage.redis::<()>(&["SET", "job", "x", "PX", "1500"]);
        let waiter = stage.waiter("job", 1, &["-w", "30s", "--", "true"]);
        stage.redis::<()>(&["PEXPIRE", "job", "2500"]);
        waiter.done().code(0);
        assert_eq!(stage.redis::<i64>(&["PTTL", "job"]), -2);
    }
}

#[test]
fn a_watch_reconnects() {
    let stage = Fixture::new();
    kit::needs!(stage.can().ordered);
    stage.redis::<()>(&["SET", "job", "x"]);
    let waiter = stage.run("job", &["--", "true"]).start();
    for times in 1..=3 {
        until("it watches", || stage.server().calls("client|tracking") >= times);
        stage.redis::<i64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    }
    stage.redis::<()>(&["DEL", "job"]);
    waiter.done().code(0);
}
