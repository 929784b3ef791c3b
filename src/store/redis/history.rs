//! Reads what `log.lua` has written, several keys per exchange.

use std::slice;

use redis::{RedisResult, Value, cmd};

use super::acl::rights::Purpose;
use super::client::Client;
use super::client::connection::Connection;
use super::client::reads::{ReadMode, malformed, read};
use super::client::reply::{items, text};
use super::layout::{LOG_KEYS, side_key};
use super::queue::QueuedTotals;
use super::{inspect, script};
use crate::clock::BootInstant;
use crate::job::{History, KEPT_FAILURES, LogEntry, LogEvent, LossDating, RunResult, Totals, keep_newest};
use crate::key::Key;
use crate::store::{StoreResult, policy};

/// The most entries read per stream when several keys share a request. A longer log is read separately.
///
/// This bounds the reply: 32 streams × 200 × 1.5 KiB are under 10 MiB, and failures add at most 5 MiB. Callers pass
/// more than 16 keys only when they want few entries.
const TOGETHER: usize = 200;
/// How many entries are read at least, to find a failure that version 0.1 has logged.
const LEAST: usize = 8;

pub(super) fn history(
    store: &mut Client,
    keys: &[Key],
    newest: usize,
    deadline: BootInstant,
) -> StoreResult<Vec<History>> {
    let most = if keys.len() == 1 { newest } else { newest.min(TOGETHER) };
    let mut all = store.read_keys((Purpose::History, keys.first()), deadline, |connection, mode| {
        let first = exchange(connection, *mode, keys, most);
        if first.as_ref().is_err_and(|err| err.code().is_some()) && mode.is_refused(&first) {
            return exchange(connection, mode.other(), keys, most).inspect(|_| *mode = mode.other());
        }
        let first = first?;
        // Reread empty logs in a script: a proxy that ignores hash tags may route a plain read to the wrong shard.
        let counted = |logs: &[History]| logs.iter().filter(|log| log.totals.count() > 0).count();
        if *mode == ReadMode::Multi && counted(&first) < keys.len() {
            match exchange(connection, ReadMode::Script, keys, most) {
                Ok(second) if counted(&second) > counted(&first) => return Ok(second),
                // Ignore error replies, because a read-only user may not be allowed to run scripts.
                Err(err) if err.code().is_none() => return Err(err),
                _ => {}
            }
        }
        Ok(first)
    })?;
    for (key, one) in keys.iter().zip(&mut all).filter(|(_, one)| most < newest && one.entries.len() >= most) {
        *one = history(store, slice::from_ref(key), newest, deadline)?.remove(0);
    }
    Ok(all)
}

/// Reads the totals of `key` alone. That needs only the rights of a run, since it is a script with one GET.
pub(super) fn read_totals(store: &mut Client, key: &Key, deadline: BootInstant) -> StoreResult<Totals> {
    let [_, totals, ..] = LOG_KEYS.map(|name| side_key(key, name));
    store.request((Purpose::Change, Some(key)), deadline, |connection| {
        match read(connection, ReadMode::Script, &[(key, vec![cmd("GET").arg(&totals).clone()])])?.as_slice() {
            [Value::ServerError(err)] => Err(err.clone().into()),
            [stored] => Ok(self::totals(stored, &Value::Nil)),
            _ => Err(malformed()),
        }
    })
}

fn exchange(connection: &mut Connection, mode: ReadMode, keys: &[Key], most: usize) -> RedisResult<Vec<History>> {
    let reads = |key| {
        let [open, totals, log, minor, failed] = LOG_KEYS.map(|name| side_key(key, name));
        let newest = |stream| cmd("XREVRANGE").arg(stream).arg(&["+", "-", "COUNT"]).arg(most.max(LEAST)).clone();
        // Read the runs in progress before the log, so that a run that ends in between is not reported as lost.
        let open = cmd("HVALS").arg(open).clone();
        let failed = cmd("XREVRANGE").arg(failed).arg(&["+", "-", "COUNT"]).arg(KEPT_FAILURES.min(most.max(1))).clone();
        (key, vec![cmd("TIME"), open, cmd("GET").arg(totals).clone(), newest(log), newest(minor), failed])
    };
    let replies = read(connection, mode, &keys.iter().map(reads).collect::<Vec<_>>())?;
    if mode == ReadMode::Multi && replies.first().is_some_and(inspect::is_time_of_proxy) {
        return exchange(connection, ReadMode::Script, keys, most);
    }
    replies.chunks(6).map(|replies| decode(replies, most)).collect()
}

pub(super) fn decode(replies: &[Value], most: usize) -> RedisResult<History> {
    let [time, open, totals, log, minor, failed] = replies else { return Err(malformed()) };
    for reply in replies {
        if let Value::ServerError(err) = reply {
            return Err(err.clone().into());
        }
    }
    let now_ms = inspect::now(time).ok_or_else(malformed)?;
    let mut entries: Vec<_> = items(log).iter().chain(items(minor)).filter_map(entry).collect();
    entries.sort_by_cached_key(|(sequence, entry)| (entry.at_ms, *sequence));
    let mut history = History {
        now_ms,
        loss_dating: LossDating::Exact,
        totals: self::totals(totals, failed),
        entries: entries.into_iter().map(|(_, entry)| entry).collect(),
    };
    history.totals.adopt_failures(&history.entries);
    keep_newest(&mut history.entries, most, most);
    let holders = items(open).iter().filter_map(script::entry);
    history.add_losses(holders.filter(|held| policy::is_lost(held, now_ms)).map(|held| policy::loss(&held)).collect());
    Ok(history)
}

/// Parses and folds a key's `stored` totals, and adds the failures from the stream `failed`, which lists the newest first.
pub(super) fn totals(stored: &Value, failed: &Value) -> Totals {
    let mut totals = QueuedTotals::parse(&text(stored).unwrap_or_default()).folded();
    totals.keep_failures(&items(failed).iter().rev().filter_map(entry).map(|(_, it)| it).collect::<Vec<_>>());
    totals
}

/// Parses a stream element into its sequence number and log entry. The element's id is `TIME-SEQUENCE`. Returns `None`
/// if rlock did not write it.
fn entry(element: &Value) -> Option<(u64, LogEntry)> {
    let [id, fields] = items(element) else { return None };
    let id = text(id)?;
    let (at_ms, sequence) = id.split_once('-')?;
    let entry = match items(fields) {
        [name, json, more @ ..] if text(name)? == "entry" => {
            let mut entry: LogEntry = serde_json::from_slice(text(json)?.as_bytes()).ok()?;
            entry.unknown.extend(members(more));
            entry
        }
        fields => first_layout(fields)?,
    };
    Some((sequence.parse().ok()?, LogEntry { at_ms: at_ms.parse().ok()?, ..entry }))
}

/// Parses a log entry in the oldest format, which has one stream field per member and no result.
fn first_layout(fields: &[Value]) -> Option<LogEntry> {
    let entry: LogEntry = serde_json::from_value(members(fields).collect()).ok()?;
    let result = match entry.event {
        LogEvent::Released => Some(RunResult::Released),
        LogEvent::Lost => Some(RunResult::Lost),
        _ => None,
    };
    entry.id.map(|_| LogEntry { result, ..entry })
}

fn members(fields: &[Value]) -> impl Iterator<Item = (String, serde_json::Value)> {
    fields.chunks_exact(2).filter_map(|pair| {
        let name = text(&pair[0])?;
        let value = text(&pair[1])?;
        let number = if name == "id" { None } else { value.parse::<u64>().ok() };
        Some((name.into_owned(), number.map_or_else(|| value.into(), Into::into)))
    })
}
