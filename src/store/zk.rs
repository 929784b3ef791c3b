//! ZooKeeper. A claim is an ephemeral sequential node below its key's path, and the session is its lease.
//!
//! [`crate::claim::order`] says who holds. The token is the node's `czxid`, which keeps growing when an empty parent is
//! removed and its sequence starts over. Claims with one ttl share a session, which their acquire requests and renewals
//! keep alive; the last release ends it, so that a late request finds nothing to revive.

mod acl;
mod bulk;
mod client;
mod doctor;
mod inspect;
mod layout;
mod ops;
mod records;
mod tree;
mod url;
mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::client::ZkSession;
use self::layout::{NodeData, Recipe};
use self::ops::NOT_DETACHED;
pub(crate) use self::url::ZkUrl;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    ConnectionState, Features, Foreign, KeyStatus, Locking, MissingFeature, OpRequest, Options, Outcome, StoreResult,
};
use crate::claim::ClaimId;
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::timing;

/// What this process remembers of a claim whose node it has created, or has tried to.
#[derive(Default)]
struct ClaimState {
    /// The session in which the claim's node may exist, or 0 if there is no node.
    session: u64,
    /// The path of the claim's node, once it is known.
    path: Option<String>,
    data: NodeData,
    version: i32,
    /// The claim is woken when the watch on one of these paths has fired or was lost.
    watching: Vec<String>,
    /// When to wake a holder for an early renewal, because its lease began before its last request.
    renew_at: Option<BootInstant>,
    /// When the lease of a revoked claim is over.
    expires: Option<BootInstant>,
}

type ClaimStates = BTreeMap<(Key, ClaimId), ClaimState>;

/// The ZooKeeper store: this process's sessions and claims on one ensemble.
struct Zk {
    session: ZkSession,
    claims: ClaimStates,
    /// The sessions of claims with another ttl: a run may adopt one key and acquire another.
    others: Vec<(ZkSession, ClaimStates)>,
    /// The layout of another program that was seen on a key, and that ignores rlock's nodes.
    other_layout: Option<Recipe>,
    has_warned: bool,
    /// The nodes of other programs in the last listing that are known to be locks rather than data.
    foreign_locks: BTreeSet<String>,
}

impl Zk {
    fn new(url: &ZkUrl, options: &Options, cancel: &Cancel) -> Self {
        Self {
            session: ZkSession::new(url, options, cancel),
            claims: BTreeMap::new(),
            others: Vec::new(),
            other_layout: None,
            has_warned: false,
            foreign_locks: BTreeSet::new(),
        }
    }
}

impl Locking for Zk {
    fn name(&self) -> String {
        self.session.url.to_string()
    }

    fn features(&self) -> Features {
        let no_replicas = "a majority has every grant anyway; omit --wait-replicas";
        let reasons =
            vec![(MissingFeature::Detached, NOT_DETACHED.into()), (MissingFeature::Replicas, no_replicas.into())];
        Features { greatest_ttl: timing::GREATEST_TTL, detached: false, reasons, ..Features::plain() }
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState {
            round_trip: self.session.slowest_step(),
            is_up: self.session.connection.is_some(),
            // Sessions are timed by a monotonic clock, so a step of the server's wall clock is harmless.
            clock: None,
            now_ms: wall_ms(),
            ttl: Some(self.session.timeout()).filter(|timeout| !timeout.is_zero()),
        }
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        Some(self.session.scout())
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        Outcome::of(self.operate(request.key, request.op, deadline), self)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.key_status(key, deadline)
    }

    fn remove_foreign(&mut self, _: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.delete_foreign(shown, deadline)
    }

    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        self.diagnosis(request, request_timeout)
    }

    fn refresh_interval(&self, position: usize, _: Option<Duration>) -> Duration {
        self.poll_interval(position)
    }

    fn take_warning(&mut self) -> Option<String> {
        if self.has_warned {
            return None;
        }
        let layout = self.other_layout?.name();
        self.has_warned = true;
        Some(format!("another program uses this key and does not wait for rlock; add ?layout={layout} to the URL"))
    }
}

impl Drop for Zk {
    /// Closes the session unless it has an unreleased claim, whose command may still be running.
    fn drop(&mut self) {
        if self.claims.is_empty() && !std::thread::panicking() {
            self.session.close();
        }
    }
}
