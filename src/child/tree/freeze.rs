//! Stops a whole tree, keeps it stopped, and continues it.
//!
//! Anybody can undo SIGSTOP: `fg`, `timeout`, systemd, and the kernel when a process group is orphaned. So each stopped
//! thread is also *pinned*: attached with ptrace, which `ps` shows as state `t`. Where that is not permitted, the tree
//! has to be watched.
//!
//! A parent must not learn that its child has stopped. A shell with job control would go on to its next command; su,
//! nsenter and script would stop themselves after the pause, and hold the lock for ever. So parents are stopped first.
//! There is no time for that order after a suspend of the host, or once a third of the kill delay has passed.
//! `--max-runtime` bounds a run that hangs for this reason.

use std::collections::HashSet;
use std::mem;

use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::{ScanHistory, SurvivalReason, Survivor, Tree};
use crate::clock::BootInstant;
use crate::sys::dispositions::Dispositions;
use crate::sys::proc::{self, Stat, ThreadState};
use crate::sys::{self, Change};

/// A process that keeps a tree from being paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseBlocker {
    /// The process ID.
    pub pid: i32,
    /// The kernel's name for the process, or `?`.
    pub comm: String,
    /// Why the process prevents the pause.
    pub why: BlockReason,
}

/// Why a process keeps a tree from being paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockReason {
    /// We lack the permission to signal the process.
    NotPermitted,
    /// The process is a nested run's keeper. Its lease would expire, and its command would resume along with it.
    Guards,
    /// The process was already stopped and cannot be held with ptrace, so whoever stopped it may continue it any time.
    StoppedByOther,
    /// The process has not stopped yet, or was continued.
    Runs,
}

/// What one scan of a tree found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FreezeStatus {
    /// The whole tree has stopped.
    Halted,
    /// Part of the tree may still be running. Contains a process that was seen running, if any.
    Moving(Option<PauseBlocker>),
    /// This process cannot be paused, and trying again will not help.
    Unfit(PauseBlocker),
}

/// Pauses and resumes a process tree, and tracks which processes and threads it has stopped.
#[derive(Default)]
pub struct Freezer {
    /// The processes that we stopped. A process that was already stopped is not listed, and stays stopped on resume.
    stopped: HashSet<Pid>,
    /// The `(process, thread)` pairs of the last scan, parents first.
    threads: Vec<(Pid, Pid)>,
    pinned: HashSet<Pid>,
    /// Whether every thread is stopped and held with ptrace.
    is_fully_pinned: bool,
    /// Until this time, a process is stopped only after its parent has stopped.
    parents_first_until: Option<BootInstant>,
}

impl Freezer {
    /// Sends SIGSTOP to whatever runs, without waiting. A tree with a keeper is left alone.
    /// Gives up at the `deadline`, so that scanning a huge tree does not delay its kill.
    pub fn stop(&mut self, tree: &Tree, deadline: Option<BootInstant>) -> FreezeStatus {
        if self.is_fully_pinned {
            return FreezeStatus::Halted;
        }
        let is_late = || deadline.is_some_and(|deadline| BootInstant::now() >= deadline);
        // Stop parents before their children only for a third of the time until `deadline`. The rest remains for the
        // children of a parent that stops slowly.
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
            if let Some(blocker) = in_time.find_map(|(pid, why)| as_blocker(*pid, *why)) {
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

    /// Whether stopping `pid` must wait until its parent has stopped. Signalling the parent first is not enough: woken
    /// in waitpid, a parent checks its children before its signals.
    fn waits_for_parent(&self, pid: Pid, running: &HashSet<Pid>) -> bool {
        self.parents_first_until.is_some_and(|end| BootInstant::now() < end)
            && proc::parent_of(pid).is_some_and(|parent| running.contains(&parent))
    }

    /// Sends the parent a plain SIGCHLD, so that it cannot learn from a signalfd that `pid` has stopped.
    ///
    /// Only one SIGCHLD can be pending, so the kernel drops the real one. A parent with a handler is skipped, since it
    /// may have opted out of stop notifications.
    fn hide_from_parent(&self, pid: Pid) {
        if let Some(parent) = proc::parent_of(pid).filter(|parent| self.stopped.contains(parent))
            && !Dispositions::of(parent).catches(libc::SIGCHLD)
        {
            // Ignore errors: the parent may have been killed meanwhile.
            let _ = sys::kill(parent, libc::SIGCHLD);
        }
    }

    /// Sends SIGSTOP to each running thread of `pid`. Returns whether the process may still be running.
    fn stop_process(&mut self, pid: Pid) -> bool {
        // A process that cannot be seen, as under hidepid, cannot be shown to have stopped.
        let threads = proc::threads_of(pid).unwrap_or_default();
        let mut may_run = threads.is_empty();
        for (thread, state) in threads {
            if state == ThreadState::Dead {
                continue;
            }
            self.threads.push((pid, thread));
            // A ptrace stop counts only if we are the tracer: another tracer's may last for just one system call.
            let is_pinned = state == ThreadState::Traced && self.pinned.contains(&thread);
            if state == ThreadState::Stopped || is_pinned {
                continue;
            }
            let is_new = self.stopped.insert(pid);
            if is_new {
                self.hide_from_parent(pid);
            }
            sys::stop_thread(pid, thread);
            // A parent in vfork counts as stopped: it sleeps until its child continues, and then gets the signal.
            may_run |= is_new || state != ThreadState::Uninterruptible || !proc::has_forked(pid);
        }
        may_run
    }

    /// Holds the stopped threads with ptrace, where permitted. Returns a process that makes the pause unsafe, if any.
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
            // Ignore errors: the process may have been killed meanwhile.
            let _ = sys::kill(pid, libc::SIGCONT);
        }
        // Detach ptrace from parents first, so that they read the SIGCHLD that pausing their child caused before the
        // SIGCHLD of its exit is merged into it.
        for (_, thread) in self.threads.drain(..) {
            if !self.pinned.contains(&thread) {
                continue;
            }
            if sys::unpin(thread) {
                self.pinned.remove(&thread);
            }
        }
        // Retry, since a parent in vfork can be detached only after its child has run. If that still fails, the caller
        // tries again on SIGCHLD.
        for thread in mem::take(&mut self.pinned) {
            let is_unpinned = sys::unpin(thread);
            if !is_unpinned && Stat::of(thread).is_some() {
                self.pinned.insert(thread);
            }
        }
    }

    /// Reaps the killed threads that we hold with ptrace. Until they are reaped, their processes look alive.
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

/// Describes `pid` if it rules out pausing its process tree: we may not signal it, or it is a nested run's keeper.
fn as_blocker(pid: Pid, why: SurvivalReason) -> Option<PauseBlocker> {
    match why {
        SurvivalReason::NotPermitted => Some(PauseBlocker::of(pid, BlockReason::NotPermitted)),
        SurvivalReason::NotDead => {
            let blocker = PauseBlocker::of(pid, BlockReason::Guards);
            proc::is_keeper_name(&blocker.comm).then_some(blocker)
        }
    }
}

impl PauseBlocker {
    fn of(pid: Pid, why: BlockReason) -> Self {
        let Survivor { pid, comm, .. } = Survivor::of(pid, SurvivalReason::NotDead);
        Self { pid, comm, why }
    }
}
