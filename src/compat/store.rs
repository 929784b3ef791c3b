//! The public [`Store`] trait of earlier releases, which is frozen. rlock uses [`Backend`](crate::store::Backend).

use std::os::fd::BorrowedFd;
use std::time::Duration;

use crate::claim::{ClaimId, Detail, Limit, Op, OpResult};
use crate::clock::BootInstant;
use crate::history::{History, LogEntry};
use crate::key::Key;
use crate::once::OnceRecord;
use crate::store::doctor::{self, DoctorReport, DoctorRequest};
use crate::store::{
    Ballot, Capabilities, ClaimOutcome, ConnectionState, Foreign, KeyStatus, OptionSupport, Recovery, Requirement,
    StoreError, StoreResult,
};
use crate::timing;

/// A key that a search has found, with its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The key.
    pub key: Key,
    /// The key's holders and waiters.
    pub look: KeyStatus,
}

/// One result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchEvent {
    /// A key that somebody holds or waits for.
    Key(Box<Listed>),
    /// Progress: roughly how many keys were scanned, and the total if known.
    Searched(u64, Option<u64>),
}

/// One operation of a batch.
#[doc(hidden)]
#[derive(Debug)]
pub struct Operation<'a> {
    pub(super) key: &'a Key,
    pub(super) op: Op,
    /// The log entry to write along with the operation, as in [`Store::obey_noted`].
    pub(super) note: Option<LogEntry>,
}

/// The result of one operation in a batch, with its [`Store::recovery`] and [`Store::detail`]; `None` if the operation
/// was not carried out and must be sent alone.
#[doc(hidden)]
pub type BatchResult = Option<(StoreResult<OpResult>, Option<Recovery>, Option<Detail>)>;

/// A lock backend. It keeps the claims on each key: those that hold it under a lease, and those that wait for it.
///
/// [`Self::obey`] changes a claim, [`Self::wait`] sleeps until a claim may have changed, and [`Self::look`] reads a
/// key. Methods with a default are optional.
///
/// A request returns by its `deadline`, or sooner with [`StoreError::Cancelled`]. Each thread opens its own store.
pub trait Store: Send {
    /// The name for messages and reports, without secrets.
    fn name(&self) -> String;

    /// The store's capabilities.
    fn can(&self) -> Capabilities;

    /// Why the store cannot meet `requirement`; `None` if it can. By default, [`Capabilities::refusal`].
    fn refusal(&self, requirement: Requirement) -> Option<String> {
        self.can().refusal(requirement)
    }

    /// Which claim options the store supports.
    #[doc(hidden)]
    fn option_support(&self) -> OptionSupport {
        OptionSupport::default()
    }

    /// The state of the connection: whether it is up, its round trip, and the store's clock.
    fn line(&self) -> ConnectionState;

