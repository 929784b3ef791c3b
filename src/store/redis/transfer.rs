//! Export and import. The client merges, and `lua/merge.lua` stores the result if nothing has changed meanwhile.

use std::collections::HashMap;
use std::time::Duration;

use redis::{Cmd, RedisResult, Value, cmd};
use serde_json::{Value as Json, json};

use super::acl::rights::Purpose;
use super::client::Client;
use super::client::reads::{ReadMode, read};
use super::client::reply::{items, text};
use super::layout::{BUILD_KEY, ONCE_KEY, side_key};
use super::queue::remove_unset;
use super::{history, script};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::job::once::{self, OnceRecord, merge};
use crate::job::{LogEntry, Retention, Totals};
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Unavailable};
use crate::store::StoreResult;
use crate::store::transfer::{Merge, Work, is_higher};
use crate::timing;

const SOURCE: &str = include_str!("lua/merge.lua");
/// The index in the KEYS of `merge.lua` of the first Redis key to merge into. The lock's own key comes before it.
const FIRST: u8 = 2;
const SECOND: u8 = 3;
/// The reply of `merge.lua` if it has written.
const STORED: Value = Value::Int(1);

fn on_side(command: &str, key: &Key, name: &str) -> Cmd {
    cmd(command).arg(side_key(key, name)).clone()
}

/// Returns the highest build's metadata from `reply`, without the leading comma that it is stored with.
fn build_in(reply: &Value) -> Option<String> {
    text(reply).map(|tail| tail.trim_start_matches(',').into())
}

/// The side keys that `merge` changes, and the commands that read them.
fn sides_of(key: &Key, merge: &Merge) -> (Vec<String>, Vec<Cmd>) {
    let (sides, reads): (&[&str], _) = match merge {
        Merge::Once(_) => (&[ONCE_KEY], vec![on_side("HVALS", key, ONCE_KEY)]),
        Merge::Build(_) => (&[BUILD_KEY], vec![on_side("GET", key, BUILD_KEY)]),
        Merge::Totals(_) => {
            let failures = on_side("XREVRANGE", key, "log-failed").arg(&["+", "-"]).clone();
            (&["log-totals", "log-failed"], vec![on_side("GET", key, "log-totals"), failures])
        }
    };
    (sides.iter().map(|name| side_key(key, name)).collect(), reads)
}

/// The change that merges `imported` into the `stored` records of `--once`, which were parsed from `reply`. Leaves
/// trimming to the next run that adds an ID.
fn change_of_once(stored: &[OnceRecord], reply: &Value, imported: &[OnceRecord]) -> Option<Json> {
    let by_id: HashMap<_, _> = stored.iter().zip(items(reply)).map(|old| (&old.0.id, old)).collect();
    let mut reads = Vec::new();
    let mut writes = Vec::new();
    for record in merge::merged(stored, imported) {
        let (old, old_text) = by_id.get(&record.id).copied().unzip();
        if old != Some(&record) {
            reads.push(json!({"command": ["HGET", FIRST, record.id], "reply": old_text.and_then(text)}));
            writes.push(json!(["HSET", FIRST, record.id, record.to_json()]));
        }
    }
    let expiry = json!(["PEXPIRE", FIRST, ms(once::KEPT_FOR).to_string()]);
    (!writes.is_empty()).then(|| json!({"reads": reads, "writes": writes, "expiry": expiry}))
}

fn change_of_build(stored: &Value, metadata: &str) -> Option<Json> {
    let change = json!({
        "reads": [{"command": ["GET", FIRST], "reply": text(stored)}],
        "writes": [["SET", FIRST, format!(",{metadata}")]],
        "expiry": ["PEXPIRE", FIRST, ms(timing::BUILD_KEPT_FOR).to_string()],
    });
    is_higher(metadata, build_in(stored).as_deref()).then_some(change)
}

/// The change that merges `imported` into a key's totals and failures. Only the counters are checked for
/// concurrent changes, because every new failure changes them too.
fn change_of_totals(stored: &Value, failed: &Value, imported: &Totals, retention: Retention) -> Option<Json> {
    let mut totals = history::totals(stored, failed);
    let has_changed = totals.merge(imported);
    let reads = [json!({"command": ["GET", FIRST], "reply": text(stored)})];
    has_changed.then(|| change_to(totals, retention, &reads))
}

