//! Generates a random history of one key, with the reply and the state that the locking rule expects after each
//! operation.

use std::collections::BTreeMap;

use kit::Random;
use redis::Cmd;

use super::interference::{FOREIGN, Interference, NEVER};
use super::readback::{self, Snapshot};
use crate::claim::{
    AcquireRequest, AcquireResult, AmendRequest, Applied, ClaimId, ClaimOptions, Detail, Entry, Event, EventKind,
    Limit, Memory, Op, OpResult, RenewRequest, RenewResult, State,
};
use crate::key::Key;

/// Clients per key: more than the eight holders that a reply shows.
const CLIENTS: usize = 16;

/// One operation, what precedes it on the server, and its expected result.
pub(crate) struct Step {
    pub(crate) label: String,
    /// Other clients' commands just before the operation.
    pub(crate) before: Vec<Cmd>,
    /// Whether expired keys are deleted first, as the server may do at any time.
    pub(crate) expire: bool,
    pub(crate) op: Op,
    pub(crate) result: OpResult,
    pub(crate) detail: Option<Detail>,
    pub(crate) seen: Snapshot,
    /// The claims that this operation wakes.
    pub(crate) fresh: Vec<ClaimId>,
}

/// A claim as its client knows it.
#[derive(Clone, Copy)]
struct Client {
    id: ClaimId,
    limit: Limit,
    token: Option<u64>,
    options: ClaimOptions,
}

impl Client {
    fn random(limits: &[u32], has_options: bool, rng: &mut Random) -> Self {
        let bits = u128::from(rng.bits()) << 64 | u128::from(rng.bits());
        let options = if has_options { crate::testing::random_options(rng) } else { ClaimOptions::default() };
        Self { id: ClaimId::from_bits(bits), limit: Limit::of(rng.pick(limits)), token: None, options }
    }
}

/// One key and its clients.
pub(crate) struct KeyModel {
    pub(crate) key: Key,
    limits: &'static [u32],
    /// Whether few claims leave, so that many hold at once.
    calm: bool,
    has_options: bool,
    state: State,
    memory: Memory,
    clients: Vec<Client>,
    /// The expected length of each wake list.
    wakes: BTreeMap<ClaimId, u64>,
}

impl KeyModel {
    pub(crate) fn new(key: &str, limits: &'static [u32], calm: bool, rng: &mut Random) -> Self {
        let has_options = rng.percent(60);
        let clients = (0..CLIENTS).map(|_| Client::random(limits, has_options, rng)).collect();
        Self {
            key: Key::parse(key).unwrap(),
            limits,
            calm,
            has_options,
            state: State::default(),
            memory: Memory::default(),
            clients,
            wakes: BTreeMap::new(),
        }
    }

    /// The next expiry of a lease, a heartbeat or a tombstone.
    pub(crate) fn next_end(&self, now_ms: u64) -> Option<u64> {
        let entries = self.state.holders.iter().chain(&self.state.queue).map(|entry| entry.until_ms);
        let tombstones = self.state.tombstones.iter().map(|tombstone| tombstone.until_ms);
        entries.chain(tombstones).filter(|end| *end > now_ms && *end < NEVER).min()
    }

    /// The claims whose wake lists are checked.
    pub(crate) fn ids(&self) -> Vec<ClaimId> {
        let mut ids: Vec<_> = self.clients.iter().map(|client| client.id).chain(self.wakes.keys().copied()).collect();
        ids.sort();
        ids.dedup();
        ids
    }

    /// Clears the claim's expected wake list, as a woken client would.
    pub(crate) fn take_wake(&mut self, id: ClaimId) {
        self.wakes.remove(&id);
    }

