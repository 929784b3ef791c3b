//! Resumes a process that was stopped while it had a key's directory locked, and so blocks every other user of the key.
//!
//! The lock cannot be broken, and the stop may last for ever. An operation takes a fraction of a millisecond, so this
//! is rare. The process is resumed even if it was stopped on purpose; as after any stop, it checks its deadline first.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use nix::sys::stat::{fstat, futimens};
use nix::sys::time::TimeSpec;
use nix::unistd::Pid;

use super::path::FileId;
use crate::proc::is_stopped;
use crate::{clock, sys};

/// How often one stall is investigated, by all of its waiters together. Well within a grant window.
const TURN: Duration = Duration::from_millis(500);

/// Whether this waiter should call [`holders_of`], given the record's mtime. The directory's mtime marks the last turn.
pub(super) fn take_turn(dir: &OwnedFd, written: Option<(i64, i64)>) -> bool {
    let is_taken = fstat(dir).is_ok_and(|stat| {
        let at =
            Duration::from_secs(stat.st_mtime.unsigned_abs()) + Duration::from_nanos(stat.st_mtime_nsec.unsigned_abs());
        Some((stat.st_mtime, stat.st_mtime_nsec)) > written && clock::wall().abs_diff(at) < TURN
    });
    if !is_taken {
        // On error, the next waiter gets a turn too.
        let _ = futimens(dir, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW);
    }
    !is_taken
}

/// Sends SIGCONT to stopped processes that hold a lock on `file`. Other users and PID namespaces are out of reach.
///
/// Searches all processes for as long as `is_stalled`. /proc/locks would name the holder, but reading it blocks every
/// file lock on the host: each stall then causes a longer one, and a few hundred waiters never recover.
pub(super) fn holders_of(file: FileId, is_stalled: impl Fn() -> bool) {
    let names = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = names.filter_map(|name| name.file_name().to_str()?.parse().ok()).map(Pid::from_raw);
    for pid in pids.take_while(|_| is_stalled()).filter(|pid| is_stopped(*pid) && has_locked(*pid, file)) {
        // The process may have exited meanwhile.
        let _ = sys::kill(pid, libc::SIGCONT);
    }
}

/// The holder in a `lock:` line of fdinfo, if that is a flock on `inode`. The device is ignored: `stat`'s may differ.
fn flock_on(line: &str, inode: u64) -> Option<Pid> {
    let fields: Vec<_> = line.split_ascii_whitespace().collect();
    let [_, "FLOCK", _, _, pid, file, ..] = fields[..] else { return None };
    let is_this = file.rsplit(':').next()?.parse() == Ok(inode);
    pid.parse().ok().filter(|_| is_this).map(Pid::from_raw)
}

fn has_locked(pid: Pid, file: FileId) -> bool {
    let fds = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    fds.filter(|fd| fs::metadata(fd.path()).is_ok_and(|open| (open.dev(), open.ino()) == file)).any(|fd| {
        let info = fs::read_to_string(format!("/proc/{pid}/fdinfo/{}", fd.file_name().display())).unwrap_or_default();
        info.lines().filter_map(|line| flock_on(line.strip_prefix("lock:")?, file.1)).any(|holder| holder == pid)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_waiter_investigates_each_stall() {
        let temp = tempfile::tempdir().unwrap();
        let dir = OwnedFd::from(fs::File::open(temp.path()).unwrap());
        futimens(&dir, &TimeSpec::UTIME_OMIT, &TimeSpec::new(2, 0)).unwrap();
        assert!(take_turn(&dir, Some((1, 0))), "the last turn was long ago");
        assert!(!take_turn(&dir, Some((1, 0))));
        assert!(take_turn(&dir, Some((i64::MAX, 0))), "a stall after a later write is a new one");
    }

    #[test]
    fn lock_lines_are_parsed() {
        let held = |line: &str| flock_on(line, 4711).map(Pid::as_raw);
        assert_eq!(held("1: FLOCK  ADVISORY  WRITE 24486 fe:00:4711 0 EOF"), Some(24486));
        assert_eq!(held("12: FLOCK  ADVISORY  READ  7 00:1a:4711 0 EOF"), Some(7));
        for other in [
            "1: FLOCK  ADVISORY  WRITE 24486 fe:00:47110 0 EOF",
            "1: POSIX  ADVISORY  WRITE 24486 fe:00:4711 0 EOF",
            "1: -> FLOCK  ADVISORY  WRITE 24486 fe:00:4711 0 EOF",
            "",
        ] {
            assert_eq!(held(other), None, "{other}");
        }
    }
}
