//! Reads the nodes of many keys without waiting for each response.

use std::iter;

use super::Zk;
use super::client::jute::{self, Packet, ResponseOrCode};
use super::layout::{LEASES, LockNode, Queue, Recipe};
use super::records::record;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::bulk::BulkValues;
use crate::store::records::{Leaves, MOST_TOGETHER, RecordName, RecordStore as _};
use crate::store::{KeyStatus, StoreResult};

/// The most record reads in flight: half of a server's limit for all clients. The server answers them from memory.
const READS: usize = 500;
/// A name that no record has.
const NO_LEAF: &str = "none";

impl Zk {
    /// Syncs with the leader, and then lists the children of each of `paths`.
    fn list_all(&mut self, paths: &[String], deadline: BootInstant) -> StoreResult<Vec<ResponseOrCode>> {
        let lists = paths.iter().map(|path| Packet::GetChildren { path, watch: false });
        let packets: Vec<_> = iter::once(Packet::Sync).chain(lists).collect();
        self.session.connect(deadline)?;
        Ok(self.session.call_in_batches(&packets, READS, deadline)?.split_off(1))
    }

    /// Lists the holders and waiters of each key. Yields `None` for a key with another program's nodes, since a listing
    /// does not show whether those are locks or an application's data.
    fn queues(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Vec<LockNode>>> {
        let recipe = self.session.url.recipe;
        let has_leases = recipe == Recipe::Semaphore;
        let paths: Vec<_> = keys.iter().map(|key| self.session.url.path(key)).collect();
        let parents = |path| iter::once(recipe.queue_path(path)).chain(has_leases.then(|| format!("{path}/{LEASES}")));
        let parents: Vec<_> = paths.iter().map(String::as_str).flat_map(parents).collect();
        let responses = self.list_all(&parents, deadline)?;
        let mut listings = responses.into_iter().map(|response| match response {
            Err(jute::NO_NODE) => Some(Vec::new()),
            response => response.ok().map(|node| node.children),
        });
        let queue = |path: &String| {
            let queued = listings.next()?;
            let leases = if has_leases { listings.next()? } else { Some(Vec::new()) };
            let queue = Queue::new(recipe, path, &queued?, &leases?);
            let is_ours = queue.other_layout.is_none() && !queue.nodes.iter().any(LockNode::may_be_data);
            is_ours.then_some(queue.nodes)
        };
        Ok(paths.iter().map(queue).collect())
    }

    pub(super) fn key_statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        let queues = self.queues(keys, deadline)?;
        let all: Vec<_> = queues.iter().flatten().flatten().cloned().collect();
        let mut nodes = self.read(&all, deadline)?.into_iter();
        let status = |(key, names): (&Key, Option<Vec<LockNode>>)| {
            let names = names?;
            self.status_of(key, &names, nodes.by_ref().take(names.len()).collect())
        };
        Ok(keys.iter().zip(queues).map(status).collect())
    }

    /// Reads the records whose names are one of `starts` followed by one of `ends`.
    pub(super) fn records_by_name(
        &mut self,
        starts: &[RecordName],
        ends: &[String],
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Leaves>> {
        let names =
            |start: &RecordName| ends.iter().map(|end| start.sibling(start.leaf.clone() + end)).collect::<Vec<_>>();
        let names: Vec<_> = starts.iter().map(names).collect();
        let paths: Vec<_> = names.iter().flatten().map(|name| self.record_path(name)).collect();
        let reads = paths.iter().map(|path| Packet::GetData { path, watch: false });
        let packets: Vec<_> = iter::once(Packet::Sync).chain(reads).collect();
        self.session.connect(deadline)?;
        let mut responses = self.session.call_in_batches(&packets, READS, deadline)?.into_iter().skip(1);
        let read = |names: Vec<RecordName>| {
            let mut nodes: Vec<_> = names.into_iter().zip(responses.by_ref()).collect();
            nodes.retain(|(_, node)| !matches!(node, Err(jute::NO_NODE)));
            nodes.into_iter().map(|(name, node)| Some((name.leaf, record(node.ok()?)))).collect()
        };
        Ok(names.into_iter().map(read).collect())
    }

    /// Reads the records under each prefix in `starts`, whose folders have the same parent.
    pub(super) fn records_by_prefix(
        &mut self,
        starts: &[RecordName],
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Leaves>> {
        let folders: Vec<_> = starts.iter().map(|start| self.folder_path(start)).collect();
        let like = |(start, response): (&RecordName, ResponseOrCode)| {
            let mut leaves = match response {
                Err(jute::NO_NODE) => Vec::new(),
                response => response.ok()?.children,
            };
            leaves.retain(|leaf| leaf.starts_with(&start.leaf));
            (leaves.len() < MOST_TOGETHER).then_some(leaves)
        };
        let responses = self.list_all(&folders, deadline)?;
        // `NO_NODE` needs no permission, so make a read that checks the parent's ACL.
        if let Some((start, _)) = starts.iter().zip(&responses).find(|(_, it)| matches!(it, Err(jute::NO_NODE))) {
            self.read_record(&start.sibling(NO_LEAF.into()), deadline)?;
        }
        let listings: Vec<_> = starts.iter().zip(responses).map(like).collect();
        let mut paths = Vec::new();
        for (start, leaves) in starts.iter().zip(&listings) {
            paths.extend(leaves.iter().flatten().map(|leaf| self.record_path(&start.sibling(leaf.clone()))));
        }
        let packets: Vec<_> = paths.iter().map(|path| Packet::GetData { path, watch: false }).collect();
        let mut responses = self.session.call_in_batches(&packets, READS, deadline)?.into_iter();
        let read = |leaves: Option<Vec<String>>| {
            let nodes: Vec<_> = leaves?.into_iter().zip(responses.by_ref()).collect();
            nodes.into_iter().map(|(leaf, node)| Some((leaf, record(node.ok()?)))).collect()
        };
        Ok(listings.into_iter().map(read).collect())
    }
}
