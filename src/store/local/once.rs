//! The records of `--once`: for each key one file in `once`, with a line for each ID, in the order of their writing.
//!
//! A writer has the key's directory locked. It replaces the whole file, and flushes it to the disk before it answers.

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::fcntl::{OFlag, renameat};
use nix::unistd::{UnlinkatFlags, fsync, unlinkat};

use super::Local;
use super::client::key_dir::name_of;
use super::client::path::{READ_DIR, lstat, names_in};
use super::client::root::Root;
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::once::{self, JobRecord, KEPT_FOR};
use crate::store::{StoreError, StoreResult};
use crate::sys;

/// The subdirectory.
const ONCE: &str = "once";
/// How many bytes of a file are read: several times what its records can take.
const LONGEST: u64 = 8 << 20;

impl Local {
    pub(super) fn offer(&mut self, key: &Key, offer: &JobRecord, deadline: BootInstant) -> StoreResult<JobRecord> {
        let host = self.host()?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let text = self.read_once_file(&key_dir.root, key)?;
        let mut records = self.parse_once_file(key, &text)?;
        if let Some(stored) = records.iter().find(|stored| stored.id == offer.id && !offer.replaces(stored)) {
            return Ok(stored.clone());
        }
        // These records must be kept, so the only way to leave some of the disk to the locks is to refuse a new key.
        if text.is_empty() && !key_dir.root.has_room() {
            return Err(self.url.failed("keep the records of --once for another key", Errno::ENOSPC));
        }
        let now_ms = clock::wall_ms();
        let record = offer.dated(now_ms);
        records.retain(|other| other.id != record.id);
        records.push(record.clone());
        once::trim(&mut records, now_ms);
        replace(&key_dir.root, &key_dir.name, &records)
            .map_err(|error| self.url.failed("write the records of --once", sys::errno_of(&error)))?;
        if record.done {
            self.warning = self.url.forgets_at_reboot();
        }
        Ok(record)
    }

    /// Most runs find their ID done, and need not parse the other lines. An offer does.
    pub(super) fn read_once_record(&mut self, key: &Key, id: &str) -> StoreResult<Option<JobRecord>> {
        let Some(root) = self.root(false)? else { return Ok(None) };
        let text = self.read_once_file(&root, key)?;
        let id_member = format!(r#""id":{},"#, serde_json::Value::from(id));
        let line = text.lines().rfind(|line| line.contains(&id_member));
        Ok(self.parse_once_file(key, line.unwrap_or_default())?.pop())
    }

    pub(super) fn read_once_records(&mut self, key: &Key) -> StoreResult<Vec<JobRecord>> {
        let Some(root) = self.root(false)? else { return Ok(Vec::new()) };
        self.parse_once_file(key, &self.read_once_file(&root, key)?)
    }

    fn read_once_file(&self, root: &Root, key: &Key) -> StoreResult<String> {
        let failed = self.url.cannot("read the records of --once");
        let file = match root.dir(ONCE).and_then(|dir| root.sharing.open_file(&dir, &name_of(key), OFlag::O_RDONLY)) {
            Err(Errno::ENOENT) => return Ok(String::new()),
            opened => opened.map_err(&failed)?.0,
        };
        let mut bytes = Vec::new();
        file.take(LONGEST).read_to_end(&mut bytes).map_err(|error| failed(sys::errno_of(&error)))?;
        String::from_utf8(bytes).ok().filter(|text| !text.is_empty()).ok_or_else(|| self.unreadable(key))
    }

    /// A line that cannot be read may be the success of any ID.
    fn parse_once_file(&self, key: &Key, text: &str) -> StoreResult<Vec<JobRecord>> {
        text.lines().map(JobRecord::parse).collect::<Option<_>>().ok_or_else(|| self.unreadable(key))
    }

    fn unreadable(&self, key: &Key) -> StoreError {
        let path = self.url.quoted(&format!("{ONCE}/{}", name_of(key)));
        let what = "the records of --once are damaged, or those of a newer rlock";
        self.url.config(format!("{what}; upgrade, or let every ID of this key run again: rm {path}"))
    }
}

fn replace(root: &Root, name: &str, records: &[JobRecord]) -> io::Result<()> {
    root.create_dir(ONCE)?;
    let (dir, _) = root.sharing.open_dir(&root.fd, ONCE, READ_DIR)?;
    let draft = format!(".{name}");
    // A killed writer may have left one.
    remove(&dir, &draft);
    let (mut file, _) = root.sharing.open_file(&dir, &draft, OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL)?;
    let text: String = records.iter().map(|record| record.to_json() + "\n").collect();
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).inspect_err(|_| remove(&dir, &draft))?;
    renameat(&dir, draft.as_str(), &dir, name)?;
    Ok(fsync(&dir)?)
}

fn remove(dir: &OwnedFd, name: &str) {
    let _ = unlinkat(dir, name, UnlinkatFlags::NoRemoveDir);
}

/// Removes the files that have expired. Best effort: a later sweep gets the rest.
pub(super) fn sweep(root: &Root) {
    let Ok(dir) = root.dir(ONCE) else { return };
    let oldest = clock::wall().saturating_sub(KEPT_FOR).as_secs().cast_signed();
    for name in names_in(&dir, ".").unwrap_or_default() {
        if lstat(&dir, &name).is_some_and(|stat| stat.st_mtime < oldest) {
            remove(&dir, &name);
        }
    }
}
