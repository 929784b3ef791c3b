//! Looks at keys with plain reads, several keys per exchange. A foreign value is read only if it is small.

pub(super) mod foreign;
pub(super) mod search;

use std::collections::HashMap;
use std::time::Duration;

use redis::{Cmd, RedisResult, Value, cmd};

use super::client::connection::Wire;
use super::client::reads::{ReadMode, malformed, read};
use super::script::{self, LONGEST_VALUE, Stored, items, side_key, text};
use crate::claim::{ClaimId, Entry};
use crate::key::Key;
use crate::store::{Foreign, KeyStatus};

/// How many times a key is reread if it keeps changing between reads.
const MOST_READS: usize = 8;

/// Returns one result per key; an error reply (such as NOPERM) affects only its key. Switches `mode` if only the other
/// one is accepted.
pub(super) fn look(wire: &mut Wire, mode: &mut ReadMode, keys: &[Key]) -> RedisResult<Vec<RedisResult<KeyStatus>>> {
    let mut looks = snapshot(wire, *mode, keys)?;
    if looks.iter().any(|look| mode.is_refused(look)) {
        let others = snapshot(wire, mode.other(), keys)?;
        if !others.iter().all(|look| mode.other().is_refused(look)) {
            *mode = mode.other();
            looks = others;
        }
    }
    for (key, look) in keys.iter().zip(&mut looks) {
        if matches!(look, Err(err) if err.code() == Some("OOM")) {
            *look = snapshot_without_multi(wire, key)?;
        }
    }
    add_details(wire, *mode, keys, &mut looks)?;
    Ok(looks)
}

/// The reads of one key.
fn reads(key: &Key) -> [Cmd; 10] {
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
    ]
}

fn snapshot(wire: &mut Wire, mode: ReadMode, keys: &[Key]) -> RedisResult<Vec<RedisResult<KeyStatus>>> {
    if mode == ReadMode::Script {
        let asks: Vec<_> = keys.iter().map(|key| (key, reads(key).to_vec())).collect();
        let answers = read(wire, mode, &asks)?;
        return Ok(answers.chunks(answers.len() / keys.len().max(1)).map(decode_plain).collect());
    }
    let together = |key| [cmd("MULTI")].into_iter().chain(reads(key)).chain([cmd("EXEC")]);
    let commands: Vec<Cmd> = keys.iter().flat_map(together).collect();
    Ok(wire.pipeline(&commands)?.chunks(commands.len() / keys.len().max(1)).map(decode_multi).collect())
}

/// For Redis 6.0 to 7.2, which refuse to queue anything in a MULTI when out of memory. Two identical reads in a row
/// count as a snapshot; a key that keeps changing is shown as last read.
fn snapshot_without_multi(wire: &mut Wire, key: &Key) -> RedisResult<RedisResult<KeyStatus>> {
    let reads = reads(key);
    let mut read = wire.pipeline(&reads)?;
    for _ in 0..MOST_READS {
        let before = std::mem::replace(&mut read, wire.pipeline(&reads)?);
        // Ignore TIME and PTTL.
        if before[1] == read[1] && before[3..] == read[3..] {
            break;
        }
    }
    Ok(decode_plain(&read))
}

/// Decodes the replies to reads outside a MULTI.
fn decode_plain(answers: &[Value]) -> RedisResult<KeyStatus> {
    let refused = answers.iter().find_map(|answer| match answer {
        Value::ServerError(err) if err.code() != "WRONGTYPE" => Some(err.clone()),
        _ => None,
    });
    refused.map_or_else(|| decode(answers), |err| Err(err.into()))
}

fn decode_multi(answers: &[Value]) -> RedisResult<KeyStatus> {
    // A queued command's error says more than the EXECABORT that follows it.
    match answers.iter().find(|answer| matches!(answer, Value::ServerError(_))).or(answers.last()) {
        Some(Value::ServerError(err)) => Err(err.clone().into()),
        exec => decode(exec.map_or(&[], items)),
    }
}

