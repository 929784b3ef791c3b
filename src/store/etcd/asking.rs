//! The ask: joins the list, keeps the place, and confirms a grant with a write whose revision is the token.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use serde_json::json;

use super::layout::{self, EtcdTicket, LAYOUT, Listing, TicketState, TicketValue};
use super::{Etcd, api};
use crate::claim::{Answer, Ask, Entry, Limit};
use crate::clock::{Boot, ms, wall_ms};
use crate::key::Key;
use crate::store::{Reply, StoreError};

/// An ask does not renew a lease that is younger than the ttl divided by this: a tenth of the renewal interval.
const FRESH: u64 = 30;
/// A dead waiter keeps its place until its lease ends. With a ttl above this it waits on a short lease instead, at the
/// price of two more requests in the hand-over.
const LONGEST_WAITING_MS: u64 = 60_000;
/// That short lease: the heartbeat of 10 s, less 2 s for etcd to notice an expiry.
const SHORT_WAITING_MS: u64 = 8_000;

impl Etcd {
    pub(super) fn ask(&mut self, key: &Key, ask: &Ask, by: Boot) -> Reply<Answer> {
        let began = Boot::now();
        self.memo(key, ask.id).is_owner = ask.process;
        loop {
            let Some(listing) = self.find_place(key, ask, by)? else { return Ok(Answer::Gone) };
            let Some((at, ticket)) = listing.find(key, ask.id) else { return self.busy(&listing, by) };
            if matches!(ticket.claim.state, TicketState::Condemned | TicketState::Finished) {
                return Ok(Answer::Gone);
            }
            let holds = at < listing.holding;
            if !holds && !ask.wait {
                self.delete(&ticket, by)?;
                return self.busy(&listing, by);
            }
            let Some((mut ticket, mut renewed)) = self.refresh(key, ticket, &listing, began, by)? else { continue };
            if holds && ticket.claim.state == TicketState::Queued {
                if ticket.claim.ttl_ms < ask.ttl_ms {
                    (ticket, renewed) = (ticket.on(&self.gateway.grant(0, ask.ttl_ms, by)?), began);
                }
                let Some(granted) = self.rewrite(&ticket.granted(wall_ms()), by)? else { continue };
                ticket = granted;
            }
            let TicketValue { number, ttl_ms, .. } = ticket.claim;
            self.heartbeat = Duration::from_millis(ttl_ms);
            self.ttl = (ttl_ms >= ask.ttl_ms).then_some(self.heartbeat);
            let memo = self.memo(key, ask.id);
            memo.seen = Some((ticket, renewed));
            memo.vigil.wait_behind(listing.blockers(at));
            if holds {
                return Ok(Answer::Granted { number, left_ms: ttl_ms.saturating_sub(ms(began.since(renewed))) });
            }
            let (count, holders) = (listing.holding, self.named_holders(&listing, by)?);
            let lapse_ms = holders.first().map(|first| first.until_ms.saturating_sub(wall_ms()));
            return Ok(Answer::Waiting { position: at - count + 1, lapse_ms, count, holders });
        }
    }

    /// The list with the claim in it, unless the key is busy and it does not wait; `None` if it has a tombstone. A waiter
    /// whose ticket has vanished starts over.
    fn find_place(&mut self, key: &Key, ask: &Ask, by: Boot) -> Reply<Option<Listing>> {
        let memo = self.memo(key, ask.id);
        let (is_called, is_unsure) = (memo.vigil.take_call(), memo.is_unsure);
        let is_ready = |ticket: &EtcdTicket| {
            ticket.created > 0 && ticket.claim.state == TicketState::Queued && ticket.claim.ttl_ms >= ask.ttl_ms
        };
        let listing = match memo.seen.clone() {
            Some((ticket, _)) if is_called && is_ready(&ticket) => Some(self.take_over(key, ticket, by)?),
            None if !is_unsure => None,
            seen => Some(self.listing(key, seen.map_or(0, |(ticket, _)| ticket.created), by)?),
        };
        match listing.filter(|listing| listing.find(key, ask.id).is_some()) {
            None => self.enter(key, ask, None, by),
            found => Ok(found),
        }
    }

    /// The hand-over, in one request: confirms the grant if the ticket is the oldest, and reads the list.
    fn take_over(&mut self, key: &Key, ticket: EtcdTicket, by: Boot) -> Reply<Listing> {
        let is_first = api::all_created(layout::tickets(key), "GREATER", ticket.created - 1);
        let (is_unchanged, own) = (ticket.is_unchanged(), api::get(&api::single(&ticket.name)));
        let ahead = api::get(&api::created_between(layout::tickets(key), 0, ticket.created));
        let confirm = [ticket.granted(wall_ms()).put(), own];
        let done = self.gateway.txn(&api::txn(&[is_unchanged, is_first], &confirm, &[ahead]), by)?;
        let header = done.header;
        Ok(Listing::new(key, done.into_kvs(), header))
    }

