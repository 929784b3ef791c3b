//! Keeps track of related processes: orphans, the parent's death, and references that outlast the reuse of a pid.

use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::{io, ptr};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

use super::process::is_filtered;
use crate::sys::{kill, wait_child};

/// Makes this process a subreaper: it inherits every orphan among its descendants.
pub(crate) fn become_subreaper() -> nix::Result<()> {
    prctl::set_child_subreaper(true)
}

/// Makes the kernel send us `signal` when the *thread* that is our parent exits.
pub(crate) fn signal_on_parent_death(signal: Signal) -> nix::Result<()> {
    prctl::set_pdeathsig(signal)
}

/// Whether this process may have a child that is not a zombie. Unlike a list in /proc, the answer is atomic: a wait
/// without `WEXITED` fails with ECHILD if only zombies are left. A witness does not count.
pub fn has_live_children() -> bool {
    let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    waitid(Id::All, flags) != Err(Errno::ECHILD)
}

/// A handle for signalling a process through a pidfd. Falls back on the plain pid before Linux 5.3, under a seccomp
/// filter, or if no descriptor is free.
pub(crate) struct ProcessHandle {
    pid: Pid,
    fd: Option<OwnedFd>,
}

impl ProcessHandle {
    pub(crate) fn open(pid: Pid) -> Self {
        // SAFETY: the call touches no memory.
        let fd = if is_filtered() { -1 } else { unsafe { libc::syscall(libc::SYS_pidfd_open, pid.as_raw(), 0) } };
        let fd = RawFd::try_from(fd).ok().filter(|fd| *fd >= 0);
        // SAFETY: the descriptor is new, so nothing else owns it.
        Self { pid, fd: fd.map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }) }
    }

    /// Whether the process is known to have exited. Without a pidfd, only its parent can tell.
    pub(crate) fn has_exited(&self) -> bool {
        match &self.fd {
            Some(fd) => poll(&mut [PollFd::new(fd.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1),
            None => matches!(wait_child(Some(self.pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT), Ok(Some(_))),
        }
    }

    /// Sends `signal` to the process, with the same errors as [`kill`].
    pub(crate) fn kill(&self, signal: i32) -> io::Result<()> {
        let Some(fd) = &self.fd else { return kill(self.pid, signal) };
        let no_details = ptr::null::<libc::siginfo_t>();
        // SAFETY: with a null `siginfo_t`, the call touches no memory.
        let sent = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, fd.as_raw_fd(), signal, no_details, 0) };
        match Errno::result(sent) {
            Ok(_) => Ok(()),
            Err(Errno::ESRCH) => Err(Errno::ESRCH.into()),
            // Retry with `kill`: only its EPERM is certain to mean that the process belongs to another user.
            Err(_) => kill(self.pid, signal),
        }
    }
}
