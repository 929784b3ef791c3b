//! Removes what a test leaves outside its directory: processes, and claim files.

use std::cell::{LazyCell, RefCell};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;
use rlock::job::MOST_ENTRIES;
use rlock::store::{Backend, Found, Scope, SearchQuery};

use crate::{PROMPT, children, open, within};

/// Where rlock keeps its claim files.
const CLAIM_FOLDERS: [&str; 2] = ["/dev/shm", "/tmp"];
/// Limits on reading the logs, which must not hold up a test.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
const MOST_KEYS: usize = 16;

/// The name of a claim file, up to the claim's ID.
static CLAIM_PREFIX: LazyLock<String> =
    LazyLock::new(|| format!("rlock-{}-", fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap().trim_end()));

thread_local! {
    static NOTED: RefCell<NotedFiles> = RefCell::default();
}

/// The claim files that a thread has noted. They are removed when it ends.
#[derive(Default)]
struct NotedFiles(Vec<PathBuf>);

impl Drop for NotedFiles {
    fn drop(&mut self) {
        self.0.iter().for_each(|file| remove_with_turns(file));
    }
}

fn remove_with_turns(claim_file: &Path) {
    let _ = fs::remove_dir_all(claim_file.with_extension("turns"));
    let _ = fs::remove_file(claim_file);
}

/// On drop, kills the processes that work in a test's directory, and removes the claim files of its store.
pub struct Leftovers {
    directory: PathBuf,
    url: String,
}

impl Leftovers {
    pub fn of(directory: &Path, url: String) -> Self {
        Self { directory: directory.canonicalize().unwrap(), url }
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
            for pid in &processes {
                note_claim_files(*pid);
                let _ = kill(*pid, Signal::SIGKILL);
            }
            processes.is_empty()
        });
        remove_claim_files(&mut *open(&self.url).0);
    }
}

/// An open claim file names its store. A closed one is empty, but its name ends with a claim that the store has logged.
fn remove_claim_files(store: &mut dyn Backend) {
    let name = serde_json::Value::from(store.name()).to_string();
    let logged = LazyCell::new(|| logged_claims(store));
    for file in CLAIM_FOLDERS.into_iter().flat_map(entries).filter(|file| is_claim_file(file)) {
        let is_own = match fs::read_to_string(&file) {
            Ok(text) if text.is_empty() => logged.iter().any(|claim| file.to_string_lossy().ends_with(claim)),
            text => text.is_ok_and(|text| text.contains(&name)),
        };
        if is_own {
            remove_with_turns(&file);
        }
    }
}

/// The IDs of the claims in the store's logs. There are none if the test has frozen or damaged its store.
fn logged_claims(store: &mut dyn Backend) -> Vec<String> {
    let mut keys = Vec::new();
    let _ = store.search(
        SearchQuery { scope: Scope::Logged, pattern: None, request_timeout: READ_TIMEOUT },
        &mut |found| {
            keys.extend(if let Found::Key(key, _) = found { Some(key) } else { None });
            keys.len() < MOST_KEYS
        },
    );
    let logs = store.history(&keys, MOST_ENTRIES, BootInstant::now() + READ_TIMEOUT).unwrap_or_default();
    logs.iter().flat_map(|log| &log.entries).filter_map(|entry| Some(entry.id?.to_string())).collect()
}

/// Remembers the claim files of a process and its descendants. A run that is killed or loses its store leaves them.
pub fn note_claim_files(pid: Pid) {
    let locked = entries(&format!("/proc/{pid}/fd")).filter_map(|descriptor| locked_claim_file(pid, &descriptor));
    NOTED.with_borrow_mut(|files| files.0.extend(locked));
    for child in children(&pid.to_string()) {
        note_claim_files(Pid::from_raw(child.parse().unwrap()));
    }
}

/// The claim file that `pid` has locked through `descriptor`. An unlocked one may be another test's, since `release`
/// reads them all.
fn locked_claim_file(pid: Pid, descriptor: &Path) -> Option<PathBuf> {
    let file = fs::read_link(descriptor).ok().filter(|file| is_claim_file(file))?;
    // The descriptor may be another file's by now, so the lock must name this inode.
    let inode = format!(":{} ", file.metadata().ok()?.ino());
    let info = fs::read_to_string(format!("/proc/{pid}/fdinfo/{}", descriptor.file_name()?.display())).ok()?;
    info.lines().any(|line| line.starts_with("lock:") && line.contains(&inode)).then_some(file)
}

/// Remembers the file of a claim whose run has ended.
pub fn note_claim(id: &str) {
    let files = CLAIM_FOLDERS.map(|folder| Path::new(folder).join(format!("{}{id}", *CLAIM_PREFIX)));
    NOTED.with_borrow_mut(|noted| noted.0.extend(files));
}

/// Whether the path is `rlock-BOOT-CLAIM` in one of the folders for claim files.
fn is_claim_file(path: &Path) -> bool {
    let is_in_folder = CLAIM_FOLDERS.iter().any(|folder| path.parent() == Some(Path::new(folder)));
    let has_name = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&*CLAIM_PREFIX));
    is_in_folder && has_name && path.is_file()
}

fn entries(folder: &str) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}
