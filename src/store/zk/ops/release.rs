//! The operations that end a claim: release and revoke.

use crate::claim::{ClaimId, ReleaseResult, RevokeResult};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::zk::client::jute::{self, ANY_VERSION, NodeStat, Packet, Znode};
use crate::store::zk::layout::{LockNode, NodeData, entry};
use crate::store::zk::{ClaimState, Zk};

impl Zk {
    /// Deletes all nodes of a claim, whoever created them.
    pub(super) fn release(
        &mut self,
        key: &Key,
        id: ClaimId,
        state: &ClaimState,
        deadline: BootInstant,
    ) -> StoreResult<ReleaseResult> {
        self.session.connect(deadline)?;
        // Delete a holder's own node before listing the key, so that the next waiter is woken sooner.
        if state.data.token.is_some()
            && let Some(path) = &state.path
        {
            let (queue, mut responses) =
                self.list_queue(key, &[Packet::Delete { path, version: ANY_VERSION }], deadline)?;
            self.delete(queue.of(id), deadline)?;
            let stat = NodeStat { mtime_ms: wall_ms(), ..NodeStat::default() };
            let deleted = self.session.found(responses.remove(0), path)?;
            let node = deleted.map(|node| Znode { data: state.data.encode(), stat, ..node });
            let name = path.rsplit_once('/').and_then(|(parent, name)| LockNode::parse(parent, name));
            return Ok(name
                .and_then(|name| entry(&name, &node?, true))
                .map_or(ReleaseResult::Unknown, |held| ReleaseResult::Held(held.into())));
        }
        let queue = self.list_queue(key, &[Packet::Sync], deadline)?.0;
        let Some(at) = queue.index_of(id) else { return Ok(ReleaseResult::Unknown) };
        let node = self.read(&queue.nodes[at..=at], deadline)?.remove(0);
        let holds = at < queue.holding;
        self.delete(queue.of(id), deadline)?;
        let dropped = node.and_then(|node| entry(&queue.nodes[at], &node, holds)).map(Box::new);
        Ok(dropped.map_or(ReleaseResult::Unknown, if holds { ReleaseResult::Held } else { ReleaseResult::Waited }))
    }

    /// Sets the revocation flag in the data of the claim's nodes, which makes the next renewal's write fail. The flag
    /// disappears with the nodes.
    pub(super) fn revoke(&mut self, key: &Key, id: ClaimId, deadline: BootInstant) -> StoreResult<RevokeResult> {
        self.session.connect(deadline)?;
        let mut result = RevokeResult::Unknown;
        let mut is_flagged = false;
        // Repeat until all the claim's nodes are flagged as revoked: a renewal or a nested run may race with the
        // writes.
        loop {
            let queue = self.list_queue(key, &[Packet::Sync], deadline)?.0;
            let was_flagged = is_flagged;
            let is_waiter = queue.index_of(id).is_some_and(|at| at >= queue.holding);
            let names = queue.of(id).cloned().collect::<Vec<_>>();
            let mut is_done = true;
            for (LockNode { path, .. }, node) in names.iter().zip(self.read(&names, deadline)?) {
                let Some(node) = node else { continue };
                let old = NodeData::of(&node);
                let version = node.stat.version;
                // Report a full ttl left for a holder: the renewal that finds it revoked still extends its session.
                result = if is_waiter { RevokeResult::Released } else { RevokeResult::Revoked { left_ms: old.ttl_ms } };
                let data = &NodeData { revoked: true, ..old }.encode();
                let packet = match (old.revoked, is_waiter && was_flagged) {
                    (false, _) => Packet::SetData { path, data, version },
                    // Delete a claim that still waits after being flagged as revoked: it can no longer accept a grant.
                    (true, true) => Packet::Delete { path, version },
                    (true, false) => {
                        is_flagged = true;
                        is_done = is_done && !is_waiter;
                        continue;
                    }
                };
                match self.session.call([packet], deadline)? {
                    [Ok(_)] => {
                        is_flagged = true;
                        is_done = false;
                    }
                    [Err(jute::NO_NODE | jute::BAD_VERSION)] => is_done = false,
                    [Err(code)] => return Err(self.session.error(code, path)),
                }
            }
            if is_done {
                return Ok(result);
            }
        }
    }

    /// Ends revoked claims whose lease is over, which the renewals of other keys in the session would keep alive.
    pub(super) fn expire_revoked(&mut self, deadline: BootInstant) -> StoreResult<()> {
        for state in self.claims.values_mut().filter(|state| state.expires.is_some_and(|at| at <= BootInstant::now())) {
            let path = state.path.as_deref().unwrap_or_default();
            self.session.connect(deadline)?;
            let [response] = self.session.call([Packet::Delete { path, version: ANY_VERSION }], deadline)?;
            self.session.found(response, path)?;
            state.expires = None;
        }
        Ok(())
    }
}
