//! Foreign values at a key: guesses which library wrote one, and removes it if it is unchanged.

use redis::{RedisResult, Value, cmd};

use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::connection::Connection;
use crate::store::redis::client::reads::{ReadMode, read};
use crate::store::redis::client::reply::{items, text};
use crate::store::redis::layout::{LONGEST_VALUE, MARKER, side_key};
use crate::store::{Foreign, StoreError, StoreResult};

/// Deletes the key if it is unchanged. KEYS: the key, its queue. ARGV: the type, then the string, or the hash's fields
/// and values. As in `keys.lua`, the first command is a write so that a replica replies READONLY.
pub(in crate::store::redis) const REMOVE: &str = "
redis.call('PEXPIRE', KEYS[2], 10000)
if redis.call('TYPE', KEYS[1]).ok ~= ARGV[1] then
  return 0
end
if ARGV[1] == 'string' then
  if redis.call('STRLEN', KEYS[1]) ~= #ARGV[2] or redis.call('GET', KEYS[1]) ~= ARGV[2] then
    return 0
  end
else
  if redis.call('HLEN', KEYS[1]) * 2 ~= #ARGV - 1 then
    return 0
  end
  for i = 2, #ARGV, 2 do
    if redis.call('HGET', KEYS[1], ARGV[i]) ~= ARGV[i + 1] then
      return 0
    end
  end
end
return redis.call('DEL', KEYS[1])
";

impl Client {
    /// Removes another program's lock if it still equals `shown`. Returns false if it has changed.
    pub(in crate::store::redis) fn remove_if_unchanged(
        &mut self,
        key: &Key,
        shown: &Foreign,
        deadline: BootInstant,
    ) -> StoreResult<bool> {
        if shown.seen.is_empty() {
            let what = format!("{}: rlock does not remove a {}; remove it with redis-cli", self.name(), shown.kind);
            return Err(StoreError::Config(what));
        }
        // The marker stays the same when its holders come back.
        if shown.value == MARKER.as_bytes()
            && self.inspect(key, deadline)?.foreign.is_none_or(|now| now.seen != shown.seen)
        {
            return Ok(false);
        }
        self.request((Purpose::Remove, Some(key)), deadline, |connection| remove(connection, key, shown))
    }
}

/// Removes the key if it still holds `shown`, and returns whether it did.
fn remove(connection: &mut Connection, key: &Key, shown: &Foreign) -> RedisResult<bool> {
    cmd("EVAL")
        .arg(REMOVE)
        .arg(2)
        .arg(&[key.as_str(), &side_key(key, "queue"), &shown.kind])
        .arg(&shown.seen)
        .query(connection)
}

/// Describes a value that is not a string. Only values in a compact encoding are fetched, because those are small. A
/// refused read just makes the description vaguer.
pub(super) fn describe(connection: &mut Connection, mode: ReadMode, key: &Key, found: &mut Foreign) -> RedisResult<()> {
    let (length, noun, one, many) = match found.kind.as_str() {
        "hash" => ("HLEN", "another program's hash", "field", "fields"),
        "list" => ("LLEN", "another program's list", "element", "elements"),
        "set" => ("SCARD", "another program's set", "member", "members"),
        "zset" => ("ZCARD", "another program's sorted set", "member", "members"),
        "stream" => ("XLEN", "a stream", "entry", "entries"),
        kind => {
            found.what = format!("a value of type {kind}");
            return Ok(());
        }
    };
    let requests = vec![cmd(length).arg(key.as_str()).clone(), cmd("OBJECT").arg("ENCODING").arg(key.as_str()).clone()];
    let replies = read(connection, mode, &[(key, requests)])?;
    let is_small = replies.get(1).and_then(text).is_some_and(|how| matches!(&*how, "listpack" | "ziplist"));
    let fetch = match found.kind.as_str() {
        "hash" if is_small => vec![cmd("HGETALL").arg(key.as_str()).clone()],
        "zset" if is_small => vec![cmd("ZRANGE").arg(key.as_str()).arg(0).arg(9).clone()],
        _ => Vec::new(),
    };
    let content = read(connection, mode, &[(key, fetch)])?;
    let parts: Vec<&[u8]> = content.iter().flat_map(items).filter_map(bytes).collect();
    let guess = match found.kind.as_str() {
        "hash" => hash(key, &parts, found),
        "zset" => sorted_set(key, &parts),
        _ => None,
    };
    found.what = guess.unwrap_or_else(|| match replies.first() {
        Some(Value::Int(1)) => format!("{noun} with 1 {one}"),
        Some(Value::Int(count)) => format!("{noun} with {count} {many}"),
        _ => format!("{noun} with some {many}"),
    });
    Ok(())
}

fn bytes(value: &Value) -> Option<&[u8]> {
    if let Value::BulkString(bytes) = value { Some(bytes) } else { None }
}

