//! A directory: `file PATH OFFSET` has bytes of a file, without the zeros behind them. `gate CLAIM` is a claim file.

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
        ["builds", "logs", "once"].iter().flat_map(|name| entries(&self.path().join(name))).for_each(add);
        for held in kit::record::state(&self.path().join("keys/step")).holders {
            let text = fs::read_to_string(claim_file(&held.id.to_string())).unwrap();
            snapshot.add(&format!("gate {}", held.id), &text.replace(&self.url(), STORE));
        }
    }

    /// A record gets this boot's id and clock, and a build, a log or an ID present times. No other byte changes.
    fn load(&self, snapshot: &Snapshot) -> Tokens {
        let now_ms = wall_ms();
        let origin_us = (snapshot.at_ms() - EARLIER_MS) * 1000 - us(BootInstant::now().since_boot());
        write_files(&self.path(), snapshot, |name, text| {
            if ["builds/", "logs/", "once/"].iter().any(|folder| name.starts_with(folder)) {
                snapshot.moved_to(now_ms, text, &["at_ms", "due_ms"])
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
        let path = store.join(&section.words[1]);
        DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap()).unwrap();
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path).unwrap();
        file.write_all_at(edit(&section.words[1], &section.text).as_bytes(), section.number(2)).unwrap();
    }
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
    admits_a_step(V0_1_0_BUILD_2);
    admits_a_step(V0_2_0);
    admits_a_step(V0_3_0);
    admits_a_step(V0_4_0);
    admits_a_step(V0_5_0);
    admits_a_step(V0_6_0);
    admits_a_step(V0_6_1);
    admits_a_step(V0_7_0);
}

fn admits_a_step(text: &str) {
    let snapshot = Snapshot::parse(text);
    let fixture = Fixture::<Directory>::new();
    fixture.store.load(&snapshot);
    let section = snapshot.get(&["gate"]);
    let claim = unused_claim();
    kit::record::rewrite(&fixture.store.path().join("keys/step"), |json| json.replace(&section.words[1], &claim));
    fixture.secret("gate", &section.text.replace(STORE, &fixture.url()));
    let file = claim_file(&claim);
    fs::copy(fixture.path("gate"), &file).unwrap();
    let claim = format!("{claim}@step");
    let token = fixture.held("step").token;
    let step = Present.run(&fixture, "-n -k step", "echo $RLOCK_TOKEN").env("RLOCK_CLAIM", &claim).done();
    Present.with(&fixture, &["release", &claim]).done().is(0, "");
    fs::remove_file(file).unwrap();
    step.is(0, &format!("{token}\n"));
    assert!(!fixture.is_held("step"));
}
