//! What a store remembers for `--once`: a record for each key and ID. No clock, no I/O.
//!
//! A store reads a record, or is *offered* a new one. It keeps whichever ranks higher, and returns that. A repeated
//! or delayed offer therefore undoes nothing, and the servers of a quorum converge.
//! `once/attempt.rs` decides what to offer, and `store/redis/lua/once.lua` does on Redis what this file does locally.

pub(crate) mod ambiguity;
pub(crate) mod attempt;
mod catch_up;
pub(crate) mod edit;
pub(crate) mod invocation;
pub(crate) mod job;
pub(crate) mod merge;
mod words;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::job::{JobNote, StoredId};
use crate::claim::ClaimId;

/// The longest ID, in bytes.
pub(crate) const LONGEST_ID: usize = 256;
/// How long a key's records outlive their last change.
pub(crate) const KEPT_FOR: Duration = super::schedule::LONGEST_PERIOD;
/// How many of a key's latest records are kept.
pub(crate) const KEPT_RECORDS: usize = 1000;
/// How many records may accumulate beyond [`KEPT_RECORDS`], so that only one write in this many has to trim them.
pub(crate) const SPARE_RECORDS: usize = 100;
/// The version of a record's format.
const FORMAT: u8 = 1;

/// The work that `--once` or `--once-per` names, and how often it may start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Once {
    /// The ID of the work that is to be done only once.
    pub id: String,
    /// The minimum time to keep the ID's record, however many newer records there are.
    pub keep: Duration,
    /// The maximum number of starts (`--attempts`); `None` for no limit.
    pub attempts: Option<u32>,
    /// Whether to ignore earlier attempts and successes (`--again`).
    pub again: bool,
}

/// The state of one ID on one key, in its stored form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnceRecord {
    /// The version of the format.
    pub rlock: u8,
    /// The `--once` ID, followed by the job's `--name` and a digest of its keys where these are needed to tell jobs
    /// apart.
    pub id: String,
    /// How many times `--again` has reset the ID.
    pub round: u32,
    /// Whether the latest attempt has succeeded.
    pub done: bool,
    /// The number of starts since the last `--again`; 0 if the period is closed.
    pub attempts: u32,
    /// The claim of the latest attempt.
    pub claim: ClaimId,
    /// The host of the latest attempt.
    pub host: String,
    /// When the record was written, in milliseconds since 1970 on the store's clock. The store replaces 0 with its
    /// current time.
    pub at_ms: u64,
    /// The minimum time to keep the record, from [`Once::keep`].
    pub keep_ms: u64,
    /// The job that wrote the record. An old record has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobNote>,
}

impl OnceRecord {
    /// Parses a stored record; `None` if it is damaged, or in a later format.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        serde_json::from_slice(text.as_bytes()).ok().filter(|record: &Self| record.rlock == FORMAT)
    }

    /// Serializes the record as one line of JSON.
    pub(crate) fn to_json(&self) -> String {
        // Serialization cannot fail, because all map keys are strings.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The sort key that decides which of two records a store keeps. Every change raises it. A late success ranks below
    /// a newer attempt, which may have spoilt its work.
    pub(crate) fn rank(&self) -> (u32, u32, bool) {
        (self.round, self.attempts, self.done)
    }

    /// Whether a store should write this record over `stored`. A retry of the same write does, so that it is flushed
    /// again.
    pub(crate) fn replaces(&self, stored: &Self) -> bool {
        let is_repeated = self.rank() == stored.rank() && self.claim == stored.claim;
        // Reject an attempt's start if its run had not seen `stored`. But a copy of an existing record, which has
        // `at_ms` set, must still replace an unfinished attempt that it has already overtaken elsewhere.
        let is_outdated = self.has_missed(stored) && (stored.done || self.at_ms == 0);
        is_repeated || self.rank() > stored.rank() && !is_outdated
    }

    /// Whether this record is an unfinished attempt whose run had not seen `other`, but only an earlier state of the
    /// ID.
    pub(crate) fn has_missed(&self, other: &Self) -> bool {
        !self.done && self.job.as_ref().is_some_and(|job| other.rank() > job.after)
    }

    /// Whether the period was skipped without any start, because its schedule was new.
    pub(crate) fn is_closed(&self) -> bool {
        self.done && self.attempts == 0
    }

    /// Whether the period is closed, but stays owed.
    pub(crate) fn is_owed(&self) -> bool {
        self.is_closed() && self.job.as_ref().is_some_and(|job| job.owed)
    }

    /// The enclosing claim that the record's attempt adopted, if any.
    pub(crate) fn adopted(&self) -> Option<ClaimId> {
        self.job.as_ref()?.under
    }

    /// When the record's `--once-per` period ends.
    pub(crate) fn period_ends_ms(&self) -> Option<u64> {
        let job = self.job.as_ref()?;
        job.ends_ms.or_else(|| super::stored::period_ends_ms(StoredId::parse(&self.id).id, job.begins_ms?))
    }

    /// Returns a copy whose timestamp is `now_ms`, unless the record already has a timestamp.
    pub(crate) fn dated(&self, now_ms: u64) -> Self {
        let mut dated = self.clone();
        if dated.at_ms == 0 {
            dated.at_ms = now_ms;
        }
        dated
    }
}

/// Returns the most advanced record of each job and ID, oldest first: a job can have two, with and without its keys in
/// the ID. Omits the records that only note a printed warning.
pub(crate) fn current(mut records: Vec<OnceRecord>) -> Vec<OnceRecord> {
    let identity = |record: &OnceRecord| {
        let stored = StoredId::parse(&record.id);
        StoredId { keys: stored.keys.or(record.job.as_ref().map(|job| job.keys.as_str())), ..stored }.to_string()
    };
    records.retain(|record| !ambiguity::is_warning_record(&record.id));
    records.sort_by_key(OnceRecord::rank);
    let by_job: BTreeMap<_, _> = records.into_iter().map(|record| (identity(&record), record)).collect();
    let mut current: Vec<_> = by_job.into_values().collect();
    current.sort_by_cached_key(|record| record.at_ms);
    current
}

/// Drops the oldest of a key's `records` if there are too many. They must be sorted oldest first.
pub(crate) fn trim(records: &mut Vec<OnceRecord>, now_ms: u64) {
    if records.len() > KEPT_RECORDS + SPARE_RECORDS {
        keep_latest(records, KEPT_RECORDS, now_ms);
    }
}

/// Keeps the last `count` records, and older records whose `keep_ms` has not yet passed.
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
        OnceRecord {
            rlock: FORMAT,
            id,
            round: 0,
            done: true,
            attempts: 1,
            claim,
            host,
            at_ms: 7,
            keep_ms: 0,
            job: None,
        }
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
