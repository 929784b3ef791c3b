//! The records of `--once`: for each key one synced file, with a line for each ID, in the order of their writing.

use std::collections::HashMap;

use super::Local;
use super::client::key_dir::name_of;
use super::client::root::Root;
use super::synced::SyncedFiles;
use super::url::LocalUrl;
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::once::{self, JobRecord, KEPT_FOR};
use crate::store::{StoreError, StoreResult};

pub(super) const ONCE: SyncedFiles = SyncedFiles::new("once", KEPT_FOR);

impl Local {
    pub(super) fn offer(&mut self, key: &Key, offer: &JobRecord, deadline: BootInstant) -> StoreResult<JobRecord> {
        let host = self.host()?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let mut records = self.read_once_records(key)?;
        if let Some(stored) = records.iter().find(|stored| stored.id == offer.id && !offer.replaces(stored)) {
            return Ok(stored.clone());
        }
        let is_new = records.is_empty();
        let now_ms = clock::wall_ms();
        let record = offer.dated(now_ms);
        records.retain(|other| other.id != record.id);
        records.push(record.clone());
        once::trim(&mut records, now_ms);
        let text = text_of(&records);
        let write = |root: &Root| ONCE.replace(root, &key_dir.name, text.as_bytes());
        let action = if is_new { "keep the records of --once for another key" } else { "write the records of --once" };
        write(&key_dir.root).map_err(self.url.cannot(action))?;
        let doubt = self.url.make_lasting(&key_dir.root, write);
        if record.done {
            self.warning = doubt.map(|doubt| format!("the success is recorded {doubt}"));
        }
        Ok(record)
    }

    pub(super) fn import_once(&mut self, key: &Key, imported: &[JobRecord], deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let mut records = once::merge::merged(&self.read_once_records(key)?, imported);
        once::trim(&mut records, clock::wall_ms());
        let text = text_of(&records);
        let write = |root: &Root| ONCE.replace(root, &key_dir.name, text.as_bytes());
        write(&key_dir.root).map_err(self.url.cannot("write the records of --once"))?;
        self.warning = self.url.make_lasting(&key_dir.root, write).map(|doubt| format!("the IDs are recorded {doubt}"));
        Ok(())
    }

    /// Most runs find their ID done, and need not parse the other lines. An offer does.
    pub(super) fn read_once_record(
        &mut self,
        key: &Key,
        id: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<JobRecord>> {
        let id_member = format!(r#""id":{},"#, serde_json::Value::from(id));
        let (mirrored, own) = self.read_once_lines(key, |line| line.contains(&id_member))?;
        if self.url.mirror.is_some() && own.last().map(JobRecord::rank) > mirrored.last().map(JobRecord::rank) {
            // A run that finds its ID done writes nothing else. Best effort: the record's writer has warned.
            let _ = self.copy_to_mirror(key, deadline);
        }
        Ok(merged(mirrored, own).pop())
    }

    pub(super) fn read_once_records(&mut self, key: &Key) -> StoreResult<Vec<JobRecord>> {
        self.read_once_lines(key, |_| true).map(|(mirrored, own)| merged(mirrored, own))
    }

    /// The records in the mirror, and those in the store itself.
    fn read_once_lines(
        &mut self,
        key: &Key,
        is_wanted: impl Fn(&str) -> bool,
    ) -> StoreResult<(Vec<JobRecord>, Vec<JobRecord>)> {
        let name = name_of(key);
        let own = self.root(false)?.map(|root| read(&self.url, &root, &name, &is_wanted)).transpose()?;
        let mirrored = self.url.open_mirror()?.map(|(url, root)| read(url, &root, &name, &is_wanted)).transpose()?;
        Ok((mirrored.unwrap_or_default(), own.unwrap_or_default()))
    }

    /// For the records of an earlier release, or of a container that cannot see the mirror.
    fn copy_to_mirror(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        let host = self.host()?;
        let key_dir = self.lock_or_create(key, deadline, &host)?;
        let text = text_of(&self.read_once_records(key)?);
        let Some(mirror) = self.url.create_mirror()? else { return Ok(()) };
        ONCE.replace(&mirror, &key_dir.name, text.as_bytes()).map_err(self.url.cannot("copy the records of --once"))
    }
}

fn text_of(records: &[JobRecord]) -> String {
    records.iter().map(|record| record.to_json() + "\n").collect()
}

/// A line that cannot be read may be the success of any ID.
fn read(url: &LocalUrl, root: &Root, name: &str, is_wanted: impl Fn(&str) -> bool) -> StoreResult<Vec<JobRecord>> {
    let Some(bytes) = ONCE.read(root, name).map_err(url.cannot("read the records of --once"))? else {
        return Ok(Vec::new());
    };
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.is_empty());
    let records = text.and_then(|text| text.lines().filter(|line| is_wanted(line)).map(JobRecord::parse).collect());
    records.ok_or_else(|| {
        let what = "the records of --once are damaged, or those of a newer rlock";
        url.config(format!(
            "{what}; upgrade, or let every ID of this key run again: rm {}",
            url.quoted(&ONCE.path(name))
        ))
    })
}

/// The errors of the files that cannot be read.
pub(super) fn damage(url: &LocalUrl, root: &Root) -> Vec<StoreError> {
    ONCE.list(root).iter().flatten().filter_map(|name| read(url, root, name, |_| true).err()).collect()
}

/// The higher record of each ID. After a reboot, a run that could not see the mirror may have begun the file anew.
fn merged(mut mirrored: Vec<JobRecord>, mut own: Vec<JobRecord>) -> Vec<JobRecord> {
    let ranks = |records: &[JobRecord]| -> HashMap<_, _> {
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
