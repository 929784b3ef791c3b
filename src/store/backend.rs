//! The interface between the lock and its stores.
//!
//! No method has a default, so the compiler finds what a store or a wrapper has left out. A request returns by its
//! `deadline`, or sooner with [`StoreError::Cancelled`](super::StoreError::Cancelled). Only the caller's
//! [patience](crate::net::patience) lets it take longer.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use super::doctor::{DoctorReport, DoctorRequest};
use super::transfer::Transfers;
use super::{Ballot, ClaimOutcome, ConnectionState, Features, Foreign, Inspection, Obstacle, Recovery, StoreResult};
use crate::claim::{ClaimId, Detail, Limit, Op, OpResult};
use crate::clock::BootInstant;
use crate::history::{History, LogEntry};
use crate::key::Key;
use crate::net::extended_wait::Scout;
use crate::once::JobRecord;

/// Keeps the claims on each key: those that hold it under a lease, and those that wait for it.
pub(crate) trait Locking: Send {
    /// The name for messages and reports, without secrets.
    fn name(&self) -> String;

    fn features(&self) -> Features;

    fn connection(&self) -> ConnectionState;

    /// What tries another connection beside an overdue request. That is about the last of `keys`, and delays the
    /// renewals of the others. `None` for a store without connections.
    fn scout(&self, keys: &[&Key]) -> Option<Scout>;

    /// Acquires, renews, releases, finishes or revokes a claim.
    ///
    /// An unanswered release is also sent on every connection that has an unanswered request for the key, so that the
    /// server sees the release last.
    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome;

    /// Blocks until one of these claims is woken, and returns its id; `None` at `until`.
    ///
    /// A wake-up is only a hint to acquire or renew again. After an error, wake-ups may have been missed.
    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>>;

    /// The longest that a waiter at `position` sleeps between acquire requests.
    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration;

    /// Reads the holders and waiters of `key`. Needs no write permission.
    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Inspection>;

    /// Removes another program's lock if it still equals `shown`. Returns false if it has changed.
    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool>;

    /// Finds out what puts locks at risk. Fails if the store as a whole cannot be reached.
    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport>;

    /// Returns, once, a warning that no [`Outcome`] has carried: the store works, but less well than it could.
    fn take_warning(&mut self) -> Option<String>;

    /// No request is due for a while. A store gives up what would keep others waiting meanwhile. Most have nothing.
    fn go_idle(&mut self) {}
}

/// Keeps the past of each key. Reading it needs no write permission.
pub(crate) trait Records {
    /// For each of at most 64 keys, the totals and the `newest` entries of its log, and as many minor ones. A run whose
    /// lease has expired counts as lost, even if no operation has noticed that yet. A key that cannot be read together
    /// with the others gets as much time again.
    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>>;

    /// The record with this stored ID, for a run. One that cannot be read is an error.
    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<JobRecord>>;

    /// Stores `offer` unless the key has a higher record for its ID, and returns the one that it has now. Unlike the
    /// log, this is never best effort.
    fn offer_once(&mut self, key: &Key, offer: &JobRecord, deadline: BootInstant) -> StoreResult<JobRecord>;

    /// The key's records of `--once`, in any order.
    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<JobRecord>>;

    /// The same for a run, which may have other rights and another route than `inspect`.
    fn list_once(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<JobRecord>> {
        self.once_records(key, deadline)
    }

    /// What became of `claim`; `None` if the store knows no more than the log and the key's status say.
    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>>;
}

/// A whole store. Each thread opens its own.
pub(crate) trait Backend: Locking + Records + Transfers {
    /// Calls `visit` with each key in any order, and with progress. If a key comes twice, the later status counts.
    fn search(&mut self, query: Query<'_>, visit: Visit<'_>) -> StoreResult<()>;

    /// What delays or refuses runs on `key`, beyond its status and its records of `--once`.
    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>>;

    fn batches(&mut self) -> Option<&mut dyn Batches>;

    fn liveness(&mut self) -> Option<&mut dyn Liveness>;

    fn recovers(&mut self) -> Option<&mut dyn Recovers>;

    fn repairs(&mut self) -> Option<&mut dyn Repairs>;

