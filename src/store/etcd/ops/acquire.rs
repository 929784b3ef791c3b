//! The ask: joins the list, keeps the place, and confirms a grant with a write whose revision is the token.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use super::listing;
use crate::claim::{AcquireRequest, AcquireResult, Entry, Limit};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::etcd::Etcd;
use crate::store::etcd::client::api;
use crate::store::etcd::layout::{self, EtcdTicket, LAYOUT, Listing, TicketState, TicketValue};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// A waiter does not renew a lease that is younger than the ttl divided by this: a tenth of the renewal interval.
const FRESH: u32 = 30;
/// A dead waiter keeps its place until its lease ends. With a ttl above this it waits on a short lease instead, at the
/// price of two more requests in the hand-over.
const LONGEST_WAITING_MS: u64 = 60_000;
/// That short lease: the heartbeat of 10 s, less 2 s for etcd to notice an expiry.
const SHORT_WAITING_MS: u64 = 8_000;

impl Etcd {
    pub(super) fn ask(&mut self, key: &Key, ask: &AcquireRequest, by: BootInstant) -> StoreResult<AcquireResult> {
        let began = BootInstant::now();
        self.memo(key, ask.id).is_owner = ask.process;
        if let Some(granted) = self.accept(key, ask) {
            return Ok(granted);
        }
        loop {
            let Some(listing) = self.find_place(key, ask, by)? else { return Ok(AcquireResult::Gone) };
            let Some((at, ticket)) = listing.find(key, ask.id) else { return self.busy(&listing, by) };
            if matches!(ticket.claim.state, TicketState::Condemned | TicketState::Finished) {
                return Ok(AcquireResult::Gone);
            }
            let holds = at < listing.holding;
            if !holds && !ask.wait {
                self.delete(&ticket, by)?;
                return self.busy(&listing, by);
            }
            let (mut ticket, mut renewed) =
                if let Some(renewed) = self.recent_renewal(key, &ticket, holds && ask.process) {
                    (ticket, renewed)
                } else {
                    let Some(ticket) = self.prolong(ticket, listing.header, by)? else { continue };
                    (ticket, began)
                };
            if holds && (ticket.claim.state == TicketState::Queued || ticket.claim.ttl_ms < ask.ttl_ms) {
                if ticket.claim.ttl_ms < ask.ttl_ms {
                    ticket = ticket.on(&self.gateway.grant(0, ask.ttl_ms, by)?);
                    renewed = began;
                }
                let Some(granted) = self.rewrite(&ticket.granted(wall_ms()), by)? else { continue };
                ticket = granted;
            }
            let TicketValue { number, ttl_ms, .. } = ticket.claim;
            self.heartbeat = Duration::from_millis(ttl_ms);
            self.ttl = (ttl_ms >= ask.ttl_ms).then_some(self.heartbeat);
            let memo = self.memo(key, ask.id);
            let next = listing.all.get(at + 1).map(|(kv, _)| kv.clone());
            let has_kept_place = memo.seen.as_ref().is_some_and(|(last, _)| last.created == ticket.created);
            if next.is_some() || !has_kept_place || !listing.is_partial {
                memo.successor = next;
            }
            memo.seen = Some((ticket, renewed));
            memo.vigil.wait_behind(listing.blockers(at));
            if holds {
                return Ok(AcquireResult::Granted { number, left_ms: ttl_ms.saturating_sub(ms(began.since(renewed))) });
            }
            if has_kept_place && listing.is_partial {
                self.find_successor(key, ask.id, by)?;
            }
            let count = listing.holding;
            let holders = self.named_holders(&listing, by)?;
            let lapse_ms = holders.first().map(|first| first.until_ms.saturating_sub(wall_ms()));
            return Ok(AcquireResult::Waiting { position: at + listing.skipped - count + 1, lapse_ms, count, holders });
        }
    }

