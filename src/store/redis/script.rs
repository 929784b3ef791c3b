//! The interface of `claim.lua`: key names, calls, replies and the stored form of an entry. No I/O.
//!
//! The key itself is a string: the entry ([`entry_text`]) of a single exclusive holder, or else [`MARKER`], with the
//! entries in the hash `holders`, which is valid only while the marker exists. The sorted set `queue` has the waiters'
//! ids and the hash `waiters` their entries. The sorted set `gone` has marks scored by expiry: a plain id is a
//! tombstone, and one prefixed with `c:` is a revocation mark. The sorted set `index` orders the entries of `holders`;
//! only the script reads it, and rebuilds it if it is lost. `recovery.lua`, `pins.lua` and `server.lua` describe
//! the side keys `awaited`, `pins` and `promoted`, which version 0.1 ignores.

use std::borrow::Cow;
use std::fmt;

use redis::{Arg, Cmd, Value};

use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, Entry, Limit, Op, OpResult, ReleaseResult, RenewRequest, RenewResult,
    RevokeResult,
};
use crate::clock::ms;
use crate::history::{LogEntry, Retention, word};
use crate::key::Key;
use crate::store::Ballot;
use crate::text::cut;

/// The script. Each part uses those before it.
pub const SOURCE: &str = concat!(
    include_str!("lua/log.lua"),
    include_str!("lua/keys.lua"),
    include_str!("lua/server.lua"),
    include_str!("lua/pins.lua"),
    include_str!("lua/holders.lua"),
    include_str!("lua/recovery.lua"),
    include_str!("lua/claim.lua"),
    include_str!("lua/vote.lua")
);
/// The script's digest for `EVALSHA`. A test checks it against a server.
pub const SHA1: &str = "739819ee4754812567fc480da6d51be2125ead96";
/// The key's value while its holders are in the side key `holders`.
pub const MARKER: &str = r#"{"rlock":1,"holders":"aside"}"#;
/// A string of more bytes than this is foreign, and is not read.
pub const LONGEST_VALUE: usize = 4096;
/// The largest integer that both Lua and Rust represent exactly.
const GREATEST: u64 = (1 << 53) - 1;
/// The side keys that only a call which takes part in recovery names.
pub(super) const RECOVERY_KEYS: [&str; 3] = ["awaited", "pins", "promoted"];
/// How much of an unexpected reply is shown, in bytes.
const MOST_SHOWN: usize = 200;

/// The side key `name` of `key`, in the same cluster slot.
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

/// The key and all its side keys, except the claims' wake lists.
pub(super) fn lock_keys(key: &Key) -> impl Iterator<Item = String> {
    let id = ClaimId::from_bits(0);
    let keys = Call::of(key, &Op::Drop { id, ttl_ms: 0 }).keys;
    keys.into_iter().filter(move |name| *name != wake_key(key, id)).chain(RECOVERY_KEYS.map(|name| side_key(key, name)))
}

/// The inverse of [`side_key`].
pub fn key_of(side: &str, name: &str) -> Option<Key> {
    // Matches can overlap: a key may end in `:rlock1`.
    let ends = (0..side.len()).filter(|at| side.as_bytes()[*at..].starts_with(b":rlock1:"));
    let mut keys = ends.filter_map(|end| Key::parse(&side[..end]).ok());
    keys.find(|key| side_key(key, name) == side)
}

/// One operation, ready to be sent.
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) keys: Vec<String>,
    retention: Retention,
    note: String,
    pub(super) args: Vec<String>,
}

impl Call {
    /// The call for `op` on `key`. A record is a list of JSON members, as in [`entry_text`].
    pub fn of(key: &Key, op: &Op) -> Self {
        let sides = ["queue", "waiters", "holders", "token", "gone", "log", "index"].map(|name| side_key(key, name));
        let last = [wake_key(key, op.id()), side_key(key, "log-open"), side_key(key, "log-totals")];
        let keys = [key.to_string()].into_iter().chain(sides).chain(last).collect();
        let empty = Self { keys, retention: Retention::default(), note: String::new(), args: Vec::new() };
        let call = |name: &str, ttl_ms: &u64| empty.with(&name).with(&op.id()).with(ttl_ms);
        match op {
            Op::Ask(AcquireRequest { limit, ttl_ms, process, wait, record, .. }) => {
                call("ask", ttl_ms).with_claim(*limit, *process, record).with(&u8::from(*wait))
            }
            Op::Renew(RenewRequest { limit, ttl_ms, process, number: token, record, .. }) => {
                let token = token.map(|token| token.to_string()).unwrap_or_default();
                call("renew", ttl_ms).with_claim(*limit, *process, record).with(&token)
            }
            Op::Drop { ttl_ms, .. } => call("drop", ttl_ms),
            Op::Finish { left_ms, ttl_ms, .. } => call("finish", ttl_ms).with(left_ms),
            Op::Condemn { ttl_ms, .. } => call("condemn", ttl_ms),
        }
    }

