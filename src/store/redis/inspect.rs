//! Inspects keys with plain reads, several keys per exchange. Another program's value is read only if it is small.

mod awaited;
pub(super) mod foreign;
mod obstacles;
mod other_keys;
pub(super) mod search;

use std::collections::HashMap;
use std::time::Duration;

use redis::{Cmd, RedisError, RedisResult, Value, cmd};

use super::acl::rights::Purpose;
use super::client::Client;
use super::client::connection::Connection;
use super::client::reads::{ReadMode, malformed, read};
use super::client::reply::{items, text};
use super::layout::{self, LONGEST_VALUE, Stored, side_key};
use super::{libraries, script};
use crate::claim::{ClaimId, Entry};
use crate::clock::{BootInstant, wall};
use crate::key::Key;
use crate::store::bulk::BulkValues;
use crate::store::{Foreign, ForeignKind, KeyStatus, StoreResult};

/// How many times a key is reread if it keeps changing between reads.
const MOST_READS: usize = 8;
const MICROS_PER_SECOND: u64 = 1_000_000;

impl Client {
    pub(super) fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.read_keys((Purpose::Inspect, Some(key)), deadline, |connection, mode| {
            statuses(connection, mode, std::slice::from_ref(key))?.remove(0)
        })
    }

    /// Inspects `keys` together. Yields `None` for a key that gets an error, but fails on a redirect.
    pub(super) fn inspect_all(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        self.read_keys((Purpose::Inspect, keys.first()), deadline, |connection, mode| {
            let value = |status: RedisResult<KeyStatus>| match status {
                Err(err) if err.redirect_node().is_some() => Err(err),
                status => Ok(status.ok()),
            };
            statuses(connection, mode, keys)?.into_iter().map(value).collect()
        })
    }
}

/// Returns the status of each key; an error reply (such as NOPERM) affects only its key.
/// Switches `mode` between MULTI and Lua reads if the server accepts only the other way.
pub(super) fn statuses(
    connection: &mut Connection,
    mode: &mut ReadMode,
    keys: &[Key],
) -> RedisResult<Vec<RedisResult<KeyStatus>>> {
    let mut statuses = snapshot(connection, *mode, keys)?;
    if statuses.iter().any(|status| mode.is_refused(status)) {
        let others = snapshot(connection, mode.other(), keys)?;
        if !others.iter().all(|status| mode.other().is_refused(status)) {
            *mode = mode.other();
            statuses = others;
        }
    }

    for (key, status) in keys.iter().zip(&mut statuses) {
        if matches!(status, Err(err) if err.code() == Some("OOM")) {
            *status = snapshot_without_multi(connection, key)?;
        } else if status.as_ref().is_err_and(lacks_multi_or_time)
            && let Some(foreign) = foreign_status(connection, key)?
        {
            *status = Ok(foreign);
        }
    }

    add_details(connection, *mode, keys, &mut statuses)?;
    Ok(statuses)
}

/// Returns the commands that read a key's status, in the order that `decode` expects.
fn reads(key: &Key) -> [Cmd; 11] {
    let side = |name| side_key(key, name);
    [
        cmd("TIME"),
        cmd("TYPE").arg(key.as_str()).clone(),
        cmd("PTTL").arg(key.as_str()).clone(),
        cmd("STRLEN").arg(key.as_str()).clone(),
        // A long value is never fetched.
        cmd("GETRANGE").arg(key.as_str()).arg(0).arg(LONGEST_VALUE - 1).clone(),
        cmd("GET").arg(side("token")).clone(),
        cmd("HVALS").arg(side("holders")).clone(),
        cmd("ZRANGE").arg(side("queue")).arg(0).arg(-1).clone(),
        cmd("HVALS").arg(side("waiters")).clone(),
        cmd("HVALS").arg(side("pins")).clone(),
        cmd("ZRANGE").arg(side("awaited")).arg(0).arg(-1).arg("WITHSCORES").clone(),
    ]
}

fn snapshot(connection: &mut Connection, mode: ReadMode, keys: &[Key]) -> RedisResult<Vec<RedisResult<KeyStatus>>> {
    if mode == ReadMode::Script {
        let requests: Vec<_> = keys.iter().map(|key| (key, reads(key).to_vec())).collect();
        let replies = read(connection, mode, &requests)?;
        return Ok(replies
            .chunks(replies.len() / keys.len().max(1))
            .zip(keys)
            .map(|(replies, key)| decode_plain(key, replies))
            .collect());
    }
    let together = |key| [cmd("MULTI")].into_iter().chain(reads(key)).chain([cmd("EXEC")]);
    let commands: Vec<Cmd> = keys.iter().flat_map(together).collect();
    Ok(connection
        .pipeline(&commands)?
        .chunks(commands.len() / keys.len().max(1))
        .zip(keys)
        .map(|(replies, key)| decode_multi(key, replies))
        .collect())
}

