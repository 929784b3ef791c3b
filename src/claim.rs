//! The locking rule: who holds a key, and who is next. No clock, no I/O, no randomness.
//!
//! A key has holders and a queue of waiters, oldest first. Everything follows from one sentence, *a claim may hold if
//! the number of holders, counting it, exceeds neither its limit nor any holder's*, and from one function,
//! [`Transaction::serve`], which runs before and after every operation. Exclusive locks, shared locks and permits are
//! limits of 1, none and N, and can be mixed. The queue provides ordering and keeps writers from starving.
//! A claim's [`ClaimOptions`] may give it a slot, or change where it enters the queue. They never change how many hold.
//!
//! This file is the engine of the local store, the oracle that `store/redis/lua/claim.lua` is compared with on random
//! histories, and the model of the simulator. Times are milliseconds of the store's clock unless a name says `us`.

mod entry;
pub(crate) mod freeze;
mod memory;
pub mod metadata;
mod op;
mod options;
pub(crate) mod order;
mod owner;
mod queue;
#[cfg(test)]
mod simulator;
mod slots;

use serde::{Deserialize, Serialize};

use crate::timing;

pub use self::entry::{ClaimId, Entry, Limit};
pub use self::op::{
    AcquireRequest, AcquireResult, AmendRequest, Op, OpResult, ReleaseResult, RenewRequest, RenewResult, RevokeResult,
};

pub(crate) use self::metadata::{counts_at_grant, with_slot, without_supersede};
pub use self::{
    memory::{Applied, Detail, Displaced, HighestBuild, Memory},
    options::{ClaimOptions, EarlierBuilds},
    owner::{Declaration, Owner},
};

const HEARTBEAT_MS: u64 = timing::HEARTBEAT.as_secs() * 1000;
const TOMBSTONE_MS: u64 = timing::TOMBSTONE.as_secs() * 1000;
const WINDOW_MS: u64 = timing::WINDOW.as_secs() * 1000;

/// A tombstone keeps delayed requests from reviving an ended claim. Once a key has this many, that of a claim that its
/// owner ended lasts just a minute. So a key has at most this many, plus those of the last minute and of claims that
/// were forced out or had a request go unanswered. Otherwise ten runs a second with a ttl of a day would leave 864,600.
pub const MANY_TOMBSTONES: usize = 64;

/// What remains of a released or revoked claim, to keep a delayed request from reviving it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The claim that was released or revoked.
    pub id: ClaimId,
    /// When the store may forget that the claim was released or revoked.
    pub until_ms: u64,
    /// True if the claim was revoked and can no longer renew; false if it was released and is gone for good.
    #[serde(rename = "condemned")]
    pub revoked: bool,
}

/// Everything a store keeps for one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The last token issued. It only grows.
    #[serde(rename = "number")]
    pub last_token: u64,
    /// The claims that hold the key.
    pub holders: Vec<Entry>,
    /// The waiters, oldest first.
    pub queue: Vec<Entry>,
    /// The released and revoked claims, which are remembered so that delayed requests cannot revive them.
    #[serde(rename = "traces")]
    pub tombstones: Vec<Tombstone>,
}

/// An effect of an operation, for the log and for wake-ups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of event.
    pub what: EventKind,
    /// The claim affected.
    pub entry: Entry,
}

/// The kinds of [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The claim was granted by its own acquire request.
    Acquired,
    /// The claim was granted during another claim's operation, and needs a wake-up.
    Served,
    /// The claim was released. If `--hold-at-least` delays the release, the event's entry carries the new expiry.
    Released,
    /// A renewal restored a claim that the store had lost.
    Restored,
    /// The lease expired.
    Lost,
    /// The claim was revoked, and needs a wake-up.
    Revoked,
}

impl State {
    /// Starts an operation at `now_us`, in microseconds of the store's clock. The transaction knows nothing of past
    /// slots and builds, so stores use [`Memory::apply`] instead.
    pub fn at(&mut self, now_us: u64) -> Transaction<'_> {
        let memory = Memory::default();
        Transaction { state: self, memory, now_us, events: Vec::new(), detail: None, displaced: Vec::new() }
    }
}

