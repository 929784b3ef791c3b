//! The log, `--once` and `--supersede` for stores that run no logic of rlock's: etcd, ZooKeeper and Consul.
//!
//! Such a store only reads, swaps and lists *records*: small values with a version. They lie under a root of their own,
//! where no other client takes them for a lock or for its data. [`Recorded`] wraps the store, and does the rest.

mod envelope;
mod history;
mod log;
mod name;
mod once;
mod recorded;
mod supersede;
mod sweep;
mod writer;

pub(super) use self::name::RecordName;
pub(super) use self::recorded::Recorded;
use super::{ClaimOutcome, Locking, PastClaim, Query, StoreResult, Visit};
use crate::clock::BootInstant;
use crate::key::Key;

/// The version of a record that does not exist.
pub(super) const ABSENT: u64 = 0;
/// A version that no record reaches.
const NO_VERSION: u64 = i64::MAX as u64;

/// A record as it was read.
#[derive(Default)]
pub(crate) struct Record {
    /// Changes with every write.
    pub(super) version: u64,
    pub(super) value: Vec<u8>,
}

/// A store that has records.
pub(crate) trait RecordStore: Locking {
    /// Reads the latest version, which may be [`ABSENT`].
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record>;

    /// Stores `value`, or deletes the record, if it is still at `version`. Returns the new version; `None` if not.
    fn swap_record(
        &mut self,
        name: &RecordName,
        version: u64,
        value: Option<&[u8]>,
        deadline: BootInstant,
    ) -> StoreResult<Option<u64>>;

    /// The leaves in the folder of `start` that begin like its leaf.
    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>>;

    /// Fails unless this user may read and write the record. Changes nothing.
    fn check_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<()> {
        self.read_record(name, deadline)?;
        self.swap_record(name, NO_VERSION, Some(b""), deadline).map(drop)
    }

    /// [`Backend::search`](super::Backend::search) for the keys that are in use.
    fn search_keys(&mut self, query: Query<'_>, visit: Visit<'_>) -> StoreResult<()>;

    /// See [`Records::trace`](super::Records::trace).
    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>>;

    /// The record's name in the store, for messages.
    fn record_path(&self, name: &RecordName) -> String;

    /// As [`BackendUrl::canonical`](super::BackendUrl::canonical).
    fn canonical(&self, _key: &Key) -> Option<Key> {
        None
    }

    /// The same for a glob.
    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        pattern
    }
}
