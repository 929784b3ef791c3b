//! The claim file: the host-local lock file through which nested runs adopt a claim.
//!
//! The owner creates the claim file and, once granted, opens it by writing a [`ClaimInfo`]. An adopter locks the claim
//! file shared, checks that it is open, and only then renews. The owner locks it exclusively, closes it by emptying the
//! file, and only then releases. In any other order a release can overtake an adopter's start. An adopter never creates
//! a claim file: on another host it would exclude nobody.
//!
//! `release` needs the claim info until the store has answered, so it closes the claim file in two steps: it replaces
//! the first byte with `!` before it releases, and empties the file afterwards. Earlier versions cannot parse such a
//! file, and treat it as closed.
//!
//! These are open file description locks: a keeper shares them across the fork, and unlike `flock`, a failed upgrade
//! keeps the shared lock. They cover the first two bytes, and the others serve for the adopters' turns.
//!
//! When a user logs out, logind deletes their files in memory. A run's claim file is then reached through the keeper
//! that has it open. No process outlasts `acquire`, so its claim file has a spare copy in `/tmp`. A process that finds
//! both files locks and updates both.

use std::fs::{self, DirEntry, File, Metadata, OpenOptions, Permissions};
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, SystemTime};
use std::{io, iter};

use nix::errno::Errno;
use nix::unistd::{Pid, geteuid};
use serde::{Deserialize, Serialize};

use crate::claim::{ClaimId, Limit};
use crate::clock::BootInstant;
use crate::sys::{self, byte_locks, proc};
use crate::timing;

/// The folders for claim files. The first is in memory, so it never blocks, and it needs no home directory. Both are
/// world-writable, but a claim file is created before its random name is published, and other users' files are ignored.
const FOLDERS: [&str; 2] = [sys::fs::MEMORY_DIR, "/tmp"];
const PREFIX: &str = "rlock-";
/// The extension of the directory that adopters of 0.8.0 leave beside a claim file.
const TURNS: &str = "turns";
/// The bytes that owners and adopters lock. `release` names the processes that have a lock on more than one byte.
pub(super) const OWN_BYTES: RangeInclusive<i64> = 0..=1;
/// The space that a new claim file reserves for its content. A full file system still lets an empty file be created.
const RESERVED_BYTES: i64 = 4096;
/// The mode of a claim file that could not be written. Its keeper still has it open, and a nested run must not take it
/// for the emptied file of a claim that is being released.
const WITHDRAWN: u32 = 0;
/// One new claim file in this many, chosen by its random claim id, also removes abandoned claim files.
const SWEEP_EVERY: u128 = 256;
/// A claim file that is unlocked and untouched for this long is abandoned: its lease ended at least a day ago. The
/// file of a lease that is longer than a day is dated ahead.
const ABANDONED: Duration = timing::GREATEST_TTL.saturating_mul(2);
/// How long an adopter waits for an owner that is trying to close its claim files, which takes microseconds.
const ENTER_TIMEOUT: Duration = Duration::from_secs(1);

/// The first byte of a claim file that admits adopters. `CLOSING` replaces it once `rlock release` may have ended the
/// claim.
const OPEN: u8 = b'{';
const CLOSING: u8 = b'!';
/// The first byte while the renewer of a lost claim signals the step of its CI job.
const STOPPING: u8 = b'?';

/// The content of a claim file that admits adopters: what a nested run needs to adopt the claim.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClaimInfo {
    /// The store's name.
    pub store: String,
    /// The claim's key.
    pub key: String,
    /// The most holders that the claim allows, itself included.
    pub limit: Limit,
    /// The length of the claim's lease.
    pub ttl_ms: u64,
    /// The fencing token of the claim's grant.
    #[serde(rename = "number")]
    pub token: u64,
    /// Whether `rlock acquire` made the claim, in which case no process owns it.
    pub acquired: bool,
    /// The shell job that the owner certainly waits for. Only a `run` without `--max-runtime` has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell_job: Option<ShellJob>,
    /// The claim's metadata, present only with `--on-lost pause` and for an `acquire` that follows a CI job.
    #[serde(rename = "record")]
    pub metadata: Option<String>,
}

/// What the foreground commands of a script have in common. Job control, `timeout` and `setsid` change the process
/// group, a shell without job control ignores SIGINT in what it starts with `&`, and `nohup` ignores SIGHUP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShellJob {
    /// The id of the process group.
    pub group: i32,
    /// Whether the commands start with SIGINT ignored.
    pub ignores_int: bool,
    /// Whether the commands start with SIGHUP ignored.
    #[serde(default)]
    pub ignores_hup: bool,
}

