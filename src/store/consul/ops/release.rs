//! The operations that end a claim: release, finish and revoke.

use std::time::Duration;

use super::ClaimOperation;
use crate::claim::{ReleaseResult, RenewResult, RevokeResult};
use crate::clock::{BootInstant, wall_ms};
use crate::net::extended_wait;
use crate::store::StoreError;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::StoreResult;
use crate::store::consul::client::TTLS_TO_EXPIRY;
use crate::store::consul::layout::{HolderInfo, KvOp, Subtree, tombstone_key};
use crate::store::consul::wait::queue;
use crate::timing;

impl ClaimOperation<'_> {
    pub(super) fn release(&mut self) -> StoreResult<ReleaseResult> {
        // Even with no time left, as after a silent store, send one request to end the session and undo a late grant.
        if extended_wait::latest(self.deadline).left().is_zero() && self.state.session.is_some() {
            self.deadline = BootInstant::now() + timing::FIRST_PAUSE;
            return self.end_session().map(|()| ReleaseResult::Unknown);
        }
        while let Some((holder, tree)) = self.find_cached()? {
            let mut has_left = self.leave(&tree, &holder, tree.vacate(&holder.session))?;
            if !has_left && tree.permits.is_some() {
                has_left = self.leave(&tree, &holder, tree.withdraw(&holder).into())?;
            }
            if has_left {
                // Remove killed waiters' queue entries, which outlive their sessions.
                // A run that has waited has already done so.
                if self.state.last_wait.is_none() {
                    self.client.is_urgent = false;
                    let _ = queue::remove_ended_tickets(self.client, &self.dir, self.deadline);
                }
                return Ok(ReleaseResult::Held(Box::new(holder.claim)));
            }
        }
        self.end_session().map(|()| ReleaseResult::Unknown)
    }

    pub(super) fn finish(&mut self, left_ms: u64) -> StoreResult<RenewResult> {
        let until_ms = wall_ms() + left_ms;
        while let Some((mut holder, tree)) = self.find()? {
            if holder.revoked {
                return self.release().map(|_| RenewResult::Revoked);
            }
            let is_repeated = holder.finished;
            holder.finished = true;
            holder.claim.until_ms = until_ms;
            holder.claim.process = false;
            if is_repeated || self.transfer(&tree, holder, left_ms)? {
                return Ok(RenewResult::Renewed { left_ms: until_ms.saturating_sub(wall_ms()), restored: false });
            }
        }
        self.end_session().map(|()| RenewResult::Gone)
    }

    /// Flags a holder as revoked, or removes it if it has no process to stop, as after `rlock acquire`. An unknown
    /// claim is never restored, so needs no flag.
    pub(super) fn revoke(&mut self) -> StoreResult<RevokeResult> {
        while let Some((holder, tree)) = self.find()? {
            let left_ms = holder.claim.ttl_ms.saturating_mul(TTLS_TO_EXPIRY.into());
            if !holder.claim.process {
                if self.leave(&tree, &holder, tree.vacate(&holder.session))? {
                    return Ok(RevokeResult::Released);
                }
            } else if self.commits(&tree, &tree.update(&HolderInfo { revoked: true, ..holder }))? {
                return Ok(RevokeResult::Revoked { left_ms });
            }
        }
        Ok(RevokeResult::Unknown)
    }

    /// Commits `ops`, which remove the holder, and then ends its session.
    fn leave(&mut self, tree: &Subtree, holder: &HolderInfo, mut ops: Vec<KvOp>) -> StoreResult<bool> {
        if self.is_release {
            ops.extend(self.tombstone_op(holder)?);
        }
        // Remember the session first, so that a release that is retried after a lost reply can still end it.
        self.state.session = Some((holder.session.clone(), BootInstant::at(Duration::ZERO)));
        if !self.commits(tree, &ops)? {
            return Ok(false);
        }
        let ended = self.end_session();
        if tree.permits.is_some() && ended.is_ok() {
            // Ignore a failed clean-up: the permit is released either way, and the next holder retries.
            let _ = self.clear_semaphore();
        }
        match ended {
            // Failing to end the session matters only if a delayed request could still use it. Otherwise let it expire.
            Err(error) if self.state.has_unanswered_request => Err(error),
            _ => Ok(true),
        }
    }

    /// Deletes a semaphore's `.lock` if it lists only dead or withdrawn holders, since it would
    /// make `consul lock` fail.
    fn clear_semaphore(&mut self) -> StoreResult<()> {
        let tree = self.state.cached.take().map_or_else(|| self.read(), Ok)?;
        if let Some(ops) = tree.delete_if_deserted()
            && self.client.delayed(&tree.abandoned(), self.deadline)?.is_empty()
        {
            self.client.write(&ops, self.deadline)?;
        }
        Ok(())
    }

    /// Returns the operation that notes the claim as released, in a key that expires with a session of its own. Returns
    /// `None` if that session is refused, so that the release still works.
    fn tombstone_op(&mut self, holder: &HolderInfo) -> StoreResult<Option<KvOp>> {
        let ttl = (Duration::from_millis(holder.claim.ttl_ms) + timing::TOMBSTONE).min(timing::GREATEST_TTL);
        let tombstone = tombstone_key(&self.dir, self.id);
        match self.client.create_session(&tombstone, ttl, Duration::ZERO, true, self.deadline) {
            Err(StoreError { kind: Refused | Config, .. }) => Ok(None),
            session => Ok(Some(KvOp::new("lock", &tombstone).with_session(&session?))),
        }
    }

    pub(super) fn end_session(&mut self) -> StoreResult<()> {
        if let Some((session, _)) = &self.state.session {
            self.client.destroy_session(session, self.deadline)?;
        }
        self.state.session = None;
        std::mem::take(&mut self.state.queue).leave(self.client, self.deadline);
        Ok(())
    }
}
