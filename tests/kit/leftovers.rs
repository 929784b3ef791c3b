//! Removes what a test leaves outside its directory: processes, and claim files.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{PROMPT, within};

/// Where rlock keeps its claim files.
const CLAIM_FOLDERS: [&str; 2] = ["/dev/shm", "/tmp"];

/// On drop, kills the processes that work in a test's directory, and removes the claim files of its store.
pub(crate) struct Leftovers {
    directory: PathBuf,
    /// The store's name, as a claim file has it.
    store: String,
}

impl Leftovers {
    pub(crate) fn of(directory: &Path, store: &str) -> Self {
        Self { directory: directory.canonicalize().unwrap(), store: serde_json::Value::from(store).to_string() }
    }

    /// The processes whose working directory is the test's or below it.
    fn processes(&self) -> Vec<Pid> {
        let is_inside =
            |process: &PathBuf| fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd.starts_with(&self.directory));
        let pid_of = |process: PathBuf| Some(Pid::from_raw(process.file_name()?.to_str()?.parse().ok()?));
        entries("/proc").filter(is_inside).filter_map(pid_of).collect()
    }
}

impl Drop for Leftovers {
    fn drop(&mut self) {
        // The keeper of a killed run would otherwise write its log into a store that is being removed.
        within(PROMPT, || {
            let processes = self.processes();
            processes.iter().copied().for_each(end);
            processes.is_empty()
        });
        let names_store = |file: &PathBuf| fs::read_to_string(file).is_ok_and(|text| text.contains(&self.store));
        for file in CLAIM_FOLDERS.into_iter().flat_map(entries).filter(|file| is_claim_file(file)).filter(names_store) {
            let _ = fs::remove_file(file);
        }
    }
}

/// Kills a process, and removes the claim files that it had open.
fn end(pid: Pid) {
    let open = entries(&format!("/proc/{pid}/fd")).filter_map(|descriptor| fs::read_link(descriptor).ok());
    let claim_files: Vec<_> = open.filter(|file| is_claim_file(file)).collect();
    let _ = kill(pid, Signal::SIGKILL);
    for file in claim_files {
        let _ = fs::remove_file(file);
    }
}

fn is_claim_file(path: &Path) -> bool {
    let is_in_folder = CLAIM_FOLDERS.iter().any(|folder| path.parent() == Some(Path::new(folder)));
    is_in_folder
        && path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"rlock-"))
        && path.is_file()
}

fn entries(folder: &str) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}