/// The lock file that a claim's owner shares with its adopters. *Open* means that it admits adopters, not that a
/// descriptor exists.
#[derive(Debug)]
pub struct ClaimFile {
    file: File,
    path: PathBuf,
    spare: Option<Box<Self>>,
}

impl ClaimFile {
    /// Creates a claim's file with a shared lock, admitting no adopters yet. On failure the claim cannot be adopted.
    pub fn create(id: ClaimId) -> Option<Self> {
        let with_room = FOLDERS.into_iter().find_map(|folder| Self::create_in(folder, id)?.with_room());
        // Even an empty file shows by its lock that this run is alive.
        let claim_file = with_room.or_else(|| FOLDERS.into_iter().find_map(|folder| Self::create_in(folder, id)))?;
        claim_file.lock(libc::F_RDLCK).then_some(claim_file)
    }

    fn create_in(folder: &str, id: ClaimId) -> Option<Self> {
        let path = Path::new(folder).join(file_name(id));
        let claim_file = Self::open_at(path, OpenOptions::new().create_new(true).mode(0o600))?;
        // The umask must not lock this user's own adopters out.
        claim_file.file.set_permissions(Permissions::from_mode(0o600)).ok()?;
        if id.bits().is_multiple_of(SWEEP_EVERY) {
            sweep(Path::new(folder));
        }
        Some(claim_file)
    }

    /// Reserves space for the content, or else removes the file.
    fn with_room(self) -> Option<Self> {
        let reserved = sys::fs::reserve(&self.file, RESERVED_BYTES);
        if matches!(reserved, Err(Errno::ENOSPC | Errno::EDQUOT)) {
            self.remove();
            return None;
        }
        Some(self)
    }

    /// Finds the claim's file without locking it, if this user created it on this host.
    pub fn find(id: ClaimId) -> Option<Self> {
        let [in_memory, on_disk] = FOLDERS.map(|folder| Path::new(folder).join(file_name(id)));
        let first = Self::open_at(in_memory.clone(), &mut OpenOptions::new()).or_else(|| Self::deleted(&in_memory));
        let second = || Self::open_at(on_disk, &mut OpenOptions::new());
        match first {
            // Only claims of `acquire` have a spare copy of their file in `/tmp`, so skip the disk lookup for a run's
            // claim.
            Some(first) if first.info().is_some_and(|info| !info.acquired) => Some(first),
            Some(first) => Some(Self { spare: second().map(Box::new), ..first }),
            None => second(),
        }
    }

    /// Whether any user has created the claim's file on this host.
    pub(crate) fn exists(id: ClaimId) -> bool {
        FOLDERS.iter().any(|folder| Path::new(folder).join(file_name(id)).exists())
    }

    /// Reopens the deleted file that was at `path`, if a keeper still has it open.
    fn deleted(path: &Path) -> Option<Self> {
        proc::keepers_links_to(path).find_map(|link| {
            let file = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(link).ok()?;
            // Check that the right file was opened: the keeper's pid may have been reused.
            let is_same = proc::was_at(file.as_raw_fd(), path);
            let is_withdrawn = file.metadata().ok()?.mode() & 0o777 == WITHDRAWN;
            if is_same && !is_withdrawn { Self::if_own(file, path.to_owned()) } else { None }
        })
    }

    fn open_at(path: PathBuf, options: &mut OpenOptions) -> Option<Self> {
        let file = options.read(true).write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(&path).ok()?;
        Self::if_own(file, path)
    }

    fn if_own(file: File, path: PathBuf) -> Option<Self> {
        let stat = file.metadata().ok()?;
        (stat.is_file() && stat.uid() == geteuid().as_raw()).then_some(Self { file, path, spare: None })
    }

    /// This file, and its spare copy in `/tmp` if that was found.
    fn files(&self) -> impl Iterator<Item = &File> {
        iter::once(&self.file).chain(self.spare.as_ref().map(|spare| &spare.file))
    }

    /// [`Self::files`], each with the folder in which it was created.
    pub(super) fn copies(&self) -> impl Iterator<Item = (&File, &Path)> {
        iter::once(self).chain(self.spare.as_deref()).filter_map(|copy| Some((&copy.file, copy.path.parent()?)))
    }

    /// The descriptors that carry the locks on this file and its spare copy in `/tmp`.
    pub(crate) fn descriptors(&self) -> impl Iterator<Item = RawFd> {
        self.files().map(AsRawFd::as_raw_fd)
    }

