//! One key on a server, which this release's script and that of 0.8.0 both log to.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{Random, Server};
use redis::{Connection, Value, cmd};

use super::events::Event;
use crate::claim::{ClaimId, Op};
use crate::clock::ms;
use crate::job::{History, KEPT_FAILURES, LogEntry, Retention, Totals};
use crate::key::Key;
use crate::store::policy;
use crate::store::redis::history;
use crate::store::redis::layout::{LOG_KEYS, side_key};
use crate::store::redis::queue::QueuedTotals;
use crate::store::redis::script::{self, Call, FoldRequest};

/// Large enough that no entry of a random test is trimmed.
pub(super) const RETENTION: Retention = Retention { entries: 100, age: Duration::from_secs(390 * 86_400) };

const NEW: &str = concat!(
    include_str!("../../lua/request.lua"),
    include_str!("../../lua/totals.lua"),
    include_str!("../../lua/log.lua")
);
/// The same parts of 0.8.0's script. It takes the entry without the lines before it.
const OLD: &str = concat!("ARGV[4] = string.match(ARGV[4], '.*\\n(.*)')\n", include_str!("log-0.8.0.lua"));

/// Logs one event, or stores a fold, in place of the locking rule.
const DRIVER: &str = "
local now_us, what, limit, token, held_ms, record = unpack(ARGV, request.fold and 9 or 8)
local now = math.floor(now_us / 1000)
log.set_clock(tonumber(now_us))
if request.fold then
  totals.store_fold(cjson.decode(request.fold), now)
elseif what == 'grant' then
  log.holder(request.id, '')
elseif what == 'loss' then
  local e = { id = request.id, limit = tonumber(limit), token = tonumber(token), tail = ',' .. record }
  log.event(now, 'lost', e, 'held_ms', tonumber(held_ms))
else
  log.note(now)
end
";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    Old,
    New,
    /// This release, which stores its fold only when it is resumed, if ever.
    Stalled,
}

pub(super) struct Fleet {
    connection: Connection,
    /// The digests of 0.8.0's script and of this one.
    digests: [String; 2],
    key: Key,
    now_us: u64,
    stalled: Vec<FoldRequest>,
    /// The log as a store in Rust would have it.
    pub(super) expected: History,
    open: BTreeSet<ClaimId>,
}

impl Fleet {
    pub(super) fn new(server: &Server) -> Self {
        let mut connection = server.connect();
        cmd("FLUSHDB").exec(&mut connection).unwrap();
        let sources = [[OLD, DRIVER, ""], [NEW, DRIVER, "return totals.wrap({})"]];
        let digests =
            sources.map(|parts| cmd("SCRIPT").arg("LOAD").arg(parts.concat()).query(&mut connection).unwrap());
        let key = Key::parse("job").unwrap();
        let expected = History::default();
        Self { connection, digests, key, now_us: 0, stalled: Vec::new(), expected, open: BTreeSet::new() }
    }

    /// Logs an event. Returns whether its writer has stored a fold.
    pub(super) fn play(&mut self, writer: Writer, (at_ms, event): &(u64, Event)) -> bool {
        self.expect(*at_ms, event);
        self.now_us = (at_ms * 1000).max(self.now_us + 1);
        let call = Call::of(&self.key, &Op::Release { id: event.id(), ttl_ms: 0 }).with(&self.now_us);
        let call = match event {
            Event::Grant(_) => call.with(&"grant").logging(RETENTION, None),
            Event::Loss(held) => {
                let call = call.with(&"loss").with(&u32::from(held.limit)).with(&held.token);
                call.with(&(held.until_ms - held.since_ms)).with(&held.metadata).logging(RETENTION, None)
            }
            Event::Note(note) => call.with(&"note").logging(RETENTION, Some(note)),
        };

        let Some(request) = self.send(writer, &call) else { return false };
        if writer == Writer::Stalled {
            self.stalled.push(request);
            return false;
        }
        self.fold(&request)
    }

    /// Lets one of the stalled writers store its fold.
    pub(super) fn resume(&mut self, random: &mut Random) {
        if !self.stalled.is_empty() {
            let request = self.stalled.remove(random.index(self.stalled.len()));
            self.fold(&request);
        }
    }

    fn fold(&mut self, request: &FoldRequest) -> bool {
        let Some(fold) = QueuedTotals::parse(&request.totals).fold_to_store(request.is_demanded) else { return false };
        let call = Call::of_fold(&self.key, &fold).with(&self.now_us).logging(RETENTION, None);
        self.send(Writer::New, &call).is_none_or(|again| self.fold(&again))
    }

    fn send(&mut self, writer: Writer, call: &Call) -> Option<FoldRequest> {
        let digest = &self.digests[usize::from(writer != Writer::Old)];
        script::split_fold(call.command("EVALSHA", digest).query(&mut self.connection).unwrap()).1
    }

    fn expect(&mut self, at_ms: u64, event: &Event) {
        self.expected.now_ms = at_ms;
        let entry = match event {
            Event::Grant(id) => {
                self.open.insert(*id);
                return;
            }
            Event::Loss(held) => policy::loss(held),
            Event::Note(note) => note.clone(),
        };
        let is_open = entry.result.is_some() && self.open.remove(&event.id());
        self.expected.entries.extend(self.expected.totals.add(LogEntry { at_ms, ..entry }, is_open));
        self.expected.totals.kept_ms = Some(ms(RETENTION.of_totals()));
    }

    fn totals(&mut self) -> String {
        let text = cmd("GET").arg(side_key(&self.key, "log-totals")).query::<Option<_>>(&mut self.connection);
        text.unwrap().unwrap_or_default()
    }

    pub(super) fn ttl_ms(&mut self) -> Option<u64> {
        let ttl_ms: i64 = cmd("PTTL").arg(side_key(&self.key, "log-totals")).query(&mut self.connection).unwrap();
        ttl_ms.try_into().ok()
    }

    pub(super) fn queued(&mut self) -> usize {
        QueuedTotals::parse(&self.totals()).queued.len()
    }

    /// What this release reads, without the entries.
    pub(super) fn read(&mut self) -> History {
        let totals = QueuedTotals::parse(&self.totals()).folded();
        self.log_with(totals)
    }

    /// The same for a reader that knows no queue.
    pub(super) fn read_as_0_8(&mut self) -> History {
        let totals = serde_json::from_slice(self.totals().as_bytes()).unwrap_or_default();
        self.log_with(totals)
    }

    fn log_with(&self, mut totals: Totals) -> History {
        totals.keep_failures(self.expected.totals.kept_failures());
        History { totals, now_ms: self.expected.now_ms, ..History::default() }
    }

    pub(super) fn read_whole(&mut self) -> History {
        let [_, totals, log, minor, failed] = LOG_KEYS.map(|name| side_key(&self.key, name));
        let mut pipe = redis::pipe();
        pipe.cmd("TIME").hvals("nothing").get(totals);
        for (stream, most) in [(log, RETENTION.entries), (minor, RETENTION.entries), (failed, KEPT_FAILURES)] {
            pipe.cmd("XREVRANGE").arg(stream).arg(&["+", "-", "COUNT"]).arg(most);
        }
        let replies: Vec<Value> = pipe.query(&mut self.connection).unwrap();
        History { now_ms: self.expected.now_ms, ..history::decode(&replies, RETENTION.entries).unwrap() }
    }
}
