//! Safe wrappers for calls that every Unix has, and that std and nix lack.

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::{io, ptr};

use nix::errno::Errno;
use nix::sys::signal::SigSet;
use nix::sys::wait::WaitPidFlag;
use nix::unistd::{Pid, setsid};

/// The bit of `signal` in a set of signals.
pub const fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// Ignores `signal`, or restores its default disposition.
pub fn set_disposition(signal: i32, ignore: bool) -> io::Result<()> {
    let handler = if ignore { libc::SIG_IGN } else { libc::SIG_DFL };
    // SAFETY: neither value installs a handler.
    let old = unsafe { libc::signal(signal, handler) };
    if old == libc::SIG_ERR { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Sends `signal` to a process. Signal 0 only checks that the process exists and may be signalled.
pub fn kill(pid: Pid, signal: i32) -> io::Result<()> {
    // Zero and negative pids address groups or all processes, which no caller intends.
    if pid.as_raw() <= 0 {
        return Err(io::Error::from_raw_os_error(libc::ESRCH));
    }
    // SAFETY: the call touches no memory.
    check(unsafe { libc::kill(pid.as_raw(), signal) })
}

/// Sends `signal` to the calling thread.
pub fn raise(signal: i32) -> io::Result<()> {
    // SAFETY: we install no signal handlers.
    check(unsafe { libc::raise(signal) })
}

/// Exits at once, without flushing buffers or running destructors: for a forked child.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: the call only ends the process.
    unsafe { libc::_exit(code) }
}

/// Makes `command` start without a terminal, in a process group of its own, and with no signal blocked.
pub(crate) fn start_in_own_session(command: &mut Command) {
    // SAFETY: both calls are async-signal-safe, and nothing allocates.
    unsafe { command.pre_exec(|| Ok(setsid().and_then(|_| SigSet::empty().thread_set_mask())?)) };
}

/// A change in a child's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The child exited with this code.
    Exited(i32),
    /// The child was killed by this signal.
    Killed(i32),
    /// The child was stopped by this signal.
    Stopped(i32),
    /// The child was resumed.
    Continued,
}

/// Non-blocking `waitid` for child `which` (`None` for any). Returns `None` if nothing has changed or there is no such
/// child. An error is permanent: no child's state can be read. nix's version fails on a death by real-time signal.
pub fn wait_child(which: Option<Pid>, flags: WaitPidFlag) -> io::Result<Option<(Pid, Change)>> {
    let (kind, id) = match which {
        Some(pid) => (libc::P_PID, pid.as_raw().unsigned_abs()),
        None => (libc::P_ALL, 0),
    };
    let mut info = MaybeUninit::<libc::siginfo_t>::zeroed();
    // SAFETY: the call writes at most one `siginfo_t`.
    let result = unsafe { libc::waitid(kind, id, info.as_mut_ptr(), (flags | WaitPidFlag::WNOHANG).bits()) };
    // SAFETY: all zeros is a valid value, which the call may have replaced.
    let info = unsafe { info.assume_init() };
    // SAFETY: waitid has written the field, or it is still zero.
    let pid = unsafe { info.si_pid() };
    // SAFETY: waitid has written the field, or it is still zero.
    let status = unsafe { info.si_status() };
    if result != 0 {
        let error = io::Error::last_os_error();
        return if matches!(error.raw_os_error(), Some(libc::ECHILD | libc::EINTR)) { Ok(None) } else { Err(error) };
    }
    let change = match info.si_code {
        libc::CLD_EXITED => Change::Exited(status),
        libc::CLD_KILLED | libc::CLD_DUMPED => Change::Killed(status),
        libc::CLD_CONTINUED => Change::Continued,
        _ => Change::Stopped(status),
    };
    Ok((pid != 0).then_some((Pid::from_raw(pid), change)))
}

/// Takes over the inherited descriptor `number` and returns a close-on-exec copy. The original becomes close-on-exec
/// too, unless it is a standard stream. Fails with EBADF if it was not inherited. Call it before opening anything else.
pub fn take_fd(number: RawFd) -> io::Result<OwnedFd> {
    let copy = copy_inherited(number)?;
    if number > libc::STDERR_FILENO {
        // SAFETY: the call changes one flag of an open descriptor.
        check(unsafe { libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) })?;
    }
    Ok(copy)
}

/// Returns a close-on-exec copy of the descriptor `number`. Fails with EBADF if it was not inherited, or is taken over.
pub(crate) fn copy_inherited(number: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: an unknown number only makes the call fail.
    let flags = unsafe { libc::fcntl(number, libc::F_GETFD) };
    if flags == -1 || flags & libc::FD_CLOEXEC != 0 {
        return Err(io::Error::from_raw_os_error(libc::EBADF));
    }
    // SAFETY: the descriptor is open, as just checked, and nothing closes it here.
    unsafe { BorrowedFd::borrow_raw(number) }.try_clone_to_owned()
}

/// A copy of `fd`, numbered `lowest` or higher, that stays open across exec.
pub fn inheritable_copy(fd: BorrowedFd<'_>, lowest: RawFd) -> io::Result<OwnedFd> {
    let copy = nix::fcntl::fcntl(fd, nix::fcntl::FcntlArg::F_DUPFD(lowest))?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}

/// Zeroed words of memory, shared with all children forked from now on and never unmapped.
pub fn shared_words<const N: usize>() -> io::Result<&'static [AtomicU64; N]> {
    let size = size_of::<[AtomicU64; N]>();
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_SHARED | libc::MAP_ANONYMOUS;
    // SAFETY: a new anonymous mapping touches no memory that is in use.
    let page = unsafe { libc::mmap(ptr::null_mut(), size, protection, flags, -1, 0) };
    if page == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the page is zeroed, aligned, large enough and never unmapped, and is only used through atomics.
    Ok(unsafe { &*page.cast::<[AtomicU64; N]>() })
}

/// The error's number; EIO if it did not come from the operating system.
pub fn errno_of(error: &io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::EIO, Errno::from_raw)
}

/// Returns the `ulimit` options to suggest, if `errno` means that this host has run out of a resource.
pub(crate) fn limits_behind(errno: Errno) -> Option<&'static str> {
    match errno {
        Errno::EMFILE | Errno::ENFILE => Some("ulimit -n"),
        Errno::EAGAIN | Errno::ENOMEM => Some("ulimit -u and -v"),
        _ => None,
    }
}

pub(super) fn check(result: c_int) -> io::Result<()> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
