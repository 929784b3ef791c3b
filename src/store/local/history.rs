//! A key's log: one file in `logs`, so that it outlives the key's directory.
//!
//! The first line has the size at which the file is next compacted, and the retention limits of its last writer. The
//! second is a [`ParsedLog`], and each further line an entry or the note of a boot. A writer, which has the key's
//! directory locked, only appends. Readers compute the key's totals, and take the lock only to see whether an
//! unfinished run still holds the key.
//!
//! Counting depends on the order of the entries, so they are appended before the next holder is woken. Compaction takes
//! far longer than any operation, so it comes afterwards, and needs the lock only to replace the file.

mod boots;
pub(super) mod mirror;
mod retention;
mod room;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{OFlag, renameat};
use nix::unistd::{UnlinkatFlags, unlinkat};
use serde::{Deserialize, Serialize};

pub(super) use self::retention::sweep;
use super::Local;
use super::client::key_dir::{KeyDir, key_in, name_of};
use super::client::path::{file_id, names_in};
use super::client::root::Root;
use super::url::LocalUrl;
use super::wait::fifo::Fifos;
use crate::claim::{AcquireResult, ClaimId, Entry, Event, EventKind, Limit, Op, OpResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::job::{
    History, LogEntry, LogEvent, LossDating, MOST_MINOR_ENTRIES, Retention, RunResult, Totals, keep_newest,
};
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::{Found, KeyStatus, StoreError, StoreResult, Visit, glob, policy};
use crate::{sys, timing};

/// The subdirectory with one log per key.
const LOGS: &str = "logs";
const APPEND: OFlag = OFlag::O_RDWR.union(OFlag::O_APPEND);
/// The maximum length in bytes of a log's header line, which has three numbers.
const HEAD: usize = 64;
/// A file is compacted when it has doubled and grown by this many bytes, which is about 50 runs.
const GROWTH: usize = 32 << 10;
/// How many bytes of a log file are read: more than three times the largest compacted log.
const LONGEST: u64 = 64 << 20;
/// How much memory a byte of a file may take once it is parsed and encoded again.
const MEMORY_PER_BYTE: usize = 10;

/// A parsed log: its entries, and the key's totals.
#[derive(Default, Serialize, Deserialize)]
struct ParsedLog {
    key: String,
    totals: Totals,
    /// The grant entry of each run whose end is not in the log yet.
    open: BTreeMap<ClaimId, LogEntry>,
    /// The boot in which each of those runs got its grant.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    boots: BTreeMap<ClaimId, String>,
    entries: Vec<LogEntry>,
    /// The boot in the last note that was read.
    #[serde(skip)]
    last_boot: String,
}

impl ParsedLog {
    /// Parses the first `size` bytes of a log file. Skips damaged lines.
    fn read(mut file: &File, size: u64) -> io::Result<Self> {
        let (_, retention) = head(file).unwrap_or_default();
        let size = size.min(LONGEST);
        let length = usize::try_from(size).unwrap_or_default();
        if !policy::has_memory(length.saturating_mul(MEMORY_PER_BYTE)) {
            return Err(Errno::ENOMEM.into());
        }
        let mut bytes = Vec::with_capacity(length);
        file.rewind()?;
        file.take(size).read_to_end(&mut bytes)?;
        let mut lines = bytes.split(|byte| *byte == b'\n');
        let mut log: Self = lines.nth(1).and_then(|line| serde_json::from_slice(line).ok()).unwrap_or_default();
        // Version 0.2.0 does not store failures with the key's totals, so collect them from the log entries.
        log.totals.keep_failures(&log.entries);
        for line in lines {
            if line.starts_with(b"[") {
                let Ok(note) = serde_json::from_slice(line) else { continue };
                log.add_boot(note);
            } else if let Ok(entry) = serde_json::from_slice(line) {
                log.add(entry);
            }
        }
        log.end_earlier_boots();
        let oldest_ms = wall_ms().saturating_sub(ms(retention.age));
        log.entries.retain(|entry| entry.at_ms >= oldest_ms);
        log.totals.forget_failures_before(oldest_ms);
        keep_newest(&mut log.entries, retention.entries, retention.entries.min(MOST_MINOR_ENTRIES));
        log.totals.kept_ms = Some(ms(retention.of_totals()));
        Ok(log)
    }

    fn add(&mut self, entry: LogEntry) {
        let Some(id) = entry.id else { return };
        let is_grant = matches!(entry.event, LogEvent::Acquired | LogEvent::Restored);
        let is_end = entry.result.is_some() || matches!(entry.event, LogEvent::Released | LogEvent::Lost);
        let opened = if is_grant || is_end { self.open.remove(&id) } else { None };
        let is_open = opened.is_some();
        if is_grant {
            // An earlier holder that conflicts with this grant has ended without a log entry, so count it as lost.
            let is_alone = |entry: &LogEntry| entry.limit == Some(Limit::EXCLUSIVE);
            while let Some(old) = self.open.values().next().filter(|old| is_alone(old) || is_alone(&entry)).cloned() {
                self.open.pop_first();
                self.entries.extend(self.totals.add(vanished(old, entry.at_ms), true));
            }
            self.open.insert(id, entry.clone());
        }
        for grant in entry.uncounted_losses(&self.totals).iter().filter_map(|id| self.open.remove(id)) {
            self.entries.extend(self.totals.add(vanished(grant, entry.at_ms), true));
        }
        let is_counted = entry.result.is_some() || entry.is_step() || entry.is_retirement() || entry.is_dismissal();
        self.entries.extend(if is_counted { self.totals.add(entry, is_open) } else { Some(entry) });
    }

    /// Encodes the first two lines of a log file: the header and this snapshot.
    fn encode(self, key: &str, Retention { entries, age }: Retention) -> io::Result<Vec<u8>> {
        let json = serde_json::to_string(&Self { key: key.to_string(), ..self })?;
        Ok(format!("{} {entries} {}\n{json}", 2 * json.len() + GROWTH, ms(age)).into_bytes())
    }
}

/// A log that an append has made due for compaction.
pub(super) struct FullLog {
    file: File,
    /// The log's size in bytes after the append. Later bytes may be half written unless the key's directory is locked.
    size: u64,
}

impl FullLog {
    /// Compacts the log. Calls `lock` to lock the key's directory only for the final step, which replaces the file.
    pub(super) fn compact(
        self,
        key: &Key,
        retention: Retention,
        lock: impl FnOnce() -> Option<KeyDir>,
    ) -> io::Result<()> {
        let log = ParsedLog::read(&self.file, self.size)?;
        // One more run may begin during the compaction.
        let holders = log.open.len() + 1;
        let mut text = log.encode(key.as_str(), retention)?;
        let stat = self.file.metadata()?;
        let Some(key_dir) = lock() else { return Ok(()) };
        let logs = key_dir.root.dir(LOGS)?;
        if file_id(&logs, &key_dir.name) == Some((stat.dev(), stat.ino())) {
            // Carry over the entries that other processes have appended during the compaction.
            (&self.file).take(LONGEST).read_to_end(&mut text)?;
            room::keep(&replace(&key_dir.root, &key_dir.name, &logs, &text)?, text.len() as u64, holders)?;
        }
        Ok(())
    }
}

/// The log entries for one operation at `now_ms` of the store's clock, in the order that the Redis store writes them.
pub(super) fn entries(
    op: &Op,
    result: &OpResult,
    note: Option<&LogEntry>,
    events: &[Event],
    now_ms: u64,
) -> Vec<LogEntry> {
    let is_noted = !matches!(op, Op::Acquire(_)) || matches!(result, OpResult::Acquire(AcquireResult::Busy { .. }));
    let note = if is_noted { note } else { None };
    let own = events.iter().position(|event| matches!(event.what, EventKind::Released | EventKind::Revoked));
    let (before, after) = events.split_at(own.unwrap_or(events.len()));
    // Skip the revocation event if the caller gave a log entry, `note`, which has it too and says who requested it.
    let after = after.iter().filter(|event| event.what != EventKind::Revoked || note.is_none());
    let is_kept = matches!(op, Op::Finish { .. });
    // A run whose expired claim is restored at once is not over.
    let restored = events.iter().find(|event| event.what == EventKind::Restored).map(|event| event.entry.id);
    let entry = |event| {
        let entry = entry(event, is_kept, now_ms);
        if entry.id == restored { LogEntry { result: None, ..entry } } else { entry }
    };
    before.iter().map(entry).chain(note.cloned()).chain(after.map(entry)).collect()
}

fn entry(Event { what: kind, entry }: &Event, is_kept: bool, now_ms: u64) -> LogEntry {
    let until = |end_ms: u64| Some(end_ms.saturating_sub(entry.since_ms));
    let held = |event, end_ms| LogEntry { held_ms: until(end_ms), ..LogEntry::about(event, entry) };
    match kind {
        EventKind::Acquired | EventKind::Served => {
            LogEntry { waited_ms: until(now_ms), ..LogEntry::about(LogEvent::Acquired, entry) }
        }
        EventKind::Restored => held(LogEvent::Restored, now_ms),
        EventKind::Revoked => held(LogEvent::Revoked, now_ms),
        EventKind::Released => {
            held(LogEvent::Released, if is_kept && !entry.process { entry.until_ms } else { now_ms })
        }
        EventKind::Lost => {
            // A waiter that did not confirm its grant in time may queue again: its run is not over.
            let missed = until(entry.until_ms) == Some(ms(timing::WINDOW)) && entry.ttl_ms > ms(timing::WINDOW);
            LogEntry { result: (!missed).then_some(RunResult::Lost), ..held(LogEvent::Lost, entry.until_ms) }
        }
    }
}

/// Appends to the log of a key that now has this many `holders`. Returns the log if this append crossed its size limit,
/// for compaction after unlocking.
pub(super) fn append(
    key_dir: &KeyDir,
    key: &Key,
    entries: Vec<LogEntry>,
    holders: usize,
    retention: Retention,
) -> io::Result<Option<FullLog>> {
    let KeyDir { root, name, .. } = key_dir;
    let logs = root.create_dir(LOGS)?;
    let (mut file, mut size) = open_to_append(root, &logs, name)?;
    // Compact now if the header is unreadable, the retention has changed, or the log has 1.5 times its size limit. At
    // that size, the writer that should have compacted the log has been killed or stopped.
    let head = head(&file).filter(|(most, bounds)| size / 3 < most / 2 && *bounds == retention);
    if size == 0 {
        let text = ParsedLog::default().encode(key.as_str(), retention)?;
        file.write_all(&text)?;
        size = text.len() as u64;
    } else if head.is_none() {
        match ParsedLog::read(&file, size) {
            // Leave the compaction to a run that has enough memory.
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {}
            log => {
                let text = log?.encode(key.as_str(), retention)?;
                // Close the log to free a descriptor for its replacement.
                drop(file);
                file = replace(root, name, &logs, &text)?;
                size = text.len() as u64;
            }
        }
    }
    let grown = size + room::append(&file, size, entries, holders)? as u64;
    Ok(head.filter(|(most, _)| size < *most && *most <= grown).map(|_| FullLog { file, size: grown }))
}

/// Replaces a key's log atomically, and returns the new file.
fn replace(root: &Root, name: &str, logs: &OwnedFd, text: &[u8]) -> io::Result<File> {
    let draft = format!(".{name}");
    let remove_draft = || _ = unlinkat(logs, draft.as_str(), UnlinkatFlags::NoRemoveDir);
    // A killed writer may have left a temporary file behind.
    remove_draft();
    let (mut file, _) = open(root, logs, &draft, APPEND | OFlag::O_CREAT | OFlag::O_EXCL)?;
    // Remove a partly written temporary file, since it may have taken all the remaining disk space.
    file.write_all(text).inspect_err(|_| remove_draft())?;
    renameat(logs, draft.as_str(), logs, name)?;
    Ok(file)
}

/// Parses a log's header line: the size at which to compact, and the retention limits.
fn head(file: &File) -> Option<(u64, Retention)> {
    let mut bytes = [0; HEAD];
    file.read_exact_at(&mut bytes, 0).ok()?;
    let mut fields = str::from_utf8(bytes.split(|byte| *byte == b'\n').next()?).ok()?.split(' ');
    let mut number = || fields.next()?.parse::<u64>().ok();
    Some((number()?, Retention { entries: number()?.try_into().ok()?, age: Duration::from_millis(number()?) }))
}

/// Opens a regular file, and returns its size too.
fn open(root: &Root, logs: &OwnedFd, name: &str, access: OFlag) -> io::Result<(File, u64)> {
    Ok(root.sharing.open_file(logs, name, access)?)
}

/// Opens a log, and creates it if the disk has room.
fn open_to_append(root: &Root, logs: &OwnedFd, name: &str) -> io::Result<(File, u64)> {
    match open(root, logs, name, APPEND) {
        Err(_) if root.has_room() => open(root, logs, name, APPEND | OFlag::O_CREAT),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Errno::ENOSPC.into()),
        opened => opened,
    }
}

