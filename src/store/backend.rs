//! The interface between the lock and its stores.
//!
//! Almost no method has a default, so the compiler finds what a store or a wrapper has left out. A request returns by
//! its `deadline`, or sooner with an error of the kind `Cancelled`. Only the caller's [extended
//! wait](crate::net::extended_wait) lets it take longer.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use super::bulk::BulkValues;
use super::doctor::{DoctorReport, DoctorRequest};
use super::transfer::Transfers;
use super::{
    Ballot, ClaimOutcome, ConnectionState, Features, Foreign, KeyStatus, Obstacle, Recovery, SharesKeys, StoreError,
    StoreResult,
};
use crate::claim::{ClaimId, Detail, Limit, Op, OpResult};
use crate::clock::BootInstant;
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry, Totals};
use crate::key::Key;
use crate::net::extended_wait::Scout;

/// A store's lock operations. They manage each key's holders, which have leases, and its waiters.
pub trait Locking: Send {
    /// Returns the store's name for messages and reports, without secrets.
    fn name(&self) -> String;

    fn features(&self) -> Features;

    fn connection(&self) -> ConnectionState;

    /// Returns a scout, which probes the store on a second connection while a request is overdue. The overdue request
    /// is for the last of `keys`, and delays the renewals of the other keys. `None` for a store without connections.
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
    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus>;

    /// Removes another program's lock if it still equals `shown`. Returns false if it has changed.
    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool>;

    /// Runs the checks of `doctor` for risks to locks. Fails if the store as a whole cannot be reached.
    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport>;

    /// Takes a pending warning about degraded operation that no [`Outcome`] has reported yet.
    fn take_warning(&mut self) -> Option<String>;

    /// Says why the store would refuse a run's writes now. Writes nothing, and needs no write permission. `key` is any
    /// key that this login may read. `None` if the store takes writes, or does not tell.
    ///
    /// The default suits a store that answers no read while it takes no write.
    fn write_fault(&mut self, _key: Option<&Key>, _deadline: BootInstant) -> Option<WriteFault> {
        None
    }

    /// Fails as an acquire of `key` with `limit` would, for a reason that neither the store's features nor the key's
    /// status show. Writes nothing.
    fn check_acquire(&mut self, _key: &Key, _limit: Limit, _deadline: BootInstant) -> StoreResult<()> {
        Ok(())
    }

    /// Frees any resources that other clients may be waiting for. Called when no request is due for a while.
    fn go_idle(&mut self) {}

    /// Whether dropping the store would update the totals of a key, which can take `timing::FOLD_TIMEOUT`.
    fn writes_on_close(&self) -> bool {
        false
    }

    /// Creates the store's tables if it needs some and lacks them. Returns whether they were missing.
    fn create_tables(&mut self, _deadline: BootInstant) -> StoreResult<bool> {
        Ok(false)
    }
}

/// Access to each key's log and `--once` records. Reading them needs no write permission.
pub trait Records {
    /// Appends `entry` to the key's log, apart from any operation on a claim. Leases that have expired count as lost
    /// before it.
    ///
    /// An error means that the store could not be asked, so the request may be repeated. The write itself is best
    /// effort, and a run's end that it misses leaves a warning.
    fn append(&mut self, key: &Key, entry: &LogEntry, deadline: BootInstant) -> Outcome<Appended>;

    /// Like [`Self::append`] for up to 64 keys, in few round trips. Returns whether each entry was sent. Any other
    /// entry must be appended alone, and only that request reports an error.
    fn append_all(&mut self, entries: &[(&Key, &LogEntry)], _deadline: BootInstant) -> StoreResult<Vec<bool>> {
        Ok(vec![false; entries.len()])
    }

    /// Reads the logs of at most 64 keys: each key's totals, its `newest` entries, and as many minor entries,
    /// such as skips. A run whose lease has expired counts as lost, even if no operation has noticed that yet. A key
    /// that cannot be read in bulk gets a new timeout of the same length.
    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>>;

