//! etcd, through its JSON gateway, in the layout of `etcdctl lock`.
//!
//! A claim is a key under `KEY/` with a lease, and the revisions that created these keys are their order. The server
//! knows no rule: each client reads the list and works out whether it holds. Every write is conditional on what was
//! read, so that a late one changes nothing.

mod client;
mod doctor;
mod history;
mod inspect;
mod layout;
mod ops;
mod url;
mod wait;

use std::collections::HashMap;
use std::time::Duration;

use self::client::{Gateway, api};
use self::layout::EtcdTicket;
use self::ops::listing::Gap;
pub(crate) use self::url::EtcdUrl;
use self::wait::Vigil;
use super::doctor::{DoctorReport, DoctorRequest};
use super::endpoints::Endpoints;
use super::{
    Capabilities, ClaimOutcome, ConnectionState, Foreign, KeyStatus, Limits, Options, SearchEvent, Store, StoreResult,
};
use crate::claim::{ClaimId, Limit, Op, OpResult};
use crate::clock::{self, BootInstant};
use crate::history::LogEntry;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::timing;

/// What this process remembers of a claim. It saves requests; any process can renew or drop a claim without it.
#[derive(Default)]
struct ClaimState {
    /// The claim's key as last seen, and an instant after which its lease was renewed.
    seen: Option<(EtcdTicket, BootInstant)>,
    /// This process asked for the claim and stands behind it.
    is_owner: bool,
    /// A request went unanswered, and may still arrive.
    is_unsure: bool,
    /// The lease named after the claim was asked for. It is never granted again: a late revocation could end it.
    has_leased: bool,
    /// The last revision at which it is known to have held.
    held_at: i64,
    /// What its tombstone is to say, whichever operation leaves it.
    epitaph: Option<&'static [u8]>,
    /// The entry right behind it, as last seen.
    successor: Option<api::KeyValue>,
    gap: Option<Gap>,
    vigil: Vigil,
}

struct Etcd {
    gateway: Gateway,
    /// By the name of the claim's key.
    claims: HashMap<Vec<u8>, ClaimState>,
    /// See [`ConnectionState::ttl`].
    ttl: Option<Duration>,
    /// The length of the last waiter's lease.
    heartbeat: Duration,
    /// How long the last operation took, if it was an ask that failed.
    failed_after: Duration,
    /// The same for an ask that was told to wait, which takes up to six requests.
    queued_after: Duration,
    /// The leases of dropped claims that are yet to be revoked.
    spent: Vec<i64>,
}

impl Etcd {
    fn new(members: Endpoints, options: &Options, cancel: &Cancel) -> Self {
        Self {
            gateway: Gateway::new(members, options, cancel),
            claims: HashMap::new(),
            ttl: None,
            heartbeat: timing::LEAST_TTL,
            failed_after: Duration::ZERO,
            queued_after: Duration::ZERO,
            spent: Vec::new(),
        }
    }

    fn memo(&mut self, key: &Key, id: ClaimId) -> &mut ClaimState {
        self.claims.entry(layout::ticket_name(key, id)).or_default()
    }
}

impl Store for Etcd {
    fn name(&self) -> String {
        self.gateway.members.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: false,
            condemn: true,
            detached: true,
            remembers: false,
            replicas: false,
            other_hosts: true,
        }
    }

    fn line(&self) -> ConnectionState {
        // A retry gets 8 round trips, so this doubles its time. Otherwise waiters that give up on a long list too soon
        // would keep a busy server from ever catching up.
        let round_trip =
            self.gateway.round_trip().map(|measured| measured.max(self.failed_after / 4).max(self.queued_after));
        let is_up = self.gateway.http.is_up();
        ConnectionState { round_trip, is_up, clock: None, now_ms: clock::wall_ms(), ttl: self.ttl }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
        self.apply(key, op, by)
    }

    fn obey_noted(&mut self, key: &Key, op: &Op, note: Option<&LogEntry>, by: BootInstant) -> StoreResult<OpResult> {
        self.apply_noted(key, op, note, by)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.listen(claims, until)
    }

    fn look(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        self.describe(key, by)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.scan(pattern, step, each)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
        self.delete_foreign(key, shown, by)
    }

    fn retrace(
        &mut self,
        key: &Key,
        id: ClaimId,
        grant: Option<(Limit, u64)>,
        by: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        self.outcome(key, id, grant, by)
    }

    fn examine(&mut self, exam: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.check_up(exam, step)
    }

    fn rest(&self, position: usize, _lapse: Option<Duration>) -> Duration {
        self.poll_interval(position)
    }
}
