//! Inspects the keys that a waiting claim's search for a deadlock asks for, between the claims' own requests.

use std::collections::HashMap;

use super::{StoreWorker, WorkerClaim, WorkerMessage};
use crate::clock::BootInstant;
use crate::lock::cycle::CycleCertainty;
use crate::lock::cycle::watch::CycleWatch;
use crate::lock::message::ClaimEvent;
use crate::lock::traced;
use crate::store::StoreErrorKind::Cancelled;
use crate::store::{Backend, StoreError};
use crate::timing;

/// Returns the watches of those `claims` that need one, by the claim's index.
pub(super) fn watches(store: &dyn Backend, claims: &[WorkerClaim]) -> HashMap<usize, CycleWatch> {
    let watch = |(at, WorkerClaim { key, claimant, .. }): (usize, &WorkerClaim)| {
        Some((at, CycleWatch::of(claimant.id(), key, claimant.waiters_metadata(), || store.features())?))
    };
    claims.iter().enumerate().filter_map(watch).collect()
}

impl StoreWorker {
    /// Inspects the next key for the watch of the claim at this index, and reports any cycle that it finds.
    pub(super) fn look_for_cycle(&mut self, at: usize) {
        let Some(watch) = self.watches.get_mut(&at) else { return };
        let Some(key) = watch.next_key() else { return };
        let connection = self.store.connection();
        let sent = BootInstant::now();
        let status = self.store.inspect(key, sent + timing::waiter_try_limit(connection.round_trip, connection.is_up));
        traced::failure(format_args!("{key}: looking for a deadlock"), &status, sent);

        let is_interrupted = matches!(status, Err(StoreError { kind: Cancelled, .. }));
        if let Some((certainty, waits)) = watch.on_read(status, BootInstant::now()) {
            if certainty == CycleCertainty::Certain {
                self.watches.remove(&at);
            }
            let member = self.claims[at].member;
            self.outbox.send(WorkerMessage::Event { member, event: ClaimEvent::Cycle(certainty, waits), detail: None });
        }
        if is_interrupted {
            self.interrupted();
        }
    }
}
