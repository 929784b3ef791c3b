//! Stops a whole tree, keeps it stopped, and continues it.
//!
//! Anybody can undo SIGSTOP: `fg`, `timeout`, systemd, and the kernel when a process group is orphaned. So each stopped
//! thread is also pinned with ptrace. Where that is not permitted, the tree has to be watched.
//!
//! A parent must not learn that its child has stopped. A shell with job control would go on to its next command; su,
//! nsenter and script would stop themselves after the pause, and hold the lock for ever.

use std::collections::HashSet;
use std::ffi::CStr;

use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::{ScanHistory, SurvivalReason, Survivor, Tree};
use crate::clock::BootInstant;
use crate::sys::proc::{self, Stat};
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

/// What one look at a tree found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FreezeStatus {
    /// Nothing runs.
    Halted,
    /// Something may still run; this process, if one was caught at it.
    Moving(Option<PauseBlocker>),
    /// Trying again will not help.
    Unfit(PauseBlocker),
}

/// What has been done to a tree in order to pause it.
#[derive(Default)]
pub struct Freezer {
    /// The processes that we stopped. The others were stopped before, and stay so afterwards.
    stopped: HashSet<Pid>,
    /// The stopped threads at the last look, each after its process; parents come first.
    threads: Vec<(Pid, Pid)>,
    pinned: HashSet<Pid>,
    /// Nothing runs, and every thread is pinned.
    is_sealed: bool,
    /// Until then, a process is stopped only after its parent has stopped.
    orderly_until: Option<BootInstant>,
}

impl Freezer {
    /// Sends SIGSTOP to whatever runs, without waiting. A tree with a process called `guard` is left alone. Gives up at
    /// `until`, so that looking at a huge tree does not delay its kill.
    pub fn stop(&mut self, tree: &Tree, guard: &CStr, until: Option<BootInstant>) -> FreezeStatus {
        if self.is_sealed {
            return FreezeStatus::Halted;
        }
        let is_late = || until.is_some_and(|until| BootInstant::now() >= until);
        // Two thirds of the time remain for the children of a parent that is slow to stop.
        self.orderly_until =
            until.map(|until| self.orderly_until.unwrap_or_else(|| BootInstant::now() + until.left() / 3));
        let mut history = ScanHistory::default();
        // A process may fork between being listed and being seen stopped, so a second scan must find nothing new.
        for _ in 0..2 {
            let members = tree.send_all(0, &mut history);
            if let Some(holdout) =
                members.iter().take_while(|_| !is_late()).find_map(|(pid, why)| unfit(*pid, *why, guard))
            {
                return FreezeStatus::Unfit(holdout);
            }
            self.threads.clear();
            let mut running = HashSet::new();
            let listed = tree.listed(members.iter().map(|(pid, _)| *pid));
            for (pid, _) in &members {
                if is_late()
                    || !listed.is_member(*pid)
                    || self.waits_for_parent(*pid, &running)
                    || self.stop_process(*pid)
                {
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
        self.is_sealed = self.threads.iter().all(|(_, thread)| self.pinned.contains(thread));
        FreezeStatus::Halted
    }

    /// Signalling the parent first is not enough: woken in waitpid, it looks at its children before its signals.
    fn waits_for_parent(&self, pid: Pid, running: &HashSet<Pid>) -> bool {
        self.orderly_until.is_some_and(|until| BootInstant::now() < until)
            && proc::parent_of(pid).is_some_and(|parent| running.contains(&parent))
    }

    /// A parent that reads a signalfd would find the stop described in its SIGCHLD. Only one can be pending, so a blank
    /// one takes its place. A parent with a handler gets none, since it may have asked not to hear of stops.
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
        let mut runs = threads.is_empty();
        for (thread, state) in threads.into_iter().filter(|(_, state)| !matches!(state, b'Z' | b'X')) {
            self.threads.push((pid, thread));
            // Another tracer's `t` may last for only one system call.
            if state != b'T' && !(state == b't' && self.pinned.contains(&thread)) {
                let is_new = self.stopped.insert(pid);
                if is_new {
                    self.hide_from_parent(pid);
                }
                sys::stop_thread(pid, thread);
                // A parent in vfork sleeps until its stopped child goes on, and then meets the signal first.
                runs |= is_new || state != b'D' || !proc::has_forked(pid);
            }
        }
        runs
    }

    /// Pins the threads of a tree that has halted, as far as permitted. Returns what makes the pause unsafe.
    pub fn pin(&mut self) -> Option<PauseBlocker> {
        for (pid, thread) in &self.threads {
            if self.pinned.contains(thread) || sys::pin(*thread) {
                self.pinned.insert(*thread);
            } else if !self.stopped.contains(pid) {
                return Some(PauseBlocker::of(*pid, BlockReason::StoppedByOther));
            }
        }
        None
    }

    /// Continues what we stopped, children first: a shell must not find its jobs stopped.
    pub fn resume(&mut self, tree: &Tree) {
        self.is_sealed = false;
        self.orderly_until = None;
        let members = if self.stopped.is_empty() { Vec::new() } else { tree.members() };
        let listed: Vec<_> = members.into_iter().rev().filter(|pid| self.stopped.remove(pid)).collect();
        for pid in listed.into_iter().chain(self.stopped.drain()) {
            // The process may have been killed meanwhile.
            let _ = sys::kill(pid, libc::SIGCONT);
        }
        // Parents get a head start to read the SIGCHLD of the pause, before that of an exit is merged into it.
        for (_, thread) in self.threads.drain(..) {
            if self.pinned.contains(&thread) && sys::unpin(thread) {
                self.pinned.remove(&thread);
            }
        }
        // A parent in vfork can be unpinned only after its child has run. SIGCHLD says when to call this again.
        self.pinned.retain(|thread| !sys::unpin(*thread) && Stat::of(*thread).is_some());
    }

    /// Collects pinned threads that were killed; until then their processes look alive.
    pub fn reap(&mut self, tree: &Tree) {
        let is_dead = |thread: Pid| {
            let change = sys::wait_child(Some(thread), WaitPidFlag::WEXITED);
            matches!(change, Ok(Some((_, Change::Exited(_) | Change::Killed(_)))))
        };
        if !self.pinned.is_empty() && tree.has_dead() {
            self.pinned.retain(|thread| tree.kept.contains(thread) || !is_dead(*thread));
        }
    }
}

fn unfit(pid: Pid, why: SurvivalReason, guard: &CStr) -> Option<PauseBlocker> {
    match why {
        SurvivalReason::NotPermitted => Some(PauseBlocker::of(pid, BlockReason::NotPermitted)),
        SurvivalReason::NotDead => {
            let holdout = PauseBlocker::of(pid, BlockReason::Guards);
            (holdout.comm.as_bytes() == guard.to_bytes() || proc::is_keeper_name(&holdout.comm)).then_some(holdout)
        }
    }
}

impl PauseBlocker {
    fn of(pid: Pid, why: BlockReason) -> Self {
        let Survivor { pid, comm, .. } = Survivor::of(pid, SurvivalReason::NotDead);
        Self { pid, comm, why }
    }
}
