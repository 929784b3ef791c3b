//! Tests that on random runs, rlock's Lua script and [`Totals`] keep the same run counters and log the same entries.
//!
//! The script runs on a real server, without the locking rule and on the test's clock. The counters are compared whole
//! after each event, so a new field needs no change here.
//!
//! ```sh
//! RLOCK_SEEDS=10000 cargo test --lib history::parity -- --ignored
//! RLOCK_SEED=7 cargo test --lib history::parity::the_totals -- --ignored
//! ```

mod events;

use std::collections::BTreeSet;
use std::time::Duration;

use kit::Server;
use redis::{Cmd, Connection, Value as Reply};
use serde_json::{Value, json};

use self::events::{Event, Events};
use crate::claim::{ClaimId, Op};
use crate::clock::ms;
use crate::job::{History, KEPT_FAILURES, LogEntry, Retention, Totals};
use crate::key::Key;
use crate::store::policy;
use crate::store::redis::layout::{LOG_KEYS, side_key};
use crate::store::redis::script::Call;

const SOURCE: &str =
    concat!(include_str!("../lua/request.lua"), include_str!("../lua/jobs.lua"), include_str!("../lua/log.lua"));
/// How many random seeds are tested unless `RLOCK_SEEDS` is set.
const SEEDS: u64 = 100;
/// The number of events generated per seed.
const EVENTS: usize = 100;
/// A retention large enough that no log entry is trimmed.
const RETENTION: Retention = Retention { entries: EVENTS, age: Duration::from_secs(390 * 86_400) };
/// The tolerance when comparing the TTL of the key's run counters, which counts down in real time between writes.
const SLACK_MS: u64 = 600_000;

/// Lua code that logs one event, in place of rlock's locking code. Returns the key's run counters and their TTL.
const DRIVER: &str = "
local id, now_us, what, limit, token, held_ms, record = request.id, tonumber(ARGV[8]), unpack(ARGV, 9)
local now = math.floor(now_us / 1000)
log.set_clock(now_us)
if what == 'grant' then
  log.holder(id, '')
elseif what == 'loss' then
  local e = { id = id, limit = tonumber(limit), token = tonumber(token), tail = ',' .. record }
  log.event(now, 'lost', e, 'held_ms', tonumber(held_ms))
else
  log.note(now)
end
return { redis.call('GET', KEYS[11]) or '{}', math.max(redis.call('PTTL', KEYS[11]), 0) }
";

/// The log as a store in Rust keeps it.
#[derive(Default)]
struct Expected {
    log: History,
    open: BTreeSet<ClaimId>,
}

impl Expected {
    fn add(&mut self, at_ms: u64, event: &Event) {
        let entry = match event {
            Event::Grant(id) => {
                self.open.insert(*id);
                return;
            }
            Event::Loss(held) => policy::loss(held),
            Event::Note(note) => note.clone(),
        };
        let is_open = entry.result.is_some() && self.open.remove(&event.id());
        self.log.entries.extend(self.log.totals.add(LogEntry { at_ms, ..entry }, is_open));
        self.log.totals.kept_ms = Some(ms(RETENTION.of_totals()));
    }

    fn kept_ms(&self) -> u64 {
        self.log.totals.kept_ms.map_or(0, |_| ms(self.log.totals.kept_for(RETENTION.of_totals(), false)))
    }
}

struct Script {
    connection: Connection,
    sha1: String,
    key: Key,
}

impl Script {
    fn load(server: &Server, source: &str) -> Self {
        let mut connection = server.connect();
        let sha1 = redis::cmd("SCRIPT").arg("LOAD").arg([source, DRIVER].concat()).query(&mut connection).unwrap();
        Self { connection, sha1, key: Key::parse("job").unwrap() }
    }

    fn command(&self, at_us: u64, event: &Event) -> Cmd {
        let call = Call::of(&self.key, &Op::Release { id: event.id(), ttl_ms: 0 }).with(&at_us);
        let call = match event {
            Event::Grant(_) => call.with(&"grant").logging(RETENTION, None),
            Event::Loss(held) => {
                let call = call.with(&"loss").with(&u32::from(held.limit)).with(&held.token);
                call.with(&(held.until_ms - held.since_ms)).with(&held.metadata).logging(RETENTION, None)
            }
            Event::Note(note) => call.with(&"note").logging(RETENTION, Some(note)),
        };
        call.command("EVALSHA", &self.sha1)
    }

    /// Runs `events` through the Lua logging code. Returns the key's run counters and their TTL after each event.
    fn play(&mut self, events: &[(u64, Event)]) -> Vec<(String, u64)> {
        let mut pipe = redis::pipe();
        pipe.cmd("FLUSHDB").ignore();
        for (index, (at_ms, event)) in (0..).zip(events) {
            pipe.add_command(self.command(at_ms * 1000 + index, event));
        }
        pipe.query(&mut self.connection).unwrap()
    }

    /// The log as a client reads it, and the stream of the last failures.
    fn read(&mut self) -> (History, Vec<LogEntry>) {
        let [_, totals, log, minor, failed] = LOG_KEYS.map(|name| side_key(&self.key, name));
        let mut pipe = redis::pipe();
        pipe.cmd("TIME").hvals("nothing").get(totals);
        for (stream, most) in [(log, EVENTS), (minor, EVENTS), (failed, KEPT_FAILURES)] {
            pipe.cmd("XREVRANGE").arg(stream).arg(&["+", "-", "COUNT"]).arg(most);
        }
        let replies: Vec<Reply> = pipe.query(&mut self.connection).unwrap();
        let kept = super::items(&replies[5]).iter().rev().map(|element| super::entry(element).unwrap().1);
        (super::decode(&replies, EVENTS).unwrap(), kept.collect())
    }

