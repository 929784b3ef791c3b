//! The five operations. Each reads, decides and commits, and starts over if somebody else was faster.

mod acquire;
mod release;
mod renew;

use std::time::Duration;

use super::client::{Agent, Commit};
use super::layout::{KvOp, Subtree, Tenure};
use super::{ClaimState, Consul};
use crate::claim::{AcquireResult, ClaimId, Op, OpResult};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::{StoreError, StoreResult};

impl ClaimState {
    pub(super) fn saw(&mut self, tree: &Subtree) {
        self.seen = Some((tree.extent(), tree.index));
        self.lock_index = tree.lock().map(|lock| lock.modify_index);
        self.guess = tree.is_complete().then(|| tree.clone());
    }
}

impl Consul {
    /// `is_release`: the operation is that of `rlock release`, which a script may repeat.
    pub(super) fn carry_out(&mut self, key: &Key, op: &Op, is_release: bool, by: BootInstant) -> StoreResult<OpResult> {
        let dir = self.agent.site.dir(key)?;
        let id = op.id();
        let memory = self.claims.entry((key.clone(), id)).or_default();
        let mut turn = ConsulOp { agent: &mut self.agent, memory, dir, id, is_release, began: BootInstant::now(), by };
        let said = match op {
            Op::Ask(ask) => turn.ask(ask).map(OpResult::Ask),
            Op::Renew(renew) => turn.renew(renew.ttl_ms, renew.process).map(OpResult::Renew),
            Op::Drop { .. } => turn.drop_claim().map(OpResult::Drop),
            Op::Finish { left_ms, .. } => turn.finish(*left_ms).map(OpResult::Renew),
            Op::Condemn { .. } => turn.condemn().map(OpResult::Condemn),
        };
        let is_acquire = matches!(op, Op::Ask(_));
        if is_acquire && matches!(said, Err(StoreError::Refused(_))) {
            // No drop follows a refusal. If this fails too, the session expires.
            let _ = turn.end_session();
        }
        let is_unanswered = is_acquire && matches!(said, Err(StoreError::Indeterminate(_)));
        self.unanswered = if is_unanswered { BootInstant::now().since(turn.began) } else { Duration::ZERO };
        match said {
            // The blocking queries went to the agent that has just failed.
            Err(StoreError::Indeterminate(_)) => self.claims.values_mut().for_each(|memory| memory.query = None),
            Ok(OpResult::Drop(_) | OpResult::Ask(AcquireResult::Busy { .. })) => {
                self.claims.remove(&(key.clone(), id));
            }
            _ => {}
        }
        said
    }
}

/// One operation on one claim. Its loops end at `by`, since every round makes a request.
struct ConsulOp<'a> {
    agent: &'a mut Agent,
    memory: &'a mut ClaimState,
    dir: String,
    id: ClaimId,
    is_release: bool,
    began: BootInstant,
    by: BootInstant,
}

impl ConsulOp<'_> {
    fn read(&mut self) -> StoreResult<Subtree> {
        let tree = self.agent.read(&self.dir, self.memory.seen.clone().map(|(extent, _)| extent), self.by)?;
        self.memory.saw(&tree);
        Ok(tree)
    }

    fn own(&self, tree: &Subtree) -> Option<Tenure> {
        tree.holders(wall_ms()).find(|tenure| tenure.claim.id == self.id).cloned()
    }

    /// The current state and the claim's part of it, if it holds.
    fn find(&mut self) -> StoreResult<Option<(Tenure, Subtree)>> {
        let tree = self.read()?;
        self.agent.confirm(&tree, self.by)?;
        Ok(self.own(&tree).map(|tenure| (tenure, tree)))
    }

    /// Like [`Self::find`], but trusts the last known state once. The write that follows must check it.
    fn recall(&mut self) -> StoreResult<Option<(Tenure, Subtree)>> {
        let guess = self.memory.guess.take().and_then(|tree| Some((self.own(&tree)?, tree)));
        let found = match guess.filter(|(tenure, _)| !tenure.condemned) {
            None => self.find()?,
            guess => guess,
        };
        self.memory.guess = None;
        Ok(found)
    }

    fn commit(&mut self, extent: String, ops: &[KvOp]) -> StoreResult<Commit> {
        self.memory.guess = None;
        let commit =
            self.agent.commit(&self.dir, extent, ops, self.by).inspect_err(|_| self.memory.has_stray = true)?;
        if let Commit::Done(tree) = &commit {
            self.memory.saw(tree);
        }
        Ok(commit)
    }

    fn commits(&mut self, tree: &Subtree, ops: &[KvOp]) -> StoreResult<bool> {
        Ok(matches!(self.commit(tree.extent(), ops)?, Commit::Done(_)))
    }
}
