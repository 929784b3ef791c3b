//! Merges several servers' statuses of a key into one status. No clock, no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::claim::Entry;
use crate::store::quorum::tally::{is_vote, majority};
use crate::store::{KeyStatus, StoreResult};

/// Merges the statuses of these servers, on the clock of the first that answered. A claim holds if a majority may have
/// it: a silent server counts as having it, so that a held key is never shown as free.
pub(super) fn status(mut servers: Vec<(String, StoreResult<KeyStatus>)>) -> KeyStatus {
    servers.iter_mut().flat_map(|(_, status)| status).for_each(|status| status.holders.retain(|held| !is_vote(held)));
    let statuses: Vec<&KeyStatus> = servers.iter().flat_map(|(_, status)| status).collect();
    let needed = majority(&servers).saturating_sub(servers.len() - statuses.len()).max(1);
    let mut merged = agreed(&statuses, needed);
    // Claims that each hold only a minority of servers can together block the key, so show them all.
    if merged.is_free() && statuses.iter().filter(|status| !status.is_free()).count() >= needed {
        merged = agreed(&statuses, 1);
    }
    KeyStatus { servers, ..merged }
}

/// Returns a status with the locks that at least `needed` servers have. A lease lasts while that many servers have it.
fn agreed(statuses: &[&KeyStatus], needed: usize) -> KeyStatus {
    let now_ms = statuses.iter().map(|status| status.now_ms).find(|now_ms| *now_ms > 0).unwrap_or_default();
    let mut claims = BTreeMap::<_, Vec<_>>::new();
    for status in statuses {
        let shift = |then_ms: u64| then_ms.saturating_add(now_ms).saturating_sub(status.now_ms);
        for held in &status.holders {
            let copy = Entry { since_ms: shift(held.since_ms), until_ms: shift(held.until_ms), ..held.clone() };
            claims.entry(held.id).or_default().push((copy, status.revoked.contains(&held.id)));
        }
    }
    let mut merged = KeyStatus {
        now_ms,
        last_token: statuses.iter().map(|status| status.last_token).max().unwrap_or(0),
        ..KeyStatus::default()
    };
    for (id, mut copies) in claims.into_iter().filter(|(_, copies)| copies.len() >= needed) {
        copies.sort_by_cached_key(|(copy, _)| Reverse(copy.until_ms));
        // Show a claim as revoked only if every copy is, so that `force-release` retries until then.
        merged.revoked.extend(copies.iter().all(|(_, is_revoked)| *is_revoked).then_some(id));
        // A server may have missed an amendment. In a tie, show the metadata with more freezes.
        let support = |text: &&String| (copies.iter().filter(|(copy, _)| copy.metadata == **text).count(), text.len());
        let metadata = copies.iter().map(|(copy, _)| &copy.metadata).max_by_key(support).cloned().unwrap_or_default();
        // A list of freezes is read together with its own ttl.
        let (longer, shorter) = copies.split_at(needed - 1);
        let source = shorter.iter().chain(longer).find(|(copy, _)| copy.metadata == metadata);
        let ttl_ms = source.map_or(0, |(copy, _)| copy.ttl_ms);
        let lease = Entry { ttl_ms, metadata, ..shorter[0].0.clone() };
        merged.holders.push(copies.iter().fold(lease, |held, (copy, _)| Entry {
            process: held.process || copy.process,
            token: held.token.max(copy.token),
            since_ms: held.since_ms.min(copy.since_ms),
            ..held
        }));
    }
    merged.holders.sort_by_cached_key(|held| held.since_ms);
    let mut foreign: Vec<_> = statuses.iter().filter_map(|status| status.foreign.as_ref()).collect();
    foreign.sort_by_key(|found| found.left.map(Reverse));
    KeyStatus { foreign: foreign.get(needed - 1).copied().cloned(), ..merged }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{ClaimId, Limit};
    use crate::store::StoreError;

    /// Returns the status of a server whose clock is at `now_ms`, and on which the lease of claim `id` has `left_ms`.
    fn holding(id: u128, now_ms: u64, left_ms: u64) -> KeyStatus {
        let id = ClaimId::from_bits(id);
        let limit = Limit::EXCLUSIVE;
        let metadata = String::new();
        let until_ms = now_ms + left_ms;
        let held = Entry { id, limit, process: true, token: 1, since_ms: now_ms, until_ms, ttl_ms: 99, metadata };
        KeyStatus { holders: vec![held], now_ms, ..KeyStatus::default() }
    }

    fn leases(statuses: [StoreResult<KeyStatus>; 3]) -> Vec<(u128, u64)> {
        let merged = status(statuses.map(|status| (String::new(), status)).into());
        merged.holders.iter().map(|held| (held.id.bits(), held.until_ms - merged.now_ms)).collect()
    }

    #[test]
    fn a_lease_lasts_while_a_majority_has_it_whatever_their_clocks() {
        assert_eq!(leases([holding(1, 500, 90), holding(1, 9000, 10), holding(1, 7, 40)].map(Ok)), [(1, 40)]);
    }

    #[test]
    fn the_ttl_comes_from_a_server_that_has_the_metadata() {
        let copy = |metadata: &str, ttl_ms| {
            let mut status = holding(1, 5, ttl_ms);
            status.holders[0] = Entry { metadata: metadata.into(), ttl_ms, ..status.holders[0].clone() };
            (String::new(), Ok(status))
        };
        let silent = (String::new(), Err(StoreError::cancelled()));
        let held = status(vec![copy("short", 900), copy("the longer", 20), silent]).holders.remove(0);
        assert_eq!((held.metadata.as_str(), held.ttl_ms, held.until_ms), ("the longer", 20, 905));
    }

    #[test]
    fn a_minority_is_shown_only_if_it_may_block_the_key() {
        let free = || Ok(KeyStatus::default());
        let held = |id| Ok(holding(id, 5, 9));
        assert_eq!(leases([held(1), free(), free()]), []);
        assert_eq!(leases([held(1), held(2), held(2)]), [(2, 9)]);
        assert_eq!(leases([held(1), free(), Err(StoreError::cancelled())]), [(1, 9)]);
        assert_eq!(leases([held(1), free(), held(2)]), [(1, 9), (2, 9)]);
    }
}
