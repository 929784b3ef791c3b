//! The mark by which `rlock hold` follows a script's descriptor: a lock on a random byte, far beyond the file's end.
//!
//! The kernel removes that lock when the last copy of the descriptor is closed, and /proc shows it in every process
//! that has a copy. The background rlock locks a byte nearby for as long as it serves the mark, and keeps the file as
//! its stdin, where others find it with one read.

use std::iter;
use std::os::fd::AsFd;

use nix::unistd::Pid;

use crate::sys::byte_locks::{self, Found};
use crate::sys::descriptors::{Depth, Descriptor};
use crate::sys::proc::{self, Stat};

/// The bits that tell a mark's offset from other programs' locks. The three lowest keep neighbours from merging.
const PATTERN: i64 = 0x726c << 48;
const RANDOM_BITS: i64 = (1 << 48) - 8;
/// How far after the mark the background process has its lock.
const SERVED: i64 = 2;
/// Where it has another while only other readers keep its shared lock.
const LEFT_TO_READERS: i64 = 4;
/// Where the descriptor itself has another until `hold` has the lock.
const ASKING: i64 = 6;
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

    /// Those of them whose `hold` has got its lock.
    pub(crate) fn granted_on(descriptor: Descriptor) -> Vec<Self> {
        let bytes = descriptor.locked_bytes();
        bytes.iter().copied().filter_map(Self::at).filter(|mark| !bytes.contains(&(mark.0 + ASKING))).collect()
    }

    /// The marks of all of this process's descriptors.
    pub(crate) fn all_inherited() -> Vec<Self> {
        Descriptor::all_of(Pid::this()).flat_map(Self::all_on).collect()
    }

    /// The mark that `pid` serves, if that is the background process of a `hold`.
    pub(crate) fn served_by(pid: Pid) -> Option<Self> {
        let stdin = Descriptor { pid, number: libc::STDIN_FILENO };
        stdin.locked_bytes().into_iter().find_map(|offset| Self::at(offset - SERVED))
    }

    pub(crate) fn set(self, descriptor: impl AsFd) -> nix::Result<()> {
        byte_locks::lock(&descriptor, self.0 + ASKING)?;
        byte_locks::lock(descriptor, self.0)
    }

    pub(crate) fn end_asking(self, descriptor: impl AsFd) {
        byte_locks::unlock(descriptor, self.0 + ASKING);
    }

    pub(crate) fn remove(self, descriptor: impl AsFd) {
        byte_locks::unlock(&descriptor, self.0);
        self.end_asking(descriptor);
    }

    /// Whether `descriptor` is a copy of the marked one.
    pub(crate) fn is_at(self, descriptor: Descriptor) -> bool {
        descriptor.has_path() && Self::all_on(descriptor).contains(&self)
    }

    /// Whether `pid` has such a copy.
    pub(crate) fn is_in(self, pid: Pid, depth: Depth) -> bool {
        depth.descriptors_of(pid).any(|descriptor| self.is_at(descriptor))
    }

    /// Whether the lock lasts as long as this process, so that it must not wait for it. Only a script that has started
    /// it with `&` can unlock meanwhile, and a shell ignores INT for such a command.
    pub(crate) fn awaits_this_process(self) -> bool {
        let lineage = iter::successors(Some(Pid::this()), |pid| proc::parent_of(*pid));
        let Some(script) = lineage.take_while(|pid| self.is_in(*pid, Depth::All)).last() else { return false };
        let ignores_int = |pid| Stat::of(pid).is_some_and(|stat| stat.ignores(libc::SIGINT));
        !ignores_int(Pid::this()) || ignores_int(script)
    }

    /// Whether any process has a copy. Here and below, `file` is another description of the marked file.
    pub(crate) fn exists(self, file: impl AsFd) -> bool {
        let find = || byte_locks::find(&file, self.0..=self.0);
        match find() {
            // The wider lock is usually that of `await_removal`, which ends at once.
            Found::Unknown => {
                let mut pids = proc::all_pids().take_while(|_| find() == Found::Unknown);
                pids.any(|pid| self.is_in(pid, Depth::All)) || matches!(find(), Found::Byte(_))
            }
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

    /// Without that, `hold -u` waits for those readers.
    pub(crate) fn leave_to_readers(self, file: impl AsFd) {
        let _ = byte_locks::lock(file, self.0 + LEFT_TO_READERS);
    }

    /// Whether the lock is not released yet, for the script's own sake.
    pub(crate) fn is_awaited(self, descriptor: impl AsFd) -> bool {
        let offset = self.0 + LEFT_TO_READERS;
        self.is_served(&descriptor) && byte_locks::find(descriptor, offset..=offset) != Found::Byte(offset)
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
    Mark::all_inherited()
        .into_iter()
        .filter_map(|mark| proc::all_pids().find(|pid| Mark::served_by(*pid) == Some(mark)))
        .collect()
}
