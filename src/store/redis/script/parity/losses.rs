//! On random histories with losses of data, `recovery/model.rs` and the Lua script give the same replies and leave the
//! same keys.
//!
//! The test supplies the script's clock and what INFO says. Requests are repeated late, with the holders that their
//! clients knew at first.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::store::redis::layout;
use crate::store::redis::promotion::GraceLengths;
use kit::with_expiry;
use kit::{Random, Server};
use redis::{Cmd, Value};

use super::{BEGINNING_US, LIMITS, readback};
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, ClaimOptions, Detail, Limit, Op, OpResult, RenewRequest, RenewResult,
};
use crate::clock::BootInstant;
use crate::job::Retention;
use crate::key::Key;
use crate::store::redis::recovery::model::{Awaited, Conditions, Evicted, Keys, Outcome, Pins, Role};
use crate::store::redis::recovery::{Envelope, Reclaim, Witness, Witnesses};
use crate::store::redis::script::{self, Call};

/// The default number of operations. `RLOCK_OPS` overrides it.
const OPERATIONS: u64 = 15_000;
/// The operations on one key, in one pipeline.
const ROUND_LENGTH: u64 = 150;
const CLIENTS: usize = 14;
/// The name suffixes of the Redis keys that store a lock's state. [`readback::READ_STATE`] takes the first seven.
const SIDES: [&str; 14] = [
    "queue",
    "waiters",
    "holders",
    "token",
    "gone",
    "log",
    "index",
    "awaited",
    "pins",
    "created",
    "slots",
    "build",
    "displaced",
    "cleared",
];

/// A script that saves the other keys into the first key if its argument is `save`, and otherwise restores them.
const SNAPSHOT: &str = r"
for at = 2, #KEYS do
  if ARGV[1] == 'save' then
    redis.call('HSET', KEYS[1], at, redis.call('DUMP', KEYS[at]) or '', -at, string.format('%.0f', expiry(KEYS[at])))
  else
    local dump, ends = unpack(redis.call('HMGET', KEYS[1], at, -at))
    redis.call('DEL', KEYS[at])
    if dump and dump ~= '' then redis.call('RESTORE', KEYS[at], ends == '-1' and '0' or ends, dump, 'ABSTTL') end
  end
end";

#[test]
#[ignore = "needs Redis"]
fn the_model_of_recovery_and_the_script_agree() {
    // Default to a fixed seed, because not every seed produces all the rare cases that this test requires.
    let seed = kit::only_seed().unwrap_or(1);
    let operations = kit::env_number("RLOCK_OPS").unwrap_or(kit::scaled(OPERATIONS));
    let server = Server::start();
    let mut connection = server.connect();
    let scripts = [&script_with_fake_clock(), readback::READ_STATE, readback::EXPIRE, SNAPSHOT]
        .map(|text| redis::cmd("SCRIPT").arg("LOAD").arg(with_expiry(text)).query(&mut connection).unwrap());
    let mut counts = BTreeMap::new();
    for index in 0..operations.div_ceil(ROUND_LENGTH) {
        let mut round = Round::new(Random::of(&[seed, index]), &scripts);
        let turns: Vec<_> = (0..ROUND_LENGTH).map(|_| round.turn()).collect();
        let replies: Vec<Value> = round.pipe.query(&mut connection).unwrap();
        for (at, (turn, replies)) in turns.iter().zip(replies.chunks(REPLIES)).enumerate() {
            if let Err(what) = turn.compare(replies) {
                let recent_steps: Vec<_> = turns[at.saturating_sub(3)..=at].iter().map(Turn::label).collect();
                panic!("RLOCK_SEED={seed}, round {index}, after\n{}\n{what}", recent_steps.join("\n"));
            }
            turn.count(&mut counts);
        }
    }
    println!("{operations} operations: {counts:?}");
    assert!(operations < OPERATIONS || counts.values().all(|count| *count > 0), "RLOCK_SEED={seed}: {counts:?}");
}

/// The Lua lock script, with the text of INFO and the clock in its last three arguments.
fn script_with_fake_clock() -> String {
    let changes = [
        ("redis.call('TIME')", "{ ARGV[#ARGV - 1], ARGV[#ARGV] }"),
        ("redis.pcall('INFO', section)", "ARGV[#ARGV - 2]"),
        ("redis.call('PTTL', KEY)", "(expiry(KEY) < 0 and -1 or expiry(KEY) - now)"),
    ];
    changes.iter().fold(script::SOURCE.to_owned(), |source, (real, ours)| {
        assert!(source.contains(real), "{real}");
        source.replace(real, ours)
    })
}

struct Client {
    request: AcquireRequest,
    token: Option<u64>,
    slot: Option<u32>,
}