/// Reads the log `name`. Also returns whether the file is blank: empty, or zeroed as after a power cut.
fn read_file(root: &Root, name: &str) -> io::Result<(ParsedLog, bool)> {
    let (file, size) = open(root, &root.dir(LOGS)?, name, OFlag::O_RDONLY)?;
    let mut start = [0; HEAD];
    file.read_at(&mut start, 0)?;
    Ok((ParsedLog::read(&file, size)?, start == [0; HEAD]))
}

/// Whether the log of a locked key has a holder that is still alive.
pub(super) fn has_live_holder(key_dir: &KeyDir, fifos: &Fifos) -> bool {
    read_file(&key_dir.root, &key_dir.name).is_ok_and(|(log, _)| log.open.keys().any(|id| fifos.is_alive(*id)))
}

/// Reads the store's log `name` and merges it with `mirrored`, its copy in the mirror. The caller must read that first,
/// so that entries appended between the two reads count as new.
fn read(url: &LocalUrl, name: &str, mirrored: ParsedLog) -> StoreResult<ParsedLog> {
    let own = url.open(false)?.map(|root| read_in(url, &root, name)).transpose()?;
    Ok(mirror::merged(mirrored, own.unwrap_or_default()))
}

fn read_in(url: &LocalUrl, root: &Root, name: &str) -> StoreResult<ParsedLog> {
    match read_file(root, name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ParsedLog::default()),
        Err(error) => Err(url.failed(&format!("read {LOGS}/{name}"), sys::errno_of(&error))),
        // Report an unparsable log as damaged, or it would look as if the job had never run.
        Ok((log, false)) if log.key.is_empty() && log.entries.is_empty() => {
            Err(url.config(format!("{LOGS}/{name} is damaged; remove that file")))
        }
        Ok((log, _)) => Ok(log),
    }
}

