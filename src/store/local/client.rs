//! Access to the store's directories: opening the root, and locking a key's directory.

pub(super) mod flock;
pub(super) mod host;
pub(super) mod key_dir;
pub(super) mod path;
mod resume;
pub(super) mod root;
pub(super) mod sharing;

use std::sync::Arc;

use nix::errno::Errno;

use self::flock::flock;
use self::host::Host;
use self::key_dir::{DirAccess, KeyDir, name_of};
use self::path::{KEYS, READ_DIR, file_id};
use self::root::Root;
use super::Local;
use super::layout::saved::Saved;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::{StoreError, StoreResult};

impl Local {
    /// Returns the cached boot id and clock offset. Call it before opening anything else: descriptors may be scarce.
    pub(super) fn host(&mut self) -> StoreResult<Host> {
        let host = self.host.map_or_else(|| Host::read(&self.url), Ok)?;
        Ok(*self.host.insert(host))
    }

    /// Returns the store's directory. Reuses the open descriptor if it is still valid, or else calls
    /// [`LocalUrl::open`].
    pub(super) fn root(&mut self, create: bool) -> StoreResult<Option<Arc<Root>>> {
        self.root.take_if(|root| !root.is_at(&self.url));
        if self.root.is_none() {
            self.root = self.url.open(create)?.map(Arc::new);
        }
        Ok(self.root.clone())
    }

    /// Opens and locks the directory `name`, if it exists.
    pub(super) fn lock(&mut self, name: &str, access: DirAccess, deadline: BootInstant) -> StoreResult<Option<KeyDir>> {
        if self.cancel.is_fired() {
            return Err(StoreError::cancelled());
        }
        loop {
            let Some(root) = self.root(false)? else { return Ok(None) };
            let url = &self.url;
            let opened = root.dir(KEYS).and_then(|keys| Ok((root.sharing.open_dir(&keys, name, READ_DIR)?, keys)));
            let ((fd, stat), parent) = match opened {
                Err(Errno::ENOENT) => return Ok(None),
                opened => opened.map_err(|errno| url.failed(&format!("open {KEYS}/{name}"), errno))?,
            };
            let identity = (stat.st_dev, stat.st_ino);
            let fd = flock(url, fd, identity, access, deadline, &self.cancel, &mut self.queued)?;
            // The directory may have been removed or replaced while we waited.
            if file_id(&parent, name) == Some(identity) {
                return Ok(Some(KeyDir { root, name: name.to_owned(), fd, identity }));
            }
        }
    }

    pub(super) fn lock_or_create(&mut self, key: &Key, deadline: BootInstant, host: &Host) -> StoreResult<KeyDir> {
        let name = name_of(key);
        loop {
            if let Some(key_dir) = self.lock(&name, DirAccess::Write, deadline)? {
                return Ok(key_dir);
            }
            if let Some(root) = self.root(true)? {
                self.make_room(&root, key, deadline);
                KeyDir::create(&self.url, &root, &name, &Saved::new(host, key.as_str(), 0).encode())?;
            }
            if deadline.left().is_zero() {
                return Err(self.url.unavailable("the directory keeps being removed; find out what removes it"));
            }
        }
    }
}
