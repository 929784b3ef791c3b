//! Writes to the descriptors that rlock has inherited, and recognises their names.

use std::fs::{self, File};
use std::io::{self, Write};
use std::iter;
use std::os::fd::{AsFd, RawFd};
use std::path::Path;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::STDOUT;
use crate::sys;

/// How many symbolic links the kernel follows in one path.
const MOST_LINKS: usize = 40;

/// A writer that waits for room even if its descriptor is non-blocking. Any process that shares it can make it so.
pub(crate) struct Blocking<W>(pub(crate) W);

impl<W: AsFd> Blocking<W> {
    fn retry<T>(&mut self, attempt: impl Fn(&mut W) -> io::Result<T>) -> io::Result<T> {
        loop {
            match attempt(&mut self.0) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::POLLOUT)], PollTimeout::NONE)?;
                }
                result => return result,
            }
        }
    }
}

impl<W: Write + AsFd> Write for Blocking<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.retry(|to| to.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.retry(W::flush)
    }
}

/// Writes all of `bytes` to stdout.
pub(crate) fn to_stdout(bytes: &[u8]) -> io::Result<()> {
    let mut stdout = Blocking(io::stdout().lock());
    stdout.write_all(bytes).and_then(|()| stdout.flush())
}

/// The descriptor that `path` spells, as `-` and `/dev/fd/1` do. It asks no file system, and so cannot hang.
pub(crate) fn descriptor_named(path: &Path) -> Option<RawFd> {
    if path.as_os_str() == STDOUT { Some(libc::STDOUT_FILENO) } else { sys::descriptors::own_number(path) }
}

/// Copies the descriptor that `path` names, itself or through symbolic links. Opening the path instead would fail for a
/// socket or another user's pipe, and would not share a file's offset.
pub(crate) fn copy_if_descriptor(path: &Path) -> Option<io::Result<File>> {
    let links = iter::successors(Some(path.to_owned()), |link| Some(link.parent()?.join(fs::read_link(link).ok()?)));
    let number = links.take(MOST_LINKS).find_map(|path| descriptor_named(&path))?;
    Some(sys::copy_inherited(number).map(File::from))
}
