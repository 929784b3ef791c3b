//! Reads a key's state back from the server, and checks its invariants.

use std::collections::BTreeMap;

use redis::Value;

use crate::claim::{ClaimId, Displaced, Entry, HighestBuild, Memory, Tombstone};
use crate::store::redis::layout;
use crate::store::redis::layout::Stored;

/// Reads all of one key's state atomically. KEYS: the key, seven of its helper keys, then wake lists. ARGV: 1 for each
/// wake list to consume, as a woken client would. It keeps keys from expiring in real time, and empties the log so that
/// the next inspection sees only the next operation's entries.
pub(crate) const READ_STATE: &str = r"
local day, ends, wakes = 86400000, {}, {}
for i = 1, 8 do ends[i] = expiry(KEYS[i]) end
for i = 9, #KEYS do
  wakes[i - 8] = { redis.call('LLEN', KEYS[i]), redis.call('PTTL', KEYS[i]) }
  if ARGV[i - 8] == '1' then redis.call('DEL', KEYS[i]) else redis.call('PEXPIRE', KEYS[i], day) end
end
redis.call('PEXPIRE', KEYS[2], day)
local clock, log, kind = redis.call('TIME'), redis.call('XRANGE', KEYS[7], '-', '+'), redis.call('TYPE', KEYS[1]).ok
local function side(name) return (string.gsub(KEYS[7], ':rlock1:log', ':rlock1:' .. name)) end
redis.call('DEL', KEYS[7], side('log-open'))
local memory = {
  redis.call('HGETALL', side('slots')), redis.call('GET', side('build')),
  redis.call('ZRANGE', side('displaced'), 0, -1, 'WITHSCORES'), expiry(side('slots')), expiry(side('displaced')),
}
return {
  kind, kind == 'string' and redis.call('GET', KEYS[1]) or '', redis.call('HVALS', KEYS[4]),
  redis.call('ZRANGE', KEYS[2], 0, -1), redis.call('HGETALL', KEYS[3]), redis.call('GET', KEYS[5]) or '0',
  redis.call('ZRANGE', KEYS[6], 0, -1, 'WITHSCORES'), log, ends, wakes, clock[1] * 1000 + math.floor(clock[2] / 1000),
  memory,
}";

/// Deletes the keys that have expired by the simulated clock in ARGV[1], as the server does by its own.
pub(crate) const EXPIRE: &str = r"
for _, key in ipairs(KEYS) do
  local ends = expiry(key)
  if ends > 0 and ends <= tonumber(ARGV[1]) then redis.call('DEL', key) end
end";

/// One key's state, from the model or the server, in a canonical order.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Snapshot {
    pub(crate) foreign: bool,
    pub(crate) holders: Vec<Entry>,
    pub(crate) queue: Vec<Entry>,
    pub(crate) token: u64,
    pub(crate) tombstones: Vec<Tombstone>,
    pub(crate) memory: Memory,
    /// One operation's log entries: event, claim, token, milliseconds.
    pub(crate) events: Vec<(String, ClaimId, u64, u64)>,
    /// The wake lists and their lengths.
    pub(crate) wakes: BTreeMap<ClaimId, u64>,
}

impl Snapshot {
    pub(crate) fn sorted(mut self) -> Self {
        self.holders.sort_by_key(|held| held.id);
        self.tombstones.sort_by_key(|tombstone| tombstone.id);
        self.events.sort();
        self
    }
}

/// What an inspection found, and the server's own clock in milliseconds.
pub(crate) struct Readback {
    pub(crate) seen: Snapshot,
    pub(crate) real_ms: u64,
    /// Whether the token key exists, by which `list` finds locks.
    pub(crate) listed: bool,
}

type StateReply = (
    String,
    Vec<u8>,
    Vec<String>,
    Vec<String>,
    BTreeMap<String, String>,
    u64,
    Vec<(String, u64)>,
    Vec<(String, BTreeMap<String, String>)>,
    Vec<i64>,
    Vec<(u64, i64)>,
    u64,
    MemoryReply,
);

type MemoryReply = (BTreeMap<u32, String>, Option<String>, Vec<(String, i64)>, i64, i64);

