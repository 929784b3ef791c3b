//! Where a new claim goes: before other waiters with `next`, and with `supersede` in place of its like or not at all.
//!
//! A number says how new a claim is. Without one its first arrival does, which is therefore remembered for longer than
//! its place in the queue.

use super::memory::{Displaced, HighestBuild};
use super::{AcquireRequest, ClaimId, ClaimOptions, Entry, HEARTBEAT_MS, RenewRequest, TOMBSTONE_MS, Transaction};

impl Transaction<'_> {
    /// How many waiters a new claim has to let go first.
    pub(super) fn waiters_before(&self, options: ClaimOptions) -> usize {
        self.state.queue.iter().take_while(|waiter| !options.next || ClaimOptions::of(&waiter.record).next).count()
    }

    /// The record of a claim to which one that has no place gives way.
    pub(super) fn newer_than(&self, request: &AcquireRequest) -> Option<String> {
        let options = ClaimOptions::of(&request.record);
        if !options.supersede || !options.earlier_builds.count() {
            return None;
        }
        if options.goes_by_arrival() {
            return self.successor_of(request.id);
        }
        let waiters = self.state.queue.iter().filter(|waiter| waiter.until_ms > self.now_ms());
        // A holder is remembered only once it has confirmed its grant.
        let rivals = waiters.chain(&self.state.holders).filter(|other| options.is_below(&other.record));
        let highest = rivals.max_by_key(|other| (ClaimOptions::of(&other.record).build, other.id));
        highest.map(|other| other.record.as_str()).or(self.memory.higher_than(options)).map(Into::into)
    }

    /// Remembers a claim that goes by arrival, so that the next one can supersede it even if it has lost its place.
    pub(super) fn note_arrival(&mut self, request: &AcquireRequest) {
        let id = request.id;
        if ClaimOptions::of(&request.record).goes_by_arrival() {
            let successor = self.successor_of(id).unwrap_or_default();
            self.set_successor(id, &successor, self.now_ms() + HEARTBEAT_MS + TOMBSTONE_MS);
        }
    }

    /// Makes the build of an announcement the highest, or returns the record of a higher one.
    pub(super) fn announce(&mut self, request: &RenewRequest) -> Option<String> {
        if let Some(higher) = self.memory.higher_than(ClaimOptions::of(&request.record)) {
            return Some(higher.into());
        }
        self.memory.highest = Some(HighestBuild { record: request.record.clone(), at_ms: self.now_ms() });
        self.displace(request.id, &request.record);
        self.serve();
        None
    }

    /// Removes the older waiters in favour of claim `id`, which has this `record`.
    pub(super) fn displace(&mut self, id: ClaimId, record: &str) {
        let options = ClaimOptions::of(record);
        let is_earlier = |it: &mut Displaced| options.goes_by_arrival() && it.successor.is_empty() && it.claim != id;
        let arrivals: Vec<_> = self.memory.displaced.extract_if(.., is_earlier).collect();
        for arrival in arrivals {
            self.set_successor(arrival.claim, record, arrival.until_ms);
        }
        let is_older = |waiter: &mut Entry| options.displaces(ClaimOptions::of(&waiter.record));
        let waiters: Vec<_> = self.state.queue.extract_if(.., is_older).collect();
        for waiter in waiters {
            let until_ms = self.now_ms() + waiter.ttl_ms + TOMBSTONE_MS;
            self.mark(waiter.id, until_ms, false);
            self.set_successor(waiter.id, record, until_ms);
            self.displaced.push(waiter.id);
        }
    }

    fn set_successor(&mut self, claim: ClaimId, successor: &str, until_ms: u64) {
        self.memory.displaced.retain(|old| old.claim != claim || old.successor != successor);
        self.memory.displaced.push(Displaced { claim, until_ms, successor: successor.into() });
    }

    /// The record of the claim that has displaced claim `id`.
    pub(super) fn successor_of(&self, id: ClaimId) -> Option<String> {
        let displaced = self.memory.displaced.iter().filter(|it| it.claim == id && !it.successor.is_empty());
        displaced.max_by_key(|it| (it.until_ms, &it.successor)).map(|it| it.successor.clone())
    }
}
