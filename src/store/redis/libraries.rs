//! Recognises the locks of other libraries. No I/O.
//!
//! Only a library's own name or structure counts. The shape of a value does not, since data has the same shapes.

pub(super) mod release;

use std::fmt;

use super::layout::Stored;
use crate::key::Key;
use crate::store::{Certainty, Foreign, ForeignKind};

/// What the keys of sidekiq-unique-jobs begin with by default.
const SIDEKIQ: &str = "uniquejobs:";
/// The length of a Sidekiq job's ID.
const JOB_ID_LENGTH: usize = 24;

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
    // A deduplication key of BullMQ blocks new jobs, as a lock does.
    let may_block = name.ends_with(":lock") || name.contains(":de:");
    starts.iter().any(|start| name.starts_with(start))
        || name.contains(":rwlock_timeout:")
        || name.starts_with("bull:") && !may_block
        || name.starts_with(SIDEKIQ) && of_sidekiq.iter().any(|end| name.ends_with(end))
}

/// Returns how sure it is that the value `found` at `key` is a lock.
pub(super) fn certainty(key: &Key, found: &Foreign) -> Certainty {
    let ForeignKind::Value(kind) = &found.kind else { return Certainty::Known };
    let content: Vec<_> = found.seen.iter().map(Vec::as_slice).collect();
    let is_recognised = match (kind.as_str(), &content[..]) {
        ("string", [value]) if Stored::of(value) != Stored::Foreign => return Certainty::Known,
        ("string", [value]) => string_lock(key.as_str(), value).is_some(),
        ("hash", _) => HashLock::of(key, &pairs(&content)).is_some(),
        ("zset", _) => sorted_set_lock(key, &content).is_some(),
        _ => false,
    };
    if is_recognised { Certainty::Recognised } else { Certainty::MayBeData }
}

/// Describes a string: its library, and its holder if the library stores that.
pub(super) fn of_string(key: &Key, value: &[u8]) -> String {
    let unknown = if is_number(value) { "another program's number" } else { "another program's string" };
    let Some(lock) = string_lock(key.as_str(), value) else { return unknown.into() };
    shedlock_host(value).map_or_else(|| lock.into(), |host| format!("{lock} from {host}"))
}

/// Names the library whose lock has this name. A prefix that is an ordinary word counts only with that library's value.
fn string_lock(name: &str, value: &[u8]) -> Option<&'static str> {
    let is_job_lock = name.contains("laravel_unique_job:") || name.contains("laravel-queue-overlap:");
    let locks = [
        (name.contains("framework/schedule-"), "a Laravel scheduler lock"),
        (is_job_lock, "a Laravel job lock"),
        (name.starts_with("qo_") && (is_hex(value, 32) || is_number(value)), "a celery-once lock"),
        (name.starts_with("SINGLETONLOCK_"), "a celery-singleton lock"),
        (name == "redbeat::lock", "a Celery RedBeat lock"),
        (name.starts_with("bull:") && name.ends_with(":lock"), "a Bull or BullMQ job lock"),
        (is_sidekiq_digest(name, value), "a sidekiq-unique-jobs digest, whose lock ends in :LOCKED"),
        (name.starts_with("mutex:") && str::from_utf8(value).is_ok_and(is_uuid), "a redis-semaphore mutex"),
        (name.starts_with("lock:") && is_base64(value, 24) && !value.ends_with(b"="), "a python-redis-lock lock"),
        (name.starts_with("job-lock:") && shedlock_host(value).is_some(), "a ShedLock lock"),
    ];
    locks.into_iter().find(|(fits, _)| *fits).map(|(_, what)| what)
}

/// Whether this is the string with a job id that sidekiq-unique-jobs keeps beside its hash `NAME:LOCKED`.
fn is_sidekiq_digest(name: &str, value: &[u8]) -> bool {
    name.starts_with(SIDEKIQ) && value.len() == JOB_ID_LENGTH
}

