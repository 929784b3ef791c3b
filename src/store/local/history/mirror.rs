//! A key's log in the mirror of a store in `/run`: a copy of the store's file, or of a prefix of it. Nothing is synced,
//! so a power cut may lose the last entries.

use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};

use nix::errno::Errno;
use nix::fcntl::OFlag;

use super::{APPEND, HEAD, LOGS, LONGEST, ParsedLog, open, read_file, replace};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::job::{LogEntry, LogEvent, Retention};
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::local::Local;
use crate::store::local::client::key_dir::{KeyDir, name_of};
use crate::store::local::client::path::lstat;
use crate::store::local::client::root::Root;
use crate::store::local::mirror::task::MirrorTask;

/// How much of the end of the mirror's log is compared with the store's log: more than the longest entry.
const COMPARED_BYTES: u64 = 16 << 10;

pub(in crate::store::local) fn task_for(key: &Key) -> MirrorTask {
    MirrorTask::CopyLog { name: name_of(key), key: key.to_string() }
}

impl Local {
    /// Restores the key's log from its mirror if a reboot has removed it,
    /// so that the next entry continues the log.
    pub(in crate::store::local) fn restore_log(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        if self.url.mirror.is_none() || self.retention.entries == 0 {
            return Ok(());
        }
        let host = self.host()?;
        if self.root(false)?.and_then(|root| lstat(&root.fd, &format!("{LOGS}/{}", name_of(key)))).is_none() {
            // Create the key's directory, which a helper process must lock to restore the log from its mirror.
            drop(self.lock_or_create(key, deadline, &host)?);
            self.plan_task(task_for(key));
            self.update_mirror(deadline);
        }
        Ok(())
    }
}

/// Updates the log `name` in the `mirror`. What only the mirror has is first merged into the store.
pub(in crate::store::local) fn copy(
    root: &Root,
    mirror: &Root,
    name: &str,
    key: &str,
    retention: Retention,
) -> io::Result<()> {
    let (start, copied) = or_default(end_of(mirror, name))?;
    match or_default(bytes_of(root, name, start))?.strip_prefix(&copied[..]) {
        Some([]) => return Ok(()),
        Some(_) if copied.is_empty() => {}
        Some(rest) => return open(mirror, &mirror.dir(LOGS)?, name, APPEND)?.0.write_all(rest),
        None => merge_into_store(read_file(mirror, name)?.0, root, name, key, retention)?,
    }
    if !mirror.has_room() {
        return Err(Errno::ENOSPC.into());
    }
    replace(mirror, name, &mirror.create_dir(LOGS)?, &bytes_of(root, name, 0)?).map(drop)
}

fn merge_into_store(mirrored: ParsedLog, root: &Root, name: &str, key: &str, retention: Retention) -> io::Result<()> {
    let own = || or_default(read_file(root, name)).map(|(log, _)| log);
    if continues(&own()?, &mirrored) {
        return Ok(());
    }
    if !root.has_room() {
        return Err(Errno::ENOSPC.into());
    }
    let _lock = KeyDir::await_lock(root, name)?;
    replace(root, name, &root.create_dir(LOGS)?, &merged(mirrored, own()?).encode(key, retention)?).map(drop)
}

/// Reads enough of a log's end to recognise the log, and returns it with its offset. An appended entry suffices: it has
/// a claim and a time, and any rewrite of the file moves it. Without one, this is the whole file.
fn end_of(root: &Root, name: &str) -> io::Result<(u64, Vec<u8>)> {
    let (_, size) = open(root, &root.dir(LOGS)?, name, OFlag::O_RDONLY)?;
    let start = size.saturating_sub(COMPARED_BYTES);
    let end = bytes_of(root, name, start)?;
    // Skip what may be the header, whose newline comes before no entry.
    let has_entry = end.iter().skip(HEAD).any(|byte| *byte == b'\n');
    if start == 0 || has_entry { Ok((start, end)) } else { Ok((0, bytes_of(root, name, 0)?)) }
}

fn bytes_of(root: &Root, name: &str, start: u64) -> io::Result<Vec<u8>> {
    let (mut file, _) = open(root, &root.dir(LOGS)?, name, OFlag::O_RDONLY)?;
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(LONGEST).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Turns a "not found" error into the default value.
fn or_default<T: Default>(read: io::Result<T>) -> io::Result<T> {
    read.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}

fn identity(entry: &LogEntry) -> (u64, Option<ClaimId>, LogEvent) {
    (entry.at_ms, entry.id, entry.event.clone())
}

/// Whether the store's `own` log has the last entry of the mirror's log `mirrored`, and so all that came before it.
fn continues(own: &ParsedLog, mirrored: &ParsedLog) -> bool {
    mirrored.entries.last().is_some_and(|last| own.entries.iter().rev().any(|entry| identity(entry) == identity(last)))
}

/// Returns `mirrored`, a log in the mirror, plus the newer entries of the store's `own` log. The two can diverge after
/// a reboot, if a run without access to the mirror has started a new log.
pub(super) fn merged(mut mirrored: ParsedLog, own: ParsedLog) -> ParsedLog {
    let has_only_totals = mirrored.entries.is_empty();
    if has_only_totals && mirrored.totals.count() == 0 || continues(&own, &mirrored) {
        return own;
    }
    let newest_ms = mirrored.entries.last().map_or(0, |entry| entry.at_ms);
    let last: Vec<_> = mirrored.entries.iter().filter(|entry| entry.at_ms == newest_ms).map(identity).collect();
    let failures = own.totals.failures();
    for entry in own.entries.iter().filter(|entry| entry.at_ms >= newest_ms && !last.contains(&identity(entry))) {
        // Prefer the copy of a failure that is kept with the totals: only that copy includes the end of stderr.
        let failure = failures.iter().find(|failure| identity(failure) == identity(entry));
        mirrored.add(failure.unwrap_or(entry).clone());
    }
    // Keep the log that has counted more runs: the store's log may have begun as a copy, and have dropped entries
    // since. It also wins a tie against a mirror without entries, since an import changes the totals without a
    // run.
    let lead = own.totals.count().cmp(&mirrored.totals.count());
    if lead.is_gt() || lead.is_eq() && has_only_totals { own } else { mirrored }
}
