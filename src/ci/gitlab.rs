//! Finds the shell of a GitLab job.
//!
//! The runner starts an outer shell, which leads a process group. A subshell of it exports the job's variables and
//! runs the job's lines. Under su, a cancel kills only the outer shell.

use nix::unistd::Pid;

use super::inherited::{first_started_with, means_on};
use crate::sys;
use crate::sys::proc::{self, Stat};

/// GitLab sets this variable in every job.
pub(super) const VARIABLE: &str = "GITLAB_CI";

/// Returns the shell processes that exit when the job ends. They may have exited already.
pub(super) fn shells() -> Vec<Pid> {
    // An ancestor that exits or calls exec in the middle of a search can mislead it, so two searches must agree.
    loop {
        let shells = search_shells();
        if shells == search_shells() {
            return shells;
        }
    }
}

fn search_shells() -> Vec<Pid> {
    let Some(command) = first_started_with(VARIABLE).and_then(Stat::of) else { return Vec::new() };
    let parent = Stat::of(command.parent).filter(|parent| parent.session == command.session);
    // The GitLab job's outer shell leads a process group. Take that group from the subshell that runs the job's lines
    // if possible: the command may have a group of its own, as under `timeout`.
    let mut shells = match parent {
        Some(subshell) if subshell.is_fork() => vec![subshell.group],
        // While a process exits or calls exec, it shows neither arguments nor variables, so it may be a job's script.
        Some(_) if !proc::arguments_of(command.parent).is_empty() => vec![command.group, command.parent],
        _ => vec![command.group],
    };
    shells.retain(|pid| pid.as_raw() > 0 && *pid != Pid::this() && !is_hidden(*pid));
    shells
}

/// Whether the process exists although /proc does not show it, as with `hidepid`.
fn is_hidden(pid: Pid) -> bool {
    Stat::of(pid).is_none() && sys::kill(pid, 0).is_err_and(|error| error.raw_os_error() == Some(libc::EPERM))
}

/// Whether a GitLab job has started the process `pid`.
pub(crate) fn is_of_gitlab(pid: Pid) -> bool {
    proc::variable_of(pid, VARIABLE).is_some_and(|value| means_on(&value))
}