/// Parses the reply to [`READ_STATE`] for the wake lists of `ids`, of which `fresh` were just written. An
/// inconsistency, such as a missing or wrong expiry, is an error.
pub(crate) fn read(value: Value, ids: &[ClaimId], fresh: &[ClaimId]) -> Result<Readback, String> {
    let reply: StateReply = redis::from_redis_value(value).map_err(|error| error.to_string())?;
    let (kind, value, aside, order, waiters, token, gone, log, ends, lists, real_ms, remembered) = reply;
    let entry = |text: &String| layout::parse_entry(text).ok_or_else(|| format!("not an entry: {text}"));
    let (foreign, holders) = match Stored::of(&value) {
        _ if kind != "string" => (kind != "none", vec![]),
        Stored::Holder(held) => (false, vec![*held]),
        Stored::Aside if !aside.is_empty() => (false, aside.iter().map(entry).collect::<Result<_, _>>()?),
        _ => (true, vec![]),
    };
    let queue = order.iter().map(|id| waiters.get(id).ok_or(format!("{id} has no entry")).and_then(entry));
    let queue: Vec<_> = queue.collect::<Result<_, _>>()?;
    if queue.len() != waiters.len() {
        return Err(format!("the queue has {} and the waiters {}", queue.len(), waiters.len()));
    }
    let tombstones: Vec<_> = gone.iter().map(tombstone).collect::<Result<_, _>>()?;
    check_ends(&ends, foreign, &holders, &queue, &tombstones)?;
    let mut wakes = BTreeMap::new();
    for (id, (length, left)) in ids.iter().zip(lists) {
        if length > 0 {
            wakes.insert(*id, length);
        }
        if length > 0 && fresh.contains(id) && !(1..=3000).contains(&left) {
            return Err(format!("the wake list of {id} ends in {left} ms"));
        }
    }
    let events = log.iter().map(|(_, fields)| event(fields)).collect::<Option<_>>().ok_or("malformed log")?;
    let seen =
        Snapshot { foreign, holders, queue, token, tombstones, memory: memory(remembered)?, events, wakes }.sorted();
    Ok(Readback { seen, real_ms, listed: ends[4] > 0 })
}

fn memory((slots, build, displaced, slots_end, displaced_end): MemoryReply) -> Result<Memory, String> {
    if slots_end == -1 || displaced.iter().any(|(_, end)| *end > displaced_end) {
        return Err(format!("the slots end at {slots_end}, and {displaced:?} at {displaced_end}"));
    }
    let displaced = displaced.iter().map(|(member, end)| {
        let (claim, successor) = member.split_once(',').unwrap_or((member, ""));
        Ok(Displaced { claim: id(claim)?, until_ms: end.cast_unsigned(), successor: successor.into() })
    });
    Ok(canonical(Memory {
        slots: slots.iter().map(|(slot, claim)| Ok((*slot, id(claim)?))).collect::<Result<_, String>>()?,
        highest: build.map(|tail| HighestBuild { metadata: tail[1..].into(), at_ms: 0 }),
        displaced: displaced.collect::<Result<_, String>>()?,
    }))
}

/// Normalises `memory` for comparison: sorts it, and clears the timestamp that the Lua script keeps as a TTL.
pub(crate) fn canonical(mut memory: Memory) -> Memory {
    memory.highest.iter_mut().for_each(|highest| highest.at_ms = 0);
    memory.displaced.sort_by_key(|it| (it.claim, it.successor.clone()));
    memory
}

fn id(text: &str) -> Result<ClaimId, String> {
    ClaimId::parse(text).ok_or_else(|| format!("not an id: {text}"))
}

fn tombstone((member, until_ms): &(String, u64)) -> Result<Tombstone, String> {
    let plain = member.strip_prefix("c:");
    Ok(Tombstone { id: id(plain.unwrap_or(member))?, until_ms: *until_ms, revoked: plain.is_some() })
}

fn event(fields: &BTreeMap<String, String>) -> Option<(String, ClaimId, u64, u64)> {
    let entry: crate::job::LogEntry = serde_json::from_str(fields.get("entry")?).ok()?;
    Some((crate::job::word(entry.event), entry.id?, entry.token?, entry.held_ms.or(entry.waited_ms)?))
}

/// Checks that every key has an expiry that matches its contents.
fn check_ends(
    ends: &[i64],
    foreign: bool,
    holders: &[Entry],
    queue: &[Entry],
    tombstones: &[Tombstone],
) -> Result<(), String> {
    for (at, end) in ends.iter().enumerate() {
        if *end == -1 && !(at == 0 && foreign) {
            return Err(format!("key {at} has no TTL"));
        }
    }
    let last = |ends: Vec<u64>| ends.into_iter().max().and_then(|end| i64::try_from(end).ok()).unwrap_or(-2);
    let lease = last(holders.iter().map(|held| held.until_ms).collect());
    if !foreign && ends[0] != lease {
        return Err(format!("the key ends at {}, its last lease at {lease}", ends[0]));
    }
    let aside = holders.len() > 1 || holders.iter().any(|held| !held.limit.is_exclusive());
    if aside && [ends[3], ends[7]] != [lease; 2] {
        return Err(format!("the holders end at {}, their index at {}, the last lease at {lease}", ends[3], ends[7]));
    }
    let beat = last(queue.iter().map(|waiter| waiter.until_ms).collect());
    if ends[2] < beat || (queue.is_empty() && ends[1] != -2) {
        return Err(format!("the waiters end at {}, the last heartbeat at {beat}, the queue at {}", ends[2], ends[1]));
    }
    let tombstone = last(tombstones.iter().map(|tombstone| tombstone.until_ms).collect());
    if ends[5] < tombstone || (tombstones.is_empty() && ends[5] != -2) {
        return Err(format!("the tombstones end at {}, the last one at {tombstone}", ends[5]));
    }
    Ok(())
}