    /// The call for one server of a quorum.
    pub fn of_ballot(key: &Key, op: &Op, ballot: &Ballot) -> Self {
        let mut call = Self::of(key, op);
        call.keys.push(side_key(key, &format!("step:{}", op.id())));
        call.args[0] = format!("{} {} {} {}", call.args[0], ballot.attempt, ms(ballot.sit_out), ms(ballot.waited));
        call
    }

    /// Sets the bounds of the log, and the note to add to it.
    #[must_use]
    pub fn logging(self, retention: Retention, note: Option<&LogEntry>) -> Self {
        // The result goes first, where the script can cut it off.
        let rest = |note: &LogEntry| LogEntry { result: None, ..note.clone() }.to_json();
        let note = note.map(|note| format!(r#"{{"result":"{}",{}"#, word(note.result), &rest(note)[1..]));
        Self { retention, note: note.unwrap_or_default(), ..self }
    }

    /// The `EVALSHA` command; a server that has not cached the script replies `NOSCRIPT`.
    pub fn by_name(&self) -> Cmd {
        self.command("EVALSHA", SHA1)
    }

    /// The `EVAL` command, which also caches the script.
    pub fn by_text(&self) -> Cmd {
        self.command("EVAL", SOURCE)
    }

    /// The `EVAL` command for a cluster node that is importing the key's slot.
    pub(super) fn for_importing(&self) -> Cmd {
        let mut command = redis::cmd("EVAL");
        command.arg([include_str!("lua/importing.lua"), SOURCE].concat()).arg(1).arg(&self.keys[0]);
        // What follows the verb and the script.
        for arg in self.by_name().args_iter().skip(2) {
            if let Arg::Simple(arg) = arg {
                command.arg(arg);
            }
        }
        command
    }

    /// The command that runs another `script` with these keys and arguments.
    pub fn command(&self, verb: &str, script: &str) -> Cmd {
        let mut command = redis::cmd(verb);
        command.arg(script).arg(self.keys.len()).arg(&self.keys);
        command.arg(self.retention.entries).arg(ms(self.retention.age)).arg(ms(self.retention.of_totals()));
        command.arg(&self.note).arg(&self.args);
        command
    }

    /// Appends an argument.
    #[must_use]
    pub fn with(mut self, arg: &impl ToString) -> Self {
        self.args.push(arg.to_string());
        self
    }

    fn with_claim(self, limit: Limit, process: bool, record: &str) -> Self {
        self.with(&u32::from(limit)).with(&u8::from(process)).with(&record)
    }
}

/// The operation and its arguments, for diagnostics.
impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.args.join(" "))
    }
}

/// A decoded reply of the script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptReply {
    /// The result.
    pub said: OpResult,
    /// The server's clock at the time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// Decodes the reply to `op`. The error quotes a malformed reply.
pub fn read(op: &Op, value: &Value) -> Result<ScriptReply, String> {
    let decode = |fields: &[Value]| {
        Some(ScriptReply { said: result(op, &text(fields.first()?)?, fields)?, now_ms: integer(fields, 1)? })
    };
    let quoted = || format!("{value:?}").escape_debug().to_string();
    decode(items(value)).ok_or_else(|| format!("unexpected reply from the server: {}", cut(&quoted(), MOST_SHOWN)))
}

