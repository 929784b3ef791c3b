//! The gate of a claim: the host-local lock file through which nested runs adopt it.
//!
//! The owner creates the gate and, once granted, opens it by writing a [`ClaimInfo`]. An adopter locks the gate shared,
//! checks that it is open, and only then renews. The owner locks it exclusively, closes it by emptying the file, and
//! only then drops. In any other order a drop can overtake an adopter's start. An adopter never creates a gate: on
//! another host it would exclude nobody.
//!
//! `release` needs the charter until the store has answered, so it closes the gate in two steps: it replaces the first
//! byte with `!` before it drops, and empties the file afterwards. Earlier versions cannot parse such a charter,
//! and take the gate for closed.
//!
//! These are open file description locks: a keeper shares them across the fork, and unlike `flock`, a failed upgrade
//! keeps the shared lock.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use nix::unistd::{Pid, geteuid};
use serde::{Deserialize, Serialize};

use crate::claim::{ClaimId, Limit};
use crate::clock::BootInstant;
use crate::{clock, keeper, proc, sys, timing};

#[doc(hidden)]
pub use crate::compat::in_claim_file::*;

/// Where gates live. The first is in memory, so it never blocks, and it needs no home directory. Both are open to all
/// users, but a gate is created before its random name is published, and only the user's own files count.
const FOLDERS: [&str; 2] = ["/dev/shm", "/tmp"];
const PREFIX: &str = "rlock-";
/// One new gate in this many, chosen by its random claim id, also removes abandoned gates.
const SWEEP_EVERY: u128 = 256;
/// A gate that is unlocked and untouched for this long is abandoned: its lease ended at least a day ago.
const ABANDONED: Duration = timing::GREATEST_TTL.saturating_mul(2);
/// How long an adopter waits for an owner that is trying to close its gates, which takes microseconds.
const ENTER_TIMEOUT: Duration = Duration::from_secs(1);

/// The first byte of an open gate, and of one whose claim a `release` may have dropped.
const OPEN: u8 = b'{';
const CLOSING: u8 = b'!';

/// The terms of a claim that holds, for its adopters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClaimInfo {
    /// The store's name.
    pub store: String,
    /// The claim's key.
    pub key: String,
    /// Its limit.
    pub limit: Limit,
    /// The length of its lease.
    pub ttl_ms: u64,
    /// The number of its grant.
    pub number: u64,
    /// `rlock acquire` made the claim, so no process owns it.
    pub acquired: bool,
    /// Describes the owner, if it may pause.
    pub record: Option<String>,
}

/// A gate's file.
#[derive(Debug)]
pub struct ClaimFile {
    file: File,
    path: PathBuf,
}

impl ClaimFile {
    /// Creates a claim's gate, closed and locked shared. If that is impossible, the claim cannot be adopted.
    pub fn create(id: ClaimId) -> Option<Self> {
        let gate = Self::each(id, OpenOptions::new().create_new(true).mode(0o600)).next()?;
        // The umask must not lock this user's own adopters out.
        gate.file.set_permissions(Permissions::from_mode(0o600)).ok()?;
        if id.bits().is_multiple_of(SWEEP_EVERY) {
            sweep(gate.path.parent()?);
        }
        gate.lock(libc::F_RDLCK).then_some(gate)
    }

    /// The claim's gate, unlocked, if this user made one on this host.
    pub fn find(id: ClaimId) -> Option<Self> {
        Self::each(id, &mut OpenOptions::new()).next()
    }

    fn each(id: ClaimId, options: &mut OpenOptions) -> impl Iterator<Item = Self> {
        let name = file_name(id);
        FOLDERS.into_iter().filter_map(move |folder| Self::at(Path::new(folder).join(&name), options))
    }

    fn at(path: PathBuf, options: &mut OpenOptions) -> Option<Self> {
        let file = options.read(true).write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(&path).ok()?;
        let stat = file.metadata().ok()?;
        (stat.is_file() && stat.uid() == geteuid().as_raw()).then_some(Self { file, path })
    }