    /// Reads the totals of `key` on behalf of a run, whose login may lack the right to read the entries.
    fn totals(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Totals> {
        Ok(self.history(std::slice::from_ref(key), 0, deadline)?.pop().unwrap_or_default().totals)
    }

    /// Reads the `--once` record with this stored ID on behalf of a run. An unreadable record is an error.
    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>>;

    /// Like [`Self::read_once`], but never writes, as that may to repair or confirm a copy.
    fn peek_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        Ok(self.once_records(key, deadline)?.into_iter().find(|record| record.id == id))
    }

    /// Stores `offer` unless the key has a more advanced `--once` record for its ID, such as a later attempt, and
    /// returns the record that is now stored. Unlike a write to the log, this is never best effort.
    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord>;

    /// The key's records of `--once`, in any order.
    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>>;

    /// Like [`Self::once_records`], but for a run, whose permissions and routing may differ from those of `inspect`.
    fn list_once(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.once_records(key, deadline)
    }

    /// Finds out how `claim` ended. Returns `None` if the store knows no more than the log and the key's status show.
    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>>;
}

/// The complete interface of a store. Each thread opens its own instance.
pub trait Backend: Locking + Records + Transfers {
    /// Calls `visit` with each matching key, in any order, and with progress updates. If a key is reported twice, the
    /// later status wins.
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()>;

    /// Like [`Self::search`] with each of `patterns` in place of the query's own. A store that has to scan all its keys
    /// does so only once.
    fn search_each(&mut self, query: SearchQuery<'_>, patterns: &[Option<&str>], visit: Visit<'_>) -> StoreResult<()> {
        patterns.iter().try_for_each(|&pattern| self.search(SearchQuery { pattern, ..query }, visit))
    }

    /// Like [`Locking::inspect`] for up to 64 keys. A key whose status is `None` must be inspected alone.
    fn statuses(&mut self, keys: &[Key], _deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        Ok(vec![None; keys.len()])
    }

    /// Returns the conditions that delay or refuse runs on `key`, other than its claims and its `--once` records.
    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>>;

    fn batches(&mut self) -> Option<&mut dyn Batches>;

    fn liveness(&mut self) -> Option<&mut dyn Liveness>;

    fn recovers(&mut self) -> Option<&mut dyn Recovers>;

    fn repairs(&mut self) -> Option<&mut dyn Repairs>;

    fn voter(&mut self) -> Option<&mut dyn Voter>;

    fn shares_keys(&mut self) -> Option<&mut dyn SharesKeys> {
        None
    }
}

/// Sends several renewals and releases in a few round trips.
pub trait Batches {
    /// Applies the requests. An `Err` applies to the whole batch. A request whose outcome is `None` was not executed,
    /// and must be sent alone. One that has failed may be repeated.
    ///
    /// While the store answers, each further step may get a new timeout of the same length.
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>>;

    /// Whether a batch keeps its order and ends by its deadline, as the claims of a run need. If not, it is only for
    /// the claims that `acquire` has left.
    fn suits_runs(&self) -> bool {
        false
    }
}