fn result(op: &Op, status: &str, fields: &[Value]) -> Option<OpResult> {
    let count = |at| usize::try_from(integer(fields, at)?).ok();
    let holders = |from| fields.get(from..)?.iter().map(entry).collect::<Option<_>>();
    let removed = |at| fields.get(at).and_then(entry).map(Box::new);
    Some(match (op, status) {
        (Op::Ask(_), "granted") => {
            OpResult::Ask(AcquireResult::Granted { number: integer(fields, 2)?, left_ms: integer(fields, 3)? })
        }
        (Op::Ask(_), "waiting") => OpResult::Ask(AcquireResult::Waiting {
            position: count(2)?,
            lapse_ms: if fields.get(3)? == &Value::Int(-1) { None } else { Some(integer(fields, 3)?) },
            count: count(4)?,
            holders: holders(5)?,
        }),
        (Op::Ask(_), "busy") => OpResult::Ask(AcquireResult::Busy { count: count(2)?, holders: holders(3)? }),
        (Op::Ask(_), "gone") => OpResult::Ask(AcquireResult::Gone),
        (Op::Renew(_) | Op::Finish { .. }, "renewed") => {
            OpResult::Renew(RenewResult::Renewed { left_ms: integer(fields, 2)?, restored: integer(fields, 3)? == 1 })
        }
        (Op::Renew(_) | Op::Finish { .. }, "condemned") => OpResult::Renew(RenewResult::Condemned),
        (Op::Renew(_) | Op::Finish { .. }, "gone") => OpResult::Renew(RenewResult::Gone),
        (Op::Drop { .. }, "held") => OpResult::Drop(ReleaseResult::Held(removed(2)?)),
        (Op::Drop { .. }, "waited") => OpResult::Drop(ReleaseResult::Waited(removed(2)?)),
        (Op::Drop { .. }, "unknown") => OpResult::Drop(ReleaseResult::Unknown),
        (Op::Condemn { .. }, "marked") => OpResult::Condemn(RevokeResult::Marked { left_ms: integer(fields, 2)? }),
        (Op::Condemn { .. }, "dropped") => OpResult::Condemn(RevokeResult::Dropped),
        (Op::Condemn { .. }, "unknown") => OpResult::Condemn(RevokeResult::Unknown),
        _ => return None,
    })
}

fn integer(fields: &[Value], at: usize) -> Option<u64> {
    match fields.get(at)? {
        Value::Int(n) => u64::try_from(*n).ok(),
        value => digits(&text(value)?),
    }
}

/// The text of a string reply. Invalid UTF-8 becomes U+FFFD: the script accepts it in a record, and every reader must
/// agree on who holds the lock.
pub(super) fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(bytes)),
        Value::SimpleString(text) => Some(text.into()),
        _ => None,
    }
}

/// The entry in a string reply.
pub(super) fn entry(value: &Value) -> Option<Entry> {
    parse_entry(&text(value)?)
}

/// The elements of an array reply; empty for any other reply.
pub(super) fn items(value: &Value) -> &[Value] {
    if let Value::Array(items) = value { items } else { &[] }
}

/// An entry as stored: compact JSON with its fixed members first and in this order, so that one Lua pattern parses
/// them. `rlock`: the format version; `id`: the claim; `limit`: how many may hold at once, 0 for any number; `process`:
/// 1 if a process backs the claim; `token`: the key's last token at the grant, 0 while waiting; `since_ms`, `until_ms`:
/// start and expiry of the hold or wait, in milliseconds since 1970 on the store's clock; `ttl_ms`: the lease per
/// renewal. The record follows as further members, if any, such as `"host":"db1","pid":4121`.
pub fn entry_text(entry: &Entry) -> String {
    let Entry { id, limit, process, number: token, since_ms, until_ms, ttl_ms, record } = entry;
    let limit = u32::from(*limit);
    let process = u8::from(*process);
    let comma = if record.is_empty() { "" } else { "," };
    format!(
        r#"{{"rlock":1,"id":"{id}","limit":{limit},"process":{process},"token":{token},"since_ms":{since_ms},"until_ms":{until_ms},"ttl_ms":{ttl_ms}{comma}{record}}}"#
    )
}

/// The inverse of [`entry_text`].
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
    let (ttl_ms, record) = rest.split_once(',').unwrap_or((rest, ""));
    Some(Entry {
        id,
        limit,
        process,
        number: token,
        since_ms,
        until_ms,
        ttl_ms: digits(ttl_ms)?,
        record: record.to_owned(),
    })
}

fn digits(text: &str) -> Option<u64> {
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|n| plain && *n <= GREATEST)
}

/// The meaning of a string stored at a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stored {
    /// One exclusive holder.
    Holder(Box<Entry>),
    /// The holders are in the side key `holders`.
    Aside,
    /// A newer rlock's lock, in an unknown layout.
    Newer,
    /// Another program's value.
    Foreign,
}

