//! What rlock and its keeper both know about a script. Either may have to finish what the other has begun.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use nix::unistd::Pid;

use crate::child::tree::family::Process;
use crate::sys;

/// How many processes are kept in all. Memory is used only for those that are.
const WORDS: usize = 1 << 17;
/// How many of them can be watched at a time.
const MOST_WATCHED: usize = 64;
/// The kernel's limit for a pid. The rest of a word is the time of the process's start.
const PID_BITS: u32 = 22;

/// How far a script has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// It has not been told that it has the lock, and is left alone.
    Waiting,
    Running,
    /// The lock has ended while it was waiting.
    Refused,
    Stopping,
}

// The bits of the state.
const ADMITTED: u64 = 1;
const STOPPING: u64 = 2;

#[derive(Clone, Copy, Debug)]
pub(super) struct Memory {
    state: &'static AtomicU64,
    has_searched_all: &'static AtomicU64,
    watched: &'static [AtomicU64],
    remembered_count: &'static AtomicU64,
    remembered: &'static [AtomicU64],
}

impl Memory {
    pub(super) fn new() -> io::Result<Self> {
        let [state, has_searched_all, remembered_count, processes @ ..] = sys::shared_words::<WORDS>()?;
        let (watched, remembered) = processes.split_at(MOST_WATCHED);
        Ok(Self { state, has_searched_all, watched, remembered_count, remembered })
    }

    pub(super) fn stage(self) -> Stage {
        match self.state.load(SeqCst) {
            0 => Stage::Waiting,
            ADMITTED => Stage::Running,
            STOPPING => Stage::Refused,
            _ => Stage::Stopping,
        }
    }

    /// Returns false if the lock has ended already.
    pub(super) fn admit(self) -> bool {
        self.state.compare_exchange(0, ADMITTED, SeqCst, SeqCst).is_ok()
    }

    /// Returns whether the script was admitted.
    pub(super) fn begin_stop(self) -> bool {
        self.state.fetch_or(STOPPING, SeqCst) & ADMITTED != 0
    }

    /// Records that every descriptor of the host was read in vain. That can take seconds, and is not repeated.
    pub(super) fn set_searched_all(self) {
        self.has_searched_all.store(1, SeqCst);
    }

    pub(super) fn has_searched_all(self) -> bool {
        self.has_searched_all.load(SeqCst) != 0
    }

    /// Keeps `process` while it lives, if there is room.
    pub(super) fn watch(self, process: Process) {
        if self.watched().any(|watched| watched == process) {
            return;
        }
        if let Some(free) = self.watched.iter().find(|word| read(word).and_then(Process::stat).is_none()) {
            free.store(pack(process), SeqCst);
        }
    }

    pub(super) fn unwatch(self, process: Process) {
        for word in self.watched {
            // It fails for the words of other processes.
            let _ = word.compare_exchange(pack(process), 0, SeqCst, SeqCst);
        }
    }

    /// Some may be dead.
    pub(super) fn watched(self) -> impl Iterator<Item = Process> {
        self.watched.iter().filter_map(read)
    }

    /// Keeps `process` for good.
    pub(super) fn remember(self, process: Process) {
        let index = usize::try_from(self.remembered_count.fetch_add(1, SeqCst)).unwrap_or(usize::MAX);
        if let Some(word) = self.remembered.get(index) {
            word.store(pack(process), SeqCst);
        }
    }

    pub(super) fn remembered(self) -> BTreeSet<Process> {
        let count = usize::try_from(self.remembered_count.load(SeqCst)).unwrap_or(usize::MAX);
        self.remembered.iter().take(count).filter_map(read).collect()
    }
}

fn pack(process: Process) -> u64 {
    process.started << PID_BITS | u64::from(process.pid.as_raw().unsigned_abs())
}

fn read(word: &AtomicU64) -> Option<Process> {
    let word = Some(word.load(SeqCst)).filter(|word| *word != 0)?;
    Some(Process { started: word >> PID_BITS, pid: Pid::from_raw((word % (1 << PID_BITS)).try_into().ok()?) })
}
