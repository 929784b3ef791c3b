//! The stores, and the arguments and results of their requests. `backend` has the traits that every store implements.
//!
//! An `Err` never means that the lock was denied: "held by another claim" and "gone" are `Ok` results. After
//! `Indeterminate` the operation may or may not have happened. Every operation may be retried with the
//! same claim id.
//!
//! Each store has a folder, with the same file for the same role: `url` parses its URL, `client` talks to the server,
//! `layout` says what is stored, `ops` acquires, renews and releases, `wait` wakes waiters, `inspect` reads the status
//! of keys, `history` reads their past, `once` keeps the records of `--once`, and `doctor` checks the deployment.
//! PostgreSQL, etcd, ZooKeeper and Consul share their log and `--once`, which `records` keeps.

mod access;
mod backend;
pub(crate) mod bulk;
pub(crate) mod consul;
pub mod doctor;
pub(crate) mod endpoints;
mod error;
pub(crate) mod etcd;
mod features;
pub(crate) mod glob;
pub(crate) mod local;
mod lockstep;
mod own_client;
pub(crate) mod policy;
pub(crate) mod postgres;
pub mod quorum;
pub(crate) mod records;
pub mod redis;
mod shared_keys;
mod status;
pub mod transfer;
mod url;
pub(crate) mod zk;

use std::path::PathBuf;
use std::time::Duration;

pub use self::access::Access;
pub use self::backend::{
    Appended, Backend, Batches, Found, Intent, Liveness, Locking, OpRequest, OtherKey, Outcome, Pace, PastClaim,
    Records, Recovers, Repairs, Scope, SearchQuery, Visit, Voter, WriteFault,
};
pub use self::error::{Reason, StoreError, StoreErrorKind, StoreResult};
pub use self::features::{Features, Limits, MissingFeature, Requirement};
pub use self::own_client::ClientSettings;
pub use self::shared_keys::{KeyRelation, RelatedKey, SharesKeys, Unsearched};
pub use self::status::{Certainty, ClaimOutcome, Foreign, ForeignKind, KeyStatus, Obstacle};
pub use self::url::BackendUrl;
use crate::clock::BootInstant;
use crate::job::{LogEntry, Retention};
use crate::net::tls::TlsFiles;

/// A store's settings other than its URL.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// How much of each key's log is kept.
    pub log: Retention,
    /// The file to read the password from at each login, if the URL has none.
    pub password_file: Option<PathBuf>,
    /// The TLS certificate and key files to use if the URL names none.
    pub tls: TlsFiles,
    /// A hint to add to the error if a login without a password is refused.
    pub login_hint: Option<String>,
    /// How many replicas must have a grant or a renewal; fewer is `NotReplicated`.
    pub replicas: u32,
}

/// How an operation was affected by the store's recovery from data loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// The operation failed during the grace in which holders reclaim their locks. Counts against `--store-timeout`.
    Grace,
    /// The operation failed because restarted servers of a quorum may not vote yet. Counts against `--wait`.
    SitOut,
    /// The operation restored a lost claim, and another claim may have held the key meanwhile.
    UnprovenReclaim,
    /// An earlier renewal restored the claim, but its reply was never read. So it is unknown whether another claim held
    /// the key meanwhile.
    UnseenReclaim,
}

/// The extra arguments of an operation that is sent to one server of a quorum.
#[derive(Clone, Debug, Default)]
pub struct Ballot {
    /// The number of the claim's try to win a majority, or 0 outside such a try. Within a try, an acquire asks for the
    /// server's vote, a renewal stores the chosen token there, and a release undoes the vote.
    pub attempt: u32,
    /// The minimum uptime for voting: a server that started more recently declines the request.
    pub sit_out: Duration,
    /// How long the claim has waited, for the log.
    pub waited: Duration,
    /// An entry for the key's log.
    pub note: Option<LogEntry>,
    /// Whether the request only logs that entry, and leaves out its operation.
    pub is_append: bool,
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
    /// An estimate of the store's clock now, in milliseconds since 1970. No lease depends on it.
    pub now_ms: u64,
    /// The lease length that the last acquire was granted, for stores whose server may change the requested ttl.
    pub ttl: Option<Duration>,
}
