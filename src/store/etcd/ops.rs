//! The operations on a claim.

mod acquire;
pub(super) mod listing;
mod release;
mod renew;

use std::time::Duration;

use super::Etcd;
use super::client::api;
use super::layout::{self, EtcdTicket, TicketState};
use crate::claim::{AcquireResult, ClaimId, Op, OpResult};
use crate::clock::BootInstant;
use crate::history::{LogEntry, LogEvent};
use crate::key::Key;
use crate::store::StoreResult;
use crate::timing;

impl Etcd {
    pub(super) fn apply(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
        let began = BootInstant::now();
        let said = match op {
            Op::Ask(ask) => self.ask(key, ask, self.sparing_holders(ask.id, by)).map(OpResult::Ask),
            Op::Renew(renew) => self.renew(key, renew, by).map(OpResult::Renew),
            &Op::Drop { id, ttl_ms } => self.drop_claim(key, id, ttl_ms, by).map(OpResult::Drop),
            &Op::Finish { id, left_ms, ttl_ms } => self.finish(key, id, left_ms, ttl_ms, by).map(OpResult::Renew),
            &Op::Condemn { id, ttl_ms } => self.condemn(key, id, ttl_ms, by).map(OpResult::Condemn),
        };
        let is_failed_ask = matches!(op, Op::Ask(_)) && said.is_err();
        self.failed_after = if is_failed_ask { BootInstant::now().since(began) } else { Duration::ZERO };
        let is_queued = matches!(said, Ok(OpResult::Ask(AcquireResult::Waiting { .. })));
        self.queued_after = if is_queued { BootInstant::now().since(began) } else { Duration::ZERO };
        if said.is_err() {
            self.memo(key, op.id()).is_unsure = true;
            self.close_watches();
        }
        said
    }

    pub(super) fn apply_noted(
        &mut self,
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        by: BootInstant,
    ) -> StoreResult<OpResult> {
        // `release` and `force-release` send the same operations. Only the note tells them apart.
        let is_release = note.is_some_and(|note| note.event == LogEvent::Finished);
        self.memo(key, op.id()).epitaph = is_release.then_some(layout::RELEASED);
        self.apply(key, op, by)
    }

    /// Renewals wait while a request is under way, and an expired claim is not restored. So beside a held claim, nothing
    /// for a waiter may take longer than the interval between renewals.
    fn sparing_holders(&self, waiter: ClaimId, by: BootInstant) -> BootInstant {
        let tickets = self.claims.values().filter_map(|memo| Some(&memo.seen.as_ref()?.0));
        let held = tickets.filter(|ticket| ticket.claim.state == TicketState::Granted && ticket.claim.id != waiter);
        held.map(|ticket| BootInstant::now() + timing::renew_every(ticket.ttl())).fold(by, BootInstant::min)
    }

    /// The claim's key, and the header of the response.
    fn ticket(
        &mut self,
        key: &Key,
        id: ClaimId,
        by: BootInstant,
    ) -> StoreResult<(Option<EtcdTicket>, api::ResponseHeader)> {
        let found = self.gateway.range(&api::single(&layout::ticket_name(key, id)), by)?;
        Ok((found.kvs.first().and_then(EtcdTicket::parse).filter(|ticket| ticket.claim.id == id), found.header))
    }

    /// Stores a changed ticket; `None` if somebody else has changed or deleted it since it was read.
    fn rewrite(&mut self, ticket: &EtcdTicket, by: BootInstant) -> StoreResult<Option<EtcdTicket>> {
        let done = self.gateway.txn(&api::txn(&[ticket.is_unchanged()], &[ticket.put()], &[]), by)?;
        Ok(done.succeeded.then(|| ticket.clone().written_at(done.header.revision)))
    }

    /// Deletes a ticket unless it has changed, and returns whether it did.
    fn delete(&mut self, ticket: &EtcdTicket, by: BootInstant) -> StoreResult<bool> {
        Ok(self.gateway.txn(&api::txn(&[ticket.is_unchanged()], &[api::delete(&ticket.name)], &[]), by)?.succeeded)
    }
}
