//! Checks the simulator's invariants ("laws"). It uses the true time, the server's state and what each command really
//! does, never what a run believes. The simulation calls the `on_` methods, and each `require` is one law.

mod options;

use std::collections::BTreeMap;
use std::fmt::Arguments;

use super::plan::{Kind, Plan};
use super::server::Server;
use crate::claim::{ClaimOptions, Entry, Event, EventKind, Op, State};
use crate::testing;
use crate::testing::clock::{S, Time, seconds};

/// How long a key may stay free with a live waiter: 10 s for dead waiters to expire, 3 s for a grant to one of them to
/// lapse, and 1 s until the live waiter asks again, plus 1 % for clock drift.
const MAX_IDLE: Time = 14 * S + 14 * S / 100;
/// How much longer than [`MAX_IDLE`] a key may stay free if messages are lost: all of one waiter's tries may fail.
const LOSS_ALLOWANCE: Time = 4 * S;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Claim {
    key: usize,
    limit: u32,
    options: ClaimOptions,
    /// The slot that its command gets.
    pub(crate) slot: Option<u32>,
    /// When the command started, as long as it runs.
    running_since: Option<Time>,
    paused: bool,
    /// Whether the guarantees do not cover the claim: `force-release --now` removed it, or the store lost its data.
    exempt: bool,
    /// Revoked or removed by an operator.
    pub(crate) forced: bool,
    /// The claim's order of arrival in the queue, and the time of that arrival.
    queued: Option<(u64, Time)>,
    granted: bool,
    /// Whether the store has answered one of this claim's acquire requests with a grant.
    confirmed: bool,
    /// Whether the run was stopped, cut off, force-released or signalled, so that the checks of fair queueing skip it.
    pub(crate) disturbed: bool,
    killed: bool,
    exited: bool,
    release_sent: bool,
    release_arrived: bool,
    /// The token of another claim that was restored after a data loss, while this claim held the key.
    joined_by: u64,
    /// One of its messages arrives twice, which TCP would never allow.
    pub(crate) duplicated: bool,
}

impl Claim {
    fn is_live(&self) -> bool {
        !self.exited && !self.killed && !self.release_sent
    }

    fn deserves(&self, key: usize) -> bool {
        self.key == key && self.is_live() && !self.disturbed
    }
}

#[derive(Clone, Default)]
struct Key {
    /// The last token that the store granted.
    granted_token: u64,
    /// The last token that the store remembers.
    stored_token: u64,
    /// The last token that a command received.
    started_token: u64,
    /// When a holder that had taken up its grant last left, or a waiter last died.
    free_since: Time,
    /// When a hand-over began that has not started a command yet.
    released_at: Option<Time>,
    /// The highest build that has taken up a grant since the store last lost its data.
    highest_build: Option<u64>,
    /// The claim that last ran with each slot, since the store last lost its data.
    slot_users: BTreeMap<u32, usize>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) owners: u64,
    pub(crate) grants: u64,
    pub(crate) commands: u64,
    pub(crate) pauses: u64,
    pub(crate) resumes: u64,
    /// Commands that started or resumed with a slot.
    pub(crate) slots: u64,
    pub(crate) superseded: u64,
    /// Leases lost because no renewal succeeded in time.
    pub(crate) late: u64,
    pub(crate) gone: u64,
    pub(crate) revoked: u64,
    /// Waiters overtaken by a later arrival.
    pub(crate) passed: u64,
    /// Live waiters that lost their place because they were too late to take up a grant or to repeat their request.
    pub(crate) missed: u64,
    /// The number of hand-overs, each from a release to the start of a waiter's command.
    pub(crate) hand_overs: u64,
    pub(crate) hand_over_ns: u64,
    pub(crate) longest_idle: Time,
    /// Overlapping commands that were tolerated, because one claim was exempt from the guarantees.
    pub(crate) excused: u64,
    pub(crate) held_ns: u64,
    pub(crate) requests: u64,
    /// The number of requests to the store before the first hand-over was complete.
    pub(crate) early_requests: u64,
    pub(crate) events: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.owners += other.owners;
        self.grants += other.grants;
        self.commands += other.commands;
        self.pauses += other.pauses;
        self.resumes += other.resumes;
        self.slots += other.slots;
        self.superseded += other.superseded;
        self.late += other.late;
        self.gone += other.gone;
        self.revoked += other.revoked;
        self.passed += other.passed;
        self.missed += other.missed;
        self.hand_overs += other.hand_overs;
        self.hand_over_ns += other.hand_over_ns;
        self.longest_idle = self.longest_idle.max(other.longest_idle);
        self.excused += other.excused;
        self.held_ns += other.held_ns;
        self.requests += other.requests;
        self.early_requests += other.early_requests;
        self.events += other.events;
    }
}