impl Stored {
    /// Classifies `value`.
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
    use super::*;
    use crate::timing;

    fn key(text: &str) -> Key {
        Key::parse(text).expect("a key")
    }

    fn entry(record: &str) -> Entry {
        Entry {
            id: ClaimId::from_bits(0xab),
            limit: Limit::EXCLUSIVE,
            process: true,
            number: 1_700_000_000_000_000,
            since_ms: 1_700_000_000_000,
            until_ms: 1_700_000_030_000,
            ttl_ms: 30_000,
            record: record.to_owned(),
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
        assert_eq!(held.record, "\"host\":\"db\u{fffd}\"");
        assert_eq!(super::entry(&Value::BulkString(value)), Some(*held));
    }

    #[test]
    fn a_malformed_reply_is_truncated_at_a_character_boundary() {
        for shift in 0..4 {
            let text = format!("{}{}", "x".repeat(shift), "鍵".repeat(200));
            let release = Op::Drop { id: ClaimId::from_bits(1), ttl_ms: 1 };
            let error = read(&release, &Value::Array(vec![Value::BulkString(text.into())])).unwrap_err();
            assert!(error.contains('鍵') && error.len() < 300, "{error}");
        }
    }

    #[test]
    fn a_malformed_reply_is_an_error() {
        let id = ClaimId::from_bits(1);
        let limit = Limit::EXCLUSIVE;
        let ttl_ms = 30_000;
        let record = String::new();
        let acquire = Op::Ask(AcquireRequest { id, limit, ttl_ms, process: true, wait: true, record: record.clone() });
        let renew = Op::Renew(RenewRequest { id, limit, ttl_ms, process: true, number: None, record });
        let ops = [renew, Op::Drop { id, ttl_ms }, Op::Finish { id, left_ms: 1, ttl_ms }, Op::Condemn { id, ttl_ms }];
        let bulk = |text: &str| Value::BulkString(text.into());
        for bad in [
            Value::Nil,
            Value::Okay,
            Value::Int(3),
            Value::Array(vec![]),
            Value::Array(vec![Value::Int(3)]),
            Value::Array(vec![bulk("granted")]),
            Value::Array(vec![bulk("granted"), Value::Int(1), bulk("x"), Value::Int(1)]),
            Value::Array(vec![bulk("granted"), Value::Int(1), bulk("5"), Value::Int(-1)]),
            Value::Array(vec![bulk("busy"), Value::Int(1), Value::Int(1), bulk("{}")]),
            Value::Array(vec![bulk("held"), Value::Int(1)]),
            Value::Array(vec![Value::BulkString(vec![0xff; 900])]),
        ] {
            for op in ops.iter().chain([&acquire]) {
                assert!(read(op, &bad).is_err(), "{op:?}: {bad:?}");
            }
        }
        let good = Value::Array(vec![bulk("waiting"), Value::Int(7), Value::Int(2), Value::Int(-1), Value::Int(9)]);
        let result = OpResult::Ask(AcquireResult::Waiting { position: 2, lapse_ms: None, count: 9, holders: vec![] });
        assert_eq!(read(&acquire, &good), Ok(ScriptReply { said: result, now_ms: 7 }));
        assert!(ops.iter().all(|op| read(op, &good).is_err()), "an answer to another operation");
    }

    #[test]
    fn the_script_has_the_constants_of_the_locking_rule() {
        let [heartbeat, window, tombstone] =
            [timing::HEARTBEAT, timing::WINDOW, timing::TOMBSTONE].map(crate::clock::ms);
        let constants =
            format!("HEARTBEAT, WINDOW, TOMBSTONE, WEEK = {heartbeat}, {window}, {tombstone}, {}", 7 * 86_400_000);
        assert!(SOURCE.contains(&constants));
        assert!(SOURCE.contains(&format!("MANY_TOMBSTONES = 1000, {}", crate::claim::MANY_TRACES)));
        assert!(SOURCE.contains(&crate::history::BUCKETS_MS.map(|bound| bound.to_string()).join(", ")));
        assert!(SOURCE.contains(&format!("MARKER = '{MARKER}'")));
        assert!(SOURCE.contains(&format!("LONGEST_VALUE, MOST_SHOWN = {LONGEST_VALUE}, 8")));
    }
}
