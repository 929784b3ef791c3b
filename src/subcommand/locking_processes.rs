//! Names the processes that have a file locked.
//!
//! /proc/locks would not do: it has no pid for an open file description lock, and for an inherited `flock` it has that
//! of the process that took it, which may be long dead.

use std::os::fd::RawFd;

use crate::report::and_more;
use crate::sys::proc::{self, Stat};
use crate::text::shown;

/// The maximum number of processes to list in a message.
const MOST_NAMED: usize = 4;
/// The kernel's limit for the name of a process.
const LONGEST_NAME: usize = 15;

/// Lists the processes that have locked the file open as `fd`, as in `pid 12 (sleep), pid 13 (sh)`. Returns `None` if
/// /proc shows none; it hides the locks of other users and containers.
pub(super) fn locking_processes(fd: RawFd) -> Option<String> {
    let name = |pid| Some(format!("pid {pid} ({})", shown(&Stat::of(pid)?.comm, LONGEST_NAME)));
    let all: Vec<String> = proc::lock_holders(fd).into_iter().filter_map(name).collect();
    let (named, others) = all.split_at(all.len().min(MOST_NAMED));
    (!named.is_empty()).then(|| named.join(", ") + &and_more(others.len()))
}
