//! Reads a key's status, searches for keys, and removes other programs' locks.

use std::time::Duration;

use super::client::PIPELINE;
use super::client::jute::{self, Packet, Znode};
use super::layout::{LEASES, LOCKS, LockNode, NodeData, Recipe, entry};
use super::{Zk, records};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::{BackendUrl as _, Foreign, ForeignKind, Found, KeyStatus, StoreResult, Visit, bulk, glob};
use crate::text::shown_bytes;

/// How many columns of another program's data, usually its address, go into its description.
const MOST_SHOWN: usize = 40;

fn describe_foreign(name: &LockNode, node: &Znode) -> String {
    if node.data.is_empty() {
        name.what.into()
    } else {
        format!("{} ({})", name.what, shown_bytes(&node.data, MOST_SHOWN))
    }
}

impl Zk {
    pub(super) fn key_status(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.session.connect(deadline)?;
        loop {
            let names = self.list_queue(key, &[Packet::Sync], deadline)?.0.nodes;
            let nodes = self.read(&names, deadline)?;
            if let Some(status) = self.status_of(key, &names, nodes) {
                return Ok(status);
            }
        }
    }

    /// Builds a key's status from its nodes. Returns `None` if all have gone since the listing: others may have been
    /// created meanwhile, so the key cannot be reported as free.
    pub(super) fn status_of(&self, key: &Key, names: &[LockNode], nodes: Vec<Option<Znode>>) -> Option<KeyStatus> {
        if !nodes.is_empty() && nodes.iter().all(Option::is_none) {
            return None;
        }
        let present: Vec<_> = names.iter().zip(nodes).filter_map(|(name, node)| Some((name, node?))).collect();
        let holding = crate::claim::order::holding(present.iter().map(|(name, _)| name.limit));
        let mut status = KeyStatus { now_ms: wall_ms(), ..KeyStatus::default() };
        status.facts.push(("path".into(), self.session.url.path(key)));
        for (at, (name, node)) in present.iter().enumerate() {
            match (entry(name, node, at < holding), at < holding) {
                (Some(held), true) => status.holders.push(held),
                (Some(waiter), false) => status.queue.push(waiter),
                (None, true) => status.foreign = status.foreign.or_else(|| Some(self.foreign(name, node))),
                (None, false) => status.foreign_queue.push((at + 1 - holding, describe_foreign(name, node))),
            }
            if NodeData::of(node).revoked {
                status.revoked.extend(name.id);
            }
            status.facts.push(("node".into(), format!("{}, session {:#x}", name.path, node.stat.owner)));
        }
        // Count this process's own tokens towards the key's highest token. Otherwise a run that has adopted a claim
        // would wait for that claim to be restored once it is lost.
        let own = self.claims.iter().filter(|((other, _), _)| other == key).filter_map(|(_, state)| state.data.token);
        status.last_token = status.holders.iter().map(|held| held.token).chain(own).max().unwrap_or(0);
        Some(status)
    }

    fn foreign(&self, name: &LockNode, node: &Znode) -> Foreign {
        let is_persistent = node.stat.owner == 0 && node.stat.czxid != 0;
        Foreign {
            kind: ForeignKind::Value("znode".into()),
            what: describe_foreign(name, node),
            value: node.data.clone(),
            left: (!is_persistent).then(|| self.longest_session()),
            seen: vec![name.path.clone().into(), node.stat.czxid.to_be_bytes().into()],
        }
    }

    /// Finds the keys in use by walking the tree below the chroot. Skips subtrees outside the pattern's literal prefix.
    pub(super) fn find_keys(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: Visit<'_>,
    ) -> StoreResult<()> {
        let url = self.session.url.clone();
        let pattern = pattern.map(|pattern| url.canonical_pattern(pattern));
        let start = glob::literal_prefix(pattern);
        let may_match = |key: String| key.starts_with(start) || start.starts_with(&key);
        let mut pending = vec![url.chroot.clone()];
        let mut searched = 0;
        while !pending.is_empty() && on_event(Found::Progress(searched, None)) {
            let paths = pending.split_off(pending.len().saturating_sub(PIPELINE));
            let deadline = BootInstant::now() + request_timeout;
            let listed = paths.iter().map(|path| if path.is_empty() { "/" } else { path });
            let packets: Vec<_> = listed.map(|path| Packet::GetChildren { path, watch: false }).collect();
            self.session.connect(deadline)?;
            let mut keys = Vec::new();
            for (path, response) in paths.iter().zip(self.session.call_all(&packets, deadline)?) {
                searched += 1;
                // Skip unreadable subtrees, which belong to other applications.
                if matches!(response, Err(jute::NO_AUTH)) && *path != url.chroot {
                    continue;
                }
                let names = self.session.found(response, path)?.unwrap_or_default().children;
                let (locks, below): (Vec<_>, _) = names.iter().partition(|name| LockNode::parse(path, name).is_some());
                let is_key = match url.recipe {
                    Recipe::Semaphore => names.iter().any(|name| name == LOCKS || name == LEASES),
                    _ => !locks.is_empty(),
                };
                let below = below.iter().filter(|name| **name != records::ROOT).map(|name| format!("{path}/{name}"));
                pending.extend(below.filter(|path| may_match(url.key_at(path))));
                let key = Key::parse(&url.key_at(path)).ok();
                keys.extend(key.filter(|key| is_key && glob::selects(pattern, key.as_str())));
            }
            let deadline = || BootInstant::now() + request_timeout;
            for (key, status) in bulk::attempt(&keys, || self.key_statuses(&keys, deadline())) {
                let status = status.map_or_else(|| self.key_status(key, deadline()), Ok)?;
                if !status.is_unknown() && !on_event(Found::Key(key.clone(), status)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    pub(super) fn delete_foreign(&mut self, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let [path, czxid] = &shown.seen[..] else { return Ok(false) };
        let path = &*String::from_utf8_lossy(path);
        self.session.connect(deadline)?;
        let [_, response] = self.session.call([Packet::Sync, Packet::GetData { path, watch: false }], deadline)?;
        let node = self.session.found(response, path)?.filter(|node| *czxid == node.stat.czxid.to_be_bytes());
        let Some(node) = node else { return Ok(false) };
        let [response] = self.session.call([Packet::Delete { path, version: node.stat.version }], deadline)?;
        Ok(self.session.found(response, path)?.is_some())
    }
}
