//! Renews and adopts a claim.

use crate::claim::{ClaimId, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::zk::client::Urgency;
use crate::store::zk::client::jute::{self, CreateMode, NewNode, Packet};
use crate::store::zk::layout::NodeData;
use crate::store::zk::{ClaimState, Zk, acl};
use crate::timing;

impl Zk {
    /// Renews or adopts a claim. Never restores a lost claim, since nothing shows whether others have held the key.
    pub(super) fn renew(
        &mut self,
        key: &Key,
        request: &RenewRequest,
        state: &mut ClaimState,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        let began = BootInstant::now();
        // Renewals within a quarter of the renewal interval, as for several keys, share one extension of the session.
        let extended =
            self.session.extend(timing::renew_every(self.session.timeout()) / 4, Urgency::Holder, deadline)?;
        let refusal = if state.path.is_none() { self.adopt(key, request.id, state, deadline)? } else { None };
        if let Some(refusal) = refusal {
            return Ok(refusal);
        }
        // The claim does not hold if its session has ended, or if it has no token and so is only a waiter.
        if state.session != self.session.id() || state.data.token.is_none() {
            return Ok(RenewResult::Gone);
        }
        self.confirm(state, false, (began, extended), deadline)
    }

    /// Proves that a holder's session was extended by writing to its node, unless that `is_new`, and watches the node.
    /// The lease counts from `extended`, and the result has the time that was left when the operation `began`.
    pub(super) fn confirm(
        &mut self,
        state: &mut ClaimState,
        is_new: bool,
        (began, extended): (BootInstant, BootInstant),
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        let path = &state.path.clone().unwrap_or_default();
        let timeout = self.session.timeout();
        loop {
            let data = &NodeData { ttl_ms: ms(timeout), ..state.data.clone() }.encode();
            let read = Packet::GetData { path, watch: true };
            let (refusal, response) = if is_new || state.data.revoked {
                self.session.call([read], deadline).map(|[response]| (None, response))?
            } else {
                let write = Packet::SetData { path, data, version: state.version };
                self.session.call([write, read], deadline).map(|[written, response]| (written.err(), response))?
            };
            let node = self.session.found(response, path)?.filter(|node| node.stat.owner == state.session);
            let Some(node) = node else { return Ok(RenewResult::Gone) };
            if refusal.is_none() {
                state.data.token.get_or_insert(node.stat.czxid);
            }
            state.observe(&node);
            match refusal {
                _ if state.data.revoked => {
                    state.expires.get_or_insert(began + timeout);
                    return Ok(RenewResult::Revoked);
                }
                None => return Ok(state.renewed(timeout, (began, extended))),
                // Retry with the node's actual version: an unanswered write succeeded, or the ensemble has lost writes.
                Some(jute::BAD_VERSION) => state.version = node.stat.version,
                Some(code) => return Err(self.session.error(code, path)),
            }
        }
    }

    /// Adopts a claim by creating a second node at its place in the queue, since this run cannot extend the session of
    /// the run that made the claim. The key then stays held if that run dies. Returns `None` on success, and otherwise
    /// the refusal.
    fn adopt(
        &mut self,
        key: &Key,
        id: ClaimId,
        state: &mut ClaimState,
        deadline: BootInstant,
    ) -> StoreResult<Option<RenewResult>> {
        loop {
            let queue = self.list_queue(key, &[Packet::Sync], deadline)?.0;
            let Some(at) = queue.index_of(id).filter(|at| *at < queue.holding) else {
                return Ok(Some(RenewResult::Gone));
            };
            let Some(node) = self.read(&queue.nodes[at..=at], deadline)?.remove(0) else { continue };
            let data = NodeData::of(&node);
            let session = self.session.id();
            if data.revoked {
                return Ok(Some(RenewResult::Revoked));
            }
            let sibling = &queue.nodes[at].path;
            let path = queue.nodes[at].adopter_path(session);
            if queue.of(id).all(|name| name.path != path) {
                let parent = self.nearest_node(path.rsplit_once('/').unwrap_or_default().0, deadline)?;
                let acl = &acl::of_claim(&parent.acls, self.session.identity());
                let own = NewNode { path: &path, data: &data.encode(), acl, mode: CreateMode::Ephemeral };
                let create = Packet::CreateBeside { node: own, sibling, version: node.stat.version };
                match self.session.call([create], deadline)? {
                    [Ok(_)] => {}
                    [Err(jute::NO_NODE | jute::BAD_VERSION)] => continue,
                    [Err(code)] => return Err(self.session.error(code, &path)),
                }
            }
            *state = ClaimState { session, path: Some(path), data, ..ClaimState::default() };
            return Ok(None);
        }
    }
}
