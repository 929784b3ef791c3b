//! `--keep-stderr`: captures the end of the command's stderr, with as little effect on the command as possible.
//!
//! A file stays the command's stderr, and its end is read afterwards. Anything else is replaced by a [`StderrRelay`].

use std::fs::File;
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::{env, io};

use super::stderr_relay::{ANSWER_TIMEOUT, COLLECTED_BYTES, StderrRelay, TAIL_BYTES, last};
use crate::exit::Error;
use crate::registry::Url;
use crate::report::within;
use crate::{secret, sys, text, trace};

/// How much of a file is read at a time.
const BLOCK_BYTES: u64 = 64 << 10;

/// Where the end of stderr comes from.
pub(super) enum KeptStderr {
    /// Stderr is a regular file. The number is its length when the command started.
    File(Arc<File>, u64),
    Relay(StderrRelay),
}

impl KeptStderr {
    /// Sets up `--keep-stderr`, which may fork a process to forward the command's stderr. Call it with all signals
    /// blocked, before any thread exists.
    pub(super) fn new() -> Result<Self, Error> {
        match readable_stderr() {
            Some(file) => Ok(Self::File(file.into(), 0)),
            None => StderrRelay::fork().map(Self::Relay),
        }
    }

    /// Calls `fork` with stdout and stderr set up for the command to inherit under `--keep-stderr`.
    pub(super) fn with_streams<T>(&mut self, fork: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        match self {
            Self::File(..) => fork(),
            Self::Relay(relay) => relay.with_streams(fork),
        }
    }

    /// Notes the current length of the stderr file. Call it just before the command starts.
    pub(super) fn begin(&mut self) {
        if let Self::File(file, start) = self {
            // Read the file's length with a timeout: its file server may hang, and the lock is already held.
            let file = Arc::clone(file);
            *start = within(ANSWER_TIMEOUT, move || file.metadata()).map_or(0, |stat| stat.len());
        }
    }

    /// Returns the end of the command's stderr, without any trace or credentials. If rlock `has_printed` to the same
    /// file, its messages are left out too.
    pub(super) fn tail(&mut self, has_printed: bool) -> Option<String> {
        let end = match self {
            Self::Relay(relay) => relay.tail()?,
            Self::File(file, start) => {
                let (file, start) = (Arc::clone(file), *start);
                let end = within(ANSWER_TIMEOUT, move || end_of(&file, start)).ok()?;
                let lines = end.split_inclusive(|byte| *byte == b'\n');
                lines.filter(|line| !has_printed || !line.starts_with(b"rlock: ")).collect::<Vec<_>>().concat()
            }
        };
        // The command has this variable even if `--url` has overridden it.
        let url = text::without_wrapping(&env::var("RLOCK_URL").unwrap_or_default()).to_owned();
        if Url::parse(&url).is_ok_and(|url| url.has_password())
            && secret::masked(url.as_bytes(), false) == url.as_bytes()
        {
            secret::remember(&url);
        }
        let masked = secret::masked(last(&end, TAIL_BYTES), end.len() >= TAIL_BYTES);
        Some(as_text(last(&masked, TAIL_BYTES))).filter(|text| !text.is_empty())
    }

    /// Waits briefly for relayed output to reach its reader. Returns the relay if output is still pending.
    pub(super) fn flush(self) -> Option<StderrRelay> {
        match self {
            Self::File(..) => None,
            Self::Relay(relay) => relay.flush(),
        }
    }
}

/// Returns a readable handle to stderr if it is a regular file. cron's file can be read only through the inherited
/// descriptor, and a shell's redirection only by reopening it.
fn readable_stderr() -> Option<File> {
    let copy = File::from(io::stderr().as_fd().try_clone_to_owned().ok()?);
    if !copy.metadata().ok()?.is_file() {
        return None;
    }
    if copy.read_at(&mut [0], 0).is_ok() { Some(copy) } else { sys::fs::reopen_for_reading(&copy).ok() }
}

/// Reads backwards to offset `start`, until it has [`COLLECTED_BYTES`] that are not part of a trace. Ignores `start` if
/// the file has been truncated below it.
fn end_of(file: &File, start: u64) -> io::Result<Vec<u8>> {
    let mut end = file.metadata()?.len();
    let start = if start > end { 0 } else { start };
    let mut collected = Vec::new();
    let mut filter = trace::Filter { has_trace: trace::is_on() };
    while end > start && collected.len() < COLLECTED_BYTES {
        let length = BLOCK_BYTES.min(end - start);
        end -= length;
        let mut block = vec![0; usize::try_from(length).unwrap_or_default()];
        let read = file.read_at(&mut block, end)?;
        collected = filter.apply(&[&block[..read], &collected].concat());
    }
    Ok(collected)
}

fn as_text(bytes: &[u8]) -> String {
    // Skip leading UTF-8 continuation bytes, since the tail may begin inside a character.
    let start = bytes.iter().take(3).take_while(|byte| **byte >> 6 == 0b10).count();
    String::from_utf8_lossy(&bytes[start..]).into_owned()
}
