//! The script as the server sees it: the keys it touches, the commands it needs, the data it leaves.

use kit::Server;
use redis::{Cmd, Connection, RedisResult, Value};
use rlock::claim::{
    AcquireRequest, AcquireResult, ClaimId, Limit, Op, OpResult, ReleaseResult, RenewRequest, RenewResult, RevokeResult,
};
use rlock::key::Key;
use rlock::store::redis::layout;
use rlock::store::redis::script::{self, Call};

const FIRST: ClaimId = ClaimId::from_bits(1);
const SECOND: ClaimId = ClaimId::from_bits(2);

fn job() -> Key {
    Key::parse("job:backup").expect("a key")
}

fn acquire_op(id: ClaimId, limit: Limit) -> Op {
    Op::Acquire(AcquireRequest { id, limit, ..kit::acquire_request(0, true) })
}

fn renew(id: ClaimId) -> Op {
    Op::Renew(RenewRequest { id, ..kit::renew_request(0) })
}

const fn release_op(id: ClaimId) -> Op {
    Op::Release { id, ttl_ms: 30_000 }
}

fn run(connection: &mut Connection, key: &Key, op: &Op) -> RedisResult<Value> {
    Call::of(key, op).by_text().query(connection)
}

fn result_of(connection: &mut Connection, key: &Key, op: &Op) -> OpResult {
    script::read(op, &run(connection, key, op).expect("an answer")).expect("a valid reply").result
}

fn set(connection: &mut Connection, args: &[&str]) {
    let mut command = Cmd::new();
    command.arg(args).exec(connection).unwrap_or_else(|error| panic!("{args:?}: {error}"));
}

/// One of each operation on `key`, with a hand-over and shared holders.
fn everything(connection: &mut Connection, key: &Key) {
    let granted = result_of(connection, key, &acquire_op(FIRST, Limit::EXCLUSIVE));
    expect!(granted, OpResult::Acquire(AcquireResult::Granted { token: 1_700_000_000_000_000.., left_ms: 30_000 }));
    let waiting = result_of(connection, key, &acquire_op(SECOND, Limit::SHARED));
    expect!(waiting, OpResult::Acquire(AcquireResult::Waiting { position: 1, count: 1, .. }));
    let renewed = result_of(connection, key, &renew(FIRST));
    assert_eq!(renewed, OpResult::Renew(RenewResult::Renewed { left_ms: 30_000, restored: false }));
    let revoked = result_of(connection, key, &Op::Revoke { id: FIRST, ttl_ms: 30_000 });
    expect!(revoked, OpResult::Revoke(RevokeResult::Revoked { .. }));
    expect!(result_of(connection, key, &release_op(FIRST)), OpResult::Release(ReleaseResult::Held(_)));
    for id in [FIRST, SECOND] {
        let woken: u64 = redis::cmd("LLEN").arg(layout::wake_key(key, id)).query(connection).expect("LLEN");
        assert_eq!(woken, 1, "{id}");
    }
    let events: u64 = redis::cmd("XLEN").arg(layout::side_key(key, "log")).query(connection).expect("XLEN");
    assert_eq!(events, 4, "acquired, condemned, released, acquired");
    let finished = result_of(connection, key, &Op::Finish { id: SECOND, left_ms: 0, ttl_ms: 30_000 });
    expect!(finished, OpResult::Renew(RenewResult::Renewed { left_ms: 0, .. }));
    let left: u64 = redis::cmd("EXISTS").arg(key.as_str()).query(connection).expect("EXISTS");
    assert_eq!(left, 0);
}

#[test]
#[ignore = "needs Redis"]
fn it_needs_no_more_than_the_keys_of_its_lock() {
    let server = Server::start();
    let mut connection = server.connect();
    let commands = "+eval +time +type +strlen +get +set +del +pttl +pexpire +pexpireat +hget +hset +hdel +hvals +hlen \
                    +zadd +zrem +zrank +zscore +zcard +zrange +zrevrange +zremrangebyscore +rpush +xadd \
                    +llen +xlen +exists";
    let mut args = vec!["ACL", "SETUSER", "default", "resetkeys", "~job:*", "-@all"];
    args.extend(commands.split_whitespace());
    set(&mut connection, &args);
    everything(&mut connection, &job());
    everything(&mut connection, &Key::parse("job:{tag}").expect("a key"));
    let refused = run(&mut connection, &Key::parse("other").expect("a key"), &acquire_op(FIRST, Limit::SHARED));
    assert_eq!(refused.expect_err("no permission").code(), Some("NOPERM"));
}

