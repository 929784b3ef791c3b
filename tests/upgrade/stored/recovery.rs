//! What a release has stored on a Redis server that was flushed, was promoted, and evicts keys.

use kit::{Fixture, Server, until};
use nix::sys::signal::Signal;

use super::redis::Servers;
use super::{Stored as _, add_report, check, start};
use crate::upgrade::Build::{Latest, Present};
use crate::upgrade::snapshot::Snapshot;

const RELEASES: [&str; 8] = [
    include_str!("../fixtures/4c7f1f7-recovery.txt"),
    include_str!("../fixtures/6ddf7f6-recovery.txt"),
    include_str!("../fixtures/0effb77-recovery.txt"),
    include_str!("../fixtures/a0ee2a31-recovery.txt"),
    include_str!("../fixtures/1bd7dd45-recovery.txt"),
    include_str!("../fixtures/880c8290-recovery.txt"),
    include_str!("../fixtures/1b0b24e7-recovery.txt"),
    include_str!("../fixtures/1aa683d7-recovery.txt"),
];

#[test]
#[ignore = "needs Redis"]
fn a_holder_that_a_release_awaits_holds_until_it_is_released() {
    for text in RELEASES {
        for name in ["awaited", "created", "pins", "promoted"] {
            assert!(text.contains(&format!(":rlock1:{name}:")), "the fixture lacks {name}");
        }
        check::<Servers<1>>(text);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_pin_of_a_release_restores_an_evicted_holder() {
    for text in RELEASES {
        let fixture = Fixture::<Servers<1>>::new();
        let [server] = &fixture.store.0;
        allow_eviction(server);
        fixture.store.load(&Snapshot::parse(text));
        let pinned = fixture.held("pinned");
        server.query::<()>(&["DEL", "pinned"]);
        Present.on(&fixture, "run -n -k pinned true").done().code(75);
        assert_eq!(fixture.held("pinned").id, pinned.id);
    }
}

fn allow_eviction(server: &Server) {
    server.query::<()>(&["CONFIG", "SET", "maxmemory", "1gb"]);
    server.query::<()>(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
}

#[test]
#[ignore = "writes fixtures: scripts/upgrades.sh --capture"]
fn capture_recovery() {
    let fixture = Fixture::<Servers<1>>::new();
    let [server] = &fixture.store.0;
    let holder = start(&fixture, "-k flushed");
    let waiter = Latest.on(&fixture, "run -k flushed true").start();
    fixture.waiting("flushed", 1);
    holder.signal(Signal::SIGSTOP);
    until("the holder is stopped", || kit::state(&holder.pid().to_string()) == Some('T'));
    server.query::<()>(&["FLUSHALL"]);
    fixture.held("flushed");
    waiter.signal(Signal::SIGTERM);
    waiter.ended();

    // A master that never answers leaves the data alone.
    let master = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.query::<()>(&["REPLICAOF", "127.0.0.1", &master.local_addr().unwrap().port().to_string()]);
    server.query::<()>(&["REPLICAOF", "NO", "ONE"]);
    allow_eviction(server);
    let _pinned = start(&fixture, "-k pinned --recovery-grace 3s");

    let mut snapshot = Snapshot::default();
    fixture.store.dump(&mut snapshot);
    for key in ["flushed", "pinned"] {
        add_report(&mut snapshot, &fixture, &format!("inspect {key}"));
    }
    snapshot.save("recovery");
}
