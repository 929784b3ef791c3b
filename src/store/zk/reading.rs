//! What a node's data says, and the reads behind `inspect` and `list`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Zk;
use super::jute::{self, Packet, Returned, Znode};
use super::recipe::{LEASES, LOCKS, Lineup, LockNode, Recipe};
use super::session::{LONGEST_MS, PIPELINE};
use crate::claim::Entry;
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::{Foreign, KeyStatus, Listed, SearchEvent, StoreResult, glob};
use crate::text::shown_bytes;

/// A server's default for `maxSessionTimeout`: 20 ticks of 2 s.
const USUAL_LONGEST_SESSION: Duration = Duration::from_secs(40);
/// How many columns of another program's data, usually its address, go into its description.
const MOST_SHOWN: usize = 40;

/// The data of a claim's node, as JSON. No other client reads it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeData {
    pub(super) ttl_ms: u64,
    /// When the claim was granted, unless that was the node's last write.
    pub(super) since_ms: Option<u64>,
    /// The claim's token, unless that is the node's `czxid`.
    pub(super) token: Option<u64>,
    pub(super) condemned: bool,
    pub(super) record: String,
}

impl NodeData {
    /// The data of `node`, completed from its metadata. Exclusion rests on names alone, so garbage reads as empty.
    pub(super) fn of(node: &Znode) -> Self {
        let data: Self = serde_json::from_slice(&node.data).unwrap_or_default();
        Self {
            since_ms: data.since_ms.or(Some(node.stat.mtime_ms)),
            token: data.token.or(Some(node.stat.czxid)),
            ..data
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// The claim in `node`; `None` if it is another program's.
pub(super) fn entry(name: &LockNode, node: &Znode, holds: bool) -> Option<Entry> {
    let NodeData { ttl_ms, since_ms, token, record, .. } = NodeData::of(node);
    // The server shows no session's expiry, but each renewal is a write.
    let until_ms = node.stat.mtime_ms.saturating_add(ttl_ms);
    let number = token.filter(|_| holds).unwrap_or(0);
    Some(Entry {
        id: name.id?,
        limit: name.limit,
        process: true,
        number,
        since_ms: if holds { since_ms? } else { node.stat.ctime_ms },
        until_ms,
        ttl_ms,
        record,
    })
}

fn described(name: &LockNode, node: &Znode) -> String {
    if node.data.is_empty() {
        name.what.into()
    } else {
        format!("{} ({})", name.what, shown_bytes(&node.data, MOST_SHOWN))
    }
}

impl Zk {
    /// Lists the key's nodes right after the packets `first`, and returns their responses too.
    pub(super) fn lineup(
        &mut self,
        key: &Key,
        first: &[Packet<'_>],
        by: BootInstant,
    ) -> StoreResult<(Lineup, Vec<Returned>)> {
        self.lineup_between(key, first, None, by)
    }

    /// Like [`Self::lineup`], with one more packet after the listing.
    pub(super) fn lineup_between(
        &mut self,
        key: &Key,
        first: &[Packet<'_>],
        last: Option<Packet<'_>>,
        by: BootInstant,
    ) -> StoreResult<(Lineup, Vec<Returned>)> {
        let recipe = self.session.site.recipe;
        let path = self.session.site.path(key);
        // In this order, because Curator takes its lease before it leaves the queue.
        let parents = [Some(recipe.queue(&path)), (recipe == Recipe::Semaphore).then(|| format!("{path}/{LEASES}"))];
        let lists = parents.iter().flatten().map(|path| Packet::GetChildren { path, watch: false });
        let packets: Vec<_> = first.iter().copied().chain(lists).chain(last).collect();
        let mut responses = self.session.call_all(&packets, by)?;
        let listings = responses.drain(first.len()..packets.len() - usize::from(last.is_some()));
        let mut names = [Vec::new(), Vec::new()];
        for (names, response) in names.iter_mut().zip(listings) {
            *names = self.session.found(response, &path)?.unwrap_or_default().children;
        }
        let lineup = Lineup::new(recipe, &path, &names[0], &names[1]);
        self.blind = self.blind.or(lineup.blind);
        Ok((lineup, responses))
    }

    /// Reads the nodes; `None` for one that has gone. One that may not be read counts as empty, in an unknown session.
    pub(super) fn read(&mut self, names: &[LockNode], by: BootInstant) -> StoreResult<Vec<Option<Znode>>> {
        let packets: Vec<_> = names.iter().map(|name| Packet::GetData { path: &name.path, watch: false }).collect();
        let responses = self.session.call_all(&packets, by)?.into_iter().zip(names);
        let found = responses.map(|(response, name)| match response {
            Err(jute::NO_AUTH) => Ok(Some(Znode::default())),
            response => self.session.found(response, &name.path),
        });
        found.collect()
    }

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
            look.condemned.extend(name.id.filter(|_| NodeData::of(node).condemned));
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
                let key = Key::parse(&site.key_at(path)).ok().filter(|_| is_key);
                if let Some(key) = key.filter(|key| glob::selects(pattern, key.as_str())) {
                    let look = self.see(&key, BootInstant::now() + step)?;
                    if !look.is_unknown() && !each(SearchEvent::Key(Box::new(Listed { key, look }))) {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }
}