fn decode(values: &[Value]) -> RedisResult<KeyStatus> {
    let [time, kind, pttl, length, value, token, holders, queue, waiters, pins] = values else {
        return Err(malformed());
    };
    let (Some((now_ms, kind)), &Value::Int(pttl)) = (now(time).zip(text(kind)), pttl) else { return Err(malformed()) };
    let left = u64::try_from(pttl).ok().map(Duration::from_millis);
    let mut look = KeyStatus {
        now_ms,
        number: text(token).and_then(|text| text.parse().ok()).unwrap_or(0),
        ..KeyStatus::default()
    };
    let foreign =
        |what: &str| Foreign { kind: kind.to_string(), what: what.into(), value: Vec::new(), left, seen: Vec::new() };
    let mut waiting: HashMap<_, _> = entries(waiters).flatten().map(|entry| (entry.id, entry)).collect();
    let places = items(queue).iter().filter_map(|id| text(id).and_then(|id| ClaimId::parse(&id)));
    look.queue = places.filter_map(|id| waiting.remove(&id)).filter(|entry| entry.until_ms > now_ms).collect();
    match (&*kind, value, length) {
        ("none", ..) => look.holders = pinned(pins, look.number),
        ("string", Value::BulkString(_), &Value::Int(length))
            if !usize::try_from(length).is_ok_and(|n| n <= LONGEST_VALUE) =>
        {
            look.foreign = Some(foreign(&format!("another program's string, {length} bytes long")));
        }
        ("string", Value::BulkString(value), Value::Int(_)) => {
            let removable = |what| Foreign { value: value.clone(), seen: vec![value.clone()], ..foreign(what) };
            match Stored::of(value) {
                Stored::Holder(entry) => look.holders.push(*entry),
                Stored::Aside => match entries(holders).collect::<Option<Vec<_>>>() {
                    Some(all) if !all.is_empty() => look.holders = all,
                    Some(_) if !items(pins).is_empty() => look.holders = pinned(pins, look.number),
                    Some(_) => look.foreign = Some(foreign("the marker of an rlock lock whose holders were lost")),
                    None => look.foreign = Some(foreign("an rlock lock with a holder that cannot be read")),
                },
                Stored::Newer => look.foreign = Some(removable("the lock of a newer rlock")),
                Stored::Foreign => look.foreign = Some(removable(foreign::guess(value))),
            }
        }
        _ => look.foreign = Some(foreign("")),
    }
    look.holders.retain(|entry| entry.until_ms > now_ms);
    look.holders.sort_by_key(|entry| (entry.since_ms, entry.id));
    Ok(look)
}

/// The reads that depend on the snapshot: which holders are condemned, and what a foreign non-string value is.
fn add_details(wire: &mut Wire, mode: ReadMode, keys: &[Key], looks: &mut [RedisResult<KeyStatus>]) -> RedisResult<()> {
    let mut asks = Vec::new();
    for (key, look) in keys.iter().zip(looks.iter()) {
        let Ok(look) = look else { continue };
        let gone = side_key(key, "gone");
        let marks = look.holders.iter().map(|held| cmd("ZSCORE").arg(&gone).arg(format!("c:{}", held.id)).clone());
        asks.push((key, marks.collect()));
    }
    let mut answers = read(wire, mode, &asks)?.into_iter();
    for (key, look) in keys.iter().zip(looks.iter_mut()) {
        let Ok(look) = look else { continue };
        let marked: Vec<_> = look.holders.iter().map(|held| held.id).zip(answers.by_ref()).collect();
        // An expired mark stays in the set until the next operation sweeps it.
        let now_ms = look.now_ms;
        let is_live = |score: &Value| text(score).and_then(|end| end.parse().ok()).is_some_and(|end: u64| end > now_ms);
        look.condemned = marked.into_iter().filter(|(_, score)| is_live(score)).map(|(id, _)| id).collect();
        if let Some(held) = look.foreign.as_mut().filter(|held| held.what.is_empty()) {
            foreign::describe(wire, mode, key, held)?;
        }
    }
    Ok(())
}

/// The holders that `pins.lua` has kept of a key that was evicted.
fn pinned(pins: &Value, number: u64) -> Vec<Entry> {
    let holder = |pin: &Value| script::parse_entry(text(pin)?.strip_prefix(['h', 'k'])?);
    items(pins).iter().filter_map(holder).filter(|entry| entry.number >= number).collect()
}

fn entries(value: &Value) -> impl Iterator<Item = Option<Entry>> {
    items(value).iter().map(script::entry)
}

/// Converts a TIME reply to milliseconds.
pub(super) fn now(value: &Value) -> Option<u64> {
    let [seconds, micros] = items(value) else { return None };
    let [seconds, micros] = [seconds, micros].map(|part| text(part).and_then(|text| text.parse::<u64>().ok()));
    Some(seconds?.checked_mul(1000)? + micros? / 1000)
}
