//! Sends the renewals or releases of several claims in one round trip, where the store can.

use super::{StoreWorker, WorkerAction};
use crate::claim::Op;
use crate::clock::BootInstant;
use crate::lock::claimant::{Request, Response};
use crate::lock::traced;
use crate::store::StoreErrorKind::Cancelled;
use crate::store::{ConnectionState, OpRequest, Outcome, StoreError};

/// The batch of the renewals and releases among the due `sends`, if there are several.
pub(super) fn of(sends: &[(usize, Request, BootInstant)], now: BootInstant) -> Option<WorkerAction> {
    let mut ops = Vec::new();
    let mut soonest = None::<BootInstant>;
    for (at, request, deadline) in sends {
        if let Request::Op(op @ (Op::Renew(_) | Op::Release { .. } | Op::Finish { .. })) = request
            && *deadline > now
        {
            ops.push((*at, op.clone()));
            soonest = Some(soonest.map_or(*deadline, |soonest| soonest.min(*deadline)));
        }
    }
    (ops.len() > 1).then_some(WorkerAction::SendTogether(ops, soonest?))
}

impl StoreWorker {
    /// Returns whether the next requests may be batched. If so and a renewal is due, brings nearly due renewals
    /// forward.
    pub(super) fn prepare_batch(&mut self, now: BootInstant, connection: &ConnectionState) -> bool {
        let has_batches = self.store.batches().is_some_and(|batches| batches.suits_runs());
        let is_batching = self.claims.len() > 1 && self.may_batch && connection.is_up && has_batches;
        if is_batching && self.claims.iter().any(|claim| claim.claimant.is_renewal_due(now)) {
            self.claims.iter_mut().for_each(|claim| claim.claimant.renew_early(now));
        }
        is_batching
    }

    pub(super) fn send_together(&mut self, ops: &[(usize, Op)], deadline: BootInstant) {
        let sent = BootInstant::now();
        let notes: Vec<_> =
            ops.iter().map(|(at, _)| self.claims[*at].claimant.note(self.summary.as_deref(), sent)).collect();
        let requests = ops
            .iter()
            .zip(&notes)
            .map(|((at, op), note)| OpRequest::of_owner(&self.claims[*at].key, op, note.as_ref()));

        let Some(store) = self.store.batches() else { return };
        let outcomes = store.apply_all(&requests.collect::<Vec<_>>(), deadline);
        let received = BootInstant::now();

        let is_interrupted = matches!(outcomes, Err(StoreError { kind: Cancelled, .. }));
        let outcomes =
            outcomes.unwrap_or_else(|error| vec![Some(Outcome::new(Err(error), self.store.connection())); ops.len()]);
        self.may_batch = is_interrupted || outcomes.iter().all(|it| matches!(it, Some(Outcome { result: Ok(_), .. })));

        for ((at, op), outcome) in ops.iter().zip(outcomes) {
            if let Some(outcome) = outcome {
                traced::result(&self.claims[*at].subject, op, &outcome.result, sent);
                self.deliver_outcome(*at, (sent, received), outcome.map(Response::Op));
            }
        }
        if is_interrupted {
            self.interrupted();
        }
    }
}
