//! The section `export` of a fixture is the file that the release's `rlock export` printed for that store.

use kit::{Clocks, Cmd, Directory, Fixture, TestStore};
use serde_json::Value;

use super::{local, schedules};
use crate::upgrade::Build::{Latest, Present};
use crate::upgrade::snapshot::Snapshot;

const FIXTURES: &[&str] = &[
    local::V0_4_0,
    include_str!("../fixtures/0effb77-redis.txt"),
    include_str!("../fixtures/0effb77-quorum.txt"),
    include_str!("../fixtures/0effb77-postgres.txt"),
    include_str!("../fixtures/0effb77-etcd.txt"),
    include_str!("../fixtures/0effb77-zk.txt"),
    include_str!("../fixtures/0effb77-consul.txt"),
    local::V0_5_0,
    include_str!("../fixtures/a0ee2a31-redis.txt"),
    include_str!("../fixtures/a0ee2a31-quorum.txt"),
    include_str!("../fixtures/a0ee2a31-postgres.txt"),
    include_str!("../fixtures/a0ee2a31-etcd.txt"),
    include_str!("../fixtures/a0ee2a31-zk.txt"),
    include_str!("../fixtures/a0ee2a31-consul.txt"),
    local::V0_6_0,
    include_str!("../fixtures/1bd7dd45-redis.txt"),
    include_str!("../fixtures/1bd7dd45-quorum.txt"),
    include_str!("../fixtures/1bd7dd45-postgres.txt"),
    include_str!("../fixtures/1bd7dd45-etcd.txt"),
    include_str!("../fixtures/1bd7dd45-zk.txt"),
    include_str!("../fixtures/1bd7dd45-consul.txt"),
    local::V0_6_1,
    include_str!("../fixtures/880c8290-redis.txt"),
    include_str!("../fixtures/880c8290-quorum.txt"),
    include_str!("../fixtures/880c8290-postgres.txt"),
    include_str!("../fixtures/880c8290-etcd.txt"),
    include_str!("../fixtures/880c8290-zk.txt"),
    include_str!("../fixtures/880c8290-consul.txt"),
    local::V0_7_0,
    include_str!("../fixtures/1b0b24e7-redis.txt"),
    include_str!("../fixtures/1b0b24e7-quorum.txt"),
    include_str!("../fixtures/1b0b24e7-postgres.txt"),
    include_str!("../fixtures/1b0b24e7-etcd.txt"),
    include_str!("../fixtures/1b0b24e7-zk.txt"),
    include_str!("../fixtures/1b0b24e7-consul.txt"),
    local::V0_8_0,
    include_str!("../fixtures/1aa683d7-redis.txt"),
    include_str!("../fixtures/1aa683d7-quorum.txt"),
    include_str!("../fixtures/1aa683d7-postgres.txt"),
    include_str!("../fixtures/1aa683d7-etcd.txt"),
    include_str!("../fixtures/1aa683d7-zk.txt"),
    include_str!("../fixtures/1aa683d7-consul.txt"),
];

pub(super) fn add_file(snapshot: &mut Snapshot, fixture: &Fixture<impl TestStore>) {
    snapshot.add("export", &Latest.on(fixture, "export -q").done().code(0).stdout);
}

/// Removes from the expected reports what only a log shows, since an export has no log.
fn without_log(mut snapshot: Snapshot) -> Snapshot {
    // This report says that a period was skipped.
    snapshot.0.retain(|section| section.words != ["schedule", "closed"]);
    for section in snapshot.0.iter_mut().filter(|section| section.words[0] == "schedule") {
        let mut status: Value = serde_json::from_str(&section.text).unwrap();
        for job in status.get_mut("jobs").and_then(Value::as_array_mut).into_iter().flatten() {
            job.as_object_mut().unwrap().remove("recent");
        }
        section.text = status.to_string();
    }
    snapshot
}

#[test]
fn the_export_of_each_store_is_imported_whole() {
    let clocks = Clocks::new();
    for text in FIXTURES {
        let snapshot = without_log(Snapshot::parse(text));
        let fixture = Fixture::<Directory>::new();
        // The file has checksums, so its times stay as they are, and the clock is turned back.
        let then = |command: Cmd| clocks.at(snapshot.at_ms(), command).done();
        fixture.write("export", &snapshot.get(&["export"]).text);
        then(Present.on(&fixture, "import export")).code(0);
        schedules::check(&fixture, &snapshot);
        let run = |options| then(Present.run(&fixture, options, "echo ran"));
        assert_eq!(run("-k once --once done").code(0).stdout, "");
        run("-k once --once failed --attempts 1").code(75);
        assert!(then(Present.on(&fixture, "status failing")).code(1).stdout.contains("disk full"));
        if snapshot.mentions("slashed") {
            assert_eq!(run("-k /slashed --once done").code(0).stdout, "");
        }
        // A quorum and Consul have no builds.
        if snapshot.all("inspect").any(|section| section.words[1] == "built") {
            run("-k built --supersede=6").assert_message(75, &["by build 7"]);
        }
    }
}