/// Guesses from its format which lock library wrote a string. The first match wins.
pub(super) fn guess(value: &[u8]) -> &'static str {
    let text = std::str::from_utf8(value).unwrap_or_default();
    let is_word = |bytes: &[u8], extra: &[u8]| bytes.iter().all(|b| b.is_ascii_alphanumeric() || extra.contains(b));
    let is_base64 = text.len() == 24 && is_word(value, b"+/=");
    let is_time = text.bytes().all(|b| b.is_ascii_digit() || b == b'.') && text.parse().is_ok_and(|n: f64| n > 1e9);
    let guesses = [
        (text.is_empty() && value.len() == 20, "probably an rslock lock"),
        (text.starts_with("ADDED:") && text.contains('@'), "probably a ShedLock lock"),
        (is_hex(text) && value[12] == b'1', "probably a redis-py lock"),
        (is_hex(text), "probably a node-redlock lock, or another made of 32 hexadecimal digits"),
        (is_uuid(text), "probably a Spring, RedLock.net or redlock-rb lock"),
        (text.rsplit('_').next().is_some_and(is_hex), "probably a DistributedLock lock"),
        (text.ends_with("_WRITERWAITING"), "probably a DistributedLock lock"),
        (is_base64 && text.ends_with("=="), "probably a redsync lock"),
        (is_base64, "probably a python-redis-lock lock"),
        (is_time, "probably a lock that stores its expiry time (redis-mutex, cronlock)"),
        (text.parse::<i64>().is_ok(), "a number: another program's semaphore or counter"),
        (text.len() == 16 && is_word(value, b""), "probably a Laravel lock"),
        (text.len() >= 22 && is_word(&value[..22], b"-_"), "probably a bsm/redislock lock"),
    ];
    guesses.iter().find(|(fits, _)| *fits).map_or("another program's string", |(_, what)| what)
}

/// Guesses which library wrote a hash. If the content is small, also records it for display and for [`remove`].
fn hash(key: &Key, parts: &[&[u8]], found: &mut Foreign) -> Option<String> {
    let mut pairs: Vec<_> = parts.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect();
    pairs.sort_unstable();
    let (first, _) = pairs.first()?;
    let shown = pairs.iter().map(|(field, value)| [*field, b"=", *value].concat()).collect::<Vec<_>>().join(&b' ');
    if shown.len() < LONGEST_VALUE {
        found.value = shown;
        found.seen = pairs.iter().flat_map(|(field, value)| [field.to_vec(), value.to_vec()]).collect();
    }
    let fields: Vec<_> = pairs.iter().filter_map(|(field, _)| std::str::from_utf8(field).ok()).collect();
    let owner = fields.iter().filter_map(|field| field.split_once(':')).find(|(client, _)| is_uuid(client));
    let mode = pairs.iter().find(|(field, _)| *field == b"mode").map(|(_, mode)| String::from_utf8_lossy(mode));
    Some(match (owner, mode) {
        (Some(_), Some(mode)) => format!("a Redisson read-write lock ({mode})"),
        _ if fields.iter().any(|field| field.ends_with(":lock_count")) => "a Redisson multi-lock".into(),
        (Some((client, thread)), _) => format!("a Redisson lock, held by client {client} thread {thread}"),
        _ if key.as_str().ends_with(":LOCKED") && first.len() == 24 => "probably a sidekiq-unique-jobs lock".into(),
        _ if key.as_str().ends_with(":GRABBED") => "probably a redis-semaphore semaphore".into(),
        _ => return None,
    })
}

fn sorted_set(key: &Key, members: &[&[u8]]) -> Option<String> {
    let first = members.first().copied().unwrap_or_default();
    let suffix = std::str::from_utf8(first).ok().and_then(|member| member.rsplit('_').next());
    let guesses = [
        (key.as_str().starts_with("redisson_lock_timeout:"), "the waiters of a Redisson fair lock"),
        (key.as_str().ends_with(":timeout") && first.len() == 16, "the permits of a Redisson semaphore"),
        (members.contains(&&b"__write__"[..]) || first.len() == 44, "probably a Symfony lock"),
        (suffix.is_some_and(is_hex), "probably a DistributedLock semaphore"),
    ];
    guesses.into_iter().find(|(fits, _)| *fits).map(|(_, what)| what.into())
}

fn is_hex(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_uuid(text: &str) -> bool {
    let dashes = [8, 13, 18, 23].iter().all(|at| text.as_bytes().get(*at) == Some(&b'-'));
    text.len() == 36 && dashes && is_hex(&text.replace('-', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_recognised_by_their_strings() {
        for (value, part) in [
            ("2b8fd0a6c3f611ee8a6a0242ac120002", "redis-py"),
            ("0123456789abcdef0123456789abcdef", "node-redlock"),
            ("7d1b3f0e-8f0a-4e5b-9d53-0a5a1c1f2b3c", "Spring"),
            ("ADDED:2026-01-01T00:00:00.000Z@db1", "ShedLock"),
            ("host_12_0123456789abcdef0123456789abcdef", "DistributedLock"),
            ("AAAAAAAAAAAAAAAAAAAAAA==", "redsync"),
            ("AAAAAAAAAAAAAAAAAAAAAAAA", "python-redis-lock"),
            ("1764536400.25", "redis-mutex"),
            ("3", "semaphore"),
            ("aB3dE6gH9jK2mN5p", "Laravel"),
            ("abcdefghijklmnopqrstuv{meta}", "bsm"),
            ("whatever", "another program's string"),
            ("ü", "another program's string"),
            ("", "another program's string"),
        ] {
            assert!(guess(value.as_bytes()).contains(part), "{value}");
        }
    }
}
