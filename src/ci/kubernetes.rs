//! Finds the shell of a job of GitLab's Kubernetes executor.
//!
//! The container's first process outlives the job. For each stage, it starts a shell on a script such as
//! `/scripts-PROJECT-JOB/step_script`. A cancel finds that shell and its subshells by their command line, and sends
//! TERM only to their children.

use std::env;
use std::path::{Path, PathBuf};

use nix::unistd::Pid;

use super::foreground::is_detached_from;
use super::inherited::{lineage, lineage_of};
use crate::child::Process;
use crate::sys::proc::{self, Stat};

/// The names of the scripts that have the job's own lines.
const STAGES: [&str; 2] = ["step_script", "after_script"];

/// Returns the stage's shell if it is an ancestor of this process.
pub(super) fn shell_above() -> Option<Pid> {
    lineage().skip(1).filter(|pid| script_of(*pid).is_some()).last()
}

/// Returns the ancestor of this process that a line of the job has started: the first program below the subshells of
/// the stage's `shell`. Returns `None` if there is no such ancestor, or if this process is meant to outlive it.
pub(super) fn caller_below(shell: Pid) -> Option<Process> {
    let ancestors: Vec<_> = lineage().skip(1).filter_map(|pid| Some((pid, Stat::of(pid)?))).collect();
    let below_shell = ancestors.iter().rev().skip_while(|(pid, _)| *pid != shell).skip(1);
    let (pid, caller) = below_shell.skip_while(|(_, stat)| !stat.is_fork()).find(|(_, stat)| !stat.is_fork())?;
    let process = Process::of(*pid);
    if is_detached_from(shell, caller) { None } else { process }
}

/// Returns the directory of the job's scripts; `None` under another executor. It is a volume, which the runner's
/// configuration can move from the root directory.
pub(super) fn scripts_directory() -> Option<PathBuf> {
    let name = format!("scripts-{}-{}", env::var("CI_PROJECT_ID").ok()?, env::var("CI_JOB_ID").ok()?);
    let volume = proc::mount_points().into_iter().find(|path| path.ends_with(&name));
    let directory = volume.unwrap_or_else(|| Path::new("/").join(name));
    STAGES.iter().any(|stage| directory.join(stage).exists()).then_some(directory)
}

/// Returns the stage's shell for a process that no longer descends from it; `None` if that shell has ended.
pub(super) fn shell_of_orphan(scripts: &Path) -> Option<Process> {
    let has_script = |pid: &Pid| script_of(*pid).is_some_and(|script| script.starts_with(scripts));
    Process::of(proc::all_pids().filter(has_script).find(|pid| may_have_started_us(*pid))?)
}

/// Whether `shell` is no subshell, and is older than this process's orphaned ancestors. A younger shell belongs to a
/// later stage.
fn may_have_started_us(shell: Pid) -> bool {
    let above_shell: Vec<_> = lineage_of(shell).collect();
    let mut orphans = lineage().take_while(|pid| !above_shell.contains(pid)).filter_map(Stat::of);
    Stat::of(shell).is_some_and(|shell| !shell.is_fork() && orphans.all(|orphan| shell.started <= orphan.started))
}

/// Returns the stage's script, if the command line of `pid` ends with its absolute path.
fn script_of(pid: Pid) -> Option<PathBuf> {
    let script = PathBuf::from(proc::arguments_of(pid).pop()?);
    let (project, job) = script.parent()?.file_name()?.to_str()?.strip_prefix("scripts-")?.split_once('-')?;
    let is_of_runner = script.is_absolute() && [project, job].iter().all(|id| id.parse::<u64>().is_ok());
    (is_of_runner && STAGES.iter().any(|stage| script.ends_with(stage))).then_some(script)
}
