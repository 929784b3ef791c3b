//! Resumes a process that was stopped while it had a key's directory locked, and so blocks every other user of the key.
//!
//! The lock cannot be broken, and the stop may last for ever. An operation takes a fraction of a millisecond, so this
//! is rare. The process is resumed even if it was stopped on purpose; as after any stop, it checks its deadline first.

use std::os::fd::OwnedFd;
use std::time::Duration;

use nix::sys::stat::{fstat, futimens};
use nix::sys::time::TimeSpec;

use super::path::FileId;
use crate::clock;
use crate::sys::{self, proc};

/// The interval, across all waiters, between searches for a stopped process that has the key's directory locked. It is
/// well within the 3 s that a waiter has to confirm a grant.
const TURN: Duration = Duration::from_millis(500);

/// Whether it is this waiter's turn to search for a stopped lock holder. `written` is the state file's mtime. The
/// directory's mtime stores the time of the last search, and is updated here.
pub(super) fn take_turn(dir: &OwnedFd, written: Option<(i64, i64)>) -> bool {
    let is_taken = fstat(dir).is_ok_and(|stat| {
        let at =
            Duration::from_secs(stat.st_mtime.unsigned_abs()) + Duration::from_nanos(stat.st_mtime_nsec.unsigned_abs());
        Some((stat.st_mtime, stat.st_mtime_nsec)) > written && clock::wall().abs_diff(at) < TURN
    });
    if !is_taken {
        // If the mtime cannot be set, the next waiter merely repeats the search for a stopped lock holder.
        let _ = futimens(dir, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW);
    }
    !is_taken
}

/// Sends SIGCONT to stopped processes that hold a lock on `file`. Other users and PID namespaces are out of reach.
///
/// Searches all processes for as long as `is_stalled`. /proc/locks would name the holder, but reading it blocks every
/// file lock on the host: each stall then causes a longer one, and a few hundred waiters never recover.
pub(super) fn holders_of(file: FileId, is_stalled: impl Fn() -> bool) {
    let pids = proc::all_pids().take_while(|_| is_stalled());
    for pid in pids.filter(|pid| proc::is_stopped(*pid) && proc::has_taken_flock(*pid, file)) {
        // The process may have exited meanwhile.
        let _ = sys::kill(pid, libc::SIGCONT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_waiter_investigates_each_stall() {
        let temp = kit::tempdir();
        let dir = OwnedFd::from(std::fs::File::open(temp.path()).unwrap());
        futimens(&dir, &TimeSpec::UTIME_OMIT, &TimeSpec::new(2, 0)).unwrap();
        assert!(take_turn(&dir, Some((1, 0))), "the last turn was long ago");
        assert!(!take_turn(&dir, Some((1, 0))));
        assert!(take_turn(&dir, Some((i64::MAX, 0))), "a stall after a later write is a new one");
    }
}
