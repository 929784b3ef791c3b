//! The mark by which `rlock hold` follows a script's descriptor: a lock on a random byte, far beyond the file's end.
//!
//! The kernel removes that lock when the last copy of the descriptor is closed, and /proc shows it in every process
//! that has a copy. The background rlock that holds the keys for the script *serves* the mark. To show that, it locks a
//! nearby byte and keeps the file as its stdin, where other processes find it with one read.
//!
//! A `file` parameter is a separate open file description of the marked file.

use std::iter;
use std::os::fd::AsFd;

use nix::unistd::Pid;

use crate::sys::byte_locks::{self, FoundLock};
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::dispositions::Dispositions;
use crate::sys::proc;

/// The high bits of the offset at which `hold` locks a byte of a script's file. They tell its byte locks from other
/// programs'. The three lowest bits stay zero, so that the kernel never merges neighbouring locks.
const PATTERN: i64 = 0x726c << 48;
const RANDOM_BITS: i64 = (1 << 48) - 8;
/// `hold` identifies a script's descriptor by locking a byte of its file. This many bytes further on, its background
/// process locks another byte to show that it still works for the script.
const SERVED: i64 = 2;
/// `hold` identifies a script's descriptor by locking a byte of its file. This many bytes further on, its background
/// process locks another byte while it keeps a shared lock only for the runs that have adopted it.
const LEFT_TO_READERS: i64 = 4;
/// `hold` identifies a script's descriptor by locking a byte of its file. This many bytes further on, the same
/// descriptor locks another byte until `hold` has got its keys.
const ACQUIRING: i64 = 6;
/// The background process of `hold` locks the script's file at this offset plus a pid, to show that it keeps its keys
/// while that process lives, even if the script's descriptor is closed.
const FOLLOWED: i64 = 0x726d << 48;

/// A one-byte file lock that identifies the descriptor given to `hold`, and its copies. The value is the byte's offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark(i64);

impl Mark {
    pub(crate) fn new(random: i64) -> Self {
        Self(PATTERN | (random & RANDOM_BITS))
    }

    fn at(offset: i64) -> Option<Self> {
        (offset & !RANDOM_BITS == PATTERN).then_some(Self(offset))
    }

    /// Returns the byte locks that calls of `hold` have set on `descriptor` to identify it.
    pub(crate) fn all_on(descriptor: Descriptor) -> Vec<Self> {
        descriptor.locked_bytes().into_iter().filter_map(Self::at).collect()
    }

    /// Returns the byte locks by which calls of `hold` identify `descriptor`, for the calls that have got their keys.
    pub(crate) fn granted_on(descriptor: Descriptor) -> Vec<Self> {
        let bytes = descriptor.locked_bytes();
        bytes.iter().copied().filter_map(Self::at).filter(|mark| !bytes.contains(&(mark.0 + ACQUIRING))).collect()
    }

    /// Returns the identifying byte locks that calls of `hold` have set on any of this process's descriptors.
    pub(crate) fn all_inherited() -> Vec<Self> {
        Descriptor::all_of(Pid::this()).flat_map(Self::all_on).collect()
    }

    /// If `pid` is the background process of a `hold`, returns the byte lock that identifies its script's descriptor.
    pub(crate) fn served_by(pid: Pid) -> Option<Self> {
        let stdin = Descriptor { pid, number: libc::STDIN_FILENO };
        stdin.locked_bytes().into_iter().find_map(|offset| Self::at(offset - SERVED))
    }

    pub(crate) fn set(self, descriptor: impl AsFd) -> nix::Result<()> {
        byte_locks::lock(&descriptor, self.0 + ACQUIRING)?;
        byte_locks::lock(descriptor, self.0)
    }

    pub(crate) fn end_acquiring(self, descriptor: impl AsFd) {
        byte_locks::unlock(descriptor, self.0 + ACQUIRING);
    }

    pub(crate) fn remove(self, descriptor: impl AsFd) {
        byte_locks::unlock(&descriptor, self.0);
        self.end_acquiring(descriptor);
    }

    /// Whether `descriptor` has this byte lock, and so is a copy of the descriptor given to `hold`.
    pub(crate) fn is_at(self, descriptor: Descriptor) -> bool {
        descriptor.has_path() && Self::all_on(descriptor).contains(&self)
    }

    /// Whether `pid` has a copy of the descriptor given to `hold`, among the descriptors that `depth` selects.
    pub(crate) fn is_in(self, pid: Pid, depth: Depth) -> bool {
        depth.descriptors_of(pid).any(|descriptor| self.is_at(descriptor))
    }

