//! Names the processes that have a file locked.
//!
//! /proc/locks would not do: it has no pid for an open file description lock, and for an inherited `flock` it has that
//! of the process that took it, which may be long dead.

use std::fs;
use std::os::fd::RawFd;
use std::path::Path;

use nix::unistd::Pid;

use crate::proc::Stat;
use crate::report::and_more;
use crate::text::shown;

/// How many processes are named.
const MOST_NAMED: usize = 4;
/// The kernel's limit for the name of a process.
const LONGEST_NAME: usize = 15;

/// `pid 12 (sleep), pid 13 (sh)`, for the file that this process has open as `fd`. `None` if /proc shows no such
/// process: those of other users and containers are hidden.
pub(super) fn lockers(fd: RawFd) -> Option<String> {
    let file = fs::read_link(format!("/proc/self/fd/{fd}")).ok()?;
    let pids = fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let name = |pid| Some(format!("pid {pid} ({})", shown(&Stat::of(pid)?.comm, LONGEST_NAME)));
    let all: Vec<String> = pids.map(Pid::from_raw).filter(|pid| has_locked(*pid, &file)).filter_map(name).collect();
    let (named, others) = all.split_at(all.len().min(MOST_NAMED));
    (!named.is_empty()).then(|| named.join(", ") + &and_more(others.len()))
}

/// Compares paths, because a `stat` of another process's file could hang.
fn has_locked(pid: Pid, file: &Path) -> bool {
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().any(|fd| {
        let info = || fs::read_to_string(format!("/proc/{pid}/fdinfo/{}", fd.file_name().display()));
        fs::read_link(fd.path()).is_ok_and(|path| path == file) && info().is_ok_and(|info| info.contains("\nlock:"))
    })
}
