//! Guesses which lock library has written a key, from its name and its content. No I/O.

pub(super) mod release;

use std::fmt;

use crate::key::Key;

/// What the keys of sidekiq-unique-jobs begin with by default.
const SIDEKIQ: &str = "uniquejobs:";

/// Whether a library keeps this key beside a lock, for its waiters or its bookkeeping.
pub(super) fn is_side_key(name: &str) -> bool {
    let starts = [
        "lock-signal:",
        "redisson_lock_queue:",
        "redisson_lock_timeout:",
        "redisson_lock_token:",
        "redisson_unlock_latch:",
    ];
    let of_sidekiq = [":QUEUED", ":PRIMED", ":INFO", "digests", ":changelog"];
    starts.iter().any(|start| name.starts_with(start))
        || name.contains(":rwlock_timeout:")
        || name.starts_with("bull:") && !name.ends_with(":lock")
        || name.starts_with(SIDEKIQ) && of_sidekiq.iter().any(|end| name.ends_with(end))
}

/// Describes a string: its library, and its holder if the library stores that.
pub(super) fn of_string(key: &Key, value: &[u8]) -> String {
    let what = by_name(key.as_str(), value).unwrap_or_else(|| by_format(value));
    match str::from_utf8(value).ok().and_then(holder) {
        Some(holder) => format!("{what} from {holder}"),
        None => what.into(),
    }
}

fn by_name(name: &str, value: &[u8]) -> Option<&'static str> {
    let guesses = [
        (name.contains("framework/schedule-"), "probably a Laravel scheduler lock"),
        (
            name.contains("laravel_unique_job:") || name.contains("laravel-queue-overlap:"),
            "probably a Laravel job lock",
        ),
        (name.starts_with("qo_"), "probably a celery-once lock"),
        (name.starts_with("SINGLETONLOCK_"), "probably a celery-singleton lock"),
        (name == "redbeat::lock", "probably a Celery RedBeat lock"),
        (name.starts_with("bull:") && name.ends_with(":lock"), "probably a Bull or BullMQ job lock"),
        (is_sidekiq_digest(name, value), "probably a sidekiq-unique-jobs digest, whose lock ends in :LOCKED"),
        (name.starts_with("mutex:") && str::from_utf8(value).is_ok_and(is_uuid), "probably a redis-semaphore mutex"),
    ];
    guesses.into_iter().find(|(fits, _)| *fits).map(|(_, what)| what)
}

/// Whether this is the string with a job id that sidekiq-unique-jobs keeps beside its hash `NAME:LOCKED`.
fn is_sidekiq_digest(name: &str, value: &[u8]) -> bool {
    name.starts_with(SIDEKIQ) && value.len() == 24
}

/// Extracts the holder from another program's lock value of the form `ADDED:TIME@HOST:ID` or `HOST_PID_ID`.
fn holder(value: &str) -> Option<String> {
    if let Some((_, rest)) = value.strip_prefix("ADDED:").and_then(|rest| rest.split_once('@')) {
        return rest.split(':').next().map(Into::into);
    }
    let (owner, _) = value.rsplit_once('_').filter(|(_, id)| is_hex(id))?;
    let (host, pid) = owner.rsplit_once('_')?;
    Some(format!("{host} pid {}", pid.parse::<u32>().ok()?))
}

/// Guesses from its format which lock library wrote a string. The first match wins.
fn by_format(value: &[u8]) -> &'static str {
    let text = std::str::from_utf8(value).unwrap_or_default();
    let is_word = |bytes: &[u8], extra: &[u8]| bytes.iter().all(|b| b.is_ascii_alphanumeric() || extra.contains(b));
    let is_base64 = text.len() == 24 && is_word(value, b"+/=");
    let is_time = text.bytes().all(|b| b.is_ascii_digit() || b == b'.') && text.parse().is_ok_and(|n: f64| n > 1e9);
    let guesses = [
        (text.is_empty() && value.len() == 20, "probably an rslock lock"),
        (text.starts_with("ADDED:") && text.contains('@'), "probably a ShedLock lock"),
        (is_hex(text) && b"14".contains(&value[12]) && b"89ab".contains(&value[16]), "probably a redis-py lock"),
        (is_hex(text), "probably a node-redlock lock, or another made of 32 hexadecimal digits"),
        (is_uuid(text), "probably a Spring, RedLock.net or redlock-rb lock"),
        (text.rsplit('_').next().is_some_and(is_hex), "probably a DistributedLock lock"),
        (text.ends_with("_WRITERWAITING"), "probably a DistributedLock lock"),
        (is_base64 && text.ends_with("=="), "probably a redsync lock"),
        (is_base64, "probably a python-redis-lock lock"),
        (is_time, "probably a lock that stores its expiry time (redis-mutex, cronlock)"),
        (text.parse::<i64>().is_ok(), NUMBER),
        (text.len() == 16 && is_word(value, b""), "probably a Laravel lock"),
        (text.len() >= 22 && is_word(&value[..22], b"-_"), "probably a bsm/redislock lock"),
    ];
    guesses.iter().find(|(fits, _)| *fits).map_or("another program's string", |(_, what)| what)
}

