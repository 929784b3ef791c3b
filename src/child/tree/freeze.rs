//! Stops a whole tree, keeps it stopped, and continues it.
//!
//! Anybody can undo SIGSTOP: `fg`, `timeout`, systemd, and the kernel when a process group is orphaned. So each stopped
//! thread is also pinned with ptrace. Where that is not permitted, the tree has to be watched.
//!
//! A parent must not learn that its child has stopped. A shell with job control would go on to its next command; su,
//! nsenter and script would stop themselves after the pause, and hold the lock for ever.

use std::collections::HashSet;
use std::ffi::CStr;
use std::mem;

use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::{ScanHistory, SurvivalReason, Survivor, Tree};
use crate::clock::BootInstant;
use crate::sys::proc::{self, Stat, ThreadState};
use crate::sys::{self, Change};

/// A process that keeps a tree from being paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseBlocker {
    /// Its pid.
    pub pid: i32,
    /// The kernel's name for it, or `?`.
    pub comm: String,
    /// Why it is in the way.
    pub why: BlockReason,
}

/// Why a process keeps a tree from being paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockReason {
    /// We may not signal it.
    NotPermitted,
    /// It is a keeper. Its lease would expire, and its command would resume along with it.
    Guards,
    /// It was stopped already and cannot be pinned, so whoever stopped it may continue it at any time.
    StoppedByOther,
    /// It has not stopped yet, or was continued.
    Runs,
}

/// What one scan of a tree found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FreezeStatus {
    /// The whole tree has stopped.
    Halted,
    /// Something may still run; this process, if one was seen running.
    Moving(Option<PauseBlocker>),
    /// This process cannot be paused, and trying again will not help.
    Unfit(PauseBlocker),
}

/// What has been done to a tree in order to pause it.
#[derive(Default)]
pub struct Freezer {
    /// The processes that we stopped. The others were stopped before, and stay so afterwards.
    stopped: HashSet<Pid>,
    /// The stopped threads at the last scan, each after its process; parents come first.
    threads: Vec<(Pid, Pid)>,
    pinned: HashSet<Pid>,
    /// Nothing runs, and every thread is pinned.
    is_fully_pinned: bool,
    /// Until then, a process is stopped only after its parent has stopped.
    parents_first_until: Option<BootInstant>,
}

impl Freezer {
    /// Sends SIGSTOP to whatever runs, without waiting. A tree with a process called `keeper_name` is left alone.
    /// Gives up at the `deadline`, so that scanning a huge tree does not delay its kill.
    pub fn stop(&mut self, tree: &Tree, keeper_name: &CStr, deadline: Option<BootInstant>) -> FreezeStatus {
        if self.is_fully_pinned {
            return FreezeStatus::Halted;
        }
        let is_late = || deadline.is_some_and(|deadline| BootInstant::now() >= deadline);
        // Two thirds of the time remain for the children of a parent that is slow to stop.
        self.parents_first_until = match (deadline, self.parents_first_until) {
            (None, _) => None,
            (Some(deadline), None) => Some(BootInstant::now() + deadline.left() / 3),
            (Some(_), Some(end)) => Some(end),
        };
        let mut history = ScanHistory::default();
        // A process may fork between being listed and being seen stopped, so a second scan must find nothing new.
        for _ in 0..2 {
            let members = tree.send_all(0, &mut history);
            let mut in_time = members.iter().take_while(|_| !is_late());
            if let Some(blocker) = in_time.find_map(|(pid, why)| as_blocker(*pid, *why, keeper_name)) {
                return FreezeStatus::Unfit(blocker);
            }
            self.threads.clear();
            let mut running = HashSet::new();
            let listed = tree.listed(members.iter().map(|(pid, _)| *pid));
            for (pid, _) in &members {
                let is_skipped = is_late() || !listed.is_member(*pid) || self.waits_for_parent(*pid, &running);
                let may_run = if is_skipped { true } else { self.stop_process(*pid) };
                if may_run {
                    running.insert(*pid);
                }
            }
            if let Some((pid, _)) = members.iter().find(|(pid, _)| running.contains(pid)) {
                return FreezeStatus::Moving(Some(PauseBlocker::of(*pid, BlockReason::Runs)));
            }
        }
        if !(history.is_complete && history.is_settled) {
            return FreezeStatus::Moving(None);
        }
        self.is_fully_pinned = self.threads.iter().all(|(_, thread)| self.pinned.contains(thread));
        FreezeStatus::Halted
    }

    /// Signalling the parent first is not enough: woken in waitpid, it looks at its children before its signals.
    fn waits_for_parent(&self, pid: Pid, running: &HashSet<Pid>) -> bool {
        self.parents_first_until.is_some_and(|end| BootInstant::now() < end)
            && proc::parent_of(pid).is_some_and(|parent| running.contains(&parent))
    }

