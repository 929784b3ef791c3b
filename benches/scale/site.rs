//! A store with jobs, and what a work costs there.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use kit::{Cmd, Distance, Usage};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use rlock::clock::BootInstant;

use crate::Store;
use crate::copies::{Copies, ORIGINAL};
use crate::works::Work;

/// The IDs of `--once` that a job has on record.
const IDS: usize = 31;
/// Enough runs to fill the default log.
const LEAST_RUNS: usize = 64;
/// On a store that keeps records, a run compacts its log if the id of its claim is a multiple of this.
const COMPACTS_EVERY: u128 = 32;
/// How many runs follow the last compaction. Left to chance, that would make the figures differ from run to run.
const UNCOMPACTED_RUNS: usize = 16;

pub(crate) struct Cost {
    pub(crate) traffic: Usage,
    pub(crate) processor_time: Duration,
    /// The resident memory of the largest process.
    pub(crate) peak_bytes: u64,
    pub(crate) time: Duration,
    pub(crate) code: i32,
}

pub(crate) struct Site {
    kind: Store,
    store: Box<dyn Copies>,
    jobs: usize,
    /// The working directory, which has a link to the binary.
    dir: tempfile::TempDir,
}

impl Site {
    /// Runs one job until its log is full, and copies its records to the other jobs.
    pub(crate) fn filled(kind: Store, binary: &Path, jobs: usize) -> Self {
        let site = Self { kind, store: kind.start(), jobs, dir: kit::tempdir() };
        symlink(binary, site.dir.path().join("rlock")).unwrap();
        let mut runs = 0;
        let mut last_compaction = None;
        while runs < LEAST_RUNS || last_compaction != Some(runs - UNCOMPACTED_RUNS) {
            let once = if runs < IDS { format!("--once v{runs}") } else { String::new() };
            let line = format!("rlock run -k {ORIGINAL} --expect 1h {once} printenv RLOCK_CLAIM");
            let claim = site.shell(&line).done().code(0).stdout;
            let id = u128::from_str_radix(claim.split_once('@').unwrap().0, 16).unwrap();
            runs += 1;
            last_compaction = id.is_multiple_of(COMPACTS_EVERY).then_some(runs).or(last_compaction);
        }
        site.store.copy_job(&(1..jobs).map(|job| format!("job-{job}")).collect::<Vec<_>>());
        site
    }

    fn shell(&self, line: &str) -> Cmd {
        let mut shell = kit::rlock(["run"]).sibling("bash");
        shell.0.args(["-c", line]).current_dir(&self.dir).stdout(Stdio::null());
        let path = format!("{}:{}", self.dir.path().display(), kit::search_path());
        shell.env("PATH", path).env("N", self.jobs.to_string()).env("RLOCK_URL", self.store.url())
    }

    /// A work that fails is measured too, since some stores lack a subcommand. Its last message goes to stderr.
    pub(crate) fn measure(&self, work: &Work<'_>, delay: Duration) -> Cost {
        let [before, after] = work.around;
        // On ZooKeeper and Consul, each copy names the original as its key's spelling, so an import would merge them.
        let source =
            work.needs_empty_store.then(|| Self::filled(Store::Local, &self.dir.path().join("rlock"), self.jobs));
        self.shell(before).env("RLOCK_URL", source.as_ref().unwrap_or(self).store.url()).0.output().unwrap();
        let empty = work.needs_empty_store.then(|| self.kind.start());
        let distance = Distance::with_delay(&empty.as_ref().unwrap_or(&self.store).url(), delay);
        let mut shell = self.shell(work.line).env("RLOCK_URL", distance.url()).under(&["time", "-qf%M", "-opeak"]);
        let used_before = processor_time_of_children();
        let began = BootInstant::now();
        let output = shell.0.stdout(Stdio::null()).output().unwrap();
        let cost = Cost {
            time: BootInstant::now().since(began),
            processor_time: processor_time_of_children().saturating_sub(used_before),
            traffic: distance.take_usage(),
            peak_bytes: self.peak_kib() << 10,
            code: output.status.code().unwrap(),
        };
        if cost.code > 1 {
            eprintln!("{}: {}", work.name, String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default());
        }
        self.shell(after).0.output().unwrap();
        cost
    }

    fn peak_kib(&self) -> u64 {
        std::fs::read_to_string(self.dir.path().join("peak")).unwrap().trim().parse().unwrap()
    }
}

/// Only counts processes that have ended, so no server is among them.
fn processor_time_of_children() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).unwrap();
    Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().unsigned_abs())
}
