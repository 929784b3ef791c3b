//! What a store remembers for `--once`: a record for each key and ID. No clock, no I/O.
//!
//! A store has one operation on a record. It is *offered* a new one, keeps whichever ranks higher,
//! and returns that. A repeated or delayed offer therefore undoes nothing, and the servers of a quorum converge.
//! `once/attempt.rs` decides what to offer, and `store/redis/lua/once.lua` does on Redis what this file does locally.

pub(crate) mod attempt;
pub(crate) mod period;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::claim::ClaimId;

/// The longest ID, in bytes.
pub(crate) const LONGEST_ID: usize = 256;
/// How long a key's records outlive their last change.
pub(crate) const KEPT_FOR: Duration = Duration::from_secs(400 * 24 * 3600);
/// How many of a key's latest records are kept.
pub(crate) const KEPT_RECORDS: usize = 1000;
/// How many more may pile up, so that only one write in this many has to sort them.
pub(crate) const SPARE_RECORDS: usize = 100;
/// The version of a record's format.
const FORMAT: u8 = 1;

/// What a run is to do only once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Once {
    /// Names the work.
    pub id: String,
    /// The least time for which the record is kept, however many others follow it.
    pub keep: Duration,
    /// The most starts; `None` for no limit.
    pub attempts: Option<u32>,
    /// Whether to disregard what is on record.
    pub again: bool,
}

/// The state of one ID on one key, in its stored form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnceRecord {
    /// The version of the format.
    pub rlock: u8,
    /// The ID.
    pub id: String,
    /// How often `--again` has started the ID afresh.
    pub round: u32,
    /// Whether the latest attempt has succeeded.
    pub done: bool,
    /// The number of starts in this round.
    pub attempts: u32,
    /// The claim of the latest attempt.
    pub claim: ClaimId,
    /// The name of its host.
    pub host: String,
    /// When the record was written, in milliseconds since 1970 on the store's clock. The store fills in a 0.
    pub at_ms: u64,
    /// As [`Once::keep`].
    pub keep_ms: u64,
}

impl OnceRecord {
    /// Parses a stored record; `None` if it is damaged, or in a later format.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok().filter(|record: &Self| record.rlock == FORMAT)
    }

    /// One line of JSON.
    pub(crate) fn to_json(&self) -> String {
        // Only a map whose keys are not strings could fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Every change raises the rank. A success that arrives after another attempt has begun comes too late: that one may
    /// have spoilt its work.
    pub(crate) fn rank(&self) -> (u32, u32, bool) {
        (self.round, self.attempts, self.done)
    }

    /// Whether a store that has `stored` takes this offer. It takes a repeated one, so that it is flushed again.
    pub(crate) fn replaces(&self, stored: &Self) -> bool {
        self.rank() > stored.rank() || self.rank() == stored.rank() && self.claim == stored.claim
    }
}

/// Bounds the `records` of a key, which are in the order of their writing.
pub(crate) fn trim(records: &mut Vec<OnceRecord>, now_ms: u64) {
    if records.len() > KEPT_RECORDS + SPARE_RECORDS {
        keep_latest(records, KEPT_RECORDS, now_ms);
    }
}

/// Keeps the last `count` records, and those whose time to be kept is not over.
pub(crate) fn keep_latest(records: &mut Vec<OnceRecord>, count: usize, now_ms: u64) {
    let latest = records.split_off(records.len().saturating_sub(count));
    records.retain(|record| record.at_ms.saturating_add(record.keep_ms) > now_ms);
    records.extend(latest);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn record(id: String) -> OnceRecord {
        let claim = ClaimId::from_bits(1);
        let host = "db1".into();
        OnceRecord { rlock: FORMAT, id, round: 0, done: true, attempts: 1, claim, host, at_ms: 7, keep_ms: 0 }
    }

    proptest! {
        #[test]
        fn a_record_is_one_line_and_reads_back(id: String, round: u32, done: bool, attempts: u32) {
            let record = OnceRecord { round, done, attempts, ..record(id) };
            let text = record.to_json();
            prop_assert!(!text.contains('\n'));
            prop_assert_eq!(OnceRecord::parse(&text), Some(record));
        }

        #[test]
        fn no_part_of_a_record_is_a_record(id: String, end: prop::sample::Index) {
            let text = record(id).to_json();
            prop_assert_eq!(OnceRecord::parse(crate::text::cut(&text, end.index(text.len()))), None);
        }
    }

    #[test]
    fn a_later_format_is_not_read() {
        assert_eq!(OnceRecord::parse(&OnceRecord { rlock: 2, ..record("a".into()) }.to_json()), None);
    }
}
