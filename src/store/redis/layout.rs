//! What a lock looks like in Redis: the names of its keys, and the stored form of an entry. No I/O.
//!
//! The key itself is a string: the entry ([`entry_text`]) of a single exclusive holder, or else the placeholder
//! [`MARKER`], with the entries in the hash `holders`, which is valid only while the placeholder exists. The sorted set
//! `queue` has the waiters' ids and the hash `waiters` their entries. The sorted set `gone` has claim ids scored by
//! expiry: a plain id is a tombstone, and an id prefixed with `c:` is a revocation. The sorted set `index` orders the
//! entries of `holders`; only the script reads it, and rebuilds it if it is lost. `recovery.lua`, `pins.lua` and
//! `server.lua` describe the side keys `awaited`, `cleared`, `created`, `pins` and `promoted`, `log.lua` and
//! `totals.lua` those of the log, `options.lua` `slots`, `build` and `displaced`, and `once.lua` the side key `once`.
//!
//! A tombstone (about 140 bytes) keeps late requests from reviving a claim, and lasts a minute longer than the lease
//! would have. Once a key has 64, a claim that its owner ended with every request answered gets a tombstone of just a
//! minute. Ten runs a second therefore take under 100 KiB, whatever their ttl.

use crate::claim::{ClaimId, Entry, Limit};
use crate::key::Key;

/// The placeholder value of the lock's key while its holders are in the separate hash `holders`.
pub const MARKER: &str = r#"{"rlock":1,"holders":"aside"}"#;
/// A stored string of more bytes than this counts as another program's value, and is not read.
pub const LONGEST_VALUE: usize = 4096;
/// The largest integer that both Lua and Rust represent exactly.
const GREATEST: u64 = (1 << 53) - 1;
/// The name suffixes of the extra Redis keys that the Lua script needs to restore holders after a data loss.
pub(super) const RECOVERY_KEYS: [&str; 5] = ["awaited", "pins", "promoted", "created", "cleared"];

/// The name suffixes of the Redis keys that make up a lock's log. Each may outlive the others.
pub(super) const LOG_KEYS: [&str; 5] = ["log-open", "log-totals", "log", "log-minor", "log-failed"];

/// The name suffix of the Redis key that has a lock's `--once` records.
pub(super) const ONCE_KEY: &str = "once";
/// The name suffix of the Redis key that has the metadata of the claim with the highest `--supersede` build.
pub(super) const BUILD_KEY: &str = "build";

/// Returns the name of a *side key*: a helper key that stores the part `name` of the lock `key`, such as its queue. It
/// is in the same hash slot as `key`.
pub fn side_key(key: &Key, name: &str) -> String {
    match key.hash_tag() {
        Some(_) => format!("{key}:rlock1:{name}"),
        None => format!("{key}:rlock1:{name}:{{{key}}}"),
    }
}

/// The list that receives the wake-ups for `id`.
pub fn wake_key(key: &Key, id: ClaimId) -> String {
    side_key(key, &format!("wake:{id}"))
}

/// Returns the lock whose part `name`, such as `queue`, is stored in the Redis key `side`. Inverts [`side_key`].
pub fn key_of(side: &str, name: &str) -> Option<Key> {
    // Try every position of `:rlock1:`, including overlapping matches: a key may end in `:rlock1`.
    let ends = (0..side.len()).filter(|at| side.as_bytes()[*at..].starts_with(b":rlock1:"));
    let mut keys = ends.filter_map(|end| Key::parse(&side[..end]).ok());
    keys.find(|key| side_key(key, name) == side)
}

/// An entry as stored: compact JSON with its fixed members first and in this order, so that one Lua pattern parses
/// them. `rlock`: the format version; `id`: the claim; `limit`: how many may hold at once, 0 for any number; `process`:
/// 1 if a process backs the claim; `token`: the key's last token at the grant, 0 while waiting; `since_ms`, `until_ms`:
/// start and expiry of the hold or wait, in milliseconds since 1970 on the store's clock; `ttl_ms`: the lease per
/// renewal. The claim's metadata follows as further members, if any, such as `"host":"db1","pid":4121`.
pub fn entry_text(entry: &Entry) -> String {
    let Entry { id, limit, process, token, since_ms, until_ms, ttl_ms, metadata } = entry;
    let limit = u32::from(*limit);
    let process = u8::from(*process);
    let comma = if metadata.is_empty() { "" } else { "," };
    format!(
        r#"{{"rlock":1,"id":"{id}","limit":{limit},"process":{process},"token":{token},"since_ms":{since_ms},"until_ms":{until_ms},"ttl_ms":{ttl_ms}{comma}{metadata}}}"#
    )
}