/// Reads a key's status without MULTI, for Redis 6.0 to 7.2, which refuse to queue anything in a MULTI when out of
/// memory. Two identical reads in a row count as a snapshot; a key that keeps changing is shown as last read.
fn snapshot_without_multi(connection: &mut Connection, key: &Key) -> RedisResult<RedisResult<KeyStatus>> {
    let reads = reads(key);
    let mut read = connection.pipeline(&reads)?;
    for _ in 0..MOST_READS {
        let before = std::mem::replace(&mut read, connection.pipeline(&reads)?);
        // Compare the two reads without the replies to TIME and PTTL, which change by themselves.
        if before[1] == read[1] && before[3..] == read[3..] {
            break;
        }
    }
    Ok(decode_plain(key, &read))
}

/// Whether `err` denies MULTI or TIME. Neither command is in the ACL category `@read`.
fn lacks_multi_or_time(err: &RedisError) -> bool {
    err.code() == Some("NOPERM") && err.detail().is_some_and(|why| why.contains("'multi'") || why.contains("'time'"))
}

/// Returns the key's status if another program holds it. Needs neither MULTI nor TIME.
fn foreign_status(connection: &mut Connection, key: &Key) -> RedisResult<Option<KeyStatus>> {
    let [_time, reads @ ..] = reads(key);
    let own_time = [wall().as_secs(), 0].map(|part| Value::BulkString(part.to_string().into()));
    let replies = [vec![Value::Array(own_time.into())], connection.pipeline(&reads)?].concat();
    Ok(decode_plain(key, &replies).ok().filter(|status| status.foreign.is_some()))
}

/// Decodes the replies to reads outside a MULTI.
fn decode_plain(key: &Key, replies: &[Value]) -> RedisResult<KeyStatus> {
    let refused = replies.iter().find_map(|reply| match reply {
        Value::ServerError(err) if err.code() != "WRONGTYPE" => Some(err.clone()),
        _ => None,
    });
    refused.map_or_else(|| decode(key, replies), |err| Err(err.into()))
}

fn decode_multi(key: &Key, replies: &[Value]) -> RedisResult<KeyStatus> {
    // A queued command's error says more than the EXECABORT that follows it.
    match replies.iter().find(|reply| matches!(reply, Value::ServerError(_))).or(replies.last()) {
        Some(Value::ServerError(err)) => Err(err.clone().into()),
        exec => decode(key, exec.map_or(&[], items)),
    }
}

fn decode(key: &Key, values: &[Value]) -> RedisResult<KeyStatus> {
    let [time, kind, pttl, length, value, token, holders, queue, waiters, pins, awaited] = values else {
        return Err(malformed());
    };
    let now_ms = now(time).ok_or_else(malformed)?;
    let kind = text(kind).ok_or_else(malformed)?;
    let &Value::Int(pttl) = pttl else { return Err(malformed()) };
    let left = u64::try_from(pttl).ok().map(Duration::from_millis);

    let mut status = KeyStatus {
        now_ms,
        last_token: text(token).and_then(|text| text.parse().ok()).unwrap_or(0),
        ..KeyStatus::default()
    };
    let foreign = |what: &str| Foreign {
        kind: ForeignKind::Value(kind.to_string()),
        what: what.into(),
        value: Vec::new(),
        left,
        seen: Vec::new(),
    };

    let mut waiting: HashMap<_, _> = entries(waiters).flatten().map(|entry| (entry.id, entry)).collect();
    let places = items(queue).iter().filter_map(|id| text(id).and_then(|id| ClaimId::parse(&id)));
    status.queue = places.filter_map(|id| waiting.remove(&id)).filter(|entry| entry.until_ms > now_ms).collect();

    let pinned = pinned(pins, &status);
    match (&*kind, value, length) {
        ("none", ..) => status.holders = pinned,
        ("string", Value::BulkString(_), &Value::Int(length))
            if !usize::try_from(length).is_ok_and(|n| n <= LONGEST_VALUE) =>
        {
            status.foreign = Some(foreign(&format!("another program's string, {length} bytes long")));
        }
        ("string", Value::BulkString(value), Value::Int(_)) => {
            let removable = |what: &str| Foreign { value: value.clone(), seen: vec![value.clone()], ..foreign(what) };
            match Stored::of(value) {
                Stored::Holder(entry) => status.holders.push(*entry),
                Stored::Aside => match entries(holders).collect::<Option<Vec<_>>>() {
                    Some(all) if !all.is_empty() => status.holders = all,
                    Some(_) if !pinned.is_empty() => status.holders = pinned,
                    Some(_) => status.foreign = Some(removable("the marker of an rlock lock whose holders were lost")),
                    None => status.foreign = Some(removable("an rlock lock with a holder that cannot be read")),
                },
                Stored::Newer => status.foreign = Some(removable("the lock of a newer rlock")),
                Stored::Foreign => status.foreign = Some(removable(&libraries::of_string(key, value))),
            }
        }
        _ => status.foreign = Some(foreign("")),
    }

    status.holders.retain(|entry| entry.until_ms > now_ms);
    status.holders.sort_by_key(|entry| (entry.since_ms, entry.id));
    if status.foreign.is_none() {
        status.foreign = awaited::blocker(awaited, &status);
    }
    Ok(status)
}

