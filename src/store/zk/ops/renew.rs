//! Renewing, adopting, condemning and dropping a claim.

use crate::claim::{ClaimId, ReleaseResult, RenewRequest, RenewResult, RevokeResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::zk::client::jute::{self, ANY_VERSION, NodeStat, Packet, Znode};
use crate::store::zk::inspect::{NodeData, entry};
use crate::store::zk::layout::LockNode;
use crate::store::zk::{OwnNode, Zk};
use crate::timing;

impl Zk {
    /// Never restores a claim: once its node has gone, nothing tells whether somebody else has held the key.
    pub(crate) fn renew(
        &mut self,
        key: &Key,
        renew: &RenewRequest,
        own: &mut OwnNode,
        by: BootInstant,
    ) -> StoreResult<RenewResult> {
        let began = BootInstant::now();
        // Renewals within a quarter of their interval, such as those of several keys, share one extension.
        let extended = self.session.extend(timing::renew_every(self.session.timeout()) / 4, by)?;
        if own.path.is_none()
            && let Some(refusal) = self.adopt(key, renew.id, own, by)?
        {
            return Ok(refusal);
        }
        // A waiter has no token.
        if own.session != self.session.id() || own.data.token.is_none() {
            return Ok(RenewResult::Gone);
        }
        self.confirm(own, false, (began, extended), by)
    }

    /// Proves a holder's lease by a write to its node, unless that `is_new`, and watches the node. The lease counts
    /// from `extended`, and the answer says what was left of it when the operation `began`.
    pub(crate) fn confirm(
        &mut self,
        own: &mut OwnNode,
        is_new: bool,
        (began, extended): (BootInstant, BootInstant),
        by: BootInstant,
    ) -> StoreResult<RenewResult> {
        let path = &own.path.clone().unwrap_or_default();
        let timeout = self.session.timeout();
        loop {
            let data = &NodeData { ttl_ms: ms(timeout), ..own.data.clone() }.encode();
            let read = Packet::GetData { path, watch: true };
            let (refusal, response) = if is_new || own.data.condemned {
                self.session.call([read], by).map(|[response]| (None, response))?
            } else {
                let write = Packet::SetData { path, data, version: own.version };
                self.session.call([write, read], by).map(|[written, response]| (written.err(), response))?
            };
            let node = self.session.found(response, path)?.filter(|node| node.stat.owner == own.session);
            let Some(node) = node else { return Ok(RenewResult::Gone) };
            if refusal.is_none() {
                own.data.token.get_or_insert(node.stat.czxid);
            }
            own.saw(&node);
            match refusal {
                _ if own.data.condemned => {
                    own.expires.get_or_insert(began + timeout);
                    return Ok(RenewResult::Condemned);
                }
                None => return Ok(own.renewed(timeout, (began, extended))),
                // An earlier try has succeeded after all.
                Some(jute::BAD_VERSION) => {}
                Some(code) => return Err(self.session.error(code, path)),
            }
        }
    }

    /// An adopter cannot extend its owner's session, so it puts a node of its own at the same place in the queue. The
    /// key then stays held if the owner dies. Returns the answer if there is nothing to adopt.
    fn adopt(
        &mut self,
        key: &Key,
        id: ClaimId,
        own: &mut OwnNode,
        by: BootInstant,
    ) -> StoreResult<Option<RenewResult>> {
        loop {
            let lineup = self.lineup(key, &[Packet::Sync], by)?.0;
            let Some(at) = lineup.place(id).filter(|at| *at < lineup.holding) else {
                return Ok(Some(RenewResult::Gone));
            };
            let Some(node) = self.read(&lineup.nodes[at..=at], by)?.remove(0) else { continue };
            let data = NodeData::of(&node);
            let session = self.session.id();
            if data.condemned {
                return Ok(Some(RenewResult::Condemned));
            }
            let sibling = &lineup.nodes[at].path;
            let path = lineup.nodes[at].twin(session);
            if lineup.of(id).all(|name| name.path != path) {
                let create =
                    Packet::CreateBeside { path: &path, data: &data.encode(), sibling, version: node.stat.version };
                match self.session.call([create], by)? {
                    [Ok(_)] => {}
                    [Err(jute::NO_NODE | jute::BAD_VERSION)] => continue,
                    [Err(code)] => return Err(self.session.error(code, &path)),
                }
            }
            *own = OwnNode { session, path: Some(path), data, ..OwnNode::default() };
            return Ok(None);
        }
    }

    /// Deletes all nodes of a claim, whoever created them.
    pub(crate) fn drop_claim(
        &mut self,
        key: &Key,
        id: ClaimId,
        own: &OwnNode,
        by: BootInstant,
    ) -> StoreResult<ReleaseResult> {
        self.session.connect(by)?;
        // A holder's own node goes first, so that the next waiter does not wait for a listing.
        if let (Some(path), Some(_)) = (&own.path, own.data.token) {
            let (lineup, mut responses) = self.lineup(key, &[Packet::Delete { path, version: ANY_VERSION }], by)?;
            self.delete(lineup.of(id), by)?;
            let stat = NodeStat { mtime_ms: wall_ms(), ..NodeStat::default() };
            let deleted = self.session.found(responses.remove(0), path)?;
            let node = deleted.map(|node| Znode { data: own.data.encode(), stat, ..node });
            let name = path.rsplit_once('/').and_then(|(parent, name)| LockNode::parse(parent, name));
            return Ok(name
                .and_then(|name| entry(&name, &node?, true))
                .map_or(ReleaseResult::Unknown, |held| ReleaseResult::Held(held.into())));
        }
        let lineup = self.lineup(key, &[Packet::Sync], by)?.0;
        let Some(at) = lineup.place(id) else { return Ok(ReleaseResult::Unknown) };
        let node = self.read(&lineup.nodes[at..=at], by)?.remove(0);
        let holds = at < lineup.holding;
        self.delete(lineup.of(id), by)?;
        let dropped = node.and_then(|node| entry(&lineup.nodes[at], &node, holds)).map(Box::new);
        Ok(dropped.map_or(ReleaseResult::Unknown, if holds { ReleaseResult::Held } else { ReleaseResult::Waited }))
    }

    pub(crate) fn delete<'a>(&mut self, names: impl Iterator<Item = &'a LockNode>, by: BootInstant) -> StoreResult<()> {
        let paths: Vec<_> = names.map(|name| &name.path).collect();
        let packets: Vec<_> = paths.iter().map(|path| Packet::Delete { path, version: ANY_VERSION }).collect();
        for (path, response) in paths.iter().zip(self.session.call_all(&packets, by)?) {
            self.session.found(response, path)?;
        }
        Ok(())
    }

    /// Sets the mark in the data of the claim's nodes, where it ends with them and fails the next renewal's write.
    pub(crate) fn condemn(&mut self, key: &Key, id: ClaimId, by: BootInstant) -> StoreResult<RevokeResult> {
        self.session.connect(by)?;
        let mut answer = RevokeResult::Unknown;
        let mut is_marked = false;
        // Repeats until a listing shows no unmarked node: a renewal or an adopter may come in between.
        loop {
            let lineup = self.lineup(key, &[Packet::Sync], by)?.0;
            let was_marked = is_marked;
            let is_waiter = lineup.place(id).is_some_and(|at| at >= lineup.holding);
            let names = lineup.of(id).cloned().collect::<Vec<_>>();
            let mut is_done = true;
            for (LockNode { path, .. }, node) in names.iter().zip(self.read(&names, by)?) {
                let Some(node) = node else { continue };
                let old = NodeData::of(&node);
                let version = node.stat.version;
                // The holder extends its session once more by reading the mark.
                answer = if is_waiter { RevokeResult::Dropped } else { RevokeResult::Marked { left_ms: old.ttl_ms } };
                let data = &NodeData { condemned: true, ..old }.encode();
                let packet = match (old.condemned, is_waiter && was_marked) {
                    (false, _) => Packet::SetData { path, data, version },
                    // It still waited after it was marked, so it will see the mark in place of a grant.
                    (true, true) => Packet::Delete { path, version },
                    (true, false) => {
                        is_marked = true;
                        is_done = is_done && !is_waiter;
                        continue;
                    }
                };
                match self.session.call([packet], by)? {
                    [Ok(_)] => (is_marked, is_done) = (true, false),
                    [Err(jute::NO_NODE | jute::BAD_VERSION)] => is_done = false,
                    [Err(code)] => return Err(self.session.error(code, path)),
                }
            }
            if is_done {
                return Ok(answer);
            }
        }
    }

    /// Ends condemned claims whose lease is over, which the renewals of other keys in the session would keep alive.
    pub(crate) fn expire(&mut self, by: BootInstant) -> StoreResult<()> {
        for own in self.claims.values_mut().filter(|own| own.expires.is_some_and(|at| at <= BootInstant::now())) {
            let path = own.path.as_deref().unwrap_or_default();
            self.session.connect(by)?;
            let [response] = self.session.call([Packet::Delete { path, version: ANY_VERSION }], by)?;
            self.session.found(response, path)?;
            own.expires = None;
        }
        Ok(())
    }
}
