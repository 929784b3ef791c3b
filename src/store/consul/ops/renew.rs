//! Renews or amends a claim.

use std::time::Duration;

use super::ClaimOperation;
use crate::claim::{AmendRequest, RenewResult};
use crate::clock::{ms, wall_ms};
use crate::store::StoreResult;
use crate::store::consul::client::Commit;
use crate::store::consul::layout::{HolderInfo, Subtree};

impl ClaimOperation<'_> {
    /// Renews the session, and then rewrites the holder entry.
    /// A deposed leader also renews sessions, so only the write proves that a majority knows the claim.
    pub(super) fn renew(&mut self, ttl_ms: u64, process: bool) -> StoreResult<RenewResult> {
        self.state.awaits = None;
        while let Some((mut holder, tree)) = self.find_cached()?.filter(|(holder, _)| !holder.finished) {
            if holder.revoked {
                return Ok(RenewResult::Revoked);
            }
            let grows = ttl_ms > holder.claim.ttl_ms;
            let left_ms = ttl_ms.max(holder.claim.ttl_ms);
            holder.claim.ttl_ms = left_ms;
            holder.claim.until_ms = self.batch_began_ms.unwrap_or_else(wall_ms).saturating_add(left_ms);
            holder.claim.process |= process;
            let is_done = if grows {
                self.transfer(&tree, holder, left_ms)?
            } else if self.client.renew_session(&holder.session, self.deadline)? {
                // Check the state after the commit too, since a semaphore may no longer list this holder.
                let commit = self.commit(tree.extent(), &tree.update(&holder))?;
                matches!(commit, Commit::Done(after) if self.own(&after).is_some())
            } else {
                false
            };
            if is_done {
                return Ok(RenewResult::Renewed { left_ms, restored: false });
            }
        }
        Ok(RenewResult::Gone)
    }

    pub(super) fn amend(&mut self, request: &AmendRequest) -> StoreResult<RenewResult> {
        let is_meant = |holder: &HolderInfo| request.applies_to(holder.claim.id, &holder.claim.metadata);
        while let Some((mut holder, tree)) = self.find()?.filter(|(holder, _)| is_meant(holder)) {
            holder.claim.metadata.clone_from(&request.metadata);
            let lease_ms = request.lease_of(holder.claim.process);
            if let Some(lease_ms) = lease_ms {
                holder.claim.ttl_ms = lease_ms;
                holder.claim.until_ms = wall_ms().saturating_add(lease_ms);
            }
            let left_ms = holder.claim.until_ms.saturating_sub(wall_ms());
            let is_done = match lease_ms {
                Some(lease_ms) => self.transfer(&tree, holder, lease_ms)?,
                None => self.commits(&tree, &tree.update(&holder))?,
            };
            if is_done {
                return Ok(RenewResult::Renewed { left_ms, restored: false });
            }
        }
        Ok(RenewResult::Gone)
    }

    /// Moves `holder` to a new session of `ttl_ms`, since a session's ttl cannot change. Returns whether it succeeded.
    pub(super) fn transfer(&mut self, tree: &Subtree, mut holder: HolderInfo, ttl_ms: u64) -> StoreResult<bool> {
        let ttl = Duration::from_millis(ttl_ms);
        let delay = if holder.finished { Duration::ZERO } else { self.client.url.lock_delay(ttl) };
        let new = self.client.create_session(
            &self.dir,
            ttl,
            delay,
            holder.finished || tree.permits.is_some(),
            self.deadline,
        )?;
        let old = std::mem::replace(&mut holder.session, new);
        holder.lock_delay_ms = ms(delay);
        let is_done = self.commits(tree, &tree.transfer(&old, &holder))?;
        self.client.destroy_session(if is_done { &old } else { &holder.session }, self.deadline)?;
        Ok(is_done)
    }
}
