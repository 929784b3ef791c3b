//! Lists processes, and signals a listed process without hitting another process that has reused its pid.
//!
//! Signals go through a pidfd. Before Linux 5.3 and under a seccomp filter, the only protection is a check of the
//! process's parent just before the signal.

use std::collections::{HashMap, HashSet};
use std::io;

use nix::unistd::Pid;

use super::SurvivalReason;
use super::services::StoppedServices;
use crate::sys::proc::{self, Stat};
use crate::sys::reaper::ProcessHandle;

/// Reads the kernel's list of a process's children.
pub(super) type ListChildren = fn(Pid) -> io::Result<Vec<Pid>>;

/// The source of child lists: the kernel's `children` files, or a snapshot of all processes if the kernel lacks them.
pub(super) enum Children {
    Kernel(ListChildren),
    Snapshot(io::Result<HashMap<Pid, Vec<Pid>>>),
}

impl Children {
    pub(super) fn new(list: ListChildren) -> Self {
        if proc::has_children_files() { Self::Kernel(list) } else { Self::Snapshot(proc::all_by_parent()) }
    }

    pub(super) fn of(&self, parent: Pid) -> io::Result<Vec<Pid>> {
        match self {
            Self::Kernel(list) => list(parent),
            Self::Snapshot(Ok(all)) => Ok(all.get(&parent).cloned().unwrap_or_default()),
            Self::Snapshot(Err(error)) => Err(error.kind().into()),
        }
    }
}

/// The pids that a scan of a tree has found, including the roots of the scan.
pub(super) struct TreeListing {
    pids: HashSet<Pid>,
    services: Option<StoppedServices>,
}

impl TreeListing {
    pub(super) fn of(pids: impl IntoIterator<Item = Pid>) -> Self {
        Self { pids: pids.into_iter().collect(), services: None }
    }

    pub(super) fn noting(self, services: Option<StoppedServices>) -> Self {
        Self { services, ..self }
    }

    pub(super) fn add(&mut self, pid: Pid) {
        self.pids.insert(pid);
    }

    pub(super) fn contains(&self, pid: Pid) -> bool {
        self.pids.contains(&pid)
    }

    /// Whether the process that now has `pid` is in the tree. Returns true if unsure: a process that escaped the kill
    /// would run without the lock.
    pub(super) fn is_member(&self, pid: Pid) -> bool {
        self.admits(Stat::of(pid).as_ref())
    }

    fn admits(&self, stat: Option<&Stat>) -> bool {
        stat.is_none_or(|stat| self.contains(stat.parent) && !stat.is_copier())
    }

    /// Sends `signal` to a process of the tree. Returns why it may still be there, or `None` if it is gone.
    pub(super) fn send(&self, pid: Pid, signal: i32) -> Option<SurvivalReason> {
        if signal == 0 {
            return super::send(pid, signal);
        }
        // Open the pidfd before checking that `pid` is in the tree: if it is reused later, the signal reaches nobody.
        let handle = ProcessHandle::open(pid);
        let stat = Stat::of(pid);
        if !self.admits(stat.as_ref()) {
            return None;
        }
        let sent = handle.kill(signal);
        if let (Ok(()), Some(services), Some(stat)) = (&sent, self.services, stat) {
            services.note(&stat);
        }
        SurvivalReason::after(&sent)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use nix::unistd::getpid;

    use super::*;

    #[test]
    fn a_listed_pid_that_an_unrelated_process_now_has_is_not_signalled() {
        let mut sleep = Command::new("sleep").arg("100").spawn().unwrap();
        let pid = Pid::from_raw(sleep.id().try_into().unwrap());
        let another_tree = TreeListing::of([pid]);
        assert_eq!(another_tree.send(pid, libc::SIGKILL), None);
        let its_tree = TreeListing::of([getpid(), pid]);
        assert_eq!(its_tree.send(pid, libc::SIGTERM), Some(SurvivalReason::NotDead));
        assert_eq!(sleep.wait().unwrap().signal(), Some(libc::SIGTERM));
    }
}
