//! examples/cut-the-network.sh, as a user without root whose variables are all wrong.

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs};

use kit::{Cmd, Directory, Fixture, binary, copied, until};
use nix::sys::signal::Signal;

use crate::docs::read;

/// All that the script needs beside rlock and the servers.
const TOOLS: [&str; 12] =
    ["bash", "dirname", "env", "mkdir", "mktemp", "perl", "rm", "setsid", "sh", "sleep", "tac", "tail"];
const WITH_ETCD: [&str; 3] = ["redis-server", "etcd", "etcdctl"];
const TMPDIR: &str = "a tmp";

/// Each of these would stop the script if it reached the program that reads it.
const VARIABLES: [&str; 5] =
    ["RLOCK_URL=no:", "RLOCK_CONFIG=/none", "RLOCK_RECOVERY_GRACE=1h", "ETCDCTL_CACERT=/none", "ETCD_NAME=other"];

/// A user with a copy of the script. Each test has another uid, by which it knows its own processes and files.
struct Visitor {
    fixture: Fixture<Directory>,
    uid: u32,
    earlier_files: BTreeSet<PathBuf>,
}

impl Visitor {
    fn new(uid: u32, servers: &[&str]) -> Self {
        let fixture = Fixture::new();
        fixture.write("script", read("examples/cut-the-network.sh"));
        fs::create_dir(fixture.path(TMPDIR)).unwrap();
        chown(fixture.path(TMPDIR), Some(uid), None).unwrap();
        let bin = fixture.path("bin");
        fs::create_dir(&bin).unwrap();
        copied(binary().to_str().unwrap(), &bin.join("rlock"));
        for name in TOOLS.iter().chain(servers) {
            let search_path = kit::search_path();
            let found = env::split_paths(&search_path).map(|folder| folder.join(name)).find(|path| path.exists());
            symlink(found.expect(name), bin.join(name)).unwrap();
        }
        Self { fixture, uid, earlier_files: owned_by(uid, "/dev/shm") }
    }

    fn script(&self) -> Cmd {
        let uid = self.uid.to_string();
        let path = format!("PATH={}", self.fixture.path("bin").display());
        let tmpdir = format!("TMPDIR={}", self.fixture.path(TMPDIR).display());
        let user = ["--reuid", &uid, "--regid", &uid, "--clear-groups", "env", "LC_ALL=C", &path, &tmpdir];
        self.fixture.through("setpriv", &[&user[..], &VARIABLES, &["bash", "script"]].concat())
    }

    fn await_the_cut(&self, tool: &str) {
        let is_cut = |work: &PathBuf| work.join(tool).join("a.cut").exists();
        until("A is cut off", || owned_by(self.uid, self.fixture.path(TMPDIR)).iter().any(is_cut));
    }

    fn assert_nothing_is_left(&self) {
        let is_alive = |process: &PathBuf| kit::is_alive(process.file_name().unwrap().to_str().unwrap());
        until("its processes have ended", || !owned_by(self.uid, "/proc").iter().any(is_alive));
        assert_eq!(owned_by(self.uid, self.fixture.path(TMPDIR)), BTreeSet::new());
        assert!(owned_by(self.uid, "/dev/shm").is_subset(&self.earlier_files), "a claim file is left");
    }
}

fn owned_by(uid: u32, folder: impl AsRef<Path>) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path());
    paths.filter(|path| path.symlink_metadata().is_ok_and(|found| found.uid() == uid)).collect()
}

/// Asserts that both commands ran in a tool's part of the output, B's only after the cut, and whether they overlapped.
#[track_caller]
fn assert_timeline(output: &str, tool: &str, overlaps: bool) {
    assert!(output.is_ascii() && output.lines().all(|line| line.len() <= 80), "{output}");
    let part = output.split("\n\n").find(|part| part.starts_with(tool)).expect(output);
    let [_, cut, a, b, _, verdict] = part.lines().collect::<Vec<_>>()[..] else { panic!("{output}") };
    let cut = cut.find('v').expect(output);
    let [a_end, b_start, b_end] = [a.rfind('#'), b.find('#'), b.rfind('#')].map(|column| column.expect(output));
    assert!(cut < b_start && b_start < b_end, "{output}");
    assert_eq!(a_end > b_start, overlaps, "{output}");
    assert!(verdict.contains(if overlaps { "BOTH AT ONCE" } else { "ONE AT A TIME" }), "{output}");
}

#[test]
#[ignore = "needs root, Redis and etcd"]
fn the_commands_overlap_under_etcdctl_but_not_under_rlock() {
    let visitor = Visitor::new(54_401, &WITH_ETCD);
    let script = visitor.script().start();
    visitor.await_the_cut("etcdctl");
    let done = script.done().code(0);
    assert_timeline(&done.stdout, "rlock run", false);
    assert_timeline(&done.stdout, "etcdctl lock", true);
    assert_eq!(done.stderr, "");
    visitor.assert_nothing_is_left();
}

#[test]
#[ignore = "needs root and Redis"]
fn without_etcdctl_it_says_what_is_left_out() {
    let visitor = Visitor::new(54_402, &["redis-server"]);
    let done = visitor.script().done().code(0);
    assert_timeline(&done.stdout, "rlock run", false);
    assert!(done.stdout.lines().last().unwrap().starts_with("etcdctl lock is left out"), "{}", done.stdout);
    visitor.assert_nothing_is_left();
}

#[test]
#[ignore = "needs root and Redis"]
fn an_interrupt_during_the_cut_leaves_nothing() {
    let visitor = Visitor::new(54_403, &["redis-server"]);
    let script = visitor.script().start();
    visitor.await_the_cut("rlock");
    script.signal(Signal::SIGINT);
    script.done().code(130);
    visitor.assert_nothing_is_left();
}

#[test]
#[ignore = "needs root"]
fn a_missing_server_gets_one_line() {
    let done = Visitor::new(54_404, &[]).script().done().code(1);
    assert_eq!(done.stdout + &done.stderr, "cut-the-network.sh: install redis-server first (Debian: redis-server)\n");
}
