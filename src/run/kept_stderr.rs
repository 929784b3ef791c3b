//! `--keep-stderr`: learns how the command's stderr ends, and changes as little as it can for the command.
//!
//! A file stays the command's stderr, and its end is read afterwards. Anything else is replaced by a [`StderrRelay`].

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use super::stderr_relay::{ANSWER_TIMEOUT, KEPT, StderrRelay};
use crate::exit::Error;
use crate::report::within;
use crate::sys;

/// Where the end of stderr comes from.
pub(super) enum KeptStderr {
    /// With its length when the command began.
    File(Arc<File>, u64),
    Relay(StderrRelay),
}

impl KeptStderr {
    /// Call it with all signals blocked, before any thread exists.
    pub(super) fn new() -> Result<Self, Error> {
        match readable_stderr() {
            Some(file) => Ok(Self::File(file.into(), 0)),
            None => StderrRelay::fork().map(Self::Relay),
        }
    }

    /// Calls `fork` with the streams that the command is to have.
    pub(super) fn lend<T>(&mut self, fork: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        match self {
            Self::File(..) => fork(),
            Self::Relay(relay) => relay.lend(fork),
        }
    }

    /// Call it just before the command starts.
    pub(super) fn begin(&mut self) {
        if let Self::File(file, start) = self {
            // Its file server may hang, and we hold the lock by now.
            let file = Arc::clone(file);
            *start = within(ANSWER_TIMEOUT, move || file.metadata()).map_or(0, |stat| stat.len());
        }
    }

    /// The end of what the command has written. If rlock `has_spoken` to the same file, its lines are left out.
    pub(super) fn tail(&mut self, has_spoken: bool) -> Option<String> {
        let text = match self {
            Self::Relay(relay) => as_text(&relay.tail()?),
            Self::File(file, start) => {
                let (file, start) = (Arc::clone(file), *start);
                let text = as_text(&within(ANSWER_TIMEOUT, move || end_of(&file, start)).ok()?);
                text.split_inclusive('\n').filter(|line| !has_spoken || !line.starts_with("rlock: ")).collect()
            }
        };
        Some(text).filter(|text| !text.is_empty())
    }

    /// As [`StderrRelay::flush`].
    pub(super) fn flush(self) -> Option<StderrRelay> {
        match self {
            Self::File(..) => None,
            Self::Relay(relay) => relay.flush(),
        }
    }
}

/// cron's file can be read only through the descriptor, and a shell's only by opening it again.
fn readable_stderr() -> Option<File> {
    let copy = File::from(io::stderr().as_fd().try_clone_to_owned().ok()?);
    if !copy.metadata().ok()?.is_file() {
        return None;
    }
    if copy.read_at(&mut [0], 0).is_ok() { Some(copy) } else { sys::fs::reopen_for_reading(&copy).ok() }
}

/// The last bytes after `start`, or of the whole file if that has been cut shorter.
fn end_of(file: &File, start: u64) -> io::Result<Vec<u8>> {
    let length = file.metadata()?.len();
    let start = if start > length { 0 } else { start }.max(length.saturating_sub(KEPT as u64));
    let mut bytes = vec![0; KEPT];
    let read = file.read_at(&mut bytes, start)?;
    bytes.truncate(read);
    Ok(bytes)
}

fn as_text(bytes: &[u8]) -> String {
    // The cut may have gone through a character.
    let start = bytes.iter().take(3).take_while(|byte| **byte >> 6 == 0b10).count();
    String::from_utf8_lossy(&bytes[start..]).into_owned()
}
