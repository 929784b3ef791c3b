//! Describes a value that another program has stored at a key, and removes it if it is unchanged.

use redis::{RedisResult, Value, cmd};

use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::connection::Connection;
use crate::store::redis::client::reads::{ReadMode, read};
use crate::store::redis::client::reply::{items, text};
use crate::store::redis::layout::{LONGEST_VALUE, MARKER, side_key};
use crate::store::redis::libraries::{self, HashLock};
use crate::store::{Foreign, StoreResult};

/// A sorted set with more members is not read whole, and so cannot be removed.
const MOST_MEMBERS: usize = 32;

/// Deletes the key if it is unchanged. KEYS: the key, its queue. ARGV: the type, then the string, the sorted set's
/// members, or the hash's fields and values.
///
/// As in `keys.lua`, the first command is a write so that a replica replies READONLY.
pub(in crate::store::redis) const REMOVE: &str = "
redis.call('PEXPIRE', KEYS[2], 10000)
if redis.call('TYPE', KEYS[1]).ok ~= ARGV[1] then
  return 0
end
if ARGV[1] == 'string' then
  if redis.call('STRLEN', KEYS[1]) ~= #ARGV[2] or redis.call('GET', KEYS[1]) ~= ARGV[2] then
    return 0
  end
elseif ARGV[1] == 'zset' then
  if redis.call('ZCARD', KEYS[1]) ~= #ARGV - 1 then
    return 0
  end
  for i = 2, #ARGV do
    if not redis.call('ZSCORE', KEYS[1], ARGV[i]) then
      return 0
    end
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
            let what =
                format!("{}: rlock does not remove a {}; remove it with redis-cli", self.name(), shown.kind.name());
            return Err(Config.error(what));
        }
        // `MARKER` does not change when its lost holders are restored, so inspect the key again before removing it.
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
        .arg(&[key.as_str(), &side_key(key, "queue"), shown.kind.name()])
        .arg(&shown.seen)
        .query(connection)
}

/// For a type of collection: the command that counts its members, its name, and the words for one and for many members.
fn collection(found: &Foreign) -> Option<[&'static str; 4]> {
    Some(match found.kind.name() {
        "hash" => ["HLEN", "another program's hash", "field", "fields"],
        "list" => ["LLEN", "another program's list", "element", "elements"],
        "set" => ["SCARD", "another program's set", "member", "members"],
        "zset" => ["ZCARD", "another program's sorted set", "member", "members"],
        "stream" => ["XLEN", "a stream", "entry", "entries"],
        _ => return None,
    })
}

/// Describes values that are not strings. Only values in a compact encoding are fetched, because those are small. A
/// refused read just makes the description vaguer.
pub(super) fn describe(connection: &mut Connection, mode: ReadMode, all: Vec<(&Key, &mut Foreign)>) -> RedisResult<()> {
    let mut collections = Vec::new();
    let mut requests = Vec::new();
    for (key, found) in all {
        let Some([length, words @ ..]) = collection(found) else {
            found.what = format!("a value of type {}", found.kind.name());
            continue;
        };
        let encoding = cmd("OBJECT").arg("ENCODING").arg(key.as_str()).clone();
        requests.push((key, vec![cmd(length).arg(key.as_str()).clone(), encoding]));
        collections.push((key, found, words));
    }
    let shapes = read(connection, mode, &requests)?;

    let mut fetches = Vec::new();
    for ((key, found, _), shape) in collections.iter().zip(shapes.chunks_exact(2)) {
        let is_small = text(&shape[1]).is_some_and(|how| matches!(&*how, "listpack" | "ziplist"));
        let fetch = match found.kind.name() {
            "hash" if is_small => vec![cmd("HGETALL").arg(key.as_str()).clone()],
            "zset" if is_small => vec![cmd("ZRANGE").arg(key.as_str()).arg(0).arg(MOST_MEMBERS).clone()],
            _ => Vec::new(),
        };
        fetches.push((*key, fetch));
    }
    let contents = read(connection, mode, &fetches)?;

    let mut contents = contents.iter();
    let details = shapes.chunks_exact(2).zip(&fetches);
    for ((key, found, [noun, one, many]), (shape, (_, fetch))) in collections.into_iter().zip(details) {
        let parts: Vec<&[u8]> = contents.by_ref().take(fetch.len()).flat_map(items).filter_map(bytes).collect();
        let library = match found.kind.name() {
            "hash" => hash(key, &parts, found),
            "zset" => sorted_set(key, &parts, found),
            _ => None,
        };
        found.what = library.unwrap_or_else(|| match shape[0] {
            Value::Int(1) => format!("{noun} with 1 {one}"),
            Value::Int(count) => format!("{noun} with {count} {many}"),
            _ => format!("{noun} with some {many}"),
        });
    }
    Ok(())
}

fn bytes(value: &Value) -> Option<&[u8]> {
    if let Value::BulkString(bytes) = value { Some(bytes) } else { None }
}

/// Names the lock library that wrote a hash, if any. Copies a small hash into `found`, for display and for [`remove`].
fn hash(key: &Key, parts: &[&[u8]], found: &mut Foreign) -> Option<String> {
    let mut pairs = libraries::pairs(parts);
    pairs.sort_unstable();
    let shown = pairs.iter().map(|(field, value)| [*field, b"=", *value].concat()).collect::<Vec<_>>().join(&b' ');
    if shown.len() < LONGEST_VALUE {
        found.value = shown;
        found.seen = pairs.iter().flat_map(|(field, value)| [field.to_vec(), value.to_vec()]).collect();
    }
    HashLock::of(key, &pairs).map(|lock| lock.to_string())
}

/// Names the lock library that wrote a sorted set, if any. Copies a small set that may be a lock into `found`, for
/// [`remove`].
fn sorted_set(key: &Key, members: &[&[u8]], found: &mut Foreign) -> Option<String> {
    if members.len() <= MOST_MEMBERS && libraries::may_be_lock(key, members) {
        found.seen = members.iter().map(|member| member.to_vec()).collect();
    }
    libraries::sorted_set_lock(key, members).map(Into::into)
}
