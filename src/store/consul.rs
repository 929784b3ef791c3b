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
pub use self::site::Datacenter;
use self::wait::BlockingQuery;
use super::exam::{Checkup, Exam};
use super::{Aftermath, Can, Find, Foreign, Limits, Line, Look, Options, Reply, Store, Wanted};
use crate::claim::{ClaimId, Limit, Op, Said};
use crate::clock::{Boot, wall_ms};
use crate::key::Key;
use crate::log::{LogEntry, RunResult};
use crate::net::cancel::Cancel;
use crate::timing;

/// The store.
struct Consul {
    agent: Agent,
    claims: HashMap<(Key, ClaimId), ClaimMemory>,
    /// How long the last ask went unanswered. An ask takes several requests, and a crowd that retries a slow server
    /// with the same timeout never gets through.
    unanswered: Duration,
}

/// What this process remembers of a claim between operations.
#[derive(Default)]
struct ClaimMemory {
    /// Its session, and an instant no later than that session's last renewal.
    session: Option<(String, Boot)>,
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

impl ClaimMemory {
    fn saw(&mut self, tree: &Subtree) {
        self.seen = Some((tree.extent(), tree.index));
        self.lock_index = tree.lock().map(|lock| lock.modify_index);
        self.guess = tree.is_complete().then(|| tree.clone());
    }
}

impl Consul {
    fn new(site: &Datacenter, options: &Options, cancel: &Cancel) -> Self {
        Self { agent: Agent::new(site.clone(), options, cancel), claims: HashMap::new(), unanswered: Duration::ZERO }
    }
}

impl Store for Consul {
    fn name(&self) -> String {
        self.agent.site.to_string()
    }

    fn can(&self) -> Can {
        Can {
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

    fn refusal(&self, wanted: Wanted) -> Option<String> {
        let objection = if let Wanted::Claim { ttl, .. } = wanted { self.agent.site.objection(ttl) } else { None };
        objection.or_else(|| self.can().refusal(wanted))
    }

    fn line(&self) -> Line {
        let http = &self.agent.http;
        // A try on a new connection gets eight round trips, so this doubles it.
        let round_trip = http.round_trip().map(|measured| measured.max(self.unanswered / 4));
        Line { round_trip, is_up: http.is_up(), now_ms: wall_ms(), ..Line::default() }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: Boot) -> Reply<Said> {
        self.carry_out(key, op, false, by)
    }

    fn obey_noted(&mut self, key: &Key, op: &Op, note: Option<&LogEntry>, by: Boot) -> Reply<Said> {
        self.carry_out(key, op, note.is_some_and(|note| note.result == Some(RunResult::Released)), by)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: Boot) -> Reply<Option<ClaimId>> {
        self.await_change(claims, until)
    }

    fn look(&mut self, key: &Key, by: Boot) -> Reply<Look> {
        looking::look(&mut self.agent, key, by)
    }

    fn search(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Find) -> bool) -> Reply<()> {
        looking::search(&mut self.agent, pattern.unwrap_or("*"), step, each)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, by: Boot) -> Reply<bool> {
        looking::remove_foreign(&mut self.agent, key, shown, by)
    }

    fn retrace(&mut self, key: &Key, id: ClaimId, grant: Option<(Limit, u64)>, by: Boot) -> Reply<Option<Aftermath>> {
        looking::retrace(&mut self.agent, key, id, grant, by)
    }

    fn rest(&self, _position: usize, lapse: Option<Duration>) -> Duration {
        lapse.unwrap_or(lineup::REST)
    }

    fn examine(&mut self, exam: &Exam, step: Duration) -> Reply<Checkup> {
        examine::examine(self, exam, step)
    }
}