#[derive(Default)]
pub(crate) struct Checker {
    pub(crate) now: Time,
    pub(crate) claims: Vec<Claim>,
    pub(crate) counts: Counts,
    /// The first invariant that was broken.
    pub(crate) broken: Option<String>,
    keys: Vec<Key>,
    /// No message is lost, so no waiter may be overtaken.
    is_strict: bool,
    max_idle: Time,
    last_rank: u64,
    outage_until: Time,
}

fn find(entries: &[Entry], claim: usize) -> Option<&Entry> {
    entries.iter().find(|entry| entry.id == testing::id(claim))
}

impl Checker {
    pub(crate) fn new(plan: &Plan) -> Self {
        let is_strict = plan.kind == Kind::Quiet && plan.lost_ppm == 0 && plan.extended_wait == 0;
        let claims = plan.owners.iter().map(|spec| Claim {
            key: spec.key,
            limit: spec.limit,
            options: spec.options,
            ..Claim::default()
        });
        Self {
            is_strict,
            max_idle: MAX_IDLE + 20 * (plan.latency + plan.extended_wait) + if is_strict { 0 } else { LOSS_ALLOWANCE },
            claims: claims.collect(),
            keys: vec![Key::default(); plan.keys],
            counts: Counts { owners: plan.owners.len() as u64, ..Counts::default() },
            ..Self::default()
        }
    }

    pub(crate) fn require(&mut self, holds: bool, otherwise: Arguments) {
        if !holds {
            self.broken.get_or_insert_with(|| format!("{:.6} s: {otherwise}", seconds(self.now)));
        }
    }
}

/// Checks of what the server does.
impl Checker {
    /// Checks the effects of `op`, which the server has applied for claim `by` to the state `old`.
    pub(crate) fn on_op(&mut self, server: &Server, by: usize, op: &Op, old: &State, events: &[Event]) {
        let key = self.claims[by].key;
        let state = &server.keys[key];
        let is_release = matches!(op, Op::Release { .. });
        self.check_removals(server, by, op, old);
        self.check_queue(&state.queue, server.now_ms(self.now));
        for event in events {
            let at = testing::claim(event.entry.id);
            match event.what {
                EventKind::Acquired | EventKind::Served => self.check_grant(at, &event.entry),
                EventKind::Restored => {
                    self.check_restore(at, event.entry.token, state.queue.len());
                    for held in state.holders.iter().filter(|held| held.id != event.entry.id) {
                        self.claims[testing::claim(held.id)].joined_by = event.entry.token;
                    }
                }
                EventKind::Lost => self.count_if_missed(at),
                _ => {}
            }
            if is_release && event.what == EventKind::Served {
                self.keys[key].released_at = Some(self.now);
            }
        }
        self.claims[by].release_arrived |= is_release;
        // Exempt the claim from the guarantees again when `force-release --now` reaches the server. Restoring the claim
        // after a data loss may have cleared `exempt` while that request was in flight.
        self.claims[by].exempt |= is_release && self.claims[by].forced && !self.claims[by].release_sent;
        if matches!(op, Op::Acquire(_)) && find(&state.queue, by).is_some() {
            self.last_rank += 1;
            self.claims[by].queued.get_or_insert((self.last_rank, self.now));
        }
    }