/// Extracts the host from a value of the form `ADDED:TIME@HOST` or `ADDED:TIME@HOST:ID`.
fn shedlock_host(value: &[u8]) -> Option<&str> {
    let (_, rest) = str::from_utf8(value).ok()?.strip_prefix("ADDED:")?.split_once('@')?;
    rest.split(':').next()
}

/// Splits a hash's `content`, in which fields and values alternate.
pub(super) fn pairs<'a>(content: &[&'a [u8]]) -> Vec<(&'a [u8], &'a [u8])> {
    content.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect()
}

/// A lock that is stored as a hash.
pub(super) enum HashLock<'a> {
    Redisson { client: &'a str, thread: &'a str },
    RedissonReadWrite { mode: &'a [u8], client: &'a str },
    RedissonMulti,
    Sidekiq { job: &'a str },
}

impl<'a> HashLock<'a> {
    /// Recognises the lock library from a hash's key and its field-value `pairs`.
    pub(super) fn of(key: &Key, pairs: &[(&'a [u8], &'a [u8])]) -> Option<Self> {
        let fields: Vec<_> = pairs.iter().filter_map(|(field, _)| str::from_utf8(field).ok()).collect();
        let job = *fields.first()?;
        if fields.iter().any(|field| is_multi_lock_count(field)) {
            Some(Self::RedissonMulti)
        } else if key.as_str().contains(SIDEKIQ) && key.as_str().ends_with(":LOCKED") {
            Some(Self::Sidekiq { job })
        } else {
            Self::of_redisson(pairs)
        }
    }

    /// Each field of such a lock is a holder with its count, except for the mode of a read-write lock.
    fn of_redisson(pairs: &[(&'a [u8], &'a [u8])]) -> Option<Self> {
        let is_mode = |(field, value): &&(&[u8], &[u8])| *field == b"mode" && matches!(*value, b"read" | b"write");
        let holder = |(field, count): &(&'a [u8], &[u8])| {
            if !is_number(count) {
                return None;
            }
            let field = str::from_utf8(field).ok()?;
            redisson_thread(field.strip_suffix(":write").unwrap_or(field))
        };
        let holders: Vec<_> = pairs.iter().filter(|pair| !is_mode(pair)).map(holder).collect::<Option<_>>()?;
        let (client, thread) = *holders.first()?;
        Some(match pairs.iter().find(is_mode) {
            Some((_, mode)) => Self::RedissonReadWrite { mode, client },
            None => Self::Redisson { client, thread },
        })
    }
}

/// Splits Redisson's name of a holder, `UUID:NUMBER`, into the client and the thread.
fn redisson_thread(name: &str) -> Option<(&str, &str)> {
    name.split_once(':').filter(|(client, thread)| is_uuid(client) && is_number(thread.as_bytes()))
}

/// Whether `field` has the form `NAME:UUID:NUMBER:lock_count`.
fn is_multi_lock_count(field: &str) -> bool {
    let Some(rest) = field.strip_suffix(":lock_count") else { return false };
    rest.match_indices(':').any(|(at, _)| redisson_thread(&rest[at + 1..]).is_some())
}

impl fmt::Display for HashLock<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Redisson { client, thread } => write!(f, "a Redisson lock, held by client {client} thread {thread}"),
            Self::RedissonReadWrite { mode, client } => {
                write!(f, "a Redisson read-write lock ({}), held by client {client}", String::from_utf8_lossy(mode))
            }
            Self::RedissonMulti => f.write_str("a Redisson multi-lock"),
            Self::Sidekiq { job } => write!(f, "a sidekiq-unique-jobs lock, held by job {job}"),
        }
    }
}

/// Names the library whose lock is this sorted set.
pub(super) fn sorted_set_lock(key: &Key, members: &[&[u8]]) -> Option<&'static str> {
    let first = members.first()?;
    if members.contains(&&b"__write__"[..]) {
        return Some("a Symfony lock");
    }
    (key.as_str().starts_with("semaphore:") && str::from_utf8(first).is_ok_and(is_uuid))
        .then_some("a redis-semaphore semaphore")
}

