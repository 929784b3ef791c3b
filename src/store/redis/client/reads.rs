//! Atomically reads a key and the helper keys that rlock keeps for it, such as its queue.

use std::collections::BTreeSet;

use redis::{Arg, Cmd, RedisError, RedisResult, Value, cmd};

use super::connection::Connection;
use crate::key::Key;

/// A Lua script that runs a list of reads. KEYS: the lock's key, then its helper keys, such as its queue.
/// ARGV: for each read, its argument count and then its arguments.
const READ: &str = "
local answers = {}
local at = 1
while ARGV[at] do
  local last = at + tonumber(ARGV[at])
  answers[#answers + 1] = redis.pcall(unpack(ARGV, at + 1, last))
  at = last + 1
end
return answers
";

/// The codes with which a server, as opposed to a proxy, rejects a MULTI.
const STANDARD_ERRORS: [&str; 8] = ["EXECABORT", "NOAUTH", "NOPERM", "OOM", "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN"];

/// How a key's reads are made atomic. Both modes are correct on every server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store::redis) enum ReadMode {
    /// The reads run in a MULTI transaction.
    #[default]
    Multi,
    /// The reads run in a Lua script. A proxy may reject MULTI and keyless commands (TIME), or look for a lock's helper
    /// keys on the wrong server. But it must forward scripts, or locking would not work at all.
    Script,
}

impl ReadMode {
    pub(in crate::store::redis) fn other(self) -> Self {
        if self == Self::Multi { Self::Script } else { Self::Multi }
    }

    /// Whether to switch between MULTI and Lua reads after this result. Proxies reject commands with their own error
    /// codes; the server's standard errors would recur after a switch.
    pub(in crate::store::redis) fn is_refused<T>(self, result: &RedisResult<T>) -> bool {
        let Err(err) = result else { return false };
        match self {
            Self::Multi => !err.code().is_some_and(|code| STANDARD_ERRORS.contains(&code)),
            // A user who may not run scripts may still inspect.
            Self::Script => err.code() == Some("NOPERM"),
        }
    }
}

/// Runs each key's reads. Returns the replies in order, error replies as values. Only script mode makes each key's
/// reads atomic here.
pub(in crate::store::redis) fn read(
    connection: &mut Connection,
    mode: ReadMode,
    requests: &[(&Key, Vec<Cmd>)],
) -> RedisResult<Vec<Value>> {
    if mode == ReadMode::Multi {
        return connection.pipeline(requests.iter().flat_map(|(_, reads)| reads));
    }
    let requests = || requests.iter().filter(|(_, reads)| !reads.is_empty());
    let calls: Vec<_> = requests().map(|(key, reads)| script(key, reads, connection.is_asking)).collect();
    let replies = connection.pipeline(&calls)?;
    let mut values = Vec::new();
    for (reply, (_, reads)) in replies.into_iter().zip(requests()) {
        match reply {
            Value::Array(all) if all.len() == reads.len() => values.extend(all),
            Value::ServerError(_) => values.extend(vec![reply; reads.len()]),
            _ => return Err(malformed()),
        }
    }
    Ok(values)
}

/// Wraps a key's reads in one EVAL. Some servers forbid a key that is not declared, but a cluster node that
/// `is_importing` the slot rejects a declared one that is missing.
fn script(key: &Key, reads: &[Cmd], is_importing: bool) -> Cmd {
    let reads: Vec<_> = reads.iter().map(arguments).collect();
    let start = format!("{key}:rlock1:");
    let mut side_keys: BTreeSet<_> = reads.iter().flatten().filter(|arg| arg.starts_with(start.as_bytes())).collect();
    if is_importing {
        side_keys.clear();
    }
    let mut call = cmd("EVAL");
    call.arg(READ).arg(1 + side_keys.len()).arg(key.as_str()).arg(Vec::from_iter(side_keys));
    for read in &reads {
        call.arg(read.len()).arg(read);
    }
    call
}

fn arguments(command: &Cmd) -> Vec<&[u8]> {
    command.args_iter().filter_map(|arg| if let Arg::Simple(arg) = arg { Some(arg) } else { None }).collect()
}

pub(in crate::store::redis) fn malformed() -> RedisError {
    (redis::ErrorKind::UnexpectedReturnType, "malformed reply to a read").into()
}