    /// A parent that reads a signalfd would find the stop described in its SIGCHLD. Only one can be pending, so a blank
    /// one takes its place. A parent with a handler gets none, since it may have asked not to be told of stops.
    fn hide_from_parent(&self, pid: Pid) {
        if let Some(parent) = proc::parent_of(pid).filter(|parent| self.stopped.contains(parent))
            && Stat::of(parent).is_some_and(|stat| stat.caught & sys::bit(libc::SIGCHLD) == 0)
        {
            // The parent may have been killed meanwhile.
            let _ = sys::kill(parent, libc::SIGCHLD);
        }
    }

    /// Returns whether the process may still run.
    fn stop_process(&mut self, pid: Pid) -> bool {
        // A process that cannot be seen, as under hidepid, cannot be shown to have stopped.
        let threads = proc::threads_of(pid).unwrap_or_default();
        let mut may_run = threads.is_empty();
        for (thread, state) in threads {
            if state == ThreadState::Dead {
                continue;
            }
            self.threads.push((pid, thread));
            // Another tracer's stop may last for only one system call.
            let is_pinned = state == ThreadState::Traced && self.pinned.contains(&thread);
            if state == ThreadState::Stopped || is_pinned {
                continue;
            }
            let is_new = self.stopped.insert(pid);
            if is_new {
                self.hide_from_parent(pid);
            }
            sys::stop_thread(pid, thread);
            // A parent in vfork sleeps until its stopped child goes on, and then meets the signal first.
            may_run |= is_new || state != ThreadState::Uninterruptible || !proc::has_forked(pid);
        }
        may_run
    }

    /// Pins the threads of a tree that has stopped, as far as permitted. Returns what makes the pause unsafe.
    pub fn pin(&mut self) -> Option<PauseBlocker> {
        for (pid, thread) in &self.threads {
            if self.pinned.contains(thread) {
                continue;
            }
            if sys::pin(*thread) {
                self.pinned.insert(*thread);
            } else if !self.stopped.contains(pid) {
                return Some(PauseBlocker::of(*pid, BlockReason::StoppedByOther));
            }
        }
        None
    }

    /// Continues what we stopped, children first: a shell must not find its jobs stopped.
    pub fn resume(&mut self, tree: &Tree) {
        self.is_fully_pinned = false;
        self.parents_first_until = None;
        let members = if self.stopped.is_empty() { Vec::new() } else { tree.members() };
        let mut to_resume = Vec::new();
        for pid in members.into_iter().rev() {
            let was_stopped = self.stopped.remove(&pid);
            if was_stopped {
                to_resume.push(pid);
            }
        }
        to_resume.extend(self.stopped.drain());
        for pid in to_resume {
            // The process may have been killed meanwhile.
            let _ = sys::kill(pid, libc::SIGCONT);
        }
        // Parents get a head start to read the SIGCHLD of the pause, before that of an exit is merged into it.
        for (_, thread) in self.threads.drain(..) {
            if !self.pinned.contains(&thread) {
                continue;
            }
            if sys::unpin(thread) {
                self.pinned.remove(&thread);
            }
        }
        // A parent in vfork can be unpinned only after its child has run. SIGCHLD says when to call this again.
        for thread in mem::take(&mut self.pinned) {
            let is_unpinned = sys::unpin(thread);
            if !is_unpinned && Stat::of(thread).is_some() {
                self.pinned.insert(thread);
            }
        }
    }

    /// Collects pinned threads that were killed; until then their processes look alive.
    pub fn reap(&mut self, tree: &Tree) {
        if self.pinned.is_empty() || !tree.has_dead() {
            return;
        }
        let reapable: Vec<Pid> = self.pinned.iter().copied().filter(|thread| !tree.kept.contains(thread)).collect();
        for thread in reapable {
            let change = sys::wait_child(Some(thread), WaitPidFlag::WEXITED);
            if matches!(change, Ok(Some((_, Change::Exited(_) | Change::Killed(_))))) {
                self.pinned.remove(&thread);
            }
        }
    }
}

/// The process as a blocker, if its mere presence in the tree rules out a pause.
fn as_blocker(pid: Pid, why: SurvivalReason, keeper_name: &CStr) -> Option<PauseBlocker> {
    match why {
        SurvivalReason::NotPermitted => Some(PauseBlocker::of(pid, BlockReason::NotPermitted)),
        SurvivalReason::NotDead => {
            let blocker = PauseBlocker::of(pid, BlockReason::Guards);
            let is_keeper = blocker.comm.as_bytes() == keeper_name.to_bytes() || proc::is_keeper_name(&blocker.comm);
            is_keeper.then_some(blocker)
        }
    }
}

impl PauseBlocker {
    fn of(pid: Pid, why: BlockReason) -> Self {
        let Survivor { pid, comm, .. } = Survivor::of(pid, SurvivalReason::NotDead);
        Self { pid, comm, why }
    }
}