/// One operation at one instant, and its effects.
pub struct Transaction<'a> {
    state: &'a mut State,
    memory: Memory,
    now_us: u64,
    /// The events that the operation caused, in order.
    pub events: Vec<Event>,
    /// The claim's `--permits` slot, or the claim that superseded it, to be returned with the operation's result.
    detail: Option<Detail>,
    displaced: Vec<ClaimId>,
}

impl Transaction<'_> {
    fn now_ms(&self) -> u64 {
        self.now_us / 1000
    }

    /// Applies `op` to the key.
    pub fn apply(&mut self, op: &Op) -> OpResult {
        match op {
            Op::Acquire(request) => OpResult::Acquire(self.acquire(request)),
            Op::Renew(request) => OpResult::Renew(self.renew(request)),
            Op::Amend(request) => OpResult::Renew(self.amend(request)),
            Op::Release { id, ttl_ms } => OpResult::Release(self.release(*id, *ttl_ms)),
            Op::Finish { id, left_ms, ttl_ms } => OpResult::Renew(self.finish(*id, *left_ms, *ttl_ms)),
            Op::Revoke { id, ttl_ms } => OpResult::Revoke(self.revoke(*id, *ttl_ms)),
        }
    }

    /// Grants the key or queues the claim. The same request also retries, refreshes a place in the queue, and confirms
    /// a grant.
    pub fn acquire(&mut self, request: &AcquireRequest) -> AcquireResult {
        self.serve();
        if self.tombstone(request.id).is_some() {
            self.detail = self.successor_of(request.id).map(Detail::Superseded);
            return AcquireResult::Gone;
        }
        if self.holder_index(request.id).is_none() && self.waiter_index(request.id).is_none() {
            if let Some(successor) = self.newer_than(request) {
                self.detail = Some(Detail::Superseded(successor));
                return AcquireResult::Gone;
            }
            self.admit(request);
        }
        self.note_arrival(request);
        let now = self.now_ms();
        if let Some(at) = self.holder_index(request.id) {
            self.memory.forget_replaced_build(&self.state.holders[at]);
            let left_ms = self.extend(at, request.ttl_ms);
            return AcquireResult::Granted { token: self.state.holders[at].token, left_ms };
        }
        let position = self.waiter_index(request.id);
        let Some(at) = position.filter(|_| request.wait) else {
            if let Some(at) = position {
                self.state.queue.remove(at);
                self.serve();
            }
            return AcquireResult::Busy { count: self.state.holders.len(), holders: self.state.holders.clone() };
        };
        self.state.queue[at].until_ms = now + HEARTBEAT_MS;
        AcquireResult::Waiting {
            position: at + 1,
            next_expiry_ms: self.state.holders.iter().map(|held| held.until_ms - now).min(),
            count: self.state.holders.len(),
            holders: self.state.holders.clone(),
        }
    }

    /// Grants the key to a new claim, or queues it if it waits.
    fn admit(&mut self, request: &AcquireRequest) {
        let AcquireRequest { id, limit, ttl_ms, process, metadata, wait } = request.clone();
        let options = ClaimOptions::of(&metadata);
        let is_granted = self.waiters_before(options) == 0 && self.may_hold(limit);
        if !is_granted && !wait {
            return;
        }
        let since_ms = self.now_ms();
        let entry =
            Entry { id, limit, process, token: 0, since_ms, until_ms: since_ms + HEARTBEAT_MS, ttl_ms, metadata };
        // A superseded claim that rejoins the queue with `--again` supersedes no other waiter.
        if options.supersede && self.successor_of(id).is_none() {
            self.displace(id, &entry.metadata);
        }
        if is_granted {
            self.grant(entry, ttl_ms, EventKind::Acquired);
        } else {
            self.state.queue.insert(self.waiters_before(options), entry);
        }
        // Try again to grant the key to waiters: one that was just superseded may have blocked those behind it.
        self.serve();
    }

    /// Makes the lease of the holder at this index last at least `ttl_ms`, and returns how long it lasts.
    fn extend(&mut self, at: usize, ttl_ms: u64) -> u64 {
        let now = self.now_ms();
        let held = &mut self.state.holders[at];
        held.until_ms = held.until_ms.max(now + ttl_ms);
        held.ttl_ms = held.ttl_ms.max(ttl_ms);
        self.memory.remember(held, now);
        self.detail = ClaimOptions::of(&held.metadata).slot.map(Detail::Slot);
        held.until_ms - now
    }

    /// Extends the lease and raises the claim's token; neither ever decreases. An unknown claim is restored with its
    /// token if it may hold at once, nobody waits, no later token was issued, and no other claim has had its slot. A
    /// claim that now holds with a later token or another slot is reported as gone.
    pub fn renew(&mut self, request: &RenewRequest) -> RenewResult {
        self.serve();
        match self.tombstone(request.id) {
            Some(tombstone) if tombstone.revoked => return RenewResult::Revoked,
            Some(_) => return RenewResult::Gone,
            None => {}
        }
        let now = self.now_ms();
        let slot = ClaimOptions::of(&request.metadata).slot;
        if let Some(at) = self.holder_index(request.id) {
            let held = &mut self.state.holders[at];
            // A newer token or another slot means that the lease expired and a delayed acquire request got a new lease.
            // Others may have held the key in between.
            let has_other_slot = slot.is_some() && slot != ClaimOptions::of(&held.metadata).slot;
            if has_other_slot || request.token.is_some_and(|token| token < held.token) {
                return RenewResult::Gone;
            }
            held.token = held.token.max(request.token.unwrap_or(0));
            self.state.last_token = self.state.last_token.max(held.token);
            let successor = if request.is_announcement() { self.announce(request) } else { None };
            self.state.holders[at].process |= request.process;
            let left_ms = self.extend(at, request.ttl_ms);
            self.detail = successor.map(Detail::Superseded).or(self.detail.take());
            return RenewResult::Renewed { left_ms, restored: false };
        }
        let Some(token) = request.token.filter(|token| *token >= self.state.last_token) else {
            return RenewResult::Gone;
        };
        let has_slot = slot.is_none_or(|slot| self.may_take_back(request.id, slot));
        if !self.state.queue.is_empty() || !self.may_hold(request.limit) || !has_slot {
            return RenewResult::Gone;
        }
        let RenewRequest { id, limit, ttl_ms, process, metadata, .. } = request.clone();
        let entry = Entry { id, limit, process, token, since_ms: now, until_ms: now + ttl_ms, ttl_ms, metadata };
        self.state.last_token = token;
        self.emit(EventKind::Restored, entry.clone());
        self.state.holders.push(entry);
        RenewResult::Renewed { left_ms: self.extend(self.state.holders.len() - 1, ttl_ms), restored: true }
    }

    /// Replaces a holder's metadata, and perhaps its lease, if the metadata is still what the caller has read.
    /// Otherwise the result is `Gone`. Only freezes need this, and only this can shorten a lease that stays renewable.
    pub fn amend(&mut self, request: &AmendRequest) -> RenewResult {
        self.serve();
        let now = self.now_ms();
        let Some(held) = self.state.holders.iter_mut().find(|held| request.applies_to(held.id, &held.metadata)) else {
            return RenewResult::Gone;
        };
        held.metadata.clone_from(&request.metadata);
        if let Some(lease_ms) = request.lease_of(held.process) {
            held.until_ms = now + lease_ms;
            held.ttl_ms = lease_ms;
        }
        RenewResult::Renewed { left_ms: held.until_ms - now, restored: false }
    }

    /// Releases a claim: removes the holder or waiter. `ttl_ms` is the lease that a delayed request of this claim could
    /// still obtain. An owner with no request in flight that will send no more passes 0, as to `finish` and `revoke`.
    pub fn release(&mut self, id: ClaimId, ttl_ms: u64) -> ReleaseResult {
        self.serve();
        let result = self.remove(id, ttl_ms);
        self.serve();
        result
    }

    /// Makes a holder's lease expire in `left_ms` and forbids renewal. A revoked claim is released instead.
    pub fn finish(&mut self, id: ClaimId, left_ms: u64, ttl_ms: u64) -> RenewResult {
        self.serve();
        let revoked = self.tombstone(id).map(|tombstone| tombstone.revoked);
        let is_revoked = revoked == Some(true);
        let position = if is_revoked { None } else { self.holder_index(id) };
        let Some(at) = position else {
            self.remove(id, ttl_ms);
            self.serve();
            return if is_revoked { RenewResult::Revoked } else { RenewResult::Gone };
        };
        let mut end = self.now_ms() + left_ms;
        let held = &mut self.state.holders[at];
        // If the holder is already noted as released, this request is a retry after a lost reply, or was delayed.
        let is_repeated = revoked.is_some();
        if is_repeated {
            end = end.min(held.until_ms);
        }
        let reach_ms = held.until_ms;
        held.until_ms = end;
        held.process = false;
        let held = held.clone();
        if !is_repeated {
            self.emit(EventKind::Released, held);
        }
        self.add_tombstone(id, ttl_ms, end, reach_ms);
        self.serve();
        RenewResult::Renewed { left_ms: end - self.now_ms(), restored: false }
    }

    /// Revokes a claim, so that it can no longer renew. The store must remember that for longer than `ttl_ms`: the
    /// claim's lease as the caller saw it, plus its `--pause-at-most`.
    pub fn revoke(&mut self, id: ClaimId, ttl_ms: u64) -> RevokeResult {
        self.serve();
        let now = self.now_ms();
        let result = match self.holder_index(id) {
            Some(at) if self.state.holders[at].process => {
                let held = self.state.holders[at].clone();
                let left_ms = held.until_ms - now;
                self.upsert_tombstone(id, held.until_ms + ttl_ms.saturating_sub(held.ttl_ms) + TOMBSTONE_MS, true);
                self.emit(EventKind::Revoked, held);
                RevokeResult::Revoked { left_ms }
            }
            None if self.waiter_index(id).is_none() => {
                self.upsert_tombstone(id, now + ttl_ms + TOMBSTONE_MS, true);
                RevokeResult::Unknown
            }
            _ => {
                self.remove(id, ttl_ms);
                RevokeResult::Released
            }
        };
        self.serve();
        result
    }

    /// Caps expiries in case the clock was set back: at one ttl from now for a holder that a running rlock renews, and
    /// at `HEARTBEAT_MS` for a waiter. No run relies on more. Other holders, as from `rlock acquire`, keep their
    /// expiry.
    fn shorten(&mut self) {
        let now = self.now_ms();
        for held in self.state.holders.iter_mut().filter(|held| held.process) {
            held.until_ms = held.until_ms.min(now + held.ttl_ms);
        }
        for waiter in &mut self.state.queue {
            waiter.until_ms = waiter.until_ms.min(now + HEARTBEAT_MS);
        }
    }

    /// Removes expired entries, and grants the key to waiters in order while they may hold. Each gets only a short
    /// lease, within which it must confirm the grant.
    pub fn serve(&mut self) {
        self.shorten();
        let now = self.now_ms();
        self.state.tombstones.retain(|tombstone| tombstone.until_ms > now);
        self.memory.displaced.retain(|displaced| displaced.until_ms > now);
        while let Some(at) = self.state.holders.iter().position(|held| held.until_ms <= now) {
            let held = self.state.holders.remove(at);
            let finished = self.tombstone(held.id).is_some_and(|tombstone| !tombstone.revoked);
            if !finished {
                self.emit(EventKind::Lost, held);
            }
        }
        while let Some(head) = self.state.queue.first() {
            if head.until_ms <= now {
                self.state.queue.remove(0);
            } else if self.may_hold(head.limit) {
                let head = self.state.queue.remove(0);
                let window = head.ttl_ms.min(WINDOW_MS);
                self.grant(head, window, EventKind::Served);
            } else {
                break;
            }
        }
    }

    /// Whether one more holder stays within `limit` and within every current holder's limit.
    fn may_hold(&self, limit: Limit) -> bool {
        let holders = &self.state.holders;
        let count = holders.len() + 1;
        limit.allows(count) && holders.iter().all(|held| held.limit.allows(count))
    }

    /// Makes `entry` a holder for `lease_ms`. An exclusive grant raises the key's last token; others carry the current
    /// one. Using the store's clock in microseconds as a floor keeps tokens growing even if the counter is lost.
    fn grant(&mut self, mut entry: Entry, lease_ms: u64, kind: EventKind) {
        if entry.limit.is_exclusive() {
            self.state.last_token = (self.state.last_token + 1).max(self.now_us);
        }
        entry.token = self.state.last_token;
        let at = self.state.holders.len();
        self.state.holders.push(entry);
        self.assign_slot(at);
        // Emit the event while `since_ms` is still the start of the wait: the log reports the time waited.
        self.emit(kind, self.state.holders[at].clone());
        let now = self.now_ms();
        self.state.holders[at].since_ms = now;
        self.state.holders[at].until_ms = now + lease_ms;
    }

    fn remove(&mut self, id: ClaimId, ttl_ms: u64) -> ReleaseResult {
        let mut end = self.now_ms() + ttl_ms;
        let result = if let Some(at) = self.holder_index(id) {
            let held = self.state.holders.remove(at);
            end = end.max(held.until_ms);
            self.emit(EventKind::Released, held.clone());
            ReleaseResult::Held(Box::new(held))
        } else if let Some(at) = self.waiter_index(id) {
            end = end.max(self.now_ms() + self.state.queue[at].ttl_ms);
            ReleaseResult::Waited(Box::new(self.state.queue.remove(at)))
        } else {
            ReleaseResult::Unknown
        };
        self.add_tombstone(id, ttl_ms, self.now_ms(), end);
        result
    }

    /// Remembers that claim `id` ends at `end_ms`, to refuse its later requests. A holder that was forced out may try
    /// to renew until `reach_ms`. If the owner left by itself, remembering that long only serves to recognise a
    /// repeated `release`.
    fn add_tombstone(&mut self, id: ClaimId, ttl_ms: u64, end_ms: u64, reach_ms: u64) {
        let is_brief = ttl_ms == 0 && self.state.tombstones.len() >= MANY_TOMBSTONES;
        self.upsert_tombstone(id, if is_brief { end_ms } else { end_ms.max(reach_ms) } + TOMBSTONE_MS, false);
    }

    /// Remembers until at least `until_ms` that claim `id` was released or revoked. A release overrides a revocation,
    /// never the reverse.
    fn upsert_tombstone(&mut self, id: ClaimId, until_ms: u64, revoked: bool) {
        if let Some(tombstone) = self.state.tombstones.iter_mut().find(|tombstone| tombstone.id == id) {
            tombstone.until_ms = tombstone.until_ms.max(until_ms);
            tombstone.revoked &= revoked;
        } else {
            self.state.tombstones.push(Tombstone { id, until_ms, revoked });
        }
    }

    fn tombstone(&self, id: ClaimId) -> Option<&Tombstone> {
        self.state.tombstones.iter().find(|tombstone| tombstone.id == id)
    }

    fn holder_index(&self, id: ClaimId) -> Option<usize> {
        self.state.holders.iter().position(|held| held.id == id)
    }

    fn waiter_index(&self, id: ClaimId) -> Option<usize> {
        self.state.queue.iter().position(|waiter| waiter.id == id)
    }

    fn emit(&mut self, kind: EventKind, entry: Entry) {
        self.events.push(Event { what: kind, entry });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_round_trips_through_json() {
        let mut state = State::default();
        let metadata = r#""host":"a""#.to_owned();
        let id = ClaimId::from_bits(7);
        let request = AcquireRequest { id, limit: Limit::of(2), ttl_ms: 2_000, process: true, wait: true, metadata };
        state.at(5_000_000).acquire(&request);
        state.at(5_000_000).revoke(id, 2_000);
        let text = serde_json::to_string(&state).expect("JSON");
        assert_eq!(serde_json::from_str::<State>(&text).expect("the state"), state);
    }
}
