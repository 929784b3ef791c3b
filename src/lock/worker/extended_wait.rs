//! Keeps the worker waiting for a reply after its try has timed out, and reports the delay to the main thread.

use super::{StoreWorker, WorkerMessage};
use crate::clock::BootInstant;
use crate::lock::claimant::RequestKind;
use crate::net::extended_wait::{ExtendedWait, OverdueReason, WaitLimits};
use crate::trace;

impl StoreWorker {
    /// Prepares to wait past the timeout for a reply to the claims at `indices`; `None` unless each of these claims
    /// allows it.
    pub(super) fn extended_wait(&self, request_kind: RequestKind, indices: &[usize]) -> Option<ExtendedWait> {
        let now = BootInstant::now();
        let connection = self.store.connection();
        let each = indices
            .iter()
            .map(|at| Some((*at, self.claims[*at].claimant.extended_wait(request_kind, now, &connection)?)));
        let (at, (limits, overdue)) =
            each.collect::<Option<Vec<_>>>()?.into_iter().min_by_key(|(_, (limits, _))| limits.until)?;
        let own = &self.claims[at];
        let others = self.claims.iter().filter(|claim| claim.member != own.member);
        let holders: Vec<_> =
            others.filter_map(|claim| Some((&claim.key, claim.claimant.yields_until(&own.claimant)?))).collect();
        let until = holders.iter().map(|(_, until)| *until).fold(limits.until, BootInstant::min);
        let keys: Vec<_> = holders.iter().map(|(key, _)| *key).chain([&own.key]).collect();
        let scout = self.store.scout(&keys)?;

        let member = own.member;
        let outbox = self.outbox.clone();
        let report = move |reason: OverdueReason| {
            trace::failure_if_new("waiting for a reply", &reason.text);
            outbox.send(match request_kind {
                RequestKind::Query => WorkerMessage::Overdue(reason.into()),
                _ => WorkerMessage::Event { member, event: overdue.event(reason.text), detail: None },
            });
        };
        Some(ExtendedWait::new(self.store.name(), WaitLimits { until, ..limits }, scout, Box::new(report)))
    }
}
