//! Renews or ends the claims of other processes, with one round trip to each server.

use std::sync::Arc;

use super::ballot_of_end;
use crate::claim::{Op, OpResult, RenewResult};
use crate::clock::BootInstant;
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::quorum::Quorum;
use crate::store::quorum::tally::{self, Replies};
use crate::store::{Backend, Batches, OpRequest, Outcome, StoreError, StoreResult};

/// Counts the `replies` to `op`. `None` if it must be repeated alone, which also restores a copy that a server lacks.
fn count(op: &Op, replies: &Replies<OpResult>) -> Option<OpResult> {
    let lacks_copy = tally::successes(replies).any(|result| *result == OpResult::Renew(RenewResult::Gone));
    match op {
        Op::Renew(_) | Op::Finish { .. } => tally::renewal(replies).filter(|_| !lacks_copy).map(OpResult::Renew),
        _ => tally::removal(replies),
    }
}

impl Batches for Quorum {
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        if batch.iter().any(|request| self.check_claim(request.op).is_err()) {
            return Ok(vec![None; batch.len()]);
        }
        let vote = |request: &OpRequest<'_>| {
            let ballot = match request.op {
                Op::Renew(renew) => self.new_contender().renewal(renew, deadline).1,
                _ => ballot_of_end(*request),
            };
            (request.key.clone(), request.op.clone(), ballot)
        };
        let votes = Arc::new(batch.iter().map(vote).collect::<Vec<_>>());
        let send = move |store: &mut dyn Backend, deadline| match store.voter() {
            Some(server) => server.vote_on_all(&votes, deadline),
            None => Err(StoreError::no_voter(&store.name())),
        };
        let servers = self.pool()?.query_all(deadline, send)?;

        let outcome = |(at, request): (usize, &OpRequest<'_>)| {
            let of_server = |all: &StoreResult<Vec<StoreResult<OpResult>>>| all.as_ref().ok()?.get(at).cloned();
            let replies: Vec<_> = servers.iter().map(|(_, all)| of_server(all)).collect();
            let result = count(request.op, &replies).ok_or_else(|| Indeterminate.error("its servers do not agree"));
            Some(Outcome::of(result, self))
        };
        Ok(batch.iter().enumerate().map(outcome).collect())
    }
}
