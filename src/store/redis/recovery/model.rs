//! A model of `recovery.lua` and `pins.lua`, on top of the locking rule. `script/parity/losses.rs` compares it with the
//! script, and `simulator.rs` checks the invariants on it.

use std::collections::BTreeMap;

use crate::claim::{
    AcquireResult, Applied, ClaimId, ClaimOptions, Detail, Entry, Event, EventKind, Limit, Memory, Op, OpResult,
    RenewResult, State,
};
use crate::clock::ms;
use crate::store::redis::recovery::{Envelope, Reclaim, Witness, WitnessKind};
use crate::timing;

/// A fake exclusive holder, inserted during an operation that must grant nothing.
const BLOCKER: ClaimId = ClaimId::from_bits(u128::MAX);
/// How many holders a reply shows.
const MOST_SHOWN: usize = 8;
/// How many holders a reply shows to the first two waiters.
const MOST_WITNESSED: usize = 100;

/// What a key waits for after the server has lost its holders: an element of the sorted set `awaited`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    Claim(ClaimId),
    /// Blocks the key until this many claims hold again or have left a tombstone.
    Count(usize),
    /// Stands for lost holders whose ids no client knows.
    Hash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Holds,
    Kept,
    Waits,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pins {
    pub(crate) since_ms: u64,
    pub(crate) claims: BTreeMap<ClaimId, (Role, Entry)>,
}

/// A key with a TTL, which a server may evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evicted {
    Key,
    Holders,
    Queue,
    Token,
    Gone,
    Awaited,
}

impl Evicted {
    pub(crate) const ALL: [Self; 6] = [Self::Key, Self::Holders, Self::Queue, Self::Token, Self::Gone, Self::Awaited];
}

/// A bug planted in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    NoGrace,
    NoPins,
    WaitersIgnored,
    OwnWitnessIgnored,
    /// A grant that was made while a holder was missing is not withdrawn.
    GrantKept,
    TombstonesIgnored,
    /// A holder that has expired counts as missing.
    ExpiryIsLoss,
    /// A waiter that restores a lost holder extends its lease after every data loss, not only after the first.
    AlwaysExtended,
    /// A waiter restores a lost holder with the lease that it last saw, although the holder may have renewed since.
    NeverExtended,
    /// A holder that reclaims its lost lock removes no stale holder to make room.
    NoRoomMade,
    /// Every reclaim is reported as if nobody else could have held the key meanwhile.
    AlwaysProven,
    /// A holder is put back although another has its slot.
    SlotIgnored,
    /// A holder that a waiter has restored blocks the whole key, instead of only its own permit.
    AwaitedBlocksAll,
    /// Lost holders with unknown ids are awaited for a whole ttl instead of the grace.
    UnnamedOutlastGrace,
    /// A claim that was released from another host is put back.
    RevocationIgnored,
}

/// The server's clock and settings at the time of a request, and the length of grace that the client asks for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) now_us: u64,
    /// When the server became the master.
    pub(crate) began_ms: u64,
    pub(crate) grace_ms: u64,
    pub(crate) least_grace_left_ms: u64,
    /// Whether the server evicts only keys with a TTL.
    pub(crate) is_volatile: bool,
    pub(crate) flaw: Option<Flaw>,
}

/// Everything that a server stores for one lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) state: State,
    pub(crate) memory: Memory,
    pub(crate) has_token: bool,
    /// When the Redis key with the lock's last token was created again after being absent. Stored as `created`.
    pub(crate) token_created_ms: Option<u64>,
    /// The time of the last `force-release --now`. Holders that a waiter saw before then are not restored.
    pub(crate) cleared_ms: Option<u64>,
    /// When the key's `MARKER` placeholder expires, if the hash of holders was lost.
    pub(crate) marker_until_ms: Option<u64>,
    pub(crate) awaited: BTreeMap<Awaited, u64>,
    pub(crate) pins: Option<Pins>,
}

/// What an operation answered and did.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) result: OpResult,
    pub(crate) detail: Option<Detail>,
    pub(crate) envelope: Envelope,
    /// The events of the locking rule, excluding recovery.
    pub(crate) events: Vec<Event>,
}

