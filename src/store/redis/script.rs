//! The interface of the script in `lua/`: its source, its calls and its replies. No I/O.

#[cfg(test)]
mod cost;
#[cfg(test)]
mod parity;

use std::fmt;

use redis::{Arg, Cmd, Value};

use super::age::AGE_KEY;
use super::client::reply::{items, text};
use super::layout::{ONCE_KEY, RECOVERY_KEYS, digits};
use super::layout::{parse_entry, side_key, wake_key};
use super::queue;
use crate::claim::{
    AcquireRequest, AcquireResult, ClaimId, Detail, Entry, Limit, Op, OpResult, ReleaseResult, RenewRequest,
    RenewResult, RevokeResult,
};
use crate::clock::ms;
use crate::job::{LogEntry, Retention, word};
use crate::key::Key;
use crate::store::Ballot;
use crate::text::cut;

/// The source of the Lua lock script. Each part uses the parts before it. Any edit, even to a comment, changes
/// [`SHA1`].
pub const SOURCE: &str = concat!(
    include_str!("lua/request.lua"),
    include_str!("lua/totals.lua"),
    include_str!("lua/log.lua"),
    include_str!("lua/keys.lua"),
    include_str!("lua/server.lua"),
    include_str!("lua/pins.lua"),
    include_str!("lua/holders.lua"),
    include_str!("lua/options.lua"),
    include_str!("lua/recovery.lua"),
    include_str!("lua/claim.lua"),
    include_str!("lua/vote.lua")
);
/// The Lua lock script's digest for `EVALSHA`. A test checks it against a server.
pub const SHA1: &str = "3de2cabef3e0b613c2e64f46bd5bf2a377ce3da3";
/// How much of an unexpected reply is shown, in bytes.
const MOST_SHOWN: usize = 200;

/// Returns the names of all Redis keys of the lock `key`, except the lists that receive its claims' wake-ups.
pub(super) fn lock_keys(key: &Key) -> impl Iterator<Item = String> {
    let id = ClaimId::from_bits(0);
    let keys = Call::of(key, &Op::Release { id, ttl_ms: 0 }).keys;
    let others = RECOVERY_KEYS.into_iter().chain([ONCE_KEY]).map(|name| side_key(key, name));
    keys.into_iter().filter(move |name| *name != wake_key(key, id)).chain(others)
}

/// Rewrites `call`, a call of the script `source`, as an `EVAL` for a cluster node that is importing the slot of `key`.
pub(super) fn for_importing(source: &str, key: &str, call: &Cmd) -> Cmd {
    let mut command = redis::cmd("EVAL");
    command.arg([include_str!("lua/importing.lua"), source].concat()).arg(1).arg(key);
    // Copy the key count, keys and arguments, skipping the command name and the script.
    for arg in call.args_iter().skip(2) {
        if let Arg::Simple(arg) = arg {
            command.arg(arg);
        }
    }
    command
}

/// One operation, ready to be sent. `lua/request.lua` decodes its keys and arguments.
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) keys: Vec<String>,
    retention: Retention,
    /// Two lines that say how to file entries, and then the entry to log, if any.
    note: String,
    pub(super) args: Vec<String>,
}

impl Call {
    /// The call for `op` on `key`. The claim's metadata (`record`) is a list of JSON members, as in [`entry_text`].
    pub fn of(key: &Key, op: &Op) -> Self {
        let call = |name: &str, ttl_ms: &u64| Self::named(key, name, op.id(), *ttl_ms);
        match op {
            Op::Acquire(AcquireRequest { limit, ttl_ms, process, wait, metadata, .. }) => {
                call("ask", ttl_ms).with_claim(*limit, *process, metadata).with(&u8::from(*wait))
            }
            Op::Renew(RenewRequest { limit, ttl_ms, process, token, metadata, .. }) => {
                let token = token.map(|token| token.to_string()).unwrap_or_default();
                call("renew", ttl_ms).with_claim(*limit, *process, metadata).with(&token)
            }
            Op::Amend(request) => {
                let [lease_ms, adopted_ms] = [false, true].map(|process| request.lease_of(process).unwrap_or(0));
                call("amend", &lease_ms).with(&adopted_ms).with(&request.expected).with(&request.metadata)
            }
            Op::Release { ttl_ms, .. } => call("drop", ttl_ms),
            Op::Finish { left_ms, ttl_ms, .. } => call("finish", ttl_ms).with(left_ms),
            Op::Revoke { ttl_ms, .. } => call("condemn", ttl_ms),
        }
    }

