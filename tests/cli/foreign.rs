//! Keys that other programs hold, which know nothing of rlock's queue and call nobody when they let go.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use kit::{Server, until};
use rlock::clock::Boot;

use super::Stage;

const MS: fn(u64) -> Duration = Duration::from_millis;

/// A server that tells nobody of changes, as proxies and those before 6.0 do not.
fn without_tracking() -> Stage {
    Stage::on(Server::with(&["rename-command HELLO \"\""]))
}

/// Takes the key again and again as the libraries do for which it is a string: polls, holds, releases what is its own.
fn contend(server: &Server, name: &str, taken: &AtomicUsize, enough: usize) {
    let mut connection = server.connect();
    let release = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end";
    while taken.load(Relaxed) < enough {
        let mut set = redis::cmd("SET");
        let is_taken: bool = set.arg("job").arg(name).arg("NX").arg("PX").arg(10_000).query(&mut connection).unwrap();
        if !is_taken {
            thread::sleep(MS(100));
            continue;
        }
        taken.fetch_add(1, Relaxed);
        thread::sleep(MS(30));
        redis::cmd("EVAL").arg(release).arg(1).arg("job").arg(name).exec(&mut connection).unwrap();
        thread::sleep(MS(60));
    }
}

/// Of what three plain clients and rlock get, rlock's is at least half of a quarter. It asks again only when one of them
/// has the key: what it takes from nobody does not count.
fn gets_its_share(stage: &Stage) {
    let (taken, enough) = (AtomicUsize::new(0), 60);
    let mut own = 0;
    thread::scope(|scope| {
        for name in ["one", "two", "three"] {
            let (server, taken) = (stage.server(), &taken);
            scope.spawn(move || contend(server, name, taken, enough));
        }
        while taken.load(Relaxed) + own < enough {
            let before = taken.load(Relaxed);
            stage.run("job", &["--", "true"]).done().code(0);
            own += 1;
            until("one of them has it", || (taken.load(Relaxed) > before || own + before >= enough).then_some(()));
        }
        taken.fetch_max(enough, Relaxed);
    });
    println!("rlock {own} of {enough}");
    assert!(own * 4 * 2 >= enough, "{own} of {enough}");
}

#[test]
fn rlock_gets_its_share_beside_three_that_poll() {
    gets_its_share(&Stage::new());
}

#[test]
fn rlock_gets_its_share_also_where_the_server_tells_nobody() {
    gets_its_share(&without_tracking());
}

#[test]
fn the_first_waiter_asks_whenever_the_key_has_changed() {
    let stage = Stage::new();
    let is_told = || stage.redis::<String>(&["CLIENT", "LIST"]).contains(" flags=t");
    stage.redis::<()>(&["SET", "job", "0"]);
    let waiter = stage.run("job", &["--", "true"]).start();
    stage.waiting("job", 1);
    until("it watches", || (is_told() && stage.server().calls("pttl") >= 5).then_some(()));
    let began = Boot::now();
    for value in 1..=20 {
        let (asked, looked) = (stage.server().calls("evalsha"), stage.server().calls("pttl"));
        stage.redis::<()>(&["SET", "job", &value.to_string()]);
        until("it asks", || (stage.server().calls("evalsha") > asked).then_some(()));
        // The script reads two ends of keys, and the look that tells the server what to tell of two more.
        until("it watches on", || (stage.server().calls("pttl") >= looked + 4).then_some(()));
    }
    // It asks once a second of its own accord.
    let took = Boot::now().since(began);
    assert!(took < MS(10_000), "{took:?}");
    stage.redis::<()>(&["DEL", "job"]);
    waiter.done().code(0);
    until("the connection on which it was told is closed", || (!is_told()).then_some(()));
}

#[test]
fn a_key_that_stays_held_costs_little_and_only_its_first_waiter_watches() {
    let stage = Stage::new();
    stage.redis::<()>(&["SET", "job", "x"]);
    let waiters: Vec<_> = (0..4).map(|_| stage.run("job", &["--", "true"]).start()).collect();
    stage.waiting("job", 4);
    until("one watches", || (stage.server().calls("client|tracking") == 1).then_some(()));
    let (asked, looked) = (stage.server().calls("evalsha"), stage.server().calls("pttl"));
    until("they have asked", || (stage.server().calls("evalsha") >= asked + 12).then_some(()));
    // The two reads of a look and one of the script's for each ask of the first, whose waiters' own end is read too.
    let (asked, looked) = (stage.server().calls("evalsha") - asked, stage.server().calls("pttl") - looked);
    assert!(looked <= asked * 4, "{looked} for {asked}");
    assert_eq!(stage.server().calls("client|tracking"), 1);
    stage.redis::<()>(&["DEL", "job"]);
    for waiter in waiters {
        let _ = waiter.done().code(0);
    }
}

#[test]
fn where_the_server_tells_nobody_the_first_waiter_alone_looks_and_not_without_a_pause() {
    let stage = without_tracking();
    stage.redis::<()>(&["SET", "job", "x", "PX", "60000"]);
    let waiters: Vec<_> = (0..4).map(|_| stage.run("job", &["--", "true"]).start()).collect();
    stage.waiting("job", 4);
    // Reads outside of a script and of a MULTI count beside those within: so the looks are told from them by the asks.
    let looks = || stage.server().calls("pttl").saturating_sub(stage.server().calls("evalsha") * 2) / 2;
    let (began, before) = (Boot::now(), looks());
    until("it has looked", || (looks() >= before + 60).then_some(()));
    let took = Boot::now().since(began);
    assert!(took >= MS(60 * 20), "60 looks in {took:?}");
    stage.redis::<()>(&["DEL", "job"]);
    for waiter in waiters {
        let _ = waiter.done().code(0);
    }
}

#[test]
fn the_first_waiter_takes_a_key_whose_own_end_has_come() {
    for stage in [Stage::new(), without_tracking()] {
        stage.redis::<()>(&["SET", "job", "x", "PX", "1500"]);
        stage.run("job", &["-w", "30s", "--", "true"]).done().code(0);
        // One that is renewed is waited for on.
        stage.redis::<()>(&["SET", "job", "x", "PX", "1500"]);
        let waiter = stage.run("job", &["-w", "30s", "--", "true"]).start();
        stage.waiting("job", 1);
        stage.redis::<()>(&["PEXPIRE", "job", "2500"]);
        waiter.done().code(0);
        assert_eq!(stage.redis::<i64>(&["PTTL", "job"]), -2);
    }
}

#[test]
fn a_watch_that_is_cut_off_goes_on() {
    let stage = Stage::new();
    stage.redis::<()>(&["SET", "job", "x"]);
    let waiter = stage.run("job", &["--", "true"]).start();
    for times in 1..=3 {
        until("it watches", || (stage.server().calls("client|tracking") >= times).then_some(()));
        stage.redis::<i64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    }
    stage.redis::<()>(&["DEL", "job"]);
    waiter.done().code(0);
}
