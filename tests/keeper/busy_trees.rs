//! Trees that compete with rlock for the processors, as in a container: all in one CPU cgroup, without real-time
//! priority. rlock must say so if one outlives its lease, and the long form asserts that none does.

#![allow(clippy::print_stdout, reason = "what was measured")]

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kit::{Fixture, Redis, until};

pub(crate) const TESTS: &[crate::Test] = named![busy_trees_stop_in_time_or_are_reported => "needs root"];

/// How many processes there are, and how many of those are busy.
const TREES: [[&str; 2]; 2] = [["3000", "20"], ["200", "200"]];
/// The load begins this long before the end of the lease, and ends by itself this long after it.
const LOAD_BEFORE_MS: i64 = 1200;
const LOAD_AFTER_MS: i64 = 2000;

/// A CPU cgroup, in which the keeper's session gives it no share of its own.
struct Cgroup(PathBuf);

impl Cgroup {
    fn new() -> Self {
        let root = ["/sys/fs/cgroup/cpu", "/sys/fs/cgroup"].map(Path::new).into_iter().find(|root| root.is_dir());
        let path = root.unwrap().join(format!("rlock-test-{}", std::process::id()));
        fs::create_dir(&path).expect("only root can create a cgroup");
        Self(path)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        kit::within(kit::PATIENCE, || fs::remove_dir(&self.0).is_ok());
    }
}

/// Freezes the server under a run. Returns when the tree last ran, in milliseconds after the end of the lease, and
/// whether rlock has reported a late kill.
fn last_work(tree: [&str; 2], options: &str) -> (i64, bool) {
    let fixture = Fixture::<Redis>::new();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/keeper/busy.c");
    assert!(Command::new("cc").args(["-O1", "-o"]).arg(fixture.path("busy")).arg(source).status().unwrap().success());
    let cgroup = Cgroup::new();
    fixture.write("times", [0; 24]);
    let times = File::options().read(true).write(true).open(fixture.path("times")).unwrap();
    let enter = r#"echo $$ > "$0/cgroup.procs" && exec setpriv --bounding-set=-all --inh-caps=-all "$@""#;
    let args: Vec<_> = options.split(' ').chain(["--report=report", "./busy", tree[0], tree[1], "times"]).collect();
    let run = fixture.run("job", &args).under(&["sh", "-c", enter, cgroup.0.to_str().unwrap()]).start();
    until("the tree is ready", || fixture.path("ready").exists());
    let first = fixture.held("job").until_ms;
    let end = until("it is renewed", || Some(fixture.held("job").until_ms).filter(|end| *end != first)).cast_signed();
    fixture.server().freeze();
    times.write_all_at(&(end + LOAD_AFTER_MS).to_ne_bytes(), 8).unwrap();
    times.write_all_at(&(end - LOAD_BEFORE_MS).to_ne_bytes(), 0).unwrap();
    run.done().code(79);
    // That waits for the last process.
    drop(cgroup);
    let mut last = [0; 8];
    times.read_exact_at(&mut last, 16).unwrap();
    ((i64::from_ne_bytes(last) - end).max(-LOAD_BEFORE_MS), fixture.report()["killed_late_ms"].is_u64())
}

fn busy_trees_stop_in_time_or_are_reported() {
    let cases = ["--ttl=3s", "--ttl=3s --on-lost=kill", "--ttl=10s"];
    let mut all = Vec::new();
    for tree in TREES {
        for options in &cases[..if kit::is_timed() { 3 } else { 1 }] {
            let runs = 0..kit::env_number("RLOCK_TREES").unwrap_or(1);
            let results: Vec<_> = runs.map(|_| last_work(tree, options)).collect();
            println!("{tree:?} {options}: {results:?}");
            all.extend(results);
        }
    }
    assert!(all.iter().all(|(late_ms, is_reported)| *late_ms <= 0 || *is_reported && !kit::is_timed()), "{all:?}");
}
