//! The log, `--once` and `--supersede` for stores that run no logic of rlock's: PostgreSQL, etcd, ZooKeeper and Consul.
//!
//! These stores only read, write and list *records*: small values with a version. They lie under a root of their own,
//! where no other client takes them for a lock or for its data. [`Recorded`] wraps the store, and does the rest.
//!
//! A run appends two records to its key's log and a skip appends one, whatever the log's length. A holder logs its end
//! before it releases, so a hand-over takes one more write. `--log-entries 0` saves those requests.

mod bulk;
mod compact;
mod envelope;
mod history;
mod log;
mod name;
mod old_log;
mod once;
mod read;
mod recorded;
mod supersede;
mod sweep;
mod time;
mod transfer;
mod writer;

pub(crate) use self::name::RecordName;
pub(crate) use self::recorded::Recorded;
use super::bulk::BulkValues;
use super::{
    Batches, ClaimOutcome, KeyStatus, Locking, Obstacle, PastClaim, Recovers, SearchQuery, StoreResult, Visit,
};
use crate::claim::{ClaimId, Entry};
use crate::clock::{BootInstant, ServerClock};
use crate::key::Key;

/// The version of a record that does not exist.
pub(super) const ABSENT: u64 = 0;
/// A version that no record reaches.
const NO_VERSION: u64 = i64::MAX as u64;
/// The most records that one request reads or changes, which is Consul's limit for a transaction.
const MOST_AT_ONCE: usize = 64;
/// A log with this many records is left out of a bulk read, and read alone.
/// About one log in 3,000 gets this long between compactions.
pub(super) const MOST_TOGETHER: usize = 512;

/// The records of one folder, each with its leaf: the last component of its name.
pub(crate) type Leaves = Vec<(String, Record)>;

/// A stored value with its version.
#[derive(Clone, Default)]
pub(crate) struct Record {
    /// The record's version, which changes with every write.
    pub(crate) version: u64,
    /// The creation order: higher for a record that was created later.
    pub(crate) created: u64,
    pub(crate) value: Vec<u8>,
}

/// A conditional write: stores `value`, or deletes the record if it is `None`, if the record is still at `version`.
pub(crate) struct RecordChange {
    pub(crate) name: RecordName,
    pub(crate) version: u64,
    pub(crate) value: Option<Vec<u8>>,
}

impl RecordChange {
    fn put(name: RecordName, version: u64, value: Vec<u8>) -> Self {
        Self { name, version, value: Some(value) }
    }

    fn delete(name: RecordName, version: u64) -> Self {
        Self { name, version, value: None }
    }
}

/// A store that can read, list and conditionally write records, which are small versioned values.
pub(crate) trait RecordStore: Locking {
    /// Reads the latest version of a record. A missing record has the version [`ABSENT`].
    fn read_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<Record>;

    /// Reads up to [`MOST_AT_ONCE`] records that are adjacent in a listing.
    /// No record is read earlier than the first. Returns `None` if any is missing.
    fn read_records(&mut self, names: &[RecordName], deadline: BootInstant) -> StoreResult<Option<Vec<Record>>>;

    /// Reads the records under each prefix in `starts`. Each prefix is read atomically.
    fn read_in_bulk(&mut self, starts: &[RecordName], deadline: BootInstant) -> StoreResult<BulkValues<Leaves>>;

    /// Like [`Self::read_in_bulk`], for records whose names are one of `starts` followed by one of `ends`. A store may
    /// read them by name, and so not atomically.
    fn read_named(
        &mut self,
        starts: &[RecordName],
        _ends: &[String],
        deadline: BootInstant,
    ) -> StoreResult<BulkValues<Leaves>> {
        self.read_in_bulk(starts, deadline)
    }

    /// See [`Backend::statuses`](super::Backend::statuses).
    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>>;

