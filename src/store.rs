//! The [`Store`] trait, which every lock backend implements, and its arguments and results.
//!
//! An `Err` never means *no*: "held by another" and "gone" are results. After [`StoreError::Indeterminate`] the
//! operation may or may not have happened. Every operation may be repeated with the same claim id.
//!
//! Each store has a folder, with the same file for the same role: `url` parses its URL, `client` talks to the server,
//! `layout` says what is stored, `ops` acquires, renews and releases, `wait` wakes waiters, `inspect` reads the status
//! of keys, `history` reads their past, `once` keeps the records of `--once`, and `doctor` checks the deployment.
//! etcd, ZooKeeper and Consul share their log and `--once`, which `records` keeps.

mod access;
mod capabilities;
pub mod consul;
pub mod doctor;
pub mod endpoints;
mod error;
pub mod etcd;
mod glob;
pub mod local;
mod own_client;
mod policy;
pub mod quorum;
mod records;
pub mod redis;
mod status;
pub mod zk;

use std::fmt;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[doc(hidden)]
pub use self::access::Access;
#[doc(hidden)]
pub use self::capabilities::OptionSupport;
pub use self::capabilities::{Capabilities, Limits, Requirement};
use self::doctor::{DoctorReport, DoctorRequest};
pub use self::error::{StoreError, StoreResult};
#[doc(hidden)]
pub use self::own_client::ClientSettings;
pub use self::status::{ClaimOutcome, Foreign, KeyStatus};
use crate::claim::{ClaimId, Detail, Limit, Op, OpResult};
use crate::clock::BootInstant;
use crate::exit::{Error, ExitKind};
use crate::history::{History, LogEntry, Retention};
pub use crate::key::Key;
pub use crate::net::cancel::Cancel;
pub(crate) use crate::net::servers::{NamesServers, Server};
use crate::net::tls::TlsFiles;
use crate::once::OnceRecord;
use crate::timing;

#[doc(hidden)]
pub use crate::compat::in_store::*;

/// The maximum length of a claim's record, in bytes.
pub const LONGEST_RECORD: usize = 1024;

/// The member of a record that says how long its owner may pause. A store must keep the key's last token for that long.
pub const PAUSE_MEMBER: &str = "pause_at_most_ms";

/// One key of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The key.
    pub key: Key,
    /// Its status.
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

/// A store's settings other than its URL.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// How much of each key's log is kept.
    pub log: Retention,
    /// The file to read the password from at each login, if the URL has none.
    pub password_file: Option<PathBuf>,
    /// The files for TLS, where the URL names none.
    pub tls: TlsFiles,
    /// A hint to add if a login without a password is refused.
    pub login_hint: Option<String>,
    /// How many replicas must have a grant or a renewal; fewer is [`StoreError::NotReplicated`].
    pub replicas: u32,
}

/// What an operation has shown of a store's recovery from a loss of data.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// It failed because holders get to reclaim their locks first. That time belongs to `--store-timeout`.
    Grace,
    /// It failed because restarted servers of a quorum have no vote yet. That time belongs to `--wait`.
    SitOut,
    /// It put back a claim that was lost, and somebody else may have held the key meanwhile.
    UnprovenReclaim,
    /// An earlier renewal had put the claim back. Its reply, which told whether that was proven, was never read.
    UnseenReclaim,
}

/// One operation of a batch.
#[doc(hidden)]
#[derive(Debug)]
pub struct Operation<'a> {
    pub(crate) key: &'a Key,
    pub(crate) op: Op,
    /// As in [`Store::obey_noted`].
    pub(crate) note: Option<LogEntry>,
}

/// Its result, with [`Store::recovery`] and [`Store::detail`]; `None` if it was not carried out, and must be sent alone.
#[doc(hidden)]
pub type BatchResult = Option<(StoreResult<OpResult>, Option<Recovery>, Option<Detail>)>;

