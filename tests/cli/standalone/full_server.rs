//! A waiter that is queued waits for its `--wait` if the server takes no further client.

use std::thread;

use kit::{Fixture, Quorum, Server, TestStore};

fn waits_for_room<S: TestStore>(fixture: &Fixture<S>, servers: &[Server]) {
    let claim = fixture.rlock(["acquire", "-k", "job", "--ttl=2m"]).done().code(0).stdout;
    let waiter = fixture.run("job", &["--store-timeout=4s", "true"]).start();
    // A quorum has no queue to look at.
    waiter.await_message();
    let mut admins: Vec<_> = servers.iter().map(Server::connect).collect();
    let mut on_each = |args: &[&str]| {
        for admin in &mut admins {
            redis::cmd(args[0]).arg(&args[1..]).exec(admin).unwrap();
        }
    };
    on_each(&["CONFIG", "SET", "maxclients", "1"]);
    on_each(&["CLIENT", "KILL", "TYPE", "normal"]);
    // Runs that were never queued give up.
    for _ in 0..2 {
        fixture.run("job", &["--store-timeout=3s", "true"]).done().code(69);
    }
    on_each(&["CONFIG", "SET", "maxclients", "1000"]);
    fixture.rlock(["release", claim.trim()]).done().code(0);
    waiter.done().code(0);
}

#[test]
#[ignore = "slow: 8 s"]
fn a_queued_waiter_waits_for_room() {
    thread::scope(|scope| {
        scope.spawn(|| {
            let fixture = Fixture::single();
            waits_for_room(&fixture, std::slice::from_ref(fixture.server()));
        });
        let fixture = Fixture::<Quorum<3>>::new();
        waits_for_room(&fixture, fixture.store.servers());
    });
}