    /// Whether this `rlock hold` lasts until the current process ends, so that waiting for its keys would deadlock.
    ///
    /// The script can unlock earlier only if it started this process with `&`. An ignored SIGINT identifies that case.
    pub(crate) fn awaits_this_process(self) -> bool {
        let lineage = iter::successors(Some(Pid::this()), |pid| proc::parent_of(*pid));
        let Some(script) = lineage.take_while(|pid| self.is_in(*pid, Depth::All)).last() else { return false };
        let ignores_int = |pid| Dispositions::of(pid).ignores(libc::SIGINT);
        !ignores_int(Pid::this()) || ignores_int(script)
    }

    /// Whether this process or an ancestor has the descriptor given to `hold`.
    pub(crate) fn is_in_lineage(self) -> bool {
        iter::successors(Some(Pid::this()), |pid| proc::parent_of(*pid)).any(|pid| self.is_in(pid, Depth::All))
    }

    /// Whether any process still has the descriptor given to `hold`. `file` is the same file, opened separately.
    pub(crate) fn exists(self, file: impl AsFd) -> bool {
        let find = || byte_locks::find(&file, self.0..=self.0);
        match find() {
            // A file lock on a wider range hides `hold`'s one-byte lock, so look for that in /proc meanwhile. The wider
            // lock is usually the brief one of `await_removal`.
            FoundLock::Unknown => {
                let mut pids = proc::all_pids().take_while(|_| find() == FoundLock::Unknown);
                pids.any(|pid| self.is_in(pid, Depth::All)) || matches!(find(), FoundLock::Byte(_))
            }
            found => found != FoundLock::Nothing,
        }
    }

    /// Blocks until this byte lock is gone. Returns at once if the descriptor given to `hold` is read-only.
    pub(crate) fn await_removal(self, file: impl AsFd) {
        byte_locks::await_unlock(file, self.0);
    }

    pub(crate) fn begin_serving(self, file: impl AsFd) -> nix::Result<()> {
        byte_locks::lock(file, self.0 + SERVED)
    }

    pub(crate) fn end_serving(self, file: impl AsFd) {
        byte_locks::unlock(file, self.0 + SERVED);
    }

    /// Tells `hold -u` not to wait: the shared lock is now kept only for the runs that have adopted it.
    pub(crate) fn leave_to_readers(self, file: impl AsFd) {
        let _ = byte_locks::lock(file, self.0 + LEFT_TO_READERS);
    }

    /// Whether `hold -u` must keep waiting: the lock is neither released, nor a shared lock that is kept only for the
    /// runs that have adopted it.
    pub(crate) fn is_awaited(self, descriptor: impl AsFd) -> bool {
        let offset = self.0 + LEFT_TO_READERS;
        self.is_served(&descriptor) && byte_locks::find(descriptor, offset..=offset) != FoundLock::Byte(offset)
    }

    /// Whether the `hold` that set this byte lock still has a background process that works for the script.
    /// `descriptor` may be any descriptor of the locked file except that process's own.
    pub(crate) fn is_served(self, descriptor: impl AsFd) -> bool {
        match byte_locks::find(descriptor, self.0 + SERVED..=self.0 + SERVED) {
            FoundLock::Unknown => proc::all_pids().any(|pid| Self::served_by(pid) == Some(self)),
            found => found != FoundLock::Nothing,
        }
    }
}

/// Publishes, as a byte lock on `file`, that `hold` keeps its keys as long as `pid` lives. If this fails, the next
/// `hold -n` only takes longer to give up.
pub(super) fn follow(file: impl AsFd, pid: Pid) {
    let _ = byte_locks::lock(file, FOLLOWED + i64::from(pid.as_raw()));
}

/// Whether the background process of a `hold`, which has this `stdin`, has published that it keeps its keys for a
/// process that is still alive, such as ssh.
pub(crate) fn is_following(stdin: Descriptor) -> bool {
    let mut pids = stdin.locked_bytes().into_iter().filter_map(|offset| i32::try_from(offset - FOLLOWED).ok());
    pids.any(|pid| !proc::is_exiting(Pid::from_raw(pid)))
}

/// Returns the background process of each `hold` whose descriptor this process has inherited.
pub(crate) fn enclosing_holds() -> Vec<Pid> {
    Mark::all_inherited()
        .into_iter()
        .filter_map(|mark| proc::all_pids().find(|pid| Mark::served_by(*pid) == Some(mark)))
        .collect()
}
