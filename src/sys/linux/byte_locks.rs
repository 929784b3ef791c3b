//! Open file description locks on single bytes. Such a lock lasts until the last copy of its descriptor is closed.

use std::ops::RangeInclusive;
use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};

/// The result of looking for a lock on a range of bytes with [`find`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoundLock {
    Nothing,
    /// A lock on the byte at this offset.
    Byte(i64),
    /// The query failed, or found a wider lock that may hide a single-byte lock.
    Unknown,
}

fn request(kind: i32, l_start: i64, l_len: i64) -> libc::flock {
    libc::flock { l_type: kind.try_into().unwrap_or_default(), l_whence: 0, l_start, l_len, l_pid: 0 }
}

fn set(fd: impl AsFd, kind: i32, offset: i64) -> nix::Result<()> {
    fcntl(fd, FcntlArg::F_OFD_SETLK(&request(kind, offset, 1))).map(drop)
}

/// Locks a byte without blocking: exclusively, or shared if `fd` is only for reading.
pub(crate) fn lock(fd: impl AsFd, offset: i64) -> nix::Result<()> {
    match set(&fd, libc::F_WRLCK, offset) {
        Err(Errno::EBADF) => set(fd, libc::F_RDLCK, offset),
        result => result,
    }
}

/// Locks a byte shared, without blocking.
pub(crate) fn lock_shared(fd: impl AsFd, offset: i64) -> nix::Result<()> {
    set(fd, libc::F_RDLCK, offset)
}

/// Locks a byte exclusively, and blocks until that is possible.
pub(crate) fn await_lock(fd: impl AsFd, offset: i64) -> nix::Result<()> {
    fcntl(fd, FcntlArg::F_OFD_SETLKW(&request(libc::F_WRLCK, offset, 1))).map(drop)
}

pub(crate) fn unlock(fd: impl AsFd, offset: i64) {
    // Unlocking fails only where no lock could have been set.
    let _ = set(fd, libc::F_UNLCK, offset);
}

/// Sets or removes the locks on all of these bytes at once, without blocking. Returns whether that succeeded.
pub(crate) fn set_all(fd: impl AsFd, kind: i32, bytes: &RangeInclusive<i64>) -> bool {
    fcntl(fd, FcntlArg::F_OFD_SETLK(&request(kind, *bytes.start(), bytes.end() - bytes.start() + 1))).is_ok()
}

/// Blocks while another open file description has the byte locked exclusively. Returns at once if `fd` is write-only.
pub(crate) fn await_unlock(fd: impl AsFd, offset: i64) {
    // Lock the preceding byte too, so that nobody mistakes our brief lock for the single-byte lock that we await.
    let two_bytes = |kind| request(kind, offset - 1, 2);
    while fcntl(&fd, FcntlArg::F_OFD_SETLKW(&two_bytes(libc::F_RDLCK))) == Err(Errno::EINTR) {}
    let _ = fcntl(fd, FcntlArg::F_OFD_SETLK(&two_bytes(libc::F_UNLCK)));
}

/// Looks for a lock that another open file description has on these bytes.
pub(crate) fn find(fd: impl AsFd, bytes: RangeInclusive<i64>) -> FoundLock {
    let mut lock = request(libc::F_WRLCK, *bytes.start(), bytes.end() - bytes.start() + 1);
    match fcntl(fd, FcntlArg::F_OFD_GETLK(&mut lock)) {
        Ok(_) if i32::from(lock.l_type) == libc::F_UNLCK => FoundLock::Nothing,
        Ok(_) if lock.l_len == 1 => FoundLock::Byte(lock.l_start),
        _ => FoundLock::Unknown,
    }
}
