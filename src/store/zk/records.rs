//! Records on ZooKeeper: persistent nodes below `CHROOT/:rlock1:records`. A record's version is its node's, plus one.

use std::collections::HashMap;

use super::client::jute::{self, AclEntry, CreateMode, NewNode, Packet, ResponseOrCode};
use super::{Zk, acl, tree};
use crate::clock::{BootInstant, ServerClock};
use crate::key::Key;
use crate::store::StoreErrorKind::Refused;
use crate::store::bulk::BulkValues;
use crate::store::records::{ABSENT, Leaves, Record, RecordChange, RecordName, RecordStore};
use crate::store::{BackendUrl as _, ClaimOutcome, KeyStatus, PastClaim, SearchQuery, StoreResult, Visit};

/// The name of the node that contains all records. No key maps to this name.
pub(super) const ROOT: &str = ":rlock1:records";

pub(super) fn record(node: jute::Znode) -> Record {
    Record { version: u64::from(node.stat.version.unsigned_abs()) + 1, created: node.stat.czxid, value: node.data }
}

fn folder_of(path: &str) -> &str {
    path.rsplit_once('/').unwrap_or_default().0
}

impl Zk {
    pub(super) fn folder_path(&self, name: &RecordName) -> String {
        format!("{}/{ROOT}/{}", self.session.url.chroot, name.folder)
    }

    /// Like [`found`](super::client::ZkSession::found), but a refusal names the permission that records need.
    fn found_record(&mut self, response: ResponseOrCode, path: &str) -> StoreResult<Option<jute::Znode>> {
        if !matches!(response, Err(jute::NO_AUTH)) {
            return self.session.found(response, path);
        }
        let url = &self.session.url;
        Err(Refused.error(format!(
            "{url} denies this user the log and the records of --once; grant cdrw on {}/{ROOT} with setAcl -R",
            url.chroot
        )))
    }

    /// Lists the whole folder of `name`, in any order.
    fn list_folder(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let path = &self.folder_path(name);
        self.session.connect(deadline)?;
        let [_, response] = self.session.call([Packet::Sync, Packet::GetChildren { path, watch: false }], deadline)?;
        Ok(self.found_record(response, path)?.unwrap_or_default().children)
    }

    /// Creates the folders of new records if they are missing. Returns the ACL for the records of each folder, or the
    /// code of a refusal.
    fn prepare_folders<'a>(
        &mut self,
        names: impl Iterator<Item = &'a RecordName>,
        deadline: BootInstant,
    ) -> StoreResult<Result<HashMap<&'a String, Vec<AclEntry>>, i32>> {
        let names: HashMap<_, _> = names.map(|name| (&name.folder, name)).collect();
        let folders: Vec<_> = names.values().map(|name| self.folder_path(name)).collect();
        let parents = self.nearest_nodes(&folders.iter().map(String::as_str).collect::<Vec<_>>(), deadline)?;
        let identity = self.session.identity();
        let acls: Vec<_> = parents.iter().map(|it| acl::inherited(it.acl(), identity)).collect();

        let mut creations = Vec::new();
        for ((name, parent), acl) in names.values().zip(&parents).zip(&acls) {
            for &path in &parent.missing {
                // Make a per-key folder a container, so that the server removes it once it is empty.
                let is_container = name.is_nested() && parent.missing.last() == Some(&path);
                let mode = if is_container { CreateMode::Container } else { CreateMode::Persistent };
                creations.push(Packet::Create(NewNode { path, data: b"", acl, mode }));
            }
        }
        let refusal = tree::refusal(self.session.call_all(&creations, deadline)?);
        Ok(refusal.map_or_else(|| Ok(names.into_keys().zip(acls).collect()), Err))
    }
}

impl RecordStore for Zk {
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record> {
        let path = &self.record_path(name);
        self.session.connect(deadline)?;
        let [_, mut response] = self.session.call([Packet::Sync, Packet::GetData { path, watch: false }], deadline)?;
        // `NO_NODE` needs no permission, so check the parent's ACL. Otherwise a forbidden log would look empty.
        if matches!(response, Err(jute::NO_NODE)) {
            let parent = self.nearest_node(path, deadline)?;
            if parent.path.contains(ROOT) && parent.acl().is_empty() {
                response = Err(jute::NO_AUTH);
            }
        }
        Ok(self.found_record(response, path)?.map(record).unwrap_or_default())
    }