/// Parses a stored entry. The inverse of [`entry_text`].
pub fn parse_entry(text: &str) -> Option<Entry> {
    let mut rest = text.strip_prefix(r#"{"rlock":1,"id":""#)?.strip_suffix('}')?;
    // Takes the value up to `next` and advances `rest` past both.
    let mut value = |next: &str| -> Option<&str> {
        let (value, after) = rest.split_once(next)?;
        rest = after;
        Some(value)
    };
    let id = ClaimId::parse(value(r#"","limit":"#)?)?;
    let limit = Limit::of(digits(value(r#","process":"#)?)?.try_into().ok()?);
    let process = value(r#","token":"#).filter(|flag| matches!(*flag, "0" | "1"))? == "1";
    let token = digits(value(r#","since_ms":"#)?)?;
    let since_ms = digits(value(r#","until_ms":"#)?)?;
    let until_ms = digits(value(r#","ttl_ms":"#)?)?;
    let (ttl_ms, metadata) = rest.split_once(',').unwrap_or((rest, ""));
    Some(Entry {
        id,
        limit,
        process,
        token,
        since_ms,
        until_ms,
        ttl_ms: digits(ttl_ms)?,
        metadata: metadata.to_owned(),
    })
}

pub(super) fn digits(text: &str) -> Option<u64> {
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|n| plain && *n <= GREATEST)
}

/// The meaning of a string stored at a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stored {
    /// One exclusive holder.
    Holder(Box<Entry>),
    /// The key has only a placeholder, and its holders are in the separate hash `holders`.
    Aside,
    /// A newer rlock's lock, in an unknown layout.
    Newer,
    /// Another program's value.
    Foreign,
}

impl Stored {
    /// Tells whether `value`, the string at a lock's key, is this rlock's, a newer rlock's or another program's.
    pub fn of(value: &[u8]) -> Self {
        if value.len() > LONGEST_VALUE {
            return Self::Foreign;
        }
        if value == MARKER.as_bytes() {
            return Self::Aside;
        }
        let text = String::from_utf8_lossy(value);
        let layout = text.strip_prefix(r#"{"rlock":"#).map_or("", |rest| rest.split([',', '}']).next().unwrap_or(""));
        match parse_entry(&text) {
            Some(entry) => Self::Holder(Box::new(entry)),
            None if digits(layout).is_some_and(|layout| layout > 1) => Self::Newer,
            None => Self::Foreign,
        }
    }
}

#[cfg(test)]
mod tests {
    use redis::Value;

    use super::*;
    use crate::store::redis::script;

    fn key(text: &str) -> Key {
        Key::parse(text).expect("a key")
    }

    fn entry(metadata: &str) -> Entry {
        Entry {
            id: ClaimId::from_bits(0xab),
            limit: Limit::EXCLUSIVE,
            process: true,
            token: 1_700_000_000_000_000,
            since_ms: 1_700_000_000_000,
            until_ms: 1_700_000_030_000,
            ttl_ms: 30_000,
            metadata: metadata.to_owned(),
        }
    }

    #[test]
    fn side_keys_share_the_slot() {
        assert_eq!(side_key(&key("job:backup"), "queue"), "job:backup:rlock1:queue:{job:backup}");
        assert_eq!(side_key(&key("job:{a}:b"), "queue"), "job:{a}:b:rlock1:queue");
        let id = ClaimId::from_bits(1);
        assert_eq!(wake_key(&key("k{t}"), id), "k{t}:rlock1:wake:00000000000000000000000000000001");
        assert!(wake_key(&key("k"), id).ends_with("01:{k}"));
        for text in ["job:backup", "job:{a}:b", "a b", "job:rlock1", ":rlock1", "{a}:rlock1"] {
            assert_eq!(key_of(&side_key(&key(text), "token"), "token"), Some(key(text)));
        }
        for other in
            ["job", "job:rlock1:token", "job:rlock1:queue:{job}", "job:rlock1:token:{jobs}", ":rlock1:token:{}"]
        {
            assert_eq!(key_of(other, "token"), None, "{other}");
        }
    }

    #[test]
    fn entries_round_trip() {
        for record in ["", r#""host":"db1","pid":4121,"label":"a, \"b\"}""#] {
            let text = entry_text(&entry(record));
            assert_eq!(parse_entry(&text), Some(entry(record)));
            assert_eq!(Stored::of(text.as_bytes()), Stored::Holder(Box::new(entry(record))));
        }
        let text = entry_text(&entry(r#""host":"db1""#));
        let json: serde_json::Value = serde_json::from_str(&text).expect("valid JSON");
        assert_eq!((&json["host"], &json["process"]), (&"db1".into(), &1.into()));
    }

    #[test]
    fn other_texts_are_not_entries() {
        let good = entry_text(&entry(r#""a":1"#));
        for (from, to) in [
            ("}", ""),
            (r#""process":1"#, r#""process":2"#),
            ("30000,", "30000x,"),
            ("00ab\"", "00AB\""),
            ("00ab\"", "0ab\""),
            (r#""limit":1"#, r#""limit":4294967296"#),
            (r#""token":1"#, r#""token":991"#),
            (r#""limit":1,"process":1"#, r#""process":1,"limit":1"#),
            (r#""rlock":1"#, r#""rlock": 1"#),
        ] {
            let bad = good.replacen(from, to, 1);
            assert_ne!(bad, good, "{from}");
            assert_eq!(Stored::of(bad.as_bytes()), Stored::Foreign, "{bad}");
        }
        assert_eq!(Stored::of(MARKER.as_bytes()), Stored::Aside);
        assert_eq!(Stored::of(br#"{"rlock":2,"anything":[]}"#), Stored::Newer);
        assert_eq!(Stored::of(br#"{"rlock":0}"#), Stored::Foreign);
        assert_eq!(Stored::of(b"\xff"), Stored::Foreign);
        assert_eq!(Stored::of(b""), Stored::Foreign);
    }

    #[test]
    fn a_record_may_contain_invalid_utf8() {
        let mut value = entry_text(&entry(r#""host":"db?""#)).into_bytes();
        let at = value.iter().position(|byte| *byte == b'?').expect("the mark");
        value[at] = 0xff;
        let Stored::Holder(held) = Stored::of(&value) else { panic!("not a holder") };
        assert_eq!(held.metadata, "\"host\":\"db\u{fffd}\"");
        assert_eq!(script::entry(&Value::BulkString(value)), Some(*held));
    }
}