    /// The next operation, at `now_us`.
    pub(crate) fn step(&mut self, now_us: u64, rng: &mut Random) -> Step {
        let now = now_us / 1000;
        let expire = self.foreign().is_some_and(|held| held.until_ms <= now) || rng.percent(40);
        let interference = rng.percent(if self.calm { 3 } else { 12 }).then(|| Interference::random(now, rng));
        let mut before = vec![];
        if (expire || interference.is_some()) && self.state.holders.iter().all(|held| held.until_ms <= now) {
            self.state.holders.clear();
            // Delete the expired key first: on a real clock, the interfering client would find it gone.
            before.extend(interference.map(|_| Cmd::del(self.key.as_str())));
        }
        if let Some(interference) = interference {
            interference.apply(&mut self.state);
            before.extend(interference.commands(&self.key, rng));
        }
        let previous = self.state.clone();
        let (op, Applied { result, detail, events, displaced }) = self.operation(self.choose(rng), now_us, rng);
        let mut fresh = self.wake(&previous, &op, &events, displaced, now);
        // `Op::Finish` keeps the key after the command, and logs the lease's future end at once. On a revoked claim it
        // is a plain release.
        let finished = matches!((&op, &result), (Op::Finish { .. }, OpResult::Renew(RenewResult::Renewed { .. })));
        let end = |state: &State| state.holders.iter().find(|held| held.id == op.id()).map(|held| held.until_ms);
        // A holder with a process is first cut to one ttl if the clock was set back.
        let before_ms = previous.holders.iter().find(|held| held.id == op.id());
        let before_ms = before_ms.map(|it| if it.process { it.until_ms.min(now + it.ttl_ms) } else { it.until_ms });
        let is_cut = matches!(op, Op::Amend(_)) && end(&self.state).zip(before_ms).is_some_and(|(new, old)| new < old);
        fresh.extend(self.alert(op.id(), &events, now, finished || is_cut));
        let seen = self.seen(&events, now, finished);
        let label = format!("{now_us} {}: expire {expire}, {interference:?}, {op:?} -> {result:?}", self.key);
        Step { label, before, expire, op, result: shown(result), detail, seen, fresh }
    }

    fn foreign(&self) -> Option<&Entry> {
        self.state.holders.iter().find(|held| held.id == FOREIGN)
    }

    /// Picks a random client's index, favouring clients that hold or wait.
    fn choose(&self, rng: &mut Random) -> usize {
        let known = self.state.holders.iter().chain(&self.state.queue).map(|entry| entry.id);
        let known: Vec<_> = known.filter_map(|id| self.clients.iter().position(|client| client.id == id)).collect();
        if known.is_empty() || rng.percent(40) { rng.index(CLIENTS) } else { rng.pick(&known) }
    }

