//! The ends of a claim: release, finish and revoke.

use std::time::Duration;

use super::ConsulOp;
use crate::claim::{ReleaseResult, RenewResult, RevokeResult};
use crate::clock::{BootInstant, wall_ms};
use crate::store::StoreError::{self, Config};
use crate::store::StoreResult;
use crate::store::consul::client::TTLS_TO_EXPIRY;
use crate::store::consul::layout::{KvOp, Subtree, Tenure, tombstone_key};
use crate::timing;

impl ConsulOp<'_> {
    pub(super) fn drop_claim(&mut self) -> StoreResult<ReleaseResult> {
        // A run that gives up on a silent store leaves no time. One request must still go out, to undo a late grant.
        if self.by.left().is_zero() && self.memory.session.is_some() {
            self.by = BootInstant::now() + timing::FIRST_PAUSE;
            return self.end_session().map(|()| ReleaseResult::Unknown);
        }
        while let Some((tenure, tree)) = self.recall()? {
            let mut has_left = self.leave(&tree, &tenure, tree.vacate(&tenure.session))?;
            if !has_left && tree.permits.is_some() {
                has_left = self.leave(&tree, &tenure, tree.withdraw(&tenure).into())?;
            }
            if has_left {
                return Ok(ReleaseResult::Held(Box::new(tenure.claim)));
            }
        }
        self.end_session().map(|()| ReleaseResult::Unknown)
    }

    pub(super) fn finish(&mut self, left_ms: u64) -> StoreResult<RenewResult> {
        let until_ms = wall_ms() + left_ms;
        while let Some((mut tenure, tree)) = self.find()? {
            if tenure.condemned {
                return self.drop_claim().map(|_| RenewResult::Condemned);
            }
            let is_repeated = tenure.finished;
            tenure.finished = true;
            tenure.claim.until_ms = until_ms;
            tenure.claim.process = false;
            if is_repeated || self.transfer(&tree, tenure, left_ms)? {
                return Ok(RenewResult::Renewed { left_ms: until_ms.saturating_sub(wall_ms()), restored: false });
            }
        }
        self.end_session().map(|()| RenewResult::Gone)
    }

    /// An unknown claim needs no mark, since nothing restores it.
    pub(super) fn condemn(&mut self) -> StoreResult<RevokeResult> {
        while let Some((tenure, tree)) = self.find()? {
            let left_ms = tenure.claim.ttl_ms.saturating_mul(TTLS_TO_EXPIRY.into());
            if !tenure.claim.process {
                if self.leave(&tree, &tenure, tree.vacate(&tenure.session))? {
                    return Ok(RevokeResult::Dropped);
                }
            } else if self.commits(&tree, &tree.update(&Tenure { condemned: true, ..tenure }))? {
                return Ok(RevokeResult::Marked { left_ms });
            }
        }
        Ok(RevokeResult::Unknown)
    }

    /// Commits `ops`, which remove the holder, and then ends its session.
    fn leave(&mut self, tree: &Subtree, tenure: &Tenure, mut ops: Vec<KvOp>) -> StoreResult<bool> {
        if self.is_release {
            ops.extend(self.bury(tenure)?);
        }
        // If the reply is lost, the repeated drop still has a session to end.
        self.memory.session = Some((tenure.session.clone(), BootInstant::at(Duration::ZERO)));
        if !self.commits(tree, &ops)? {
            return Ok(false);
        }
        let ended = self.end_session();
        if tree.permits.is_some() && ended.is_ok() {
            // The permit is released either way, and the next holder tries again.
            let _ = self.clear_semaphore();
        }
        match ended {
            // Unless a late request may still arrive, the key is released, and an idle session may as well expire.
            Err(error) if self.memory.has_stray => Err(error),
            _ => Ok(true),
        }
    }

    /// Holders that withdrew or died stay listed in `.lock`, and while that exists `consul lock KEY` fails.
    fn clear_semaphore(&mut self) -> StoreResult<()> {
        let tree = self.memory.guess.take().map_or_else(|| self.read(), Ok)?;
        if let Some(ops) = tree.dissolve()
            && self.agent.delayed(&tree.abandoned(), self.by)?.is_empty()
        {
            self.agent.write(&ops, self.by)?;
        }
        Ok(())
    }

    /// Writes a tombstone, which ends with a session of its own. A token that may create none can still release.
    fn bury(&mut self, tenure: &Tenure) -> StoreResult<Option<KvOp>> {
        let ttl = (Duration::from_millis(tenure.claim.ttl_ms) + timing::TOMBSTONE).min(timing::GREATEST_TTL);
        let tombstone = tombstone_key(&self.dir, self.id);
        match self.agent.create_session(&tombstone, ttl, Duration::ZERO, true, self.by) {
            Err(StoreError::Refused(_) | Config(_)) => Ok(None),
            session => Ok(Some(KvOp::new("lock", &tombstone).by(&session?))),
        }
    }

    pub(super) fn end_session(&mut self) -> StoreResult<()> {
        if let Some((session, _)) = &self.memory.session {
            self.agent.destroy_session(session, self.by)?;
        }
        self.memory.session = None;
        std::mem::take(&mut self.memory.lineup).leave(self.agent, self.by);
        Ok(())
    }
}
