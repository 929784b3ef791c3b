//! Renews and adopts a claim.

use crate::claim::{ClaimId, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::zk::client::jute::{self, Packet};
use crate::store::zk::layout::NodeData;
use crate::store::zk::{OwnNode, Zk};
use crate::timing;

impl Zk {
    /// Never restores a claim: once its node has gone, nothing tells whether somebody else has held the key.
    pub(super) fn renew(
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
    pub(super) fn confirm(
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
}
