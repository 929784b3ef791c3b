//! Reading and validating a key's record. An unreadable record is an error, never a free key.

use super::fifo::Fifos;
use super::folder::{Access, Folder};
use super::location::USE_DEDICATED;
use super::path::{CLAIMS, KEYS};
use super::record::{NEWER, NOT_A_FILE, Record};
use super::saved::Saved;
use super::{Local, RECHECK};
use crate::clock::Boot;
use crate::key::Key;
use crate::store::Reply;
use crate::text::shown;

impl Local {
    /// Reads the record of a locked directory, and opens the FIFOs that show which of its claims are alive.
    pub(super) fn read(&self, folder: &Folder, access: Access) -> Reply<(Record, Fifos)> {
        let at = &self.location;
        match Record::read(&folder.fd, access == Access::Change) {
            Ok(record) => Ok((record, Fifos::open(&folder.root))),
            Err(NEWER) => Err(at.config("a newer rlock keeps its locks here; update this one")),
            Err(NOT_A_FILE) => Err(at.config(format!("cannot open a record: it is not rlock's, {USE_DEDICATED}"))),
            Err(errno) => Err(at.failed("open a record", errno)),
        }
    }

    /// Parses and validates a record. Of a record from an earlier boot, only the last token is kept.
    pub(super) fn decode(&mut self, dir: &Folder, record: &Record, key: Option<&Key>, fifos: &Fifos) -> Reply<Saved> {
        let (host, at) = (self.host()?, &self.location);
        let unreadable = |why: &str| {
            let (path, claims) = (at.quoted(&format!("{KEYS}/{}", dir.name)), at.quoted(CLAIMS));
            let advice = format!("remove that directory when nobody holds it (see: fuser -v {claims}/*)");
            format!("the record in {path} {why}, so its key may be held; {advice}")
        };
        if record.is_broken() {
            // At first, allow a retry: the directory may be halfway through being removed.
            let since = *self.broken.entry(dir.identity).or_insert_with(Boot::now);
            let why = unreadable("is gone or broken");
            return Err(if Boot::now() < since + RECHECK { at.unavailable(why) } else { at.config(why) });
        }
        self.broken.remove(&dir.identity);
        let saved: Saved = serde_json::from_slice(&record.text)
            .map_err(|error| at.config(unreadable(&format!("cannot be read: {error}"))))?;
        if !saved.is_sane() {
            return Err(at.config(unreadable("has numbers that are out of range")));
        }
        let stored = shown(&saved.key, 40);
        if let Some(key) = key.filter(|key| saved.key != key.as_str()) {
            return Err(at.config(format!("the key `{stored}` collides with `{}`; rename one of them", key.as_str())));
        }
        if saved.boot == host.boot {
            return Ok(saved);
        }
        let Some(live) = saved.live_claim(fifos) else { return Ok(Saved::new(&host, &saved.key, saved.state.number)) };
        Err(at.config(format!(
            "`{stored}` is in use under another boot id, probably by a container that shares this directory, so lease \
             times cannot be compared; give each its own directory, or use a server (who: fuser -v {})",
            at.quoted(&format!("{CLAIMS}/{}", live.id)),
        )))
    }
}
