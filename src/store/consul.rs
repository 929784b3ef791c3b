//! Consul, with the sessions and keys of `consul lock`, so that each excludes the other.
//!
//! A session is the lease. Every write is a transaction that fails if what it was decided on has changed, and a claim's
//! end destroys its session, so a late request revives nothing. Whoever tries first gets a free key.
//!
//! The token is the `ModifyIndex` of `KEY/.lock` at the grant. Consul's servers reveal no clock, so the times in
//! `inspect` and the end of `--hold-at-least` use the hosts' clocks; exclusion does not. To `consul lock`, a key kept
//! by `--hold-at-least` stays held twice as long, and for at least 20 seconds.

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

use self::client::Client;
use self::layout::Subtree;
pub(crate) use self::url::ConsulUrl;
use self::wait::BlockingQuery;
use self::wait::queue::{POLL_INTERVAL, QueuePlace};
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    ConnectionState, Features, Foreign, KeyStatus, Limits, Locking, MissingFeature, OpRequest, Options, Outcome,
    StoreResult,
};
use crate::claim::{AcquireResult, ClaimId, Limit};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::timing;

/// The Consul store: a client, and the state of this process's claims.
struct Consul {
    client: Client,
    claims: HashMap<(Key, ClaimId), ClaimState>,
    /// How long the last acquire went unanswered, which lengthens the next timeout. An acquire takes several requests,
    /// and many clients that retry a slow server with the same timeout would never get through.
    unanswered: Duration,
    /// How long the most recent waiter may sleep before its next acquire request.
    poll_interval: Duration,
    /// When the current batch began. Its renewals store this time, so that their replays make the same requests.
    batch_began_ms: Option<u64>,
}

/// What this process remembers of a claim between operations.
#[derive(Default)]
struct ClaimState {
    /// The claim's session ID, and an instant no later than the session's last renewal.
    session: Option<(String, BootInstant)>,
    /// Whether a transaction for the claim got no reply, and so may still be applied.
    has_unanswered_request: bool,
    /// The holder limit that the claim requests, or `None` unless it is waiting.
    awaits: Option<Limit>,
    /// The claim's last `Waiting` result, which is returned again while the agent rate-limits requests.
    last_wait: Option<AcquireResult>,
    is_granted: bool,
    /// The key's last known state, which saves a read before the next write.
    cached: Option<Subtree>,
    /// The prefix and the index of the key's last known state, for the next blocking query.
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
            batch_began_ms: None,
        }
    }

    fn is_holding(&self) -> bool {
        self.claims.values().any(|state| state.is_granted)
    }

    /// Whether claims that do not hold must back off, because the agent has replied with HTTP 429.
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
        let why = "leases over 1m are not supported, since the key passes 1m after the holder's agent leaves; give a \
                   shorter --ttl, or ?node= (see: man rlock-consul)";
        Features {
            least_ttl: self.client.url.least_ttl,
            greatest_ttl: if is_limited { url::LONGEST_DELAY } else { timing::GREATEST_TTL },
            limits: Limits::ExclusiveAndPermits,
            ordered: false,
            grant_window: true,
            reasons: Vec::from_iter(is_limited.then(|| (MissingFeature::LongTtl, why.into()))),
            ..Features::plain()
        }
    }

    fn connection(&self) -> ConnectionState {
        let http = &self.client.http;
        // Inflate the round trip after a timeout: a retry is allowed eight round trips, so it gets twice the time.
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
        self.await_wake_up(claims, until)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        if self.is_throttled() && self.claims.iter().any(|((other, _), state)| other == key && !state.is_granted) {
            return Err(self.client.over_limit());
        }
        inspect::key_status(&mut self.client, key, deadline)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        inspect::delete_foreign(&mut self.client, key, shown, deadline)
    }

    fn check_acquire(&mut self, key: &Key, limit: Limit, deadline: BootInstant) -> StoreResult<()> {
        self.client.check_limit(key, limit, deadline)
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
