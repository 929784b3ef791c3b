//! On random histories `claim.rs` and `claim.lua` give the same replies and leave the same state.
//!
//! The script runs on a real server, on the test's clock. After each operation the test compares the reply and all
//! stored state: holders, queue, token, tombstones, slots, builds, displaced waiters, log, wake lists and every key's
//! expiry. `RLOCK_SEED` repeats a history; `RLOCK_OPS` sets the number of operations.

mod generator;
mod interference;
mod losses;
mod readback;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::store::redis::layout;
use kit::with_expiry;
use kit::{Random, Server};
use redis::{Cmd, Value};

use crate::claim::{AcquireResult, ClaimId, Detail, Op, OpResult, RenewResult};
use crate::job::Retention;
use crate::store::redis::script::{self, Call};
use generator::{KeyModel, Step};

const FEW_OPERATIONS: u64 = 6_000;
/// The number of operations in the long test, enough for every kind of reply to occur.
const OPERATIONS: u64 = 100_000;
/// The kinds of reply: 4 to an acquire request, 4 to a renewal (with "restored"), 3 to a release, 3 to a revocation,
/// and 2 for the extra data: a slot, or a superseding claim.
const KINDS: usize = 16;
/// After this many operations the server is flushed and new limits are drawn.
const ROUND_LENGTH: u64 = 2_000;
/// Operations per pipeline.
const BATCH: u64 = 50;
/// The test's clock starts in 2100, so that nothing expires by the server's own clock.
const BEGINNING_US: u64 = 4_102_444_800_000_000;
/// How far the server's clock may advance between an operation and the inspection after it.
const SLOW_MS: u64 = 2_000;

const KEYS: [&str; 3] = ["job:backup", "job:{a b}:x", "it's \"ü\""];
const LIMITS: [&[u32]; 7] = [&[1], &[1, 0], &[1, 2, 3, 0], &[2, 3], &[0], &[1, 1, 3], &[9, 9, 10, 0]];

#[test]
#[ignore = "needs Redis"]
fn the_locking_rule_and_the_script_agree() {
    compare(kit::seed(), FEW_OPERATIONS);
}

#[test]
#[ignore = "needs Redis"]
fn they_agree_with_the_seed_that_once_failed() {
    compare(1_798_464_536_976, FEW_OPERATIONS);
}

#[test]
#[ignore = "slow: takes 60 s"]
fn the_locking_rule_and_the_script_agree_at_length() {
    compare(kit::seed(), OPERATIONS);
}

/// Compares the Lua script with the Rust locking rule on random operations. `RLOCK_OPS` overrides the number of
/// operations.
fn compare(seed: u64, operations: u64) {
    let operations = kit::env_number("RLOCK_OPS").unwrap_or(operations);
    println!("RLOCK_SEED={seed}");
    let server = Server::start();
    let mut comparison = Comparison::new(&server, seed);
    for batch in 0..operations.div_ceil(BATCH) {
        if (batch * BATCH).is_multiple_of(ROUND_LENGTH) {
            comparison.new_round();
        }
        comparison.batch();
    }
    println!("{operations} operations, of which {:?}", comparison.counts);
    assert!(operations < OPERATIONS || comparison.counts.len() == KINDS, "some kind of reply never came");
}

/// An operation that was sent, and the claims whose wake lists are read after it.
struct Sent {
    model: usize,
    now_us: u64,
    step: Step,
    ids: Vec<ClaimId>,
    /// The index of the operation's reply in the batch. The reply to `READ_STATE` is at `at + 2`.
    at: usize,
}

struct Comparison {
    seed: u64,
    rng: Random,
    connection: redis::Connection,
    /// The SHA-1s of the script on the test's clock, of `READ_STATE` and of `EXPIRE`.
    scripts: [String; 3],
    now_us: u64,
    /// In a calm round the clock hardly moves and few claims leave.
    calm: bool,
    models: Vec<KeyModel>,
    /// This round's operations, for the failure message.
    done: Vec<(usize, String)>,
    counts: BTreeMap<String, u64>,
}