struct Round<'a> {
    random: Random,
    scripts: &'a [String; 4],
    pipe: redis::Pipeline,
    key: Key,
    limits: &'static [u32],
    /// In a calm round the clock hardly moves and few claims leave.
    is_calm: bool,
    has_options: bool,
    conditions: Conditions,
    started_s: u64,
    keys: Keys,
    snapshot: Keys,
    clients: Vec<Client>,
    witnesses: Witnesses,
    sent: Vec<(Op, Option<Witness>)>,
}

/// An operation, and what the model expects of it.
struct Turn {
    conditions: Conditions,
    loss: String,
    op: Op,
    witness: Option<Witness>,
    outcome: Outcome,
    keys: Keys,
}

/// How many pipeline replies each tested operation has: its own, and those of the reads of the lock's state after it.
const REPLIES: usize = 7;

impl<'a> Round<'a> {
    fn new(mut random: Random, scripts: &'a [String; 4]) -> Self {
        let mut pipe = redis::pipe();
        pipe.cmd("FLUSHDB").ignore();
        let grace_ms = random.pick(&[0, 1000, 3000, 5000]);
        let mut round = Self {
            conditions: Conditions {
                now_us: BEGINNING_US,
                grace_ms,
                is_volatile: random.one_in(3),
                ..Conditions::default()
            },
            limits: random.pick(&LIMITS),
            is_calm: random.one_in(3),
            has_options: random.one_in(2),
            random,
            scripts,
            pipe,
            key: Key::parse("job:backup").unwrap(),
            started_s: BEGINNING_US / 1_000_000 - 100,
            keys: Keys::default(),
            snapshot: Keys::default(),
            clients: Vec::new(),
            witnesses: Witnesses::default(),
            sent: Vec::new(),
        };
        round.clients = (0..CLIENTS).map(|_| round.client()).collect();
        round
    }

    fn client(&mut self) -> Client {
        let limit = Limit::of(self.random.pick(self.limits));
        let ttl_ms = self.random.pick(&[2000, 5000, 30_000]);
        let process = self.random.percent(85);
        let request = crate::testing::acquire_request(self.random.bits().into(), self.random.percent(85));
        let options =
            if self.has_options { crate::testing::random_options(&mut self.random) } else { ClaimOptions::default() };
        let metadata = options.applied_to("");
        Client { request: AcquireRequest { limit, ttl_ms, process, metadata, ..request }, token: None, slot: None }
    }

    fn side(&self, name: &str) -> String {
        layout::side_key(&self.key, name)
    }

    fn names(&self) -> Vec<String> {
        [self.key.to_string()].into_iter().chain(SIDES.map(|name| self.side(name))).collect()
    }

    fn turn(&mut self) -> Turn {
        self.conditions.now_us += match self.random.below(100) {
            0..97 if self.is_calm => self.random.below(20_000),
            0..40 => self.random.below(2) * 500,
            40..90 => self.random.below(600_000),
            90..99 => self.random.below(4_000_000),
            _ => self.random.below(70_000_000),
        };
        let now_ms = self.conditions.now_us / 1000;
        self.keys.expire(now_ms);
        let loss = self.lose();
        let expiring = [self.key.to_string(), self.side("holders"), self.side("index")];
        self.pipe.cmd("EVALSHA").arg(&self.scripts[2]).arg(expiring.len()).arg(&expiring).arg(now_ms).ignore();
        self.conditions.began_ms = (self.started_s + 1) * 1000;
        self.conditions.least_grace_left_ms = if self.random.one_in(60) { 700 } else { 0 };
        let is_late = !self.sent.is_empty() && self.random.one_in(8);
        let (op, witness) = if is_late { self.earlier_request() } else { self.request() };
        let outcome = self.keys.execute(self.conditions, &op, witness.as_ref());
        if !is_late && outcome.envelope.put_off_ms == 0 {
            self.apply_outcome(&op, &outcome);
        }
        self.send(&op, witness.as_ref());
        self.sent.push((op.clone(), witness.clone()));
        Turn { conditions: self.conditions, loss, op, witness, outcome, keys: self.keys.clone() }
    }

