//! Where a new claim goes: before other waiters with `next`, and with `supersede` in place of its like or not at all.
//!
//! A superseding claim displaces all the others that wait, so at most one of them is ever in the queue.

use super::memory::Displaced;
use super::{ClaimId, ClaimOptions, Entry, TOMBSTONE_MS, Transaction};

impl Transaction<'_> {
    /// How many waiters a new claim has to let go first.
    pub(super) fn waiters_before(&self, options: ClaimOptions) -> usize {
        self.state.queue.iter().take_while(|waiter| !options.next || ClaimOptions::of(&waiter.record).next).count()
    }

    /// The record of a claim with a higher build number, to which a new claim gives way.
    pub(super) fn higher_build(&self, options: ClaimOptions) -> Option<String> {
        options.build?;
        let waiters = self.state.queue.iter().filter(|waiter| waiter.until_ms > self.now_ms());
        // A holder is remembered only once it has confirmed its grant.
        let holders = self.state.holders.iter().filter(|_| options.earlier_builds.count());
        let rivals = waiters.chain(holders).filter(|other| options.is_below(&other.record));
        let highest = rivals.max_by_key(|other| (ClaimOptions::of(&other.record).build, other.id));
        highest.map(|other| other.record.as_str()).or(self.memory.higher_than(options)).map(Into::into)
    }

    /// Removes the superseding waiters in favour of `successor`.
    pub(super) fn displace(&mut self, successor: &Entry) {
        let is_superseding = |waiter: &mut Entry| ClaimOptions::of(&waiter.record).supersede;
        let waiters: Vec<_> = self.state.queue.extract_if(.., is_superseding).collect();
        for waiter in waiters {
            let until_ms = self.now_ms() + waiter.ttl_ms + TOMBSTONE_MS;
            self.mark(waiter.id, until_ms, false);
            // A waiter whose tombstone was lost can be displaced again. Its entry then ends with the new tombstone.
            self.memory.displaced.retain(|old| old.claim != waiter.id || old.successor != successor.record);
            self.memory.displaced.push(Displaced { claim: waiter.id, until_ms, successor: successor.record.clone() });
            self.displaced.push(waiter.id);
        }
    }

    /// The record of the claim that has displaced claim `id`.
    pub(super) fn successor_of(&self, id: ClaimId) -> Option<String> {
        let displaced = self.memory.displaced.iter().filter(|displaced| displaced.claim == id);
        displaced.max_by_key(|it| (it.until_ms, &it.successor)).map(|it| it.successor.clone())
    }
}
