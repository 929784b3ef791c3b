//! etcd, through its JSON gateway, in the layout of `etcdctl lock`.
//!
//! A claim is a ticket: a key under `KEY/` with a lease. The revisions that created the tickets are their order. The
//! server decides nothing: each client reads the list and works out whether it holds. Every write is conditional on
//! what was read, so that a late one changes nothing.

mod bulk;
mod client;
mod doctor;
mod history;
mod inspect;
mod layout;
mod ops;
mod records;
mod url;
mod variables;
mod wait;

use std::collections::HashMap;
use std::time::Duration;

use self::client::{Client, api};
use self::layout::Ticket;
use self::ops::listing::Gap;
pub(crate) use self::url::EtcdUrl;
use self::wait::Watcher;
use super::doctor::{DoctorReport, DoctorRequest};
use super::endpoints::Endpoints;
use super::{
    Capabilities, ConnectionState, Features, Foreign, Inspection, Limits, Locking, OpRequest, Options, Outcome,
    StoreResult,
};
use crate::claim::ClaimId;
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::timing;

const SCHEME_AND_PORT: (&str, u16) = ("etcd", 2379);

/// What this process remembers of a claim. It saves requests; any process can renew or release a claim without it.
#[derive(Default)]
struct ClaimState {
    /// The claim's ticket as last seen, and an instant after which its lease was renewed.
    seen: Option<(Ticket, BootInstant)>,
    /// This process made the claim, and its command runs under it.
    is_owner: bool,
    /// A request went unanswered, and may still arrive.
    has_unanswered_request: bool,
    /// The lease named after the claim was requested. It is never granted again: a late revocation could end it.
    has_leased: bool,
    /// The last revision at which it is known to have held.
    held_at: i64,
    /// The value of its tombstone, whichever operation writes that.
    tombstone_value: Option<&'static [u8]>,
    /// The names of its possible tombstones that this user may not read.
    hidden_tombstones: Vec<Vec<u8>>,
    /// The entry right behind it, as last seen.
    successor: Option<api::KeyValue>,
    gap: Option<Gap>,
    watcher: Watcher,
}

struct Etcd {
    client: Client,
    /// By the name of the claim's ticket.
    claims: HashMap<Vec<u8>, ClaimState>,
    /// See [`ConnectionState::ttl`].
    ttl: Option<Duration>,
    /// See [`OpRequest::is_provisional`].
    is_provisional: bool,
    /// The length of the last waiter's lease.
    waiter_ttl: Duration,
    /// How long the last operation took, if it was an acquire that failed.
    failed_after: Duration,
    /// The same for an acquire that was queued, which takes up to six requests.
    queued_after: Duration,
    /// The leases of released claims that are yet to be revoked.
    unrevoked_leases: Vec<i64>,
}

impl Etcd {
    fn new(endpoints: Endpoints, options: &Options, cancel: &Cancel) -> Self {
        Self {
            client: Client::new(endpoints, options, cancel),
            claims: HashMap::new(),
            ttl: None,
            is_provisional: false,
            waiter_ttl: timing::LEAST_TTL,
            failed_after: Duration::ZERO,
            queued_after: Duration::ZERO,
            unrevoked_leases: Vec::new(),
        }
    }

    fn claim_state(&mut self, key: &Key, id: ClaimId) -> &mut ClaimState {
        self.claims.entry(layout::ticket_name(key, id)).or_default()
    }
}

impl Locking for Etcd {
    fn name(&self) -> String {
        self.client.endpoints.to_string()
    }

    fn features(&self) -> Features {
        Features::of(Capabilities {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_ACQUIRED_TTL,
            limits: Limits::Any,
            ordered: true,
            grant_window: false,
            condemn: true,
            detached: true,
            remembers: false,
            replicas: false,
            other_hosts: true,
        })
    }

    fn connection(&self) -> ConnectionState {
        // A retry gets 8 round trips, so this doubles its time. Otherwise waiters that give up on a long list too soon
        // would keep a busy server from ever catching up.
        let round_trip =
            self.client.round_trip().map(|measured| measured.max(self.failed_after / 4).max(self.queued_after));
        let is_up = self.client.http.is_up();
        ConnectionState { round_trip, is_up, clock: None, now_ms: clock::wall_ms(), ttl: self.ttl }
    }

    fn scout(&self, keys: &[&Key]) -> Option<Scout> {
        Some(self.client.scout(api::single(&layout::ticket_name(keys.last()?, ClaimId::from_bits(0)))))
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        Outcome::of(self.operate(request, deadline), self)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.wait_for_wake_up(claims, until)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Inspection> {
        self.key_status(key, deadline).map(Inspection::from)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.delete_foreign(key, shown, deadline)
    }

    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        self.diagnosis(request, request_timeout)
    }

    fn take_warning(&mut self) -> Option<String> {
        None
    }

    fn refresh_interval(&self, position: usize, _next_expiry: Option<Duration>) -> Duration {
        self.poll_interval(position)
    }
}