    /// This user's claims whose commands are paused, with the times since the grant and since the keeper marked the gate.
    pub fn paused() -> impl Iterator<Item = (ClaimId, ClaimInfo, [Duration; 2])> {
        // Listing /tmp could take long, and it is used only on hosts without /dev/shm.
        fs::read_dir(FOLDERS[0]).into_iter().flatten().flatten().filter_map(|entry| {
            let id = ClaimId::parse(entry.file_name().to_str()?.strip_prefix(PREFIX)?.rsplit('-').next()?)?;
            let stat = entry.metadata().ok().filter(|stat| stat.mode() & 0o777 == keeper::PAUSED_MODE)?;
            let marked = Duration::new(stat.ctime().try_into().ok()?, stat.ctime_nsec().try_into().ok()?);
            let gate = Self::find(id)?;
            let held = stat.modified().ok()?.elapsed().unwrap_or_default();
            let charter = gate.charter()?;
            (!gate.is_vacant()).then(|| (id, charter, [held, clock::wall().saturating_sub(marked)]))
        })
    }

    /// Admits adopters. A gate that cannot be written is removed, so that nested runs are refused instead of waiting.
    pub fn open(&self, charter: &ClaimInfo) {
        if !serde_json::to_vec(charter).is_ok_and(|text| self.file.write_all_at(&text, 0).is_ok()) {
            self.remove();
        }
    }

    /// The charter; `None` if the gate is closed.
    pub fn charter(&self) -> Option<ClaimInfo> {
        serde_json::from_slice(&self.text()?).ok()
    }

    /// The charter of a gate that is open or closing.
    pub(crate) fn kept_charter(&self) -> Option<ClaimInfo> {
        let mut text = self.text()?;
        *text.first_mut()? = OPEN;
        serde_json::from_slice(&text).ok()
    }

    fn text(&self) -> Option<Vec<u8>> {
        let length = usize::try_from(self.file.metadata().ok()?.len()).ok().filter(|length| *length > 0)?;
        // Room for a store whose name is a path of the greatest length, escaped.
        let mut text = vec![0; length.min(16 * 1024)];
        let length = self.file.read_at(&mut text, 0).ok()?;
        text.truncate(length);
        Some(text)
    }

    /// Keeps adopters out even if this process dies, but keeps the charter. Call it after [`Self::lock_all`].
    pub(crate) fn begin_closing(&self) -> io::Result<()> {
        if self.charter().is_none() {
            return Ok(());
        }
        // `ulimit -f 0` forbids the write.
        self.file.write_all_at(&[CLOSING], 0).or_else(|_| self.file.set_len(0))
    }

    /// Undoes [`Self::begin_closing`]; no drop may be on its way. Best effort: a closing gate only prevents adoption.
    pub(crate) fn reopen(&self) {
        if self.kept_charter().is_some() {
            let _ = self.file.write_all_at(&[OPEN], 0);
        }
    }

    /// Records that the store has answered. Best effort: the next `release` would only ask it again.
    pub(crate) fn finish_closing(&self) {
        let _ = self.file.set_len(0);
    }

    /// Locks the gate as an adopter and returns the charter. If the gate is closed, drop it.
    pub fn enter(&self) -> Option<ClaimInfo> {
        let by = BootInstant::now() + ENTER_TIMEOUT;
        while !self.lock(libc::F_RDLCK) {
            self.charter().filter(|_| BootInstant::now() < by)?;
            sleep(Duration::from_millis(1));
        }
        self.charter()
    }

    /// Unlocks the gate, for the keeper too.
    pub fn leave(self) {
        self.lock(libc::F_UNLCK);
    }

    /// Whether no process is inside at this instant.
    pub fn is_vacant(self) -> bool {
        self.lock(libc::F_WRLCK)
    }

    /// Closes all of `gates`, or none if one has an adopter: that adopter may yet nest a run on another of the keys.
    pub fn close_all(gates: &[&Self]) -> bool {
        Self::lock_all(gates) && gates.iter().all(|gate| gate.file.set_len(0).is_ok())
    }

    /// Locks all of `gates` exclusively, or none.
    pub(crate) fn lock_all(gates: &[&Self]) -> bool {
        let locked = gates.iter().take_while(|gate| gate.lock(libc::F_WRLCK)).count();
        if locked == gates.len() {
            return true;
        }
        for gate in &gates[..locked] {
            // An owner stays inside; `release` must not keep a second `release` out.
            gate.lock(if gate.charter().is_some_and(|charter| !charter.acquired) {
                libc::F_RDLCK
            } else {
                libc::F_UNLCK
            });
        }
        false
    }

    /// Protects the gate from the sweep for another lease. Best effort: a missing gate only prevents adoption.
    pub fn touch(&self) {
        let _ = self.file.set_modified(SystemTime::now());
    }

