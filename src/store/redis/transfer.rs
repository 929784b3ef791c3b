//! Export and import. The client merges, and `lua/merge.lua` stores the result if nothing has changed meanwhile.

use std::collections::HashMap;
use std::time::Duration;

use redis::{Cmd, Value, cmd};
use serde_json::{Value as Json, json};

use super::acl::rights::Purpose;
use super::client::Client;
use super::client::reads::{ReadMode, malformed, read};
use super::client::reply::{items, text};
use super::layout::{BUILD_KEY, ONCE_KEY, side_key};
use super::{history, script};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::history::{LogEntry, Retention, Totals};
use crate::key::Key;
use crate::once::{self, OnceRecord, merge};
use crate::store::StoreErrorKind::{Config, Unavailable};
use crate::store::StoreResult;
use crate::store::transfer::{Work, is_higher};
use crate::timing;

const SOURCE: &str = include_str!("lua/merge.lua");
/// The index in the KEYS of `merge.lua` of the first Redis key to merge into. The lock's own key comes before it.
const FIRST: u8 = 2;
const SECOND: u8 = 3;

fn on_side(command: &str, key: &Key, name: &str) -> Cmd {
    cmd(command).arg(side_key(key, name)).clone()
}

/// Returns the highest build's metadata from `reply`, without the leading comma that it is stored with.
fn build_in(reply: &Value) -> Option<String> {
    text(reply).map(|tail| tail.trim_start_matches(',').into())
}

impl Client {
    pub(super) fn read_work(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Work> {
        let reads = [on_side("HVALS", key, ONCE_KEY), on_side("GET", key, BUILD_KEY)];
        let [records, build] = self.read_sides(key, &reads, deadline)?;
        Ok(Work { once: self.records_in(key, &records)?, build: build_in(&build) })
    }

    /// Merges imported `--once` records into the stored records. Leaves trimming to the next run that adds an ID.
    pub(super) fn merge_once(&mut self, key: &Key, records: &[OnceRecord], deadline: BootInstant) -> StoreResult<()> {
        self.update(key, &[ONCE_KEY], deadline, |client| {
            let [reply] = client.read_sides(key, &[on_side("HVALS", key, ONCE_KEY)], deadline)?;
            let stored = client.records_in(key, &reply)?;
            let by_id: HashMap<_, _> = stored.iter().zip(items(&reply)).map(|old| (&old.0.id, old)).collect();
            let mut reads = Vec::new();
            let mut writes = Vec::new();
            for record in merge::merged(&stored, records) {
                let (old, old_text) = by_id.get(&record.id).copied().unzip();
                if old != Some(&record) {
                    reads.push(json!({"command": ["HGET", FIRST, record.id], "reply": old_text.and_then(text)}));
                    writes.push(json!(["HSET", FIRST, record.id, record.to_json()]));
                }
            }
            let expiry = json!(["PEXPIRE", FIRST, ms(once::KEPT_FOR).to_string()]);
            Ok((!writes.is_empty()).then(|| json!({"reads": reads, "writes": writes, "expiry": expiry})))
        })
    }

    pub(super) fn merge_build(&mut self, key: &Key, metadata: &str, deadline: BootInstant) -> StoreResult<()> {
        self.update(key, &[BUILD_KEY], deadline, |client| {
            let [stored] = client.read_sides(key, &[on_side("GET", key, BUILD_KEY)], deadline)?;
            let change = json!({
                "reads": [{"command": ["GET", FIRST], "reply": text(&stored)}],
                "writes": [["SET", FIRST, format!(",{metadata}")]],
                "expiry": ["PEXPIRE", FIRST, ms(timing::BUILD_KEPT_FOR).to_string()],
            });
            Ok(is_higher(metadata, build_in(&stored).as_deref()).then_some(change))
        })
    }

    /// Merges `imported` into the key's run counters and failures. Only the counters are checked for concurrent
    /// changes, because every new failure changes them too.
    pub(super) fn merge_totals(
        &mut self,
        key: &Key,
        imported: &Totals,
        retention: Retention,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let sides = ["log-totals", "log-failed"];
        let reads = [on_side("GET", key, sides[0]), on_side("XREVRANGE", key, sides[1]).arg(&["+", "-"]).clone()];
        self.update(key, &sides, deadline, |client| {
            let [stored, failed] = client.read_sides(key, &reads, deadline)?;
            let mut totals = history::totals(&stored, &failed);
            let has_changed = totals.merge(imported);
            let reads = [json!({"command": ["GET", FIRST], "reply": text(&stored)})];
            Ok(has_changed.then(|| change_to(totals, retention, &reads)))
        })
    }

    /// Stores the change that `decide` returns with a compare-and-swap, and retries if a run has changed the data.
    fn update(
        &mut self,
        key: &Key,
        sides: &[&str],
        deadline: BootInstant,
        decide: impl Fn(&mut Self) -> StoreResult<Option<Json>>,
    ) -> StoreResult<()> {
        let sides: Vec<_> = sides.iter().map(|name| side_key(key, name)).collect();
        while let Some(change) = decide(self)? {
            let mut command = cmd("EVAL");
            command.arg(SOURCE).arg(1 + sides.len()).arg(key.as_str()).arg(&sides).arg(change.to_string());
            if self.is_importing() {
                command = script::for_importing(SOURCE, key.as_str(), &command);
            }
            let is_stored: bool = self.request((Purpose::Change, Some(key)), deadline, |it| command.query(it))?;
            if is_stored {
                break;
            }
            if deadline.left().is_zero() {
                return Err(Unavailable.error(format!("{}: runs keep changing `{key}`", self.name())));
            }
        }
        Ok(())
    }

    /// Reads the helper keys stored beside the lock `key`, in a Lua script if the user may run scripts, since a proxy
    /// may send a plain read to another shard.
    fn read_sides<const N: usize>(
        &mut self,
        key: &Key,
        reads: &[Cmd; N],
        deadline: BootInstant,
    ) -> StoreResult<[Value; N]> {
        self.request((Purpose::Inspect, Some(key)), deadline, |connection| {
            let mut read_in = |mode| {
                let replies = read(connection, mode, &[(key, reads.to_vec())])?.into_iter().map(Value::extract_error);
                replies.collect::<Result<Vec<_>, _>>()?.try_into().map_err(|_| malformed())
            };
            let first = read_in(ReadMode::Script);
            if ReadMode::Script.is_refused(&first) { read_in(ReadMode::Multi) } else { first }
        })
    }

    fn records_in(&self, key: &Key, reply: &Value) -> StoreResult<Vec<OnceRecord>> {
        let records: Option<Vec<_>> = items(reply).iter().map(|one| OnceRecord::parse(&text(one)?)).collect();
        records.ok_or_else(|| {
            let what = "has a record that is damaged, or that of a newer rlock; upgrade, or remove it with HDEL";
            Config.error(format!("{}: {} {what}", self.name(), side_key(key, ONCE_KEY)))
        })
    }
}

/// The change that stores a key's run counters and last failures as `lua/log.lua` does, if the `reads` still hold.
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

/// Recursively removes null members and a zero `due_ms`, both of which Lua would treat as true.
fn remove_unset(value: &mut Json) {
    let Some(members) = value.as_object_mut() else { return };
    members.retain(|name, value| !(value.is_null() || name == "due_ms" && *value == 0));
    members.values_mut().for_each(remove_unset);
}
