//! The tables, and what their rows hold. No I/O.
//!
//! | table | a row for |
//! |---|---|
//! | `rlock_format` | the version of this layout |
//! | `rlock_keys` | each key, with its [`Header`]; every write to the key locks it |
//! | `rlock_claims` | each holder, waiter and tombstone, with its [`Claim`] |
//! | `rlock_records` | each record of the log and of `--once`, and the origin of the tables |
//! | `rlock_epoch` | the time since which the server has lost nothing; a crash or a promotion empties an unlogged table |
//!
//! Versions are random, since a counter would repeat itself after a promotion.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::claim::{ClaimId, ClaimOptions, Entry, Memory, State, Tombstone};
use crate::store::Foreign;

pub(super) const FORMAT: u32 = 1;
/// The names of the two records whose versions are the [`Origin`]. They lie in no folder, so no listing finds them.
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
    /// Each connection would have its own `pg_temp`.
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
    /// The sum for the indexes, which `REINDEX CONCURRENTLY` changes too. 0.4.0 records only this, and 0.3.0 neither.
    pub(super) indexes: Option<u64>,
    /// The sum for the constraints.
    pub(super) constraints: Option<u64>,
}

impl Origin {
    pub(super) fn is_known(self) -> bool {
        self != Self::default()
    }

    /// Whether the tables of this origin have been replaced by those of the `present` one.
    pub(super) fn is_replaced_by(self, present: Self) -> bool {
        self.is_known() && self.indexes != present.indexes && self.constraints != present.constraints
    }
}

/// What a key has besides its claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Header {
    pub(super) token: u64,
    pub(super) memory: Memory,
}

/// All that the locking rule knows of one claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) holds: Option<Entry>,
    pub(super) waits: Option<Entry>,
    pub(super) mark: Option<Tombstone>,
    /// The epoch in which it last got a lease.
    pub(super) epoch: u64,
}

impl Claim {
    pub(super) fn entry(&self) -> Option<&Entry> {
        self.holds.as_ref().or(self.waits.as_ref())
    }

    /// The queue is in the order of these words, and then of arrival. A later rlock may block a key with `newer`.
    pub(super) fn role(&self) -> &'static str {
        match (&self.holds, &self.waits) {
            (Some(_), _) => "holder",
            (_, Some(waiter)) if ClaimOptions::of(&waiter.record).next => "next",
            (_, Some(_)) => "waiter",
            _ => "ended",
        }
    }

    pub(super) fn until_ms(&self) -> u64 {
        self.entry().map(|entry| entry.until_ms).or(self.mark.as_ref().map(|mark| mark.until_ms)).unwrap_or(0)
    }

    /// Whether the rule can work with it as claim `id`.
    pub(super) fn is_valid(&self, id: ClaimId) -> bool {
        let is_valid = |it: &Entry| it.id == id && it.number.max(it.until_ms).max(it.ttl_ms) < NUMBER_LIMIT;
        self.holds.iter().chain(&self.waits).all(is_valid)
            && self.mark.iter().all(|mark| mark.id == id && mark.until_ms < NUMBER_LIMIT)
    }
}

#[derive(Clone, Debug)]
pub(super) struct ClaimRow {
    pub(super) id: ClaimId,
    pub(super) version: u64,
    pub(super) arrival: u64,
    pub(super) claim: Claim,
}

/// Some rows of a key at one instant: all holders, the first waiters and tombstones, and one claim's own.
#[derive(Clone, Debug, Default)]
pub(super) struct Excerpt {
    pub(super) now_us: u64,
    /// `None` after a crash, a promotion or a restore, until somebody has begun a new one.
    pub(super) epoch: Option<u64>,
    /// The origin that is on record.
    pub(super) origin: Origin,
    pub(super) version: u64,
    pub(super) header: Header,
    pub(super) rows: Vec<ClaimRow>,
    pub(super) newer: Option<Foreign>,
}

impl Excerpt {
    pub(super) fn now_ms(&self) -> u64 {
        self.now_us / 1000
    }

    pub(super) fn row(&self, id: ClaimId) -> Option<&ClaimRow> {
        self.rows.iter().find(|row| row.id == id)
    }

    /// Whether the claim has had no lease since the last crash or promotion.
    pub(super) fn is_old(&self, id: ClaimId) -> bool {
        self.row(id).map(|row| row.claim.epoch) != self.epoch
    }

    pub(super) fn state(&self) -> State {
        let claims = || self.rows.iter().map(|row| &row.claim);
        State {
            number: self.header.token,
            holders: claims().filter_map(|claim| claim.holds.clone()).collect(),
            queue: claims().filter_map(|claim| claim.waits.clone()).collect(),
            traces: claims().filter_map(|claim| claim.mark.clone()).collect(),
        }
    }
}
