//! Removes the logs that have expired, and any logs beyond a quarter of the disk or beyond 50,000 files.

use std::cmp::Reverse;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use nix::fcntl::OFlag;
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::{LOGS, ParsedLog, head, open};
use crate::job::Retention;
use crate::store::local::client::path::{lstat, names_in};
use crate::store::local::client::root::Root;
use crate::{clock, sys};

/// The logs may use at most `1 / SHARE` of the disk's bytes and inodes.
const SHARE: u128 = 4;
/// The maximum number of logs, whatever the disk's size. It bounds the work of a sweep, which visits every log.
const MOST_LOGS: u128 = 50_000;
/// An upper bound in bytes on the log of a single run and its reserved space, even with the longest key and metadata.
const LARGEST_OF_ONE_RUN: u128 = 12 << 10;

struct LogFile {
    name: String,
    age: Duration,
    /// The disk space that the file occupies.
    bytes: u128,
}

/// Removes expired and excess logs. Best effort: a later sweep gets the rest.
pub(in crate::store::local) fn sweep(root: &Root) {
    let Ok(logs) = root.dir(LOGS) else { return };
    let mut files = Vec::new();
    for name in names_in(&logs, ".").unwrap_or_default() {
        let Some(stat) = lstat(&logs, &name) else { continue };
        let age = clock::wall().saturating_sub(Duration::from_secs(stat.st_mtime.try_into().unwrap_or_default()));
        // A log's totals are kept for at least the default time, so a younger file need not be opened.
        if age > Retention::default().of_totals() && kept_for(root, &logs, &name).is_ok_and(|kept| age > kept) {
            remove(&logs, &name);
        } else {
            files.push(LogFile { name, age, bytes: u128::try_from(stat.st_blocks).unwrap_or_default() * 512 });
        }
    }
    keep_within_share(root, &logs, files);
}

/// Removes logs, oldest first, until they fit in their share of the disk. Logs with a single run go before all others:
/// they would otherwise fill a small disk such as /run for weeks, and leave no room for a monitored job's log.
fn keep_within_share(root: &Root, logs: &OwnedFd, mut files: Vec<LogFile>) {
    let Ok([bytes, inodes]) = sys::fs::disk_size(&root.fd) else { return };
    // A file system without a limit reports 0.
    let share = |total: u128| if total == 0 { u128::MAX } else { total / SHARE };
    let mut excess_bytes = files.iter().map(|file| file.bytes).sum::<u128>().saturating_sub(share(bytes));
    let mut excess_files = (files.len() as u128).saturating_sub(share(inodes).min(MOST_LOGS));
    files.sort_by_key(|file| Reverse(file.age));
    for only_of_one_run in [true, false] {
        files.retain(|file| {
            let is_kept = excess_bytes == 0 && excess_files == 0 || only_of_one_run && !is_of_one_run(root, logs, file);
            if !is_kept {
                remove(logs, &file.name);
                excess_bytes = excess_bytes.saturating_sub(file.bytes);
                excess_files = excess_files.saturating_sub(1);
            }
            is_kept
        });
    }
}

/// Whether the log has counted a single run, and none is under way or expected.
fn is_of_one_run(root: &Root, logs: &OwnedFd, log: &LogFile) -> bool {
    let read = || open(root, logs, &log.name, OFlag::O_RDONLY).and_then(|(file, size)| ParsedLog::read(&file, size));
    log.bytes <= LARGEST_OF_ONE_RUN
        && read()
            .is_ok_and(|log| log.open.is_empty() && log.totals.count() <= 1 && log.totals.overdue_at_ms().is_none())
}

fn remove(logs: &OwnedFd, name: &str) {
    let _ = unlinkat(logs, name, UnlinkatFlags::NoRemoveDir);
}

/// How long a log outlives its last entry.
fn kept_for(root: &Root, logs: &OwnedFd, name: &str) -> io::Result<Duration> {
    let (file, size) = open(root, logs, name, OFlag::O_RDONLY)?;
    let usual = head(&file).unwrap_or_default().1.of_totals();
    let log = ParsedLog::read(&file, size)?;
    Ok(log.totals.kept_for(usual, !log.open.is_empty()))
}