    /// Checks, after any reply about `key`, that every running command's claim is still a holder, unless it is exempt.
    pub(crate) fn on_reply(&mut self, state: &State, key: usize) {
        for at in 0..self.claims.len() {
            let claim = &self.claims[at];
            if claim.key == key && claim.running_since.is_some() && !claim.exempt {
                let holds = find(&state.holders, at).is_some();
                self.require(holds, format_args!("the command of {at} runs without a lease"));
            }
        }
    }

    /// Checks that a claim was removed only by expiry, by an operation on itself, or by being superseded.
    fn check_removals(&mut self, server: &Server, by: usize, op: &Op, old: &State) {
        let key = self.claims[by].key;
        let now_ms = server.now_ms(self.now);
        let state = &server.keys[key];
        let lacks = |entries: &[Entry], old: &Entry| entries.iter().all(|entry| entry.id != old.id);
        let removes = matches!(op, Op::Release { .. } | Op::Revoke { .. });
        for holder in old.holders.iter().filter(|old| lacks(&state.holders, old)) {
            let at = testing::claim(holder.id);
            let expired = holder.until_ms <= now_ms;
            self.require(expired || removes && at == by, format_args!("holder {at} was removed by {op:?} of {by}"));
            if self.claims[at].confirmed {
                let ended = if expired { server.clock.when_wall_ms(holder.until_ms).min(self.now) } else { self.now };
                self.keys[key].free_since = self.keys[key].free_since.max(ended);
            }
        }
        let removes = removes || matches!(op, Op::Acquire(ask) if !ask.wait);
        // Waiters keep their order, which saves a search for each of them.
        let mut kept = state.queue.iter().peekable();
        let moved = old.queue.iter().filter(|old| kept.next_if(|new| new.id == old.id).is_none());
        for waiter in moved.filter(|old| lacks(&state.holders, old) && lacks(&state.queue, old)) {
            let at = testing::claim(waiter.id);
            if waiter.until_ms <= now_ms {
                self.count_if_missed(at);
            } else if matches!(op, Op::Acquire(_)) && self.may_displace(by, at) {
                self.claims[at].disturbed = true;
            } else {
                self.require(removes && at == by, format_args!("waiter {at} was removed by {op:?} of {by}"));
            }
        }
    }

    fn count_if_missed(&mut self, at: usize) {
        self.counts.missed += u64::from(self.claims[at].is_live() && !self.claims[at].confirmed);
    }

    fn check_restore(&mut self, at: usize, token: u64, waiters: usize) {
        let key = &mut self.keys[self.claims[at].key];
        let last = std::mem::replace(&mut key.stored_token, token);
        self.claims[at].exempt = false;
        self.require(token >= last, format_args!("{at} was restored with token {token} after {last}"));
        self.require(waiters == 0, format_args!("{at} was restored ahead of {waiters} waiters"));
    }

    fn check_grant(&mut self, at: usize, entry: &Entry) {
        let Claim { key, exited, release_sent, release_arrived, duplicated, .. } = self.claims[at];
        self.counts.grants += 1;
        self.claims[at].granted = true;
        self.check_build(at);
        if entry.limit.is_exclusive() {
            self.keys[key].stored_token = entry.token;
            let last = std::mem::replace(&mut self.keys[key].granted_token, entry.token);
            self.require(entry.token > last, format_args!("token {} of {at} is not above {last}", entry.token));
        }
        let is_unavoidable = (release_sent || duplicated) && !release_arrived;
        self.require(!exited || is_unavoidable, format_args!("{at} got the key after its run ended"));
        let waiters = self.claims.iter().filter(|other| other.deserves(key) && !other.granted);
        let place = |claim: &Claim| (!claim.options.next, claim.queued.map_or(u64::MAX, |(rank, _)| rank));
        let passed = waiters.filter(|other| other.queued.is_some() && place(other) < place(&self.claims[at]));
        let passed = passed.count() as u64;
        self.counts.passed += passed;
        self.require(passed == 0 || !self.is_strict, format_args!("{at} overtook {passed} earlier waiters"));
    }

