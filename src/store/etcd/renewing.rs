//! The renewal: a linearizable read of the ticket, then a keep-alive.
//!
//! A keep-alive alone proves nothing: a deposed leader answers it too, and so does any leader if only the key was
//! deleted. The read shows that the leader still led after the renewal began, and every later one restarts all leases.
//!
//! After an election the ticket moves to a new lease. In older versions of etcd, a leader that wakes from a stall
//! revokes the leases that have expired on its own clock, although its successor has renewed them.

use super::Etcd;
use super::api::{self, ResponseHeader};
use super::layout::{self, CONDEMNED, EtcdTicket, TicketState};
use crate::claim::{AcquireRequest, RenewRequest, RenewResult};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::{StoreResult, policy};

impl Etcd {
    pub(super) fn renew(&mut self, key: &Key, renew: &RenewRequest, by: BootInstant) -> StoreResult<RenewResult> {
        let began = BootInstant::now();
        let mut restored = false;
        loop {
            let (ticket, header) = self.ticket(key, renew.id, by)?;
            let Some(mut ticket) = ticket.filter(|ticket| ticket.claim.state != TicketState::Queued) else {
                if let Some(loss) = self.restore(key, renew, by)? {
                    return Ok(loss);
                }
                restored = true;
                continue;
            };
            let claim = &mut ticket.claim;
            match claim.state {
                TicketState::Condemned => return Ok(RenewResult::Condemned),
                // With another number, a late ask has made the ticket anew.
                TicketState::Granted if renew.number.is_none_or(|number| number == claim.number) => {}
                _ => return Ok(RenewResult::Gone),
            }
            if renew.ttl_ms > claim.ttl_ms {
                // A lease cannot grow. Retire it before its successor starts, or another process could renew it to
                // outlast that.
                claim.ttl_ms = renew.ttl_ms;
                claim.term = 0;
                self.rewrite(&ticket, by)?;
            } else if renew.process && !claim.process {
                claim.process = true;
                self.rewrite(&ticket, by)?;
            } else if let Some(ticket) = self.prolong(ticket, header, by)? {
                let left_ms = ticket.claim.ttl_ms;
                let memo = self.memo(key, renew.id);
                memo.seen = Some((ticket, began));
                memo.held_at = header.revision;
                return Ok(RenewResult::Renewed { left_ms, restored });
            }
        }
    }

    /// Restarts the lease of a ticket that was just read, with this header; `None` if it must be read again.
    pub(super) fn prolong(
        &mut self,
        mut ticket: EtcdTicket,
        read: ResponseHeader,
        by: BootInstant,
    ) -> StoreResult<Option<EtcdTicket>> {
        if ticket.claim.term == read.raft_term {
            return Ok(self.gateway.keep_alive(ticket.lease, by)?.then_some(ticket));
        }
        let lease = self.gateway.grant(0, ticket.claim.ttl_ms, by)?;
        ticket.claim.term = read.raft_term;
        self.rewrite(&ticket.on(&lease), by)
    }

    /// Puts back the expired claim of a run that may pause, if nobody has had the key since; otherwise returns why it is
    /// lost. For any other run a missing ticket is final, since etcd loses no data by itself.
    fn restore(&mut self, key: &Key, renew: &RenewRequest, by: BootInstant) -> StoreResult<Option<RenewResult>> {
        let RenewRequest { id, limit, ttl_ms, process, number, record } = renew.clone();
        let tombstone = self.gateway.range(&api::single(&layout::tombstone_name(key, id)), by)?.kvs.pop();
        if let Some(tombstone) = tombstone {
            return Ok(Some(if tombstone.value == CONDEMNED { RenewResult::Condemned } else { RenewResult::Gone }));
        }
        if number.is_none() || !policy::may_pause(&record) {
            return Ok(Some(RenewResult::Gone));
        }
        let listing =
            self.enter(key, &AcquireRequest { id, limit, ttl_ms, process, wait: false, record }, number, by)?;
        let Some((_, ticket)) = listing.and_then(|listing| listing.find(key, id)) else {
            return Ok(Some(RenewResult::Gone));
        };
        if ticket.claim.state != TicketState::Queued {
            return Ok(None);
        }
        if Some(ticket.claim.number) != number || self.may_be_overtaken(key, &ticket, by)? {
            self.delete(&ticket, by)?;
            return Ok(Some(RenewResult::Gone));
        }
        self.rewrite(&ticket.granted(wall_ms()), by).map(|_| None)
    }
}
