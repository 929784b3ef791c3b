//! A directory: `file PATH OFFSET` has bytes of a file, without the zeros behind them. `gate CLAIM` is a claim file,
//! and `turns PATH` a file in the directory beside it.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use kit::{Directory, Fixture, TestStore as _};
use nix::fcntl::{Flock, FlockArg};
use rlock::clock::{BootInstant, us, wall_ms};

use super::{EARLIER_MS, Stored, Tokens};
use crate::upgrade::Build::Present;
use crate::upgrade::snapshot::{Snapshot, renumbered};

pub(crate) const V0_1_0_BUILD_1: &str = include_str!("../fixtures/3073d74-local.txt");
pub(crate) const V0_1_0_BUILD_2: &str = include_str!("../fixtures/2b857de-local.txt");
pub(crate) const V0_2_0: &str = include_str!("../fixtures/4c7f1f7-local.txt");
pub(crate) const V0_3_0: &str = include_str!("../fixtures/6ddf7f6-local.txt");
pub(crate) const V0_4_0: &str = include_str!("../fixtures/0effb77-local.txt");
pub(crate) const V0_5_0: &str = include_str!("../fixtures/a0ee2a31-local.txt");
pub(crate) const V0_6_0: &str = include_str!("../fixtures/1bd7dd45-local.txt");
pub(crate) const V0_6_1: &str = include_str!("../fixtures/880c8290-local.txt");
pub(crate) const V0_7_0: &str = include_str!("../fixtures/1b0b24e7-local.txt");
pub(crate) const V0_8_0: &str = include_str!("../fixtures/1aa683d7-local.txt");

/// The size of a slot in the queue file.
const SLOT: usize = 4096;
/// Stands for the store's name in a claim file.
const STORE: &str = "$STORE";

impl Stored for Directory {
    /// The record has room for four.
    const WAITERS: usize = 6;

    fn dump(&self, snapshot: &mut Snapshot) {
        snapshot.add(&format!("at_ms {}", wall_ms()), "");
        let mut add = |path: PathBuf| {
            let name = path.strip_prefix(self.path()).unwrap().display();
            let bytes = fs::read(&path).unwrap();
            let size = if path.ends_with("queue") { SLOT } else { bytes.len().max(1) };
            for (at, part) in bytes.chunks(size).enumerate() {
                let text = str::from_utf8(part).unwrap().trim_end_matches('\0');
                snapshot.add(&format!("file {name} {}", at * size), text);
            }
        };
        for folder in entries(&self.path().join("keys")) {
            let _locked = Flock::lock(File::open(&folder).unwrap(), FlockArg::LockShared).unwrap();
            entries(&folder).into_iter().for_each(&mut add);
        }
        ["builds", "freezes", "logs", "once"].iter().flat_map(|name| entries(&self.path().join(name))).for_each(add);
        for held in
            ["keys/step", "keys/adopted"].iter().flat_map(|key| kit::record::state(&self.path().join(key)).holders)
        {
            let text = fs::read_to_string(claim_file(&held.id.to_string())).unwrap();
            snapshot.add(&format!("gate {}", held.id), &text.replace(&self.url(), STORE));
            let turns = PathBuf::from(claim_file(&held.id.to_string()) + ".turns");
            for path in entries(&turns.join("keys")).iter().flat_map(|folder| entries(folder)) {
                let name = path.strip_prefix(&turns).unwrap().display();
                snapshot.add(&format!("turns {name}"), fs::read_to_string(&path).unwrap().trim_end_matches('\0'));
            }
        }
    }

    /// A record gets this boot's id and clock, and the other files present times. No other byte changes.
    fn load(&self, snapshot: &Snapshot) -> Tokens {
        let now_ms = wall_ms();
        let origin_us = (snapshot.at_ms() - EARLIER_MS) * 1000 - us(BootInstant::now().since_boot());
        write_files(&self.path(), snapshot, |name, text| {
            if ["builds/", "logs/", "once/"].iter().any(|folder| name.starts_with(folder)) {
                snapshot.moved_to(now_ms, text, &["at_ms", "due_ms"])
            } else if name.starts_with("freezes/") {
                snapshot.moved_to(now_ms, text, &["since_ms", "until_ms"])
            } else if name.ends_with("/queue") || text.is_empty() {
                text.to_owned()
            } else {
                edited(text, |json| {
                    let boot = json.split('"').nth(3).unwrap();
                    renumbered(&json.replace(boot, &boot_id()), "origin_us", |_| origin_us)
                })
            }
        });
        Tokens::new()
    }
}

/// Writes the files of a fixture. `edit` gets the path and the text of each section.
pub(crate) fn write_files(store: &Path, snapshot: &Snapshot, edit: impl Fn(&str, &str) -> String) {
    for section in snapshot.all("file") {
        let file = private_file(&store.join(&section.words[1]));
        file.write_all_at(edit(&section.words[1], &section.text).as_bytes(), section.number(2)).unwrap();
    }
}