    /// Checks how long the key was idle, when claim `at` gets a grant in reply to its own request.
    pub(crate) fn on_confirm(&mut self, state: &State, at: usize) {
        let Claim { key, confirmed, .. } = self.claims[at];
        let was_idle = !confirmed && state.holders.iter().all(|held| !self.claims[testing::claim(held.id)].confirmed);
        let waiters = self.claims.iter().filter(|claim| claim.deserves(key) && !claim.confirmed);
        if was_idle && let Some((_, first)) = waiters.filter_map(|claim| claim.queued).min() {
            let idle = self.now.saturating_sub(self.keys[key].free_since.max(first).max(self.outage_until));
            self.counts.longest_idle = self.counts.longest_idle.max(idle);
            self.require(idle <= self.max_idle, format_args!("a wanted key was free for {:.3} s", seconds(idle)));
        }
        self.claims[at].confirmed = true;
        self.keys[key].highest_build = self.keys[key].highest_build.max(self.claims[at].options.build);
    }

    /// Checks at the end of the simulation that every run has ended and all server state expires.
    pub(crate) fn on_end(&mut self, server: &mut Server) {
        // Advance a day, which outlasts the longest lease and the store's memory of ended claims.
        let end_us = server.clock.wall_us(self.now + 24 * 3600 * S);
        for state in &mut server.keys {
            state.at(end_us).serve();
            // Advance another 10 s, since a waiter that was just granted the key still has time to take it up.
            state.at(end_us + 10_000_000).serve();
            let is_empty = state.holders.is_empty() && state.queue.is_empty() && state.tombstones.is_empty();
            self.require(is_empty, format_args!("something never expires: {state:?}"));
        }
        for at in 0..self.claims.len() {
            self.require(self.claims[at].exited || self.claims[at].killed, format_args!("the run of {at} never ended"));
        }
    }
}

/// Checks of what the simulated runs and their commands do.
impl Checker {
    pub(crate) fn on_send(&mut self, by: usize, op: &Op) {
        let is_reuse = self.claims[by].release_sent && matches!(op, Op::Acquire(_) | Op::Renew(_));
        self.require(!is_reuse, format_args!("{by} uses its id after its release: {op:?}"));
        self.claims[by].release_sent |= matches!(op, Op::Release { .. });
    }

    /// Checks that the `deadline` by which run `at` stops its command is no later than its lease's expiry on the
    /// server.
    pub(crate) fn on_deadline(&mut self, at: usize, deadline: Time, server: &Server) {
        let Claim { key, exempt, release_sent, .. } = self.claims[at];
        let expiry = find(&server.keys[key].holders, at).map_or(0, |held| server.clock.when_wall_ms(held.until_ms));
        let is_moot = exempt || release_sent || deadline <= self.now;
        self.require(is_moot || deadline <= expiry, format_args!("{at} has a deadline later than its lease"));
    }

