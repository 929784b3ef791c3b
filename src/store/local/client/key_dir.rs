//! A key's directory: named after the key, locked for one operation at a time, removed once the key is idle.
//!
//! The directory is created under a temporary name and renamed once it contains a state file. A directory without a
//! state file is therefore always damaged, never merely unused. Nothing here is synced, so a power cut causes such
//! damage too. An empty file named after the boot id shows whether anybody can have held the key since the reboot.

use std::fmt::Write as _;
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg, OFlag, renameat};
use nix::poll::PollFlags;
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::host::Host;
use super::path::{FileId, KEYS, READ_DIR, file_id, is_stale, lstat, names_in};
use super::root::Root;
use super::sharing::temporary_name;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::store::local::layout::state_file::StateFile;
use crate::store::local::url::LocalUrl;
use crate::store::policy::fnv1a;
use crate::store::{StoreError, StoreResult};
use crate::text;

/// The name prefix of an empty file which shows that the key was used in a boot. The boot id follows.
const BOOT: &str = ".boot-";
/// The maximum length of a directory name; file systems allow 255 bytes. Longer names are cut and end in the key's
/// hash.
const LONGEST_NAME: usize = 200;

/// Whether a directory is locked shared, to read, or exclusively, to write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store::local) enum DirAccess {
    Read,
    Write,
}

pub(super) type Locked = Flock<OwnedFd>;

/// A locked directory.
pub(in crate::store::local) struct KeyDir {
    pub(in crate::store::local) root: Arc<Root>,
    pub(in crate::store::local) name: String,
    pub(in crate::store::local) fd: Locked,
    pub(in crate::store::local) identity: FileId,
}

impl KeyDir {
    /// Creates the directory `name` with `first` as its state. Losing a race with a creation or removal is not an
    /// error.
    pub(in crate::store::local) fn create(url: &LocalUrl, root: &Root, name: &str, first: &[u8]) -> StoreResult<()> {
        let sharing = root.sharing;
        let created = root.create_dir(KEYS).and_then(|keys| {
            let draft = temporary_name();
            sharing.create_dir(&keys, &draft)?;
            let (fd, _) = sharing.open_dir(&keys, &draft, READ_DIR)?;
            let written = StateFile::create(&fd, sharing, first);
            let named = written.and_then(|()| renameat(&keys, draft.as_str(), &keys, name));
            named.inspect_err(|_| remove(&keys, &draft, &fd))
        });
        match created {
            Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOENT) => Ok(()),
            created => created.map_err(url.cannot("create a key's directory")),
        }
    }

    /// Locks the directory `name` for writing, without a deadline and without a thread.
    pub(in crate::store::local) fn await_lock(root: &Root, name: &str) -> nix::Result<Locked> {
        let keys = root.dir(KEYS)?;
        let (fd, stat) = root.sharing.open_dir(&keys, name, READ_DIR)?;
        let locked = Flock::lock(fd, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
        if file_id(&keys, name) == Some((stat.st_dev, stat.st_ino)) { Ok(locked) } else { Err(Errno::ENOENT) }
    }

    /// Opens a regular file in the directory. With `O_CREAT`, a new one gets the mode that the store's users need.
    pub(in crate::store::local) fn open(&self, name: &str, access: OFlag) -> nix::Result<File> {
        self.root.sharing.open_file(&self.fd, name, access).map(|(file, _)| file)
    }

    /// Whether the key has been used since this boot, as noted by [`Self::note_use`].
    pub(in crate::store::local) fn is_used_in(&self, host: &Host) -> bool {
        lstat(&self.fd, &format!("{BOOT}{}", host.boot)).is_some()
    }

    /// Like [`Self::is_used_in`], for the directory `name`, which need not be locked or exist.
    pub(in crate::store::local) fn was_used_in(root: &Root, name: &str, host: &Host) -> bool {
        lstat(&root.fd, &format!("{KEYS}/{name}/{BOOT}{}", host.boot)).is_some()
    }

    /// Creates the empty file which shows that the key was used in this boot. Call it only once the state file is
    /// intact. Best effort: every operation tries again.
    pub(in crate::store::local) fn note_use(&self, host: &Host) {
        let name = format!("{BOOT}{}", host.boot);
        let is_sticky = lstat(&self.fd, &name).is_some_and(|stat| stat.st_mode & Mode::S_ISVTX.bits() != 0);
        // Opening the file of an earlier release makes it sticky.
        if is_sticky || self.open(&name, OFlag::O_RDONLY).err() != Some(Errno::ENOENT) {
            return;
        }
        for earlier in names_in(&self.fd, ".").unwrap_or_default().iter().filter(|name| name.starts_with(BOOT)) {
            let _ = unlinkat(&*self.fd, earlier.as_str(), UnlinkatFlags::NoRemoveDir);
        }
        let _ = self.open(&name, OFlag::O_RDWR | OFlag::O_CREAT);
    }

    /// Removes the directory and all its files. Processes that are waiting for the lock notice and start over.
    pub(in crate::store::local) fn remove(self) {
        // Rename first, so that a kill cannot leave the key without a state file.
        let trash = temporary_name();
        if let Ok(keys) = self.root.dir(KEYS)
            && renameat(&keys, self.name.as_str(), &keys, trash.as_str()).is_ok()
        {
            remove(&keys, &trash, &self.fd);
        }
    }

    /// Removes the temporary directories of processes that were killed.
    pub(in crate::store::local) fn sweep(root: &Root) {
        let Ok(keys) = root.dir(KEYS) else { return };
        let names = names_in(&keys, ".").unwrap_or_default();
        for name in names.iter().filter(|name| name.starts_with('.') && is_stale(&keys, name)) {
            let Ok((fd, _)) = root.sharing.open_dir(&keys, name, READ_DIR) else { continue };
            remove(&keys, name, &fd);
        }
    }

    /// The directory names of all keys.
    pub(in crate::store::local) fn names(root: Option<&Root>, url: &LocalUrl) -> StoreResult<Vec<String>> {
        match root.map(|root| names_in(&root.dir(KEYS)?, ".")) {
            None | Some(Err(Errno::ENOENT)) => Ok(Vec::new()),
            Some(Err(errno)) => Err(url.failed("list the keys", errno)),
            Some(Ok(names)) => Ok(names.into_iter().filter(|name| !name.starts_with('.')).collect()),
        }
    }

    /// Returns the device and inode of the key's current directory.
    pub(in crate::store::local) fn identity_of(root: &Root, key: &Key) -> Option<FileId> {
        file_id(&root.fd, &format!("{KEYS}/{}", name_of(key)))
    }
}