    /// Applies one operation to a claim on `key`: acquire, renew, release, finish or revoke.
    ///
    /// An unanswered release is also sent on every connection that has an unanswered request for the key, so that the
    /// server sees the release last.
    fn obey(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult>;

    /// Blocks until one of these claims is woken, and returns its id; `None` at `until`.
    ///
    /// A wake-up is only a hint to acquire or renew again. After an error, wake-ups may have been missed.
    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>>;

    /// Inspects `key`: reads its holders and waiters. Changes nothing and needs no write permission.
    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus>;

    /// Lists the keys that are held or waited for and match the glob `pattern`, in any order.
    ///
    /// Calls `on_event` with each key and with progress, until it returns false. Fails if one request takes longer than
    /// `request_timeout`.
    fn search(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()>;

    /// Removes another program's lock if it still equals `shown`. Returns false if it has changed.
    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool>;

    /// Applies `op` like [`Self::obey`], and in the same request adds `note`, a run's result, to the key's log.
    ///
    /// For an acquire it is added only if the key is busy. Best effort: a log that cannot be written is no error.
    fn obey_noted(
        &mut self,
        key: &Key,
        op: &Op,
        _note: Option<&LogEntry>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        self.obey(key, op, deadline)
    }

    /// Whether the store supports batches of operations ([`Self::obey_together`]).
    #[doc(hidden)]
    fn batches(&self) -> bool {
        false
    }

    /// Sends renewals and releases in one round trip, in this order. An error applies to all of them.
    #[doc(hidden)]
    fn obey_together(&mut self, batch: &[Operation<'_>], _deadline: BootInstant) -> StoreResult<Vec<BatchResult>> {
        Ok(vec![None; batch.len()])
    }

    /// Whether the store keeps logs, and the records of `--once`.
    fn keeps_records(&self) -> bool {
        false
    }

    /// Whether logs need permissions beyond those for locking and listing keys.
    #[doc(hidden)]
    fn has_separate_log(&self) -> bool {
        false
    }

    /// Stores the `--once` record `offer`, unless the key has a more advanced one for the same ID, such as that of a
    /// later attempt. Returns the record that is now stored. Unlike a log write, this is never best effort.
    fn offer_once(&mut self, _key: &Key, _offer: &OnceRecord, _deadline: BootInstant) -> StoreResult<OnceRecord> {
        Err(StoreError::Config(format!("{} keeps no records of --once; use Redis or a local store", self.name())))
    }

    /// The key's records of `--once`, in any order. Needs no write permission.
    fn once_records(&mut self, _key: &Key, _deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        Ok(Vec::new())
    }

    /// Reads the log of each of at most 16 keys: its run counters, its `newest` entries, and as many entries of skips
    /// and of the grants and releases that may belong to them. A run whose lease has expired counts as lost, even if no
    /// operation has noticed that yet. Needs no write permission.
    fn history(&mut self, _keys: &[Key], _newest: usize, _deadline: BootInstant) -> StoreResult<Vec<History>> {
        Err(StoreError::Config(format!("{} keeps no log; give your runs --report or --metrics", self.name())))
    }

    /// Like [`Self::search`], for the keys that have a log. Their statuses are empty.
    fn search_logs(
        &mut self,
        _pattern: Option<&str>,
        request_timeout: Duration,
        _on_event: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.history(&[], 0, BootInstant::now() + request_timeout).map(drop)
    }

    /// Lists the keys that are in use or have a log. If a key is reported twice, the later status counts.
    #[doc(hidden)]
    fn search_known(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        if self.keeps_records() {
            self.search_logs(pattern, request_timeout, on_event)?;
        }
        self.search(pattern, request_timeout, on_event)
    }

    /// Finds out what happened to claim `id`, which no longer holds, on a store whose log may miss a grant. Returns
    /// `None` if the store knows no more than the key's status shows.
    ///
    /// `grant` is the claim's limit and token, if this host acquired it and has not released it.
    fn retrace(
        &mut self,
        _key: &Key,
        _id: ClaimId,
        _grant: Option<(Limit, u64)>,
        _deadline: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }

    /// Applies an operation like [`Self::obey`], but as one server of a quorum.
    fn vote(&mut self, _key: &Key, _op: &Op, _ballot: &Ballot, _deadline: BootInstant) -> StoreResult<OpResult> {
        Err(StoreError::no_voter(&self.name()))
    }

    /// Diagnoses the store for `rlock doctor`: finds out what puts locks at risk. Fails if the store as a whole cannot
    /// be reached. Each request may take `request_timeout`.
    fn examine(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        doctor::trial_by(self.name(), request, false, request_timeout, |op, deadline| {
            self.obey(&request.scratch, op, deadline)
        })
    }

    /// Registers a claim before the keeper is forked. A store that learns from the kernel when a claim's processes are
    /// dead returns a descriptor: each of them keeps a copy, and the claim ends when the last copy closes. Otherwise
    /// only the lease counts.
    fn enrol(&mut self, _id: ClaimId) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Like [`Self::enrol`], but for a run that adopts a claim which another process has registered.
    fn join(&mut self, _id: ClaimId) -> Option<BorrowedFd<'_>> {
        None
    }

    /// The longest that a waiter at `position` sleeps between acquire requests; `next_expiry` is the time until the
    /// next lease expires.
    fn rest(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        timing::rest(position, next_expiry)
    }

    /// Takes the pending warning, if any, that the store works in a degraded way.
    fn warning(&mut self) -> Option<String> {
        None
    }

    /// Sets how long a server that has just started or been promoted grants no new lock. The default is zero.
    fn set_recovery_grace(&mut self, _grace: Duration) {}

    /// Takes the extra details of the last operation, for which [`OpResult`] has no fields.
    #[doc(hidden)]
    fn detail(&mut self) -> Option<Detail> {
        None
    }

    /// Takes what the last operation reported about the store's recovery of lost locks.
    #[doc(hidden)]
    fn recovery(&mut self) -> Option<Recovery> {
        None
    }
}
