//! Stops single threads of another process, and keeps them stopped with ptrace.

use std::ptr;

use nix::unistd::Pid;

use super::process::is_filtered;

/// Sends SIGSTOP to one thread of `process`, which stops them all. Sent to the process, the signal may wait for a
/// thread in uninterruptible sleep while the others run.
pub fn stop_thread(process: Pid, thread: Pid) {
    // SAFETY: the call touches no memory. The caller looks at the thread's state to see whether it worked.
    unsafe { libc::syscall(libc::SYS_tgkill, process.as_raw(), thread.as_raw(), libc::SIGSTOP) };
}

/// Attaches to `thread` as a debugger would: it does not run before [`unpin`], not even after SIGCONT, and is killed if
/// we exit. Returns false if that is not permitted, or under a seccomp filter, which may kill the caller.
pub fn pin(thread: Pid) -> bool {
    let thread = thread.as_raw();
    let none = ptr::null_mut::<libc::c_void>();
    if is_filtered() {
        return false;
    }
    let options = libc::c_long::from(libc::PTRACE_O_EXITKILL);
    // SAFETY: the request reads and writes no memory.
    if unsafe { libc::ptrace(libc::PTRACE_SEIZE, thread, none, options) } != 0 {
        return false;
    }
    // SAFETY: the request reads and writes no memory.
    unsafe { libc::ptrace(libc::PTRACE_INTERRUPT, thread, none, none) == 0 }
}

/// Detaches from a thread that [`pin`] has attached to. Returns false if it is dying, or is still in a system call.
pub fn unpin(thread: Pid) -> bool {
    let none = ptr::null_mut::<libc::c_void>();
    // SAFETY: the request reads and writes no memory.
    unsafe { libc::ptrace(libc::PTRACE_DETACH, thread.as_raw(), none, none) == 0 }
}
