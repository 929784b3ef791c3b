//! A copy of a key's state, to which a dry run applies the locking rule. No clock, no I/O.

use std::time::Duration;

use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, Detail, Entry, HighestBuild, Limit, Memory, Op, OpResult, RenewRequest,
    State,
};
use crate::clock::ms;
use crate::lock::query::Answer;
use crate::store::{KeyStatus, Obstacle};
use crate::timing;

pub(super) struct KeyCopy {
    status: KeyStatus,
    state: State,
    memory: Memory,
    /// How much longer the store grants nothing, because it has restarted.
    grace: Option<Duration>,
}

/// What the store would answer to a run's first request.
pub(super) enum KeyAnswer {
    Granted,
    /// The key has room, but the store grants nothing for this much longer.
    Deferred(Duration),
    /// The claim with this metadata supersedes the run.
    Superseded(String),
    /// The key is busy. A run that waits would have this position, from 1.
    Behind(usize, Box<KeyStatus>),
}

impl KeyCopy {
    pub(super) fn new(status: KeyStatus, obstacles: Vec<Obstacle>) -> Self {
        let now_ms = status.now_ms;
        // The store has left out what has expired. What is overdue and still listed lasts as long as its processes.
        let live = |entry: &Entry| Entry { until_ms: now_ms + 1, ttl_ms: entry.ttl_ms.max(1), ..entry.clone() };
        let foreign = foreign_claim(now_ms);
        let holders = status.holders.iter().chain(status.foreign.iter().map(|_| &foreign)).map(live).collect();
        let queue = status.queue.iter().chain(status.foreign_queue.iter().map(|_| &foreign)).map(live).collect();

        let mut memory = Memory::default();
        let mut grace = None;
        for obstacle in obstacles {
            match obstacle {
                Obstacle::Grace(left) | Obstacle::PendingGrace(left) | Obstacle::SitOut(left) => grace = Some(left),
                Obstacle::Build(metadata, _) => memory.highest = Some(HighestBuild { metadata, at_ms: now_ms }),
                Obstacle::Replica => {}
            }
        }
        Self { status, state: State { holders, queue, ..State::default() }, memory, grace }
    }

    /// Whether the claim `id` holds the key, and may renew its lease.
    pub(super) fn is_held_by(&self, id: ClaimId) -> bool {
        self.status.holder(id).is_some() && !self.status.revoked.contains(&id)
    }

    /// Whether the run would hold the key beside others.
    pub(super) fn has_company(&self) -> bool {
        self.state.holders.len() > 1
    }

    pub(super) fn acquire(&mut self, request: AcquireRequest) -> KeyAnswer {
        let applied = self.memory.apply(&mut self.state, &Op::Acquire(request), self.status.now_ms * 1000);
        let position = match (applied.result, applied.detail) {
            (OpResult::Acquire(AcquireResult::Granted { .. }), _) => {
                return self.grace.map_or(KeyAnswer::Granted, KeyAnswer::Deferred);
            }
            (_, Some(Detail::Superseded(successor))) => return KeyAnswer::Superseded(successor),
            (OpResult::Acquire(AcquireResult::Waiting { position, .. }), _) => position,
            _ => 1,
        };

        let mut held = self.status.clone();
        if held.is_free() {
            // The request has passed the key to the first waiters.
            held.holders.clone_from(&self.state.holders);
        }
        KeyAnswer::Behind(position + held.unlisted_waiters.unwrap_or(0), Box::new(held))
    }

    /// Says that the claim `id` is about to start the `--supersede` build in `metadata`.
    pub(super) fn announce(&mut self, id: ClaimId, metadata: &str) -> Answer {
        let ttl_ms = ms(timing::LEAST_TTL);
        let request =
            RenewRequest { id, limit: Limit::EXCLUSIVE, ttl_ms, process: true, token: None, metadata: metadata.into() };
        let applied = self.memory.apply(&mut self.state, &Op::Renew(request), self.status.now_ms * 1000);
        Answer::of_announcement(&applied.result, applied.detail).unwrap_or(Answer::Successor(None))
    }
}

/// Stands for another program's holder or waiter, beside which nobody may hold.
fn foreign_claim(now_ms: u64) -> Entry {
    Entry {
        id: ClaimId::from_bits(0),
        limit: Limit::EXCLUSIVE,
        process: false,
        token: 0,
        since_ms: now_ms,
        until_ms: now_ms,
        ttl_ms: 0,
        metadata: String::new(),
    }
}
