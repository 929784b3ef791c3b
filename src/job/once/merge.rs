//! Merges imported `--once` records into a key's records. No clock, no I/O.
//!
//! Two stores count attempts independently. Simply keeping the record with more attempts, as a store does, would let
//! three failures in one undo a success in the other.

use std::collections::BTreeMap;

use super::OnceRecord;
use super::job::StoredId;

/// Merges `imported` into `stored`, and returns all records, oldest first. No stored record changes its ID, or falls in
/// [`OnceRecord::rank`], the order that decides which of two records a store keeps.
pub(crate) fn merged(stored: &[OnceRecord], imported: &[OnceRecord]) -> Vec<OnceRecord> {
    let mut by_id: BTreeMap<_, _> = stored.iter().map(|record| (record.id.clone(), record.clone())).collect();
    let mut imported = imported.to_vec();
    // Sort by ID, so that a plain `--once` ID is merged before its variants that also name a job's keys.
    imported.sort_by(|a, b| a.id.cmp(&b.id));
    for mut new in imported {
        new.id = place_of(&new, &by_id);
        by_id.entry(new.id.clone()).and_modify(|old| *old = winner(old, &new)).or_insert(new);
    }
    let mut all: Vec<_> = by_id.into_values().collect();
    all.sort_by_cached_key(|record| record.at_ms);
    all
}

/// Returns the ID under which the record's job will look for it: the plain `--once` ID, plus a digest of the job's keys
/// if another job has the plain ID in `by_id`.
fn place_of(record: &OnceRecord, by_id: &BTreeMap<String, OnceRecord>) -> String {
    let id = StoredId::parse(&record.id);
    let common = StoredId { keys: None, ..id }.to_string();
    let owner = by_id.get(&common).and_then(|common| common.job.as_ref());
    match record.job.as_ref().zip(owner) {
        Some((job, owner)) if job.keys == owner.keys => common,
        Some((job, _)) => StoredId { keys: Some(&job.keys), ..id }.to_string(),
        None => record.id.clone(),
    }
}

fn winner(old: &OnceRecord, new: &OnceRecord) -> OnceRecord {
    // Only a later `--again` undoes a success.
    let undoes = |start: &OnceRecord, done: &OnceRecord| start.round > done.round && start.at_ms >= done.at_ms;
    let is_new_better = match (old.done, new.done) {
        _ if old.is_closed() != new.is_closed() => old.is_closed(),
        (true, true) => (new.at_ms, new.rank()) > (old.at_ms, old.rank()),
        (true, false) => undoes(new, old),
        (false, true) => !undoes(old, new),
        (false, false) => new.rank() > old.rank(),
    };
    let mut winner = if is_new_better { new.clone() } else { old.clone() };
    // Never go below the counters of `old`, or a quorum would prefer the record of a server that missed the import.
    (winner.round, winner.attempts, _) = winner.rank().max(old.rank());
    winner
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::claim::ClaimId;
    use crate::job::once::job::JobNote;
    use crate::job::once::{FORMAT, current};
    use crate::key::Key;

    fn record(key: &str, (round, attempts, done): (u32, u32, bool), at_ms: u64) -> OnceRecord {
        let claim = ClaimId::from_bits(at_ms.into());
        let host = String::new();
        OnceRecord {
            rlock: FORMAT,
            id: "v1".into(),
            round,
            done,
            attempts,
            claim,
            host,
            at_ms,
            keep_ms: 0,
            job: Some(JobNote::new(&[Key::parse(key).unwrap()], "dump", &[], None)),
        }
    }

    #[test]
    fn only_a_later_again_undoes_a_success() {
        let done = [record("a", (0, 1, true), 5)];
        for (rank, at_ms, stays_done) in [((0, 3, false), 9, true), ((1, 1, false), 2, true), ((1, 1, false), 9, false)]
        {
            let start = [record("a", rank, at_ms)];
            assert_eq!([merged(&done, &start)[0].done, merged(&start, &done)[0].done], [stays_done; 2], "{start:?}");
        }
    }

    #[test]
    fn a_closed_period_turns_no_failure_into_a_success() {
        let [closed, failed] = [[record("a", (0, 0, true), 9)], [record("a", (0, 2, false), 5)]];
        assert_eq!([merged(&closed, &failed), merged(&failed, &closed)], [failed.to_vec(), failed.to_vec()]);
    }

    #[test]
    fn jobs_with_other_keys_keep_their_own_records() {
        let both = merged(&[record("a", (0, 1, true), 1)], &[record("b", (0, 2, false), 2)]);
        let ranks: Vec<_> = current(both).iter().map(OnceRecord::rank).collect();
        assert_eq!(ranks, [(0, 1, true), (0, 2, false)]);
    }

    proptest! {
        #[test]
        fn no_rank_falls_and_a_repeat_changes_nothing(
            all in prop::collection::vec(("[ab]", (0..3_u32, 1..4_u32, any::<bool>()), 1..20_u64), 1..8),
        ) {
            let mut stored = Vec::<OnceRecord>::new();
            for (key, rank, at_ms) in all {
                let imported = [record(&key, rank, at_ms)];
                let after = merged(&stored, &imported);
                prop_assert!(stored.iter().all(|old| after.iter().any(|new| new.id == old.id && new.rank() >= old.rank())));
                prop_assert_eq!(&merged(&after, &imported), &after);
                stored = after;
            }
        }
    }
}
