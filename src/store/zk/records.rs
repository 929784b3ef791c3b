//! Records on ZooKeeper: persistent nodes below `CHROOT/:rlock1:records`. A record's version is its node's, plus one.

use super::client::jute::{self, CreateMode, NewNode, Packet, Response};
use super::{Zk, acl, tree};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::records::{ABSENT, Record, RecordName, RecordStore};
use crate::store::{BackendUrl as _, ClaimOutcome, PastClaim, Query, StoreError, StoreResult, Visit};

/// No key has a node of this name.
pub(super) const ROOT: &str = ":rlock1:records";

fn version_of(stat: jute::NodeStat) -> u64 {
    u64::from(stat.version.unsigned_abs()) + 1
}

impl Zk {
    /// Like [`Session::found`](super::client::Session::found), for a record.
    fn found_record(&mut self, response: Response, path: &str) -> StoreResult<Option<jute::Znode>> {
        if !matches!(response, Err(jute::NO_AUTH)) {
            return self.session.found(response, path);
        }
        let url = &self.session.url;
        Err(StoreError::Refused(format!(
            "{url} denies this user the log and the records of --once; grant cdrw on {}/{ROOT} with setAcl -R",
            url.chroot
        )))
    }

    /// Creates a record and its missing parents, and returns the response that tells how that went.
    fn create_record(&mut self, path: &str, data: &[u8], deadline: BootInstant) -> StoreResult<Response> {
        let parent = self.nearest_node(path.rsplit_once('/').unwrap_or_default().0, deadline)?;
        let for_records = acl::inherited(&parent.acl, self.session.identity());
        let for_chroot = acl::of_path(&parent.acl, self.session.identity());
        let create = |path, data| {
            let acl = if str::contains(path, ROOT) { &for_records } else { &for_chroot };
            Packet::Create(NewNode { path, data, acl, mode: CreateMode::Persistent })
        };
        let parents = parent.missing.iter().map(|path| create(path, &[]));
        let mut responses =
            self.session.call_all(&parents.chain([create(path, data)]).collect::<Vec<_>>(), deadline)?;
        let own = responses.remove(parent.missing.len());
        Ok(own.map_err(|code| tree::refusal(responses).unwrap_or(code)))
    }
}

impl RecordStore for Zk {
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record> {
        let path = &self.record_path(name);
        self.session.connect(deadline)?;
        let [_, mut response] = self.session.call([Packet::Sync, Packet::GetData { path, watch: false }], deadline)?;
        // Anybody may learn that a node is missing, which would pass for an empty log.
        if matches!(response, Err(jute::NO_NODE)) {
            let parent = self.nearest_node(path, deadline)?;
            if parent.path.contains(ROOT) && parent.acl.is_empty() {
                response = Err(jute::NO_AUTH);
            }
        }
        let node = self.found_record(response, path)?;
        Ok(node.map(|node| Record { version: version_of(node.stat), value: node.data }).unwrap_or_default())
    }

    fn swap_record(
        &mut self,
        name: &RecordName,
        version: u64,
        value: Option<&[u8]>,
        deadline: BootInstant,
    ) -> StoreResult<Option<u64>> {
        let path = &self.record_path(name);
        self.session.connect(deadline)?;
        let is_new = version == ABSENT;
        let version = i32::try_from(version.saturating_sub(1)).unwrap_or(jute::NO_VERSION);
        let [response] = match value {
            Some(data) if is_new => [self.create_record(path, data, deadline)?],
            Some(data) => self.session.call([Packet::SetData { path, data, version }], deadline)?,
            None => self.session.call([Packet::Delete { path, version }], deadline)?,
        };
        if matches!(response, Err(jute::BAD_VERSION | jute::NODE_EXISTS)) {
            return Ok(None);
        }
        Ok(self.found_record(response, path)?.map(|node| version_of(node.stat)))
    }

    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>> {
        let path = &format!("{}/{ROOT}/{}", self.session.url.chroot, start.folder);
        self.session.connect(deadline)?;
        let [_, response] = self.session.call([Packet::Sync, Packet::GetChildren { path, watch: false }], deadline)?;
        let mut leaves = self.found_record(response, path)?.unwrap_or_default().children;
        leaves.retain(|leaf| leaf.starts_with(&start.leaf));
        Ok(leaves)
    }

    /// A missing node refuses no write, so this tries to create one.
    fn check_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<()> {
        let path = &self.record_path(name);
        let response = if self.read_record(name, deadline)?.version == ABSENT {
            self.try_create(path.rsplit_once('/').unwrap_or_default().0, deadline)?
        } else {
            let [response] =
                self.session.call([Packet::SetData { path, data: b"", version: jute::NO_VERSION }], deadline)?;
            response
        };
        self.found_record(response.or_else(tree::allowed), path).map(drop)
    }

    fn search_keys(&mut self, query: Query<'_>, visit: Visit<'_>) -> StoreResult<()> {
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
        pattern.strip_prefix('/').unwrap_or(pattern)
    }
}