    /// When the ticket's lease was renewed, if that is recent enough to do without a keep-alive. A run renews in time
    /// whatever lease it is granted, so a hand-over to a run needs none.
    fn recent_renewal(&mut self, key: &Key, ticket: &EtcdTicket, is_grant_to_run: bool) -> Option<BootInstant> {
        let fresh = if is_grant_to_run { timing::renew_every(ticket.ttl()) } else { ticket.ttl() / FRESH };
        let (seen, renewed) = self.memo(key, ticket.claim.id).seen.as_ref()?;
        (seen.lease == ticket.lease && BootInstant::now().since(*renewed) < fresh).then_some(*renewed)
    }

    /// The list with the claim in it, unless the key is busy and it does not wait; `None` if it has a tombstone. A waiter
    /// whose ticket has vanished starts over.
    fn find_place(&mut self, key: &Key, ask: &AcquireRequest, by: BootInstant) -> StoreResult<Option<Listing>> {
        let memo = self.memo(key, ask.id);
        let is_called = memo.vigil.take_call();
        let is_unsure = memo.is_unsure;
        let is_ready = |ticket: &EtcdTicket| {
            ticket.created > 0 && ticket.claim.state == TicketState::Queued && ticket.claim.ttl_ms >= ask.ttl_ms
        };
        let (created, head) = match memo.seen.clone() {
            Some((ticket, _)) if is_called && is_ready(&ticket) => {
                (ticket.created, Some(self.take_over(key, ticket, by)?))
            }
            Some((ticket, _)) if ticket.created > 0 => (ticket.created, None),
            None if !is_unsure => (0, None),
            _ => (self.ticket(key, ask.id, by)?.0.map_or(0, |ticket| ticket.created), None),
        };
        if created > 0 {
            let head = head.map_or_else(|| self.gateway.range(&listing::head(key, ask.limit), by), Ok)?;
            let listing = self.complete(key, ask, head, created, by)?;
            if listing.find(key, ask.id).is_some() {
                return Ok(Some(listing));
            }
        }
        self.enter(key, ask, None, by)
    }

    /// Confirms the grant if the ticket is the oldest, and reads the head of the list.
    fn take_over(&mut self, key: &Key, ticket: EtcdTicket, by: BootInstant) -> StoreResult<api::RangeResponse> {
        let is_first = api::all_created(layout::tickets(key), "GREATER", ticket.created - 1);
        let is_unchanged = ticket.is_unchanged();
        let head = api::get(&listing::head(key, ticket.claim.limit));
        let confirm = [ticket.granted(wall_ms()).put(), api::get(&api::oldest(layout::tickets(key), 2))];
        let [head] = self.gateway.txn(&api::txn(&[is_unchanged, is_first], &confirm, &[head]), by)?.into_reads();
        Ok(head)
    }

    /// Creates the claim's lease and ticket, and returns as [`Self::find_place`]. A claim that is to be `restored` has
    /// that number, and is not confirmed.
    pub(super) fn enter(
        &mut self,
        key: &Key,
        ask: &AcquireRequest,
        restored: Option<u64>,
        by: BootInstant,
    ) -> StoreResult<Option<Listing>> {
        let queued = self.new_ticket(key, ask, restored.unwrap_or(0), by)?;
        let holding = if restored.is_some() { queued.put() } else { queued.clone().granted(wall_ms()).put() };
        let mut waiting = queued.clone();
        if ask.wait && ask.ttl_ms > LONGEST_WAITING_MS {
            waiting = waiting.on(&self.gateway.grant(0, SHORT_WAITING_MS, by)?);
        }
        let holding = [holding];
        let waiting = Vec::from_iter(ask.wait.then(|| waiting.put()));
        let tombstone = layout::tombstone_name(key, ask.id);
        let reads = [listing::head(key, ask.limit), api::single(&queued.name), api::single(&tombstone)]
            .map(|range| api::get(&range));
        let is_new = [api::is_at(&queued.name, 0), api::is_at(&tombstone, 0)];
        // The claim may hold beside all that were created up to this revision.
        let mut admitted_at = 0;
        let outcome = loop {
            let may_hold = api::all_created(layout::tickets(key), "LESS", admitted_at + 1);
            let put = json!({"request_txn": api::txn(&[may_hold], &holding, &waiting)});
            let done = self.gateway.txn(&api::txn(&is_new, &[put, reads[0].clone()], &reads), by)?;
            let header = done.header;
            let was_new = done.succeeded;
            let [head, own, buried] = done.into_reads();
            if !buried.kvs.is_empty() {
                break None;
            }
            let created =
                if was_new && ask.wait { header.revision } else { own.kvs.first().map_or(0, |kv| kv.create_revision) };
            let listing = self.complete(key, ask, head, created, by)?;
            match listing.find(key, ask.id) {
                Some((_, ticket)) if ticket.lease == queued.lease => return Ok(Some(listing)),
                // Somebody has overwritten the ticket.
                None if own.kvs.iter().any(|kv| EtcdTicket::parse(kv).is_none_or(|found| found.claim.id != ask.id)) => {
                    break None;
                }
                // It was deleted between two reads.
                None if ask.wait => {}
                None if listing.admits(ask.limit) => admitted_at = listing.header.revision,
                _ => break Some(listing),
            }
        };
        self.memo(key, ask.id).seen = None;
        // The lease was not used. If this fails, it ends by itself.
        match self.gateway.revoke(queued.lease, by) {
            Err(StoreError::Cancelled) => Err(StoreError::Cancelled),
            _ => Ok(outcome),
        }
    }

