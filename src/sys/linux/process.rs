//! Attributes of the calling process and thread: name, priority, heap, core dumps and seccomp.

use std::ffi::{CStr, c_int};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::sys::prctl;
use nix::unistd::{Pid, gettid};

static PRIORITY_RAISED: AtomicBool = AtomicBool::new(false);

/// Sets the name that `ps` shows and `pkill` matches.
pub(crate) fn set_name(name: &CStr) -> nix::Result<()> {
    prctl::set_name(name)
}

/// Makes `name` the name and the command line of a helper, so that `pkill rlock` misses it.
pub(crate) fn rename(name: &CStr) {
    // The helper works under any name.
    let _ = set_name(name);
    super::command_line::set([name.to_bytes()]);
}

/// Forbids core dumps, even those that the kernel pipes to a program whatever `RLIMIT_CORE` says.
pub(crate) fn forbid_core_dumps() -> nix::Result<()> {
    prctl::set_dumpable(false)
}

/// The calling thread's id, which no other live thread or process in this PID namespace has.
pub(crate) fn thread_id() -> Pid {
    gettid()
}

/// Makes all threads share one malloc arena. glibc reserves 64 MiB of address space per thread to avoid contention,
/// which the few small allocations of two threads never cause. With musl, grows the heap ahead of need, as glibc does,
/// so that a memory limit strikes before a key is taken.
pub fn prepare_heap() {
    #[cfg(target_env = "musl")]
    std::hint::black_box(Vec::<u8>::with_capacity(256 << 10));
    #[cfg(target_env = "gnu")]
    // SAFETY: the call only sets an allocator parameter, and changes nothing on failure.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// Moves this thread to the lowest `SCHED_RR` priority, unless it already has a real-time policy. Fails without
/// `CAP_SYS_NICE` or `RLIMIT_RTPRIO`. Does nothing under a seccomp filter, which may kill the caller (systemd's
/// `SystemCallFilter=~@resources` does).
pub fn raise_priority() -> io::Result<()> {
    // SAFETY: a read-only query.
    let policy = unsafe { libc::syscall(libc::SYS_sched_getscheduler, 0) };
    if is_filtered() || !matches!(policy.try_into(), Ok(libc::SCHED_OTHER | libc::SCHED_BATCH | libc::SCHED_IDLE)) {
        return Ok(());
    }
    set_scheduler(libc::SCHED_RR, 1)?;
    PRIORITY_RAISED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Returns to the normal policy, if [`raise_priority`] has changed it. An inherited `SCHED_IDLE` does not come back,
/// since it could starve this thread in the middle of a kill.
pub fn restore_priority() {
    if PRIORITY_RAISED.swap(false, Ordering::Relaxed) {
        // Ignore errors: the thread then just keeps its raised priority.
        let _ = set_scheduler(libc::SCHED_OTHER, 0);
    }
}

/// Sets this thread's scheduling policy. Uses the raw system call, because musl's `sched_setscheduler` and
/// `sched_getscheduler` always fail.
fn set_scheduler(policy: c_int, priority: c_int) -> io::Result<()> {
    // SAFETY: the call reads the kernel's `sched_param`, which is one int and outlives the call.
    Errno::result(unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const priority) })?;
    Ok(())
}

/// Whether a seccomp filter is in force, which may kill the caller of an unusual system call.
pub(super) fn is_filtered() -> bool {
    // SAFETY: a read-only query.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP) != 0 }
}
