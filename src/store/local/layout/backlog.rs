//! The order of the waiters in a key's queue file, as a list of slot numbers. No I/O.
//!
//! Slots are handed out like those of a ring buffer and a waiter never moves, so the list is stored as a few runs of
//! consecutive numbers, however long it is. A waiter that leaves from the middle adds one run until its turn has
//! passed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The most waiters in a queue file. It bounds the work that a forged state file can cause.
const MOST_WAITERS: usize = 1 << 15;

/// The part of a state file that describes its queue file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::store::local) struct Backlog {
    /// The queue file's blocks in use, oldest waiter first, as ranges with an exclusive end. A block has one waiter.
    runs: Vec<(usize, usize)>,
    /// The longest entry in bytes, to reserve room for all of them in the state file.
    longest: usize,
    /// Whether some waiter was queued by somebody other than its creator,
    /// who then may not know where it is in the queue file.
    pub(super) has_strays: bool,
}

impl Backlog {
    pub(in crate::store::local) fn len(&self) -> usize {
        self.runs.iter().map(|(start, end)| end - start).sum()
    }

    pub(in crate::store::local) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Whether the ranges of used queue file blocks are within the limits that rlock writes.
    /// Check this before calling any other method.
    pub(super) fn is_valid(&self) -> bool {
        self.runs.iter().all(|&(start, end)| start < end && end <= ring(MOST_WAITERS)) && self.len() <= MOST_WAITERS
    }

    /// How many bytes the state file grows by if all these waiters are granted at once: each gains a 16-digit token.
    pub(in crate::store::local) fn bytes(&self) -> usize {
        self.longest.saturating_add(16).saturating_mul(self.len())
    }

    /// How many waiters are ahead of the one in block `slot` of the queue file; `None` if that block is free.
    pub(super) fn index_of(&self, slot: usize) -> Option<usize> {
        let at = self.run_of(slot)?;
        Some(self.runs[..at].iter().map(|(start, end)| end - start).sum::<usize>() + slot - self.runs[at].0)
    }

    /// The block of the queue file with the waiter that has `index` others ahead of it.
    pub(super) fn slot_at(&self, index: usize) -> Option<usize> {
        self.runs.iter().flat_map(|&(start, end)| start..end).nth(index)
    }

    /// Returns the queue indices within `centre - reach..centre + reach` for any of the `centres`.
    pub(super) fn around(&self, centres: impl IntoIterator<Item = usize>, reach: usize) -> BTreeSet<usize> {
        centres.into_iter().flat_map(|centre| centre.saturating_sub(reach)..self.len().min(centre + reach)).collect()
    }

    /// The queue file's block for a new waiter: the one after the last waiter's, or else the start of the largest free
    /// stretch. `None` if the queue is full.
    pub(super) fn free_slot(&self) -> Option<usize> {
        if self.len() >= MOST_WAITERS {
            return None;
        }
        let size = ring(self.len());
        let next = self.runs.last().map_or(0, |(_, end)| *end);
        if next < size && self.run_of(next).is_none() {
            return Some(next);
        }
        let mut used = [&self.runs[..], &[(0, 0), (size, size)]].concat();
        used.sort_unstable();
        used.windows(2).max_by_key(|pair| pair[1].0.min(size).saturating_sub(pair[0].1)).map(|pair| pair[0].1)
    }

    /// Appends a waiter whose entry is `bytes` long.
    pub(in crate::store::local) fn push(&mut self, slot: usize, bytes: usize) {
        self.longest = self.longest.max(bytes);
        match self.runs.last_mut() {
            Some((_, end)) if *end == slot => *end += 1,
            _ => self.runs.push((slot, slot + 1)),
        }
    }

    pub(in crate::store::local) fn remove(&mut self, slot: usize) {
        let Some(at) = self.run_of(slot) else { return };
        let (start, end) = self.runs[at];
        self.runs.splice(at..=at, [(start, slot), (slot + 1, end)].into_iter().filter(|(start, end)| start < end));
        if self.is_empty() {
            *self = Self::default();
        }
    }

    fn run_of(&self, slot: usize) -> Option<usize> {
        self.runs.iter().position(|&(start, end)| (start..end).contains(&slot))
    }
}

/// Returns how many blocks of the queue file are used as a ring buffer for this many `waiters`. Over half stays free,
/// which limits fragmentation.
fn ring(waiters: usize) -> usize {
    2 * waiters + 16
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::testing::scaled_cases(256))]

            #[test]
            fn it_behaves_like_a_list(steps in prop::collection::vec(prop::option::weighted(0.45, 0..20_usize), 0..300)) {
                let mut backlog = Backlog::default();
    let mut list = Vec::new();
                for leaver in steps {
                    if let Some(index) = leaver.and_then(|index| index.checked_rem(list.len())) {
                        backlog.remove(list.remove(index));
                    } else {
                        let slot = backlog.free_slot().unwrap();
                        prop_assert!(!list.contains(&slot) && slot < ring(list.len()));
                        backlog.push(slot, 1);
                        list.push(slot);
                    }
                    prop_assert!(backlog.is_valid() && backlog.len() == list.len());
                    for (index, &slot) in list.iter().enumerate() {
                        prop_assert_eq!((backlog.slot_at(index), backlog.index_of(slot)), (Some(slot), Some(index)));
                    }
                }
            }
        }

    #[test]
    fn a_queue_that_grows_and_shrinks_stays_a_few_runs() {
        let mut backlog = Backlog::default();
        for step in 0..100_000 {
            // Two of three steps are joins, then one of three: between 0 and 1,000 waiters.
            let is_leaving = (step % 3 == 0) == (step / 3_000 % 2 == 0);
            match backlog.slot_at(0) {
                Some(first) if is_leaving => backlog.remove(first),
                _ => backlog.push(backlog.free_slot().unwrap(), 1),
            }
            assert!(backlog.runs.len() <= 6, "{backlog:?}");
        }
    }
}
