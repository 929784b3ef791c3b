//! Dispatches the operations on a claim, and has the reads and writes that they share.

mod acquire;
pub(super) mod listing;
mod release;
mod renew;
mod tombstone;

use std::time::Duration;

use super::Etcd;
use super::client::api;
use super::layout::{self, Ticket, TicketState};
use crate::claim::{AcquireResult, ClaimId, Op, OpResult};
use crate::clock::BootInstant;
use crate::job::LogEntry;
use crate::key::Key;
use crate::store::{Intent, OpRequest, StoreResult};
use crate::timing;

impl Etcd {
    pub(super) fn operate(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> StoreResult<OpResult> {
        let OpRequest { key, op, note, intent, is_provisional } = request;
        self.is_provisional = is_provisional;
        if !matches!(op, Op::Acquire(_) | Op::Renew(_) | Op::Amend(_)) {
            let is_release = matches!(intent, Intent::EndOfRun | Intent::Release);
            self.claim_state(key, op.id()).tombstone_value = is_release.then_some(layout::RELEASED);
            // Treat a skipped run as its claim's creator even if it requested nothing. Otherwise every skip would leave
            // an etcd key behind to show that the claim has ended.
            self.claim_state(key, op.id()).is_owner |=
                intent == Intent::EndOfRun && note.is_some_and(LogEntry::is_skip);
        }
        let began = BootInstant::now();
        let result = match op {
            Op::Acquire(request) => {
                self.acquire(key, request, self.acquire_deadline(request.id, deadline)).map(OpResult::Acquire)
            }
            Op::Renew(request) => self.renew(key, request, deadline).map(OpResult::Renew),
            Op::Amend(request) => self.amend(key, request, deadline).map(OpResult::Renew),
            &Op::Release { id, ttl_ms } => self.release(key, id, ttl_ms, deadline).map(OpResult::Release),
            &Op::Finish { id, left_ms, ttl_ms } => self.finish(key, id, left_ms, ttl_ms, deadline).map(OpResult::Renew),
            &Op::Revoke { id, ttl_ms } => self.revoke(key, id, ttl_ms, deadline).map(OpResult::Revoke),
        };
        let is_failed_acquire = matches!(op, Op::Acquire(_)) && result.is_err();
        self.failed_after = if is_failed_acquire { BootInstant::now().since(began) } else { Duration::ZERO };
        let is_queued = matches!(result, Ok(OpResult::Acquire(AcquireResult::Waiting { .. })));
        self.queued_after = if is_queued { BootInstant::now().since(began) } else { Duration::ZERO };
        if result.is_err() {
            self.claim_state(key, op.id()).has_unanswered_request = true;
            self.close_watches();
        }
        result
    }

    /// Limits an acquire's deadline to the renewal interval of any other claim that this process holds.
    /// Renewals wait while the acquire is in flight, and an expired claim is not restored.
    fn acquire_deadline(&self, waiter: ClaimId, deadline: BootInstant) -> BootInstant {
        let tickets = self.claims.values().filter_map(|state| Some(&state.seen.as_ref()?.0));
        let held = tickets.filter(|ticket| ticket.claim.state == TicketState::Granted && ticket.claim.id != waiter);
        held.map(|ticket| BootInstant::now() + timing::renew_every(ticket.ttl())).fold(deadline, BootInstant::min)
    }

    /// Reads the claim's etcd entry, if any, and also returns the header of the response.
    fn read_ticket(
        &mut self,
        key: &Key,
        id: ClaimId,
        deadline: BootInstant,
    ) -> StoreResult<(Option<Ticket>, api::ResponseHeader)> {
        let found = self.client.range(&api::single(&layout::ticket_name(key, id)), deadline)?;
        Ok((found.kvs.first().and_then(Ticket::parse).filter(|ticket| ticket.claim.id == id), found.header))
    }

    /// Stores a claim's changed etcd entry; `None` if somebody else has changed or deleted it since it was read.
    fn rewrite(&mut self, ticket: &Ticket, deadline: BootInstant) -> StoreResult<Option<Ticket>> {
        let done = self.client.txn(&api::txn(&[ticket.is_unchanged()], &[ticket.put()], &[]), deadline)?;
        Ok(done.succeeded.then(|| ticket.clone().written_at(done.header.revision)))
    }

    /// Deletes a claim's etcd entry unless it has changed, and returns whether it did.
    fn delete(&mut self, ticket: &Ticket, deadline: BootInstant) -> StoreResult<bool> {
        Ok(self.client.txn(&api::txn(&[ticket.is_unchanged()], &[api::delete(&ticket.name)], &[]), deadline)?.succeeded)
    }
}
