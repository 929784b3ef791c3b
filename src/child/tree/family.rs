//! Processes that are not our descendants, together with theirs.
//!
//! No subreaper of ours is above them, so a child is out of sight once its parent is dead. Before KILL, each process is
//! therefore stopped, and only then are its children listed.

use std::collections::{HashSet, VecDeque};

use nix::unistd::Pid;

use super::listing::Children;
use super::{SurvivalReason, is_overdue};
use crate::clock::BootInstant;
use crate::sys;
use crate::sys::proc::{self, Stat, listed_children};
use crate::sys::reaper::ProcessHandle;

const SHELLS: &str = "ash bash busybox csh dash fish ksh ksh93 mksh nu oksh rbash sh tcsh yash zsh";

/// A process, told apart from a later owner of its pid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process {
    pub(super) started: u64,
    pub(crate) pid: Pid,
}

impl Process {
    pub(crate) fn of(pid: Pid) -> Option<Self> {
        Stat::of(pid).map(|stat| Self { started: stat.started, pid })
    }

    /// `None` once it is dead.
    pub(crate) fn stat(self) -> Option<Stat> {
        Stat::of(self.pid).filter(|stat| stat.started == self.started && !stat.is_dead())
    }

    /// Returns why the process may still be there, or `None` if it is gone.
    pub(crate) fn send(self, signal: i32) -> Option<SurvivalReason> {
        let handle = ProcessHandle::open(self.pid);
        self.stat()?;
        SurvivalReason::after(&handle.kill(signal))
    }

    /// Whether it is a shell that was given `-i`, or that does job control and therefore ignores Ctrl-Z.
    pub(crate) fn is_interactive_shell(self) -> bool {
        let is_shell = |name: &str| SHELLS.split(' ').any(|shell| shell == name);
        let Some(stat) = self.stat().filter(|stat| is_shell(&stat.comm) && !stat.is_fork()) else { return false };
        if stat.has_terminal && stat.group == self.pid && stat.ignored & sys::bit(libc::SIGTSTP) != 0 {
            return true;
        }
        let arguments = proc::arguments_of(self.pid);
        let mut options = arguments.iter().skip(1).map_while(|word| word.strip_prefix('-'));
        options.any(|letters| !letters.starts_with('-') && letters.contains('i'))
    }
}

/// A search for live processes.
pub(crate) struct Family {
    /// Parents come before the children that were found through them.
    pub(crate) members: Vec<Process>,
    seen: HashSet<Pid>,
    children: Children,
    /// When a search of more than a few processes is given up.
    deadline: BootInstant,
}

impl Family {
    /// It will lack this process, those in `except`, and what descends from them.
    pub(crate) fn new(except: &[Pid], deadline: BootInstant) -> Self {
        let seen = except.iter().copied().chain([Pid::this()]).collect();
        Self { members: Vec::new(), seen, children: Children::new(listed_children), deadline }
    }

    pub(super) fn has_seen(&self, pid: Pid) -> bool {
        self.seen.contains(&pid)
    }

    /// Adds `ancestor` and its descendants, except for interactive shells. `meet` gets each before its children are
    /// listed. Returns `None` at the deadline.
    pub(crate) fn add(&mut self, ancestor: Process, meet: &impl Fn(Process)) -> Option<()> {
        let mut pending = VecDeque::from([ancestor]);
        while let Some(process) = pending.pop_front() {
            if is_overdue(self.members.len() + pending.len(), self.deadline) {
                return None;
            }
            if self.has_seen(process.pid) || process.stat().is_none() || process.is_interactive_shell() {
                continue;
            }
            self.seen.insert(process.pid);
            self.members.push(process);
            meet(process);
            pending.extend(self.children.of(process.pid).unwrap_or_default().into_iter().filter_map(Process::of));
        }
        Some(())
    }
}
