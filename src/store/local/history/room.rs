//! Appends to a log so that a disk that fills up leaves no run with a start but no end, which would look lost.
//!
//! Each append reserves disk space for the end of every holder. If that fails, only the ends of holders are written.

use std::fs::File;
use std::io::{self, Write as _};

use nix::errno::Errno;

use super::boots;
use crate::clock::wall_ms;
use crate::job::{LogEntry, LogEvent};
use crate::store::local::Local;
use crate::store::policy;
use crate::sys;

/// The bytes reserved for each holder: its result with 2 KiB of stderr, and its release.
const END: usize = 3 << 10;

/// Reserves disk space for the first `size` bytes of `file`, and after them for the ends of this many `holders`.
pub(super) fn keep(file: &File, size: u64, holders: usize) -> io::Result<()> {
    let wanted = size + (holders * END) as u64;
    match sys::fs::reserve(file, wanted.try_into().unwrap_or(i64::MAX)) {
        Err(errno @ (Errno::ENOSPC | Errno::EDQUOT)) => Err(errno.into()),
        // Not every file system can reserve space. Any other fault shows in the write.
        _ => Ok(()),
    }
}

/// Appends to a file of `size` bytes the `entries` that there is room for, and returns how many bytes they took. On a
/// full disk, it fails only if a run's own end is left out.
pub(super) fn append(mut file: &File, size: u64, mut entries: Vec<LogEntry>, holders: usize) -> io::Result<usize> {
    let now_ms = wall_ms();
    for entry in &mut entries {
        entry.at_ms = now_ms;
    }
    let all = lines(&entries)?;
    if keep(file, size + all.len() as u64, holders).is_ok() {
        return file.write_all(&all).map(|()| all.len());
    }
    let mut length = 0;
    let mut is_end_missing = false;
    for entry in &entries {
        let line = lines([entry])?;
        if ends_hold(entry) && file.write_all(&line).is_ok() {
            length += line.len();
        } else {
            is_end_missing |= policy::is_own_end(entry);
        }
    }
    if is_end_missing { Err(Errno::ENOSPC.into()) } else { Ok(length) }
}

fn lines<'a>(entries: impl IntoIterator<Item = &'a LogEntry>) -> io::Result<Vec<u8>> {
    // Room for the three entries of a hand-over, at about 300 bytes each.
    let mut lines = Vec::with_capacity(1024);
    for entry in entries {
        if let Some(note) = boots::note_for(entry) {
            lines.push(b'\n');
            serde_json::to_writer(&mut lines, &note)?;
        }
        // The newline comes first, so that a torn write spoils only its own entry.
        lines.push(b'\n');
        serde_json::to_writer(&mut lines, entry)?;
    }
    Ok(lines)
}

fn ends_hold(entry: &LogEntry) -> bool {
    entry.held_ms.is_some() && matches!(entry.event, LogEvent::Finished | LogEvent::Released | LogEvent::Lost)
}

impl Local {
    /// Says so if the disk is too full for a new log.
    pub(in crate::store::local) fn lack_of_room(&self) -> Option<String> {
        let root = self.url.open(false).ok()??;
        (!root.has_room()).then(|| format!("the disk of {} is full, or nearly; free space", self.url))
    }
}
