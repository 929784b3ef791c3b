//! Reading, validating and writing a key's record. An unreadable record is an error, never a free key.

use super::fifo::Fifos;
use super::folder::{Access, Folder};
use super::newer::Newer;
use super::path::{CLAIMS, KEYS};
use super::record::{Record, SELF_CONTAINED, WITH_QUEUE};
use super::saved::Saved;
use super::{Local, RECHECK, queue};
use crate::clock::Boot;
use crate::key::Key;
use crate::store::Reply;
use crate::text::shown;

/// What a valid record holds.
pub(super) enum Decoded {
    Known(Saved),
    /// A later layout that is still in force.
    Foreign(Newer),
}

impl Local {
    /// Reads the record of a locked directory, along with the FIFOs that show which of its claims are alive.
    pub(super) fn read(&self, folder: &Folder, access: Access) -> Reply<(Record, Fifos)> {
        let record = Record::read(&folder.fd, folder.root.sharing, access == Access::Change);
        Ok((record.map_err(self.location.cannot("open a record"))?, Fifos::new(&folder.root)))
    }

    /// Replaces `record` by `saved`, unless they are equal. If `may_grow`, also reserves the room to grant all waiters,
    /// so that a release needs no disk space.
    pub(super) fn write(&self, folder: &Folder, mut record: Record, saved: &Saved, may_grow: bool) -> Reply<()> {
        let (text, backlog) = (saved.encode(), saved.backlog.as_ref().filter(|backlog| !backlog.is_empty()));
        if text == record.frame.text {
            return Ok(());
        }
        let (layout, spare) = backlog.map_or((SELF_CONTAINED, 0), |backlog| (WITH_QUEUE, backlog.bytes()));
        let written = record.write(&folder.fd, layout, &text, if may_grow { spare } else { 0 });
        written.map_err(self.location.cannot("write a record"))?;
        if (record.frame.layout, layout) == (WITH_QUEUE, SELF_CONTAINED) {
            queue::discard(folder);
        }
        Ok(())
    }

    /// Parses and validates a record. Of a record from an earlier boot, and of an expired one in a later layout,
    /// only the last token is kept.
    pub(super) fn decode(&mut self, dir: &Folder, record: &Record, key: Option<&Key>, fifos: &Fifos) -> Reply<Decoded> {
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
        let mut saved = match record.frame.is_newer().then(|| Newer::read(&record.frame, &host)) {
            Some(newer) if newer.has_expired() => Saved::new(&host, &newer.key.unwrap_or_default(), newer.number),
            Some(newer) => return Ok(Decoded::Foreign(newer)),
            None => Saved::parse(&record.frame.text)
                .map_err(|error| at.config(unreadable(&format!("cannot be read: {error}"))))?,
        };
        if !saved.is_sane() {
            return Err(at.config(unreadable("has numbers that are out of range")));
        }
        let stored = shown(&saved.key, 40);
        if let Some(key) = key.filter(|key| saved.key != key.as_str()) {
            return Err(at.config(format!("the key `{stored}` collides with `{}`; rename one of them", key.as_str())));
        }
        if saved.boot == host.boot {
            return Ok(Decoded::Known(saved));
        }
        queue::load_all(dir, &mut saved).map_err(at.cannot("read the queue"))?;
        let Some(live) = saved.live_claim(fifos) else {
            return Ok(Decoded::Known(Saved::new(&host, &saved.key, saved.state.number)));
        };
        Err(at.config(format!(
            "`{stored}` is in use under another boot id, probably by a container that shares this directory, so lease \
             times cannot be compared; give each its own directory, or use a server (who: fuser -v {})",
            at.quoted(&format!("{CLAIMS}/{}", live.id)),
        )))
    }
}
