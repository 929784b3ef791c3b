//! The state of a `hold` script, in memory shared by rlock and its keeper. Either may have to finish the other's work.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use nix::unistd::Pid;

use crate::child::tree::family::Process;
use crate::sys;

/// The size of the shared memory, in words. Each tracked process takes one word, and unused pages cost nothing.
const WORDS: usize = 1 << 17;
/// How many processes of a `hold` script can be tracked by pid because they close or hide their descriptors.
const MOST_WATCHED: usize = 64;
/// The bits that the kernel's highest pid needs. The rest of a packed word is the process's start time.
const PID_BITS: u32 = 22;

/// The stage of a `hold` script's life under its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScriptStage {
    /// The script is still waiting for the lock, and is not signalled in this stage.
    Waiting,
    Running,
    /// The lock ended before the script was allowed to continue.
    Refused,
    Stopping,
}

// The flags in `SharedMemory::state`: the `hold` script may run under the lock, and rlock has begun to stop it.
const ADMITTED: u64 = 1;
const STOPPING: u64 = 2;

#[derive(Clone, Copy, Debug)]
pub(super) struct SharedMemory {
    state: &'static AtomicU64,
    has_searched_all: &'static AtomicU64,
    watched: &'static [AtomicU64],
    remembered_count: &'static AtomicU64,
    remembered: &'static [AtomicU64],
}

impl SharedMemory {
    pub(super) fn new() -> io::Result<Self> {
        let [state, has_searched_all, remembered_count, processes @ ..] = sys::shared_words::<WORDS>()?;
        let (watched, remembered) = processes.split_at(MOST_WATCHED);
        Ok(Self { state, has_searched_all, watched, remembered_count, remembered })
    }

    pub(super) fn stage(self) -> ScriptStage {
        match self.state.load(SeqCst) {
            0 => ScriptStage::Waiting,
            ADMITTED => ScriptStage::Running,
            STOPPING => ScriptStage::Refused,
            _ => ScriptStage::Stopping,
        }
    }

    /// Moves the script from waiting to running. Returns false if the lock has already ended.
    pub(super) fn admit(self) -> bool {
        self.state.compare_exchange(0, ADMITTED, SeqCst, SeqCst).is_ok()
    }

    /// Notes that the `hold` script is being stopped. Returns whether it had begun to run under the lock.
    pub(super) fn begin_stop(self) -> bool {
        self.state.fetch_or(STOPPING, SeqCst) & ADMITTED != 0
    }

    /// Notes that reading every descriptor on the host found no further process of the `hold` script. That search can
    /// take seconds, and is not repeated.
    pub(super) fn set_searched_all(self) {
        self.has_searched_all.store(1, SeqCst);
    }

    pub(super) fn has_searched_all(self) -> bool {
        self.has_searched_all.load(SeqCst) != 0
    }

    /// Tracks a `process` of the `hold` script that closes or hides its descriptors, if the list has room. The entries
    /// of dead processes are reused.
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
            // Clear only the entry of `process`: the exchange fails for all others.
            let _ = word.compare_exchange(pack(process), 0, SeqCst, SeqCst);
        }
    }

    /// Returns the `hold` script's processes that are tracked because they close or hide descriptors. Some may be dead.
    pub(super) fn watched(self) -> impl Iterator<Item = Process> {
        self.watched.iter().filter_map(read)
    }

    /// Notes that `process` belongs to the `hold` script for good, even if it closes its descriptors or is orphaned.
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