    fn operation(&mut self, at: usize, now_us: u64, rng: &mut Random) -> (Op, Applied) {
        let Client { id, limit, token, options } = self.clients[at];
        let ttl_ms = rng.pick(&[2000, 2500, 5000, 30_000]);
        let process = rng.percent(75);
        let owner = rng.pick(&["", r#""host":"db1","pid":4121"#, r#""host":"a, \"b\"}","label":"ü""#]);
        let last = self.state.last_token;
        let reach_ms = if rng.percent(50) { 0 } else { ttl_ms };
        let op = match rng.below(if self.calm { 78 } else { 100 }) {
            0..50 => {
                let metadata = ClaimOptions { slot: None, ..options }.applied_to(owner);
                Op::Acquire(AcquireRequest { id, limit, ttl_ms, process, wait: rng.percent(75), metadata })
            }
            50..55 => {
                let held = self.state.holders.iter().find(|held| held.id == id);
                let expected = held.filter(|_| rng.percent(80)).map_or(owner.into(), |held| held.metadata.clone());
                let metadata = ClaimOptions::of(&expected).applied_to(rng.pick(&["", r#""pid":7,"label":"é""#]));
                let lease_ms = rng.pick(&[None, Some(2000), Some(60_000)]);
                Op::Amend(AmendRequest { id, expected, metadata, lease_ms })
            }
            55..75 => {
                let any = rng.pick(&[None, Some(last), Some(last.saturating_sub(1)), Some(last + 1000)]);
                let token = if rng.percent(60) { token } else { any };
                Op::Renew(RenewRequest { id, limit, ttl_ms, process, token, metadata: options.applied_to(owner) })
            }
            75..87 => Op::Release { id, ttl_ms: reach_ms },
            87..94 => Op::Finish { id, left_ms: rng.pick(&[0, 1, 500, 4000, 40_000]), ttl_ms: reach_ms },
            _ => Op::Revoke { id, ttl_ms: reach_ms },
        };
        let applied = self.memory.apply(&mut self.state, &op, now_us);
        if let OpResult::Acquire(AcquireResult::Granted { token, .. }) = applied.result {
            self.clients[at].token = Some(token);
        }
        if let Some(Detail::Slot(slot)) = applied.detail {
            self.clients[at].options.slot.get_or_insert(slot);
        }
        let over = matches!(
            applied.result,
            OpResult::Acquire(AcquireResult::Gone) | OpResult::Renew(RenewResult::Gone) | OpResult::Release(_)
        );
        // Sometimes replace the claim, mostly after it has ended. An ended claim that stays sends late requests.
        if rng.percent(if over { 50 } else { 2 }) {
            self.clients[at] = Client::random(self.limits, self.has_options, rng);
        }
        (op, applied)
    }

    /// Updates the expected wake lists after `op`, and returns the claims that it woke.
    fn wake(&mut self, previous: &State, op: &Op, events: &[Event], displaced: Vec<ClaimId>, now: u64) -> Vec<ClaimId> {
        let id = op.id();
        // Joining the queue deletes the claim's wake list. A claim that displaces another may be served at once.
        let is_new = |waiter: &Entry| waiter.id == id && waiter.since_ms == now;
        let served = events.iter().filter(|event| event.what == EventKind::Served).map(|event| &event.entry);
        if self.state.queue.iter().chain(served).any(is_new) && !previous.queue.iter().any(is_new) {
            self.wakes.remove(&id);
        }
        let woken = events.iter().filter(|event| matches!(event.what, EventKind::Served | EventKind::Revoked));
        let mut fresh: Vec<_> = woken.map(|event| event.entry.id).chain(displaced).collect();
        for id in &fresh {
            *self.wakes.entry(*id).or_default() += 1;
        }
        // A release deletes the wake list, unless the claim was revoked and still needs that wake-up.
        let is_revoked = previous.tombstones.iter().any(|it| it.id == id && it.revoked && it.until_ms > now);
        if matches!(op, Op::Release { .. }) && !is_revoked {
            self.wakes.remove(&id);
            fresh.retain(|woken| *woken != id);
        }
        fresh
    }

    /// Models the script's `alert_waiters`, and returns the claims woken. A shortened lease wakes the first waiter.
    /// That or a hand-over also wakes any of the first three waiters that has waited for 30 s.
    fn alert(&mut self, sender: ClaimId, events: &[Event], now: u64, is_cut: bool) -> Vec<ClaimId> {
        let has_changed = is_cut || events.iter().any(|event| event.what == EventKind::Served);
        let mut woken = Vec::new();
        for (at, waiter) in self.state.queue.iter().enumerate().take(3) {
            let is_long_wait = now.saturating_sub(waiter.since_ms) >= 30_000;
            if waiter.id != sender && (is_cut && at == 0 || has_changed && is_long_wait) {
                *self.wakes.entry(waiter.id).or_default() += 1;
                woken.push(waiter.id);
            }
        }
        woken
    }

    fn seen(&self, events: &[Event], now: u64, finished: bool) -> Snapshot {
        let holders = self.state.holders.iter().filter(|held| held.id != FOREIGN).cloned().collect();
        let ours = events.iter().filter(|event| event.entry.id != FOREIGN);
        let events = ours.map(|Event { what, entry }| {
            let (word, until) = match what {
                EventKind::Acquired | EventKind::Served => ("acquired", now),
                EventKind::Released => ("released", if finished { entry.until_ms.max(now) } else { now }),
                EventKind::Restored => ("restored", now),
                EventKind::Lost => ("lost", entry.until_ms),
                EventKind::Revoked => ("condemned", now),
            };
            (word.to_owned(), entry.id, entry.token, until.saturating_sub(entry.since_ms))
        });
        let State { queue, last_token: token, tombstones, .. } = self.state.clone();
        let foreign = self.foreign().is_some();
        let wakes = self.wakes.clone();
        let memory = readback::canonical(self.memory.clone());
        Snapshot { foreign, holders, queue, token, tombstones, memory, events: events.collect(), wakes }.sorted()
    }
}

/// Trims a reply to what the Lua script sends: at most eight holders, and none that stands for another program's value.
fn shown(mut result: OpResult) -> OpResult {
    if let OpResult::Acquire(AcquireResult::Busy { count, holders } | AcquireResult::Waiting { count, holders, .. }) =
        &mut result
    {
        holders.retain(|held| held.id != FOREIGN);
        *count = holders.len();
        holders.sort_by_key(|held| (held.since_ms, held.id));
        holders.truncate(8);
    }
    if let OpResult::Acquire(AcquireResult::Waiting { next_expiry_ms, .. }) = &mut result {
        *next_expiry_ms = next_expiry_ms.filter(|next_expiry| *next_expiry < NEVER / 4);
    }
    result
}
