//! The present build reads layout 1 with the checksums of both builds of 0.1.0, and writes only layout 2.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;

use kit::{Directory, Fixture};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use serde_json::Value;

use crate::upgrade::Build::Present;
use crate::upgrade::snapshot::{Snapshot, renumbered};
use crate::upgrade::stored::Stored as _;
use crate::upgrade::stored::local::{
    Checksum, RecordCopy, V0_1_0_BUILD_1, V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0,
    V0_8_0, edited, write_files,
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

/// Releases from 0.2.0 to 0.7.0 wrote that build's format too, with a null for the queue file.
#[test]
fn a_record_of_0_1_0_build_1_gets_layout_2_and_keeps_its_holder_and_token() {
    for members in ["", r#""backlog":null,"#] {
        let fixture = loaded(V0_1_0_BUILD_1);
        let holder = fixture.held("kept");
        let folder = fixture.store.path().join("keys/kept");
        let edit = |change: &dyn Fn(&str) -> String| {
            let _between_operations = Flock::lock(fs::File::open(&folder).unwrap(), FlockArg::LockExclusive);
            for name in ["a", "b"] {
                fs::write(folder.join(name), edited(&copy(&fixture, "kept", name), change)).unwrap();
            }
        };
        edit(&|json| json.replacen('{', &format!("{{{members}"), 1));
        assert_format(&fixture, "kept", OF_BUILD_1);

        let options = ["-q", "-c", "echo $RLOCK_TOKEN"];
        let waiters: Vec<_> = (1..=6).map(|position| fixture.waiter("kept", position, &options)).collect();
        assert_eq!((fixture.held("kept").id, fixture.held("kept").token), (holder.id, holder.token));

        // Let the lease expire, which is the first. A step of the clock would cost the waiters their places.
        edit(&|json| {
            let is_first = Cell::new(true);
            renumbered(json, "until_ms", |ms| if is_first.take() { ms - 7_200_000 } else { ms })
        });
        let tokens = waiters.into_iter().map(|waiter| waiter.done().code(0).stdout.trim().parse().unwrap());
        assert!([holder.token].into_iter().chain(tokens).is_sorted_by(|a, b| a < b));
        assert_format(&fixture, "kept", LAYOUT_2);
    }
}

#[test]
fn after_a_reboot_the_unchanged_bytes_of_each_release_give_their_last_token() {
    for text in [V0_1_0_BUILD_1, V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0, V0_8_0] {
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
    assert_format(&fixture, "step", LAYOUT_2);
}

/// Since 0.8.0, the lease of a running holder does not expire.
#[test]
fn a_lasting_holder_of_0_8_0_keeps_its_key_while_its_fifo_is_open() {
    let fixture = loaded(V0_8_0);
    let claims = fixture.store.path().join("claims");
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&claims).unwrap();
    let fifo = claims.join(fixture.held("slots").id.to_string());
    mkfifo(&fifo, Mode::S_IRUSR | Mode::S_IWUSR).unwrap();
    let holder = fs::File::options().read(true).write(true).open(fifo).unwrap();
    let after_two_ttls = |json: &str| renumbered(json, "origin_us", |us| us + 7_200_000_000);
    kit::record::rewrite(&fixture.store.path().join("keys/slots"), after_two_ttls);
    Present.on(&fixture, "run -n -k slots true").done().code(75);
    drop(holder);
    Present.on(&fixture, "run -w 20s -k slots true").done().code(0);
}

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