    /// Deletes the file. Best effort: the sweep gets the rest.
    pub fn remove(&self) {
        let _ = fs::remove_file(&self.path);
    }

    /// Whether the process `pid` has the claim's gate open. Goes by name, so that it also works across `sudo`.
    pub fn is_used_by(id: ClaimId, pid: Pid) -> bool {
        let name = file_name(id);
        let mut fds = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        fds.any(|fd| fs::read_link(fd.path()).is_ok_and(|path| path.ends_with(&name)))
    }

    /// Sets the lock on the whole file without blocking; false if another lock is in the way.
    fn lock(&self, kind: i32) -> bool {
        sys::set_file_lock(self.as_raw_fd(), kind)
    }
}

impl AsRawFd for ClaimFile {
    fn as_raw_fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }
}

fn file_name(id: ClaimId) -> String {
    format!("{PREFIX}{}-{id}", proc::boot_id().unwrap_or_default())
}

/// Removes this user's old gates: those of runs that could not release, and those of `acquire`, which outlive theirs.
fn sweep(folder: &Path) {
    let is_old = |stat: Metadata| stat.modified().is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED));
    let is_gate = |name: &str| name.starts_with(PREFIX) && name.rsplit('-').next().and_then(ClaimId::parse).is_some();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_gate)
            && entry.metadata().is_ok_and(is_old)
            && let Some(gate) = ClaimFile::at(entry.path(), &mut OpenOptions::new())
            && ClaimFile::close_all(&[&gate])
        {
            gate.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gate(folder: &Path, name: &str) -> ClaimFile {
        ClaimFile::at(folder.join(format!("{PREFIX}{name}-{}", ClaimId::from_bits(1))), OpenOptions::new().create(true))
            .unwrap()
    }

    fn opened(folder: &Path, name: &str) -> ClaimFile {
        let gate = gate(folder, name);
        gate.open(&ClaimInfo {
            store: "s".into(),
            key: "k".into(),
            limit: Limit::EXCLUSIVE,
            ttl_ms: 1,
            number: 7,
            acquired: false,
            record: None,
        });
        gate
    }

    #[test]
    fn one_adopter_keeps_all_gates_open_and_a_closed_gate_admits_nobody() {
        let folder = tempfile::tempdir().unwrap();
        let [a, b] = ["a", "b"].map(|name| opened(folder.path(), name));
        let adopter = gate(folder.path(), "b");
        assert_eq!(adopter.enter().unwrap().number, 7);
        assert!(!ClaimFile::close_all(&[&a, &b]));
        let second = gate(folder.path(), "a");
        assert!(second.enter().is_some());
        [adopter, second].into_iter().for_each(ClaimFile::leave);
        assert!(ClaimFile::close_all(&[&a, &b]));
        a.leave();
        assert!(gate(folder.path(), "a").enter().is_none() && gate(folder.path(), "b").enter().is_none());
    }

    #[test]
    fn a_closing_gate_admits_nobody_but_keeps_its_charter() {
        let folder = tempfile::tempdir().unwrap();
        let closing = opened(folder.path(), "a");
        let before = fs::read(&closing.path).unwrap();
        closing.begin_closing().unwrap();
        assert!(gate(folder.path(), "a").enter().is_none());
        assert_eq!(closing.kept_charter().unwrap().number, 7);
        // This is how every version decides whether a gate is open.
        assert!(serde_json::from_slice::<ClaimInfo>(&fs::read(&closing.path).unwrap()).is_err());
        closing.reopen();
        assert_eq!(fs::read(&closing.path).unwrap(), before);
        closing.finish_closing();
        closing.begin_closing().unwrap();
        closing.reopen();
        assert_eq!(fs::read(&closing.path).unwrap(), b"");
    }

    #[test]
    fn the_sweep_removes_only_gates_that_are_old_and_unlocked() {
        let folder = tempfile::tempdir().unwrap();
        let gates = ["old", "old and locked", "new"].map(|name| opened(folder.path(), name));
        gates[..2].iter().for_each(|gate| gate.file.set_modified(SystemTime::UNIX_EPOCH).unwrap());
        gates[1].enter().unwrap();
        sweep(folder.path());
        assert_eq!(gates.map(|gate| gate.path.exists()), [false, true, true]);
    }
}