    fn read_records(&mut self, names: &[RecordName], deadline: BootInstant) -> StoreResult<Option<Vec<Record>>> {
        let paths: Vec<_> = names.iter().map(|name| self.record_path(name)).collect();
        let packets: Vec<_> = paths.iter().map(|path| Packet::GetData { path, watch: false }).collect();
        self.session.connect(deadline)?;
        let responses = self.session.call_all(&packets, deadline)?.into_iter().zip(&paths);
        responses.map(|(response, path)| Ok(self.found_record(response, path)?.map(record))).collect()
    }

    /// Reads each name, since a listing would include the records of all keys.
    fn read_named(
        &mut self,
        starts: &[RecordName],
        ends: &[String],
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Leaves>> {
        self.records_by_name(starts, ends, deadline)
    }

    fn commit(&mut self, changes: &[RecordChange], deadline: BootInstant) -> StoreResult<bool> {
        let paths: Vec<_> = changes.iter().map(|change| self.record_path(&change.name)).collect();
        let Some(first) = paths.first() else { return Ok(true) };
        self.session.connect(deadline)?;
        let new = changes.iter().filter(|change| change.version == ABSENT && change.value.is_some());
        let acls = match self.prepare_folders(new.map(|change| &change.name), deadline)? {
            Ok(acls) => acls,
            Err(code) => return self.found_record(Err(code), first).map(|_| false),
        };
        let mut packets = Vec::new();
        for (change, path) in changes.iter().zip(&paths) {
            let version = i32::try_from(change.version.saturating_sub(1)).unwrap_or(jute::NO_VERSION);
            packets.push(match (&change.value, acls.get(&change.name.folder)) {
                (Some(data), Some(acl)) if change.version == ABSENT => {
                    Packet::Create(NewNode { path, data, acl, mode: CreateMode::Persistent })
                }
                (Some(data), _) => Packet::SetData { path, data, version },
                (None, _) => Packet::Delete { path, version },
            });
        }
        // Send a single change without a transaction, so that its reply shows the server's time.
        let packet = if let [only] = packets[..] { only } else { Packet::Transaction(&packets) };
        match self.session.call([packet], deadline)? {
            [Err(jute::BAD_VERSION | jute::NODE_EXISTS)] => Ok(false),
            [response] => Ok(self.found_record(response, first)?.is_some()),
        }
    }

    fn read_in_bulk(&mut self, starts: &[RecordName], deadline: BootInstant) -> StoreResult<BulkValues<Leaves>> {
        self.records_by_prefix(starts, deadline)
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        self.key_statuses(keys, deadline)
    }

    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let mut leaves = self.list_folder(start, deadline)?;
        leaves.retain(|leaf| leaf.starts_with(&start.leaf));
        leaves.sort_unstable();
        Ok(leaves)
    }

    fn list_after(&mut self, after: &RecordName, deadline: BootInstant) -> StoreResult<(Vec<String>, bool)> {
        let mut leaves = self.list_folder(after, deadline)?;
        leaves.retain(|leaf| *leaf > after.leaf);
        Ok((leaves, false))
    }

    /// Checks write permission. Writing to a missing node checks no ACL, so a missing record gets a dry-run create.
    fn check_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<()> {
        let path = &self.record_path(name);
        let response = if self.read_record(name, deadline)?.version == ABSENT {
            self.try_create(folder_of(path), deadline)?
        } else {
            let [response] =
                self.session.call([Packet::SetData { path, data: b"", version: jute::NO_VERSION }], deadline)?;
            response
        };
        self.found_record(response.or_else(tree::allowed), path).map(drop)
    }

    fn clock(&self) -> ServerClock {
        self.session.clock
    }

    fn may_share_clock(&self) -> bool {
        false
    }

    fn search_keys(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        self.find_keys(query.pattern, query.request_timeout, visit)
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }

    fn record_path(&self, name: &RecordName) -> String {
        format!("{}/{ROOT}/{name}", self.session.url.chroot)
    }

    fn canonical(&self, key: &Key) -> Option<Key> {
        self.session.url.canonical(key)
    }

    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        self.session.url.canonical_pattern(pattern)
    }
}