/// Completes `statuses` with further reads: which holders are revoked, and what another program's non-string value is.
fn add_details(
    connection: &mut Connection,
    mode: ReadMode,
    keys: &[Key],
    statuses: &mut [RedisResult<KeyStatus>],
) -> RedisResult<()> {
    let mut requests = Vec::new();
    for (key, status) in keys.iter().zip(statuses.iter()) {
        let Ok(status) = status else { continue };
        let tombstones = side_key(key, "gone");
        let revocations =
            status.holders.iter().map(|held| cmd("ZSCORE").arg(&tombstones).arg(format!("c:{}", held.id)).clone());
        requests.push((key, revocations.collect()));
    }

    let mut replies = read(connection, mode, &requests)?.into_iter();
    let mut undescribed = Vec::new();
    for (key, status) in keys.iter().zip(statuses.iter_mut()) {
        let Ok(status) = status else { continue };
        let scores: Vec<_> = status.holders.iter().map(|held| held.id).zip(replies.by_ref()).collect();
        // An expired revocation stays in the set until the next operation sweeps it.
        let now_ms = status.now_ms;
        let is_live = |score: &Value| text(score).and_then(|end| end.parse().ok()).is_some_and(|end: u64| end > now_ms);
        status.revoked = scores.into_iter().filter(|(_, score)| is_live(score)).map(|(id, _)| id).collect();
        undescribed.extend(status.foreign.as_mut().filter(|held| held.what.is_empty()).map(|held| (key, held)));
    }
    foreign::describe(connection, mode, undescribed)?;

    for (key, status) in keys.iter().zip(statuses) {
        let Ok(status) = status else { continue };
        status.certainty = status.foreign.as_ref().map(|found| libraries::certainty(key, found)).unwrap_or_default();
    }
    Ok(())
}

/// Returns the live holders of an evicted key, from the copies that `pins.lua` keeps.
fn pinned(pins: &Value, status: &KeyStatus) -> Vec<Entry> {
    let holder = |pin: &Value| layout::parse_entry(text(pin)?.strip_prefix(['h', 'k'])?);
    // Skip a holder if an exclusive grant came after its own, like `is_overtaken` in `recovery.lua`.
    let is_overtaken = |held: &Entry| {
        held.token < status.last_token && (held.limit.is_exclusive() || held.since_ms * 1000 <= status.last_token)
    };
    items(pins).iter().filter_map(holder).filter(|held| held.until_ms > status.now_ms && !is_overtaken(held)).collect()
}

fn entries(value: &Value) -> impl Iterator<Item = Option<Entry>> {
    items(value).iter().map(script::entry)
}

/// Converts a TIME reply to milliseconds.
pub(super) fn now(value: &Value) -> Option<u64> {
    let [seconds, micros] = time_parts(value)?;
    seconds.checked_mul(1000)?.checked_add(micros % MICROS_PER_SECOND / 1000)
}

/// Whether a TIME reply came from Envoy, which puts all microseconds since 1970 into the second field. Envoy routes a
/// lock's helper keys, such as its queue, by their own names, so plain reads may miss them.
pub(super) fn is_time_of_proxy(value: &Value) -> bool {
    time_parts(value).is_some_and(|[_, micros]| micros >= MICROS_PER_SECOND)
}

fn time_parts(value: &Value) -> Option<[u64; 2]> {
    let [seconds, micros] = items(value) else { return None };
    Some([text(seconds)?.parse().ok()?, text(micros)?.parse().ok()?])
}
