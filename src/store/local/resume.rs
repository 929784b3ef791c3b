//! Resumes a process that was stopped while it had a key's directory locked, and so blocks every other user of the key.
//!
//! The lock cannot be broken, and the stop may last for ever. An operation takes a fraction of a millisecond, so this
//! is rare. The process is resumed even if it was stopped on purpose; as after any stop, it checks its deadline first.

use std::fs;
use std::os::unix::fs::MetadataExt;

use nix::unistd::Pid;

use super::path::FileId;
use crate::proc::is_stopped;
use crate::sys;

/// Sends SIGCONT to stopped processes that hold a lock on `file`. Other users and PID namespaces are out of reach.
pub(super) fn holders_of(file: FileId) {
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    for pid in locks.lines().filter_map(|line| flock_on(line, file.1)) {
        if is_stopped(pid) && has_open(pid, file) {
            // The process may have exited meanwhile.
            let _ = sys::kill(pid, libc::SIGCONT);
        }
    }
}

/// The holder in a line of /proc/locks, if that is a flock on `inode`. The device is ignored: `stat`'s may differ.
fn flock_on(line: &str, inode: u64) -> Option<Pid> {
    let words: Vec<_> = line.split_ascii_whitespace().collect();
    let [_, "FLOCK", _, _, pid, file, ..] = words[..] else { return None };
    let is_this = file.rsplit(':').next()?.parse() == Ok(inode);
    pid.parse().ok().filter(|_| is_this).map(Pid::from_raw)
}

fn has_open(pid: Pid, file: FileId) -> bool {
    let fds = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    fds.filter_map(|fd| fs::metadata(fd.path()).ok()).any(|open| (open.dev(), open.ino()) == file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_locks_lines_are_parsed() {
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
