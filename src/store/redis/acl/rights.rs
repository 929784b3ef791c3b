//! The permissions that a request needs, as the ACL rule that grants them.

use crate::key::Key;
use crate::text::{escape, quoted};

/// The Redis commands that rlock's Lua script calls. A test compares this list with the script.
pub(in crate::store::redis) const SCRIPT: &str = "del get hdel hget hlen hset hvals pexpire pexpireat pttl rpush set strlen time type \
                                 xadd xtrim zadd zcard zrange zrank zrem zremrangebyscore zrevrange zscore";
const CALLS: &str = "eval evalsha blpop";
const SENTINEL: &str = "sentinel|master sentinel|get-master-addr-by-name";
pub(in crate::store::redis) const ROLE: &str = "role";
pub(in crate::store::redis) const CLUSTER: &str = "cluster|slots asking";
const REMOVAL: &str = "eval pexpire type strlen get hlen hget zcard zscore del";
const WAKING: &str = "'~lock-signal:*' '~redisson_lock_queue:*' '~uniquejobs:*' '&*' +@pubsub +lrange +rpush +zrem";
pub(super) const INSPECT: &str = "multi exec time type pttl strlen getrange get zrange hvals zscore";

/// What a request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store::redis) enum Purpose {
    /// To log in and select the database.
    Login,
    /// To ask a sentinel for the master.
    FindMaster,
    /// To check that the server named by the sentinels is a master.
    CheckRole,
    /// To ask a cluster node for the masters.
    FindSlots,
    /// To change a key's claims.
    Change,
    /// To wait for a wake-up.
    Wait,
    /// To check whether another program's lock is gone.
    Watch,
    /// To wait until replicas acknowledge a change.
    Replicate,
    /// To inspect a key.
    Inspect,
    /// To read a key's log.
    History,
    /// To diagnose the server.
    Diagnose,
    /// To remove another program's lock.
    Remove,
    /// To wake another program's waiters after its lock was removed.
    Wake,
    /// To find keys and inspect them.
    List,
}

/// The ACL SETUSER command that lets `user` make the request.
pub(in crate::store::redis) fn rule(user: &str, key: Option<&Key>, purpose: Purpose) -> String {
    let user = quoted(user);
    let keyless = |commands: &str| format!("ACL SETUSER {user} '+{}'", commands.replace(' ', "' '+"));
    let commands = match purpose {
        // Only SELECT needs a permission at login; AUTH is always allowed.
        Purpose::Login => return format!("ACL SETUSER {user} +select"),
        Purpose::FindMaster => return keyless(SENTINEL),
        Purpose::CheckRole => return keyless(ROLE),
        Purpose::FindSlots => return keyless(CLUSTER),
        Purpose::Wake => return format!("ACL SETUSER {user} {WAKING}"),
        Purpose::Diagnose => return format!("ACL SETUSER {user} +info"),
        Purpose::Change | Purpose::Wait | Purpose::Watch => format!("{CALLS} {SCRIPT}"),
        Purpose::Replicate => format!("{CALLS} wait {SCRIPT}"),
        Purpose::Remove => REMOVAL.to_owned(),
        Purpose::Inspect => INSPECT.to_owned(),
        Purpose::History => format!("xrevrange {INSPECT}"),
        Purpose::List => format!("scan {INSPECT}"),
    };
    let keys = key.map_or(glob_rule("*"), key_rules);
    format!("ACL SETUSER {user} {keys} +{}", commands.replace(' ', " +"))
}

/// The ACL rules that allow a key and rlock's helper keys for it. Quoted, because a shell would expand `~job` and `*`.
pub(in crate::store::redis) fn key_rules(key: &Key) -> String {
    format!("'~{0}' '~{0}:rlock1:*'", pattern(key.as_str()))
}

/// The ACL rules that allow the keys that match `glob`, and rlock's helper keys for them.
/// `glob` must be safe in single quotes.
pub(super) fn glob_rule(glob: &str) -> String {
    if glob.ends_with('*') { format!("'~{glob}'") } else { format!("'~{glob}' '~{glob}:rlock1:*'") }
}

/// A glob that matches `text` and is safe in single quotes, both in a shell and in redis-cli. The two treat quotes and
/// backslashes differently and an ACL rule cannot contain a space, so these become `?`, which matches one byte.
fn pattern(text: &str) -> String {
    let mut glob = String::new();
    for c in text.chars() {
        match c {
            ' ' | '"' | '\'' | '\\' => glob.push('?'),
            c if escape(c.encode_utf8(&mut [0; 4])).starts_with('\\') => glob.extend(['?'].repeat(c.len_utf8())),
            '*' | '?' | '[' | ']' => glob.extend(['\\', c]),
            _ => glob.push(c),
        }
    }
    glob
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::store::redis::inspect::foreign;
    use crate::store::redis::{once, script};

    #[test]
    fn a_pattern_matches_its_key() {
        assert_eq!(pattern("a b*c[d]\"e\\f"), "a?b\\*c\\[d\\]?e?f");
    }

    #[test]
    fn the_rule_names_what_the_scripts_call() {
        for (source, names, beside) in [(script::SOURCE, SCRIPT, ""), (foreign::REMOVE, REMOVAL, "eval")] {
            let calls = source.split("call('").skip(1).filter_map(|rest| rest.split('\'').next());
            // INFO and MEMORY are optional. Only a quorum requires INFO, and has its own error for it.
            let called: BTreeSet<_> =
                calls.filter(|name| !["INFO", "MEMORY"].contains(name)).map(str::to_ascii_lowercase).collect();
            let named: BTreeSet<_> = names.split_whitespace().filter(|name| *name != beside).map(Into::into).collect();
            assert_eq!(called, named);
        }
        let calls = once::SOURCE.split("redis.call('").skip(1).filter_map(|rest| rest.split('\'').next());
        for name in calls.map(str::to_ascii_lowercase) {
            assert!(SCRIPT.split_whitespace().any(|allowed| allowed == name), "{name}");
        }
    }
}
