//! Places a new claim in the queue. With `next` it goes ahead of other waiters. With `supersede` it displaces older
//! superseding waiters, or is itself superseded.
//!
//! Claims are ordered by build number, or else by first arrival, which is therefore remembered for longer than a place
//! in the queue.

use super::memory::{Displaced, HighestBuild};
use super::{AcquireRequest, ClaimId, ClaimOptions, Entry, HEARTBEAT_MS, RenewRequest, TOMBSTONE_MS, Transaction};

impl Transaction<'_> {
    /// How many waiters stay ahead of a new claim with `options`.
    pub(super) fn waiters_before(&self, options: ClaimOptions) -> usize {
        self.state.queue.iter().take_while(|waiter| !options.next || ClaimOptions::of(&waiter.metadata).next).count()
    }

    /// Returns the metadata of a claim that supersedes the claim of `request`, which must not be in the queue yet.
    pub(super) fn newer_than(&self, request: &AcquireRequest) -> Option<String> {
        let options = ClaimOptions::of(&request.metadata);
        if !options.supersede || !options.earlier_builds.count() {
            return None;
        }
        if options.goes_by_arrival() {
            return self.successor_of(request.id);
        }
        let waiters = self.state.queue.iter().filter(|waiter| waiter.until_ms > self.now_ms());
        // Look for higher builds among the holders too: a waiter that was handed the key has its build recorded only at
        // its next request.
        let rivals = waiters.chain(&self.state.holders).filter(|other| options.is_below(&other.metadata));
        let highest = rivals.max_by_key(|other| (ClaimOptions::of(&other.metadata).build, other.id));
        highest.map(|other| other.metadata.as_str()).or(self.memory.higher_than(options)).map(Into::into)
    }

    /// Remembers a claim that has `--supersede` without a build number, so that a later claim supersedes it even if it
    /// has lost its place in the queue.
    pub(super) fn note_arrival(&mut self, request: &AcquireRequest) {
        let id = request.id;
        if ClaimOptions::of(&request.metadata).goes_by_arrival() {
            let successor = self.successor_of(id).unwrap_or_default();
            self.set_successor(id, &successor, self.now_ms() + HEARTBEAT_MS + TOMBSTONE_MS);
        }
    }

    /// Records the build of a `--supersede=N` run that is about to start its command as the key's highest. If a higher
    /// build is on record, returns that build's metadata instead.
    pub(super) fn announce(&mut self, request: &RenewRequest) -> Option<String> {
        if let Some(higher) = self.memory.higher_than(ClaimOptions::of(&request.metadata)) {
            return Some(higher.into());
        }
        self.memory.highest = Some(HighestBuild { metadata: request.metadata.clone(), at_ms: self.now_ms() });
        self.displace(request.id, &request.metadata);
        self.serve();
        None
    }

    /// Removes the waiters that claim `id` supersedes. `metadata` is that claim's metadata.
    pub(super) fn displace(&mut self, id: ClaimId, metadata: &str) {
        let options = ClaimOptions::of(metadata);
        let is_earlier = |it: &mut Displaced| options.goes_by_arrival() && it.successor.is_empty() && it.claim != id;
        let arrivals: Vec<_> = self.memory.displaced.extract_if(.., is_earlier).collect();
        for arrival in arrivals {
            self.set_successor(arrival.claim, metadata, arrival.until_ms);
        }
        let is_older = |waiter: &mut Entry| options.displaces(ClaimOptions::of(&waiter.metadata));
        let waiters: Vec<_> = self.state.queue.extract_if(.., is_older).collect();
        for waiter in waiters {
            let until_ms = self.now_ms() + waiter.ttl_ms + TOMBSTONE_MS;
            self.upsert_tombstone(waiter.id, until_ms, false);
            self.set_successor(waiter.id, metadata, until_ms);
            self.displaced.push(waiter.id);
        }
    }

    fn set_successor(&mut self, claim: ClaimId, successor: &str, until_ms: u64) {
        self.memory.displaced.retain(|old| old.claim != claim || old.successor != successor);
        self.memory.displaced.push(Displaced { claim, until_ms, successor: successor.into() });
    }

    /// The metadata of the claim that has superseded claim `id`.
    pub(super) fn successor_of(&self, id: ClaimId) -> Option<String> {
        let displaced = self.memory.displaced.iter().filter(|it| it.claim == id && !it.successor.is_empty());
        displaced.max_by_key(|it| (it.until_ms, &it.successor)).map(|it| it.successor.clone())
    }
}
