//! Simulates a power cut after each kind of operation. Unsynced files come back old, empty, zeroed or missing, under
//! another boot id. Every job must then run, and no token, build or `--once` record may be rolled back.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, DirBuilder};
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use tempfile::TempDir;

use super::{Local, LocalUrl};
use crate::claim::{AcquireRequest, AcquireResult, ClaimId, Limit, Op, OpResult, RenewRequest};
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::job::once::OnceRecord;
use crate::job::{LogEntry, Retention, RunResult};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::store::{Liveness as _, Locking as _, OpRequest, Records as _};
use crate::sys::fs::MEMORY_DIR;
use crate::sys::proc;

const TTL_MS: u64 = 3_600_000;

/// A snapshot of a file, directory or FIFO.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Content {
    File(Vec<u8>),
    /// A directory listing, with the inode of each entry.
    Directory(BTreeMap<PathBuf, u64>),
    Fifo,
}

thread_local! {
    /// The content of each inode at its last sync.
    static SYNCED: RefCell<HashMap<u64, Content>> = RefCell::default();
}

pub(super) fn note_sync(file: impl AsFd) {
    let path = proc::path_of(file.as_fd().as_raw_fd()).unwrap();
    // Tolerate read errors: the directories above the test's own change all the time.
    if let Some((inode, content)) = look_at(&path) {
        SYNCED.with_borrow_mut(|synced| synced.insert(inode, content));
    }
}

fn look_at(path: &Path) -> Option<(u64, Content)> {
    let stat = fs::metadata(path).ok()?;
    let content = if stat.is_dir() {
        let entries = fs::read_dir(path).ok()?.flatten();
        Content::Directory(entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?.ino()))).collect())
    } else if stat.is_file() {
        Content::File(fs::read(path).ok()?)
    } else {
        Content::Fifo
    };
    Some((stat.ino(), content))
}

/// The inode and content of every path below a directory, parents first.
type Tree = BTreeMap<PathBuf, (u64, Content)>;

fn tree_of(directory: &Path) -> Tree {
    let mut tree = Tree::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        tree.insert(entry.path(), look_at(&entry.path()).unwrap());
        if entry.path().is_dir() {
            tree.extend(tree_of(&entry.path()));
        }
    }
    tree
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Whole,
    Old,
    Empty,
    Zeroed,
    Missing,
}

/// The results that the store has acknowledged so far, to check against after a power cut.
#[derive(Clone, Debug, Default)]
struct Acknowledged {
    token: u64,
    build: Option<u64>,
    record: Option<OnceRecord>,
    runs: u64,
}

/// A host whose directory `disk` survives a power cut, and whose directory `memory` does not.
struct Machine {
    top: TempDir,
    is_mirrored: bool,
    store: Local,
    acknowledged: Acknowledged,
}

/// Creates a temporary directory in memory, where syncs are fast.
fn in_memory() -> TempDir {
    tempfile::tempdir_in(MEMORY_DIR).unwrap()
}

fn key() -> Key {
    Key::parse("job").unwrap()
}

fn soon() -> BootInstant {
    BootInstant::now() + Duration::from_secs(60)
}

impl Machine {
    fn boot(top: TempDir, is_mirrored: bool, boot: &'static str) -> Self {
        let store = Self::open(top.path(), is_mirrored, boot);
        Self { top, is_mirrored, store, acknowledged: Acknowledged::default() }
    }

    fn open(top: &Path, is_mirrored: bool, boot: &'static str) -> Local {
        let at = |path| LocalUrl { path: top.join(path), ..LocalUrl::default() };
        let on_disk = at("disk/state/rlock");
        let url = if is_mirrored { LocalUrl { mirror: Some(on_disk.into()), ..at("memory") } } else { on_disk };
        let mut store = Local::new(url, Retention::default(), Cancel::new().unwrap());
        let mut host = store.host().unwrap();
        host.boot = boot;
        store.host = Some(host);
        store
    }

    fn apply(&mut self, op: &Op, note: Option<&LogEntry>) -> OpResult {
        let outcome = self.store.apply(OpRequest { note, ..OpRequest::new(&key(), op) }, soon());
        assert_eq!(outcome.warning, None);
        outcome.result.unwrap()
    }