    fn new_ticket(&mut self, key: &Key, ask: &AcquireRequest, number: u64, by: BootInstant) -> StoreResult<EtcdTicket> {
        let AcquireRequest { id, limit, ttl_ms, process, record, .. } = ask.clone();
        let sent = BootInstant::now();
        // A retry goes on where the last try was cut short, rather than burden a slow server with another lease.
        if let Some((unstored @ EtcdTicket { created: 0, .. }, leased)) = &self.memo(key, id).seen
            && sent.since(*leased) < timing::renew_every(unstored.ttl())
        {
            return Ok(unstored.clone());
        }
        let is_first = !self.memo(key, id).has_leased;
        self.memo(key, id).has_leased = true;
        let lease = self.gateway.grant(if is_first { layout::first_lease(id) } else { 0 }, ttl_ms, by)?;
        let ttl_ms = api::lease_ms(lease.ttl);
        let term = lease.header.raft_term;
        let unknown = BTreeMap::new();
        let state = TicketState::Queued;
        let since_ms = wall_ms();
        let claim =
            TicketValue { rlock: LAYOUT, id, limit, state, process, number, since_ms, ttl_ms, term, record, unknown };
        let ticket = EtcdTicket { name: layout::ticket_name(key, id), lease: lease.id, created: 0, modified: 0, claim };
        let memo = self.memo(key, id);
        memo.seen = Some((ticket.clone(), sent));
        memo.successor = None;
        memo.gap = None;
        Ok(ticket)
    }

    fn busy(&mut self, listing: &Listing, by: BootInstant) -> StoreResult<AcquireResult> {
        Ok(AcquireResult::Busy { count: listing.holding, holders: self.named_holders(listing, by)? })
    }

    /// Each holder's remaining lease costs a request, so an answer names only the first, and the one whose limit is in
    /// force. None if either is another program's.
    fn named_holders(&mut self, listing: &Listing, by: BootInstant) -> StoreResult<Vec<Entry>> {
        let holders = &listing.all[..listing.holding];
        let in_force = holders.iter().map(|(_, limit)| *limit).reduce(Limit::stricter);
        let strictest = holders.iter().position(|(_, limit)| Some(*limit) == in_force).filter(|at| *at > 0);
        let mut named = Vec::new();
        for (kv, _) in holders.first().into_iter().chain(strictest.map(|at| &holders[at])) {
            let Some(ticket) = EtcdTicket::parse(kv) else { return Ok(Vec::new()) };
            let left_ms = self.gateway.time_to_live(ticket.lease, by)?;
            named.push(ticket.entry(wall_ms().saturating_add(left_ms)));
        }
        Ok(named)
    }
}