/// The further arguments of an operation on one server of a quorum.
#[derive(Clone, Debug, Default)]
pub struct Ballot {
    /// The number of the claim's attempt, or 0 outside one. Within an attempt an acquire is a vote, a renewal writes
    /// the token back, and a release undoes the vote.
    pub attempt: u32,
    /// A server that started less than this long ago declines.
    pub sit_out: Duration,
    /// How long the claim has waited, for the log.
    pub waited: Duration,
    /// As in [`Store::obey_noted`].
    pub note: Option<LogEntry>,
}

/// The state of a store's connection to its server.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionState {
    /// The last measured time from a request to its response.
    pub round_trip: Option<Duration>,
    /// Whether the next request goes over a connection that has answered before.
    pub is_up: bool,
    /// The server's clock in its last reply, in milliseconds since 1970, and when that reply arrived. `None` if the
    /// store uses this host's clock.
    pub clock: Option<(u64, BootInstant)>,
    /// An estimate of the store's clock now, in milliseconds since 1970, for display.
    pub now_ms: u64,
    /// The length of the lease in the result of the last acquire, if the server may change it.
    pub ttl: Option<Duration>,
}

/// A parsed URL of one kind of store. `Display` names the store for messages; neither it nor `Debug` shows a secret.
pub trait StoreUrl: fmt::Debug + fmt::Display + Send + Sync {
    /// Opens the store, which connects at its first request. `cancel` ends its requests and waits.
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Store>;

    /// The canonical form of `key`, if the store accepts several for the same lock.
    fn canonical(&self, _key: &Key) -> Option<Key> {
        None
    }

    /// Identifies the server and the user that a password would go to; `None` if the store has no login.
    fn login(&self) -> Option<String> {
        None
    }

    /// Identifies the server, whatever the database and login; `None` if it cannot be one of a quorum.
    fn voter(&self) -> Option<String> {
        None
    }

    /// Whether the URL contains a password.
    fn has_password(&self) -> bool {
        false
    }

    /// The files that the URL names, for each server or group of servers that is reached over TLS.
    fn tls(&self) -> Vec<TlsFiles> {
        Vec::new()
    }

    /// Likewise, its other settings for each server or group of servers that is reached over TLS.
    #[doc(hidden)]
    fn tls_access(&self) -> Vec<Access> {
        Vec::new()
    }

    /// The same URL, with `defaults` where it has no setting of its own; `None` if the store has no server.
    #[doc(hidden)]
    fn with_access(&self, _defaults: &Access) -> Option<Arc<dyn StoreUrl>> {
        None
    }

    /// What the variables of the store's own client say. The error is a sentence about one of them.
    #[doc(hidden)]
    fn client_settings(&self) -> Result<ClientSettings, String> {
        Ok(ClientSettings::default())
    }

    /// The variables that such a client gives a command that runs under these claims, each with its token.
    #[doc(hidden)]
    fn command_variables(&self, _claims: &[(&Key, ClaimId, u64)]) -> Vec<(String, String)> {
        Vec::new()
    }

    /// What to check once retries have ended in `error`, unless the error's text says so.
    fn advice(&self, _error: &StoreError) -> Option<&'static str> {
        None
    }

    /// If an outage restarts the store's leases: how long one of `ttl` can block its key once the store has recovered.
    fn blocks_after_outage(&self, _ttl: Duration) -> Option<Duration> {
        None
    }

    /// The server's command that grants what `subcommands` (all, if empty) need on the keys that match the glob.
    fn acl(&self, _pattern: &str, _subcommands: &[String], _options: &Options) -> Result<String, Error> {
        Err(ExitKind::Config.error(format!("{self} has no ACL that rlock prints; name a Redis server with --url")))
    }

    /// A shell command that deletes a foreign key which rlock will not remove.
    fn removal_command(&self, _key: &Key, _options: &Options) -> Option<String> {
        None
    }
}

/// A lock backend. It keeps the claims on each key: those that hold it under a lease, and those that wait for it.
///
/// [`Self::obey`] changes a claim, [`Self::wait`] sleeps until a claim may have changed, and [`Self::look`] reads a
/// key. Methods with a default are optional.
///
/// A request returns by its `deadline`, or sooner with [`StoreError::Cancelled`]. Each thread opens its own store.
pub trait Store: Send {
    /// The name for messages and reports, without secrets.
    fn name(&self) -> String;

