//! Reads what `log.lua` has written, several keys per exchange.

use std::collections::HashSet;
use std::slice;
use std::time::Duration;

use redis::{RedisResult, Value, cmd};

use super::Redis;
use super::acl::rights::Purpose;
use super::client::connection::Connection;
use super::client::reads::{ReadMode, malformed, read};
use super::client::reply::{items, text};
use super::inspect::{self, search};
use super::layout::{key_of, side_key};
use crate::clock::BootInstant;
use crate::history::{History, LogEntry, LogEvent, RunResult};
use crate::key::Key;
use crate::store::{KeyStatus, Listed, SearchEvent, StoreResult, glob};

/// The most entries per key in a shared exchange: 16 keys × 512 × 1.5 KiB are 12 MiB. A longer log is read alone.
const TOGETHER: usize = 512;

pub(super) fn history(
    store: &mut Redis,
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
        first
    })?;
    for (key, one) in keys.iter().zip(&mut all).filter(|(_, one)| most < newest && one.entries.len() == most) {
        *one = history(store, slice::from_ref(key), newest, deadline)?.remove(0);
    }
    Ok(all)
}

fn exchange(connection: &mut Connection, mode: ReadMode, keys: &[Key], most: usize) -> RedisResult<Vec<History>> {
    let reads = |key| {
        let totals = cmd("GET").arg(side_key(key, "log-totals")).clone();
        let entries = cmd("XREVRANGE").arg(side_key(key, "log")).arg(&["+", "-", "COUNT"]).arg(most).clone();
        (key, vec![cmd("TIME"), totals, entries])
    };
    read(connection, mode, &keys.iter().map(reads).collect::<Vec<_>>())?.chunks(3).map(decode).collect()
}

fn decode(replies: &[Value]) -> RedisResult<History> {
    if let Some(Value::ServerError(err)) = replies.iter().find(|reply| matches!(reply, Value::ServerError(_))) {
        return Err(err.clone().into());
    }
    let [time, totals, entries] = replies else { return Err(malformed()) };
    Ok(History {
        now_ms: inspect::now(time).ok_or_else(malformed)?,
        totals: text(totals).and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default(),
        entries: items(entries).iter().rev().filter_map(entry).collect(),
    })
}

/// An element of the stream, whose id starts with its time; `None` if it is not rlock's.
fn entry(element: &Value) -> Option<LogEntry> {
    let [id, fields] = items(element) else { return None };
    let at_ms = text(id)?.split('-').next()?.parse().ok()?;
    let entry = match items(fields) {
        [name, json, more @ ..] if text(name)? == "entry" => {
            let mut entry: LogEntry = serde_json::from_str(&text(json)?).ok()?;
            entry.unknown.extend(members(more));
            entry
        }
        fields => first_layout(fields)?,
    };
    Some(LogEntry { at_ms, ..entry })
}

/// The first layout had a field for each member, and no results.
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

pub(super) fn search(
    store: &mut Redis,
    pattern: Option<&str>,
    step: Duration,
    each: &mut dyn FnMut(SearchEvent) -> bool,
) -> StoreResult<()> {
    let mut seen = HashSet::new();
    let mut cursor = "0".to_owned();

    for searched in (0..).step_by(search::STEP) {
        let (next, names) = search::scan(store, &cursor, "*:rlock1:log*", step)?;
        let names = names.iter().filter_map(|name| str::from_utf8(name).ok());
        let keys = names.filter_map(|name| key_of(name, "log").or_else(|| key_of(name, "log-totals")));
        for key in keys.filter(|key| glob::selects(pattern, key.as_str())) {
            let is_new = seen.insert(key.clone());
            if is_new && !each(SearchEvent::Key(Box::new(Listed { key, look: KeyStatus::default() }))) {
                return Ok(());
            }
        }
        if !each(SearchEvent::Searched(searched, None)) || next == "0" {
            break;
        }
        cursor = next;
    }
    Ok(())
}