/// Detects through the kernel that a claim's processes are dead. Each process keeps a copy of a descriptor, and the
/// claim ends when the last copy closes. A claim without a descriptor relies on its lease alone.
pub trait Liveness {
    /// Creates the descriptor that keeps a new claim alive. Must be called before the keeper is forked.
    fn register(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>>;

    /// Makes a registered claim hold while its processes live, however late they renew it, unless it is revoked. Its
    /// grants and renewals then have ten years added to what is left.
    fn make_lasting(&mut self, id: ClaimId);

    /// Opens a descriptor with which this process keeps an adopted claim alive.
    fn register_adopter(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>>;
}

/// A store that may lose locks in a restart or failover, and lets its clients restore them.
pub trait Recovers {
    /// Sets how long a server that has just started or been promoted grants no new lock. The default is zero.
    fn set_grace(&mut self, grace: Duration);

    /// Sets a longer grace for a server that may have a past. It does not count against `--store-timeout`.
    fn set_grace_with_past(&mut self, grace: Duration);

    /// Says that this client keeps no lease alive, so that no run waits for it after a loss of data. Call it before the
    /// first request.
    fn hold_no_lease(&mut self) {}

    /// Sets whether a reply is accepted only with evidence that it came from the current master. The default is true.
    fn set_confirms(&mut self, confirms: bool);

    /// Stops waiting for the holders of `key` that the store has lost in a restart or failover. Also keeps waiters from
    /// restoring the holders that they have seen so far.
    fn forget_lost(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()>;
}

/// A store that can detect and replace a key's unreadable state file.
pub trait Repairs {
    /// Whether the state file of `key` is unreadable. To replace it, pass `Foreign::damaged_state_file` to
    /// [`Locking::remove_foreign`].
    fn is_damaged(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<bool>;

    /// Checks that the key's `--once` records and highest build are readable. Returns the error that a run would get.
    fn check_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()>;
}

/// A store that can act as one server of a quorum.
pub trait Voter {
    /// Applies `op` as part of a quorum. A recently restarted server fails with [`Recovery::SitOut`].
    fn vote(&mut self, key: &Key, op: &Op, ballot: &Ballot, deadline: BootInstant) -> Outcome;

    /// Like [`Self::vote`] for several renewals and releases, in one round trip.
    fn vote_on_all(
        &mut self,
        votes: &[(Key, Op, Ballot)],
        deadline: BootInstant,
    ) -> StoreResult<Vec<StoreResult<OpResult>>>;

    /// Returns a lower bound on the uptime of the server of `key`, or `None` if the server does not report it.
    fn uptime(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<Duration>>;
}

/// Why a store that answers reads would refuse a run's writes. Each text names the store, the cause and the way out.
pub enum WriteFault {
    /// No lock can be taken.
    Refuses(String),
    /// Locks may still work, but runs may not be logged.
    CannotLog(String),
}

/// What has become of an entry that was appended to a log.
#[derive(Clone, Debug)]
pub enum Appended {
    /// The store has the entry, unless it keeps no log or the write has failed. Only reading the log tells.
    Sent,
    /// This login may not write the log. It may be meant only for locks.
    Refused(StoreError),
}

/// One operation on a claim.
#[derive(Clone, Copy)]
pub struct OpRequest<'a> {
    pub key: &'a Key,
    pub op: &'a Op,
    /// A log entry with the run's result, written on a best-effort basis. An acquire logs it only if the key is busy.
    pub note: Option<&'a LogEntry>,
    pub intent: Intent,
    /// Whether the request has a short initial ttl, so that a run that dies early blocks the key only briefly. The
    /// lease is later extended to the full ttl.
    pub is_provisional: bool,
}

impl<'a> OpRequest<'a> {
    pub fn new(key: &'a Key, op: &'a Op) -> Self {
        Self { key, op, note: None, intent: Intent::Other, is_provisional: false }
    }

    /// Creates a request from the run that the claim belongs to. `summary` is the run's final log entry, once the run
    /// has ended.
    pub fn of_owner(key: &'a Key, op: &'a Op, summary: Option<&'a LogEntry>) -> Self {
        let intent = if summary.is_some() { Intent::EndOfRun } else { Intent::Other };
        Self { note: summary, intent, ..Self::new(key, op) }
    }
}

/// Why a claim is ended. The `Op` does not show this, since `release` and `force-release` send the same operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    EndOfRun,
    /// `rlock release`, which a script may repeat.
    Release,
    ForceRelease,
    /// The claim is unused, and its release only carries a log entry.
    Append,
    Other,
}

/// The result of a request, with the connection state, hints and warning that came with it.
#[derive(Clone)]
pub struct Outcome<T = OpResult> {
    pub result: StoreResult<T>,
    /// The connection state after the request, including the ttl that the server granted.
    pub connection: ConnectionState,
    pub detail: Option<Detail>,
    pub recovery: Option<Recovery>,
    pub pace: Option<Pace>,
    pub warning: Option<String>,
}

/// A hint from the store about the timing of the claim's next requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// The server is up, but at its client limit. A claim that has been queued keeps waiting until `--wait` runs out.
    Full,
    /// The store's grace is longer than this run's `--recovery-grace`, so `--store-timeout` was not chosen to cover it.
    LongGrace,
    /// The lease is to be renewed after this long, if that is sooner than usual.
    RenewAfter(Duration),
    /// The waiter logs out, and the store keeps its place. Its rest does not count against `--store-timeout`.
    Absent,
}

impl<T> Outcome<T> {
    pub fn new(result: StoreResult<T>, connection: ConnectionState) -> Self {
        Self { result, connection, detail: None, recovery: None, pace: None, warning: None }
    }

    /// Wraps `result` with the current connection state of `store`, and takes the store's pending warning.
    pub(crate) fn of(result: StoreResult<T>, store: &mut (impl Locking + ?Sized)) -> Self {
        Self { warning: store.take_warning(), ..Self::new(result, store.connection()) }
    }

    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Outcome<U> {
        let Self { result, connection, detail, recovery, pace, warning } = self;
        Outcome { result: result.map(convert), connection, detail, recovery, pace, warning }
    }
}

/// A claim that no longer holds its key.
#[derive(Clone, Copy)]
pub struct PastClaim<'a> {
    pub key: &'a Key,
    pub id: ClaimId,
    /// The claim's limit on holders and its token, if it was taken on this host and has not been released here.
    pub grant: Option<(Limit, u64)>,
}

/// The parameters of a search for keys.
#[derive(Clone, Copy)]
pub struct SearchQuery<'a> {
    pub scope: Scope,
    /// A glob that keys must match. `None` matches every key.
    pub pattern: Option<&'a str>,
    pub request_timeout: Duration,
}