    /// The store's capabilities. Only [`crate::registry`] reads them.
    fn can(&self) -> Capabilities;

    /// Why the store cannot meet `requirement`; `None` if it can. By default, [`Capabilities::refusal`].
    fn refusal(&self, requirement: Requirement) -> Option<String> {
        self.can().refusal(requirement)
    }

    /// Which of a claim's options it acts on.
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

    /// Like [`Self::obey`], and adds the entry `note`, which has a result, to the key's log in the same request.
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

    /// Whether [`Self::obey_together`] works.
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

    /// Whether the permissions to lock and to list keys leave out their logs.
    #[doc(hidden)]
    fn has_separate_log(&self) -> bool {
        false
    }

    /// Stores `offer` unless the key has a higher record for its ID, and returns the one that it has now. Unlike the
    /// log, this is never best effort.
    fn offer_once(&mut self, _key: &Key, _offer: &OnceRecord, _deadline: BootInstant) -> StoreResult<OnceRecord> {
        Err(StoreError::Config(format!("{} keeps no records of --once; use Redis or a local store", self.name())))
    }

    /// The key's records of `--once`, in any order. Needs no write permission.
    fn once_records(&mut self, _key: &Key, _deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        Ok(Vec::new())
    }

    /// For each of at most 16 keys, the totals and the `newest` entries of its log, and as many minor ones. A run whose
    /// lease has expired counts as lost, even if no operation has noticed that yet. Needs no write permission.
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

    /// [`Self::search`] and [`Self::search_logs`] in one. If a key comes twice, the later status counts.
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

    /// For a store whose log may lack a grant: what became of claim `id`, which no longer holds; `None` if it has
    /// nothing to add to the key's status. `grant` is the claim's limit and token, if this host acquired it and has not
    /// released it.
    fn retrace(
        &mut self,
        _key: &Key,
        _id: ClaimId,
        _grant: Option<(Limit, u64)>,
        _deadline: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }

    /// Like [`Self::obey`], as one server of a quorum.
    fn vote(&mut self, _key: &Key, _op: &Op, _ballot: &Ballot, _deadline: BootInstant) -> StoreResult<OpResult> {
        Err(StoreError::Config(format!("{} cannot be one of a quorum; give its URL alone", self.name())))
    }

    /// Diagnoses the store for `rlock doctor`: finds out what puts locks at risk. Fails if the store as a whole cannot
    /// be reached. Each request may take `request_timeout`.
    fn examine(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        doctor::trial(self, request, request_timeout)
    }

    /// Registers a claim before the keeper is forked. A store that learns from the kernel when a claim's processes are
    /// dead returns a descriptor: each of them keeps a copy, and the claim ends when the last copy closes. Otherwise
    /// only the lease counts.
    fn enrol(&mut self, _id: ClaimId) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Like [`Self::enrol`], for an adopter of a claim that another process has enrolled.
    fn join(&mut self, _id: ClaimId) -> Option<BorrowedFd<'_>> {
        None
    }

    /// The longest that a waiter at `position` sleeps between acquire requests; `next_expiry` is the time until the
    /// next lease expires.
    fn rest(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        timing::rest(position, next_expiry)
    }

    /// Returns a pending warning, once: that the store works, but less well than it could.
    fn warning(&mut self) -> Option<String> {
        None
    }

    /// Sets how long a server that has just started or been promoted grants nothing new. Until then it is zero.
    fn set_recovery_grace(&mut self, _grace: Duration) {}

    /// Returns, once, what the result of the last operation has left unsaid.
    #[doc(hidden)]
    fn detail(&mut self) -> Option<Detail> {
        None
    }

    /// Returns, once, what the last operation has shown of a recovery.
    #[doc(hidden)]
    fn recovery(&mut self) -> Option<Recovery> {
        None
    }
}