    /// Creates the spare copy in `/tmp` for an open claim of `acquire`. Best effort. Root needs no copy, because logind
    /// does not delete root's files.
    pub(crate) fn add_spare(&mut self, id: ClaimId) {
        let Some(info) = self.info().filter(|info| info.acquired && !geteuid().is_root()) else { return };
        self.spare = Self::create_in(FOLDERS[1], id).inspect(|spare| spare.open(&info)).map(Box::new);
    }

    /// Lists the claim files of all users that are in memory. It skips /tmp, which may be slow to list.
    pub(super) fn list() -> impl Iterator<Item = (ClaimId, DirEntry)> {
        list_in(FOLDERS[0])
    }

    /// Writes `info` to admit adopters. If the write fails, removes the file, so that nested runs are refused instead
    /// of waiting.
    pub fn open(&self, info: &ClaimInfo) {
        let written = self.write(info);
        if written.is_err() {
            let _ = self.file.set_permissions(Permissions::from_mode(WITHDRAWN));
            self.remove();
        } else if Duration::from_millis(info.ttl_ms) > timing::GREATEST_TTL {
            self.keep_for(Duration::from_millis(info.ttl_ms));
        }
    }

    /// Writes `content` as JSON into the empty file.
    pub(super) fn write(&self, content: &impl Serialize) -> io::Result<()> {
        self.file.write_all_at(&serde_json::to_vec(content)?, 0)
    }

    /// Reads what a nested run needs to adopt the claim; `None` if the file admits no adopters.
    pub fn info(&self) -> Option<ClaimInfo> {
        let is_spare_open = self.spare.as_ref().is_none_or(|spare| spare.info().is_some());
        if !is_spare_open {
            return None;
        }
        serde_json::from_slice(&self.text()?).ok()
    }

    /// Reads the claim's description from the file, even if `rlock release` has begun to keep adopters out.
    pub(crate) fn kept_info(&self) -> Option<ClaimInfo> {
        let mut text = self.text()?;
        *text.first_mut()? = OPEN;
        serde_json::from_slice(&text).ok()
    }

    pub(super) fn text(&self) -> Option<Vec<u8>> {
        let length = usize::try_from(self.file.metadata().ok()?.len()).ok().filter(|length| *length > 0)?;
        // 16 KiB is enough even if the store's name is an escaped path of the maximum length.
        let mut text = vec![0; length.min(16 * 1024)];
        let length = self.file.read_at(&mut text, 0).ok()?;
        text.truncate(length);
        Some(text)
    }

    /// Whether the file is open, or has got no further than [`Self::begin_stopping`].
    pub(crate) fn is_open_or_stopping(&self) -> bool {
        self.info().is_some() || self.text().is_some_and(|text| text.starts_with(&[STOPPING]))
    }

    /// Keeps new adopters out, and shows the present ones that [`Self::begin_closing`] will follow.
    pub(crate) fn begin_stopping(&self) -> io::Result<()> {
        self.bar_with(STOPPING)
    }

    /// Keeps adopters out even if this process dies, but keeps the claim info. Call it after [`Self::lock_all`].
    pub(crate) fn begin_closing(&self) -> io::Result<()> {
        self.bar_with(CLOSING)
    }

    fn bar_with(&self, first_byte: u8) -> io::Result<()> {
        if !self.is_open_or_stopping() {
            return Ok(());
        }
        // Truncate the file instead if the write fails, as it does under `ulimit -f 0`.
        self.files().try_for_each(|file| file.write_all_at(&[first_byte], 0).or_else(|_| file.set_len(0)))
    }

    /// Admits adopters again after [`Self::begin_closing`]. No release may be in flight. Best effort: a failure only
    /// prevents adoption.
    pub(crate) fn reopen(&self) {
        if self.kept_info().is_some() {
            let _ = self.file.write_all_at(&[OPEN], 0);
        }
        self.spare.iter().for_each(|spare| spare.reopen());
    }

    /// Empties the file and removes its spare copy in `/tmp`, once the store has answered the release. Best effort: the
    /// next `release` would only repeat the request.
    pub(crate) fn finish_closing(&self) {
        let _ = self.empty();
        let _ = fs::remove_dir_all(self.path.with_extension(TURNS));
        self.spare.iter().for_each(|spare| spare.remove());
    }

    fn empty(&self) -> io::Result<()> {
        self.files().try_for_each(|file| file.set_len(0))
    }

