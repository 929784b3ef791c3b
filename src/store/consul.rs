//! Consul, with the sessions and keys of `consul lock`, so that each excludes the other.
//!
//! A session is the lease. Every write is a transaction that fails if what it was decided on has changed, and a claim's
//! end destroys its session, so a late request revives nothing. Whoever tries first gets a free key.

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

use self::client::Client;
use self::layout::Subtree;
pub use self::url::ConsulUrl;
use self::wait::BlockingQuery;
use self::wait::queue::{POLL_INTERVAL, QueuePlace};
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Capabilities, ConnectionState, Features, Foreign, Inspection, Lack, Limits, Locking, OpRequest, Options, Outcome,
    StoreResult,
};
use crate::claim::{AcquireResult, ClaimId, Limit};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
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
    /// How long the last waiter may sleep.
    poll_interval: Duration,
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
        Self {
            client: Client::new(url.clone(), options, cancel),
            claims: HashMap::new(),
            unanswered: Duration::ZERO,
            poll_interval: POLL_INTERVAL,
        }
    }

    fn is_holding(&self) -> bool {
        self.claims.values().any(|state| state.is_granted)
    }

    /// Whether contenders are to send nothing for now.
    fn is_throttled(&self) -> bool {
        !self.client.throttle.left(BootInstant::now()).is_zero()
    }
}

impl Locking for Consul {
    fn name(&self) -> String {
        self.client.url.to_string()
    }

    fn features(&self) -> Features {
        let is_limited = self.client.url.limits_ttl();
        let locks = Capabilities {
            least_ttl: self.client.url.least_ttl,
            greatest_ttl: if is_limited { url::LONGEST_DELAY } else { timing::GREATEST_TTL },
            limits: Limits::ExclusiveAndPermits,
            ordered: false,
            grant_window: true,
            condemn: true,
            detached: true,
            remembers: false,
            replicas: false,
            other_hosts: true,
        };
        let why = "leases over 1m are not supported, since the key passes 1m after the holder's agent leaves; give a \
                   shorter --ttl, or ?node= (see: man rlock-consul)";
        Features { reasons: Vec::from_iter(is_limited.then(|| (Lack::LongTtl, why.into()))), ..Features::of(locks) }
    }

    fn connection(&self) -> ConnectionState {
        let http = &self.client.http;
        // A try on a new connection gets eight round trips, so this doubles it.
        let round_trip = http.round_trip().map(|measured| measured.max(self.unanswered / 4));
        ConnectionState { round_trip, is_up: http.is_up(), now_ms: wall_ms(), ..ConnectionState::default() }
    }

    fn scout(&self, keys: &[&Key]) -> Option<Scout> {
        Some(self.client.scout(self.client.url.dir(keys.last()?).ok()? + layout::LOCK))
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        Outcome::of(self.operate(request, deadline), self)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.wait_for_wake_up(claims, until)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Inspection> {
        if self.is_throttled() && self.claims.iter().any(|((other, _), state)| other == key && !state.is_granted) {
            return Err(self.client.over_limit());
        }
        inspect::key_status(&mut self.client, key, deadline)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        inspect::delete_foreign(&mut self.client, key, shown, deadline)
    }

    fn take_warning(&mut self) -> Option<String> {
        None
    }

    fn refresh_interval(&self, _position: usize, next_expiry: Option<Duration>) -> Duration {
        next_expiry.map_or(self.poll_interval, |expiry| expiry.min(self.poll_interval))
    }

    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        doctor::diagnose(self, request, request_timeout)
    }
}