    /// Occasionally injects a data loss into both the model and the server. Returns a label for the failure message.
    fn lose(&mut self) -> String {
        let names = self.names();
        let mut snapshot = redis::cmd("EVALSHA");
        snapshot.arg(&self.scripts[3]).arg(names.len() + 1).arg("snapshot").arg(&names);
        let (what, command) = match self.random.below(if self.is_calm { 250 } else { 100 }) {
            0..5 => {
                self.keys = Keys::default();
                ("flush".to_owned(), Cmd::del(&names))
            }
            5..8 => {
                self.keys = self.snapshot.clone();
                ("rollback".to_owned(), snapshot.arg("restore").clone())
            }
            8..16 => {
                self.snapshot = self.keys.clone();
                self.pipe.add_command(snapshot.arg("save").clone()).ignore();
                return "snapshot".to_owned();
            }
            16..28 => {
                let evicted = self.random.pick(&Evicted::ALL);
                self.keys.evict(evicted);
                let what = format!("{evicted:?}").to_lowercase();
                let name = if evicted == Evicted::Key { self.key.to_string() } else { self.side(&what) };
                self.pipe.del(name).ignore();
                return what;
            }
            28 => {
                self.keys.cleared_ms = Some(self.conditions.now_us / 1000);
                self.keys.awaited.clear();
                let [awaited, cleared] = ["awaited", "cleared"].map(|name| self.side(name));
                self.pipe.del(awaited).ignore().set(cleared, self.conditions.now_us / 1000).ignore();
                return "force-release --now".to_owned();
            }
            _ => return String::new(),
        };
        self.pipe.add_command(command).ignore();
        if self.random.one_in(3) {
            self.started_s = self.conditions.now_us / 1_000_000;
        }
        what
    }

    fn boot(&self) -> BootInstant {
        BootInstant::at(Duration::from_micros(self.conditions.now_us - BEGINNING_US))
    }

    fn earlier_request(&mut self) -> (Op, Option<Witness>) {
        self.random.pick(&self.sent[self.sent.len().saturating_sub(20)..])
    }

    fn request(&mut self) -> (Op, Option<Witness>) {
        let among = if self.is_calm { CLIENTS } else { 5 };
        let Client { request, token, slot } = &self.clients[self.random.index(among)];
        let AcquireRequest { id, limit, ttl_ms, process, metadata, .. } = request.clone();
        let metadata = ClaimOptions { slot: *slot, ..ClaimOptions::of(&metadata) }.applied_to("");
        let reach_ms = self.random.pick(&[0, ttl_ms]);
        let op = match self.random.below(if self.is_calm { 84 } else { 100 }) {
            0..76 if token.is_none() => Op::Acquire(request.clone()),
            0..76 => Op::Renew(RenewRequest { id, limit, ttl_ms, process, token: *token, metadata }),
            76..80 => Op::Renew(RenewRequest { id, limit, ttl_ms, process, token: None, metadata }),
            80..93 => Op::Release { id, ttl_ms: reach_ms },
            93..98 => Op::Finish { id, left_ms: self.random.pick(&[0, 500, 40_000]), ttl_ms: reach_ms },
            _ => Op::Revoke { id, ttl_ms: reach_ms },
        };
        // Sometimes omit the holders that the client last saw, as in a request from another process.
        let is_known = self.random.percent(92);
        let mut witness = if is_known { self.witnesses.of(id, self.boot()).cloned() } else { None };
        // Sometimes truncate the holders that the client last saw, as if there were too many to list.
        if let Some(witness) = witness.as_mut().filter(|_| self.random.one_in(10)) {
            witness.holders.truncate(1);
        }
        (op, witness)
    }

    fn apply_outcome(&mut self, op: &Op, outcome: &Outcome) {
        let now_ms = self.conditions.now_us / 1000;
        let result = self.witnesses.on_reply(op, self.boot(), now_ms, &outcome.envelope, outcome.result.clone());
        let at = self.clients.iter().position(|client| client.request.id == op.id()).unwrap();
        if let OpResult::Acquire(AcquireResult::Granted { token, .. }) = result {
            self.clients[at].token = Some(token);
            self.clients[at].slot = if let Some(Detail::Slot(slot)) = outcome.detail { Some(slot) } else { None };
        }
        let is_over = matches!(
            result,
            OpResult::Acquire(AcquireResult::Gone) | OpResult::Renew(RenewResult::Gone) | OpResult::Release(_)
        );
        if self.random.percent(if is_over { 80 } else { 2 }) {
            self.clients[at] = self.client();
        }
    }

    fn send(&mut self, op: &Op, witness: Option<&Witness>) {
        let Conditions { now_us, grace_ms, least_grace_left_ms, is_volatile, .. } = self.conditions;
        let policy = if is_volatile { "volatile-lru" } else { "allkeys-lru" };
        let uptime = now_us / 1_000_000 - self.started_s;
        let info = format!("\r\nuptime_in_seconds:{uptime}\r\nmaxmemory_policy:{policy}\r\n");
        let forever = Retention { age: Duration::from_micros(BEGINNING_US), ..Retention::default() };
        let call = Call::of(&self.key, op).keeping(forever);
        let grace = Duration::from_millis(grace_ms);
        let call = call.recovering(
            &self.key,
            GraceLengths { new: grace, with_past: grace },
            Duration::from_millis(least_grace_left_ms),
            witness,
        );
        let call = call.with(&info).with(&(now_us / 1_000_000)).with(&(now_us % 1_000_000));
        let names = self.names();
        self.pipe.add_command(call.command("EVALSHA", &self.scripts[0]));
        self.pipe.zrembyscore(self.side("displaced"), "-inf", now_us / 1000).ignore();
        self.pipe.cmd("EVALSHA").arg(&self.scripts[1]).arg(8).arg(&names[..8]);
        self.pipe.zrange_withscores(&names[8], 0, -1).pttl(&names[8]).hgetall(&names[9]).pttl(&names[9]);
        self.pipe.get(&names[10]);
    }
}

