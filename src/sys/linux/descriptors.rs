//! A descriptor of any process, as /proc shows it.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::RawFd;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::Pid;
use rustix::fs::{AtFlags, CWD, FileType, Statx, StatxFlags, statx};

/// How many of a process's descriptors are read. A server can have a hundred thousand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// All descriptors if there are few. Otherwise only the low numbers, which scripts and shells use.
    Shallow,
    All,
}

impl Depth {
    pub(crate) const IN_TURN: [Self; 2] = [Self::Shallow, Self::All];
    const FEW: u64 = 64;
    const LOW_NUMBERS: Range<RawFd> = 0..20;

    pub(crate) fn descriptors_of(self, pid: Pid) -> Box<dyn Iterator<Item = Descriptor>> {
        // The size of /proc/PID/fd is the number of open descriptors, or 0 before Linux 6.2.
        let has_few =
            || fs::metadata(format!("/proc/{pid}/fd")).is_ok_and(|list| (1..=Self::FEW).contains(&list.len()));
        if self == Self::All || has_few() {
            Box::new(Descriptor::all_of(pid))
        } else {
            Box::new(Self::LOW_NUMBERS.map(move |number| Descriptor { pid, number }))
        }
    }
}

/// A descriptor number in some process, open or not. The descriptors of another user's process look closed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Descriptor {
    pub(crate) pid: Pid,
    pub(crate) number: RawFd,
}

impl Descriptor {
    pub(crate) fn own(number: RawFd) -> Self {
        Self { pid: Pid::this(), number }
    }

    pub(crate) fn all_of(pid: Pid) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        entries.filter_map(move |entry| Some(Self { pid, number: entry.file_name().to_str()?.parse().ok()? }))
    }

    /// The descriptor's link in /proc, which leads to the file even if it was deleted.
    pub(super) fn link(self) -> String {
        format!("/proc/{}/fd/{}", self.pid, self.number)
    }

    /// The file's path, or a name such as `pipe:[42]`. Unlike a `stat`, this cannot hang.
    pub(crate) fn target(self) -> Option<PathBuf> {
        fs::read_link(self.link()).ok()
    }

    /// Whether the descriptor is open and has a path, unlike a pipe or socket, whose locks can be slow to list.
    pub(crate) fn has_path(self) -> bool {
        self.target().is_some_and(|path| path.is_absolute())
    }

    /// Whether the descriptor is a pipe or a FIFO. It asks no file server, and so cannot hang.
    pub(crate) fn is_pipe(self) -> bool {
        let is_fifo = |stat: Statx| FileType::from_raw_mode(stat.stx_mode.into()) == FileType::Fifo;
        self.target().is_some_and(|name| name.as_os_str().as_encoded_bytes().starts_with(b"pipe:"))
            || statx(CWD, self.link(), AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE).is_ok_and(is_fifo)
    }

    pub(crate) fn is_for_writing(self) -> bool {
        fs::symlink_metadata(self.link()).is_ok_and(|link| link.mode() & 0o200 != 0)
    }

    /// Opens the same file again, as a new open file description: for reading, or for writing if that fails.
    pub(crate) fn reopen(self) -> io::Result<File> {
        let open =
            |reads: bool| File::options().read(reads).write(!reads).custom_flags(libc::O_NONBLOCK).open(self.link());
        open(true).or_else(|_| open(false))
    }

    /// Opens the same file or pipe again for appending, without ever blocking on a reader.
    pub(crate) fn reopen_to_append(self) -> io::Result<File> {
        File::options().append(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(self.link())
    }

    /// Returns the `lock:` lines of the descriptor's fdinfo, one for each lock that it holds.
    pub(super) fn locks(self) -> Vec<String> {
        let info = self.info().unwrap_or_default();
        info.lines().filter_map(|line| line.strip_prefix("lock:")).map(Into::into).collect()
    }

    pub(crate) fn is_deleted_fifo(self) -> bool {
        self.is_pipe() && std::fs::metadata(self.link()).is_ok_and(|file| file.nlink() == 0)
    }

    pub(crate) fn has_locks(self) -> bool {
        !self.locks().is_empty()
    }

    /// Whether a limit or a missing right keeps this process from reading what the kernel shows of the descriptor.
    pub(crate) fn is_unreadable(self) -> bool {
        self.info().is_err_and(|error| error.kind() != io::ErrorKind::NotFound)
    }

    fn info(self) -> io::Result<String> {
        fs::read_to_string(format!("/proc/{}/fdinfo/{}", self.pid, self.number))
    }

    /// Returns the offsets of the single-byte locks that this descriptor holds.
    pub(crate) fn locked_bytes(self) -> Vec<i64> {
        self.locks().iter().filter_map(|line| locked_byte(line)).collect()
    }
}

/// The number of the descriptor of this process that `path` spells, such as 1 for `/dev/stdout` or `/proc/self/fd/1`.
pub(crate) fn own_number(path: &Path) -> Option<RawFd> {
    let streams = ["/dev/stdin", "/dev/stdout", "/dev/stderr"];
    let by_pid = format!("/proc/{}/fd", Pid::this());
    let lists = ["/dev/fd", "/proc/self/fd", "/proc/thread-self/fd", &by_pid];
    let numbered = || lists.iter().find_map(|list| path.strip_prefix(list).ok()?.to_str()?.parse().ok());
    (0..).zip(streams).find_map(|(number, stream)| (path == Path::new(stream)).then_some(number)).or_else(numbered)
}

pub(super) fn locked_byte(line: &str) -> Option<i64> {
    let fields: Vec<_> = line.split_ascii_whitespace().collect();
    let [_, "OFDLCK", _, _, _, _, first, last] = fields[..] else { return None };
    if first == last { first.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd as _;

    use proptest::prelude::*;

    use super::*;
    use crate::sys::{self, byte_locks};

    proptest! {
        #[test]
        fn only_a_lock_on_one_byte_is_listed_and_only_for_its_description(offset in 0..i64::MAX) {
            let file = tempfile::tempfile().unwrap();
            let descriptor = Descriptor::own(file.as_raw_fd());
            let other = descriptor.reopen().unwrap();
            byte_locks::lock(&file, offset).unwrap();
            prop_assert_eq!(descriptor.locked_bytes(), [offset]);
            prop_assert!(Descriptor::own(other.as_raw_fd()).locked_bytes().is_empty());
            prop_assert!(sys::set_file_lock(descriptor.number, libc::F_WRLCK));
            prop_assert!(descriptor.locked_bytes().is_empty());
        }
    }
}
