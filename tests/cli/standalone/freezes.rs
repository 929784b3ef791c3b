//! Freezes on a Redis server that recovers locks, and on a quorum whose servers disagree.

use std::thread::sleep;
use std::time::Duration;

use kit::{Clocks, Fixture, Quorum, until};

use super::recovery::promoted;

#[test]
#[ignore = "needs Redis"]
fn a_freeze_waits_out_a_grace_that_is_longer_than_its_timeouts() {
    let fixture = promoted();
    let mut freeze =
        fixture.rlock(["freeze", "job", "--for=1h", "-w1", "--store-timeout=2s"]).with_default_grace().start();
    freeze.await_message();
    sleep(Duration::from_secs(4));
    assert!(!freeze.is_over() && !fixture.is_held("job"));
    fixture.server().step_clock(600_000);
    assert!(freeze.done().code(0).stderr.contains("been promoted"));
    assert!(fixture.left("job") > Duration::from_secs(3000));
}

#[test]
#[ignore = "needs Redis"]
fn an_adopter_does_not_take_a_shortened_lease_for_a_loss() {
    let fixture = Fixture::single();
    let typed = |line: &str| fixture.rlock(line.split(' ')).done().code(0).stdout;
    let claims = typed("freeze job --for=6s --format=word");
    typed("freeze job --for=10m --format=word");
    typed("freeze jo? --for=3h");
    fixture.fifo("go");
    let step = fixture.run("job", &["-c", "echo > began; read x < go"]).env("RLOCK_CLAIM", claims.trim()).start();
    fixture.written("began");

    typed("unfreeze jo?");
    let until_ms = fixture.held("job").until_ms;
    // Each call of the script is now a renewal by the adopter.
    let calls = fixture.server().calls("evalsha");
    until("it has renewed", || fixture.server().calls("evalsha") > calls);
    assert_eq!(fixture.held("job").until_ms, until_ms);
    fixture.go();
    step.done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_server_of_a_quorum_that_has_missed_a_freeze_cannot_end_it() {
    let fixture = Fixture::<Quorum<3>>::new();
    let typed = |line: &str| fixture.rlock(line.split(' ')).done();
    let servers = fixture.store.servers();
    let (first, last) = (&servers[0], &servers[servers.len() - 1]);
    on_all_servers(&fixture, "freeze job --for=1m --reason=deploy");
    let value = |server: &kit::Server| redis::cmd("GET").arg("job").query::<String>(&mut server.connect()).unwrap();
    let stale = value(first);
    on_all_servers(&fixture, "freeze jo? --for=1m --reason=audit");
    redis::cmd("SET").arg(&["job", &stale, "KEEPTTL"]).exec(&mut first.connect()).unwrap();

    assert!(typed("unfreeze job").code(0).stdout.contains("is still frozen"));
    assert!(value(last).contains("audit"));
    assert!(typed("inspect job").code(0).stdout.contains("audit"));
    fixture.run("job", &["-n", "true"]).done().code(75);
    assert!(typed("unfreeze jo?").code(0).stdout.contains("is no longer frozen"));
    fixture.run("job", &["-n", "true"]).done().is(0, "");
}

/// Types the lines `before` and `missed`, and returns the output of each. Then only two servers answer, and one of them
/// has missed the latter.
fn with_a_stale_server(before: &[&str], missed: &[&str]) -> (Fixture<Quorum<3>>, Vec<String>) {
    let mut fixture = Fixture::<Quorum<3>>::new();
    let mut printed: Vec<_> = before.iter().map(|line| on_all_servers(&fixture, line)).collect();
    let mut behind = fixture.store.servers()[2].connect();
    let stale: String = redis::cmd("GET").arg("job").query(&mut behind).unwrap();
    let left_ms: u64 = redis::cmd("PTTL").arg("job").query(&mut behind).unwrap();
    for line in missed {
        printed.push(on_all_servers(&fixture, &line.replace("CLAIM", &printed[0])));
    }
    redis::cmd("SET").arg(&["job", &stale, "PX"]).arg(left_ms).exec(&mut behind).unwrap();
    fixture.store.servers_mut()[0].stop();
    (fixture, printed)
}

/// Types `line` so that it reaches even a server that stalls.
fn on_all_servers(fixture: &Fixture<Quorum<3>>, line: &str) -> String {
    Clocks::new().slow(fixture.rlock(line.split(' '))).done().code(0).stdout.trim().into()
}

#[test]
#[ignore = "needs Redis"]
fn a_server_of_a_quorum_that_has_missed_an_end_adds_no_freeze() {
    let (fixture, _) = with_a_stale_server(&["freeze job --for=2m", "freeze jo? --for=5m"], &["unfreeze jo?"]);
    // The two servers that answer disagree, so the longer freeze counts again.
    let said = fixture.rlock(["unfreeze", "jo?"]).done().code(0).stdout;
    assert_eq!(said.matches("is still frozen").count(), 1, "{said}");
    assert!(fixture.rlock(["unfreeze", "job"]).done().code(0).stdout.contains("is no longer frozen"));
    fixture.run("job", &["-n", "true"]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_renewal_beside_a_stale_server_shortens_no_freeze() {
    let before = ["freeze job --for=1m --format=word", "freeze jo? --for=2m"];
    let (fixture, printed) = with_a_stale_server(&before, &["renew --ttl=5m CLAIM", "unfreeze jo?"]);
    fixture.rlock(["renew", &printed[0]]).done().code(0);
    assert!(fixture.left("job") > Duration::from_secs(200));
}

#[test]
#[ignore = "needs Redis"]
fn a_release_finds_a_freeze_that_a_stale_server_lacks() {
    let before = ["freeze job --for=1m", &format!("freeze jo? --for=2m --reason={}", "long".repeat(50))];
    let (fixture, printed) = with_a_stale_server(&before, &["freeze job --for=5m --format=word", "unfreeze jo?"]);
    fixture.rlock(["release", &printed[2]]).done().code(0);
    assert!(fixture.left("job") < Duration::from_secs(122));
}

/// A quorum whose first server lacks the freeze of `job`.
fn frozen_on_a_bare_majority() -> Fixture<Quorum<3>> {
    let fixture = Fixture::<Quorum<3>>::new();
    on_all_servers(&fixture, "freeze job --for=2m --reason=audit");
    redis::cmd("FLUSHALL").exec(&mut fixture.store.servers()[0].connect()).unwrap();
    fixture
}

#[test]
#[ignore = "needs Redis"]
fn freezes_begin_and_end_while_a_quorums_servers_restart_in_turn() {
    let mut fixture = frozen_on_a_bare_majority();
    fixture.store.servers_mut()[1].stop();
    fixture.rlock(["freeze", "job", "--for=1m", "-w5"]).done().code(0);
    fixture.rlock(["unfreeze", "--all", "job"]).done().code(0);
    fixture.run("job", &["-n", "true"]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn unfreeze_gives_up_if_no_majority_takes_its_change() {
    let fixture = frozen_on_a_bare_majority();
    let mut refusing = fixture.store.servers()[1].connect();
    redis::cmd("CONFIG").arg(&["SET", "min-replicas-to-write", "1"]).exec(&mut refusing).unwrap();
    // Another program's value keeps the first server from getting a copy.
    redis::cmd("SET").arg(&["job", "taken"]).exec(&mut fixture.store.servers()[0].connect()).unwrap();
    fixture.rlock(["unfreeze", "job", "--store-timeout=2s"]).done().code(69);
}