impl Turn {
    fn label(&self) -> String {
        let Self { conditions, loss, op, witness, keys, .. } = self;
        format!("{conditions:?} {loss}\n  {op:?}\n  {witness:?}\n  leaves {keys:?}")
    }

    fn compare(&self, replies: &[Value]) -> Result<(), String> {
        let (envelope, inner) = Envelope::open(&replies[0]);
        let result = script::read(&self.op, inner)?.result;
        let found = (&result, &script::detail(inner), &envelope);
        if found != (&self.outcome.result, &self.outcome.detail, &self.outcome.envelope) {
            return Err(format!("the model answers  {:?}\nthe script answers {found:?}", self.outcome));
        }
        if replies[3] == Value::Int(-1) || !matches!(replies[5], Value::Int(-2 | -1)) {
            return Err(format!("`awaited` must have a TTL and `pins` none: {:?}, {:?}", replies[3], replies[5]));
        }
        let readback = readback::read(replies[1].clone(), &[], &[])?;
        let readback::Snapshot { foreign, holders, queue, token, tombstones, memory, .. } = readback.seen;
        let found = Keys {
            state: crate::claim::State { last_token: token, holders, queue, tombstones },
            memory,
            has_token: readback.listed,
            token_created_ms: redis::from_redis_value(replies[6].clone()).unwrap(),
            // Copy the time of the last `force-release --now` from the model, because the Lua script never writes it.
            cleared_ms: self.keys.cleared_ms,
            marker_until_ms: foreign.then(|| self.keys.marker_until_ms.unwrap_or_default()),
            awaited: awaited(&replies[2]),
            pins: pins(&replies[4]),
        };
        let mut expected = self.keys.clone();
        expected.memory = readback::canonical(expected.memory);
        expected.state.holders.sort_by_key(|held| held.id);
        expected.state.tombstones.sort_by_key(|tombstone| tombstone.id);
        if found == expected {
            Ok(())
        } else {
            Err(format!("the model leaves  {expected:?}\nthe script leaves {found:?}"))
        }
    }

    fn count(&self, counts: &mut BTreeMap<&'static str, u64>) {
        let envelope = &self.outcome.envelope;
        let awaits = |wanted: fn(&Awaited) -> bool| self.keys.awaited.keys().any(wanted);
        for (name, applies) in [
            ("ask put off", envelope.put_off_ms > 0 && matches!(self.op, Op::Acquire(_))),
            ("renewal put off", envelope.put_off_ms > 0 && matches!(self.op, Op::Renew(_))),
            ("proven", envelope.reclaim == Reclaim::Proven),
            ("unproven", envelope.reclaim == Reclaim::Unproven),
            ("pinned", envelope.has_pins),
            ("claim awaited", awaits(|who| matches!(who, Awaited::Claim(_)))),
            ("count awaited", awaits(|who| matches!(who, Awaited::Count(_)))),
            ("hash awaited", awaits(|who| *who == Awaited::Hash)),
        ] {
            *counts.entry(name).or_default() += u64::from(applies);
        }
    }
}

fn awaited(reply: &Value) -> BTreeMap<Awaited, u64> {
    let members: Vec<(String, u64)> = redis::from_redis_value(reply.clone()).unwrap();
    let who = |member: &str| match member.strip_prefix("count:") {
        Some(total) => Awaited::Count(total.parse().unwrap()),
        None if member == "hash" => Awaited::Hash,
        None => Awaited::Claim(ClaimId::parse(member).unwrap()),
    };
    members.iter().map(|(member, ends)| (who(member), *ends)).collect()
}

fn pins(reply: &Value) -> Option<Pins> {
    let mut fields: BTreeMap<String, String> = redis::from_redis_value(reply.clone()).unwrap();
    if fields.is_empty() {
        return None;
    }
    let since_ms = fields.remove("since").unwrap().parse().unwrap();
    let claim = |(id, text): (&String, &String)| {
        let role = match &text[..1] {
            "h" => Role::Holds,
            "k" => Role::Kept,
            _ => Role::Waits,
        };
        (ClaimId::parse(id).unwrap(), (role, layout::parse_entry(&text[1..]).unwrap()))
    };
    Some(Pins { since_ms, claims: fields.iter().map(claim).collect() })
}

kit::core_tests![the_model_of_recovery_and_the_script_agree];