impl Local {
    /// Reads a key's totals and `newest` log entries. Each read of the store's mirror has its own timeout,
    /// `allowed`, because many keys share the `deadline`.
    pub(super) fn read_log(
        &mut self,
        key: &Key,
        newest: usize,
        deadline: BootInstant,
        allowed: Duration,
    ) -> StoreResult<History> {
        let mut log = self.merged_log(key, allowed)?;
        let holders = if log.open.is_empty() { None } else { self.stored_holders(key, deadline).ok() };
        let mut losses = holders.as_deref().map(|holders| losses(&log, holders)).unwrap_or_default();
        if !losses.is_empty() {
            // Read the log again: a run that looks lost may have ended normally since the first read.
            log = self.merged_log(key, allowed)?;
            losses.retain(|loss| loss.id.is_some_and(|id| log.open.contains_key(&id)));
            // On a full disk, a run that has left the state file may have ended well.
            if self.lack_of_room().is_some() {
                losses.retain(|loss| holders.iter().flatten().any(|(held, _)| Some(held.id) == loss.id));
            }
        }
        keep_newest(&mut log.entries, newest, newest);
        let is_dead = holders.iter().flatten().map(|(held, is_dead)| (held.id, *is_dead)).collect();
        let loss_dating = LossDating::Local { is_dead };
        let mut history = History { entries: log.entries, totals: log.totals, now_ms: wall_ms(), loss_dating };
        history.add_losses(losses);
        Ok(history)
    }