    /// The call that changes no claim, and so only logs. `id` is an unused claim id.
    pub(super) fn of_append(key: &Key, id: ClaimId) -> Self {
        Self::named(key, "append", id, 0)
    }

    /// The call that stores a `fold` of the key's totals.
    pub(super) fn of_fold(key: &Key, fold: &str) -> Self {
        Self::named(key, "fold", ClaimId::from_bits(0), 0).with(&fold)
    }

    fn named(key: &Key, operation: &str, id: ClaimId, ttl_ms: u64) -> Self {
        let sides = ["queue", "waiters", "holders", "token", "gone", "log", "index"].map(|name| side_key(key, name));
        let logs = ["log-open", "log-totals", "log-minor", "log-failed"].map(|name| side_key(key, name));
        let memory = ["slots", "build", "displaced"].map(|name| side_key(key, name));
        let own = [wake_key(key, id)];
        let keys = [key.to_string()].into_iter().chain(sides).chain(own).chain(logs).chain(memory).collect();
        let empty = Self { keys, retention: Retention::default(), note: String::new(), args: Vec::new() };
        empty.with(&operation).with(&id).with(&ttl_ms)
    }

    /// The call for one server of a quorum.
    pub fn of_ballot(key: &Key, op: &Op, ballot: &Ballot) -> Self {
        let mut call = if ballot.is_append { Self::of_append(key, op.id()) } else { Self::of(key, op) };
        call.keys.push(side_key(key, AGE_KEY));
        call.keys.push(side_key(key, &format!("step:{}", op.id())));
        call.args[0] = format!("{} {} {} {}", call.args[0], ballot.attempt, ms(ballot.sit_out), ms(ballot.waited));
        call
    }

    /// Sets the log's retention, for a client that stores no fold.
    #[cfg(test)]
    pub(super) fn keeping(self, retention: Retention) -> Self {
        Self { retention, ..self }
    }

    /// Sets the log's retention, and the entry to append to the log, if any. The reply may then be wrapped, as
    /// [`split_fold`] describes.
    #[must_use]
    pub fn logging(self, retention: Retention, note: Option<&LogEntry>) -> Self {
        // Put `result` first in the JSON, so that the script can strip it with a pattern.
        let rest = |note: &LogEntry| LogEntry { result: None, at_ms: 0, ..note.clone() }.to_json();
        let text = note.map(|note| format!(r#"{{"result":"{}",{}"#, word(note.result), &rest(note)[1..]));
        Self { retention, note: format!("{}\n{}", queue::filings(note), text.unwrap_or_default()), ..self }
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
        for_importing(SOURCE, &self.keys[0], &self.by_name())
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

    fn with_claim(self, limit: Limit, process: bool, metadata: &str) -> Self {
        self.with(&u32::from(limit)).with(&u8::from(process)).with(&metadata)
    }
}

/// The operation and its arguments, for diagnostics.
impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.args.join(" "))
    }
}

/// A decoded reply of the Lua lock script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptReply {
    /// The result of the operation.
    pub result: OpResult,
    /// The server's clock at the time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The script's request to fold a key's totals.
pub(super) struct FoldRequest {
    pub(super) totals: String,
    /// Whether the fold must be stored even if it changes no alarm.
    pub(super) is_demanded: bool,
}

