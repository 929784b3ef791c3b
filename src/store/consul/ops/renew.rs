//! Renews a claim.

use std::time::Duration;

use super::ConsulOp;
use crate::claim::RenewResult;
use crate::clock::{ms, wall_ms};
use crate::store::StoreResult;
use crate::store::consul::client::Commit;
use crate::store::consul::layout::{Subtree, Tenure};

impl ConsulOp<'_> {
    /// A deposed leader also renews sessions. The write that follows proves that a majority knows the claim.
    pub(super) fn renew(&mut self, ttl_ms: u64, process: bool) -> StoreResult<RenewResult> {
        self.memory.awaits = None;
        while let Some((mut tenure, tree)) = self.recall()?.filter(|(tenure, _)| !tenure.finished) {
            if tenure.condemned {
                return Ok(RenewResult::Condemned);
            }
            let grows = ttl_ms > tenure.claim.ttl_ms;
            let left_ms = ttl_ms.max(tenure.claim.ttl_ms);
            tenure.claim.ttl_ms = left_ms;
            tenure.claim.until_ms = wall_ms().saturating_add(left_ms);
            tenure.claim.process |= process;
            let is_done = if grows {
                self.transfer(&tree, tenure, left_ms)?
            } else if self.agent.renew_session(&tenure.session, self.by)? {
                // The state that it leaves shows whether a semaphore still lists the holder.
                let commit = self.commit(tree.extent(), &tree.update(&tenure))?;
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

    /// A session's ttl is fixed, so another length takes a new session.
    pub(super) fn transfer(&mut self, tree: &Subtree, mut tenure: Tenure, ttl_ms: u64) -> StoreResult<bool> {
        let ttl = Duration::from_millis(ttl_ms);
        let delay = if tenure.finished { Duration::ZERO } else { self.agent.site.lock_delay(ttl) };
        let new =
            self.agent.create_session(&self.dir, ttl, delay, tenure.finished || tree.permits.is_some(), self.by)?;
        let old = std::mem::replace(&mut tenure.session, new);
        tenure.lock_delay_ms = ms(delay);
        let is_done = self.commits(tree, &tree.transfer(&old, &tenure))?;
        self.agent.destroy_session(if is_done { &old } else { &tenure.session }, self.by)?;
        Ok(is_done)
    }
}