    pub(crate) fn on_command_start(&mut self, at: usize, token: u64) {
        let Claim { key, limit, exempt, .. } = self.claims[at];
        self.counts.commands += 1;
        self.claims[at].running_since = Some(self.now);
        if let Some(since) = self.keys[key].released_at.take() {
            if self.counts.hand_overs == 0 {
                self.counts.early_requests = self.counts.requests;
            }
            self.counts.hand_overs += 1;
            self.counts.hand_over_ns += self.now - since;
        }
        let running = self.claims.iter().filter(|claim| claim.key == key && claim.running_since.is_some());
        let all: Vec<_> = running.clone().map(|claim| claim.limit).collect();
        let covered: Vec<_> = running.filter(|claim| !claim.exempt).map(|claim| claim.limit).collect();
        let fit = |limits: &[u32]| limits.iter().all(|&limit| limit == 0 || limits.len() <= limit as usize);
        self.require(fit(&covered), format_args!("the command of {at} is one too many for the limits {covered:?}"));
        self.check_slot(at, false);
        self.counts.excused += u64::from(fit(&covered) && !fit(&all));
        if limit == 1 && !exempt {
            let last = std::mem::replace(&mut self.keys[key].started_token, token);
            self.require(token > last, format_args!("the command of {at} has token {token} after {last}"));
        }
    }

    pub(crate) fn on_command_end(&mut self, at: usize, server: &Server) {
        let was_paused = std::mem::take(&mut self.claims[at].paused);
        if !was_paused {
            self.counts.held_ns += self.now - self.claims[at].running_since.take().expect("a running command");
            self.require_lease(at, server, "died");
        }
    }

    pub(crate) fn on_pause(&mut self, at: usize, server: &Server) {
        self.counts.pauses += 1;
        self.require_lease(at, server, "stopped");
        self.on_command_end(at, server);
        self.claims[at].paused = true;
    }

    pub(crate) fn on_resume(&mut self, at: usize, token: u64, server: &Server) {
        let Claim { key, exempt, .. } = self.claims[at];
        self.counts.resumes += 1;
        self.claims[at].paused = false;
        self.claims[at].running_since = Some(self.now);
        self.require_lease(at, server, "resumed");
        self.check_slot(at, true);
        let last = self.keys[key].stored_token;
        let is_latest = token >= last || self.claims[at].joined_by == last;
        self.require(is_latest || exempt, format_args!("{at} resumed with token {token} after {last}"));
    }

    /// Checks that claim `at` still holds its lease. `done` says what its command just did, for the failure message.
    pub(crate) fn require_lease(&mut self, at: usize, server: &Server, done: &str) {
        let Claim { key, exempt, .. } = self.claims[at];
        // Compare the expiry time, since a frozen server still lists expired holders.
        let holds = find(&server.keys[key].holders, at).is_some_and(|held| held.until_ms > server.now_ms(self.now));
        self.require(holds || exempt, format_args!("the command of {at} {done} after its lease"));
    }

    pub(crate) fn on_exit(&mut self, at: usize) {
        self.claims[at].exited = true;
        self.require(
            self.claims[at].running_since.is_none() && !self.claims[at].paused,
            format_args!("{at} exited before its command"),
        );
    }
}

/// Handlers of injected faults, which relax the checks that each fault makes inapplicable.
impl Checker {
    pub(crate) fn on_outage(&mut self, until: Time) {
        self.outage_until = self.outage_until.max(until);
    }

    pub(crate) fn on_data_loss(&mut self, server: &Server) {
        for key in &mut self.keys {
            key.free_since = self.now;
            key.stored_token = 0;
            key.highest_build = None;
            key.slot_users.clear();
        }
        for (at, claim) in self.claims.iter_mut().enumerate() {
            claim.exempt |= find(&server.keys[claim.key].holders, at).is_some();
            // The server also loses its queue, and its memory of which claims were released.
            claim.queued = None;
            claim.release_arrived = false;
        }
    }

    pub(crate) fn on_force(&mut self, at: usize, at_once: bool) {
        let claim = &mut self.claims[at];
        claim.forced = true;
        claim.disturbed = true;
        claim.exempt |= at_once;
    }

    pub(crate) fn on_kill(&mut self, at: usize) {
        self.claims[at].killed = true;
        if !self.claims[at].confirmed {
            self.keys[self.claims[at].key].free_since = self.now;
        }
    }
}
