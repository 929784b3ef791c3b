//! Finds out which commands a server lacks or denies, by trying them on a scratch key that no lock uses.

use redis::{Cmd, RedisError, RedisResult, Value, cmd};

use crate::key::Key;
use crate::store::redis::acl::rights::SCRIPT;
use crate::store::redis::client::connection::Connection;
use crate::store::redis::client::errors::{self, CommandObstacle};
use crate::store::redis::client::reads::{ReadMode, read};
use crate::store::redis::layout::side_key;

/// Harmless arguments for each command; `K` is the scratch key. Their number must be right, because a server checks it
/// before the permission. A command that is not listed takes none.
const ARGUMENTS: &[(&str, &str)] = &[
    ("del get hgetall hlen hvals object|encoding pttl strlen type zcard", "K"),
    ("hdel hget pexpire pexpireat rpush zrank zrem zscore", "K 1000"),
    ("getrange hset xrevrange xtrim zadd zrange zremrangebyscore zrevrange", "K 0 0"),
    ("set", "K 0 PX 1000"),
    ("xadd", "K * 0 0"),
    // An invalid timeout keeps BLPOP from blocking.
    ("blpop", "K x"),
    ("eval evalsha", "return 1 K"),
    ("scan", "0 COUNT 1"),
    ("wait", "0 1"),
];

/// A harmless call of the command `name`, spelled as in an ACL rule.
pub(super) fn sample(name: &str, key: &Key) -> Cmd {
    let row = ARGUMENTS.iter().find(|(names, _)| names.split(' ').any(|listed| listed == name));
    let scratch = side_key(key, "probe");
    let mut command = Cmd::new();
    for arg in name.to_uppercase().split('|').chain(row.into_iter().flat_map(|(_, args)| args.split(' '))) {
        command.arg(if arg == "K" { &scratch } else { arg });
    }
    command
}

/// Tries every Redis command that rlock's Lua script calls, and returns the errors.
pub(super) fn script_commands(connection: &mut Connection, key: &Key) -> RedisResult<Vec<(&'static str, RedisError)>> {
    let mut names: Vec<_> = SCRIPT.split_whitespace().collect();
    // SET goes first, so that the other writes fail with WRONGTYPE. DEL and the expiry commands go last: if SET is
    // denied, any one of them cleans up.
    names.sort_by_key(|name| (*name != "set", matches!(*name, "del" | "pexpire" | "pexpireat")));
    let samples = [(key, names.iter().map(|name| sample(name, key)).collect())];
    // Prefer a script, where some servers apply other rules. If scripts cannot run, plain calls still show permissions.
    let can_run = connection.pipeline([&*cmd("EVAL").arg("return").arg(1).arg(key.as_str())])? == [Value::Nil];
    let replies = read(connection, if can_run { ReadMode::Script } else { ReadMode::Multi }, &samples)?;
    Ok(names.into_iter().zip(replies).filter_map(|(name, reply)| Some((name, reply.extract_error().err()?))).collect())
}

/// Replaces a missing-command or permission error from rlock's Lua script with an error that names every affected
/// command. The server names at most the first. Other errors are returned unchanged, without a request.
pub(in crate::store::redis) fn name_missing(connection: &mut Connection, key: &Key, err: RedisError) -> RedisError {
    let is_from_script = err.detail().is_some_and(|text| text.contains("user_script"));
    let obstacle = if is_from_script { errors::obstacle(&err) } else { None };
    let start = match obstacle {
        Some(CommandObstacle::Denied) => "NOPERM the lock's script may not run",
        Some(CommandObstacle::Lacking) => "ERR unknown command in the lock's script,",
        Some(CommandObstacle::KeyDenied) | None => return err,
    };
    let failed = script_commands(connection, key).unwrap_or_default();
    let names: Vec<_> = failed.iter().filter(|(_, err)| errors::obstacle(err) == obstacle).map(|one| one.0).collect();
    let reply = format!("-{start} {}\r\n", names.join(", ").to_uppercase());
    match redis::parse_redis_value(reply.as_bytes()).and_then(Value::extract_error) {
        Err(better) if !names.is_empty() => better,
        _ => err,
    }
}