impl Keys {
    pub(crate) fn holder(&self, id: ClaimId) -> Option<&Entry> {
        self.state.holders.iter().find(|held| held.id == id)
    }

    /// Deletes the key itself once its last lease has ended, as the server does.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        self.marker_until_ms.take_if(|until| *until <= now_ms);
        if self.state.holders.iter().all(|held| held.until_ms <= now_ms) {
            self.state.holders.clear();
        }
    }

    pub(crate) fn evict(&mut self, key: Evicted) {
        let holders = &mut self.state.holders;
        match key {
            Evicted::Key => {
                holders.clear();
                self.marker_until_ms = None;
            }
            // An exclusive holder is stored in the key itself.
            Evicted::Holders if holders.iter().all(|held| held.limit.is_exclusive()) => {}
            Evicted::Holders => self.marker_until_ms = holders.drain(..).map(|held| held.until_ms).max(),
            Evicted::Queue => self.state.queue.clear(),
            Evicted::Token => {
                self.state.last_token = 0;
                self.has_token = false;
            }
            Evicted::Gone => self.state.tombstones.clear(),
            Evicted::Awaited => self.awaited.clear(),
        }
    }

    pub(crate) fn execute(&mut self, conditions: Conditions, op: &Op, witness: Option<&Witness>) -> Outcome {
        let now = conditions.now_us / 1000;
        self.expire(now);
        self.state.tombstones.retain(|trace| trace.until_ms > now);
        let lacked_token = !self.has_token;
        let mut script = Script { keys: self, conditions, now, op, id: op.id(), reclaim: Reclaim::None, lacked_token };
        script.restore(witness);
        script.operate()
    }
}

/// One run of the modelled Lua script. The methods have the names of the Lua functions.
struct Script<'a> {
    keys: &'a mut Keys,
    conditions: Conditions,
    now: u64,
    op: &'a Op,
    id: ClaimId,
    reclaim: Reclaim,
    lacked_token: bool,
}

