//! The operations that end a claim: release, finish and revoke.

use crate::claim::{ClaimId, ReleaseResult, RenewResult, RevokeResult};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::etcd::client::api::{self, RangeResponse};
use crate::store::etcd::layout::{self, REVOKED, Ticket, TicketState};
use crate::store::etcd::{ClaimState, Etcd};

impl Etcd {
    /// Removes a claim, and leaves an etcd key (a tombstone) that keeps a late request from reviving it. Leaves none if
    /// this process made the claim and all its requests were answered.
    pub(super) fn release(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl_ms: u64,
        deadline: BootInstant,
    ) -> StoreResult<ReleaseResult> {
        let name = layout::ticket_name(key, id);
        let &mut ClaimState { is_owner, has_unanswered_request, .. } = self.claim_state(key, id);
        // Note in etcd that the claim has ended before deleting it. Otherwise the process that made it would take the
        // deletion for an expiry and queue again.
        if !is_owner {
            self.write_tombstone(key, id, b"dropped", ttl_ms, deadline)?;
        }
        let handed_over = if has_unanswered_request { None } else { self.hand_over(key, id, deadline)? };
        if let Some(ticket) = handed_over {
            self.claims.remove(&name);
            return Ok(ReleaseResult::Held(Box::new(ticket.entry(wall_ms()))));
        }
        let request = api::with(api::single(&name), [("prev_kv", true.into())]);
        let deleted: RangeResponse = self.client.call("kv/deleterange", &request, deadline)?;
        let ticket = deleted.kvs.first().and_then(Ticket::parse);
        let state = self.claims.remove(&name).unwrap_or_default();
        let last = ticket.as_ref().or(state.seen.as_ref().map(|(last, _)| last));
        // Use the lease ID derived from the claim only if this owner requested it: the lease may be
        // holding another key.
        let lease = last.map(|last| last.lease).or((state.has_leased && is_owner).then(|| layout::first_lease(id)));
        // The key is now released. If the clean-up fails, a late acquire can delay others by a ttl, but stays safe.
        self.unrevoked_leases.extend(lease);
        // A run with several keys releases them all before it revokes their leases.
        let is_due = has_unanswered_request || self.claims.values().all(|other| other.seen.is_none());
        let due = if is_due { std::mem::take(&mut self.unrevoked_leases) } else { Vec::new() };
        let revoked_all = due.into_iter().rev().try_for_each(|lease| self.client.revoke_lease(lease, deadline));
        if revoked_all.is_ok() && is_owner && has_unanswered_request {
            let _ = self.write_tombstone(key, id, b"dropped", ttl_ms, deadline);
        }
        Ok(match ticket {
            Some(ticket) if ticket.claim.state == TicketState::Queued => {
                ReleaseResult::Waited(Box::new(ticket.entry(wall_ms())))
            }
            Some(ticket) => ReleaseResult::Held(Box::new(ticket.entry(wall_ms()))),
            None => ReleaseResult::Unknown,
        })
    }

    /// Keeps the key for `left_ms` more, for `--hold-at-least`, by moving the claim's entry to a new lease. Its length
    /// is rounded up to whole seconds.
    pub(super) fn finish(
        &mut self,
        key: &Key,
        id: ClaimId,
        left_ms: u64,
        ttl_ms: u64,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        let loss = loop {
            let (Some(mut ticket), _) = self.read_ticket(key, id, deadline)? else { break RenewResult::Gone };
            match ticket.claim.state {
                TicketState::Queued => break RenewResult::Gone,
                TicketState::Revoked => break RenewResult::Revoked,
                TicketState::Finished => return Ok(RenewResult::Renewed { left_ms, restored: false }),
                TicketState::Granted => {}
            }
            let lease = self.client.grant_lease(0, left_ms, deadline)?;
            ticket.lease = lease.id;
            ticket.claim.state = TicketState::Finished;
            ticket.claim.process = false;
            if self.rewrite(&ticket, deadline)?.is_some() {
                return Ok(RenewResult::Renewed { left_ms: api::lease_ms(lease.ttl), restored: false });
            }
        };
        self.release(key, id, ttl_ms, deadline).map(|_| loss)
    }

    /// Revokes a claim: notes that in a separate etcd key, which outlasts the claim, and flags the claim's entry, which
    /// wakes its holder. A waiter, or a claim with no process to stop, is deleted instead.
    pub(super) fn revoke(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl_ms: u64,
        deadline: BootInstant,
    ) -> StoreResult<RevokeResult> {
        self.write_tombstone(key, id, REVOKED, ttl_ms, deadline)?;
        loop {
            let (Some(mut ticket), _) = self.read_ticket(key, id, deadline)? else { return Ok(RevokeResult::Unknown) };
            if ticket.claim.process && ticket.claim.state != TicketState::Queued {
                ticket.claim.state = TicketState::Revoked;
                if self.rewrite(&ticket, deadline)?.is_some() {
                    return Ok(RevokeResult::Revoked { left_ms: self.client.time_to_live(ticket.lease, deadline)? });
                }
            } else if self.delete(&ticket, deadline)? {
                return Ok(RevokeResult::Released);
            }
        }
    }
}