impl Client {
    pub(super) fn read_work(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Work>> {
        let reads = |key| (key, vec![on_side("HVALS", key, ONCE_KEY), on_side("GET", key, BUILD_KEY)]);
        let replies = self.read_sides(&keys.iter().map(reads).collect::<Vec<_>>(), deadline)?;
        let work = |(key, sides): (&Key, Vec<Value>)| {
            Ok(Work { once: self.records_in(key, &sides[0])?, build: build_in(&sides[1]) })
        };
        keys.iter().zip(replies).map(work).collect()
    }

    /// Stores each merge with a compare-and-swap, and repeats those whose data a run has changed.
    pub(super) fn merge(
        &mut self,
        merges: &[(Key, Merge)],
        retention: Retention,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let mut pending = Vec::from_iter(merges);
        loop {
            let requests: Vec<_> = pending.iter().map(|(key, merge)| (key, sides_of(key, merge).1)).collect();
            let mut calls = Vec::new();
            let mut sent = Vec::new();
            for (one @ (key, merge), stored) in pending.into_iter().zip(self.read_sides(&requests, deadline)?) {
                let change = match merge {
                    Merge::Once(records) => change_of_once(&self.records_in(key, &stored[0])?, &stored[0], records),
                    Merge::Build(metadata) => change_of_build(&stored[0], metadata),
                    Merge::Totals(totals) => change_of_totals(&stored[0], &stored[1], totals, retention),
                };
                if let Some(change) = change {
                    calls.push(self.call_of(key, &sides_of(key, merge).0, &change));
                    sent.push(one);
                }
            }

            let Some((first, _)) = sent.first() else { return Ok(()) };
            let replies: Vec<_> = self.request((Purpose::Change, Some(first)), deadline, |connection| {
                connection.pipeline(&calls)?.into_iter().map(Value::extract_error).collect()
            })?;
            pending = sent.into_iter().zip(replies).filter(|(_, reply)| *reply != STORED).map(|(one, _)| one).collect();
            let Some((key, _)) = pending.first() else { return Ok(()) };
            if deadline.left().is_zero() {
                return Err(Unavailable.error(format!("{}: runs keep changing `{key}`", self.name())));
            }
        }
    }

    fn call_of(&self, key: &Key, sides: &[String], change: &Json) -> Cmd {
        let mut call = cmd("EVAL");
        call.arg(SOURCE).arg(1 + sides.len()).arg(key.as_str()).arg(sides).arg(change.to_string());
        if self.is_importing() { script::for_importing(SOURCE, key.as_str(), &call) } else { call }
    }

    /// Reads the helper keys stored beside each lock, and returns the replies for each. Uses a Lua script if the user
    /// may run scripts, since a proxy may send a plain read to another shard.
    fn read_sides(&mut self, requests: &[(&Key, Vec<Cmd>)], deadline: BootInstant) -> StoreResult<Vec<Vec<Value>>> {
        let replies =
            self.request((Purpose::Inspect, requests.first().map(|(key, _)| *key)), deadline, |connection| {
                let mut read_in = |mode| -> RedisResult<Vec<_>> {
                    read(connection, mode, requests)?.into_iter().map(Value::extract_error).collect()
                };
                let first = read_in(ReadMode::Script);
                if ReadMode::Script.is_refused(&first) { read_in(ReadMode::Multi) } else { first }
            })?;
        let mut replies = replies.into_iter();
        Ok(requests.iter().map(|(_, reads)| replies.by_ref().take(reads.len()).collect()).collect())
    }

    fn records_in(&self, key: &Key, reply: &Value) -> StoreResult<Vec<OnceRecord>> {
        let records: Option<Vec<_>> = items(reply).iter().map(|one| OnceRecord::parse(&text(one)?)).collect();
        records.ok_or_else(|| {
            let what = "has a record that is damaged, or that of a newer rlock; upgrade, or remove it with HDEL";
            Config.error(format!("{}: {} {what}", self.name(), side_key(key, ONCE_KEY)))
        })
    }
}

/// The change that stores a key's totals and last failures as `lua/log.lua` does, if the `reads` still hold.
fn change_to(mut totals: Totals, retention: Retention, reads: &[Json]) -> Json {
    let failures = totals.kept_failures().to_vec();
    totals.forget_failures_before(u64::MAX);
    totals.kept_ms = Some(ms(retention.of_totals()));
    let kept_ms = ms(totals.kept_for(retention.of_totals(), false));
    let mut stored = json!(totals);
    remove_unset(&mut stored);
    stored["expires_ms"] = (wall_ms() + kept_ms).into();
    let mut writes = vec![json!(["SET", FIRST, stored.to_string()]), json!(["DEL", SECOND])];
    for (failure, sequence) in failures.into_iter().zip(1..) {
        let id = format!("{}-{sequence}", failure.at_ms);
        writes.push(json!(["XADD", SECOND, id, "entry", LogEntry { at_ms: 0, ..failure }.to_json()]));
    }
    writes.push(json!(["PEXPIRE", SECOND, ms(retention.age).to_string()]));
    let expiry = json!(["PEXPIRE", FIRST, kept_ms.to_string()]);
    // `merge.lua` leaves out an `expiry` that would let the server evict a failing or expected job.
    if totals.kept_for(Duration::ZERO, false).is_zero() {
        writes.push(expiry);
        return json!({"reads": reads, "writes": writes});
    }
    json!({"reads": reads, "writes": writes, "expiry": expiry})
}