    /// Creates the claim's lease and ticket, and returns as [`Self::find_place`]. A claim that is to be `restored` has
    /// that number, and is not confirmed.
    pub(super) fn enter(&mut self, key: &Key, ask: &Ask, restored: Option<u64>, by: Boot) -> Reply<Option<Listing>> {
        let queued = self.new_ticket(key, ask, restored.unwrap_or(0), by)?;
        let holding = if restored.is_some() { queued.put() } else { queued.clone().granted(wall_ms()).put() };
        let mut waiting = queued.clone();
        if ask.wait && ask.ttl_ms > LONGEST_WAITING_MS {
            waiting = waiting.on(&self.gateway.grant(0, SHORT_WAITING_MS, by)?);
        }
        let (holding, waiting) = ([holding], Vec::from_iter(ask.wait.then(|| waiting.put())));
        let (tombstone, list) = (layout::tombstone_name(key, ask.id), api::get(&layout::tickets(key)));
        let is_new = [api::is_at(&queued.name, 0), api::is_at(&tombstone, 0)];
        // The claim may hold beside all that were created up to this revision.
        let mut admitted_at = 0;
        let outcome = loop {
            let may_hold = api::all_created(layout::tickets(key), "LESS", admitted_at + 1);
            let put = json!({"request_txn": api::txn(&[may_hold], &holding, &waiting)});
            let reads = [list.clone(), api::get(&api::single(&tombstone))];
            let done = self.gateway.txn(&api::txn(&is_new, &[put, list.clone()], &reads), by)?;
            let (header, was_new, kvs) = (done.header, done.succeeded, done.into_kvs());
            if kvs.iter().any(|kv| kv.key == tombstone) {
                break None;
            }
            let listing = Listing::new(key, kvs, header);
            match listing.find(key, ask.id) {
                Some((_, ticket)) if ticket.lease == queued.lease => return Ok(Some(listing)),
                // Somebody has overwritten the ticket.
                None if !was_new => break None,
                None if listing.admits(ask.limit) => admitted_at = header.revision,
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

    fn new_ticket(&mut self, key: &Key, ask: &Ask, number: u64, by: Boot) -> Reply<EtcdTicket> {
        let Ask { id, limit, ttl_ms, process, record, .. } = ask.clone();
        let sent = Boot::now();
        let is_first = !mem::replace(&mut self.memo(key, id).has_leased, true);
        let lease = self.gateway.grant(if is_first { layout::first_lease(id) } else { 0 }, ttl_ms, by)?;
        let (ttl_ms, term, unknown) = (api::lease_ms(lease.ttl), lease.header.raft_term, BTreeMap::new());
        let (state, since_ms) = (TicketState::Queued, wall_ms());
        let claim =
            TicketValue { rlock: LAYOUT, id, limit, state, process, number, since_ms, ttl_ms, term, record, unknown };
        let ticket = EtcdTicket { name: layout::ticket_name(key, id), lease: lease.id, created: 0, modified: 0, claim };
        self.memo(key, id).seen = Some((ticket.clone(), sent));
        Ok(ticket)
    }

    /// Like [`Self::prolong`], unless the lease is fresh. Also returns the instant from which the lease counts.
    fn refresh(
        &mut self,
        key: &Key,
        ticket: EtcdTicket,
        listing: &Listing,
        began: Boot,
        by: Boot,
    ) -> Reply<Option<(EtcdTicket, Boot)>> {
        match self.memo(key, ticket.claim.id).seen {
            Some((EtcdTicket { lease, .. }, renewed))
                if lease == ticket.lease && ms(began.since(renewed)) < ticket.claim.ttl_ms / FRESH =>
            {
                Ok(Some((ticket, renewed)))
            }
            _ => Ok(self.prolong(ticket, listing.header, by)?.map(|ticket| (ticket, began))),
        }
    }

    fn busy(&mut self, listing: &Listing, by: Boot) -> Reply<Answer> {
        Ok(Answer::Busy { count: listing.holding, holders: self.named_holders(listing, by)? })
    }

    /// Each holder's remaining lease costs a request, so an answer names only the first, and the one whose limit is in
    /// force. None if either is another program's.
    fn named_holders(&mut self, listing: &Listing, by: Boot) -> Reply<Vec<Entry>> {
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
