//! A claim's way from its first ask to its grant.

use crate::claim::{AcquireRequest, AcquireResult, Entry, RenewResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::zk::client::jute::{self, CreateMode, Packet};
use crate::store::zk::layout::{Lineup, LockNode, NodeData, entry};
use crate::store::zk::{OwnNode, Zk};
use crate::store::{StoreError, StoreResult};

/// How many holders an answer describes.
const MOST_DESCRIBED: usize = 8;

impl Zk {
    pub(super) fn ask(
        &mut self,
        key: &Key,
        ask: &AcquireRequest,
        own: &mut OwnNode,
        by: BootInstant,
    ) -> StoreResult<AcquireResult> {
        let began = BootInstant::now();
        // A grant then leaves three quarters of the lease, so its first renewal, at a third, is still ahead.
        let extended = self.session.extend(self.session.timeout() / 4, by)?;
        if own.session != self.session.id() {
            // Any earlier node has ended with its session: start over at the back.
            let data =
                NodeData { ttl_ms: ms(self.session.timeout()), record: ask.record.clone(), ..NodeData::default() };
            *own = OwnNode { data, ..OwnNode::default() };
        }
        let (listed, czxid) = match own.path.clone() {
            Some(path) => self.revisit(key, &path, own, by).map(|(lineup, czxid)| (Some(lineup), czxid))?,
            // A create whose response was lost is found by its name. And an ask that will not wait should not queue.
            None if own.session != 0 || !ask.wait => (Some(self.lineup(key, &[], by)?.0), None),
            None => (None, None),
        };
        let (lineup, is_new) = match listed {
            Some(lineup) if own.path.is_some() || lineup.place(ask.id).is_some() => (lineup, false),
            Some(lineup) if !ask.wait && !lineup.admits(ask.limit) => return self.busy(&lineup, by),
            _ => (self.enqueue(key, ask, own, by)?, true),
        };
        let Some(at) = lineup.place(ask.id) else { return self.vanished(own, by) };
        own.session = self.session.id();
        own.path = Some(lineup.nodes[at].path.clone());
        if at < lineup.holding {
            let is_plain = own.data.token.is_none() && !own.data.condemned && self.session.is_proven();
            let renewal = match czxid {
                Some(token) if is_plain => self.accept(own, token, (began, extended), by)?,
                _ => self.confirm(own, is_new, (began, extended), by)?,
            };
            return Ok(match renewal {
                RenewResult::Renewed { left_ms, .. } => {
                    AcquireResult::Granted { number: own.data.token.unwrap_or(0), left_ms }
                }
                RenewResult::Condemned => AcquireResult::Gone,
                RenewResult::Gone => self.vanished(own, by)?,
            });
        }
        if own.data.condemned {
            return Ok(AcquireResult::Gone);
        }
        if !ask.wait {
            own.path = None;
            self.delete(lineup.of(ask.id), by)?;
            own.session = 0;
            return self.busy(&lineup, by);
        }
        own.watching = self.watch(lineup.to_watch(at), by)?;
        let holders = self.holders(&lineup, by)?;
        let lapse_ms = holders.iter().map(|held| held.until_ms.saturating_sub(wall_ms())).min();
        Ok(AcquireResult::Waiting { position: at + 1 - lineup.holding, lapse_ms, count: lineup.holding, holders })
    }

    /// Lists the key and then reads the claim's node, in one round trip, and returns its `czxid` if it exists. The write
    /// that proves the lease goes ahead of the first listing on each connection, so that a grant need not wait for one.
    fn revisit(
        &mut self,
        key: &Key,
        path: &str,
        own: &mut OwnNode,
        by: BootInstant,
    ) -> StoreResult<(Lineup, Option<u64>)> {
        let data = &own.data.encode();
        let proof = (!self.session.is_proven()).then_some(Packet::SetData { path, data, version: own.version });
        let read = Packet::GetData { path, watch: false };
        let (lineup, mut responses) = self.lineup_between(key, proof.as_slice(), Some(read), by)?;
        let node = self.session.found(responses.remove(responses.len() - 1), path)?;
        let node = node.filter(|node| node.stat.owner == own.session);
        if let Some(node) = &node {
            own.saw(node);
        }
        Ok((lineup, node.map(|node| node.stat.czxid)))
    }

    /// Takes a grant on a lease that is already proven. The write only dates it for `inspect`, so it is not awaited.
    fn accept(
        &mut self,
        own: &mut OwnNode,
        token: u64,
        times: (BootInstant, BootInstant),
        by: BootInstant,
    ) -> StoreResult<RenewResult> {
        self.session.post(own.path.as_deref().unwrap_or_default(), &own.data.encode(), own.version, by)?;
        own.data.token = Some(token);
        Ok(own.renewed(self.session.timeout(), times))
    }

    /// Whether somebody has removed a node that a read does not show. It may also have just ended with its session, or
    /// the member may be a deposed leader that never saw it. Only the refusal of a write comes from a majority.
    fn vanished(&mut self, own: &OwnNode, by: BootInstant) -> StoreResult<AcquireResult> {
        let path = own.path.as_deref().unwrap_or_default();
        let [response] = self.session.call([Packet::SetData { path, data: b"", version: jute::NO_VERSION }], by)?;
        self.session.found(response, path).map(|_| AcquireResult::Gone)
    }

    /// Creates the claim's node, and its parents if they are missing.
    fn enqueue(&mut self, key: &Key, ask: &AcquireRequest, own: &mut OwnNode, by: BootInstant) -> StoreResult<Lineup> {
        let site = &self.session.site;
        let parent = site.recipe.queue(&site.path(key));
        let path = format!("{parent}/{}", site.recipe.prefix(ask.id, ask.limit));
        let data = own.data.encode();
        let create = Packet::Create { path: &path, data: &data, mode: CreateMode::EphemeralSequential };
        let mut packets = vec![create];
        own.session = self.session.id();
        let mut is_refused = false;
        // The server may remove an empty container at any moment, so this can take several turns.
        loop {
            let (lineup, mut responses) = self.lineup(key, &packets, by)?;
            if let Some(node) = self.session.found(responses.remove(packets.len() - 1), &parent)? {
                if LockNode::parse("", &node.path).is_some_and(|name| name.is_in_order()) {
                    own.path = Some(node.path);
                    return Ok(lineup);
                }
                let site = &self.session.site;
                let text = format!("{site}: {parent} has run out of sequence numbers; delete it while it is free");
                return Err(StoreError::Config(text));
            }
            let refusal = responses.into_iter().filter_map(Result::err).rfind(|code| *code != jute::NO_NODE);
            if let Some(code) = refusal {
                if is_refused {
                    return Err(self.session.error(code, &parent));
                }
                is_refused = true;
            }
            let ancestors = path.match_indices('/').skip(1).map(|(end, _)| &path[..end]);
            let containers = ancestors.map(|path| Packet::Create { path, data: b"", mode: CreateMode::Container });
            packets = containers.chain([create]).collect();
        }
    }

    fn busy(&mut self, lineup: &Lineup, by: BootInstant) -> StoreResult<AcquireResult> {
        Ok(AcquireResult::Busy { count: lineup.holding, holders: self.holders(lineup, by)? })
    }

    fn holders(&mut self, lineup: &Lineup, by: BootInstant) -> StoreResult<Vec<Entry>> {
        let names = &lineup.nodes[..lineup.holding.min(MOST_DESCRIBED)];
        Ok(names.iter().zip(self.read(names, by)?).filter_map(|(name, node)| entry(name, &node?, true)).collect())
    }
}
