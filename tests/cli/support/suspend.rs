//! Halts processes. Where Yama restricts ptrace(2), a suspend needs root.

use std::path::PathBuf;
use std::process::Stdio;

use kit::{Killed, send, until};
use nix::sys::signal::Signal;

/// Stops an rlock at a moment when it has no directory of the local store locked. Otherwise the key's next user would
/// resume it.
pub(crate) fn stop_between_operations(pid: &str) {
    let entries = |name: &str| std::fs::read_dir(format!("/proc/{pid}/{name}")).unwrap().flatten();
    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    let is_locked_directory = |fd: std::fs::DirEntry| {
        fd.path().is_dir() && read(PathBuf::from(format!("/proc/{pid}/fdinfo")).join(fd.file_name())).contains("FLOCK")
    };
    until("rlock is stopped between two operations", || {
        send(pid, Signal::SIGSTOP);
        until("its threads stop", || {
            entries("task").all(|task| read(task.path().join("status")).contains("(stopped)"))
        });
        let is_inside = entries("fd").any(is_locked_directory);
        if is_inside {
            send(pid, Signal::SIGCONT);
        }
        !is_inside
    });
}

/// Simulates a system suspend: until the result is dropped, these processes do not run, even for a signal.
pub(crate) fn suspend<'a>(pids: impl IntoIterator<Item = &'a String>) -> Killed {
    let threads = |pid: &String| std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let pids: Vec<_> = pids.into_iter().collect();
    // A thread that started after the listing would run on.
    for pid in pids.iter().filter(|pid| std::fs::read(format!("/proc/{pid}/comm")).unwrap() == b"rlock\n") {
        let renews =
            |thread: std::fs::DirEntry| std::fs::read(thread.path().join("comm")).unwrap_or_default() == b"renewal\n";
        until("rlock has its renewal thread", || threads(pid).any(renews));
    }
    let threads = pids.into_iter().flat_map(threads).map(|thread| thread.path()).collect::<Vec<_>>();
    let ids = threads.iter().map(|thread| thread.file_name().unwrap());
    // `PTRACE_SEIZE`, then `PTRACE_INTERRUPT`. The threads resume when their tracer exits.
    let line = "my $call = shift; for my $id (@ARGV) { for my $what (0x4206, 0x4207) { \
                syscall($call, $what, $id + 0, 0, 0) == 0 or die \"$id: $!\" } } <STDIN>";
    let mut perl = kit::isolated("perl");
    perl.args(["-e", line, &libc::SYS_ptrace.to_string()]).args(ids).stdin(Stdio::piped());
    let suspended = Killed(perl.spawn().unwrap());
    let is_suspended = |thread: &PathBuf| {
        let stat = std::fs::read_to_string(thread.join("stat")).unwrap();
        stat.rsplit(')').next().unwrap().trim_start().starts_with('t')
    };
    until("all are suspended", || threads.iter().all(is_suspended));
    suspended
}
