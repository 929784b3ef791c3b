//! The tables, and what their rows hold. No I/O.
//!
//! | table | a row for |
//! |---|---|
//! | `rlock_format` | the version of this layout |
//! | `rlock_keys` | each key, with its [`Header`]; every commit to the key locks it |
//! | `rlock_claims` | each holder, waiter and tombstone, with its [`Claim`] |
//! | `rlock_records` | each record of the log and of `--once`, and the origin and age of the tables |
//! | `rlock_epoch` | the time since which the server has lost nothing; a crash or promotion empties an unlogged table |
//!
//! Versions are random, since a counter would repeat itself after a promotion.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::first_seen::FirstSeen;
use crate::claim::{ClaimId, ClaimOptions, Entry, Memory, State, Tombstone};
use crate::store::{Foreign, policy};

pub(super) const FORMAT: u32 = 1;
/// The names of the two rows in `rlock_records` whose versions store the [`Origin`], a fingerprint of the tables that
/// reveals a restore. They are in no folder, so no listing finds them.
pub(super) const INDEX_ORIGIN: &str = "origin";
pub(super) const CONSTRAINT_ORIGIN: &str = "origin2";
/// Stored numbers and versions are below this, so that their sums fit in a `bigint`.
pub(super) const NUMBER_LIMIT: u64 = 1 << 60;

/// The name of a schema. `Display` quotes it for SQL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Schema(String);

impl Default for Schema {
    fn default() -> Self {
        Self("rlock".into())
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0)
    }
}

impl Schema {
    /// Validates a schema name. The prefix `pg_` is refused, since each connection would have its own `pg_temp`.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        (is_plain && (1..64).contains(&name.len()) && !name.starts_with("pg_")).then(|| Self(name.into()))
    }

    pub(super) fn name(&self) -> &str {
        &self.0
    }
}

/// Identifies one incarnation of the tables by the oids of their primary keys. A restore changes both numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Origin {
    /// The sum of the oids of the tables' primary key indexes. A restore changes it, but so does
    /// `REINDEX CONCURRENTLY`. rlock 0.4.0 stores only this sum, and 0.3.0 none at all.
    pub(super) indexes: Option<u64>,
    /// The sum of the primary key constraints' oids.
    pub(super) constraints: Option<u64>,
}

impl Origin {
    pub(super) fn is_known(self) -> bool {
        self != Self::default()
    }

    /// Whether the tables have been replaced since their oids had this fingerprint, given the `present` fingerprint.
    pub(super) fn is_replaced_by(self, present: Self) -> bool {
        self.is_known() && self.indexes != present.indexes && self.constraints != present.constraints
    }
}

/// A key's state apart from its claims, as stored in `rlock_keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Header {
    pub(super) token: u64,
    pub(super) memory: Memory,
}

/// A claim's state as stored in `rlock_claims`. The field `mark` is its tombstone or revocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) holds: Option<Entry>,
    pub(super) waits: Option<Entry>,
    pub(super) mark: Option<Tombstone>,
    /// When the server's latest grace had begun, as of the claim's last grant or renewal.
    /// It differs from the current value if a crash, a promotion or a restore has happened since.
    pub(super) epoch: u64,
}

impl Claim {
    pub(super) fn entry(&self) -> Option<&Entry> {
        self.holds.as_ref().or(self.waits.as_ref())
    }

    /// Returns the value of the `role` column.
    /// The queue is sorted by role, and then by arrival. A later rlock may block a key with the role `newer`.
    pub(super) fn role(&self) -> &'static str {
        match (&self.holds, &self.waits) {
            (Some(_), _) => "holder",
            (_, Some(waiter)) if ClaimOptions::of(&waiter.metadata).next => "next",
            (_, Some(_)) => "waiter",
            _ => "ended",
        }
    }

    pub(super) fn until_ms(&self) -> u64 {
        self.entry().map(|entry| entry.until_ms).or(self.mark.as_ref().map(|it| it.until_ms)).unwrap_or(0)
    }

    /// Whether all parts of the stored claim belong to `id`, and have numbers in range.
    pub(super) fn is_valid(&self, id: ClaimId) -> bool {
        let is_valid = |it: &Entry| it.id == id && it.token.max(it.until_ms).max(it.ttl_ms) < NUMBER_LIMIT;
        self.holds.iter().chain(&self.waits).all(is_valid)
            && self.mark.iter().all(|it| it.id == id && it.until_ms < NUMBER_LIMIT)
    }
}

#[derive(Clone, Debug)]
pub(super) struct ClaimRow {
    pub(super) id: ClaimId,
    pub(super) version: u64,
    pub(super) arrival: u64,
    pub(super) claim: Claim,
}

/// Some of a key's rows at one instant: all holders, the first waiters and ended claims, and the requesting claim.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) now_us: u64,
    /// The time since which the server has lost no data, in ms. The grace counts from then.
    /// `None` after a crash, a promotion or a restore, until a run stores a new time.
    pub(super) epoch: Option<u64>,
    /// The fingerprint of the tables' oids that is stored in them. After a restore it differs from the actual oids.
    pub(super) origin: Origin,
    /// The stored time at which a run first saw the tables. After a restore it belongs to the earlier tables.
    pub(super) first_seen: Option<FirstSeen>,
    pub(super) version: u64,
    pub(super) header: Header,
    pub(super) rows: Vec<ClaimRow>,
    pub(super) newer: Option<Foreign>,
    /// The requesting claim's view of the whole queue, if the same request has stored its heartbeat.
    pub(super) lineup: Option<Lineup>,
}

/// A key's whole queue, as one of its waiters sees it.
#[derive(Clone, Debug)]
pub(super) struct Lineup {
    /// The waiter's position, from 1.
    pub(super) position: usize,
    /// When each waiter's place ends, in the order of the queue.
    pub(super) until_ms: Vec<u64>,
}

impl Snapshot {
    pub(super) fn now_ms(&self) -> u64 {
        self.now_us / 1000
    }

    /// How long the server has lost no data.
    pub(super) fn epoch_age(&self) -> Duration {
        Duration::from_millis(self.now_ms() - self.epoch.unwrap_or(self.now_ms()))
    }

    pub(super) fn row(&self, id: ClaimId) -> Option<&ClaimRow> {
        self.rows.iter().find(|row| row.id == id)
    }

    /// Whether the claim has had no lease since the last crash or promotion.
    pub(super) fn is_old(&self, id: ClaimId) -> bool {
        self.row(id).map(|row| row.claim.epoch) != self.epoch
    }

    /// Whether the lease of `held` has expired for good. A holder may still return if it is paused, or if a promotion
    /// has lost its renewal.
    pub(super) fn has_lost(&self, held: &Entry) -> bool {
        policy::is_lost(held, self.now_ms()) && !self.is_old(held.id)
    }

    pub(super) fn state(&self) -> State {
        let claims = || self.rows.iter().map(|row| &row.claim);
        State {
            last_token: self.header.token,
            holders: claims().filter_map(|claim| claim.holds.clone()).collect(),
            queue: claims().filter_map(|claim| claim.waits.clone()).collect(),
            tombstones: claims().filter_map(|claim| claim.mark.clone()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored::assert_stored_as;

    #[test]
    fn the_rows_keep_their_stored_form() {
        assert_stored_as::<Header>(r#"{"token":7,"memory":$MEMORY}"#);
        assert_stored_as::<Claim>(r#"{"holds":$ENTRY,"waits":$ENTRY,"mark":$TOMBSTONE,"epoch":1}"#);
    }
}
