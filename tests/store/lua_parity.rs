//! On random histories `claim.rs` and `claim.lua` give the same replies and leave the same state.
//!
//! The script runs on a real server, on the test's clock. After each operation the test compares the reply and all
//! stored state: holders, queue, token, traces, log, wake lists and every key's expiry. It found each bug planted in
//! the script within seconds, such as a holder's own limit ignored, stale holders not purged, an old wake list kept,
//! and nine holders shown instead of eight. `RLOCK_SEED` repeats a history; `RLOCK_OPS` sets the number of operations.

mod generator;
mod interference;
mod losses;
mod readback;

use std::collections::BTreeMap;
use std::time::Duration;

use kit::{Random, Server};
use redis::{Cmd, Value};
use rlock::claim::{AcquireResult, ClaimId, Op, OpResult, RenewResult};
use rlock::history::Retention;
use rlock::store::redis::script::{self, Call};

use crate::support::with_expiry;
use generator::{Place, Step};

/// Enough for every kind of reply to occur.
const OPERATIONS: u64 = 100_000;
/// The kinds of reply: 4 to an ask, 4 to a renewal (with "restored"), 3 to a drop, 3 to a condemnation.
const KINDS: usize = 14;
/// After this many operations the server is flushed and new limits are drawn.
const ONE_GAME: u64 = 2_000;
/// Operations per pipeline.
const BATCH: u64 = 50;
/// The test's clock starts in 2100, so that nothing expires by the server's own clock.
const BEGINNING_US: u64 = 4_102_444_800_000_000;
/// How far the server's clock may advance between an operation and the look after it.
const SLOW_MS: u64 = 2_000;

const KEYS: [&str; 3] = ["job:backup", "job:{a b}:x", "it's \"ü\""];
const LIMITS: [&[u32]; 7] = [&[1], &[1, 0], &[1, 2, 3, 0], &[2, 3], &[0], &[1, 1, 3], &[9, 9, 10, 0]];

#[test]
fn the_rule_and_the_script_agree() {
    compare(6_000);
}

#[test]
#[ignore = "slow: takes 60 s"]
fn the_rule_and_the_script_agree_at_length() {
    compare(OPERATIONS);
}

/// `RLOCK_OPS` overrides the number of operations.
fn compare(operations: u64) {
    let seed = kit::seed();
    let operations = kit::env_number("RLOCK_OPS").unwrap_or(operations);
    println!("RLOCK_SEED={seed}");
    let server = Server::start();
    let mut player = Player::new(&server, seed);
    for batch in 0..operations.div_ceil(BATCH) {
        if (batch * BATCH).is_multiple_of(ONE_GAME) {
            player.new_game();
        }
        player.batch();
    }
    println!("{operations} operations, of which {:?}", player.counts);
    assert!(operations < OPERATIONS || player.counts.len() == KINDS, "some kind of reply never came");
}

/// An operation that was sent, and the claims whose wake lists are read after it.
struct Sent {
    place: usize,
    now_us: u64,
    step: Step,
    ids: Vec<ClaimId>,
    /// The index of its reply in the batch; the look's reply is next.
    at: usize,
}

struct Player {
    seed: u64,
    rng: Random,
    connection: redis::Connection,
    /// The SHA-1s of the script on the test's clock, of `LOOK` and of `EXPIRE`.
    scripts: [String; 3],
    now_us: u64,
    /// In a calm game the clock hardly moves and few claims leave.
    calm: bool,
    places: Vec<Place>,
    /// This game's operations, for the failure message.
    done: Vec<(usize, String)>,
    counts: BTreeMap<String, u64>,
}

impl Player {
    fn new(server: &Server, seed: u64) -> Self {
        let mut connection = server.connect();
        let clock = "local clock = redis.call('TIME')";
        assert_eq!(script::SOURCE.matches(clock).count(), 1, "the script reads its clock in one line");
        let source = script::SOURCE.replace(clock, "local clock = { ARGV[#ARGV - 1], ARGV[#ARGV] }");
        let load = |text: String| redis::cmd("SCRIPT").arg("LOAD").arg(text).query(&mut connection).unwrap();
        let scripts = [with_expiry(&source), with_expiry(readback::LOOK), with_expiry(readback::EXPIRE)].map(load);
        let rng = Random::new(seed);
        let counts = BTreeMap::new();
        Self { seed, rng, connection, scripts, now_us: BEGINNING_US, calm: false, places: vec![], done: vec![], counts }
    }

    fn new_game(&mut self) {
        redis::cmd("FLUSHDB").exec(&mut self.connection).expect("FLUSHDB");
        self.now_us = BEGINNING_US;
        self.done.clear();
        self.calm = self.rng.percent(25);
        let limits = self.rng.pick(&LIMITS);
        self.places = KEYS.iter().map(|key| Place::new(key, limits, self.calm, &mut self.rng)).collect();
    }