    /// Takes a shared lock on the file and reads what is needed to adopt the claim. On `None` the file admits no
    /// adopters: drop this value.
    pub fn enter(&self) -> Option<ClaimInfo> {
        let deadline = BootInstant::now() + ENTER_TIMEOUT;
        while !self.lock(libc::F_RDLCK) {
            if self.info().is_none() || BootInstant::now() >= deadline {
                return None;
            }
            sleep(Duration::from_millis(1));
        }
        self.info()
    }

    /// Unlocks the claim file, for the keeper too.
    pub fn leave(self) {
        self.lock(libc::F_UNLCK);
    }

    /// Whether no other process has the file locked at this instant.
    pub fn is_vacant(self) -> bool {
        self.lock(libc::F_WRLCK)
    }

    /// Closes all of `claim_files` to new adopters, or none if one has an adopter: that adopter may yet nest a run on
    /// another of the keys.
    pub fn close_all(claim_files: &[&Self]) -> bool {
        if !Self::lock_all(claim_files) {
            return false;
        }
        claim_files.iter().try_for_each(|claim_file| claim_file.empty()).is_ok()
    }

    /// Locks all of `claim_files` exclusively, or none.
    pub(crate) fn lock_all(claim_files: &[&Self]) -> bool {
        for (locked, claim_file) in claim_files.iter().enumerate() {
            let is_locked = claim_file.lock(libc::F_WRLCK);
            if !is_locked {
                claim_files[..locked].iter().for_each(|earlier| earlier.downgrade());
                if claim_file.spare.is_some() {
                    // Undo the exclusive lock even on the file that failed: perhaps only its copy in `/tmp` refused it.
                    claim_file.downgrade();
                }
                return false;
            }
        }
        true
    }

    /// Gives up the exclusive lock. A run keeps a shared lock; `release` unlocks, so as not to block a second
    /// `release`.
    fn downgrade(&self) {
        let is_owner = self.info().is_some_and(|info| !info.acquired);
        self.lock(if is_owner { libc::F_RDLCK } else { libc::F_UNLCK });
    }

    /// Updates the file's modification time, so that it is not deleted as abandoned during the next lease. Best effort:
    /// a missing claim file only prevents adoption.
    pub fn touch(&self) {
        self.keep_for(Duration::ZERO);
    }

    /// Updates the modification time so that the file is not deleted as abandoned during the remaining `lease`.
    pub(crate) fn keep_for(&self, lease: Duration) {
        let date = SystemTime::now() + lease.min(timing::GREATEST_ACQUIRED_TTL).saturating_sub(timing::GREATEST_TTL);
        let former = self.file.metadata().and_then(|stat| stat.modified());
        let _ = self.file.set_modified(former.map_or(date, |former| former.max(date)));
        self.spare.iter().for_each(|spare| spare.keep_for(lease));
    }

    /// Deletes the file and its spare copy in `/tmp`. Best effort: a later run removes abandoned files.
    pub fn remove(&self) {
        let _ = fs::remove_dir_all(self.path.with_extension(TURNS));
        let _ = fs::remove_file(&self.path);
        self.spare.iter().for_each(|spare| spare.remove());
    }

    /// Whether the process `pid` has the claim's file open. Compares file names, so that it also works across `sudo`.
    pub fn is_used_by(id: ClaimId, pid: Pid) -> bool {
        Self::all_used_by(pid).any(|used| used == id)
    }

    /// The claims whose files the process `pid` has open.
    pub(crate) fn all_used_by(pid: Pid) -> impl Iterator<Item = ClaimId> {
        proc::open_names(pid).filter_map(|name| claim_named(&name))
    }

    /// Sets the lock on [`OWN_BYTES`] without blocking; false if another lock is in the way.
    fn lock(&self, kind: i32) -> bool {
        self.files().all(|file| byte_locks::set_all(file, kind, &OWN_BYTES))
    }
}

impl AsRawFd for ClaimFile {
    fn as_raw_fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }
}

/// The claim files that both folders had at one time. A crowded /tmp is slow to list, so one listing serves many keys.
pub(crate) struct ClaimFileListing(Vec<PathBuf>);

impl ClaimFileListing {
    pub(crate) fn take() -> Self {
        Self(FOLDERS.into_iter().flat_map(list_in).map(|(_, entry)| entry.path()).collect())
    }

    /// Returns those that are this user's and not empty by now, unlocked and each by itself.
    pub(super) fn written(&self) -> impl Iterator<Item = ClaimFile> {
        let written = self.0.iter().filter(|path| path.symlink_metadata().is_ok_and(|stat| stat.len() > 0));
        written.filter_map(|path| ClaimFile::open_at(path.clone(), &mut OpenOptions::new()))
    }
}

