//! A reference to a process that does not pass to the next owner of its pid.

use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::{io, ptr};

use nix::errno::Errno;
use nix::unistd::Pid;

use crate::sys::{is_filtered, kill};

/// A pidfd. Before Linux 5.3, under a seccomp filter and without a free descriptor, only the pid.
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

    /// As [`kill`].
    pub(crate) fn kill(&self, signal: i32) -> io::Result<()> {
        let Some(fd) = &self.fd else { return kill(self.pid, signal) };
        let no_details = ptr::null::<libc::siginfo_t>();
        // SAFETY: without details, the call touches no memory.
        let sent = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, fd.as_raw_fd(), signal, no_details, 0) };
        match Errno::result(sent) {
            Ok(_) => Ok(()),
            Err(Errno::ESRCH) => Err(Errno::ESRCH.into()),
            // Only `kill` is certain to mean by EPERM that the process is another user's.
            Err(_) => kill(self.pid, signal),
        }
    }
}
