//! Names the processes that have a file locked.
//!
//! /proc/locks would not do: it has no pid for an open file description lock, and for an inherited `flock` it has that
//! of the process that took it, which may be long dead.

use std::os::fd::RawFd;

use crate::report::and_more;
use crate::sys::proc::{self, Stat};
use crate::text::shown;

/// How many processes are named.
const MOST_NAMED: usize = 4;
/// The kernel's limit for the name of a process.
const LONGEST_NAME: usize = 15;

/// `pid 12 (sleep), pid 13 (sh)`, for the file that this process has open as `fd`. `None` if /proc shows no such
/// process: those of other users and containers are hidden.
pub(super) fn locking_processes(fd: RawFd) -> Option<String> {
    let name = |pid| Some(format!("pid {pid} ({})", shown(&Stat::of(pid)?.comm, LONGEST_NAME)));
    let all: Vec<String> = proc::lock_holders(fd).into_iter().filter_map(name).collect();
    let (named, others) = all.split_at(all.len().min(MOST_NAMED));
    (!named.is_empty()).then(|| named.join(", ") + &and_more(others.len()))
}