/// Reading and writing the keys.
impl Script<'_> {
    fn has(&self, flaw: Flaw) -> bool {
        self.conditions.flaw == Some(flaw)
    }

    fn find(&self, id: ClaimId) -> Option<Entry> {
        self.keys.holder(id).cloned()
    }

    fn waiter(&self, id: ClaimId) -> Option<&Entry> {
        self.keys.state.queue.iter().find(|waiter| waiter.id == id)
    }

    fn has_trace(&self) -> bool {
        self.keys.state.tombstones.iter().any(|trace| trace.id == self.id)
    }

    fn has_tombstone(&self, id: ClaimId) -> bool {
        self.keys.state.tombstones.iter().any(|trace| trace.id == id && !trace.revoked)
    }

    fn fits(&self, limit: Limit) -> bool {
        let holders = &self.keys.state.holders;
        let strictest = holders.iter().fold(limit, |limit, held| limit.stricter(held.limit));
        self.keys.marker_until_ms.is_none() && strictest.allows(holders.len() + 1)
    }

    /// Returns the current holder of the slot named in the claim metadata `metadata`.
    fn slot_holder(&self, metadata: &str) -> Option<Entry> {
        let slot = ClaimOptions::of(metadata).slot.filter(|_| !self.has(Flaw::SlotIgnored))?;
        self.keys.state.holders.iter().find(|held| ClaimOptions::of(&held.metadata).slot == Some(slot)).cloned()
    }

    fn may_take_back(&self, metadata: &str) -> bool {
        let last = ClaimOptions::of(metadata).slot.and_then(|slot| self.keys.memory.slots.get(&slot));
        last.is_none_or(|last| *last == self.id) && self.slot_holder(metadata).is_none()
    }

    fn pin(&mut self, role: Role, entry: &Entry) {
        if self.conditions.is_volatile && !self.has(Flaw::NoPins) {
            let pins = self.keys.pins.get_or_insert(Pins { since_ms: self.now, claims: BTreeMap::new() });
            pins.claims.insert(entry.id, (role, entry.clone()));
        }
    }

    fn unpin(&mut self, id: ClaimId) {
        if let Some(pins) = &mut self.keys.pins {
            pins.claims.remove(&id);
        }
    }

    fn prune_pins(&mut self) {
        if let Some(pins) = &mut self.keys.pins {
            pins.claims.retain(|_, (_, entry)| entry.until_ms > self.now);
        }
    }

    fn put(&mut self, role: Role, entry: Entry) {
        self.leave(entry.id);
        self.pin(role, &entry);
        self.keys.state.holders.push(entry);
    }

    fn leave(&mut self, id: ClaimId) {
        self.unpin(id);
        self.keys.state.holders.retain(|held| held.id != id);
    }

    fn keep_token(&mut self, last_token: u64) {
        self.keys.state.last_token = last_token;
        self.keys.has_token = true;
    }

    fn began(&self) -> u64 {
        if self.conditions.grace_ms > 0 { self.conditions.began_ms } else { 0 }
    }

    fn grace_left(&self) -> u64 {
        let left = (self.began() + self.conditions.grace_ms).saturating_sub(self.now);
        if self.has(Flaw::NoGrace) { 0 } else { left.max(self.conditions.least_grace_left_ms) }
    }

    fn await_until(&mut self, who: Awaited, ends: u64) {
        let until = self.keys.awaited.entry(who).or_default();
        *until = ends.max(*until);
    }

    fn awaited_left(&mut self) -> u64 {
        let mut awaited = std::mem::take(&mut self.keys.awaited);
        awaited.retain(|who, ends| match who {
            _ if *ends <= self.now => false,
            Awaited::Claim(id) => !self.has_tombstone(*id) || self.has(Flaw::TombstonesIgnored),
            Awaited::Count(total) => self.keys.state.holders.len() + self.keys.state.tombstones.len() < *total,
            Awaited::Hash => true,
        });
        self.keys.awaited = awaited;
        self.keys.awaited.values().max().map_or(0, |ends| ends - self.now)
    }

    fn blocked_left(&mut self) -> u64 {
        self.awaited_left();
        let holds = |id| self.keys.holder(id).is_some_and(|held| held.until_ms > self.now);
        let has_entry = |who| matches!(who, Awaited::Claim(id) if holds(id)) && !self.has(Flaw::AwaitedBlocksAll);
        self.keys
            .awaited
            .iter()
            .filter(|(who, _)| !has_entry(**who))
            .map(|(_, ends)| ends - self.now)
            .max()
            .unwrap_or(0)
    }

    fn end_of_grace(&self) -> u64 {
        let least = if self.has(Flaw::UnnamedOutlastGrace) { 30_000 } else { ms(timing::WINDOW) };
        self.now + self.conditions.grace_ms.max(least)
    }

    fn replace_lost_hash(&mut self) {
        if let Some(until) = self.keys.marker_until_ms.take() {
            self.await_until(Awaited::Hash, until.min(self.end_of_grace()));
        }
    }

    fn is_on(&mut self) -> bool {
        self.blocked_left() > 0 || self.grace_left() > 0
    }
}

