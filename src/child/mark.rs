//! The mark by which `rlock hold` follows a script's descriptor: a lock on a random byte, far beyond the file's end.
//!
//! The kernel removes that lock when the last copy of the descriptor is closed, and /proc shows it in every process
//! that has a copy. The background rlock locks a byte nearby for as long as it serves the mark, and keeps the file as
//! its stdin, where others find it with one read.

use std::iter;
use std::os::fd::AsFd;

use nix::unistd::Pid;

use crate::sys::byte_locks::{self, Found};
use crate::sys::descriptors::Descriptor;
use crate::sys::proc;

/// The bits that tell a mark's offset from other programs' locks. The three lowest keep neighbours from merging.
const PATTERN: i64 = 0x726c << 48;
const RANDOM_BITS: i64 = (1 << 48) - 8;
/// How far after the mark the background process has its lock.
const SERVED: i64 = 2;
/// A lock of the background process at this offset plus a pid says that it serves that process, with or without a mark.
const FOLLOWED: i64 = 0x726d << 48;

/// The offset of the locked byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark(i64);

impl Mark {
    pub(crate) fn new(random: i64) -> Self {
        Self(PATTERN | (random & RANDOM_BITS))
    }

    fn at(offset: i64) -> Option<Self> {
        (offset & !RANDOM_BITS == PATTERN).then_some(Self(offset))
    }

    /// The marks of a descriptor.
    pub(crate) fn all_on(descriptor: Descriptor) -> Vec<Self> {
        descriptor.locked_bytes().into_iter().filter_map(Self::at).collect()
    }

    /// The mark that `pid` serves, if that is the background process of a `hold`.
    pub(crate) fn served_by(pid: Pid) -> Option<Self> {
        let stdin = Descriptor { pid, number: libc::STDIN_FILENO };
        stdin.locked_bytes().into_iter().find_map(|offset| Self::at(offset - SERVED))
    }

    pub(crate) fn set(self, descriptor: impl AsFd) -> nix::Result<()> {
        byte_locks::lock(descriptor, self.0)
    }

    pub(crate) fn remove(self, descriptor: impl AsFd) {
        byte_locks::unlock(descriptor, self.0);
    }

    /// Whether `pid` has a copy of the marked descriptor.
    pub(crate) fn is_in(self, pid: Pid) -> bool {
        let mut files = Descriptor::all_of(pid).filter(|fd| fd.target().is_some_and(|path| path.is_absolute()));
        files.any(|fd| Self::all_on(fd).contains(&self))
    }

    /// Whether this process or one of its ancestors has.
    pub(crate) fn is_around(self) -> bool {
        iter::successors(Some(Pid::this()), |pid| proc::parent_of(*pid)).any(|pid| self.is_in(pid))
    }

    /// Whether any process has. Here and below, `file` is another description of the marked file.
    pub(crate) fn exists(self, file: impl AsFd) -> bool {
        match byte_locks::find(file, self.0..=self.0) {
            Found::Unknown => proc::all_pids().any(|pid| self.is_in(pid)),
            found => found != Found::Nothing,
        }
    }

    /// Returns at once if the marked descriptor is only for reading.
    pub(crate) fn await_removal(self, file: impl AsFd) {
        byte_locks::await_unlock(file, self.0);
    }

    pub(crate) fn begin_serving(self, file: impl AsFd) -> nix::Result<()> {
        byte_locks::lock(file, self.0 + SERVED)
    }

    pub(crate) fn end_serving(self, file: impl AsFd) {
        byte_locks::unlock(file, self.0 + SERVED);
    }

    /// `descriptor` is any of the file but the background process's own.
    pub(crate) fn is_served(self, descriptor: impl AsFd) -> bool {
        match byte_locks::find(descriptor, self.0 + SERVED..=self.0 + SERVED) {
            Found::Unknown => proc::all_pids().any(|pid| Self::served_by(pid) == Some(self)),
            found => found != Found::Nothing,
        }
    }
}

/// Shows others that the lock lasts as long as `pid`. Without that, the next `hold -n` only takes longer to give up.
pub(super) fn follow(file: impl AsFd, pid: Pid) {
    let _ = byte_locks::lock(file, FOLLOWED + i64::from(pid.as_raw()));
}

/// Whether the background process with this `stdin` follows a live process.
pub(crate) fn is_following(stdin: Descriptor) -> bool {
    let mut pids = stdin.locked_bytes().into_iter().filter_map(|offset| i32::try_from(offset - FOLLOWED).ok());
    pids.any(|pid| !proc::is_exiting(Pid::from_raw(pid)))
}

/// The background processes of the holds whose descriptors this process has.
pub(crate) fn enclosing_holds() -> Vec<Pid> {
    let marks: Vec<_> = Descriptor::all_of(Pid::this()).flat_map(Mark::all_on).collect();
    marks.into_iter().filter_map(|mark| proc::all_pids().find(|pid| Mark::served_by(*pid) == Some(mark))).collect()
}
