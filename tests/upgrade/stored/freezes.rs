//! What a release has stored of a freeze: its claim, and on the local store the file that outlasts a reboot.

use std::fs;

use kit::{Clocks, Directory, Fixture, TestStore};

use super::local::{V0_8_0, of_another_boot, write_files};
use crate::upgrade::Build::{Latest, Present};
use crate::upgrade::snapshot::Snapshot;

pub(super) const KEY: &str = "in-maintenance";
/// What a run that meets the freeze says.
pub(super) const WORDS: [&str; 2] = ["upgrade", "frozen until"];

/// Returns the key that it has frozen.
pub(super) fn run_jobs(fixture: &Fixture<impl TestStore>) -> &'static str {
    Latest.with(fixture, &["freeze", KEY, "--for=1h", "--reason=upgrade"]).done().code(0);
    Latest.run(fixture, &format!("-k {KEY} --skip"), "true").done().code(0);
    KEY
}

pub(super) fn check(fixture: &Fixture<impl TestStore>) {
    Present.run(fixture, &format!("-n -k {KEY}"), "true").done().assert_message(75, &WORDS);
}

#[test]
fn the_freeze_of_0_8_0_outlasts_a_reboot_until_its_end() {
    let snapshot = Snapshot::parse(V0_8_0);
    let clocks = Clocks::new();
    for (later_ms, code) in [(0, 75), (3_600_000, 0)] {
        let fixture = Fixture::<Directory>::new();
        write_files(&fixture.store.path(), &snapshot, of_another_boot);
        fs::remove_dir_all(fixture.store.path().join("keys")).unwrap();
        clocks
            .at(snapshot.at_ms() + later_ms, Present.run(&fixture, &format!("-n -k {KEY}"), "true"))
            .done()
            .code(code);
    }
}