/// The steps that restore lost holders before the operation.
impl Script<'_> {
    fn restore(&mut self, witness: Option<&Witness>) {
        self.awaited_left();
        if self.keys.state.holders.is_empty() {
            self.restore_pinned();
        }
        let is_own = witness.is_some_and(|witness| witness.kind == WitnessKind::Own);
        match witness.filter(|witness| !witness.holders.is_empty()) {
            Some(witness) if !is_own => self.restore_from_waiter(witness),
            Some(witness) if !self.has_tombstone(self.id) => self.restore_own(&witness.holders[0], witness),
            _ => {}
        }
        self.awaited_left();
        let is_holder = is_own || matches!(self.op, Op::Renew(_));
        if (is_holder || matches!(self.op, Op::Acquire(_)))
            && let Some(held) = self.find(self.id)
        {
            let was_awaited = self.keys.awaited.remove(&Awaited::Claim(self.id)).is_some();
            if was_awaited && is_holder {
                self.reclaimed();
            } else if was_awaited && held.limit.is_exclusive() {
                let token = self.conditions.now_us.max(self.keys.state.last_token + 1);
                self.keep_token(token);
                self.put(Role::Holds, Entry { token, ..held });
            }
        }
    }

    fn reclaimed(&mut self) {
        let is_proven = self.grace_left() > 0 || self.has(Flaw::AlwaysProven);
        self.reclaim = if is_proven { Reclaim::Proven } else { Reclaim::Unproven };
    }

    fn is_overtaken(&self, entry: &Entry) -> bool {
        let last_token = self.keys.state.last_token;
        entry.token < last_token && (entry.limit.is_exclusive() || entry.since_ms * 1000 <= last_token)
    }

    fn unconfirmed(&self) -> Option<Entry> {
        let has_expired = |held: &Entry| held.until_ms <= self.now;
        let may_have_left = |held: &&Entry| {
            let heard_ms = if held.process { held.until_ms - held.ttl_ms } else { held.since_ms };
            has_expired(held) || heard_ms < self.began() || self.keys.awaited.contains_key(&Awaited::Claim(held.id))
        };
        let holders = self.keys.state.holders.iter().filter(may_have_left);
        holders.min_by_key(|held| (!held.process && !has_expired(held), held.until_ms, held.id)).cloned()
    }

    fn has_ended(&self, other: &Entry, entry: &Entry, may_be_behind: bool) -> bool {
        other.since_ms <= entry.since_ms && (may_be_behind || self.keys.awaited.contains_key(&Awaited::Claim(other.id)))
    }

    fn make_room(&mut self, entry: &Entry, is_own: bool, may_be_behind: bool) -> bool {
        if let Some(rival) = self.slot_holder(&entry.metadata) {
            if !self.has_ended(&rival, entry, may_be_behind) {
                return false;
            }
            self.leave(rival.id);
            self.keys.awaited.remove(&Awaited::Claim(rival.id));
        }
        while !self.keys.state.holders.is_empty() && !self.fits(entry.limit) && !self.has(Flaw::NoRoomMade) {
            let holders = &self.keys.state.holders;
            if entry.limit.is_exclusive() || holders[0].limit.is_exclusive() {
                let latest = holders.iter().max_by_key(|held| (held.since_ms, held.id)).cloned().unwrap();
                if !self.has_ended(&latest, entry, may_be_behind) {
                    return false;
                }
                self.leave(latest.id);
                self.keys.awaited.remove(&Awaited::Claim(latest.id));
            } else {
                if !is_own {
                    return false;
                }
                let Some(other) = self.unconfirmed() else { return false };
                self.leave(other.id);
                let renewed_until = if other.process { self.now + other.ttl_ms } else { 0 };
                self.await_until(Awaited::Claim(other.id), other.until_ms.max(renewed_until));
            }
        }
        self.fits(entry.limit)
    }

    fn put_back(&mut self, role: Role, entry: Entry) {
        self.keys.state.queue.retain(|waiter| waiter.id != entry.id);
        self.keep_token(self.keys.state.last_token.max(entry.token));
        self.put(role, entry);
    }

    fn restore_pinned(&mut self) {
        self.prune_pins();
        let claims = self.keys.pins.iter().flat_map(|pins| pins.claims.values());
        let mut holders: Vec<_> = claims.filter(|(role, _)| *role != Role::Waits).cloned().collect();
        holders.sort_by_key(|(_, entry)| (entry.since_ms, entry.id));
        for (role, entry) in holders.into_iter().rev() {
            if self.is_overtaken(&entry) || self.has_tombstone(entry.id) && role != Role::Kept {
                self.unpin(entry.id);
                continue;
            }
            self.keys.marker_until_ms = None;
            if self.fits(entry.limit) && self.slot_holder(&entry.metadata).is_none() {
                self.put_back(role, entry);
            }
        }
    }

    fn restore_own(&mut self, own: &Entry, witness: &Witness) {
        let held = self.find(self.id);
        let has_expired = own.until_ms <= self.now && !self.has(Flaw::ExpiryIsLoss);
        let slot = |entry: &Entry| ClaimOptions::of(&entry.metadata).slot;
        let same_grant = held.clone().filter(|held| held.since_ms >= own.since_ms || slot(held) == slot(own));
        if has_expired || same_grant.as_ref().is_some_and(|held| held.until_ms >= own.until_ms) {
            return;
        }
        if let Some(held) = same_grant.filter(|held| held.until_ms > self.now) {
            let until_ms = if self.was_cleared(witness) { held.until_ms } else { own.until_ms };
            return self.put(Role::Holds, Entry { until_ms, ..held });
        }
        if self.is_overtaken(own) || self.has(Flaw::OwnWitnessIgnored) {
            return;
        }
        if held.is_some() {
            self.leave(self.id);
        }
        self.replace_lost_hash();
        if self.make_room(own, true, true) {
            self.put_back(Role::Holds, own.clone());
            self.keys.awaited.remove(&Awaited::Claim(self.id));
            self.reclaimed();
        }
    }

    fn is_accounted_for(&self, seen: &Entry, witness: &Witness) -> bool {
        match self.keys.holder(seen.id) {
            Some(held) => held.until_ms >= seen.until_ms || self.now < witness.seen_ms,
            None => self.waiter(seen.id).is_some_and(|waiter| waiter.since_ms >= seen.since_ms),
        }
    }

    fn withdraw_grant(&mut self, seen: &Entry) -> bool {
        let served = if self.has(Flaw::GrantKept) || self.has_tombstone(self.id) { None } else { self.find(self.id) };
        if self.is_overtaken(seen) {
            if !served.as_ref().is_some_and(|it| it.limit.is_exclusive() && it.token == self.keys.state.last_token) {
                return false;
            }
            self.keep_token(seen.token);
        }
        if let Some(served) = served {
            self.leave(self.id);
            self.await_until(Awaited::Claim(self.id), served.until_ms);
        }
        true
    }

    fn latest_time(&self) -> u64 {
        self.keys.state.holders.iter().map(|held| held.since_ms).fold(self.now, u64::max)
    }

    fn is_released(&self, seen: &Entry, witness: &Witness) -> bool {
        let is_revoked = self.keys.state.tombstones.iter().any(|trace| trace.id == seen.id && trace.revoked);
        self.has_tombstone(seen.id) && !self.has(Flaw::TombstonesIgnored)
            || is_revoked && !seen.process && !self.has(Flaw::RevocationIgnored)
            || self.was_cleared(witness)
    }

    fn was_cleared(&self, witness: &Witness) -> bool {
        self.keys.cleared_ms.is_some_and(|cleared| (witness.seen_ms..=self.now).contains(&cleared))
    }

    fn restore_seen(&mut self, seen: &Entry, witness: &Witness, has_forgotten: bool) -> bool {
        let is_recent = self.now < witness.seen_ms + ms(timing::TOMBSTONE);
        let is_running = seen.until_ms > self.latest_time() && (has_forgotten || is_recent);
        let may_hold = is_running || has_forgotten || self.has(Flaw::ExpiryIsLoss);
        if !may_hold || self.is_accounted_for(seen, witness) || self.is_released(seen, witness) {
            return false;
        }
        let is_first = witness.kind != WitnessKind::Recovering || self.has(Flaw::AlwaysExtended);
        let mut awaited_ms = seen.until_ms;
        if seen.process && !self.has(Flaw::NeverExtended) {
            awaited_ms = awaited_ms.max(self.now + seen.ttl_ms);
        }
        let until_ms = if is_first { awaited_ms } else { seen.until_ms };
        if awaited_ms <= self.now {
            return false;
        }
        if !self.withdraw_grant(seen) {
            return true;
        }
        let may_be_behind = has_forgotten || self.began() == 0 || self.began() > witness.seen_ms;
        if is_running {
            self.replace_lost_hash();
        }
        if is_running && let Some(held) = self.find(seen.id) {
            self.put(Role::Holds, Entry { until_ms, ttl_ms: seen.ttl_ms, process: seen.process, ..held });
        } else if is_running && self.make_room(seen, false, may_be_behind) {
            self.put_back(Role::Holds, Entry { until_ms, ..seen.clone() });
        } else if is_running && self.slot_holder(&seen.metadata).is_some() {
            return true;
        }
        if is_running && !seen.process && self.find(seen.id).is_some() {
            awaited_ms = awaited_ms.min(self.end_of_grace());
        }
        self.await_until(Awaited::Claim(seen.id), awaited_ms);
        true
    }

    fn restore_from_waiter(&mut self, witness: &Witness) {
        let last_token = self.keys.state.last_token;
        let oldest = &witness.holders[0];
        let has_gone_back = last_token < oldest.token && last_token > 0;
        let is_recent = self.now < witness.seen_ms + ms(timing::TOMBSTONE);
        let is_token_new = is_recent && self.keys.token_created_ms > Some(witness.seen_ms);
        let has_forgotten = last_token < oldest.token || !self.keys.has_token || is_token_new;
        if last_token < oldest.token && self.find(oldest.id).is_some() {
            self.keep_token(oldest.token);
        }
        let was_pinned = self.keys.pins.as_ref().is_some_and(|pins| pins.since_ms <= witness.seen_ms);
        if was_pinned && !has_gone_back && self.began() <= witness.seen_ms || self.has(Flaw::WaitersIgnored) {
            return;
        }
        let ttl_ms = match self.op {
            Op::Acquire(ask) => ask.ttl_ms,
            Op::Renew(renew) => renew.ttl_ms,
            Op::Amend(amend) => amend.lease_ms.unwrap_or(0),
            Op::Release { ttl_ms, .. } | Op::Finish { ttl_ms, .. } | Op::Revoke { ttl_ms, .. } => *ttl_ms,
        };
        let is_known = self.has_trace() || self.find(self.id).is_some() || self.waiter(self.id).is_some();
        let mut is_loss = self.now < witness.seen_ms + ttl_ms.min(ms(timing::WINDOW)) && !is_known;
        for seen in &witness.holders {
            is_loss |= self.restore_seen(seen, witness, has_forgotten);
        }
        if is_loss
            && witness.count > witness.holders.len()
            && witness.kind != WitnessKind::Recovering
            && !self.was_cleared(witness)
        {
            let longest = witness.holders.iter().map(|seen| seen.ttl_ms).max().unwrap();
            self.await_until(Awaited::Hash, self.end_of_grace());
            self.await_until(Awaited::Count(witness.count), self.now + longest);
        }
    }
}