/// Splits a reply into that of the operation, and the request for a fold that may be wrapped around it.
pub(super) fn split_fold(value: Value) -> (Value, Option<FoldRequest>) {
    if let [reply, demand, totals] = items(&value)
        && let (Some(demand), Some(totals)) = (text(demand), text(totals))
        && matches!(&*demand, "fold" | "look")
    {
        return (reply.clone(), Some(FoldRequest { totals: totals.into_owned(), is_demanded: demand == "fold" }));
    }
    (value, None)
}

/// Decodes the reply to `op`. The error quotes a malformed reply.
pub fn read(op: &Op, value: &Value) -> Result<ScriptReply, String> {
    let decode = |fields: &[Value]| {
        Some(ScriptReply { result: result(op, &text(fields.first()?)?, fields)?, now_ms: integer(fields, 1)? })
    };
    let quoted = || format!("{value:?}").escape_debug().to_string();
    decode(items(value)).ok_or_else(|| format!("unexpected reply from the server: {}", cut(&quoted(), MOST_SHOWN)))
}

/// Decodes the extra detail of a reply, if any: the assigned slot, or the metadata of the superseding claim.
pub fn detail(value: &Value) -> Option<Detail> {
    let fields = items(value);
    match &*text(fields.first()?)? {
        "gone" => Some(Detail::Superseded(text(fields.get(2)?)?.into_owned())),
        "granted" | "renewed" => match integer(fields, 4) {
            Some(slot) => slot.try_into().ok().map(Detail::Slot),
            None => Some(Detail::Superseded(text(fields.get(4)?)?.into_owned())),
        },
        _ => None,
    }
}

fn result(op: &Op, status: &str, fields: &[Value]) -> Option<OpResult> {
    let count = |at| usize::try_from(integer(fields, at)?).ok();
    let holders = |from| fields.get(from..)?.iter().map(entry).collect::<Option<_>>();
    let removed = |at| fields.get(at).and_then(entry).map(Box::new);
    Some(match (op, status) {
        (Op::Acquire(_), "granted") => {
            OpResult::Acquire(AcquireResult::Granted { token: integer(fields, 2)?, left_ms: integer(fields, 3)? })
        }
        (Op::Acquire(_), "waiting") => OpResult::Acquire(AcquireResult::Waiting {
            position: count(2)?,
            next_expiry_ms: if fields.get(3)? == &Value::Int(-1) { None } else { Some(integer(fields, 3)?) },
            count: count(4)?,
            holders: holders(5)?,
        }),
        (Op::Acquire(_), "busy") => OpResult::Acquire(AcquireResult::Busy { count: count(2)?, holders: holders(3)? }),
        (Op::Acquire(_), "gone") => OpResult::Acquire(AcquireResult::Gone),
        (Op::Renew(_) | Op::Amend(_) | Op::Finish { .. }, "renewed") => {
            OpResult::Renew(RenewResult::Renewed { left_ms: integer(fields, 2)?, restored: integer(fields, 3)? == 1 })
        }
        (Op::Renew(_) | Op::Finish { .. }, "condemned") => OpResult::Renew(RenewResult::Revoked),
        (Op::Renew(_) | Op::Amend(_) | Op::Finish { .. }, "gone") => OpResult::Renew(RenewResult::Gone),
        (Op::Release { .. }, "held") => OpResult::Release(ReleaseResult::Held(removed(2)?)),
        (Op::Release { .. }, "waited") => OpResult::Release(ReleaseResult::Waited(removed(2)?)),
        (Op::Release { .. }, "unknown") => OpResult::Release(ReleaseResult::Unknown),
        (Op::Revoke { .. }, "marked") => OpResult::Revoke(RevokeResult::Revoked { left_ms: integer(fields, 2)? }),
        (Op::Revoke { .. }, "dropped") => OpResult::Revoke(RevokeResult::Released),
        (Op::Revoke { .. }, "unknown") => OpResult::Revoke(RevokeResult::Unknown),
        _ => return None,
    })
}

