//! Acquires a key: joins the list, keeps the place, and confirms a grant with a write whose revision is the token.
//!
//! A waiter whose lease has expired queues again at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::listing;
use crate::claim::{AcquireRequest, AcquireResult, Entry, Limit};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Cancelled, Refused};
use crate::store::etcd::Etcd;
use crate::store::etcd::client::api;
use crate::store::etcd::layout::{self, LAYOUT, Listing, Ticket, TicketState, TicketValue};
use crate::store::{StoreError, StoreResult};
use crate::timing;

/// A waiter does not renew a lease that is younger than the ttl divided by this: a tenth of the renewal interval.
const FRESH: u32 = 30;
/// The longest ttl that a waiter uses for its lease, since a dead waiter keeps its place until that ends.
/// With a longer ttl it waits on a short lease, at the price of two more requests in the hand-over.
const LONGEST_WAITING_MS: u64 = 60_000;
/// The lease of a waiter with a long ttl: the 10 s for which a silent waiter may stay queued,
/// less 2 s for etcd to notice an expiry.
const SHORT_WAITING_MS: u64 = 8_000;
/// How often a non-waiting claim tries a write that requires no new keys under `KEY/` since its read.
/// It then joins the queue instead, since an application may be adding data there all the time.
const MOST_UNQUEUED_TRIES: u32 = 2;

/// Builds the transaction that stores a new claim: as `holding` if nothing was created under the key after revision
/// `admitted_at`, and otherwise as `waiting`. It reads the head of the queue and, if the claim is not new, its entry
/// and `tombstones`, the keys which show that it has ended.
fn creation(
    key: &Key,
    (holding, waiting): (&Ticket, Option<&Ticket>),
    tombstones: &[Vec<u8>],
    admitted_at: i64,
) -> Value {
    let names = || [&holding.name].into_iter().chain(tombstones);
    let is_new: Vec<_> = names().map(|name| api::is_at(name, 0)).collect();
    let head = api::get(&listing::head(key, holding.claim.limit));
    let reads: Vec<_> = [head.clone()].into_iter().chain(names().map(|name| api::get(&api::single(name)))).collect();
    let may_hold = api::all_created(layout::tickets(key), "LESS", admitted_at + 1);
    let put = json!({"request_txn": api::txn(&[may_hold], &[holding.put()], waiting.map(Ticket::put).as_slice())});
    api::txn(&is_new, &[put, head], &reads)
}

impl Etcd {
    pub(super) fn acquire(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        deadline: BootInstant,
    ) -> StoreResult<AcquireResult> {
        let began = BootInstant::now();
        self.claim_state(key, request.id).is_owner = request.process;
        if let Some(granted) = self.accept_hand_over(key, request) {
            return Ok(granted);
        }
        loop {
            let Some(listing) = self.find_place(key, request, deadline)? else { return Ok(AcquireResult::Gone) };
            let Some((at, ticket)) = listing.find(key, request.id) else { return self.busy(&listing, deadline) };
            if matches!(ticket.claim.state, TicketState::Revoked | TicketState::Finished) {
                return Ok(AcquireResult::Gone);
            }
            let holds = at < listing.holding;
            if !holds && !request.wait {
                self.delete(&ticket, deadline)?;
                return self.busy(&listing, deadline);
            }
            let (mut ticket, mut renewed) =
                if let Some(renewed) = self.recent_renewal(key, &ticket, holds && request.process) {
                    (ticket, renewed)
                } else {
                    let Some(ticket) = self.refresh_lease(ticket, listing.header, deadline)? else { continue };
                    (ticket, began)
                };
            if holds && (ticket.claim.state == TicketState::Queued || ticket.claim.ttl_ms < request.ttl_ms) {
                if ticket.claim.ttl_ms < request.ttl_ms {
                    ticket = ticket.on(&self.client.grant_lease(0, request.ttl_ms, deadline)?);
                    renewed = began;
                }
                let Some(granted) = self.rewrite(&ticket.granted(wall_ms()), deadline)? else { continue };
                ticket = granted;
            }
            let TicketValue { token, ttl_ms, .. } = ticket.claim;
            self.waiter_ttl = Duration::from_millis(ttl_ms);
            self.ttl = (ttl_ms >= request.ttl_ms).then_some(self.waiter_ttl);
            let state = self.claim_state(key, request.id);
            let next = listing.all.get(at + 1).map(|(kv, _)| kv.clone());
            let has_kept_place = state.seen.as_ref().is_some_and(|(last, _)| last.created == ticket.created);
            if next.is_some() || !has_kept_place || !listing.is_partial {
                state.successor = next;
            }
            state.seen = Some((ticket, renewed));
            state.watcher.wait_behind(listing.blockers(at));
            if holds {
                return Ok(AcquireResult::Granted { token, left_ms: ttl_ms.saturating_sub(ms(began.since(renewed))) });
            }
            if has_kept_place && listing.is_partial {
                self.find_successor(key, request.id, deadline)?;
            }
            let count = listing.holding;
            let holders = self.named_holders(&listing, deadline)?;
            let next_expiry_ms = holders.first().map(|first| first.until_ms.saturating_sub(wall_ms()));
            return Ok(AcquireResult::Waiting {
                position: at + listing.skipped - count + 1,
                next_expiry_ms,
                count,
                holders,
            });
        }
    }