/// The operation itself, and the bookkeeping after it.
impl Script<'_> {
    fn operate(mut self) -> Outcome {
        let had_trace = self.has_trace();
        let before = self.keys.state.clone();
        let Applied { result, detail, events, .. } = self.apply();
        self.keys.has_token |= events.iter().any(|event| event.what == EventKind::Served);
        let is_restored = matches!(result, OpResult::Renew(RenewResult::Renewed { restored: true, .. }));
        let last_token = self.keys.state.last_token;
        let is_exclusive = matches!(self.op, Op::Renew(renew) if renew.limit.is_exclusive());
        let may_be_old = is_exclusive && last_token < self.began() * 1000;
        if is_restored && (!self.keys.has_token || before.last_token != last_token || may_be_old) {
            self.reclaimed();
        }
        let is_renewed = matches!(result, OpResult::Renew(RenewResult::Renewed { .. }));
        let is_finished = is_renewed && matches!(self.op, Op::Finish { .. });
        let is_leased =
            is_renewed && !is_finished || matches!(result, OpResult::Acquire(AcquireResult::Granted { .. }));
        let is_waiting = matches!(result, OpResult::Acquire(AcquireResult::Waiting { .. }));
        self.keys.has_token |= is_leased || is_waiting;
        self.note_token_creation(is_waiting);
        self.follow_with_pins(&before, &events, is_leased.then_some(Role::Holds).or(is_finished.then_some(Role::Kept)));
        let has_pins = self.keys.pins.is_some();
        if self.keys.state.holders.is_empty() && self.keys.state.queue.is_empty() {
            self.prune_pins();
            self.keys.pins.take_if(|pins| pins.claims.is_empty());
        }
        let left = self.awaited_left();
        let is_refused = is_waiting || matches!(result, OpResult::Acquire(AcquireResult::Busy { .. }));
        let put_off_ms = match self.op {
            Op::Acquire(ask) if is_refused && self.fits(ask.limit) => self.grace_left(),
            Op::Renew(renew) if !is_renewed && !had_trace && self.find(self.id).is_none() && self.fits(renew.limit) => {
                let is_latest = renew.token.is_none_or(|token| token >= self.keys.state.last_token);
                if is_latest && self.may_take_back(&renew.metadata) {
                    self.grace_left().max(self.blocked_left())
                } else {
                    0
                }
            }
            _ => 0,
        };
        let awaited_ms = if is_refused { left } else { 0 };
        let own = if is_leased { self.find(self.id) } else { None };
        let envelope = Envelope { put_off_ms, awaited_ms, reclaim: self.reclaim, has_pins, own, unwoken: Vec::new() };
        Outcome { result, detail, envelope, events }
    }

    fn note_token_creation(&mut self, is_waiting: bool) {
        if self.lacked_token && self.keys.state.last_token < self.conditions.now_us && self.keys.has_token {
            self.keys.token_created_ms = Some(self.now);
        } else if is_waiting {
            self.keys.token_created_ms.take_if(|at| *at > self.now);
        }
    }

    /// Runs the locking rule. Grants nothing during a recovery, or while the key's hash of holders is lost.
    fn apply(&mut self) -> Applied {
        let marker = self.keys.marker_until_ms;
        if self.is_on() || marker.is_some() {
            self.keys.state.holders.push(Entry {
                id: BLOCKER,
                limit: Limit::EXCLUSIVE,
                process: false,
                token: 0,
                since_ms: 0,
                until_ms: u64::MAX,
                ttl_ms: 0,
                metadata: String::new(),
            });
        }
        let mut applied = self.keys.memory.apply(&mut self.keys.state, self.op, self.conditions.now_us);
        self.keys.state.holders.retain(|held| held.id != BLOCKER);
        // Serve the queue again, because the operation may have ended the last awaited claim.
        if !matches!(self.op, Op::Acquire(_) | Op::Renew(_)) && !self.is_on() && marker.is_none() {
            let mut step = self.keys.state.at(self.conditions.now_us);
            step.serve();
            applied.events.extend(step.events);
        }
        let is_witness = matches!(applied.result, OpResult::Acquire(AcquireResult::Waiting { position: 1 | 2, .. }));
        if let OpResult::Acquire(
            AcquireResult::Busy { count, holders } | AcquireResult::Waiting { count, holders, .. },
        ) = &mut applied.result
        {
            holders.retain(|held| held.id != BLOCKER);
            *count = holders.len();
            holders.sort_by_key(|held| (held.since_ms, held.id));
            holders.truncate(if is_witness { MOST_WITNESSED } else { MOST_SHOWN });
        }
        if let OpResult::Acquire(AcquireResult::Waiting { next_expiry_ms, count, .. }) = &mut applied.result {
            match self.blocked_left() {
                0 if *count == 0 => *next_expiry_ms = marker.map(|until| until - self.now),
                0 => {}
                blocked => *next_expiry_ms = Some(blocked),
            }
        }
        applied
    }

    /// Updates the eviction-proof copies of the claims after an operation. `role` is set if the client was stored as a
    /// holder.
    fn follow_with_pins(&mut self, before: &State, events: &[Event], role: Option<Role>) {
        if !self.conditions.is_volatile {
            return;
        }
        let after = self.keys.state.clone();
        let ids = before.holders.iter().chain(&before.queue).map(|entry| entry.id);
        let has_ended = matches!(self.op, Op::Release { .. } | Op::Finish { .. });
        for id in ids.chain(events.iter().map(|event| event.entry.id)).chain(has_ended.then_some(self.id)) {
            if after.holders.iter().chain(&after.queue).all(|entry| entry.id != id) {
                self.unpin(id);
            }
        }
        for held in &after.holders {
            let own_role = if held.id == self.id { role } else { None };
            if own_role.is_some() || !before.holders.contains(held) {
                self.pin(own_role.unwrap_or(Role::Holds), held);
            }
        }
        if matches!(self.op, Op::Acquire(_))
            && !self.has_trace()
            && let Some(waiter) = self.waiter(self.id).cloned()
        {
            self.pin(Role::Waits, &waiter);
        }
    }
}