fn file_name(id: ClaimId) -> String {
    format!("{PREFIX}{}-{id}", proc::boot_id().unwrap_or_default())
}

fn list_in(folder: &str) -> impl Iterator<Item = (ClaimId, DirEntry)> {
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| Some((claim_of(&entry)?, entry)))
}

/// The claim that a file is named after.
fn claim_of(entry: &DirEntry) -> Option<ClaimId> {
    claim_named(entry.file_name().to_str()?)
}

fn claim_named(name: &str) -> Option<ClaimId> {
    ClaimId::parse(name.strip_prefix(PREFIX)?.rsplit('-').next()?)
}

/// Removes this user's abandoned claim files, which `acquire` and runs that could not release leave behind.
fn sweep(folder: &Path) {
    let is_old = |stat: Metadata| stat.modified().is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED));
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if claim_of(&entry).is_some()
            && entry.metadata().is_ok_and(is_old)
            && let Some(claim_file) = ClaimFile::open_at(entry.path(), &mut OpenOptions::new())
        {
            let is_closed = ClaimFile::close_all(&[&claim_file]);
            if is_closed {
                claim_file.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(folder: &Path, name: &str) -> ClaimFile {
        ClaimFile::open_at(
            folder.join(format!("{PREFIX}{name}-{}", ClaimId::from_bits(1))),
            OpenOptions::new().create(true),
        )
        .unwrap()
    }

    fn opened(folder: &Path, name: &str) -> ClaimFile {
        let claim_file = closed(folder, name);
        claim_file.open(&ClaimInfo {
            store: "s".into(),
            key: "k".into(),
            limit: Limit::EXCLUSIVE,
            ttl_ms: 1,
            token: 7,
            acquired: false,
            shell_job: None,
            metadata: None,
        });
        claim_file
    }

    #[test]
    fn one_adopter_keeps_all_files_open_and_a_closed_file_admits_nobody() {
        let folder = kit::tempdir();
        let [a, b] = ["a", "b"].map(|name| opened(folder.path(), name));
        let adopter = closed(folder.path(), "b");
        assert_eq!(adopter.enter().unwrap().token, 7);
        assert!(!ClaimFile::close_all(&[&a, &b]));
        let second = closed(folder.path(), "a");
        assert!(second.enter().is_some());
        [adopter, second].into_iter().for_each(ClaimFile::leave);
        assert!(ClaimFile::close_all(&[&a, &b]));
        a.leave();
        assert!(closed(folder.path(), "a").enter().is_none() && closed(folder.path(), "b").enter().is_none());
    }

    #[test]
    fn a_closing_file_admits_nobody_but_keeps_its_info() {
        let folder = kit::tempdir();
        let closing = opened(folder.path(), "a");
        let before = fs::read(&closing.path).unwrap();
        closing.begin_closing().unwrap();
        assert!(closed(folder.path(), "a").enter().is_none());
        assert_eq!(closing.kept_info().unwrap().token, 7);
        // Every version of rlock adopts a claim only if its file parses as `ClaimInfo`.
        assert!(serde_json::from_slice::<ClaimInfo>(&fs::read(&closing.path).unwrap()).is_err());
        closing.reopen();
        assert_eq!(fs::read(&closing.path).unwrap(), before);
        closing.finish_closing();
        closing.begin_closing().unwrap();
        closing.reopen();
        assert_eq!(fs::read(&closing.path).unwrap(), b"");
    }

    #[test]
    fn a_stopping_file_admits_nobody_and_then_closes() {
        let folder = kit::tempdir();
        let file = opened(folder.path(), "a");
        file.begin_stopping().unwrap();
        assert!(file.is_open_or_stopping() && closed(folder.path(), "a").enter().is_none());
        assert_eq!(file.kept_info().unwrap().token, 7);
        file.begin_closing().unwrap();
        file.begin_stopping().unwrap();
        assert!(!file.is_open_or_stopping());
    }

    #[test]
    fn the_sweep_removes_only_files_that_are_old_and_unlocked() {
        let folder = kit::tempdir();
        let claim_files = ["old", "old and locked", "new"].map(|name| opened(folder.path(), name));
        claim_files[..2].iter().for_each(|claim_file| claim_file.file.set_modified(SystemTime::UNIX_EPOCH).unwrap());
        claim_files[1].enter().unwrap();
        sweep(folder.path());
        assert_eq!(claim_files.map(|claim_file| claim_file.path.exists()), [false, true, true]);
    }
}