fn integer(fields: &[Value], at: usize) -> Option<u64> {
    match fields.get(at)? {
        Value::Int(n) => u64::try_from(*n).ok(),
        value => digits(&text(value)?),
    }
}

/// The entry in a string reply.
pub(super) fn entry(value: &Value) -> Option<Entry> {
    parse_entry(&text(value)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::redis::layout::{LONGEST_VALUE, MARKER};
    use crate::timing;

    #[test]
    fn a_malformed_reply_is_truncated_at_a_character_boundary() {
        for shift in 0..4 {
            let text = format!("{}{}", "x".repeat(shift), "鍵".repeat(200));
            let release = Op::Release { id: ClaimId::from_bits(1), ttl_ms: 1 };
            let error = read(&release, &Value::Array(vec![Value::BulkString(text.into())])).unwrap_err();
            assert!(error.contains('鍵') && error.len() < 300, "{error}");
        }
    }

    #[test]
    fn a_malformed_reply_is_an_error() {
        let id = ClaimId::from_bits(1);
        let limit = Limit::EXCLUSIVE;
        let ttl_ms = 30_000;
        let metadata = String::new();
        let acquire =
            Op::Acquire(AcquireRequest { id, limit, ttl_ms, process: true, wait: true, metadata: metadata.clone() });
        let renew = Op::Renew(RenewRequest { id, limit, ttl_ms, process: true, token: None, metadata });
        let ops = [renew, Op::Release { id, ttl_ms }, Op::Finish { id, left_ms: 1, ttl_ms }, Op::Revoke { id, ttl_ms }];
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
        let result =
            OpResult::Acquire(AcquireResult::Waiting { position: 2, next_expiry_ms: None, count: 9, holders: vec![] });
        assert_eq!(read(&acquire, &good), Ok(ScriptReply { result, now_ms: 7 }));
        assert!(ops.iter().all(|op| read(op, &good).is_err()), "an answer to another operation");
    }

    #[test]
    fn the_digest_is_that_of_the_source() {
        let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, SOURCE.as_bytes());
        assert_eq!(format!("{digest:?}"), format!("SHA1:{SHA1}"));
    }

    #[test]
    fn the_script_has_the_constants_of_the_locking_rule() {
        for (name, value) in [
            ("HEARTBEAT", crate::clock::ms(timing::HEARTBEAT)),
            ("WINDOW", crate::clock::ms(timing::WINDOW)),
            ("LONG_WAIT", crate::clock::ms(timing::LONG_WAIT)),
            ("TOMBSTONE", crate::clock::ms(timing::TOMBSTONE)),
            ("DAY", ms(timing::GREATEST_TTL)),
            ("BUILD_AGE", ms(timing::BUILD_KEPT_FOR)),
            ("WEEK", 7 * 86_400_000),
            ("SECOND", 1000),
            ("MANY_TOMBSTONES", crate::claim::MANY_TOMBSTONES as u64),
            ("LONGEST_VALUE", LONGEST_VALUE as u64),
            ("MOST_SHOWN", crate::store::redis::recovery::SEEN_BY_ALL as u64),
            ("MOST_MINOR", crate::job::MOST_MINOR_ENTRIES as u64),
            ("MOST_COPIES", crate::job::KEPT_FAILURES as u64),
            ("LONG_AGE", ms(crate::job::FAILURE_KEPT_FOR)),
        ] {
            assert!(SOURCE.contains(&format!("local {name} = {value}\n")), "{name}");
        }
        assert!(SOURCE.contains(&crate::job::BUCKETS_MS.map(|bound| bound.to_string()).join(", ")));
        assert!(SOURCE.contains(&format!("MARKER = '{MARKER}'")));
    }
}
