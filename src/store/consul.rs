//! Consul, with the sessions and keys of `consul lock`, so that each excludes the other.
//!
//! A session is the lease. Every write is a transaction that fails if what it was decided on has changed, and a claim's
//! end destroys its session, so a late request revives nothing. Whoever asks first gets a free key.

mod api;
mod examine;
mod layout;
mod lineup;
mod looking;
mod ops;
mod site;
mod wait;

use std::collections::HashMap;
use std::time::Duration;

use self::api::Agent;
use self::layout::Subtree;
use self::lineup::LineupPlace;
pub use self::site::ConsulUrl;
use self::wait::BlockingQuery;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Capabilities, ClaimOutcome, ConnectionState, Foreign, KeyStatus, Limits, Options, Requirement, SearchEvent, Store,
    StoreResult,
};
use crate::claim::{ClaimId, Limit, Op, OpResult};
use crate::clock::{BootInstant, wall_ms};
use crate::history::{LogEntry, RunResult};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::timing;

#[doc(hidden)]
pub use crate::compat::in_consul::*;

/// The store.
struct Consul {
    agent: Agent,
    claims: HashMap<(Key, ClaimId), ClaimState>,
    /// How long the last ask went unanswered. An ask takes several requests, and a crowd that retries a slow server
    /// with the same timeout never gets through.
    unanswered: Duration,
}

/// What this process remembers of a claim between operations.
#[derive(Default)]
struct ClaimState {
    /// Its session, and an instant no later than that session's last renewal.
    session: Option<(String, BootInstant)>,
    /// Whether one of its transactions went unanswered, and so may still arrive.
    has_stray: bool,
    /// The limit that it asks for, while it waits.
    awaits: Option<Limit>,
    /// The last known state, which saves the next write its read.
    guess: Option<Subtree>,
    /// The prefix and the index of that state, for the next blocking query.
    seen: Option<(String, u64)>,
    /// The index of `.lock` in the last known state, which moves when holders come and go.
    lock_index: Option<u64>,
    lineup: LineupPlace,
    query: Option<BlockingQuery>,
}

impl ClaimState {
    fn saw(&mut self, tree: &Subtree) {
        self.seen = Some((tree.extent(), tree.index));
        self.lock_index = tree.lock().map(|lock| lock.modify_index);
        self.guess = tree.is_complete().then(|| tree.clone());
    }
}

impl Consul {
    fn new(site: &ConsulUrl, options: &Options, cancel: &Cancel) -> Self {
        Self { agent: Agent::new(site.clone(), options, cancel), claims: HashMap::new(), unanswered: Duration::ZERO }
    }
}

impl Store for Consul {
    fn name(&self) -> String {
        self.agent.site.to_string()
    }

    fn can(&self) -> Capabilities {
        Capabilities {
            least_ttl: self.agent.site.least_ttl,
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

    fn refusal(&self, wanted: Requirement) -> Option<String> {
        let objection = if let Requirement::Claim { ttl, .. } = wanted { self.agent.site.objection(ttl) } else { None };
        objection.or_else(|| self.can().refusal(wanted))
    }

    fn line(&self) -> ConnectionState {
        let http = &self.agent.http;
        // A try on a new connection gets eight round trips, so this doubles it.
        let round_trip = http.round_trip().map(|measured| measured.max(self.unanswered / 4));
        ConnectionState { round_trip, is_up: http.is_up(), now_ms: wall_ms(), ..ConnectionState::default() }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: BootInstant) -> StoreResult<OpResult> {
        self.carry_out(key, op, false, by)
    }

    fn obey_noted(&mut self, key: &Key, op: &Op, note: Option<&LogEntry>, by: BootInstant) -> StoreResult<OpResult> {
        self.carry_out(key, op, note.is_some_and(|note| note.result == Some(RunResult::Released)), by)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_change(claims, until)
    }

    fn look(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        looking::look(&mut self.agent, key, by)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        looking::search(&mut self.agent, pattern, step, each)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, by: BootInstant) -> StoreResult<bool> {
        looking::remove_foreign(&mut self.agent, key, shown, by)
    }

    fn retrace(
        &mut self,
        key: &Key,
        id: ClaimId,
        grant: Option<(Limit, u64)>,
        by: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        looking::retrace(&mut self.agent, key, id, grant, by)
    }

    fn rest(&self, _position: usize, lapse: Option<Duration>) -> Duration {
        lapse.unwrap_or(lineup::REST)
    }

    fn examine(&mut self, exam: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        examine::examine(self, exam, step)
    }
}
