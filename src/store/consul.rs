//! Consul, with the sessions and keys of `consul lock`, so that each excludes the other.
//!
//! A session is the lease. Every write is a transaction that fails if what it was decided on has changed, and a claim's
//! end destroys its session, so a late request revives nothing. Whoever tries first gets a free key.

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

use self::client::Client;
use self::layout::Subtree;
pub use self::url::ConsulUrl;
use self::wait::BlockingQuery;
use self::wait::queue::{POLL_INTERVAL, QueuePlace};
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Capabilities, ClaimOutcome, ConnectionState, Foreign, KeyStatus, Limits, Options, Requirement, SearchEvent, Store,
    StoreResult,
};
use crate::claim::{AcquireResult, ClaimId, Limit, Op, OpResult};
use crate::clock::{BootInstant, wall_ms};
use crate::history::{LogEntry, RunResult};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::timing;

#[doc(hidden)]
pub use crate::compat::in_consul::*;

/// The store.
struct Consul {
    client: Client,
    claims: HashMap<(Key, ClaimId), ClaimState>,
    /// How long the last acquire went unanswered. An acquire takes several requests, and a crowd that retries a slow
    /// server with the same timeout never gets through.
    unanswered: Duration,
}

/// What this process remembers of a claim between operations.
#[derive(Default)]
struct ClaimState {
    /// Its session, and an instant no later than that session's last renewal.
    session: Option<(String, BootInstant)>,
    /// Whether one of its transactions went unanswered, and so may still arrive.
    has_unanswered_request: bool,
    /// The limit that it requests, while it waits.
    awaits: Option<Limit>,
    /// The last result that told it to wait. It is repeated while the agent's limits keep requests out.
    last_wait: Option<AcquireResult>,
    is_granted: bool,
    /// The last known state, which saves the next write its read.
    cached: Option<Subtree>,
    /// The prefix and the index of that state, for the next blocking query.
    seen: Option<(String, u64)>,
    /// The index of `.lock` in the last known state, which moves when holders come and go.
    lock_index: Option<u64>,
    queue: QueuePlace,
    query: Option<BlockingQuery>,
}

impl Consul {
    fn new(url: &ConsulUrl, options: &Options, cancel: &Cancel) -> Self {
        Self { client: Client::new(url.clone(), options, cancel), claims: HashMap::new(), unanswered: Duration::ZERO }
    }

    fn is_holding(&self) -> bool {
        self.claims.values().any(|state| state.is_granted)
    }

    /// Whether contenders are to send nothing for now.
    fn is_throttled(&self) -> bool {
        !self.client.throttle.left(BootInstant::now()).is_zero()
    }
}

impl Store for Consul {
    fn name(&self) -> String {
        self.client.url.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: self.client.url.least_ttl,
            greatest_ttl: timing::GREATEST_TTL,
            limits: Limits::ExclusiveAndPermits,
            ordered: false,
            grant_window: true,
            condemn: true,
            detached: true,
            remembers: false,
            replicas: false,
            other_hosts: true,
        }
    }

    fn refusal(&self, requirement: Requirement) -> Option<String> {
        let refusal =
            if let Requirement::Claim { ttl, .. } = requirement { self.client.url.ttl_refusal(ttl) } else { None };
        refusal.or_else(|| self.can().refusal(requirement))
    }

    fn line(&self) -> ConnectionState {
        let http = &self.client.http;
        // A try on a new connection gets eight round trips, so this doubles it.
        let round_trip = http.round_trip().map(|measured| measured.max(self.unanswered / 4));
        ConnectionState { round_trip, is_up: http.is_up(), now_ms: wall_ms(), ..ConnectionState::default() }
    }

    fn obey(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
        self.apply(key, op, false, deadline)
    }

    fn obey_noted(
        &mut self,
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        self.apply(key, op, note.is_some_and(|note| note.result == Some(RunResult::Released)), deadline)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.wait_for_wake_up(claims, until)
    }

    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        if self.is_throttled() && self.claims.iter().any(|((other, _), state)| other == key && !state.is_granted) {
            return Err(self.client.over_limit());
        }
        inspect::key_status(&mut self.client, key, deadline)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        inspect::find_keys(&mut self.client, pattern, request_timeout, on_event)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        inspect::delete_foreign(&mut self.client, key, shown, deadline)
    }

    fn retrace(
        &mut self,
        key: &Key,
        id: ClaimId,
        grant: Option<(Limit, u64)>,
        deadline: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        history::outcome(&mut self.client, key, id, grant, deadline)
    }

    fn rest(&self, _position: usize, next_expiry: Option<Duration>) -> Duration {
        next_expiry.unwrap_or(POLL_INTERVAL)
    }

    fn examine(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        doctor::diagnose(self, request, request_timeout)
    }
}