#[test]
#[ignore = "needs Redis"]
fn a_refused_log_or_wake_up_undoes_nothing() {
    let server = Server::start();
    let mut connection = server.connect();
    set(&mut connection, &["ACL", "SETUSER", "default", "-xadd", "-rpush"]);
    run(&mut connection, &job(), &acquire_op(FIRST, Limit::EXCLUSIVE)).expect("granted");
    run(&mut connection, &job(), &acquire_op(SECOND, Limit::EXCLUSIVE)).expect("waiting");
    run(&mut connection, &job(), &release_op(FIRST)).expect("dropped");
    expect!(
        result_of(&mut connection, &job(), &acquire_op(SECOND, Limit::EXCLUSIVE)),
        OpResult::Acquire(AcquireResult::Granted { .. })
    );
}

#[test]
#[ignore = "needs Redis"]
fn it_runs_in_a_cluster() {
    let server = Server::with(&["cluster-enabled yes"]);
    let mut connection = server.connect();
    redis::cmd("CLUSTER").arg("ADDSLOTS").arg((0..16_384).collect::<Vec<_>>()).exec(&mut connection).unwrap();
    let mut info = || redis::cmd("CLUSTER").arg("INFO").query::<String>(&mut connection).unwrap();
    kit::promptly("the cluster is up", || info().contains("cluster_state:ok"));
    for key in ["job:backup", "a{b}c", "{tag}", "it's \"ü\""] {
        everything(&mut connection, &Key::parse(key).expect("a key"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn renew_and_release_work_when_out_of_memory() {
    let server = Server::start();
    let mut connection = server.connect();
    run(&mut connection, &job(), &acquire_op(FIRST, Limit::EXCLUSIVE)).expect("granted");
    run(&mut connection, &job(), &acquire_op(SECOND, Limit::EXCLUSIVE)).expect("waiting");
    set(&mut connection, &["CONFIG", "SET", "maxmemory", "1"]);
    let refused = redis::cmd("SET").arg("other").arg(1).exec(&mut connection).expect_err("no memory");
    assert_eq!(refused.code(), Some("OOM"));
    run(&mut connection, &job(), &renew(FIRST)).expect("renewed");
    run(&mut connection, &job(), &release_op(FIRST)).expect("dropped");
    let value: String = redis::cmd("GET").arg("job:backup").query(&mut connection).expect("GET");
    assert_eq!(layout::parse_entry(&value).expect("an entry").id, SECOND);
}

#[test]
#[ignore = "needs Redis"]
fn a_replica_says_so_on_every_path() {
    let server = Server::start();
    let mut connection = server.connect();
    set(&mut connection, &["REPLICAOF", "127.0.0.1", &kit::free_port().to_string()]);
    for op in [
        acquire_op(FIRST, Limit::EXCLUSIVE),
        renew(FIRST),
        release_op(FIRST),
        Op::Finish { id: FIRST, left_ms: 0, ttl_ms: 30_000 },
        Op::Revoke { id: FIRST, ttl_ms: 30_000 },
    ] {
        let refused = run(&mut connection, &job(), &op).expect_err("a replica takes no writes");
        // Redis 6 wraps whatever stops a script.
        assert!(refused.code() == Some("READONLY") || refused.to_string().contains(": -READONLY "), "{refused}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn expiry_follows_the_servers_clock() {
    let server = Server::start();
    let mut connection = server.connect();
    let (seconds, _): (u64, u64) = redis::cmd("TIME").query(&mut connection).expect("TIME");
    let reply = run(&mut connection, &job(), &acquire_op(FIRST, Limit::EXCLUSIVE)).expect("granted");
    let told = script::read(&acquire_op(FIRST, Limit::EXCLUSIVE), &reply).expect("a valid reply");
    assert!((seconds * 1000..seconds * 1000 + 60_000).contains(&told.now_ms));
    let expiry = kit::with_expiry("return expiry(KEYS[1])");
    let ends: u64 = redis::cmd("EVAL").arg(expiry).arg(1).arg("job:backup").query(&mut connection).expect("the expiry");
    assert_eq!(ends, told.now_ms + 30_000);
    set(&mut connection, &["SET", "job:other", "somebody", "PX", "20000"]);
    let other = Key::parse("job:other").expect("a key");
    let waiting = result_of(&mut connection, &other, &acquire_op(FIRST, Limit::SHARED));
    expect!(waiting, OpResult::Acquire(AcquireResult::Waiting { next_expiry_ms: Some(1..=20_000), count: 0, .. }));
}

#[test]
#[ignore = "needs Redis"]
fn the_log_keeps_its_last_entries() {
    let server = Server::start();
    let mut connection = server.connect();
    for bits in 1..=40 {
        let id = ClaimId::from_bits(bits);
        run(&mut connection, &job(), &acquire_op(id, Limit::EXCLUSIVE)).expect("granted");
        run(&mut connection, &job(), &release_op(id)).expect("dropped");
    }
    let log = layout::side_key(&job(), "log");
    let events: u64 = redis::cmd("XLEN").arg(&log).query(&mut connection).expect("XLEN");
    assert_eq!(events, 64);
}

/// The commands that the server runs for one of each operation, while `size` claims hold and as many wait.
fn commands_in_a_crowd(size: u32) -> u64 {
    let server = Server::start();
    let mut connection = server.connect();
    let limit = Limit::of(size);
    let first_waiter = kit::id(u128::from(size) + 1);
    let crowd = (1..=2 * size).map(|bits| Call::of(&job(), &acquire_op(kit::id(bits.into()), limit)).by_name());
    set(&mut connection, &["SCRIPT", "LOAD", script::SOURCE]);
    crowd.fold(&mut redis::pipe(), redis::Pipeline::add_command).exec(&mut connection).expect("a crowd");
    set(&mut connection, &["CONFIG", "RESETSTAT"]);
    for op in [acquire_op(kit::id(0), limit), renew(FIRST), Op::Revoke { id: FIRST, ttl_ms: 30_000 }, release_op(FIRST)]
    {
        result_of(&mut connection, &job(), &op);
    }
    expect!(
        result_of(&mut connection, &job(), &acquire_op(first_waiter, limit)),
        OpResult::Acquire(AcquireResult::Granted { .. })
    );
    let stats: redis::InfoDict = redis::cmd("INFO").arg("stats").query(&mut connection).expect("INFO");
    assert_eq!(server.calls("hvals"), 0, "an operation read a whole hash");
    stats.get("total_commands_processed").expect("a count")
}

#[test]
#[ignore = "needs Redis"]
fn a_thousand_holders_and_waiters_take_no_more_commands_than_ten() {
    assert_eq!(commands_in_a_crowd(1000), commands_in_a_crowd(10));
}

#[test]
#[ignore = "needs Redis"]
fn an_index_that_disagrees_with_the_holders_is_rebuilt() {
    let server = Server::start();
    let mut connection = server.connect();
    let holders = layout::side_key(&job(), "holders");
    for id in [FIRST, SECOND] {
        result_of(&mut connection, &job(), &acquire_op(id, Limit::SHARED));
    }
    let entry: String = Cmd::hget(&holders, FIRST.to_string()).query(&mut connection).expect("HGET");
    // An unreadable holder makes the key foreign, which a reply shows as no holders.
    for (text, holding) in [(entry.replace(r#""limit":0"#, r#""limit":2"#), 2), ("?".into(), 0), (entry, 3)] {
        set(&mut connection, &["HSET", &holders, &FIRST.to_string(), &text]);
        result_of(&mut connection, &job(), &acquire_op(kit::id(3), Limit::SHARED));
        let writer = result_of(&mut connection, &job(), &acquire_op(kit::id(4), Limit::EXCLUSIVE));
        expect!(writer, OpResult::Acquire(AcquireResult::Waiting { count, .. }) if count == holding);
    }
}

/// Holds the script up right after it has read the time, until the clock is set back. From Redis 7.2 on the time stands
/// still in a script, so the loop needs an end of its own.
const AWAIT_STEP: &str = "local server = redis
    local function call(name, ...)
      local reply = server.call(name, ...)
      if name == 'TIME' then
        server.log(server.LOG_WARNING, 'has the time')
        for _ = 1, 200000 do
          if server.call('TIME')[1] + 0 < reply[1] + 0 then break end
        end
      end
      return reply
    end
    local redis = { call = call, pcall = server.pcall }";

#[test]
#[ignore = "needs Redis"]
fn a_step_back_of_the_clock_in_the_middle_of_the_script_loses_no_holder() {
    for limit in [Limit::EXCLUSIVE, Limit::SHARED] {
        let server = Server::with_own_clock(&[]);
        let mut connection = server.connect();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                kit::until("the script has the time", || server.log().contains("has the time"));
                server.set_clock(-3_600_000);
            });
            let source = format!("{AWAIT_STEP}\n{}", script::SOURCE);
            Call::of(&job(), &acquire_op(FIRST, limit)).command("EVAL", &source).exec(&mut connection).expect("EVAL");
        });
        let rival = result_of(&mut connection, &job(), &acquire_op(SECOND, Limit::EXCLUSIVE));
        expect!(rival, OpResult::Acquire(AcquireResult::Waiting { .. }));
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_scripts_sha1_is_current() {
    let server = Server::start();
    let mut connection = server.connect();
    let name: String =
        redis::cmd("SCRIPT").arg("LOAD").arg(script::SOURCE).query(&mut connection).expect("SCRIPT LOAD");
    assert_eq!(name, script::SHA1, "set SHA1 in script.rs to {name}");
}
