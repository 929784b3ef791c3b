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

/// Against three plain clients, rlock gets at least half its fair quarter. It tries again only once a rival has the key,
/// so uncontended grants do not count.
fn gets_its_share(fixture: &Fixture) {
    let taken = AtomicUsize::new(0);
    let enough = 60;
    let mut own = 0;
    thread::scope(|scope| {
        for name in ["one", "two", "three"] {
            let server = fixture.server();
            let taken = &taken;
            scope.spawn(move || contend(server, name, taken, enough));
        }
        while taken.load(Relaxed) + own < enough {
            let before = taken.load(Relaxed);
            fixture.run("job", &["--", "true"]).done().code(0);
            own += 1;
            until("one of them has it", || taken.load(Relaxed) > before || own + before >= enough);
        }
        taken.fetch_max(enough, Relaxed);
    });
    println!("rlock {own} of {enough}");
    // A busy machine slows the start of a process more than it slows the rivals.
    let least = if kit::is_timed() { enough.div_ceil(4 * 2) } else { 2 };
    assert!(own >= least, "{own} of {enough}");
}

#[test]
#[ignore = "needs Redis"]
fn rlock_gets_its_share_beside_three_that_poll() {
    gets_its_share(&Fixture::new());
}

#[test]
#[ignore = "needs Redis"]
fn rlock_gets_its_share_without_change_notifications() {
    gets_its_share(&without_tracking());
}

#[test]
#[ignore = "needs Redis"]
fn the_first_waiter_retries_whenever_the_key_has_changed() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    let is_tracking = || fixture.redis::<String>(&["CLIENT", "LIST"]).contains(" flags=t");
    fixture.redis::<()>(&["SET", "job", "0"]);
    let waiter = fixture.waiter("job", 1, &["--", "true"]);
    until("it watches", || is_tracking() && fixture.server().calls("pttl") >= 5);
    let began = BootInstant::now();
    for value in 1..=20 {
        let asked = fixture.server().calls("evalsha");
        let reads_before = fixture.server().calls("pttl");
        fixture.redis::<()>(&["SET", "job", &value.to_string()]);
        until("it asks", || fixture.server().calls("evalsha") > asked);
        // The script reads two TTLs, and re-arming the tracking reads two more.
        until("tracking is re-armed", || fixture.server().calls("pttl") >= reads_before + 4);
    }
    // Without notifications the waiter would try only once a second.
    let took = BootInstant::now().since(began);
    assert!(took < MS(10_000), "{took:?}");
    fixture.redis::<()>(&["DEL", "job"]);
    waiter.done().code(0);
    until("the tracking connection is closed", || !is_tracking());
}

#[test]
#[ignore = "needs Redis"]
fn a_key_that_stays_held_costs_little_and_only_its_first_waiter_watches() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    fixture.redis::<()>(&["SET", "job", "x"]);
    let waiters: Vec<_> = (0..4).map(|_| fixture.run("job", &["--", "true"]).start()).collect();
    fixture.waiting("job", 4);
    until("one watches", || fixture.server().calls("client|tracking") == 1);
    let asked = fixture.server().calls("evalsha");
    let reads_before = fixture.server().calls("pttl");
    until("they have asked", || fixture.server().calls("evalsha") >= asked + 12);
    // At most four per request: two to inspect the key, and the script's reads of the key's and the waiters' TTLs.
    let asked = fixture.server().calls("evalsha") - asked;
    let reads_before = fixture.server().calls("pttl") - reads_before;
    assert!(reads_before <= asked * 4, "{reads_before} for {asked}");
    assert_eq!(fixture.server().calls("client|tracking"), 1);
    fixture.redis::<()>(&["DEL", "job"]);
    for waiter in waiters {
        let _ = waiter.done().code(0);
    }
}

#[test]
#[ignore = "needs Redis"]
fn without_notifications_only_the_first_waiter_polls_and_pauses_in_between() {
    let fixture = without_tracking();
    fixture.redis::<()>(&["SET", "job", "x", "PX", "60000"]);
    let waiters: Vec<_> = (0..4).map(|_| fixture.run("job", &["--", "true"]).start()).collect();
    fixture.waiting("job", 4);
    // The counter includes the script's reads, so subtract two per request.
    let reads = || fixture.server().calls("pttl").saturating_sub(fixture.server().calls("evalsha") * 2) / 2;
    let began = BootInstant::now();
    let before = reads();
    until("it has looked", || reads() >= before + 60);
    let took = BootInstant::now().since(began);
    assert!(took >= MS(60 * 20), "60 looks in {took:?}");
    fixture.redis::<()>(&["DEL", "job"]);
    for waiter in waiters {
        let _ = waiter.done().code(0);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_first_waiter_takes_a_key_that_expires() {
    for fixture in [Fixture::new(), without_tracking()] {
        fixture.redis::<()>(&["SET", "job", "x", "PX", "1500"]);
        fixture.run("job", &["-w", "30s", "--", "true"]).done().code(0);
        // If the key is renewed, the wait continues.
        fixture.redis::<()>(&["SET", "job", "x", "PX", "1500"]);
        let waiter = fixture.waiter("job", 1, &["-w", "30s", "--", "true"]);
        fixture.redis::<()>(&["PEXPIRE", "job", "2500"]);
        waiter.done().code(0);
        assert_eq!(fixture.redis::<i64>(&["PTTL", "job"]), -2);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_watch_reconnects() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().ordered);
    fixture.redis::<()>(&["SET", "job", "x"]);
    let waiter = fixture.run("job", &["--", "true"]).start();
    for times in 1..=3 {
        until("it watches", || fixture.server().calls("client|tracking") >= times);
        fixture.redis::<i64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    }
    fixture.redis::<()>(&["DEL", "job"]);
    waiter.done().code(0);
}

kit::long_forms![rlock_gets_its_share_beside_three_that_poll, rlock_gets_its_share_without_change_notifications,];