    /// Sends an acquire request for a new claim with these `options`. The claim is queued if the key is busy.
    fn ask(&mut self, options: &str, process: bool) -> (ClaimId, AcquireResult) {
        let id = ClaimId::from_bits(u128::from(getrandom::u64().unwrap()) | 1);
        self.store.register(id).unwrap();
        let metadata = format!(r#"{options}"pid":1"#);
        let request = AcquireRequest { id, limit: Limit::EXCLUSIVE, ttl_ms: TTL_MS, process, wait: true, metadata };
        let OpResult::Acquire(result) = self.apply(&Op::Acquire(request), None) else { unreachable!() };
        (id, result)
    }

    fn take(&mut self, options: &str, process: bool) -> ClaimId {
        let (id, result) = self.ask(options, process);
        let AcquireResult::Granted { token, .. } = result else { panic!("{result:?}") };
        assert!(token > self.acknowledged.token);
        self.acknowledged.token = token;
        id
    }

    fn release(&mut self, id: ClaimId) {
        let note = LogEntry { id: Some(id), result: Some(RunResult::Succeeded), ..LogEntry::finished(ExitKind::Ok, 0) };
        self.apply(&Op::Release { id, ttl_ms: 0 }, Some(&note));
        self.acknowledged.runs += 1;
    }

    fn run(&mut self) {
        let id = self.take("", true);
        self.release(id);
    }

    fn offer(&mut self, round: u32, done: bool) {
        let (id, claim, host) = ("v1".into(), ClaimId::from_bits(1), "db1".into());
        let record =
            OnceRecord { rlock: 1, id, round, done, attempts: 1, claim, host, at_ms: 0, keep_ms: 0, job: None };
        self.acknowledged.record = Some(self.store.offer_once(&key(), &record, soon()).unwrap());
    }

    fn logged_runs(&mut self) -> u64 {
        self.store.history(&[key()], 10, soon()).unwrap()[0].totals.count()
    }

    /// Returns a copy of the machine after a power cut. `old` is an earlier snapshot of its disk.
    fn cut(&self, old: &Tree, damage_of: impl Fn(&Path) -> Damage) -> Self {
        let top = in_memory();
        let synced = SYNCED.with_borrow(Clone::clone);
        for (path, (inode, content)) in tree_of(self.top.path()) {
            let inner = path.strip_prefix(self.top.path()).unwrap();
            let target = top.path().join(inner);
            let listing = synced.get(&fs::metadata(path.parent().unwrap()).unwrap().ino());
            let is_named = matches!(listing, Some(Content::Directory(names)) if names.get(&path) == Some(&inode));
            let damage = damage_of(&path);
            if inner.starts_with("memory")
                || damage == Damage::Missing && !is_named
                || !target.parent().unwrap().exists()
            {
                continue;
            }
            let is_synced = synced.get(&inode) == Some(&content);
            let bytes = match (content, damage) {
                (Content::Directory(_), _) => {
                    DirBuilder::new().mode(0o700).create(target).unwrap();
                    continue;
                }
                (Content::Fifo, _) => {
                    mkfifo(&target, Mode::S_IRUSR | Mode::S_IWUSR).unwrap();
                    continue;
                }
                (Content::File(bytes), _) if is_named && is_synced => bytes,
                (Content::File(bytes), Damage::Whole) => bytes,
                (Content::File(bytes), Damage::Zeroed) => vec![0; bytes.len()],
                (Content::File(_), Damage::Old) => match old.get(&path) {
                    Some((_, Content::File(bytes))) => bytes.clone(),
                    _ => Vec::new(),
                },
                (Content::File(_), Damage::Empty | Damage::Missing) => Vec::new(),
            };
            fs::write(target, bytes).unwrap();
        }
        Self { acknowledged: self.acknowledged.clone(), ..Self::boot(top, self.is_mirrored, "second") }
    }

    fn assert_recovers(mut self) {
        let Acknowledged { build, record, .. } = self.acknowledged.clone();
        assert!(self.store.inspect(&key(), soon()).unwrap().is_free());
        self.logged_runs();
        assert_eq!(self.store.read_once(&key(), "v1", soon()).unwrap(), record);
        self.run();
        if let Some(build) = build {
            assert_eq!(self.ask(&deploy(build - 1), true).1, AcquireResult::Gone);
            self.take(&deploy(build), true);
        }
        assert!(self.logged_runs() > 0);
    }
}

fn deploy(build: u64) -> String {
    format!(r#""supersede":true,"build":{build},"#)
}

/// One step of the test scenario. The second argument passes the current holder on to the next step.
type Step = fn(&mut Machine, &mut Option<ClaimId>);

const RELEASE: Step = |machine, held| machine.release(held.take().unwrap());

const STEPS: [(&str, Step); 14] = [
    ("a grant", |machine, held| *held = Some(machine.take("", true))),
    ("a release", RELEASE),
    ("a build", |machine, held| {
        *held = Some(machine.take(&deploy(7), true));
        machine.acknowledged.build = Some(7);
    }),
    ("an announcement", |machine, held| {
        let (id, metadata) = (held.unwrap(), format!(r#"{}"pid":1"#, deploy(9)));
        let request =
            RenewRequest { id, limit: Limit::EXCLUSIVE, ttl_ms: TTL_MS, process: true, token: None, metadata };
        machine.apply(&Op::Renew(request), None);
        machine.acknowledged.build = Some(9);
    }),
    ("an attempt", |machine, _| machine.offer(0, false)),
    ("a success", |machine, _| machine.offer(0, true)),
    ("a release after a build", RELEASE),
    ("a rollback", |machine, held| {
        *held = Some(machine.take(&format!(r#"{}"again":true,"#, deploy(5)), true));
        machine.acknowledged.build = Some(5);
    }),
    ("another round", |machine, _| machine.offer(1, false)),
    ("a release after a rollback", RELEASE),
    ("an acquire", |machine, held| *held = Some(machine.take("", false))),
    ("a long queue", |machine, _| (0..6).for_each(|_| _ = machine.ask("", true))),
    ("a hand-over", RELEASE),
    ("a compaction", |machine, _| {
        machine.store.claims.clear();
        (0..120).for_each(|_| machine.run());
    }),
];

#[test]
#[ignore = "slow: takes 12 s"]
fn every_job_runs_after_a_power_cut_and_nothing_goes_back() {
    for is_mirrored in [false, true] {
        let mut machine = Machine::boot(in_memory(), is_mirrored, "first");
        let mut held = None;
        for (name, step) in STEPS {
            let old = tree_of(machine.top.path());
            step(&mut machine, &mut held);
            let paths: Vec<_> = tree_of(machine.top.path()).into_keys().collect();
            for damage in [Damage::Old, Damage::Empty, Damage::Zeroed, Damage::Missing] {
                println!("after {name}, mirrored: {is_mirrored}, {damage:?}");
                machine.cut(&old, |_| damage).assert_recovers();
                machine.cut(&old, |path| if path.is_dir() { Damage::Whole } else { damage }).assert_recovers();
                for only in paths.iter().filter(|path| !path.starts_with(machine.top.path().join("memory"))) {
                    if damage == Damage::Missing || only.is_file() {
                        machine.cut(&old, |path| if path == only { damage } else { Damage::Whole }).assert_recovers();
                    }
                }
            }
            assert!(machine.cut(&old, |_| Damage::Whole).logged_runs() >= machine.acknowledged.runs, "after {name}");
        }
    }
}

#[test]
fn a_plain_run_syncs_nothing() {
    for is_mirrored in [false, true] {
        let mut machine = Machine::boot(in_memory(), is_mirrored, "first");
        (0..120).for_each(|_| machine.run());
        assert!(SYNCED.with_borrow(HashMap::is_empty));
    }
}

#[test]
fn what_is_recorded_without_the_mirror_is_merged_with_it() {
    let mut machine = Machine::boot(in_memory(), true, "first");
    (0..3).for_each(|_| machine.run());
    machine.offer(0, true);
    let earlier = machine.acknowledged.record.clone();
    let mut machine = machine.cut(&Tree::new(), |_| Damage::Whole);

    // Run without the store's mirror, like an older rlock or a container that has only the store's directory.
    let mirror = machine.store.url.mirror.take();
    (0..3).for_each(|_| machine.run());
    machine.offer(0, false);
    machine.store.url.mirror = mirror;
    assert_eq!(machine.logged_runs(), 6);
    assert_eq!(machine.store.once_records(&key(), soon()).unwrap(), Vec::from_iter(earlier));

    (0..120).for_each(|_| machine.run());
    assert_eq!(machine.cut(&Tree::new(), |_| Damage::Whole).logged_runs(), 126);
    machine.store.url.mirror = None;
    assert_eq!(machine.logged_runs(), 126);
}

#[test]
fn a_run_that_is_refused_copies_what_refuses_it_to_the_mirror() {
    let mut machine = Machine::boot(in_memory(), true, "first");
    let mirror = machine.store.url.mirror.take();
    machine.offer(0, true);
    let id = machine.take(&deploy(9), true);
    machine.release(id);
    machine.acknowledged.build = Some(9);
    // Imitate an earlier release, which writes no build files.
    fs::remove_dir_all(machine.top.path().join("memory/builds")).unwrap();
    machine.store.url.mirror = mirror;
    assert_eq!(machine.store.read_once(&key(), "v1", soon()).unwrap(), machine.acknowledged.record);
    assert_eq!(machine.ask(&deploy(7), true).1, AcquireResult::Gone);
    machine.cut(&Tree::new(), |_| Damage::Missing).assert_recovers();
}
