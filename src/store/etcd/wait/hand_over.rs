//! The hand-over in one write: an exclusive holder's release grants the key to its successor, the next in the list.
//!
//! If neither claim's etcd entry has changed, one transaction sets the successor's entry to granted and replaces the
//! holder's with a *receipt*, which is not a claim. The successor watches the holder's entry, so it learns from the
//! receipt that it held at this revision, which is its token. Its lease still counts from its last keep-alive.
//!
//! In any other case the holder's entry is just deleted, and the next claim confirms its grant itself.

use crate::claim::{AcquireRequest, AcquireResult, ClaimId};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::etcd::client::api;
use crate::store::etcd::layout::{self, Ticket, TicketState};
use crate::store::etcd::{ClaimState, Etcd};
use crate::store::{StoreError, StoreResult};
use crate::timing;

impl Etcd {
    /// Reads and caches the next entry in the queue behind an exclusive claim, unless it is already cached.
    pub(crate) fn find_successor(&mut self, key: &Key, id: ClaimId, deadline: BootInstant) -> StoreResult<()> {
        let ClaimState { seen: Some((own, _)), successor: None, .. } = self.claim_state(key, id) else { return Ok(()) };
        if own.created > 0 && own.claim.limit.is_exclusive() {
            let behind = api::created_between(layout::tickets(key), own.created + 1, 0);
            let next = self.client.range(&api::oldest(behind, 1), deadline)?.kvs.pop();
            self.claim_state(key, id).successor = next.filter(|kv| layout::limit_on(key, kv).is_some());
        }
        Ok(())
    }

    /// Releases the claim and grants the key to the next waiter in one write. Returns the released claim's entry, or
    /// `None` if nothing was done.
    pub(crate) fn hand_over(&mut self, key: &Key, id: ClaimId, deadline: BootInstant) -> StoreResult<Option<Ticket>> {
        let state = self.claim_state(key, id);
        let own = state.seen.clone().map(|(own, _)| own);
        let own = own.filter(|own| own.claim.state == TicketState::Granted && own.claim.limit.is_exclusive());
        // Never hand over to a waiter that has a token: it is an expired holder being restored,
        // which only its own process may decide.
        let next = state.successor.take().as_ref().and_then(Ticket::parse);
        let next =
            next.filter(|next| next.claim.state == TicketState::Queued && next.claim.token == 0 && next.claim.process);
        let Some(own) = own else { return Ok(None) };
        let Some(next) = next else { return Ok(None) };
        let conditions = [own.is_unchanged(), next.is_unchanged()];
        let writes = [api::put(&own.name, &next.receipt(), own.lease), next.granted(wall_ms()).put()];
        match self.client.txn(&api::txn(&conditions, &writes, &[]), deadline) {
            // Revoke the old holder's lease to delete its entry, which now only tells of the hand-over. Other programs
            // would wait for that entry.
            Ok(done) if done.succeeded => self.client.revoke_lease(own.lease, deadline).map(|()| Some(own)),
            // Fall back to a plain deletion after a conflict, or on a full database, which accepts only deletions.
            Ok(_) | Err(StoreError { kind: Unavailable, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns a grant if the last watch event shows that the holder handed the key to this claim, and this claim's
    /// lease is not due for renewal.
    pub(crate) fn accept_hand_over(&mut self, key: &Key, request: &AcquireRequest) -> Option<AcquireResult> {
        let state = self.claim_state(key, request.id);
        let event = state.watcher.take_event()?;
        let (ticket, renewed) = state.seen.as_mut()?;
        let age = BootInstant::now().since(*renewed);
        if event.value != ticket.receipt()
            || ticket.claim.ttl_ms < request.ttl_ms
            || age >= timing::renew_every(ticket.ttl())
        {
            return None;
        }
        *ticket = ticket.clone().granted(wall_ms()).written_at(event.mod_revision);
        state.watcher.wait_behind([].into());
        Some(AcquireResult::Granted { token: ticket.claim.token, left_ms: ticket.claim.ttl_ms - ms(age) })
    }
}
