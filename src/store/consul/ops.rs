//! Acquire, renew, release, finish and revoke. Each reads, decides and commits, and retries on a conflict.

mod acquire;
mod release;
mod renew;

use std::time::Duration;

use super::client::{Client, Commit};
use super::layout::{HolderInfo, KvOp, Subtree};
use super::{ClaimState, Consul};
use crate::claim::{AcquireResult, ClaimId, Op, OpResult};
use crate::clock::{BootInstant, wall_ms};
use crate::store::StoreErrorKind::{Indeterminate, Refused};
use crate::store::{Intent, OpRequest, StoreError, StoreResult};

impl ClaimState {
    pub(super) fn observe(&mut self, tree: &Subtree) {
        self.seen = Some((tree.extent(), tree.index));
        self.lock_index = tree.lock().map(|lock| lock.modify_index);
        self.cached = tree.is_complete().then(|| tree.clone());
    }
}

impl Consul {
    pub(super) fn operate(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> StoreResult<OpResult> {
        let OpRequest { key, op, intent, .. } = request;
        let dir = self.client.url.dir(key)?;
        let id = op.id();
        let is_acquire = matches!(op, Op::Acquire(_));
        self.client.is_urgent = matches!(op, Op::Renew(_)) || !is_acquire && self.is_holding();
        let state = self.claims.entry((key.clone(), id)).or_default();
        let mut operation = ClaimOperation {
            client: &mut self.client,
            state,
            dir,
            id,
            is_release: intent == Intent::Release,
            poll_interval: &mut self.poll_interval,
            batch_began_ms: self.batch_began_ms,
            began: BootInstant::now(),
            deadline,
        };
        let result = match op {
            Op::Acquire(request) => operation.acquire_unless_throttled(request).map(OpResult::Acquire),
            Op::Renew(request) => operation.renew(request.ttl_ms, request.process).map(OpResult::Renew),
            Op::Amend(request) => operation.amend(request).map(OpResult::Renew),
            Op::Release { .. } => operation.release().map(OpResult::Release),
            Op::Finish { left_ms, .. } => operation.finish(*left_ms).map(OpResult::Renew),
            Op::Revoke { .. } => operation.revoke().map(OpResult::Revoke),
        };
        if is_acquire && matches!(result, Err(StoreError { kind: Refused, .. })) {
            // End the session now, since no release follows a refusal. If this fails too, the session expires.
            let _ = operation.end_session();
        }
        let is_unanswered = is_acquire && matches!(result, Err(StoreError { kind: Indeterminate, .. }));
        self.unanswered = if is_unanswered { BootInstant::now().since(operation.began) } else { Duration::ZERO };
        match result {
            // Drop the blocking queries, since they went to the agent that has just failed.
            Err(StoreError { kind: Indeterminate, .. }) => {
                self.claims.values_mut().for_each(|state| state.query = None);
            }
            Ok(OpResult::Release(_) | OpResult::Acquire(AcquireResult::Busy { .. })) => {
                self.claims.remove(&(key.clone(), id));
            }
            _ => {}
        }
        self.client.is_urgent = self.is_holding();
        result
    }
}

/// One operation on one claim. Its retry loops end at the deadline, since every iteration makes a request.
struct ClaimOperation<'a> {
    client: &'a mut Client,
    state: &'a mut ClaimState,
    dir: String,
    id: ClaimId,
    is_release: bool,
    poll_interval: &'a mut Duration,
    batch_began_ms: Option<u64>,
    began: BootInstant,
    deadline: BootInstant,
}

impl ClaimOperation<'_> {
    fn read(&mut self) -> StoreResult<Subtree> {
        let tree = self.client.read(&self.dir, self.state.seen.clone().map(|(extent, _)| extent), self.deadline)?;
        self.state.observe(&tree);
        Ok(tree)
    }

    fn own(&self, tree: &Subtree) -> Option<HolderInfo> {
        tree.holders(wall_ms()).find(|holder| holder.claim.id == self.id).cloned()
    }

    /// Reads the key, and returns this claim's holder entry with the key's state, or `None` if the claim does not hold.
    fn find(&mut self) -> StoreResult<Option<(HolderInfo, Subtree)>> {
        let tree = self.read()?;
        self.client.confirm(&tree, self.deadline)?;
        Ok(self.own(&tree).map(|holder| (holder, tree)))
    }

    /// Like [`Self::find`], but trusts the last known state once. The write that follows must check it.
    fn find_cached(&mut self) -> StoreResult<Option<(HolderInfo, Subtree)>> {
        let cached = self.state.cached.take().and_then(|tree| Some((self.own(&tree)?, tree)));
        let found = match cached.filter(|(holder, _)| !holder.revoked) {
            None => self.find()?,
            cached => cached,
        };
        self.state.cached = None;
        Ok(found)
    }

    fn commit(&mut self, extent: String, ops: &[KvOp]) -> StoreResult<Commit> {
        self.state.cached = None;
        let commit = self
            .client
            .commit(&self.dir, extent, ops, self.deadline)
            .inspect_err(|_| self.state.has_unanswered_request = true)?;
        if let Commit::Done(tree) = &commit {
            self.state.observe(tree);
        }
        Ok(commit)
    }

    fn commits(&mut self, tree: &Subtree, ops: &[KvOp]) -> StoreResult<bool> {
        Ok(matches!(self.commit(tree.extent(), ops)?, Commit::Done(_)))
    }
}