impl Comparison {
    fn new(server: &Server, seed: u64) -> Self {
        let mut connection = server.connect();
        let clock = "local clock = redis.call('TIME')";
        assert_eq!(script::SOURCE.matches(clock).count(), 1, "the script reads its clock in one line");
        let source = script::SOURCE.replace(clock, "local clock = { ARGV[#ARGV - 1], ARGV[#ARGV] }");
        let load = |text: String| redis::cmd("SCRIPT").arg("LOAD").arg(text).query(&mut connection).unwrap();
        let scripts =
            [with_expiry(&source), with_expiry(readback::READ_STATE), with_expiry(readback::EXPIRE)].map(load);
        let rng = Random::new(seed);
        let counts = BTreeMap::new();
        Self { seed, rng, connection, scripts, now_us: BEGINNING_US, calm: false, models: vec![], done: vec![], counts }
    }

    fn new_round(&mut self) {
        redis::cmd("FLUSHDB").exec(&mut self.connection).expect("FLUSHDB");
        self.now_us = BEGINNING_US;
        self.done.clear();
        self.calm = self.rng.percent(25);
        let limits = self.rng.pick(&LIMITS);
        self.models = KEYS.iter().map(|key| KeyModel::new(key, limits, self.calm, &mut self.rng)).collect();
    }

    /// Generates a batch of operations, sends it, and compares the results.
    fn batch(&mut self) {
        let mut pipe = redis::pipe();
        let mut replies = 0;
        let mut sent = vec![];
        for _ in 0..BATCH {
            let model = self.rng.index(KEYS.len());
            self.advance(model);
            let step = self.models[model].step(self.now_us, &mut self.rng);
            let (commands, ids) = self.commands(model, &step);
            replies += commands.len();
            for command in commands {
                pipe.add_command(command);
            }
            self.done.push((model, step.label.clone()));
            sent.push(Sent { model, now_us: self.now_us, step, ids, at: replies - 3 });
        }
        let replies: Vec<Value> = match pipe.query(&mut self.connection) {
            Ok(replies) => replies,
            Err(error) => panic!("RLOCK_SEED={}: {error}\n{}", self.seed, self.recent_steps(0, 60)),
        };
        let done = self.done.len() - sent.len();
        for (nth, sent) in sent.into_iter().enumerate() {
            let seed = self.seed;
            let at = sent.at;
            if let Err(what) = self.compare(&sent, &replies[at], replies[at + 2].clone()) {
                self.done.truncate(done + nth + 1);
                panic!("RLOCK_SEED={seed}, after\n{}\n{what}", self.recent_steps(sent.model, 25));
            }
        }
    }

    /// Advances the clock: a little, to just before the next expiry, or past all of them.
    fn advance(&mut self, model: usize) {
        let now_ms = self.now_us / 1000;
        let to_end = self.models[model].next_end(now_ms).unwrap_or(now_ms) - now_ms;
        let rng = &mut self.rng;
        // Now and then the clock is set back, so that fresh leases end later than their ttl allows.
        if rng.below(400) == 0 {
            self.now_us -= rng.below(100_000_000);
            return;
        }
        self.now_us += match rng.below(100) {
            0..95 if self.calm => rng.below(3) * 500,
            0..45 => 0,
            45..65 => rng.below(2_000),
            65..82 => rng.below(600_000),
            82..93 => (to_end * 1000).saturating_sub(self.now_us % 1000 + rng.pick(&[0, 1, 1000])),
            93..97 => 2_500_000 + rng.below(1_000_000),
            97..99 => 9_500_000 + rng.below(1_000_000),
            _ => rng.below(100_000_000),
        };
    }