/// Whether rlock may remove this sorted set: it is a lock, or has the members of one. Symfony's read locks and
/// `DistributedLock`'s semaphores have no mark of their own.
pub(super) fn may_be_lock(key: &Key, members: &[&[u8]]) -> bool {
    let is_symfony_token = |member: &[u8]| is_base64(member, 44) && member.ends_with(b"=");
    let ends_in_pid_and_id = |member: &[u8]| {
        let mut parts = member.rsplit(|byte| *byte == b'_');
        parts.next().is_some_and(|id| is_hex(id, 32)) && parts.next().is_some_and(is_number)
    };
    sorted_set_lock(key, members).is_some()
        || members.first().is_some_and(|first| is_symfony_token(first) || ends_in_pid_and_id(first))
}

fn is_number(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok_and(|text| text.parse::<i64>().is_ok())
}

fn is_base64(text: &[u8], length: usize) -> bool {
    text.len() == length && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte))
}

fn is_hex(text: &[u8], length: usize) -> bool {
    text.len() == length && text.iter().all(u8::is_ascii_hexdigit)
}

fn is_uuid(text: &str) -> bool {
    let dashes = [8, 13, 18, 23].iter().all(|at| text.as_bytes().get(*at) == Some(&b'-'));
    text.len() == 36 && dashes && is_hex(text.replace('-', "").as_bytes(), 32)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CLIENT: &str = "7d1b3f0e-8f0a-4e5b-9d53-0a5a1c1f2b3c";

    /// `line` has the type, the key and the content, with `ID` for a UUID.
    fn is_lock(line: &str) -> bool {
        let line = line.replace("ID", CLIENT);
        let words: Vec<_> = line.split(' ').collect();
        let seen = words[2..].iter().map(|word| word.as_bytes().to_vec()).collect();
        let found = Foreign {
            kind: ForeignKind::Value(words[0].into()),
            what: String::new(),
            value: Vec::new(),
            left: None,
            seen,
        };
        certainty(&Key::parse(words[1]).unwrap(), &found) != Certainty::MayBeData
    }

    #[test]
    fn a_librarys_own_name_or_structure_makes_a_lock() {
        for line in [
            "string cache:framework/schedule-3f9a x",
            "string lock:mail AAAAAAAAAAAAAAAAAAAAAAAA",
            "string job-lock:default:mail ADDED:2026-01-01T00:00:00Z@db1",
            "hash k ID:7 1",
            "hash k ID:-7 2 ID:8 1 mode read",
            "hash k ID:7:write 1 mode write",
            "hash k a ID:7 a:ID:7:expire_time 9 a:ID:7:lock_count 1",
            "hash ns:uniquejobs:ab:LOCKED 0123456789abcdef01234567 1",
            "zset k __write__ x",
        ] {
            assert!(is_lock(line), "{line}");
        }
        for line in [
            "string lock:account:7 1",
            "string k ID",
            "string qo_settings dark",
            "hash coupon:7:GRABBED alice 1",
            "hash order:42:LOCKED 507f1f77bcf86cd799439011 1",
            "hash k ID:name alice",
            "hash k ID:7 1 total 1",
            "hash k ID:7 alice",
            "hash k mode read",
            "hash k user:lock_count 3",
            "zset k AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
            "list k",
        ] {
            assert!(!is_lock(line), "{line}");
        }
    }

    proptest! {
        #[test]
        fn no_value_makes_a_lock(value in "[0-9]{1,12}|[0-9a-f]{32,40}|[A-Za-z0-9+=_-]{16,44}|ADDED:.{0,9}@.{0,9}") {
            let what = of_string(&Key::parse("session:7").unwrap(), value.as_bytes());
            prop_assert!(what.starts_with("another program's") && !what.contains("lock"), "{what}");
        }

        #[test]
        fn no_description_has_the_token(start in "(ADDED:.{0,9}@.{0,9}:|.{0,9})", token in "[0-9a-f]{32}") {
            let value = start + &token;
            prop_assert!(!of_string(&Key::parse("job-lock:k").unwrap(), value.as_bytes()).contains(&token));
        }
    }
}