    /// For each of `keys`, the claims that hold it.
    fn holders_in_bulk(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Vec<ClaimId>>> {
        Ok(self.statuses(keys, deadline)?.into_iter().map(|status| Some(status?.holder_ids())).collect())
    }

    /// Applies up to [`MOST_AT_ONCE`] changes atomically. Returns false, and changes nothing, on a version conflict.
    /// A server with a lower limit fails with [`Reason::TooLarge`](super::Reason::TooLarge).
    fn commit(&mut self, changes: &[RecordChange], deadline: BootInstant) -> StoreResult<bool>;

    /// Applies any number of changes in order, in transactions that the server accepts.
    /// Returns false, and leaves out the rest, on a version conflict.
    fn commit_in_batches(&mut self, mut changes: &[RecordChange], deadline: BootInstant) -> StoreResult<bool> {
        let mut most = MOST_AT_ONCE;
        while !changes.is_empty() {
            let (batch, rest) = changes.split_at(most.min(changes.len()));
            match self.commit(batch, deadline) {
                Ok(true) => changes = rest,
                Err(error) if error.is_too_large() && batch.len() > 1 => most = batch.len() / 2,
                ended => return ended,
            }
        }
        Ok(true)
    }

    /// Deletes a record that never changes, if possible even while the store is full.
    fn discard(&mut self, name: RecordName, deadline: BootInstant) -> StoreResult<()> {
        let version = self.read_record(&name, deadline)?.version;
        self.commit(&[RecordChange::delete(name, version)], deadline).map(drop)
    }

    /// Lists the last components of the record names with the prefix `start`, in order. A subfolder may end in a slash.
    fn list_records(&mut self, start: &RecordName, deadline: BootInstant) -> StoreResult<Vec<String>>;

    /// Lists a page of the names that sort after `after` within its folder, and returns whether more follow.
    /// The names within a page may be in any order.
    fn list_after(&mut self, after: &RecordName, deadline: BootInstant) -> StoreResult<(Vec<String>, bool)> {
        let mut leaves = self.list_records(&after.sibling(String::new()), deadline)?;
        leaves.retain(|leaf| *leaf > after.leaf);
        Ok((leaves, false))
    }

    /// Fails unless this user may read and write the record. Changes nothing.
    fn check_record(&mut self, name: &RecordName, deadline: BootInstant) -> StoreResult<()> {
        self.read_record(name, deadline)?;
        self.commit(&[RecordChange::put(name.clone(), NO_VERSION, Vec::new())], deadline).map(drop)
    }

    /// Fails unless the server is still the primary. Needed only by stores whose reads do not prove that.
    fn confirm(&mut self, _deadline: BootInstant) -> StoreResult<()> {
        Ok(())
    }

    /// The clock of the server that has answered.
    fn clock(&self) -> ServerClock;

    /// Whether the server may be a Consul agent on this host, and so share the host's clock.
    fn may_share_clock(&self) -> bool;

    /// [`Backend::search`](super::Backend::search) for the keys that are in use.
    fn search_keys(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()>;

    /// Looks up what became of a past claim. See [`Records::trace`](super::Records::trace).
    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>>;

    /// The record's name in the store, for messages.
    fn record_path(&self, name: &RecordName) -> String;

    /// Returns what blocks a key besides its claims, in a store that has its own build numbers or a recovery grace.
    fn obstacles(&mut self, _key: &Key, _deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        Ok(Vec::new())
    }

    /// Returns access to the highest builds, if the store implements `--supersede` itself.
    fn own_builds(&mut self) -> Option<&mut dyn OwnBuilds> {
        None
    }

    /// Whether tokens follow the clock.
    /// See [`Transfers::has_clock_tokens`](super::transfer::Transfers::has_clock_tokens).
    fn has_clock_tokens(&self) -> bool {
        false
    }

    /// Looks for the expired holders of `key` without changing anything, for [`Self::take_losses`]. Fails if the store
    /// cannot be asked about the key.
    fn find_losses(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        self.inspect(key, deadline).map(drop)
    }

    /// Takes the holders that the last operation found expired. Empty if the store does not report expiries.
    fn take_losses(&mut self) -> Vec<Entry> {
        Vec::new()
    }

    /// Returns access to batches, which log nothing themselves. They must leave out an operation that finds expired
    /// holders, since [`Self::take_losses`] does not tell their key.
    fn batches(&mut self) -> Option<&mut dyn Batches> {
        None
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        None
    }

    /// Returns the canonical spelling of a key, as [`BackendUrl::canonical`](super::BackendUrl::canonical) does.
    fn canonical(&self, _key: &Key) -> Option<Key> {
        None
    }

    /// Returns the canonical spelling of a glob over keys.
    fn canonical_pattern<'a>(&self, pattern: &'a str) -> &'a str {
        pattern
    }
}

/// A store that keeps each key's highest `--supersede` build with the key's locks, instead of in a separate record.
pub(crate) trait OwnBuilds {
    fn keys_with_builds(&mut self, deadline: BootInstant) -> StoreResult<Vec<Key>>;

    /// For each of `keys`, the claim metadata of its highest build, if it has one.
    fn builds(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<Option<String>>>;

    /// Imports the build in the claim metadata `metadata`, if it is higher than the stored build.
    fn merge_build(&mut self, key: &Key, metadata: &str, deadline: BootInstant) -> StoreResult<()>;
}
