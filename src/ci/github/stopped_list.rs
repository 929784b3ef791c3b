//! The processes of a job of GitHub Actions that have got TERM because a lease is lost. The renewers and the runs under
//! their claims each stop the job's work, and a second TERM would cut a clean-up short.
//!
//! The list is best effort. Without it, a process gets TERM again, and a trap waits for its job's lock until KILL.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use super::directory_in;
use crate::child::Process;

const FILE_NAME: &str = ".rlock.stopped";

pub(crate) struct StoppedList {
    path: PathBuf,
    listed: BTreeSet<Process>,
}

impl StoppedList {
    /// Reads the list in the job's `directory`.
    pub(super) fn read(directory: &Path) -> Self {
        let path = directory.join(FILE_NAME);
        let listed = fs::read_to_string(&path).unwrap_or_default().lines().filter_map(Process::parse).collect();
        Self { path, listed }
    }

    /// Reads the list of the job that this process runs in.
    pub(crate) fn of_own_job() -> Option<Self> {
        Some(Self::read(Path::new(&directory_in(|name| env::var_os(name))?)))
    }

    pub(super) fn has(&self, process: Process) -> bool {
        self.listed.contains(&process)
    }

    /// Lists `process`. Returns whether it is new, and so must be signalled.
    pub(crate) fn add(&mut self, process: Process) -> bool {
        let is_new = self.listed.insert(process);
        if is_new {
            let file = File::options().create(true).append(true).open(&self.path);
            let _ = file.and_then(|mut file| file.write_all(format!("{process}\n").as_bytes()));
        }
        is_new
    }
}
