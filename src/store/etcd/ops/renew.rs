//! The renewal: a linearizable read of the claim's etcd entry, then a keep-alive.
//!
//! A keep-alive alone proves nothing: a deposed leader answers it too, and so does any leader if only the key was
//! deleted. The read shows that the leader still led after the renewal began, and every later one restarts all leases.
//!
//! After an election the entry moves to a new lease. In older versions of etcd, a leader that wakes from a stall
//! revokes the leases that have expired on its own clock, although the new leader has renewed them.

use crate::claim::{AcquireRequest, AmendRequest, Owner, RenewRequest, RenewResult};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::StoreResult;
use crate::store::etcd::Etcd;
use crate::store::etcd::client::api::ResponseHeader;
use crate::store::etcd::layout::{REVOKED, Ticket, TicketState};

impl Etcd {
    pub(super) fn renew(
        &mut self,
        key: &Key,
        request: &RenewRequest,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        let began = BootInstant::now();
        let mut restored = false;
        loop {
            let (ticket, header) = self.read_ticket(key, request.id, deadline)?;
            let Some(mut ticket) = ticket.filter(|ticket| ticket.claim.state != TicketState::Queued) else {
                if let Some(loss) = self.restore(key, request, deadline)? {
                    return Ok(loss);
                }
                restored = true;
                continue;
            };
            let claim = &mut ticket.claim;
            match claim.state {
                TicketState::Revoked => return Ok(RenewResult::Revoked),
                // The token must match. Another token means that a delayed acquire has recreated the claim.
                TicketState::Granted if request.token.is_none_or(|token| token == claim.token) => {}
                _ => return Ok(RenewResult::Gone),
            }
            if request.ttl_ms > claim.ttl_ms {
                // An etcd lease cannot grow. Storing Raft term 0 stops renewals of the old lease before a longer lease
                // is granted; otherwise another process could renew the old lease to outlast the new.
                claim.ttl_ms = request.ttl_ms;
                claim.term = 0;
                self.rewrite(&ticket, deadline)?;
            } else if request.process && !claim.process {
                claim.process = true;
                self.rewrite(&ticket, deadline)?;
            } else if let Some(ticket) = self.refresh_lease(ticket, header, deadline)? {
                let left_ms = ticket.claim.ttl_ms;
                let state = self.claim_state(key, request.id);
                state.seen = Some((ticket, began));
                state.held_at = header.revision;
                return Ok(RenewResult::Renewed { left_ms, restored });
            }
        }
    }

    /// Amends a holder. A lease of another length is a new etcd lease.
    pub(super) fn amend(
        &mut self,
        key: &Key,
        request: &AmendRequest,
        deadline: BootInstant,
    ) -> StoreResult<RenewResult> {
        let is_meant = |Ticket { claim, .. }: &Ticket| {
            claim.state != TicketState::Queued && request.applies_to(claim.id, &claim.metadata)
        };
        loop {
            let (ticket, header) = self.read_ticket(key, request.id, deadline)?;
            let Some(mut ticket) = ticket.filter(is_meant) else { return Ok(RenewResult::Gone) };
            let left_ms = match request.lease_of(ticket.claim.process) {
                None => self.client.time_to_live(ticket.lease, deadline)?,
                // First stop an adopter's renewals of the old lease, on which it could rely beyond the new one.
                Some(_) if ticket.claim.process && ticket.claim.term != 0 => {
                    ticket.claim.term = 0;
                    self.rewrite(&ticket, deadline)?;
                    continue;
                }
                Some(lease_ms) => {
                    ticket = ticket.on(&self.client.grant_lease(0, lease_ms, deadline)?);
                    ticket.claim.term = header.raft_term;
                    ticket.claim.ttl_ms
                }
            };
            ticket.claim.metadata.clone_from(&request.metadata);
            if self.rewrite(&ticket, deadline)?.is_some() {
                return Ok(RenewResult::Renewed { left_ms, restored: false });
            }
        }
    }

    /// Restarts a claim's lease, or replaces it after a leader election. `read` is the header of the read that returned
    /// its entry `ticket`. Returns `None` if the entry must be read again.
    pub(super) fn refresh_lease(
        &mut self,
        mut ticket: Ticket,
        read: ResponseHeader,
        deadline: BootInstant,
    ) -> StoreResult<Option<Ticket>> {
        if ticket.claim.term == read.raft_term {
            return Ok(self.client.keep_alive(ticket.lease, deadline)?.then_some(ticket));
        }
        let lease = self.client.grant_lease(0, ticket.claim.ttl_ms, deadline)?;
        ticket.claim.term = read.raft_term;
        self.rewrite(&ticket.on(&lease), deadline)
    }

    /// Restores the expired claim of an `--on-lost pause` run if nobody has held the key since; otherwise returns why
    /// it is lost. For any other run a missing etcd entry is final, since etcd loses no data by itself.
    fn restore(
        &mut self,
        key: &Key,
        request: &RenewRequest,
        deadline: BootInstant,
    ) -> StoreResult<Option<RenewResult>> {
        let RenewRequest { id, limit, ttl_ms, process, token, metadata } = request.clone();
        if let Some(tombstone) = self.read_tombstone(key, id, 0, deadline)? {
            return Ok(Some(if tombstone == REVOKED { RenewResult::Revoked } else { RenewResult::Gone }));
        }
        let may_be_revoked = self.visible_tombstones(key, id).is_empty();
        if token.is_none() || Owner::from_members(&metadata).pause_at_most_ms.is_none() || may_be_revoked {
            return Ok(Some(RenewResult::Gone));
        }
        let listing = self.create_ticket(
            key,
            &AcquireRequest { id, limit, ttl_ms, process, wait: false, metadata },
            token,
            deadline,
        )?;
        let found = listing.and_then(|listing| Some((listing.find(key, id)?, listing.holding)));
        let Some(((at, ticket), holding)) = found else {
            return Ok(Some(RenewResult::Gone));
        };
        if ticket.claim.state != TicketState::Queued {
            return Ok(None);
        }
        if at >= holding || Some(ticket.claim.token) != token || self.may_be_overtaken(key, &ticket, deadline)? {
            self.delete(&ticket, deadline)?;
            return Ok(Some(RenewResult::Gone));
        }
        self.rewrite(&ticket.granted(wall_ms()), deadline).map(|_| None)
    }
}
