//! The script leaves the same keys with `short.lua` as without it, including those of the log, which the rule lacks.

use std::collections::BTreeMap;
use std::time::Duration;

use kit::{Random, Server};
use redis::Value;
use rlock::claim::{Ask, Limit, Op};
use rlock::exit::Code;
use rlock::log::{LogEntry, Retention};
use rlock::store::redis::script::{self, Call};

use super::{BEGINNING_US, with_short_ways};

/// The content of every key, and whether it expires. Consumes wake-ups and the log, and keeps the queue from expiring in
/// real time.
const DUMP: &str = r"
local all, names = {}, redis.call('KEYS', '*')
table.sort(names)
for _, name in ipairs(names) do
  local kind, has_ttl, content = redis.call('TYPE', name).ok, redis.call('PTTL', name) ~= -1, {}
  if kind == 'string' then content = redis.call('GET', name) end
  if kind == 'hash' then content = redis.call('HVALS', name) table.sort(content) end
  if kind == 'zset' then content = redis.call('ZRANGE', name, 0, -1, 'WITHSCORES') redis.call('PEXPIRE', name, 86400000) end
  if kind == 'stream' then for at, one in ipairs(redis.call('XRANGE', name, '-', '+')) do content[at] = one[2] end end
  if kind == 'stream' or kind == 'list' then redis.call('DEL', name) end
  all[#all + 1] = { name, has_ttl, content }
end
return all";

#[test]
fn the_short_ways_are_taken_and_change_nothing() {
    let (seed, server, key) = (kit::seed(), Server::start(), kit::key("job"));
    let (mut rng, mut redis) = (Random::new(seed), server.connect());
    let short = include_str!("../../../src/store/redis/short.lua");
    // A short way starts its reply with the case that it is.
    let scripts = [short.replace("return { '", "return { { name, holds or false, head ~= false }, '"), String::new()]
        .map(|part| {
            let source = script::SOURCE.replace(short, &part).replace("redis.call('TIME')", "{ 0, ARGV[#ARGV] }");
            redis::cmd("SCRIPT").arg("LOAD").arg(with_short_ways(&source)).query::<String>(&mut redis).unwrap()
        });
    let forever = Retention { age: Duration::from_micros(BEGINNING_US), ..Retention::default() };
    let (mut now_us, mut claims, mut taken) = (BEGINNING_US, [1, 2, 3, 4, 5], BTreeMap::new());
    for step in 0..3000 {
        now_us += if rng.percent(40) { rng.pick(&[1_000_000, 3_000_000, 9_000_000]) } else { rng.pick(&[0, 1000]) };
        // The last three ask seldom, so that they expire behind a live waiter.
        let among = if rng.percent(20) { 5 } else { 2 };
        let claim = &mut claims[rng.index(among)];
        let (id, limit, is_deleted) = (kit::id(*claim), Limit::of(rng.percent(90).into()), rng.percent(3));
        let (op, note) = if rng.percent(75) {
            (Op::Ask(Ask { limit, ttl_ms: rng.pick(&[2000, 30_000, 30_000]), ..kit::ask(*claim, true) }), None)
        } else {
            *claim += if rng.percent(90) { 5 } else { 0 };
            let note = LogEntry { id: Some(id), held_ms: Some(step), ..LogEntry::finished(Code::Ok, 0) };
            (Op::Drop { id, ttl_ms: rng.pick(&[0, 5000]) }, rng.percent(80).then_some(note))
        };
        let call = Call::of(&key, &op).logging(forever, note.as_ref()).with(&now_us);
        let [mut with, without] = [0, 1].map(|db| {
            let mut pipe = redis::pipe();
            pipe.atomic().cmd("SELECT").arg(db).ignore().del(if is_deleted { "job" } else { "none" }).ignore();
            pipe.add_command(call.command("EVALSHA", &scripts[db])).cmd("EVAL").arg(DUMP).arg(0);
            pipe.query::<(Vec<Value>, Value)>(&mut redis).unwrap()
        });
        if matches!(with.0[0], Value::Array(_)) {
            *taken.entry(format!("{:?}", with.0.remove(0))).or_insert(0) += 1;
        }
        assert_eq!(with, without, "RLOCK_SEED={seed}, step {step}: {call}");
    }
    // A free key is taken; a confirmation and a drop each come with waiters and without.
    assert!(taken.len() == 5, "RLOCK_SEED={seed}: {taken:?}");
}