    /// Returns when the claim's lease was renewed, if that is recent enough to skip a keep-alive. A grant to a run
    /// accepts an older lease, since a run renews in time however little is left.
    fn recent_renewal(&mut self, key: &Key, ticket: &Ticket, is_grant_to_run: bool) -> Option<BootInstant> {
        let fresh = if is_grant_to_run { timing::renew_every(ticket.ttl()) } else { ticket.ttl() / FRESH };
        let (seen, renewed) = self.claim_state(key, ticket.claim.id).seen.as_ref()?;
        (seen.lease == ticket.lease && BootInstant::now().since(*renewed) < fresh).then_some(*renewed)
    }

    /// Ensures that the claim has an etcd entry, and returns the key's claims, or `None` if the claim has ended. A
    /// non-waiting claim on a busy key may get no entry. A waiter whose entry has vanished queues again.
    fn find_place(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        deadline: BootInstant,
    ) -> StoreResult<Option<Listing>> {
        let state = self.claim_state(key, request.id);
        let may_be_next = state.watcher.take_wake_up();
        let has_unanswered_request = state.has_unanswered_request;
        let is_ready = |ticket: &Ticket| {
            ticket.created > 0 && ticket.claim.state == TicketState::Queued && ticket.claim.ttl_ms >= request.ttl_ms
        };
        let (created, head) = match state.seen.clone() {
            Some((ticket, _)) if may_be_next && is_ready(&ticket) => {
                (ticket.created, Some(self.confirm_if_first(key, ticket, deadline)?))
            }
            Some((ticket, _)) if ticket.created > 0 => (ticket.created, None),
            None if !has_unanswered_request => (0, None),
            _ => (self.read_ticket(key, request.id, deadline)?.0.map_or(0, |ticket| ticket.created), None),
        };
        if created > 0 {
            let head = head.map_or_else(|| self.client.range(&listing::head(key, request.limit), deadline), Ok)?;
            let listing = self.complete_listing(key, request, head, created, deadline)?;
            if listing.find(key, request.id).is_some() {
                return Ok(Some(listing));
            }
        }
        self.create_ticket(key, request, None, deadline)
    }

    /// Stores the claim as granted if its entry `ticket` is the key's oldest, and reads the head of the queue.
    fn confirm_if_first(
        &mut self,
        key: &Key,
        ticket: Ticket,
        deadline: BootInstant,
    ) -> StoreResult<api::RangeResponse> {
        let is_first = api::all_created(layout::tickets(key), "GREATER", ticket.created - 1);
        let is_unchanged = ticket.is_unchanged();
        let head = api::get(&listing::head(key, ticket.claim.limit));
        let confirm = [ticket.granted(wall_ms()).put(), api::get(&api::oldest(layout::tickets(key), 2))];
        let [head] = self.client.txn(&api::txn(&[is_unchanged, is_first], &confirm, &[head]), deadline)?.into_reads();
        Ok(head)
    }

