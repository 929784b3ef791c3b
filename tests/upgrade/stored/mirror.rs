//! Root's copy of its records in `/var/lib/rlock-root`, which is all that a reboot leaves of its default store.

use std::fs;
use std::path::PathBuf;

use kit::{Clocks, Cmd, Directory, Fixture};
use rlock::clock::wall_ms;

use super::freezes;
use super::local::{entries, of_another_boot, write_files};
use crate::upgrade::Build::{Latest, Present};
use crate::upgrade::snapshot::Snapshot;

/// Runs the command on root's default store, with an empty `/run` and the fixture's directory as `/var/lib`.
fn after_a_reboot(command: Cmd) -> Cmd {
    let mounts = r#"mount -t tmpfs -o mode=755 none /run && mount --bind . /var/lib && exec "$@""#;
    command.env("RLOCK_URL", "local:").under(&["unshare", "--mount", "sh", "-c", mounts, "sh"])
}

fn mirror(fixture: &Fixture<Directory>) -> PathBuf {
    fixture.path("rlock-root")
}

#[test]
#[ignore = "needs root"]
fn roots_copy_keeps_records_builds_failures_and_freezes() {
    check(include_str!("../fixtures/0effb77-mirror.txt"));
    check(include_str!("../fixtures/a0ee2a31-mirror.txt"));
    check(include_str!("../fixtures/1bd7dd45-mirror.txt"));
    check(include_str!("../fixtures/880c8290-mirror.txt"));
    check(include_str!("../fixtures/1b0b24e7-mirror.txt"));
    check(include_str!("../fixtures/1aa683d7-mirror.txt"));
}

fn check(text: &str) {
    let snapshot = Snapshot::parse(text);
    let fixture = Fixture::<Directory>::new();
    write_files(&mirror(&fixture), &snapshot, of_another_boot);
    let clocks = Clocks::new();
    let done = |line| after_a_reboot(clocks.at(snapshot.at_ms(), Present.on(&fixture, line))).done();
    assert_eq!(done("run -k once --once done echo ran").code(0).stdout, "");
    done("run -k built --supersede=6 true").assert_message(75, &["by build 7"]);
    assert!(done("status failing").code(1).stdout.contains("exit 1"));
    if snapshot.mentions("freezes/") {
        done("run -n -k frozen true").assert_message(75, &freezes::WORDS);
    }
}

#[test]
#[ignore = "writes fixtures: scripts/upgrades.sh --capture"]
fn capture_mirror() {
    let fixture = Fixture::<Directory>::new();
    for (line, code) in [("-k once --once done true", 0), ("-k built --supersede=7 true", 0), ("-k failing false", 1)] {
        after_a_reboot(Latest.on(&fixture, &format!("run {line}"))).done().code(code);
    }
    after_a_reboot(Latest.on(&fixture, "freeze frozen --for 1h --reason upgrade")).done().code(0);
    let mut snapshot = Snapshot::default();
    snapshot.add(&format!("at_ms {}", wall_ms()), "");
    for path in entries(&mirror(&fixture)).iter().flat_map(|folder| entries(folder)) {
        let name = path.strip_prefix(mirror(&fixture)).unwrap().display();
        snapshot.add(&format!("file {name} 0"), &fs::read_to_string(&path).unwrap());
    }
    snapshot.save("mirror");
}
