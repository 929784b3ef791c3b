//! 0.1.0's first build takes layout 1 with the second checksum for a free key, and refuses layout 2. Its second build
//! refuses the first checksum. So the present build writes layout 2, except where the first build holds the key.

use std::fs;

use kit::{Directory, Fixture};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use serde_json::Value;

use crate::upgrade::Build::Present;
use crate::upgrade::snapshot::{Snapshot, renumbered};
use crate::upgrade::stored::Stored as _;
use crate::upgrade::stored::local::{
    Checksum, RecordCopy, V0_1_0_BUILD_1, V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0,
    edited, write_files,
};

const OF_BUILD_1: (&str, Checksum) = ("rlock1", Checksum::First);
const LAYOUT_2: (&str, Checksum) = ("rlock2", Checksum::Second);

fn loaded(text: &str) -> Fixture<Directory> {
    let fixture = Fixture::<Directory>::new();
    fixture.store.load(&Snapshot::parse(text));
    fixture
}

fn copy(fixture: &Fixture<Directory>, key: &str, name: &str) -> String {
    fs::read_to_string(fixture.store.path().join("keys").join(key).join(name)).unwrap()
}

#[track_caller]
fn assert_format(fixture: &Fixture<Directory>, key: &str, format: (&str, Checksum)) {
    for name in ["a", "b"] {
        let text = copy(fixture, key, name);
        let copy = RecordCopy::parse(&text);
        assert_eq!((copy.layout, copy.checksum), format, "{text}");
    }
}

#[test]
fn a_new_key_has_layout_2_while_it_is_held_and_afterwards() {
    let fixture = Fixture::<Directory>::new();
    let holder = fixture.holder_until_go(&["--ttl", "1h"]);
    assert_format(&fixture, "job", LAYOUT_2);
    fixture.go();
    holder.done().is(0, "");
    assert_format(&fixture, "job", LAYOUT_2);
}

#[test]
fn any_acquire_gives_layout_2_to_a_record_of_0_1_0_build_2() {
    let fixture = loaded(V0_1_0_BUILD_2);
    assert_format(&fixture, "step", ("rlock1", Checksum::Second));
    Present.on(&fixture, "run -n -k step true").done().code(75);
    assert_format(&fixture, "step", LAYOUT_2);
}

#[test]
fn a_key_keeps_the_first_format_while_0_1_0_build_1_holds_it() {
    let fixture = loaded(V0_1_0_BUILD_1);
    let waiters: Vec<_> = (1..=6).map(|position| fixture.waiter("kept", position, &["-q", "true"])).collect();
    let folder = fixture.store.path().join("keys/kept");
    assert!(!folder.join("queue").exists());
    let between_operations = Flock::lock(fs::File::open(&folder).unwrap(), FlockArg::LockExclusive);
    assert_format(&fixture, "kept", OF_BUILD_1);
    // Let the lease expire.
    for name in ["a", "b"] {
        let later = |json: &str| renumbered(json, "origin_us", |us| us + 7_200_000_000);
        fs::write(folder.join(name), edited(&copy(&fixture, "kept", name), later)).unwrap();
    }
    drop(between_operations);
    for waiter in waiters {
        waiter.done().code(0);
    }
    assert_format(&fixture, "kept", LAYOUT_2);
}

/// In layout 2 it could not read that its claim is gone, and would run on until its lease ends.
#[test]
fn a_revoked_holder_of_0_1_0_build_1_can_still_read_the_record() {
    let fixture = loaded(V0_1_0_BUILD_1);
    Present.on(&fixture, "force-release --now --yes kept").done().code(0);
    Present.token(&fixture, "kept");
    assert_format(&fixture, "kept", OF_BUILD_1);
}

#[test]
fn after_a_reboot_the_unchanged_bytes_of_each_release_give_their_last_token() {
    for text in [V0_1_0_BUILD_1, V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0] {
        let snapshot = Snapshot::parse(text);
        let fixture = Fixture::<Directory>::new();
        write_files(&fixture.store.path(), &snapshot, |_, text| text.to_owned());
        let then: Value = serde_json::from_str(&snapshot.get(&["inspect", "kept"]).text).unwrap();
        assert_eq!(then["holders"][0]["token"], fixture.inspect("kept").last_token);
    }
}

/// 0.1.0's first build writes generation 1 into copy `a` of a record that it cannot read, and leaves `b` alone.
#[test]
fn both_holders_count_where_0_1_0_build_1_has_ignored_build_2() {
    let first = loaded(V0_1_0_BUILD_1);
    let overwritten = edited(&copy(&first, "kept", "a"), |json| json.replace(r#""key":"kept""#, r#""key":"step""#));
    assert!(overwritten.starts_with("rlock1 0000000000000001 "));
    let fixture = loaded(V0_1_0_BUILD_2);
    let second = fixture.held("step");
    fs::write(fixture.store.path().join("keys/step/a"), overwritten).unwrap();
    let status = fixture.inspect("step");
    assert_eq!(status.holders.iter().map(|held| held.id).collect::<Vec<_>>(), [second.id, first.held("kept").id]);
    assert_eq!(status.last_token, second.token.max(first.inspect("kept").last_token));
    Present.on(&fixture, "run -n -k step true").done().code(75);
    assert_eq!(fixture.inspect("step").holders.len(), 2);
    assert_format(&fixture, "step", OF_BUILD_1);
}

/// 0.1.0's first build creates a key's directory first, and its record afterwards.
#[test]
fn an_empty_directory_is_read_again() {
    let first = loaded(V0_1_0_BUILD_1);
    let folder = first.store.path().join("keys/kept");
    let aside = first.path("kept");
    fs::rename(&folder, &aside).unwrap();
    fs::create_dir(&folder).unwrap();
    let reads = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).unwrap();
    reads.add_watch(&folder, AddWatchFlags::IN_CLOSE_NOWRITE).unwrap();
    let clocks = kit::Clocks::new();
    let run = clocks.slow(Present.on(&first, "run -n -k kept true")).start();
    kit::until("the run has read the empty directory", || reads.read_events().is_ok());
    fs::rename(&aside, &folder).unwrap();
    run.done().code(75);
}

kit::long_forms![an_empty_directory_is_read_again];
