//! Freezes on a Redis server that is in its grace, and on a quorum whose servers disagree.

use std::thread::sleep;
use std::time::Duration;

use kit::{Fixture, Quorum};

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
fn a_server_of_a_quorum_that_has_missed_a_freeze_cannot_end_it() {
    let fixture = Fixture::<Quorum<3>>::new();
    let typed = |line: &str| fixture.rlock(line.split(' ')).done();
    let servers = fixture.store.servers();
    let (first, last) = (&servers[0], &servers[servers.len() - 1]);
    typed("freeze job --for=1m --reason=deploy").code(0);
    let value = |server: &kit::Server| redis::cmd("GET").arg("job").query::<String>(&mut server.connect()).unwrap();
    let stale = value(first);
    typed("freeze jo? --for=1m --reason=audit").code(0);
    redis::cmd("SET").arg(&["job", &stale, "KEEPTTL"]).exec(&mut first.connect()).unwrap();

    assert!(typed("unfreeze job").code(0).stdout.contains("is still frozen"));
    assert!(value(last).contains("audit"));
    assert!(typed("inspect job").code(0).stdout.contains("audit"));
    fixture.run("job", &["-n", "true"]).done().code(75);
    assert!(typed("unfreeze jo?").code(0).stdout.contains("is no longer frozen"));
    fixture.run("job", &["-n", "true"]).done().is(0, "");
}