/// Which keys a search reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Keys that have a holder or a waiter.
    InUse,
    /// Like `InUse`, plus other programs' keys. Keys that may be arbitrary data are reported as [`Found::Other`].
    InUseOrOther,
    /// Keys that have a log. They are reported with an empty status.
    Logged,
    /// Keys that are in use or have a log. The status of a key with a log shows another program's lock too.
    Jobs,
    /// Like `Jobs`, but leaves out logs that are stored apart from the locks and that this user may not list.
    Either,
    /// The keys of `Either`, as soon as possible. Their statuses may be empty.
    Names,
    /// Keys that may have a log, `--once` records or a build number. They are reported with an empty status.
    Recorded,
    /// The keys of `Recorded`, and those of `InUse` with their statuses.
    RecordedOrInUse,
}

impl Scope {
    pub(crate) fn has_keys_in_use(self) -> bool {
        !matches!(self, Self::Logged | Self::Recorded)
    }

    pub(crate) fn has_logged_keys(self) -> bool {
        !matches!(self, Self::InUse | Self::InUseOrOther)
    }

    /// Whether the search also reports the keys that have only `--once` records or a build number.
    pub(super) fn has_recorded_keys(self) -> bool {
        matches!(self, Self::Recorded | Self::RecordedOrInUse)
    }

    /// Whether the search must check every key that has a log for another program's lock.
    pub(super) fn has_blocked_jobs(self) -> bool {
        matches!(self, Self::Jobs | Self::Either)
    }
}

/// One result of a search.
#[expect(clippy::large_enum_variant, reason = "passed on once, never stored")]
pub enum Found {
    Key(Key, KeyStatus),
    Other(OtherKey),
    /// A key that cannot be read, and why. It may be held.
    Damaged(Key, String),
    /// Roughly how many keys were scanned, and the total if known.
    Progress(u64, Option<u64>),
}

/// Another program's key, which a search has found but not inspected. Keys that never expire sort first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OtherKey {
    pub expires: bool,
    pub key: Key,
}

impl OtherKey {
    /// The limit on other programs' keys in a search. One extra key is reported to show that the list was truncated.
    pub(crate) const MOST: usize = 10_000;
    /// The longest name, in bytes, for which rlock prints a command although the name is not a valid key.
    pub(crate) const LONGEST_NAME: usize = 4096;
}

/// A callback for each result of a search. Returning false stops the search.
pub type Visit<'a> = &'a mut dyn FnMut(Found) -> bool;
