//! Sends the renewals or releases of several claims in one round trip, where the store can.

use super::{StoreWorker, WorkerAction};
use crate::claim::Op;
use crate::clock::BootInstant;
use crate::lock::claimant::{Request, Response};
use crate::store::{ConnectionState, Operation, StoreError};

/// The batch of the renewals and releases among the due `sends`, if there are several.
pub(super) fn of(sends: &[(usize, Request, BootInstant)], now: BootInstant) -> Option<WorkerAction> {
    let mut ops = Vec::new();
    let mut soonest = None::<BootInstant>;
    for (at, request, deadline) in sends {
        if let Request::Op(op @ (Op::Renew(_) | Op::Drop { .. } | Op::Finish { .. })) = request
            && *deadline > now
        {
            ops.push((*at, op.clone()));
            soonest = Some(soonest.map_or(*deadline, |soonest| soonest.min(*deadline)));
        }
    }
    (ops.len() > 1).then_some(WorkerAction::SendTogether(ops, soonest?))
}

impl StoreWorker {
    /// Returns whether the next requests may go together. If so, renewals that are nearly due join one that is.
    pub(super) fn prepare_batch(&mut self, now: BootInstant, connection: &ConnectionState) -> bool {
        let is_batching = self.claims.len() > 1 && self.may_batch && connection.is_up && self.store.batches();
        if is_batching && self.claims.iter().any(|claim| claim.claimant.is_renewal_due(now)) {
            self.claims.iter_mut().for_each(|claim| claim.claimant.renew_early(now));
        }
        is_batching
    }

    pub(super) fn send_together(&mut self, ops: Vec<(usize, Op)>, deadline: BootInstant) {
        let sent = BootInstant::now();
        let indices: Vec<_> = ops.iter().map(|(at, _)| *at).collect();
        let operation = |(at, op): (usize, Op)| {
            let claim = &self.claims[at];
            Operation { key: &claim.key, op, note: claim.claimant.note(self.outbox.log_entry.get(), sent) }
        };
        let batch: Vec<_> = ops.into_iter().map(operation).collect();
        let results = self.store.obey_together(&batch, deadline);
        let received = BootInstant::now();
        let connection = self.store.line();
        let is_interrupted = matches!(results, Err(StoreError::Cancelled));
        let results = results.unwrap_or_else(|error| vec![Some((Err(error), None, None)); indices.len()]);
        self.may_batch = is_interrupted || results.iter().all(|result| matches!(result, Some((Ok(_), ..))));
        for (at, result) in indices.into_iter().zip(results) {
            if let Some((result, recovery, detail)) = result {
                self.claims[at].claimant.note_detail(detail);
                self.deliver_response(at, (sent, received), &connection, result.map(Response::Said), recovery);
            }
        }
        if is_interrupted {
            self.interrupted();
        }
    }
}
