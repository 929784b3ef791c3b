//! The note that a running step keeps in its own claim file. The section `note CLAIM` has the note of a step that had
//! adopted that claim.

use std::fs;
use std::path::Path;

use kit::{Directory, Fixture};

use super::local::{claim_file, entries, unused_claim};
use crate::upgrade::Build::{self, Latest, Present};
use crate::upgrade::snapshot::Snapshot;

/// Acquires the key `job`, and returns the claim's ID.
fn acquire(build: Build, fixture: &Fixture<Directory>) -> String {
    build.on(fixture, "acquire -k job --ttl 1h").done().code(0).stdout.trim().replace("@job", "")
}

#[test]
fn the_note_of_a_killed_step_is_logged_at_the_release() {
    check(include_str!("../fixtures/a0ee2a31-step.txt"));
    check(include_str!("../fixtures/1bd7dd45-step.txt"));
    check(include_str!("../fixtures/880c8290-step.txt"));
    check(include_str!("../fixtures/1b0b24e7-step.txt"));
    check(include_str!("../fixtures/1aa683d7-step.txt"));
}

fn check(text: &str) {
    let snapshot = Snapshot::parse(text);
    let note = snapshot.get(&["note"]);
    let fixture = Fixture::<Directory>::new();
    let claim = acquire(Present, &fixture);
    fixture.secret("note", &note.text.replace(&note.words[1], &claim));
    fs::copy(fixture.path("note"), claim_file(&unused_claim())).unwrap();
    Present.on(&fixture, &format!("release -q {claim}@job")).done().is(0, "");
    let log = Present.on(&fixture, "history --json job").done().code(0).json();
    let steps: Vec<_> = log.iter().filter(|entry| entry["event"] == "step").map(|step| &step["outcome"]).collect();
    assert_eq!(steps, ["lost"]);
}

#[test]
#[ignore = "writes fixtures: scripts/upgrades.sh --capture"]
fn capture_step() {
    let fixture = Fixture::<Directory>::new();
    let claim = acquire(Latest, &fixture);
    let step = Latest.run(&fixture, "-k job", "echo yes > started; exec sleep 1000");
    let _step = step.env("RLOCK_CLAIM", format!("{claim}@job")).start();
    fixture.written("started");
    let mut texts = entries(Path::new("/dev/shm")).into_iter().filter_map(|path| fs::read_to_string(path).ok());
    let note = texts.find(|text| text.starts_with(r#"{"step":"#) && text.contains(&claim)).unwrap();
    let mut snapshot = Snapshot::default();
    snapshot.add(&format!("note {claim}"), &note);
    snapshot.save("step");
}
