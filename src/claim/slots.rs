//! Slots: numbers from 1 that are unique among a key's holders.
//!
//! A grant takes the lowest free slot. The other holders are fewer than the claim's limit, so the slot is within that
//! limit.

use std::collections::BTreeSet;

use super::metadata::with_slot;
use super::{ClaimId, ClaimOptions, Transaction};

impl Transaction<'_> {
    /// Gives the holder at this index a slot, if it wants one and has none.
    pub(super) fn assign_slot(&mut self, at: usize) {
        let options = ClaimOptions::of(&self.state.holders[at].metadata);
        if !options.wants_slot || options.slot.is_some() {
            return;
        }
        let taken = self.taken_slots();
        let lowest = (1..u32::MAX).find(|slot| !taken.contains(slot)).unwrap_or(u32::MAX);
        let held = &mut self.state.holders[at];
        held.metadata = with_slot(&held.metadata, lowest);
    }

    /// Whether the expired claim `id` may have `slot` again, because no other claim has had it since.
    pub(super) fn may_take_back(&self, id: ClaimId, slot: u32) -> bool {
        self.memory.slots.get(&slot).is_none_or(|last| *last == id) && !self.taken_slots().contains(&slot)
    }

    fn taken_slots(&self) -> BTreeSet<u32> {
        self.state.holders.iter().filter_map(|held| ClaimOptions::of(&held.metadata).slot).collect()
    }
}
