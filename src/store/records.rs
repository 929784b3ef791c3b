//! The log, `--once` and `--supersede` for stores that run no logic of rlock's: PostgreSQL, etcd, ZooKeeper and Consul.
//!
//! Such a store only reads, writes and lists *records*: small values with a version. They lie under a root of their own,
//! where no other client takes them for a lock or for its data. [`Recorded`] wraps the store, and does the rest.

mod bulk;
mod compact;
mod envelope;
mod history;
mod log;
mod name;
mod once;
mod read;
mod recorded;
mod supersede;
mod sweep;
mod time;
mod writer;

pub(crate) use self::name::RecordName;
pub(crate) use self::recorded::Recorded;
use super::bulk::BulkValues;
use super::{ClaimOutcome, Locking, Obstacle, PastClaim, Query, Recovers, StoreResult, Visit};
use crate::claim::{ClaimId, Entry};
use crate::clock::{BootInstant, ServerClock};
use crate::key::Key;

/// The version of a record that does not exist.
pub(super) const ABSENT: u64 = 0;
/// A version that no record reaches.
const NO_VERSION: u64 = i64::MAX as u64;
/// The most records that one request reads or changes, which is Consul's limit for a transaction.
const MOST_AT_ONCE: usize = 64;
/// A log with this many records is read alone. Compaction leaves one in 3,000 so long.
pub(super) const MOST_TOGETHER: usize = 512;

/// Records of one folder, each with its leaf.
pub(crate) type Leaves = Vec<(String, Record)>;

/// A record as it was read.
#[derive(Default)]
pub(crate) struct Record {
    /// Changes with every write.
    pub(crate) version: u64,
    /// Is higher for a record that was created later.
    pub(crate) created: u64,
    pub(crate) value: Vec<u8>,
}

/// Stores `value`, or else deletes the record, provided that it is still at `version`.
pub(crate) struct Change {
    pub(crate) name: RecordName,
    pub(crate) version: u64,
    pub(crate) value: Option<Vec<u8>>,
}

impl Change {
    fn put(name: RecordName, version: u64, value: Vec<u8>) -> Self {
        Self { name, version, value: Some(value) }
    }

    fn delete(name: RecordName, version: u64) -> Self {
        Self { name, version, value: None }
    }
}

/// A store that has records.
pub(crate) trait RecordStore: Locking {
    /// Reads the latest version, which may be [`ABSENT`].
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record>;

    /// Reads up to [`MOST_AT_ONCE`] neighbours of a listing, none before the first. `None` if any is gone.
    fn read_records(&mut self, names: &[RecordName], deadline: BootInstant) -> StoreResult<Option<Vec<Record>>>;

    /// Those of the neighbours `names` that exist. They all begin like `start`.
    fn existing(
        &mut self,
        start: &RecordName,
        names: Vec<RecordName>,
        deadline: BootInstant,
    ) -> StoreResult<Vec<RecordName>> {
        let leaves = self.list_records(start, deadline)?;
        Ok(names.into_iter().filter(|name| leaves.contains(&name.leaf)).collect())
    }

    /// For each of `starts`, the records that begin like it, as they were at one instant.
    fn read_in_bulk(&mut self, starts: &[RecordName], deadline: BootInstant) -> StoreResult<BulkValues<Leaves>>;

    /// For each of `keys`, the claims that hold it.
    fn holders_in_bulk(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Vec<ClaimId>>>;

    /// Makes all of up to [`MOST_AT_ONCE`] changes. Returns false, and makes none, if another writer was faster.
    fn commit(&mut self, changes: &[Change], deadline: BootInstant) -> StoreResult<bool>;

    /// The leaves in the folder of `start` that begin like its leaf, in order. That of a folder may end in a slash.
    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>>;

    /// The leaves that follow that of `after` in its folder, and whether there are more than these.
    fn list_after(&mut self, after: &RecordName, deadline: BootInstant) -> StoreResult<(Vec<String>, bool)> {
        let mut leaves = self.list_records(&after.sibling(String::new()), deadline)?;
        leaves.retain(|leaf| *leaf > after.leaf);
        Ok((leaves, false))
    }

    /// Fails unless this user may read and write the record. Changes nothing.
    fn check_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<()> {
        self.read_record(name, deadline)?;
        self.commit(&[Change::put(name.clone(), NO_VERSION, Vec::new())], deadline).map(drop)
    }

    /// Fails unless the server is still in charge, in a store whose reads do not show that.
    fn confirm(&mut self, _deadline: BootInstant) -> StoreResult<()> {
        Ok(())
    }

    /// The clock of the server that has answered.
    fn clock(&self) -> ServerClock;

    /// Whether that server may be an agent on this host, and so have the host's clock.
    fn may_share_clock(&self) -> bool;

    /// [`Backend::search`](super::Backend::search) for the keys that are in use.
    fn search_keys(&mut self, query: Query<'_>, visit: Visit<'_>) -> StoreResult<()>;

    /// See [`Records::trace`](super::Records::trace).
    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>>;

    /// The record's name in the store, for messages.
    fn record_path(&self, name: &RecordName) -> String;

    /// Those of a store that supersedes by itself, or recovers.
    fn obstacles(&mut self, _key: &Key, _deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        Ok(Vec::new())
    }

    /// The builds of a store that supersedes by itself.
    fn own_builds(&mut self) -> Option<&mut dyn OwnBuilds> {
        None
    }

    /// See [`Transfers::has_clock_tokens`](super::transfer::Transfers::has_clock_tokens).
    fn has_clock_tokens(&self) -> bool {
        false
    }

    /// The holders that the last operation has found expired, in a store that tells.
    fn take_losses(&mut self) -> Vec<Entry> {
        Vec::new()
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        None
    }

    /// As [`BackendUrl::canonical`](super::BackendUrl::canonical).
    fn canonical(&self, _key: &Key) -> Option<Key> {
        None
    }

    /// The same for a glob.
    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        pattern
    }
}

/// Keeps each key's highest build with its locks, and not in a record.
pub(crate) trait OwnBuilds {
    fn keys_with_builds(&mut self, deadline: BootInstant) -> StoreResult<Vec<Key>>;

    /// See [`Transfers::merge_build`](super::transfer::Transfers::merge_build).
    fn merge_build(&mut self, key: &Key, record: &str, deadline: BootInstant) -> StoreResult<()>;
}
