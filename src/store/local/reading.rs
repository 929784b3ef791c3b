//! What the record of a key says, and what is said where it cannot be read: never that the key is free.

use super::fifo::{self, Fifos};
use super::folder::{Access, Folder};
use super::host::Host;
use super::record::{NEWER, NO_FILE, Record};
use super::saved::Saved;
use super::{Local, NOTICE};
use crate::clock::Boot;
use crate::key::Key;
use crate::store::{Reply, StoreError};
use crate::text::{quoted, shown};

impl Local {
    pub(super) fn read(&self, folder: &Folder, want: Access) -> Reply<Record> {
        Record::read(folder.fd(), want == Access::Change).map_err(|errno| match errno {
            NEWER => {
                StoreError::Config(format!("{}: a newer rlock keeps its locks here; update this one", self.location))
            }
            NO_FILE => StoreError::Config(format!(
                "{}: what is not rlock's stands where a record should be; name a directory of rlock's own",
                self.location
            )),
            errno => self.location.failed("cannot open a record", errno),
        })
    }

    /// What a record says now: of another boot only its number is left, unless somebody has outlived that.
    pub(super) fn saved(
        &mut self,
        folder: &Folder,
        record: &Record,
        key: Option<&Key>,
        host: &Host,
        fifos: &Fifos,
    ) -> Reply<Saved> {
        let name = key.map_or("", Key::as_str);
        if record.is_broken() {
            return Err(self.broken(folder)?);
        }
        let saved: Saved = serde_json::from_slice(&record.text)
            .map_err(|error| self.unreadable(folder, &format!("cannot be read: {error}")).unwrap_or_else(|why| why))?;
        if !saved.is_sane() {
            return Err(self.unreadable(folder, "has numbers that no rlock writes")?);
        }
        if key.is_some_and(|key| saved.key != key.as_str()) {
            let other = shown(&saved.key, 40);
            return Err(StoreError::Config(format!(
                "{}: the key `{other}` stands where `{name}` would; give one of them another name",
                self.location
            )));
        }
        if saved.boot == host.boot {
            return Ok(saved);
        }
        match saved.survivor(fifos) {
            None => Ok(Saved::new(host, &saved.key, saved.state.number)),
            Some(entry) => Err(StoreError::Config(format!(
                "{}: `{}` is in use under another boot id, as of a container that shares this directory, and its times \
                 cannot be told from here; give each a directory of its own, or name a server (who: fuser -v {})",
                self.location,
                shown(&saved.key, 40),
                quoted(&fifo::path(self.location.path()?, entry.id)),
            ))),
        }
    }

    /// A directory whose record is gone may be one that is being removed, which takes a moment.
    fn broken(&mut self, folder: &Folder) -> Reply<StoreError> {
        let since = *self.broken.entry(folder.identity).or_insert_with(Boot::now);
        let trouble = self.unreadable(folder, "is gone or broken")?;
        Ok(match trouble {
            StoreError::Config(text) if !(since + NOTICE).left().is_zero() => StoreError::Unavailable(text),
            trouble => trouble,
        })
    }

    /// Whoever holds the key still holds it, and nobody can tell who that is.
    fn unreadable(&self, folder: &Folder, why: &str) -> Reply<StoreError> {
        let (at, claims) = (folder.shown(&self.location)?, fifo::folder(self.location.path()?));
        let (at, claims) = (quoted(&at), quoted(&claims));
        Ok(StoreError::Config(format!(
            "{}: the record in {at} {why}, so its key may be held; remove that directory when nobody holds it (see: \
             fuser -v {claims}/*)",
            self.location
        )))
    }
}
