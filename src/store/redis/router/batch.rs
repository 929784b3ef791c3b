//! Renews or releases several claims, with one exchange for each master.

use super::Router;
use super::topology::slot;
use crate::clock::BootInstant;
use crate::store::{Batches, Locking as _, OpRequest, Outcome, StoreResult};

impl Router {
    /// Sends `batch` to the master of its first key, and confirms that master once. A request that is redirected has
    /// no outcome.
    fn apply_on_master(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        let Some(first) = batch.first() else { return Ok(Vec::new()) };
        self.forget_unconfirmed(batch);
        let pending: Vec<_> = batch.iter().map(|request| self.pending(*request)).collect();
        let outcomes = self.route(first.key, deadline, |node| node.operate_together(batch, deadline))?;
        let mut verdict = None;
        let mut results = Vec::new();
        for (pending, outcome) in pending.into_iter().zip(outcomes) {
            results.push(outcome.map(|outcome| {
                let result = self.confirmed_with(pending, outcome.result, &mut verdict, deadline);
                Outcome { result, warning: outcome.warning.or_else(|| self.take_warning()), ..outcome }
            }));
        }
        Ok(results)
    }
}

impl Batches for Router {
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        if !self.is_cluster() {
            return self.apply_on_master(batch, deadline);
        }
        let allowed = deadline.left();
        let mut outcomes = vec![None; batch.len()];
        let mut unsent: Vec<_> = (0..batch.len()).collect();
        while let Some(&first) = unsent.first() {
            let master_of = |at: usize| self.topology.master(slot(batch[at].key));
            let places: Vec<_> = unsent.extract_if(.., |at| master_of(*at) == master_of(first)).collect();
            let own: Vec<_> = places.iter().map(|at| batch[*at]).collect();
            let replies = self.apply_on_master(&own, BootInstant::now() + allowed);
            let replies =
                replies.unwrap_or_else(|error| vec![Some(Outcome::new(Err(error), self.connection())); own.len()]);
            // Stop at a failure, so that a dead cluster does not cost a timeout for each master.
            if replies.iter().flatten().any(|reply| reply.result.is_err()) {
                unsent.clear();
            }
            places.into_iter().zip(replies).for_each(|(at, reply)| outcomes[at] = reply);
        }
        Ok(outcomes)
    }

    fn suits_runs(&self) -> bool {
        !self.is_cluster()
    }
}
