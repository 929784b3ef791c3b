//! The simulated server: the real locking logic for each key, its own clock, and the wake-ups of waiters.

use super::bug::Bug;
use crate::claim::{Applied, ClaimId, ClaimOptions, Memory, Op, State};
use crate::testing::claim;
use crate::testing::clock::{Clock, Time, nanos};
use crate::timing;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Up,
    /// Requests queue up until the server resumes.
    Frozen,
    /// Connections are refused.
    Down,
}

pub(crate) struct Server {
    pub(crate) clock: Clock,
    pub(crate) keys: Vec<State>,
    memories: Vec<Memory>,
    pub(crate) health: Health,
    bug: Option<Bug>,
    /// Per claim: when its undelivered wake-up expires.
    wake_ups: Vec<Option<Time>>,
    /// Per claim: the serial numbers of its waits that are blocked in BLPOP, oldest first, even on a dead connection.
    listeners: Vec<Vec<u64>>,
}

impl Server {
    pub(crate) fn new(clock: Clock, keys: usize, claims: usize, bug: Option<Bug>) -> Self {
        let wake_ups = vec![None; claims];
        let listeners = vec![Vec::new(); claims];
        let memories = vec![Memory::default(); keys];
        Self { clock, keys: vec![State::default(); keys], memories, health: Health::Up, bug, wake_ups, listeners }
    }

    pub(crate) fn now_ms(&self, now: Time) -> u64 {
        self.clock.wall_us(now) / 1000
    }

    /// Applies `op` by the locking rule, with the injected bug if it is a server bug.
    pub(crate) fn operate(&mut self, now: Time, key: usize, mut op: Op) -> Applied {
        let now_us = self.clock.wall_us(now);
        let state = &mut self.keys[key];
        let memory = &mut self.memories[key];
        match (self.bug, &mut op) {
            (Some(Bug::ReleaseOfAnybody), Op::Release { id, .. }) => {
                *id = state.holders.first().map_or(*id, |held| held.id);
            }
            (Some(Bug::SlotNotRestored), Op::Renew(renew)) => {
                renew.metadata = ClaimOptions::default().applied_to(&renew.metadata);
            }
            _ => {}
        }
        let applied = memory.apply(state, &op, now_us);
        match self.bug {
            Some(Bug::HeartbeatIgnored) => state.queue.iter_mut().for_each(|waiter| waiter.until_ms = now_us),
            Some(Bug::NoTombstone) => state.tombstones.clear(),
            Some(Bug::BuildForgotten) => memory.highest = None,
            Some(Bug::SlotUseForgotten) => memory.slots.clear(),
            _ => {}
        }
        applied
    }

    /// Pushes a wake-up for the claim `id`. If the claim is blocked in BLPOP, returns its index and the serial number
    /// of that wait.
    pub(crate) fn wake(&mut self, now: Time, id: ClaimId) -> Option<(usize, u64)> {
        if self.bug == Some(Bug::NoWakeUp) {
            return None;
        }
        let who = claim(id);
        if self.listeners[who].is_empty() {
            self.wake_ups[who] = Some(now + nanos(timing::WINDOW));
            return None;
        }
        Some((who, self.listeners[who].remove(0)))
    }

    /// Starts a BLPOP. Returns true if a wake-up was already pending.
    pub(crate) fn listen(&mut self, now: Time, who: usize, turn: u64) -> bool {
        let pending = self.wake_ups[who].take();
        if pending.is_some_and(|until| now < until) {
            return true;
        }
        self.listeners[who].push(turn);
        false
    }

    /// Ends a BLPOP. Returns false if it had already ended.
    pub(crate) fn unlisten(&mut self, who: usize, turn: u64) -> bool {
        let before = self.listeners[who].len();
        self.listeners[who].retain(|one| *one != turn);
        self.listeners[who].len() < before
    }

    /// Restarts the server, which closes every connection. If `loses`, also clears its data.
    pub(crate) fn restart(&mut self, loses: bool) {
        self.listeners.iter_mut().for_each(Vec::clear);
        if loses {
            self.keys.fill(State::default());
            self.memories.fill(Memory::default());
            self.wake_ups.fill(None);
        }
    }
}