    /// Creates the claim's lease and etcd entry, and returns the key's claims, or `None` if the claim has ended.
    /// `restored` is the token of a claim being restored, which is stored as queued.
    pub(super) fn create_ticket(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        restored: Option<u64>,
        deadline: BootInstant,
    ) -> StoreResult<Option<Listing>> {
        let queued = self.new_ticket(key, request, restored.unwrap_or(0), deadline)?;
        let mut holding = if restored.is_some() { queued.clone() } else { queued.clone().granted(wall_ms()) };
        let mut waiting = queued.clone();
        // A provisional ttl is extended after the grant, so treat it as long: the claim waits on a short lease, to
        // leave the queue soon if it dies.
        let may_be_provisional =
            self.is_provisional || !request.process && request.ttl_ms >= ms(timing::PROVISIONAL_TTL);
        if request.wait && (request.ttl_ms > LONGEST_WAITING_MS || may_be_provisional) {
            waiting = waiting.on(&self.client.grant_lease(0, SHORT_WAITING_MS, deadline)?);
        }
        // The claim is known to be compatible with all claims created up to this revision.
        let mut admitted_at = 0;
        let mut tries = 0;
        let outcome = loop {
            let may_wait = request.wait || tries >= MOST_UNQUEUED_TRIES;
            let tombstones = self.visible_tombstones(key, request.id);
            holding.claim.sees_root = tombstones.iter().any(|name| layout::is_under_root(name));
            waiting.claim.sees_root = holding.claim.sees_root;
            let creation = creation(key, (&holding, may_wait.then_some(&waiting)), &tombstones, admitted_at);
            let done = match self.client.txn(&creation, deadline) {
                Err(StoreError { kind: Refused, .. }) if self.finds_hidden_tombstone(key, request.id, deadline)? => {
                    continue;
                }
                done => done?,
            };
            let header = done.header;
            let was_new = done.succeeded;
            let [head, own, tombstones @ ..]: [_; 4] = done.into_reads();
            if tombstones.iter().any(|found| !found.kvs.is_empty()) {
                break None;
            }
            let created =
                if was_new && may_wait { header.revision } else { own.kvs.first().map_or(0, |kv| kv.create_revision) };
            let listing = self.complete_listing(key, request, head, created, deadline)?;
            match listing.find(key, request.id) {
                Some((_, ticket)) if ticket.lease == queued.lease => return Ok(Some(listing)),
                // Somebody has overwritten the claim's etcd entry.
                None if own.kvs.iter().any(|kv| Ticket::parse(kv).is_none_or(|found| found.claim.id != request.id)) => {
                    break None;
                }
                // The claim's etcd entry was deleted between two reads, so retry.
                None if may_wait => {}
                None if listing.admits(request.limit) => admitted_at = listing.header.revision,
                _ => break Some(listing),
            }
            tries += 1;
        };
        self.claim_state(key, request.id).seen = None;
        // Revoke the unused lease. If that fails, the lease expires by itself.
        match self.client.revoke_lease(queued.lease, deadline) {
            Err(StoreError { kind: Cancelled, .. }) => Err(StoreError::cancelled()),
            _ => Ok(outcome),
        }
    }

    fn new_ticket(
        &mut self,
        key: &Key,
        request: &AcquireRequest,
        token: u64,
        deadline: BootInstant,
    ) -> StoreResult<Ticket> {
        let AcquireRequest { id, limit, ttl_ms, process, metadata, .. } = request.clone();
        let sent = BootInstant::now();
        // Reuse a fresh lease from an interrupted attempt, instead of asking a slow server for another.
        if let Some((unstored @ Ticket { created: 0, .. }, leased)) = &self.claim_state(key, id).seen
            && sent.since(*leased) < timing::renew_every(unstored.ttl())
        {
            return Ok(unstored.clone());
        }
        let is_first = !self.claim_state(key, id).has_leased;
        self.claim_state(key, id).has_leased = true;
        let lease = self.client.grant_lease(if is_first { layout::first_lease(id) } else { 0 }, ttl_ms, deadline)?;
        let ttl_ms = api::lease_ms(lease.ttl);
        let term = lease.header.raft_term;
        let unknown = BTreeMap::new();
        let since_ms = wall_ms();
        let claim = TicketValue {
            rlock: LAYOUT,
            id,
            limit,
            state: TicketState::Queued,
            process,
            token,
            since_ms,
            ttl_ms,
            term,
            metadata,
            sees_root: false,
            unknown,
        };
        let ticket = Ticket { name: layout::ticket_name(key, id), lease: lease.id, created: 0, modified: 0, claim };
        let state = self.claim_state(key, id);
        state.seen = Some((ticket.clone(), sent));
        state.successor = None;
        state.gap = None;
        Ok(ticket)
    }

    fn busy(&mut self, listing: &Listing, deadline: BootInstant) -> StoreResult<AcquireResult> {
        Ok(AcquireResult::Busy { count: listing.holding, holders: self.named_holders(listing, deadline)? })
    }

    /// Describes only the first holder and the holder with the strictest limit, since each costs a request.
    /// Returns an empty list if either belongs to another program.
    fn named_holders(&mut self, listing: &Listing, deadline: BootInstant) -> StoreResult<Vec<Entry>> {
        let holders = &listing.all[..listing.holding];
        let in_force = holders.iter().map(|(_, limit)| *limit).reduce(Limit::stricter);
        let strictest = holders.iter().position(|(_, limit)| Some(*limit) == in_force).filter(|at| *at > 0);
        let mut named = Vec::new();
        for (kv, _) in holders.first().into_iter().chain(strictest.map(|at| &holders[at])) {
            let Some(ticket) = Ticket::parse(kv) else { return Ok(Vec::new()) };
            let left_ms = self.client.time_to_live(ticket.lease, deadline)?;
            named.push(ticket.entry(wall_ms().saturating_add(left_ms)));
        }
        Ok(named)
    }
}
