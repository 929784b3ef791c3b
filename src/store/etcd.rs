//! The etcd store, which uses the JSON gateway and the key layout of `etcdctl lock`.
//!
//! A claim is stored as a *ticket*: a key under `KEY/` with a lease. Tickets are ordered by their creation revision.
//! The server decides nothing: each client reads the list and works out whether it holds. Every write is conditional on
//! what was read, so that a delayed write changes nothing.

mod alarm;
mod batch;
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
    Certainty, ConnectionState, Features, Foreign, KeyStatus, Locking, OpRequest, Options, Outcome, StoreResult,
    WriteFault,
};
use crate::claim::ClaimId;
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::timing;

const SCHEME_AND_PORT: (&str, u16) = ("etcd", 2379);

/// Cached state of a claim. It only saves requests: any process can renew or release a claim without it.
#[derive(Default)]
struct ClaimState {
    /// The claim's etcd entry as last seen, and an instant no later than the last renewal of its lease.
    seen: Option<(Ticket, BootInstant)>,
    /// Whether this process created the claim, and runs its command under it.
    is_owner: bool,
    /// Whether a request got no reply, and so may still reach the server.
    has_unanswered_request: bool,
    /// Whether the lease ID derived from the claim has been requested.
    /// That ID is never requested twice, since a delayed revocation could end the new lease.
    has_leased: bool,
    /// The last revision at which the claim is known to have held the key.
    held_at: i64,
    /// Overrides the cause that is stored in the claim's tombstone, the etcd key which shows that it has ended.
    tombstone_value: Option<&'static [u8]>,
    /// The etcd keys that could show that this claim has ended, but that this user was refused permission to read.
    hidden_tombstones: Vec<Vec<u8>>,
    /// The entry directly behind this claim in the queue, as last seen.
    successor: Option<api::KeyValue>,
    gap: Option<Gap>,
    watcher: Watcher,
}

struct Etcd {
    client: Client,
    /// The cached state of each claim, by the name of its etcd entry.
    claims: HashMap<Vec<u8>, ClaimState>,
    /// The lease length that the server actually granted. See [`ConnectionState::ttl`].
    ttl: Option<Duration>,
    /// Whether the current request has a short ttl that is extended later. See [`OpRequest::is_provisional`].
    is_provisional: bool,
    /// The ttl of the most recent waiter's lease, which limits its poll interval.
    waiter_ttl: Duration,
    /// How long the last operation took, if it was an acquire that failed.
    failed_after: Duration,
    /// How long the last operation took, if it was an acquire that was queued. That takes up to six requests.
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
        Features::plain()
    }

    fn connection(&self) -> ConnectionState {
        // Inflate the round trip after a failure: a retry is allowed 8 round trips, so it gets twice the time.
        // Otherwise waiters that time out on a long list would keep a busy server from ever catching up.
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

    fn write_fault(&mut self, _: Option<&Key>, deadline: BootInstant) -> Option<WriteFault> {
        let alarm = alarm::find(&mut self.client, deadline).ok()??;
        Some(WriteFault::Refuses(format!("{}: {}; {}", self.name(), alarm.what, alarm.fix)))
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        let status = self.key_status(key, deadline)?;
        // A key that rlock would not remove has content of its own.
        let may_be_data = status.foreign.as_ref().is_some_and(|found| found.seen.is_empty());
        Ok(KeyStatus { certainty: if may_be_data { Certainty::MayBeData } else { Certainty::Known }, ..status })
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