    fn commands(&mut self, model: usize, step: &Step) -> (Vec<Cmd>, Vec<ClaimId>) {
        let key = self.models[model].key.clone();
        let side = |name| layout::side_key(&key, name);
        let mut commands = vec![];
        if step.expire {
            let mut expire = redis::cmd("EVALSHA");
            expire.arg(&self.scripts[2]).arg(5).arg(key.as_str());
            expire.arg(&[side("waiters"), side("holders"), side("gone"), side("index")]).arg(self.now_us / 1000);
            commands.push(expire);
        }
        commands.extend(step.before.iter().cloned());
        // Disable trimming by age: stream ids can follow the server's real clock, which is decades behind the test's.
        let forever = Retention { age: Duration::from_micros(BEGINNING_US), ..Retention::default() };
        let timed =
            Call::of(&key, &step.op).keeping(forever).with(&(self.now_us / 1_000_000)).with(&(self.now_us % 1_000_000));
        commands.push(timed.command("EVALSHA", &self.scripts[0]));
        // Prune expired entries from the set of superseded waiters: the Lua script does so only when it adds one.
        commands.push(Cmd::zrembyscore(side("displaced"), "-inf", self.now_us / 1000));
        let mut ids = self.models[model].ids();
        ids.extend(step.fresh.iter().filter(|id| !ids.contains(id)).copied().collect::<Vec<_>>());
        let mut state = redis::cmd("EVALSHA");
        state.arg(&self.scripts[1]).arg(8 + ids.len()).arg(key.as_str());
        for name in ["queue", "waiters", "holders", "token", "gone", "log", "index"] {
            state.arg(side(name));
        }
        for id in &ids {
            state.arg(layout::wake_key(&key, *id));
        }
        for id in &ids {
            let taken = self.rng.percent(30);
            state.arg(u8::from(taken));
            if taken {
                self.models[model].take_wake(*id);
            }
        }
        commands.push(state);
        (commands, ids)
    }

    fn compare(&mut self, sent: &Sent, reply: &Value, state: Value) -> Result<(), String> {
        let step = &sent.step;
        let readback = readback::read(state, &sent.ids, &step.fresh)?;
        let script::ScriptReply { mut result, now_ms } = script::read(&step.op, reply)?;
        if now_ms != sent.now_us / 1000 {
            return Err(format!("it answers at {now_ms}"));
        }
        by_the_tests_clock(&mut result, &step.result, readback.real_ms, now_ms, step.seen.foreign);
        let is_restored = matches!(result, OpResult::Renew(RenewResult::Renewed { restored: true, .. }));
        let variant = format!("{result:?}").chars().take_while(|c| *c != ' ').collect();
        *self.counts.entry(if is_restored { "restored".into() } else { variant }).or_default() += 1;
        let detail = script::detail(reply);
        if let Some(detail) = &detail {
            let kind = if matches!(detail, Detail::Slot(_)) { "slot" } else { "superseded" };
            *self.counts.entry(kind.into()).or_default() += 1;
        }
        let expected = (&step.result, &step.detail);
        if (&result, &detail) != expected {
            return Err(format!("the rule answers  {expected:?}\nthe script answers {result:?}, {detail:?}"));
        }
        let stands = match (&step.op, &step.result) {
            (Op::Acquire(_), OpResult::Acquire(reply)) => {
                matches!(reply, AcquireResult::Granted { .. } | AcquireResult::Waiting { .. })
            }
            (Op::Renew(_), OpResult::Renew(reply)) => matches!(reply, RenewResult::Renewed { .. }),
            _ => false,
        };
        if stands && !readback.listed {
            return Err("a live claim would not be listed".into());
        }
        if readback.seen != step.seen {
            return Err(format!("the rule leaves  {:#?}\nthe script leaves {:#?}", step.seen, readback.seen));
        }
        Ok(())
    }

    fn recent_steps(&self, model: usize, most: usize) -> String {
        let of_model: Vec<_> =
            self.done.iter().filter(|(at, _)| *at == model).map(|(_, label)| label.as_str()).collect();
        of_model[of_model.len().saturating_sub(most)..].join("\n")
    }
}

/// Sets the time until expiry in `result` to the expected time if the two are close and another program's value blocks
/// the key. Such a value expires by the server's real clock, not the test's.
fn by_the_tests_clock(result: &mut OpResult, expected: &OpResult, real_ms: u64, now_ms: u64, foreign: bool) {
    if let OpResult::Acquire(AcquireResult::Waiting { next_expiry_ms: Some(next_expiry), .. }) = result
        && let OpResult::Acquire(AcquireResult::Waiting { next_expiry_ms: Some(right), .. }) = expected
        && foreign
        && (*next_expiry + real_ms).abs_diff(*right + now_ms) < SLOW_MS
    {
        *next_expiry = *right;
    }
}

kit::core_tests![they_agree_with_the_seed_that_once_failed];
