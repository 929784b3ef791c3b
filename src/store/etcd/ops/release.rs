//! The ends of a claim: drop, finish and condemn.

use crate::claim::{ClaimId, ReleaseResult, RenewResult, RevokeResult};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::etcd::client::api::{self, RangeResponse};
use crate::store::etcd::layout::{self, CONDEMNED, EtcdTicket, TicketState};
use crate::store::etcd::{ClaimState, Etcd};
use crate::store::{StoreError, StoreResult};
use crate::timing;

impl Etcd {
    /// An owner whose requests were all answered leaves no tombstone, since nothing of it can arrive late.
    pub(super) fn drop_claim(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl_ms: u64,
        by: BootInstant,
    ) -> StoreResult<ReleaseResult> {
        let name = layout::ticket_name(key, id);
        let &mut ClaimState { is_owner, is_unsure, .. } = self.memo(key, id);
        // Otherwise a waiter would take the missing ticket for an expiry, and start over.
        if !is_owner {
            self.bury(key, id, b"dropped", ttl_ms, by)?;
        }
        if !is_unsure && let Some(ticket) = self.pass_on(key, id, by)? {
            self.claims.remove(&name);
            return Ok(ReleaseResult::Held(Box::new(ticket.entry(wall_ms()))));
        }
        let request = api::with(api::single(&name), [("prev_kv", true.into())]);
        let deleted: RangeResponse = self.gateway.call("kv/deleterange", &request, by)?;
        let ticket = deleted.kvs.first().and_then(EtcdTicket::parse);
        let memo = self.claims.remove(&name).unwrap_or_default();
        let last = ticket.as_ref().or(memo.seen.as_ref().map(|(last, _)| last));
        // A lease that only bears the claim's name may be holding another key.
        let lease = last.map(|last| last.lease).or((memo.has_leased && is_owner).then(|| layout::first_lease(id)));
        // The key has passed on. If the rest fails, a late ask can cost others a ttl of waiting, but never safety.
        self.spent.extend(lease);
        // A set frees all its keys first.
        let is_due = is_unsure || self.claims.values().all(|other| other.seen.is_none());
        let due = if is_due { std::mem::take(&mut self.spent) } else { Vec::new() };
        let tidied = due.into_iter().rev().try_for_each(|lease| self.gateway.revoke(lease, by));
        if tidied.is_ok() && is_owner && is_unsure {
            let _ = self.bury(key, id, b"dropped", ttl_ms, by);
        }
        Ok(match ticket {
            Some(ticket) if ticket.claim.state == TicketState::Queued => {
                ReleaseResult::Waited(Box::new(ticket.entry(wall_ms())))
            }
            Some(ticket) => ReleaseResult::Held(Box::new(ticket.entry(wall_ms()))),
            None => ReleaseResult::Unknown,
        })
    }

    /// Moves the ticket to a lease of the remaining time, which etcd rounds up.
    pub(super) fn finish(
        &mut self,
        key: &Key,
        id: ClaimId,
        left_ms: u64,
        ttl_ms: u64,
        by: BootInstant,
    ) -> StoreResult<RenewResult> {
        let loss = loop {
            let (Some(mut ticket), _) = self.ticket(key, id, by)? else { break RenewResult::Gone };
            match ticket.claim.state {
                TicketState::Queued => break RenewResult::Gone,
                TicketState::Condemned => break RenewResult::Condemned,
                TicketState::Finished => return Ok(RenewResult::Renewed { left_ms, restored: false }),
                TicketState::Granted => {}
            }
            let lease = self.gateway.grant(0, left_ms, by)?;
            ticket.lease = lease.id;
            ticket.claim.state = TicketState::Finished;
            ticket.claim.process = false;
            if self.rewrite(&ticket, by)?.is_some() {
                return Ok(RenewResult::Renewed { left_ms: api::lease_ms(lease.ttl), restored: false });
            }
        };
        self.drop_claim(key, id, ttl_ms, by).map(|_| loss)
    }

    /// The tombstone outlasts the ticket. The ticket says so too, which wakes the holder that watches it.
    pub(super) fn condemn(
        &mut self,
        key: &Key,
        id: ClaimId,
        ttl_ms: u64,
        by: BootInstant,
    ) -> StoreResult<RevokeResult> {
        self.bury(key, id, CONDEMNED, ttl_ms, by)?;
        loop {
            let (Some(mut ticket), _) = self.ticket(key, id, by)? else { return Ok(RevokeResult::Unknown) };
            if ticket.claim.process && ticket.claim.state != TicketState::Queued {
                ticket.claim.state = TicketState::Condemned;
                if self.rewrite(&ticket, by)?.is_some() {
                    return Ok(RevokeResult::Marked { left_ms: self.gateway.time_to_live(ticket.lease, by)? });
                }
            } else if self.delete(&ticket, by)? {
                return Ok(RevokeResult::Dropped);
            }
        }
    }

    /// Leaves a tombstone, unless the claim has one.
    fn bury(&mut self, key: &Key, id: ClaimId, cause: &[u8], ttl_ms: u64, by: BootInstant) -> StoreResult<()> {
        // An owner names no ttl, but a repeated `release` looks for the tombstone.
        let ticket = if ttl_ms == 0 { self.ticket(key, id, by)?.0 } else { None };
        let ttl_ms = ticket.map_or(ttl_ms, |ticket| ticket.entry(wall_ms()).ttl_ms);
        let name = layout::tombstone_name(key, id);
        let lease = match self.gateway.grant(0, ttl_ms.saturating_add(ms(timing::TOMBSTONE)), by) {
            // A full database takes no ticket either, and must not prevent a release.
            Err(StoreError::Unavailable(_)) if cause != CONDEMNED => return Ok(()),
            lease => lease?,
        };
        let cause = self.memo(key, id).epitaph.unwrap_or(cause);
        self.gateway.txn(&api::txn(&[api::is_at(&name, 0)], &[api::put(&name, cause, lease.id)], &[]), by).map(drop)
    }
}