fn remove(parent: &OwnedFd, name: &str, fd: &OwnedFd) {
    // Ignore errors: the directory has a temporary name, so leftovers block no key.
    for file in names_in(fd, ".").unwrap_or_default() {
        let _ = unlinkat(fd, file.as_str(), UnlinkatFlags::NoRemoveDir);
    }
    let _ = unlinkat(parent, name, UnlinkatFlags::RemoveDir);
}

/// [`poll::wait`], with cancellation as an error.
pub(in crate::store::local) fn wait(
    fds: &[(&dyn AsFd, PollFlags)],
    cancel: &Cancel,
    until: BootInstant,
) -> StoreResult<Woken> {
    match poll::wait(fds, cancel, until) {
        Woken::Cancelled => Err(StoreError::cancelled()),
        woken => Ok(woken),
    }
}

/// The name of a key's directory: the key, percent-encoded. The lower-case hex digits are part of the stored format.
pub(in crate::store::local) fn name_of(key: &Key) -> String {
    let mut name = String::new();
    for byte in key.as_str().bytes() {
        if byte.is_ascii_alphanumeric() || b"-_:".contains(&byte) || byte == b'.' && !name.is_empty() {
            name.push(char::from(byte));
        } else {
            let _ = write!(name, "%{byte:02x}");
        }
    }
    if name.len() > LONGEST_NAME {
        // Leave room for a tilde, which only truncated names contain, and a hash of 16 digits.
        name.truncate(LONGEST_NAME - 17);
        let _ = write!(name, "~{:016x}", fnv1a(key.as_str().bytes().map(u64::from)));
    }
    name
}

/// Decodes a name made by [`name_of`] back into the key. Returns `None` if the name was truncated.
pub(in crate::store::local) fn key_in(name: &str) -> Option<String> {
    if name.contains('~') { None } else { text::decode(name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> String {
        name_of(&Key::parse(text).unwrap())
    }

    #[test]
    fn every_key_has_a_distinct_valid_file_name() {
        assert_eq!(name("job:backup"), "job:backup");
        for (key, wanted) in [("a b/c", "a%20b%2fc"), (".", "%2e"), ("..", "%2e."), ("ü~%", "%c3%bc%7e%25")] {
            assert_eq!(name(key), wanted);
        }
        let long = ["x".repeat(512), "x".repeat(511), "ü".repeat(256), format!("{}y", "x".repeat(511))];
        let mut names: Vec<_> = long.iter().map(|key| name(key)).collect();
        assert!(names.iter().all(|name| name.len() == LONGEST_NAME), "{names:?}");
        names.dedup();
        assert_eq!(names.len(), long.len());
    }
}
