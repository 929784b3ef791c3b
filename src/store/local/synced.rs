//! Files that must survive a power cut: one for each key, in a subdirectory of the store.
//!
//! A key has one writer at a time. It replaces the whole file, and flushes it to the disk before it answers.

use std::io::{Read as _, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, renameat};
use nix::sys::stat::{Mode, fstat};
use nix::unistd::{UnlinkatFlags, fsync, unlinkat};

use super::client::path::{READ_DIR, lstat, names_in};
use super::client::root::Root;
use crate::{clock, sys};

/// The size limit of a synced file in bytes: several times the size of the largest valid file.
const LONGEST: u64 = 8 << 20;

/// A subdirectory with one file per key, where every write is synced to the disk.
pub(super) struct SyncedFiles {
    directory: &'static str,
    /// How long a file outlives its last change.
    kept_for: Duration,
}

impl SyncedFiles {
    pub(super) const fn new(directory: &'static str, kept_for: Duration) -> Self {
        Self { directory, kept_for }
    }

    /// The path of the file `name` within the store.
    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    /// Lists the file names, without temporary files.
    pub(super) fn list(&self, root: &Root) -> nix::Result<Vec<String>> {
        match root.dir(self.directory).and_then(|dir| names_in(&dir, ".")) {
            Err(Errno::ENOENT) => Ok(Vec::new()),
            names => Ok(names?.into_iter().filter(|name| !name.starts_with('.')).collect()),
        }
    }

    /// Reads the file `name`. Returns `None` if it does not exist.
    pub(super) fn read(&self, root: &Root, name: &str) -> nix::Result<Option<Vec<u8>>> {
        let file = match root.dir(self.directory).and_then(|dir| root.sharing.open_file(&dir, name, OFlag::O_RDONLY)) {
            Err(Errno::ENOENT) => return Ok(None),
            opened => opened?.0,
        };
        let mut bytes = Vec::new();
        file.take(LONGEST).read_to_end(&mut bytes).map_err(|error| sys::errno_of(&error))?;
        Ok(Some(bytes))
    }

    /// Replaces the file `name` atomically and syncs it. Refuses a new file on a nearly full disk: these files cannot
    /// be evicted, and locks need the remaining space.
    pub(super) fn replace(&self, root: &Root, name: &str, text: &[u8]) -> nix::Result<()> {
        if text.len() as u64 > LONGEST {
            return Err(Errno::EFBIG);
        }
        let is_new = lstat(&root.fd, &self.path(name)).is_none();
        if is_new && !root.has_room() {
            return Err(Errno::ENOSPC);
        }
        root.create_dir(self.directory)?;
        if is_new {
            // Sync the ancestors before creating the file, so that the next writer repeats this step after a kill.
            sync_path(&root.fd);
        }
        let (dir, _) = root.sharing.open_dir(&root.fd, self.directory, READ_DIR)?;
        let draft = format!(".{name}");
        // A killed writer may have left a temporary file behind.
        remove(&dir, &draft);
        let (mut file, _) = root.sharing.open_file(&dir, &draft, OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL)?;
        let written = file.write_all(text).map_err(|error| sys::errno_of(&error));
        written.and_then(|()| sync(&file)).inspect_err(|_| remove(&dir, &draft))?;
        renameat(&dir, draft.as_str(), &dir, name)?;
        sync(&dir)
    }

    /// Like [`Self::replace`], unless `text` is empty or the file already has it.
    pub(super) fn update(&self, root: &Root, name: &str, text: &[u8]) -> nix::Result<()> {
        let is_needless = text.is_empty() || self.read(root, name)?.is_some_and(|stored| stored == text);
        if is_needless { Ok(()) } else { self.replace(root, name, text) }
    }

    /// Removes the files that have expired. Best effort: a later sweep gets the rest.
    pub(super) fn sweep(&self, root: &Root) {
        let Ok(dir) = root.dir(self.directory) else { return };
        let oldest = clock::wall().saturating_sub(self.kept_for).as_secs().cast_signed();
        for name in names_in(&dir, ".").unwrap_or_default() {
            if lstat(&dir, &name).is_some_and(|stat| stat.st_mtime < oldest) {
                remove(&dir, &name);
            }
        }
    }
}

fn sync(file: impl AsFd) -> nix::Result<()> {
    #[cfg(test)]
    super::power_cut_tests::note_sync(&file);
    fsync(file)
}

/// Syncs `directory` and its ancestors on the same file system, since a run that syncs nothing may have created them.
/// Stops at a directory that cannot be opened, which rlock cannot have created.
fn sync_path(directory: &OwnedFd) {
    let open = |at: &OwnedFd, name| {
        let fd = openat(at, name, READ_DIR, Mode::empty()).ok()?;
        fstat(&fd).ok().map(|stat| (fd, stat))
    };
    let mut next = open(directory, ".");
    while let Some((fd, stat)) = next {
        let _ = sync(&fd);
        next = open(&fd, "..").filter(|(_, above)| above.st_dev == stat.st_dev && above.st_ino != stat.st_ino);
    }
}

fn remove(dir: &OwnedFd, name: &str) {
    let _ = unlinkat(dir, name, UnlinkatFlags::NoRemoveDir);
}