    fn mirrored_log(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<ParsedLog> {
        let name = name_of(key);
        self.read_mirror(deadline, move |url, root| read_in(url, root, &name))
    }

    fn merged_log(&mut self, key: &Key, allowed: Duration) -> StoreResult<ParsedLog> {
        let mirrored = self.mirrored_log(key, BootInstant::now() + allowed)?;
        read(&self.url, &name_of(key), mirrored)
    }

    pub(super) fn import_totals(&mut self, key: &Key, totals: &Totals, deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let mirrored = self.mirrored_log(key, deadline)?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let KeyDir { root, name, .. } = &key_dir;
        let mut log = read(&self.url, name, mirrored)?;
        log.totals.merge(totals);
        let written = log.encode(key.as_str(), self.retention).and_then(|text| {
            let logs = if root.has_room() { root.create_dir(LOGS) } else { Err(Errno::ENOSPC) };
            replace(root, name, &logs?, &text)
        });
        written.map_err(|error| self.url.failed("write the log", sys::errno_of(&error)))?;
        drop(key_dir);
        let caveat = self.make_durable(mirror::task_for(key), deadline)?;
        self.warning = self.warning.take().or(caveat.map(|caveat| format!("the status is recorded {caveat}")));
        Ok(())
    }
}

/// Returns a `Lost` entry for each unfinished run that has died or whose lease has expired. `holders` says of each
/// stored holder whether it is dead.
fn losses(log: &ParsedLog, holders: &[(Entry, bool)]) -> Vec<LogEntry> {
    let now_ms = wall_ms();
    let loss = |grant: &LogEntry| match holders.iter().find(|(held, _)| Some(held.id) == grant.id) {
        // Date the loss of a dead holder at its last renewal, which is its last sign of life.
        Some((held, true)) => {
            let until_ms = held.until_ms.saturating_sub(held.ttl_ms).max(grant.at_ms);
            Some(policy::loss(&Entry { until_ms, ..held.clone() }))
        }
        Some((held, false)) => policy::is_lost(held, now_ms).then(|| policy::loss(held)),
        None => Some(vanished(grant.clone(), grant.at_ms)),
    };
    log.open.values().filter_map(loss).collect()
}

/// Creates a `Lost` entry for a holder of which only the `grant` entry remains, as after a reboot.
fn vanished(grant: LogEntry, at_ms: u64) -> LogEntry {
    LogEntry { at_ms, event: LogEvent::Lost, result: Some(RunResult::Lost), waited_ms: None, ..grant }
}

/// Returns the key for a file name. A truncated name is looked up in the log, and yields "" if there is no log.
pub(super) fn key_named(url: &LocalUrl, name: &str) -> StoreResult<String> {
    if let Some(key) = key_in(name) {
        return Ok(key);
    }
    let mirrored = url.open_mirror()?.map(|(url, root)| read_in(url, &root, name)).transpose()?;
    read(url, name, mirrored.unwrap_or_default()).map(|log| log.key)
}

/// Returns the search result for the damaged state file or log `name`, if its key matches `pattern` or is unknown.
pub(super) fn damaged(url: &LocalUrl, name: &str, pattern: Option<&str>, why: String) -> Option<Found> {
    match Key::parse(&key_named(url, name).unwrap_or_default()) {
        Ok(key) => glob::selects(pattern, key.as_str()).then_some(Found::Damaged(key, why)),
        Err(_) => Some(Found::Damaged(Key::parse(name).ok()?, why)),
    }
}

fn list(url: &LocalUrl, root: &Root) -> StoreResult<Vec<String>> {
    match root.dir(LOGS).and_then(|logs| names_in(&logs, ".")) {
        Err(Errno::ENOENT) => Ok(Vec::new()),
        listed => listed.map_err(url.cannot("list the logs")),
    }
}

pub(super) fn search(store: &mut Local, pattern: Option<&str>, step: Duration, each: Visit<'_>) -> StoreResult<()> {
    let names = BTreeSet::from_iter(store.list_with_mirror(BootInstant::now() + step, list)?);
    let url = &store.url;
    let free = KeyStatus { whose: Some(url.whose()), ..KeyStatus::default() };
    for (name, searched) in names.iter().filter(|name| !name.starts_with('.')).zip(0..) {
        let found = match key_named(url, name) {
            Err(StoreError { kind: Config, text: why, .. }) => damaged(url, name, pattern, why),
            key => Key::parse(&key?)
                .ok()
                .filter(|key| glob::selects(pattern, key.as_str()))
                .map(|key| Found::Key(key, free.clone())),
        };
        let goes_on = found.is_none_or(&mut *each);
        if !goes_on || !each(Found::Progress(searched, Some(names.len() as u64))) {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn a_compacted_log_keeps_its_stored_form() {
        assert_stored_as::<ParsedLog>(r#"{"key":"k","totals":$TOTALS,"open":{$ID:$LOG_ENTRY},"entries":[$LOG_ENTRY]}"#);
    }
}
