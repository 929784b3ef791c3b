//! The locking rule for stores that keep a key's entries as one list, oldest first, and let the clients work out who
//! holds.
//!
//! Entries are only ever appended or removed. Neither makes a holder a waiter again, so a grant needs no write.

use super::Limit;

/// Counts how many of a key's claims hold it, given the number of holders that each allows, oldest claim first. The
/// holders are the longest prefix whose length is within each of its limits.
pub(crate) fn holding(limits: impl IntoIterator<Item = Limit>) -> usize {
    let mut strictest = Limit::SHARED;
    let mut count = 0;
    for limit in limits {
        strictest = strictest.stricter(limit);
        if !strictest.allows(count + 1) {
            break;
        }
        count += 1;
    }
    count
}

/// Given how many holders each claim on a key allows, returns the indices of the fewest claims of which one must leave
/// before the last can hold. Empty if it holds. The nearest claims are chosen, so that a release wakes few waiters.
pub(crate) fn blockers(limits: &[Limit]) -> Vec<usize> {
    let strictest = limits.iter().copied().fold(Limit::SHARED, Limit::stricter);
    if strictest.allows(limits.len()) {
        return Vec::new();
    }
    // Pick the claim that allows the fewest holders, N, and N others, counting the last claim: they cannot all hold.
    let last = limits.len() - 1;
    let strict = limits.iter().rposition(|limit| *limit == strictest).filter(|at| *at != last);
    let others = (0..last).rev().filter(|at| Some(*at) != strict);
    strict.into_iter().chain(others).take(u32::from(strictest) as usize).collect()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::claim::{AcquireRequest, ClaimId, State};

    proptest! {
            #[test]
            fn the_list_and_the_locking_rule_agree_on_who_holds(steps in vec((0..5_u32, 0..16_usize), 1..80)) {
                let mut state = State::default();
    let mut list = Vec::new();
                for (bits, (limit, leaving)) in (0..).zip(steps) {
                    if leaving < list.len() {
                        let (id, _) = list.remove(leaving);
                        state.at(1).release(id, 2000);
                    } else {
                        let id = ClaimId::from_bits(bits);
    let limit = Limit::of(limit);
                        state.at(1).acquire(&AcquireRequest { id, limit, ttl_ms: 2000, process: true, wait: true, metadata: String::new() });
                        list.push((id, limit));
                    }
                    let holders: Vec<_> = state.holders.iter().map(|held| (held.id, held.limit)).collect();
                    prop_assert_eq!(&list[..holding(list.iter().map(|entry| entry.1))], holders);
                }
            }

            #[test]
            fn a_waiter_cannot_hold_while_its_blockers_stay(limits in vec((0..6_u32).prop_map(Limit::of), 1..10)) {
                let mut kept = blockers(&limits);
                prop_assert_eq!(kept.is_empty(), holding(limits.clone()) == limits.len());
                kept.push(limits.len() - 1);
                prop_assert!(kept.len() == 1 || holding(kept.iter().map(|at| limits[*at])) < kept.len());
            }
        }

    #[test]
    fn the_nearest_entries_are_watched() {
        let watched = |limits: [u32; 4]| blockers(&limits.map(Limit::of));
        assert_eq!([[1; 4], [1, 1, 0, 0], [2; 4]].map(watched), [vec![2], vec![1], vec![2, 1]]);
    }
}