    /// Generates a batch of operations, sends it, and compares the results.
    fn batch(&mut self) {
        let mut pipe = redis::pipe();
        let mut answers = 0;
        let mut sent = vec![];
        for _ in 0..BATCH {
            let place = self.rng.index(KEYS.len());
            self.advance(place);
            let step = self.places[place].step(self.now_us, &mut self.rng);
            let (commands, ids) = self.commands(place, &step);
            answers += commands.len();
            for command in commands {
                pipe.add_command(command);
            }
            self.done.push((place, step.label.clone()));
            sent.push(Sent { place, now_us: self.now_us, step, ids, at: answers - 2 });
        }
        let answers: Vec<Value> = match pipe.query(&mut self.connection) {
            Ok(answers) => answers,
            Err(error) => panic!("RLOCK_SEED={}: {error}\n{}", self.seed, self.story(0, 60)),
        };
        let done = self.done.len() - sent.len();
        for (nth, sent) in sent.into_iter().enumerate() {
            let seed = self.seed;
            let at = sent.at;
            if let Err(what) = self.compare(&sent, &answers[at], answers[at + 1].clone()) {
                self.done.truncate(done + nth + 1);
                panic!("RLOCK_SEED={seed}, after\n{}\n{what}", self.story(sent.place, 25));
            }
        }
    }

    /// Advances the clock: a little, to just before the next expiry, or past all of them.
    fn advance(&mut self, place: usize) {
        let now_ms = self.now_us / 1000;
        let to_end = self.places[place].next_end(now_ms).unwrap_or(now_ms) - now_ms;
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

    fn commands(&mut self, place: usize, step: &Step) -> (Vec<Cmd>, Vec<ClaimId>) {
        let key = self.places[place].key.clone();
        let side = |name| script::side_key(&key, name);
        let mut commands = vec![];
        if step.expire {
            let mut expire = redis::cmd("EVALSHA");
            expire.arg(&self.scripts[2]).arg(5).arg(key.as_str());
            expire.arg(&[side("waiters"), side("holders"), side("gone"), side("index")]).arg(self.now_us / 1000);
            commands.push(expire);
        }
        commands.extend(step.before.iter().cloned());
        // The stream's ids follow the server's own clock, by which the test's is decades ahead.
        let forever = Retention { age: Duration::from_micros(BEGINNING_US), ..Retention::default() };
        let timed = Call::of(&key, &step.op)
            .logging(forever, None)
            .with(&(self.now_us / 1_000_000))
            .with(&(self.now_us % 1_000_000));
        commands.push(timed.command("EVALSHA", &self.scripts[0]));
        let mut ids = self.places[place].ids();
        ids.extend(step.fresh.iter().filter(|id| !ids.contains(id)).copied().collect::<Vec<_>>());
        let mut look = redis::cmd("EVALSHA");
        look.arg(&self.scripts[1]).arg(8 + ids.len()).arg(key.as_str());
        for name in ["queue", "waiters", "holders", "token", "gone", "log", "index"] {
            look.arg(side(name));
        }
        for id in &ids {
            look.arg(script::wake_key(&key, *id));
        }
        for id in &ids {
            let taken = self.rng.percent(30);
            look.arg(u8::from(taken));
            if taken {
                self.places[place].take_wake(*id);
            }
        }
        commands.push(look);
        (commands, ids)
    }

    fn compare(&mut self, sent: &Sent, answer: &Value, look: Value) -> Result<(), String> {
        let step = &sent.step;
        let looked = readback::read(look, &sent.ids, &step.fresh)?;
        let script::ScriptReply { mut said, now_ms } = script::read(&step.op, answer)?;
        if now_ms != sent.now_us / 1000 {
            return Err(format!("it answers at {now_ms}"));
        }
        by_the_tests_clock(&mut said, &step.said, looked.real_ms, now_ms, step.seen.foreign);
        let is_restored = matches!(said, OpResult::Renew(RenewResult::Renewed { restored: true, .. }));
        *self.counts.entry(if is_restored { "restored".into() } else { crate::support::kind(&said) }).or_default() += 1;
        if said != step.said {
            return Err(format!("the rule answers  {:?}\nthe script answers {said:?}", step.said));
        }
        let stands = match (&step.op, &step.said) {
            (Op::Ask(_), OpResult::Ask(answer)) => {
                matches!(answer, AcquireResult::Granted { .. } | AcquireResult::Waiting { .. })
            }
            (Op::Renew(_), OpResult::Renew(answer)) => matches!(answer, RenewResult::Renewed { .. }),
            _ => false,
        };
        if stands && !looked.listed {
            return Err("a live claim would not be listed".into());
        }
        if looked.seen != step.seen {
            return Err(format!("the rule leaves  {:#?}\nthe script leaves {:#?}", step.seen, looked.seen));
        }
        Ok(())
    }

    fn story(&self, place: usize, most: usize) -> String {
        let of_place: Vec<_> =
            self.done.iter().filter(|(at, _)| *at == place).map(|(_, label)| label.as_str()).collect();
        of_place[of_place.len().saturating_sub(most)..].join("\n")
    }
}

/// A foreign value expires by the server's real clock: accepts a `lapse_ms` that is close to the expected one.
fn by_the_tests_clock(said: &mut OpResult, expected: &OpResult, real_ms: u64, now_ms: u64, foreign: bool) {
    if let OpResult::Ask(AcquireResult::Waiting { lapse_ms: Some(lapse), .. }) = said
        && let OpResult::Ask(AcquireResult::Waiting { lapse_ms: Some(right), .. }) = expected
        && foreign
        && (*lapse + real_ms).abs_diff(*right + now_ms) < SLOW_MS
    {
        *lapse = *right;
    }
}