    fn voter(&mut self) -> Option<&mut dyn Voter>;
}

/// Sends several renewals and releases in one round trip.
pub(crate) trait Batches {
    /// Keeps their order. An error applies to all. One without an outcome was not carried out, and must be sent alone.
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>>;
}

/// Learns from the kernel when a claim's processes are dead. Each of them keeps a copy of a descriptor, and the claim
/// ends when the last copy closes. Without one, only the lease counts.
pub(crate) trait Liveness {
    /// The descriptor of a new claim. Call it before the keeper is forked.
    fn register(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>>;

    /// The descriptor of a claim that this process adopts.
    fn register_adopter(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>>;
}

/// May lose locks, and lets its clients put them back.
pub(crate) trait Recovers {
    /// Sets how long a server that has just started or been promoted grants nothing new. Until then it is zero.
    fn set_grace(&mut self, grace: Duration);

    /// Sets whether an answer counts only with evidence that it came from the current master. Until then it does.
    fn set_confirms(&mut self, confirms: bool);

    /// Stops waiting for the lost holders of `key`, and keeps waiters from putting back any that they have seen so far.
    fn forget_lost(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()>;
}

/// Can replace the record of a key that it cannot read.
pub(crate) trait Repairs {
    /// Whether `key` has such a record. [`Locking::remove_foreign`] takes [`Foreign::damaged_record`] for it.
    fn is_damaged(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<bool>;

    /// Fails as a run would if the key's records of `--once` or its highest build cannot be read.
    fn check_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()>;
}

/// Can be one server of a quorum.
pub(crate) trait Voter {
    /// Like [`Locking::apply`]. A server that has no vote yet fails with [`Recovery::SitOut`].
    fn vote(&mut self, key: &Key, op: &Op, ballot: &Ballot, deadline: BootInstant) -> Outcome;

    /// The least time for which the server of `key` has been up; `None` if it does not tell.
    fn uptime(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<Duration>>;
}

/// One operation on a claim.
#[derive(Clone, Copy)]
pub(crate) struct OpRequest<'a> {
    pub(crate) key: &'a Key,
    pub(crate) op: &'a Op,
    /// An entry with a result for the key's log, which an acquire adds only if the key is busy. Best effort.
    pub(crate) note: Option<&'a LogEntry>,
    pub(crate) intent: Intent,
    /// The ttl stands in for a long one.
    pub(crate) is_provisional: bool,
}

impl<'a> OpRequest<'a> {
    pub(crate) fn new(key: &'a Key, op: &'a Op) -> Self {
        Self { key, op, note: None, intent: Intent::Other, is_provisional: false }
    }

    /// The request of the claim's owner, which has the `summary` of its run once that is over.
    pub(crate) fn of_owner(key: &'a Key, op: &'a Op, summary: Option<&'a LogEntry>) -> Self {
        let intent = if summary.is_some() { Intent::EndOfRun } else { Intent::Other };
        Self { note: summary, intent, ..Self::new(key, op) }
    }
}

/// Why a claim is ended. `release` and `force-release` send the same operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    EndOfRun,
    /// `rlock release`, which a script may repeat.
    Release,
    ForceRelease,
    Other,
}

/// All that comes of an [`OpRequest`].
#[derive(Clone)]
pub(crate) struct Outcome<T = OpResult> {
    pub(crate) result: StoreResult<T>,
    /// The connection afterwards, and the ttl that the server has granted.
    pub(crate) connection: ConnectionState,
    pub(crate) detail: Option<Detail>,
    pub(crate) recovery: Option<Recovery>,
    pub(crate) pace: Option<Pace>,
    pub(crate) warning: Option<String>,
}

/// What an outcome means for the time of the claim's next requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// The server is up, but takes no further client. A claim that has been queued waits on for its `--wait`.
    Full,
    /// The grace is longer than `--recovery-grace`, so `--store-timeout` was not chosen to cover it.
    LongGrace,
    /// The lease is to be renewed after this long, if that is sooner than usual.
    RenewAfter(Duration),
}

impl<T> Outcome<T> {
    pub(crate) fn new(result: StoreResult<T>, connection: ConnectionState) -> Self {
        Self { result, connection, detail: None, recovery: None, pace: None, warning: None }
    }

    /// The `result` that `store` has just reached, with its connection and its warning.
    pub(crate) fn of(result: StoreResult<T>, store: &mut (impl Locking + ?Sized)) -> Self {
        Self { warning: store.take_warning(), ..Self::new(result, store.connection()) }
    }

    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Outcome<U> {
        let Self { result, connection, detail, recovery, pace, warning } = self;
        Outcome { result: result.map(convert), connection, detail, recovery, pace, warning }
    }
}

/// A claim that no longer holds.
#[derive(Clone, Copy)]
pub(crate) struct PastClaim<'a> {
    pub(crate) key: &'a Key,
    pub(crate) id: ClaimId,
    /// Its limit and token, if this host acquired it and has not released it.
    pub(crate) grant: Option<(Limit, u64)>,
}

/// What a search looks for.
#[derive(Clone, Copy)]
pub(crate) struct Query<'a> {
    pub(crate) scope: Scope,
    /// A glob.
    pub(crate) pattern: Option<&'a str>,
    pub(crate) request_timeout: Duration,
}

/// Which keys a search reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those that are held or waited for.
    InUse,
    /// Like `InUse`, and every key with a log that another program holds.
    InUseOrBlocked,
    /// Like `InUse`, and the keys of other programs. Where those may be any data, they come as [`Found::Other`].
    InUseOrOther,
    /// Those that have a log. Their statuses are empty.
    Logged,
    Either,
    /// Those that may have a log, records of `--once` or a build. Their statuses are empty.
    Recorded,
}

impl Scope {
    pub(super) fn has_keys_in_use(self) -> bool {
        !matches!(self, Self::Logged | Self::Recorded)
    }

    pub(super) fn has_logged_keys(self) -> bool {
        matches!(self, Self::Logged | Self::Either | Self::Recorded)
    }

    /// Whether another program's lock counts on any key that has a log.
    pub(super) fn has_blocked_jobs(self) -> bool {
        matches!(self, Self::InUseOrBlocked | Self::Either)
    }
}

/// One result of a search.
#[expect(clippy::large_enum_variant, reason = "passed on once, never stored")]
pub(crate) enum Found {
    Key(Key, Inspection),
    Other(OtherKey),
    /// A key that cannot be read, and why. It may be held.
    Damaged(Key, String),
    /// Roughly how many keys were scanned, and the total if known.
    Progress(u64, Option<u64>),
}

/// A key that exists, and has not been inspected. Keys that never expire sort first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OtherKey {
    pub(crate) expires: bool,
    pub(crate) key: Key,
}

impl OtherKey {
    /// A search reports only the first so many, and one more to show that it has left some out.
    pub(crate) const MOST: usize = 10_000;
}

/// Takes the results of a search, until it returns false.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(Found) -> bool;
