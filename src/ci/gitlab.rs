//! Finds the shell of a GitLab job.
//!
//! The runner starts an outer shell, which leads a process group. A subshell of it exports the job's variables and
//! runs the job's lines. Under su, a cancel kills only the outer shell.

use nix::unistd::{Pid, getsid};

use super::inherited::{first_started_with, is_on, lineage, means_on};
use crate::child::Process;
use crate::sys;
use crate::sys::proc::{self, Stat};

/// GitLab sets this variable in every job.
pub(super) const VARIABLE: &str = "GITLAB_CI";

/// Returns the shell processes that exit when the job ends, the outer shell first. They may have exited already.
pub(super) fn shells() -> Vec<Pid> {
    let Some(command) = first_started_with(VARIABLE).and_then(Stat::of) else { return Vec::new() };
    let parent = Stat::of(command.parent).filter(|parent| parent.session == command.session);
    // The GitLab job's outer shell leads a process group. Take that group from the subshell that runs the job's lines
    // if possible: the command may have a group of its own, as under `timeout`.
    let mut shells = match parent {
        Some(subshell) if subshell.is_fork() => vec![subshell.group],
        Some(_) => vec![command.group, command.parent],
        None => vec![command.group],
    };
    shells.retain(|pid| pid.as_raw() > 0 && *pid != Pid::this() && !is_hidden(*pid));
    shells
}

/// Returns the ancestor of this process that a line of the job has started: the first program below the subshells of
/// the outer `shell`. Returns `None` if there is no such ancestor, or if this process is meant to outlive it.
pub(super) fn caller_below(shell: Pid) -> Option<Process> {
    let ancestors: Vec<_> = lineage().skip(1).filter_map(|pid| Some((pid, Stat::of(pid)?))).collect();
    let below_shell = ancestors.iter().rev().skip_while(|(pid, _)| *pid != shell).skip(1);
    let (pid, caller) = below_shell.skip_while(|(_, stat)| !stat.is_fork()).find(|(_, stat)| !stat.is_fork())?;
    if is_detached_from(&Stat::of(shell)?, caller) { None } else { Process::of(*pid) }
}

/// Whether this process was put into the background: nohup ignores HUP, a shell's `&` ignores INT, and setsid changes
/// the session. A signal that the job's `shell` ignores too shows nothing.
fn is_detached_from(shell: &Stat, caller: &Stat) -> bool {
    let is_newly_ignored = |signal| sys::ignored_at_entry() & sys::bit(signal) != 0 && !shell.ignores(signal);
    is_newly_ignored(libc::SIGHUP) || is_newly_ignored(libc::SIGINT) || getsid(None) != Ok(caller.session)
}

/// Whether the process exists although /proc does not show it, as with `hidepid`.
fn is_hidden(pid: Pid) -> bool {
    Stat::of(pid).is_none() && sys::kill(pid, 0).is_err_and(|error| error.raw_os_error() == Some(libc::EPERM))
}

/// Whether this is a GitLab job that runs under su, where cancelling the job sends rlock no signal.
pub(crate) fn is_under_su() -> bool {
    is_on(VARIABLE) && lineage().filter_map(Stat::of).any(|ancestor| ancestor.comm == "su")
}

/// Whether a GitLab job has started the process `pid`.
pub(crate) fn is_of_gitlab(pid: Pid) -> bool {
    proc::variable_of(pid, VARIABLE).is_some_and(|value| means_on(&value))
}