const NUMBER: &str = "a number: another program's semaphore or counter";

/// A lock that is stored as a hash.
pub(super) enum HashLock<'a> {
    Redisson { client: &'a str, thread: &'a str },
    RedissonReadWrite { mode: &'a [u8], client: &'a str },
    RedissonMulti,
    Sidekiq { digest: &'a str, job: &'a str },
    RedisSemaphore,
}

impl<'a> HashLock<'a> {
    /// Recognises the lock library from a hash's key and its field-value `pairs`.
    pub(super) fn of(key: &'a Key, pairs: &[(&'a [u8], &'a [u8])]) -> Option<Self> {
        let fields: Vec<_> = pairs.iter().filter_map(|(field, _)| str::from_utf8(field).ok()).collect();
        let first = *fields.first()?;
        let owner = fields.iter().filter_map(|field| field.split_once(':')).find(|(client, _)| is_uuid(client));
        let mode = pairs.iter().find(|(field, _)| *field == b"mode").map(|(_, mode)| *mode);
        Some(match (owner, mode, key.as_str().strip_suffix(":LOCKED")) {
            (Some((client, _)), Some(mode), _) => Self::RedissonReadWrite { mode, client },
            _ if fields.iter().any(|field| field.ends_with(":lock_count")) => Self::RedissonMulti,
            (Some((client, thread)), ..) => Self::Redisson { client, thread },
            (.., Some(digest)) if first.len() == 24 => Self::Sidekiq { digest, job: first },
            _ if key.as_str().ends_with(":GRABBED") => Self::RedisSemaphore,
            _ => return None,
        })
    }
}

impl fmt::Display for HashLock<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Redisson { client, thread } => write!(f, "a Redisson lock, held by client {client} thread {thread}"),
            Self::RedissonReadWrite { mode, client } => {
                write!(f, "a Redisson read-write lock ({}), held by client {client}", String::from_utf8_lossy(mode))
            }
            Self::RedissonMulti => f.write_str("a Redisson multi-lock"),
            Self::Sidekiq { job, .. } => write!(f, "probably a sidekiq-unique-jobs lock, held by job {job}"),
            Self::RedisSemaphore => f.write_str("probably a redis-semaphore semaphore"),
        }
    }
}

/// Describes a sorted set that is only a part of a lock. Removing it would damage that lock.
pub(super) fn part_in_sorted_set(key: &Key, members: &[&[u8]]) -> Option<&'static str> {
    if key.as_str().starts_with("redisson_lock_timeout:") {
        return Some("the waiters of a Redisson fair lock");
    }
    (key.as_str().ends_with(":timeout") && members.first()?.len() == 16)
        .then_some("the permits of a Redisson semaphore")
}

/// Describes a sorted set whose members are the holders of a lock.
pub(super) fn of_sorted_set(key: &Key, members: &[&[u8]]) -> Option<&'static str> {
    let first = members.first()?;
    if members.contains(&&b"__write__"[..]) || first.len() == 44 && first.ends_with(b"=") {
        return Some("probably a Symfony lock");
    }
    let first = str::from_utf8(first).ok()?;
    if key.as_str().starts_with("semaphore:") && is_uuid(first) {
        return Some("probably a redis-semaphore semaphore");
    }
    holder(first).map(|_| "probably a DistributedLock semaphore")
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
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_description_has_the_token(start in "(ADDED:.{0,9}@.{0,9}:|.{0,9}_[0-9]{1,12}_|.{0,9})", token in "[0-9a-f]{32}") {
            let value = start + &token;
            prop_assert!(!of_string(&Key::parse("k").unwrap(), value.as_bytes()).contains(&token));
        }
    }

    #[test]
    fn libraries_are_recognised_by_their_strings() {
        for (value, part) in [
            ("2b8fd0a6c3f611ee8a6a0242ac120002", "redis-py"),
            ("2b8fd0a6c3f641ee8a6a0242ac120002", "redis-py"),
            ("0123456789abcdef0123456789abcdef", "node-redlock"),
            ("7d1b3f0e-8f0a-4e5b-9d53-0a5a1c1f2b3c", "Spring"),
            ("ADDED:2026-01-01T00:00:00.000Z@db1", "ShedLock lock from db1"),
            ("host_12_0123456789abcdef0123456789abcdef", "DistributedLock lock from host pid 12"),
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
            assert!(of_string(&Key::parse("k").unwrap(), value.as_bytes()).contains(part), "{value}");
        }
    }
}