    /// Runs `events` through both the Lua and the Rust code. The error describes the first difference.
    fn compare(&mut self, events: &[(u64, Event)]) -> Result<(), String> {
        let mut expected = Expected::default();
        for ((at_ms, event), (text, kept_ms)) in events.iter().zip(self.play(events)) {
            expected.add(*at_ms, event);
            let totals = serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))?;
            let after = |what| format!("at {at_ms}, after {event:?}\n{what}");
            same("totals", &comparable(&expected.log.totals), &comparable(&totals)).map_err(after)?;
            if kept_ms.abs_diff(expected.kept_ms()) > SLACK_MS {
                return Err(after(format!("Rust keeps the totals for {} ms, Lua for {kept_ms}", expected.kept_ms())));
            }
        }
        let (read, kept) = self.read();
        same("failures", &json!(expected.log.totals.failures()), &json!(read.totals.failures()))?;
        same("kept", &json!(expected.log.totals.kept_failures()), &json!(kept))?;
        same("entries", &json!(expected.log.entries), &json!(read.entries))
    }
}

fn events(seed: u64) -> Vec<(u64, Event)> {
    Events::new(seed).take(EVENTS).collect()
}

/// Converts a key's run counters to JSON for comparison, without the recent failures, which Redis keeps separately.
fn comparable(totals: &Totals) -> Value {
    let mut totals = totals.clone();
    totals.forget_failures_before(u64::MAX);
    let mut value = json!(totals);
    parse_texts(&mut value);
    value
}

/// Parses the log entries that `value` embeds as JSON strings, so that the order of their members does not matter.
fn parse_texts(value: &mut Value) {
    match value {
        Value::String(text) if text.starts_with('{') => *value = serde_json::from_str(text).unwrap_or(json!(text)),
        Value::Array(items) => items.iter_mut().for_each(parse_texts),
        Value::Object(members) => members.values_mut().for_each(parse_texts),
        _ => {}
    }
}

/// Compares two JSON values. The error has the path of the first difference.
fn same(path: &str, rust: &Value, lua: &Value) -> Result<(), String> {
    match (rust, lua) {
        _ if rust == lua => return Ok(()),
        (Value::Object(members), Value::Object(_)) => {
            members.iter().try_for_each(|(name, value)| same(&format!("{path}.{name}"), value, &lua[name]))?;
        }
        (Value::Array(items), Value::Array(_)) => {
            items.iter().enumerate().try_for_each(|(at, item)| same(&format!("{path}[{at}]"), item, &lua[at]))?;
        }
        _ => {}
    }
    Err(format!("{path} in Rust: {rust}\n{path} in Lua:  {lua}"))
}

#[test]
#[ignore = "needs Redis"]
fn the_totals_of_lua_and_rust_agree() {
    let server = Server::start();
    let mut script = Script::load(&server, SOURCE);
    for seed in kit::seed_range(kit::scaled(SEEDS)) {
        script.compare(&events(seed)).unwrap_or_else(|what| panic!("RLOCK_SEED={seed}: {what}"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_planted_fault_in_the_script_is_caught() {
    let server = Server::start();
    let mut script = Script::load(&server, SOURCE);
    let with_replies = |events: Vec<_>| (events.clone(), script.play(&events));
    let rounds: Vec<_> = (1..=SEEDS).map(events).map(with_replies).collect();
    for (right, wrong) in [
        ("ms <= bound", "ms < bound"),
        (" and not was_lost\n", "\n"),
        ("entry.cause ~= 'timed_out'", "true"),
        ("failure.id ~= entry.id", "true"),
        ("LONGEST_AGE + every", "LONGEST_AGE"),
        ("totals.last_success_ms == totals.reader_success_ms", "false"),
        ("local MOST_JOBS = 32", "local MOST_JOBS = 33"),
        ("local MOST_HOSTS = 8", "local MOST_HOSTS = 9"),
        ("local MOST_LINES = 8", "local MOST_LINES = 9"),
        ("old.next_ms < new.period_ms", "old.next_ms <= new.period_ms"),
        ("old.period_ms == new.period_ms", "false"),
        ("earlier.repeated or ", ""),
        ("job.args == run.owner.args", "true"),
        ("line.schedule == other.schedule", "false"),
        ("#scheduled == 1", "true"),
        ("run.began_ms < since_ms", "false"),
        ("known and run.is_skip", "false"),
        ("host == run.host or ", ""),
        ("run.cmd == 'true'", "false"),
        (" and has_same_id", ""),
        ("job.failure and refused_run(job.failure) and job.failure", "nil"),
        ("was_outage and not", "false and not"),
        ("it.job.by_hand_ms = now", ""),
        ("it.job.by_hand_began_ms = run.began_ms", ""),
        ("local MOST_DISMISSED = 32", "local MOST_DISMISSED = 33"),
        ("\"rlock hold\"", "\"rlock held\""),
    ] {
        assert!(SOURCE.contains(right), "the script no longer has `{right}`; plant another fault");
        let mut script = Script::load(&server, &SOURCE.replace(right, wrong));
        // Run the slow comparison with Rust only for seeds on which the planted fault changes the script's output.
        let is_caught = |(events, right): &(Vec<_>, Vec<(String, u64)>)| {
            let differs =
                |(one, other): (&(String, u64), &(String, u64))| one.0 != other.0 || one.1.abs_diff(other.1) > SLACK_MS;
            script.play(events).iter().zip(right).any(differs) && script.compare(events).is_err()
        };
        assert!(rounds.iter().any(is_caught), "`{wrong}` for `{right}`");
    }
}

kit::core_tests![the_totals_of_lua_and_rust_agree];