/// Opens a file for writing, and creates it and its folders if they are missing.
fn private_file(path: &Path) -> File {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap()).unwrap();
    File::options().write(true).create(true).truncate(false).mode(0o600).open(path).unwrap()
}

/// An edit for [`write_files`] that gives a freeze another boot id, even on the host that has captured it.
pub(super) fn of_another_boot(name: &str, text: &str) -> String {
    if name.starts_with("freezes/") { text.replace(&boot_id(), "another") } else { text.to_owned() }
}

/// The checksums of the two releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checksum {
    First,
    Second,
}

impl Checksum {
    fn of(self, generation: u64, json: &str) -> u64 {
        let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        let length = (self == Self::Second).then_some(json.len() as u64);
        let words = [generation].into_iter().chain(length).chain(json.as_bytes().chunks(8).map(word));
        words.fold(0xcbf2_9ce4_8422_2325, |sum, word| (sum ^ word).wrapping_mul(0x0100_0000_01b3))
    }
}

/// One copy of a record.
pub(crate) struct RecordCopy<'a> {
    pub(crate) layout: &'a str,
    generation: u64,
    pub(crate) checksum: Checksum,
    json: &'a str,
}

impl<'a> RecordCopy<'a> {
    /// The copy must be intact.
    pub(crate) fn parse(text: &'a str) -> Self {
        let (head, rest) = text.split_once('\n').unwrap();
        let words: Vec<_> = head.split(' ').collect();
        let [generation, length, sum] = [1, 2, 3].map(|at| u64::from_str_radix(words[at], 16).unwrap());
        let json = &rest[..usize::try_from(length).unwrap()];
        let checksum = [Checksum::First, Checksum::Second].into_iter().find(|one| one.of(generation, json) == sum);
        Self { layout: words[0], generation, checksum: checksum.expect("a known checksum"), json }
    }
}

/// A copy with other JSON, under the same layout, generation and kind of checksum.
pub(crate) fn edited(text: &str, edit: impl FnOnce(&str) -> String) -> String {
    let RecordCopy { layout, generation, checksum, json } = RecordCopy::parse(text);
    let json = edit(json);
    format!("{layout} {generation:016x} {:08x} {:016x}\n{json}", json.len(), checksum.of(generation, &json))
}

pub(super) fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap().trim().to_owned()
}

pub(super) fn claim_file(claim: &str) -> String {
    format!("/dev/shm/rlock-{}-{claim}", boot_id())
}

/// The ID of a claim that no other test has. The name of a claim file is the same for the whole host.
pub(super) fn unused_claim() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("{:016x}{:08x}{:08x}", wall_ms(), std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

#[test]
fn the_claim_file_of_each_release_admits_a_step() {
    for text in [V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0, V0_8_0] {
        admits_a_step(text, "step");
    }
}

#[test]
fn a_claim_file_with_the_turns_of_0_8_0_admits_a_step() {
    assert!(Snapshot::parse(V0_8_0).all("turns").count() > 0);
    admits_a_step(V0_8_0, "adopted");
}

fn admits_a_step(text: &str, key: &str) {
    let snapshot = Snapshot::parse(text);
    let fixture = Fixture::<Directory>::new();
    fixture.store.load(&snapshot);
    let section = snapshot.get(&["gate", &fixture.held(key).id.to_string()]);
    let claim = unused_claim();
    kit::record::rewrite(&fixture.store.path().join("keys").join(key), |json| json.replace(&section.words[1], &claim));
    fixture.secret("gate", &section.text.replace(STORE, &fixture.url()));
    let file = claim_file(&claim);
    fs::copy(fixture.path("gate"), &file).unwrap();
    let turns = PathBuf::from(format!("{file}.turns"));
    for turn in snapshot.all("turns").filter(|turn| turn.words[1].contains(&section.words[1])) {
        let path = turns.join(turn.words[1].replace(&section.words[1], &claim));
        let renamed = |json: &str| json.replace(&section.words[1], &claim);
        let text = if turn.text.is_empty() { String::new() } else { edited(&turn.text, renamed) };
        private_file(&path).write_all_at(text.as_bytes(), 0).unwrap();
    }
    let claim = format!("{claim}@{key}");
    let token = fixture.held(key).token;
    let step = Present.run(&fixture, &format!("-n -k {key}"), "echo $RLOCK_TOKEN").env("RLOCK_CLAIM", &claim).done();
    Present.with(&fixture, &["release", &claim]).done().is(0, "");
    fs::remove_file(file).unwrap();
    if turns.exists() {
        fs::remove_dir_all(turns).unwrap();
    }
    step.is(0, &format!("{token}\n"));
    assert!(!fixture.is_held(key));
}
