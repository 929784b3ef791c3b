//! Acquires a key: creates the claim's node, keeps its place, and takes the grant.
//!
//! A missing key's node is created as a container, except in kazoo's layout. Its parents are persistent.

use crate::claim::{AcquireRequest, AcquireResult, Entry, RenewResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::StoreResult;
use crate::store::zk::client::Urgency;
use crate::store::zk::client::jute::CreateMode::{Container, EphemeralSequential, Persistent};
use crate::store::zk::client::jute::{self, NewNode, Packet};
use crate::store::zk::layout::{LockNode, NodeData, Queue, Recipe, entry};
use crate::store::zk::{ClaimState, Zk, acl, tree};

/// The most holders whose details are included in the result of an acquire request.
const MOST_DESCRIBED: usize = 8;

impl Zk {
    pub(super) fn acquire(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        state: &mut ClaimState,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        let began = BootInstant::now();
        // Extend a session after a quarter of its timeout, so that a grant never comes after its first renewal is due.
        let age = self.session.timeout() / 4;
        let extended = self.session.extend(age, Urgency::Waiter, deadline)?;
        if self.claims.is_empty() && state.session != self.session.id() {
            self.session.check_room(deadline).inspect_err(|_| {
                self.session.close();
                self.session.next_member();
            })?;
        }
        if state.session != self.session.id() {
            // Start over at the back of the queue: any earlier node of this claim has ended with its session.
            let data = NodeData {
                ttl_ms: ms(self.session.timeout()),
                metadata: request.metadata.clone(),
                ..NodeData::default()
            };
            *state = ClaimState { data, ..ClaimState::default() };
        }
        let (listed, czxid) = match state.path.clone() {
            Some(path) => self.revisit(key, &path, state, deadline).map(|(queue, czxid)| (Some(queue), czxid))?,
            // List before creating: an earlier create may have lost its reply, and a non-waiting
            // claim should not queue.
            None if state.session != 0 || !request.wait => (Some(self.list_queue(key, &[], deadline)?.0), None),
            None => (None, None),
        };
        let (queue, is_new) = match listed {
            Some(queue) if state.path.is_some() || queue.index_of(request.id).is_some() => (queue, false),
            Some(queue) if !request.wait && !queue.admits(request.limit) => return self.busy(&queue, deadline),
            _ => (self.enqueue(key, request, state, deadline)?, true),
        };
        let Some(at) = queue.index_of(request.id) else { return self.confirm_removal(state, deadline) };
        state.session = self.session.id();
        state.path = Some(queue.nodes[at].path.clone());
        if at < queue.holding && began.since(extended) > age {
            self.session.extend(age, Urgency::Holder, deadline)?;
            return self.acquire(key, request, state, deadline);
        }
        if at < queue.holding {
            let is_plain = state.data.token.is_none() && !state.data.revoked && self.session.is_proven();
            let renewal = match czxid {
                Some(token) if is_plain => self.accept_grant(state, token, (began, extended), deadline)?,
                _ => self.confirm(state, is_new, (began, extended), deadline)?,
            };
            return Ok(match renewal {
                RenewResult::Renewed { left_ms, .. } => {
                    AcquireResult::Granted { token: state.data.token.unwrap_or(0), left_ms }
                }
                RenewResult::Revoked => AcquireResult::Gone,
                RenewResult::Gone => self.confirm_removal(state, deadline)?,
            });
        }
        if state.data.revoked {
            return Ok(AcquireResult::Gone);
        }
        if !request.wait {
            state.path = None;
            self.delete(queue.of(request.id), deadline)?;
            state.session = 0;
            return self.busy(&queue, deadline);
        }
        self.keep_waiting(&queue, at, state, deadline)
    }

    /// Sets the watches of the waiter at index `at`, and returns its position and the holders. If it occupies the last
    /// connection that the server allows this host, it disconnects and polls instead.
    fn keep_waiting(
        &mut self,
        queue: &Queue,
        at: usize,
        state: &mut ClaimState,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        state.watching = self.watch(queue.to_watch(at), deadline)?;
        let holders = self.holders(queue, deadline)?;
        if self.claims.is_empty() && self.session.check_room(deadline).is_err() {
            self.session.next_member();
        }
        let next_expiry_ms = holders.iter().map(|held| held.until_ms.saturating_sub(wall_ms())).min();
        Ok(AcquireResult::Waiting { position: at + 1 - queue.holding, next_expiry_ms, count: queue.holding, holders })
    }

    /// Returns the key's queue, and the `czxid` of the claim's node if that exists, in one round trip. On a new
    /// connection it first sends a write, which proves that the session was extended, so that a later grant need not
    /// wait for one.
    fn revisit(
        &mut self,
        key: &Key,
        path: &str,
        state: &mut ClaimState,
        deadline: BootInstant,
    ) -> StoreResult<(Queue, Option<u64>)> {
        let data = &state.data.encode();
        let proof = (!self.session.is_proven()).then_some(Packet::SetData { path, data, version: state.version });
        let read = Packet::GetData { path, watch: false };
        let (queue, mut responses) = self.list_queue_between(key, proof.as_slice(), Some(read), deadline)?;
        let node = self.session.found(responses.remove(responses.len() - 1), path)?;
        let node = node.filter(|node| node.stat.owner == state.session);
        if let Some(node) = &node {
            state.observe(node);
        }
        Ok((queue, node.map(|node| node.stat.czxid)))
    }

    /// Accepts a grant when the session is already known to be extended. The write to the claim's node only dates the
    /// grant for `inspect`, so its reply is not awaited.
    fn accept_grant(
        &mut self,
        state: &mut ClaimState,
        token: u64,
        times: (BootInstant, BootInstant),
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        self.session.post(state.path.as_deref().unwrap_or_default(), &state.data.encode(), state.version, deadline)?;
        state.data.token = Some(token);
        Ok(state.renewed(self.session.timeout(), times))
    }

    /// Confirms that the claim's node was removed, by a write that must fail. A read is not proof: the session may have
    /// just expired, or the server may be a deposed leader. Only a write's error comes from a majority.
    fn confirm_removal(&mut self, state: &ClaimState, deadline: BootInstant) -> StoreResult<AcquireResult> {
        let path = state.path.as_deref().unwrap_or_default();
        let [response] =
            self.session.call([Packet::SetData { path, data: b"", version: jute::NO_VERSION }], deadline)?;
        self.session.found(response, path).map(|_| AcquireResult::Gone)
    }

    /// Creates the claim's node, and its parents if they are missing.
    fn enqueue(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        state: &mut ClaimState,
        deadline: BootInstant,
    ) -> StoreResult<Queue> {
        let recipe = self.session.url.recipe;
        let key_path = self.session.url.path(key);
        let parent = recipe.queue_path(&key_path);
        let path = &format!("{parent}/{}", recipe.prefix(request.id, request.limit));
        let data = &state.data.encode();
        // Make the key's ancestors persistent, since others may come to rely on them.
        // For kazoo the key's own node is persistent too, since kazoo creates a lock's path only once.
        let is_lasting = |path: &str| path.len() < key_path.len() || recipe == Recipe::Kazoo;
        let chroot_length = self.session.url.chroot.len();
        let mut is_refused = false;
        // Retry until the node exists, since the server may remove an empty container at any moment.
        loop {
            let nearest = self.nearest_node(&parent, deadline)?;
            let [for_chroot, for_path, for_container] =
                &[acl::inherited, acl::of_path, acl::of_container].map(|of| of(nearest.acl(), self.session.identity()));
            let parents = nearest.missing.iter().map(|path| {
                let (acl, mode) = match path.len() {
                    length if length <= chroot_length => (for_chroot, Persistent),
                    _ if is_lasting(path) => (for_path, Persistent),
                    _ => (for_container, Container),
                };
                NewNode { path, data: b"", acl, mode }
            });
            let acl = &acl::of_claim(&nearest.acls, self.session.identity());
            let own = NewNode { path, data, acl, mode: EphemeralSequential };
            let packets: Vec<_> = parents.chain([own]).map(Packet::Create).collect();
            state.session = self.session.id();
            let (queue, mut responses) = self.list_queue(key, &packets, deadline)?;
            if let Some(node) = self.session.found(responses.remove(packets.len() - 1), &parent)? {
                if LockNode::parse("", &node.path).is_some_and(|name| name.is_in_order()) {
                    state.path = Some(node.path);
                    return Ok(queue);
                }
                let url = &self.session.url;
                let text = format!("{url}: {parent} has run out of sequence numbers; delete it while it is free");
                return Err(Config.error(text));
            }
            // Retry once after a refusal, since another user may have just created a parent node.
            if let Some(code) = tree::refusal(responses) {
                if is_refused {
                    return Err(self.session.error(code, &parent));
                }
                is_refused = true;
            }
        }
    }

    fn busy(&mut self, queue: &Queue, deadline: BootInstant) -> StoreResult<AcquireResult> {
        Ok(AcquireResult::Busy { count: queue.holding, holders: self.holders(queue, deadline)? })
    }

    fn holders(&mut self, queue: &Queue, deadline: BootInstant) -> StoreResult<Vec<Entry>> {
        let names = &queue.nodes[..queue.holding.min(MOST_DESCRIBED)];
        Ok(names.iter().zip(self.read(names, deadline)?).filter_map(|(name, node)| entry(name, &node?, true)).collect())
    }
}
