//! What a node's data says, and the reads behind `inspect` and `list`.

use std::time::Duration;

use super::Zk;
use super::client::jute::{self, Packet, Znode};
use super::client::{LONGEST_MS, PIPELINE};
use super::layout::{LEASES, LOCKS, LockNode, NodeData, Recipe, entry};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::{Foreign, KeyStatus, Listed, SearchEvent, StoreResult, glob};
use crate::text::shown_bytes;

/// A server's default for `maxSessionTimeout`: 20 ticks of 2 s.
const USUAL_LONGEST_SESSION: Duration = Duration::from_secs(40);
/// How many columns of another program's data, usually its address, go into its description.
const MOST_SHOWN: usize = 40;

fn described(name: &LockNode, node: &Znode) -> String {
    if node.data.is_empty() {
        name.what.into()
    } else {
        format!("{} ({})", name.what, shown_bytes(&node.data, MOST_SHOWN))
    }
}

impl Zk {
    pub(super) fn see(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        self.session.connect(by)?;
        let (names, nodes) = loop {
            let names = self.lineup(key, &[Packet::Sync], by)?.0.nodes;
            let nodes = self.read(&names, by)?;
            // If all have gone since the listing, others may have come: the key need not have been free.
            if nodes.is_empty() || nodes.iter().any(Option::is_some) {
                break (names, nodes);
            }
        };
        let present: Vec<_> = names.iter().zip(nodes).filter_map(|(name, node)| Some((name, node?))).collect();
        let holding = crate::claim::order::holding(present.iter().map(|(name, _)| name.limit));
        let mut look = KeyStatus { now_ms: wall_ms(), ..KeyStatus::default() };
        look.facts.push(("path".into(), self.session.site.path(key)));
        for (at, (name, node)) in present.iter().enumerate() {
            match (entry(name, node, at < holding), at < holding) {
                (Some(held), true) => look.holders.push(held),
                (Some(waiter), false) => look.queue.push(waiter),
                (None, true) => look.foreign = look.foreign.or_else(|| Some(self.foreign(name, node))),
                (None, false) => look.foreign_queue.push((at + 1 - holding, described(name, node))),
            }
            if NodeData::of(node).condemned {
                look.condemned.extend(name.id);
            }
            look.facts.push(("node".into(), format!("{}, session {:#x}", name.path, node.stat.owner)));
        }
        // With its own token here, an adopter does not wait for a restore that cannot come.
        let own = self.claims.iter().filter(|((own, _), _)| own == key).filter_map(|(_, own)| own.data.token);
        look.number = look.holders.iter().map(|held| held.number).chain(own).max().unwrap_or(0);
        Ok(look)
    }

    fn foreign(&self, name: &LockNode, node: &Znode) -> Foreign {
        let timeout = self.session.timeout();
        let longest = if self.session.asked_ms == LONGEST_MS { timeout } else { timeout.max(USUAL_LONGEST_SESSION) };
        let is_persistent = node.stat.owner == 0 && node.stat.czxid != 0;
        Foreign {
            kind: "znode".into(),
            what: described(name, node),
            value: node.data.clone(),
            left: (!is_persistent).then_some(longest),
            seen: vec![name.path.clone().into(), node.stat.czxid.to_be_bytes().into()],
        }
    }

    /// Walks the tree below the chroot, except where the pattern's literal start rules out a match.
    pub(super) fn walk(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        let site = self.session.site.clone();
        let pattern = pattern.map(|pattern| pattern.strip_prefix('/').unwrap_or(pattern));
        let start = glob::literal_prefix(pattern);
        let may_match = |key: String| key.starts_with(start) || start.starts_with(&key);
        let mut pending = vec![site.chroot.clone()];
        let mut searched = 0;
        while !pending.is_empty() && each(SearchEvent::Searched(searched, None)) {
            let paths = pending.split_off(pending.len().saturating_sub(PIPELINE));
            let by = BootInstant::now() + step;
            let listed = paths.iter().map(|path| if path.is_empty() { "/" } else { path });
            let packets: Vec<_> = listed.map(|path| Packet::GetChildren { path, watch: false }).collect();
            self.session.connect(by)?;
            for (path, response) in paths.iter().zip(self.session.call_all(&packets, by)?) {
                searched += 1;
                // Other applications keep their own trees closed.
                if matches!(response, Err(jute::NO_AUTH)) && *path != site.chroot {
                    continue;
                }
                let names = self.session.found(response, path)?.unwrap_or_default().children;
                let (locks, below): (Vec<_>, _) = names.iter().partition(|name| LockNode::parse(path, name).is_some());
                let is_key = match site.recipe {
                    Recipe::Semaphore => names.iter().any(|name| name == LOCKS || name == LEASES),
                    _ => !locks.is_empty(),
                };
                let below = below.iter().map(|name| format!("{path}/{name}"));
                pending.extend(below.filter(|path| may_match(site.key_at(path))));
                if is_key
                    && let Ok(key) = Key::parse(&site.key_at(path))
                    && glob::selects(pattern, key.as_str())
                {
                    let look = self.see(&key, BootInstant::now() + step)?;
                    if !look.is_unknown() && !each(SearchEvent::Key(Box::new(Listed { key, look }))) {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn delete_foreign(&mut self, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
        let [path, czxid] = &shown.seen[..] else { return Ok(false) };
        let path = &*String::from_utf8_lossy(path);
        self.session.connect(by)?;
        let [_, response] = self.session.call([Packet::Sync, Packet::GetData { path, watch: false }], by)?;
        let node = self.session.found(response, path)?.filter(|node| *czxid == node.stat.czxid.to_be_bytes());
        let Some(node) = node else { return Ok(false) };
        let [response] = self.session.call([Packet::Delete { path, version: node.stat.version }], by)?;
        Ok(self.session.found(response, path)?.is_some())
    }
}
