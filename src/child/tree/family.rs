//! Collects processes that are not our descendants, along with their descendants.
//!
//! We are not their subreaper, so a child cannot be found once its parent is dead. Before KILL, each process is
//! therefore stopped, and only then are its children listed.

use std::collections::{HashSet, VecDeque};
use std::fmt;

use nix::unistd::Pid;

use super::listing::Children;
use super::{SurvivalReason, is_overdue};
use crate::clock::BootInstant;
use crate::sys::dispositions::Dispositions;
use crate::sys::proc::{self, Stat, listed_children};
use crate::sys::reaper::ProcessHandle;

const SHELLS: &str = "ash bash busybox csh dash fish ksh ksh93 mksh nu oksh rbash sh tcsh yash zsh";

/// A process, identified by pid and start time so that a reused pid does not match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process {
    pub(super) started: u64,
    pub(crate) pid: Pid,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.pid, self.started)
    }
}

impl Process {
    /// The inverse of `to_string`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (pid, started) = text.split_once(' ')?;
        Some(Self { started: started.parse().ok()?, pid: Pid::from_raw(pid.parse().ok()?) })
    }

    pub(crate) fn of(pid: Pid) -> Option<Self> {
        Stat::of(pid).map(|stat| Self { started: stat.started, pid })
    }

    /// Reads the process's state from /proc; `None` once the process is dead.
    pub(crate) fn stat(self) -> Option<Stat> {
        Stat::of(self.pid).filter(|stat| stat.started == self.started && stat.needs_lock())
    }

    /// Sends `signal`. Returns why the process may still be alive, or `None` if it is gone.
    pub(crate) fn send(self, signal: i32) -> Option<SurvivalReason> {
        let handle = ProcessHandle::open(self.pid);
        self.stat()?;
        SurvivalReason::after(&handle.kill(signal))
    }

    /// Whether the process is left alive when its lock ends: an interactive shell, or PID 1, which cannot be killed.
    pub(crate) fn is_spared(self) -> bool {
        self.pid.as_raw() == 1 || self.is_interactive_shell()
    }

    /// Whether the process is an interactive shell: it has neither `-c` nor a script, and either was given `-i` or does
    /// job control (and therefore ignores Ctrl-Z).
    fn is_interactive_shell(self) -> bool {
        let Some(stat) = self.stat().filter(|stat| is_shell_name(&stat.comm) && !stat.is_fork()) else { return false };
        let arguments = proc::arguments_of(self.pid);
        let has_job_control =
            stat.has_terminal && stat.group == self.pid && Dispositions::of(self.pid).ignores(libc::SIGTSTP);
        (has_job_control || has_flag(&arguments, 'i')) && !has_commands(&arguments)
    }
}

pub(crate) fn is_shell_name(name: &str) -> bool {
    SHELLS.split(' ').any(|shell| shell == name)
}

/// Whether a shell was given this one-letter option.
fn has_flag(arguments: &[String], letter: char) -> bool {
    let options = arguments.iter().skip(1).filter_map(|word| word.strip_prefix('-'));
    options.filter(|letters| !letters.starts_with('-')).any(|letters| letters.contains(letter))
}

/// Whether a shell was given `-c` or a script. Returns false if unsure, since an interactive shell must not be killed.
fn has_commands(arguments: &[String]) -> bool {
    let is_option = |word: &str| word.starts_with(['-', '+']);
    let may_take_value = |word: &str| word.starts_with("--") || is_option(word) && word.ends_with(['o', 'O', 'C']);
    let is_script =
        |pair: &[String]| !is_option(&pair[1]) && !may_take_value(&pair[0]) && !pair[0].ends_with("busybox");
    has_flag(arguments, 'c') || !has_flag(arguments, 's') && arguments.windows(2).any(is_script)
}

/// A growing set of live processes, each added with its descendants.
pub(crate) struct Family {
    /// The processes found so far. Parents come before the children that were found through them.
    pub(crate) members: Vec<Process>,
    seen: HashSet<Pid>,
    children: Children,
    /// When to give up collecting processes, unless there are only a few.
    deadline: BootInstant,
}

impl Family {
    /// Creates an empty set that will exclude the current process, the processes in `except`, and their descendants.
    pub(crate) fn new(except: impl IntoIterator<Item = Pid>, deadline: BootInstant) -> Self {
        let seen = except.into_iter().chain([Pid::this()]).collect();
        Self { members: Vec::new(), seen, children: Children::new(listed_children), deadline }
    }

    pub(super) fn has_seen(&self, pid: Pid) -> bool {
        self.seen.contains(&pid)
    }

    pub(super) fn children_of(&self, parent: Pid) -> Vec<Pid> {
        self.children.of(parent).unwrap_or_default()
    }

    /// Adds `ancestor` and its descendants, and calls `on_found` for each process before listing its children. Returns
    /// `None` at the deadline.
    pub(crate) fn add(&mut self, ancestor: Process, on_found: &impl Fn(Process)) -> Option<()> {
        let mut pending = VecDeque::from([ancestor]);
        while let Some(process) = pending.pop_front() {
            if is_overdue(self.members.len() + pending.len(), self.deadline) {
                return None;
            }
            if self.has_seen(process.pid) || process.stat().is_none() {
                continue;
            }
            self.seen.insert(process.pid);
            self.members.push(process);
            on_found(process);
            pending.extend(self.children_of(process.pid).into_iter().filter_map(Process::of));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(Into::into).collect()
    }

    #[test]
    fn a_shell_has_commands_if_it_was_given_a_line_or_a_script() {
        for line in ["bash -ic nvm", "bash -i -l -c x", "bash --norc -i job.sh", "sh job.sh", "busybox sh job.sh"] {
            assert!(has_commands(&words(line)), "{line}");
        }
        for line in ["-bash", "bash --init-file rc", "zsh -o vi -i", "/bin/busybox sh -i", "sh -is a", "fish -C x"] {
            assert!(!has_commands(&words(line)), "{line}");
        }
    }

    proptest! {
        #[test]
        fn a_line_is_found_after_any_arguments(mut arguments in prop::collection::vec(".{0,6}", 1..5)) {
            arguments.extend(words("-c line"));
            prop_assert!(has_commands(&arguments));
        }
    }
}
