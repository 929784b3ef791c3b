//! The records of `--once`: for each key one synced file, with a line for each ID, in the order of their writing.

use std::collections::HashMap;

use super::Local;
use super::client::key_dir::{KeyDir, name_of};
use super::client::root::Root;
use super::mirror::task::MirrorTask;
use super::synced::SyncedFiles;
use super::url::LocalUrl;
use crate::clock::{self, BootInstant};
use crate::job::once::{self, KEPT_FOR, OnceRecord};
use crate::key::Key;
use crate::store::{StoreError, StoreResult};

pub(super) const ONCE: SyncedFiles = SyncedFiles::new("once", KEPT_FOR);

impl Local {
    pub(super) fn offer(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        let host = self.host()?;
        let is_same_attempt = |stored: &OnceRecord| stored.id == offer.id && stored.claim == offer.claim;
        // Skip reading the store's mirror if this attempt's start is stored: storing it has already merged the
        // copy into the store.
        let has_started =
            self.url.mirror.is_some() && self.own_records(key, &offer.claim.to_string())?.iter().any(is_same_attempt);
        let mirrored = if has_started { Vec::new() } else { self.mirrored_records(key, "", deadline)? };
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let records = merged(mirrored, self.own_records(key, "")?);
        let record = match records.iter().find(|stored| stored.id == offer.id) {
            Some(stored) if !offer.replaces(stored) => return Ok(stored.clone()),
            // This is a retry after a slow write to the store's mirror. Keep the record's stored date, or it
            // would have to be copied again.
            Some(stored) if has_started && stored.rank() == offer.rank() => stored.clone(),
            _ => self.add_record(&key_dir, records, offer)?,
        };
        drop(key_dir);
        let caveat = self.make_durable(MirrorTask::CopyOnce { name: name_of(key) }, deadline)?;
        if record.done {
            self.warning = caveat.map(|caveat| format!("the success is recorded {caveat}"));
        }
        Ok(record)
    }

    /// Writes the key's `records`, with `offer` replacing any record of its ID. Returns the offer as it was stored.
    fn add_record(
        &self,
        key_dir: &KeyDir,
        mut records: Vec<OnceRecord>,
        offer: &OnceRecord,
    ) -> StoreResult<OnceRecord> {
        let is_new = records.is_empty();
        let record = offer.dated(clock::wall_ms());
        records.retain(|other| other.id != record.id);
        records.push(record.clone());
        let action = if is_new { "keep the records of --once for another key" } else { "write the records of --once" };
        ONCE.replace(&key_dir.root, &key_dir.name, text_of(records).as_bytes()).map_err(self.url.cannot(action))?;
        Ok(record)
    }

    pub(super) fn import_once(&mut self, key: &Key, imported: &[OnceRecord], deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let mirrored = self.mirrored_records(key, "", deadline)?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let text = text_of(once::merge::merged(&merged(mirrored, self.own_records(key, "")?), imported));
        ONCE.replace(&key_dir.root, &key_dir.name, text.as_bytes())
            .map_err(self.url.cannot("write the records of --once"))?;
        drop(key_dir);
        let caveat = self.make_durable(MirrorTask::CopyOnce { name: name_of(key) }, deadline)?;
        self.warning = caveat.map(|caveat| format!("the IDs are recorded {caveat}"));
        Ok(())
    }

    /// Reads the record for `id`. Parses only that ID's line, since most runs find their ID done and need no other.
    /// Writing a record parses all lines.
    pub(super) fn read_once_record(
        &mut self,
        key: &Key,
        id: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<OnceRecord>> {
        let id_member = format!(r#""id":{},"#, serde_json::Value::from(id));
        let own = self.own_records(key, &id_member)?;
        let mirrored = self.mirrored_records(key, &id_member, deadline)?;
        if own.last().map(OnceRecord::rank) > mirrored.last().map(OnceRecord::rank) {
            // Update the store's mirror now: the record's writer could not,
            // and a run that finds its ID done writes nothing.
            self.plan_task(MirrorTask::CopyOnce { name: name_of(key) });
            self.update_mirror(deadline);
        }
        Ok(merged(mirrored, own).pop())
    }

    pub(super) fn read_once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        let own = self.own_records(key, "")?;
        Ok(merged(self.mirrored_records(key, "", deadline)?, own))
    }

    /// The store's records whose lines contain `part`.
    fn own_records(&mut self, key: &Key, part: &str) -> StoreResult<Vec<OnceRecord>> {
        self.root(false)?.map_or(Ok(Vec::new()), |root| read(&self.url, &root, &name_of(key), part))
    }

    /// Reads the key's `--once` records whose lines contain `part` from the store's mirror.
    fn mirrored_records(&mut self, key: &Key, part: &str, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        let name = name_of(key);
        let part = part.to_owned();
        self.read_mirror(deadline, move |url, root| read(url, root, &name, &part))
    }
}

/// Merges the `--once` records of the file `name` in the store and in its mirror, and encodes them as a file.
pub(super) fn merged_text(
    (url, root): (&LocalUrl, &Root),
    (mirror_url, mirror): (&LocalUrl, &Root),
    name: &str,
) -> StoreResult<String> {
    Ok(text_of(merged(read(mirror_url, mirror, name, "")?, read(url, root, name, "")?)))
}

/// Encodes `records` as JSON lines, leaving out expired and excess records.
fn text_of(mut records: Vec<OnceRecord>) -> String {
    once::trim(&mut records, clock::wall_ms());
    records.iter().map(|record| record.to_json() + "\n").collect()
}

/// Reads the records whose lines contain `part`. An unparsable line is an error, since it may be any ID's success.
fn read(url: &LocalUrl, root: &Root, name: &str, part: &str) -> StoreResult<Vec<OnceRecord>> {
    let Some(bytes) = ONCE.read(root, name).map_err(url.cannot("read the records of --once"))? else {
        return Ok(Vec::new());
    };
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.is_empty());
    let records =
        text.and_then(|text| text.lines().filter(|line| line.contains(part)).map(OnceRecord::parse).collect());
    records.ok_or_else(|| {
        let what = "the records of --once are damaged, or those of a newer rlock";
        url.config(format!(
            "{what}; upgrade, or let every ID of this key run again: rm {}",
            url.quoted(&ONCE.path(name))
        ))
    })
}

/// Returns an error for each file of `--once` records that cannot be read.
pub(super) fn damage(url: &LocalUrl, root: &Root) -> Vec<StoreError> {
    ONCE.list(root).iter().flatten().filter_map(|name| read(url, root, name, "").err()).collect()
}

/// Merges the `--once` records of the store and its mirror, keeping the more advanced record of each ID. They can
/// diverge after a reboot, if a run without access to the mirror has started a new file.
fn merged(mut mirrored: Vec<OnceRecord>, mut own: Vec<OnceRecord>) -> Vec<OnceRecord> {
    let ranks = |records: &[OnceRecord]| -> HashMap<_, _> {
        records.iter().map(|record| (record.id.clone(), record.rank())).collect()
    };
    if mirrored.is_empty() {
        return own;
    }
    let own_ranks = ranks(&own);
    mirrored.retain(|record| own_ranks.get(&record.id).is_none_or(|rank| *rank < record.rank()));
    let mirrored_ranks = ranks(&mirrored);
    own.retain(|record| !mirrored_ranks.contains_key(&record.id));
    mirrored.extend(own);
    mirrored
}
