//! What a library's own release does besides deleting its key, and which further keys belong to its lock. No I/O.

use std::time::Duration;

use super::{HashLock, JOB_ID_LENGTH, SIDEKIQ, is_hex, is_number, is_sidekiq_digest, is_uuid, pairs};
use crate::key::Key;
use crate::store::Foreign;

/// The sorted sets in which sidekiq-unique-jobs lists its locks, whatever their prefix.
const SIDEKIQ_INDEXES: [&str; 2] = ["uniquejobs:digests", "uniquejobs:expiring_digests"];
const UNIX_TIME_DIGITS: usize = 10;
const PERMITS_ARE_LOST: &str = "if it was a semaphore, its program must set up the permits again";

/// A step that wakes a library's waiters after its key is deleted. No step changes a key that exists, so a step may
/// follow from a guess.
pub(in crate::store::redis) enum FollowUp {
    /// Publish `message` on each channel.
    Publish { channels: Vec<String>, message: String },
    /// Wake Redisson's waiters on `channel`. If the lock is fair, they are in the list `queue`, and have own channels.
    Redisson { channel: String, queue: String },
    /// Create the `list` on which waiters sleep, with an element that expires after `lasts`. With `only_if_free`, do so
    /// only if the lock is not held again, since a waiter that is woken in vain gives up.
    Signal { list: Key, lasts: Duration, only_if_free: bool },
    /// rlock cannot complete the release, and prints this warning instead.
    Unsupported(&'static str),
}

impl FollowUp {
    /// Returns the steps to take after `removed` was deleted from `key`. Empty for libraries whose waiters poll.
    pub(in crate::store::redis) fn after(key: &Key, removed: &Foreign) -> Vec<Self> {
        match removed.kind.name() {
            "hash" => Self::after_hash(key, removed).into_iter().collect(),
            "string" => Self::after_string(key.as_str(), &removed.value),
            _ => Vec::new(),
        }
    }

    fn after_hash(key: &Key, removed: &Foreign) -> Option<Self> {
        if let Some(digest) = sidekiq_digest(key, removed) {
            let list = Key::parse(&format!("{digest}:QUEUED")).ok()?;
            // The element counts against the lock's limit, and so may keep new jobs out for as long as it lasts.
            return Some(Self::Signal { list, lasts: Duration::from_millis(100), only_if_free: true });
        }
        // The name under which redis-semaphore keeps the permits that are in use.
        if key.as_str().ends_with(":GRABBED") {
            return Some(Self::Unsupported(PERMITS_ARE_LOST));
        }
        let content: Vec<_> = removed.seen.iter().map(Vec::as_slice).collect();
        let tagged = tagged(key);
        Some(match HashLock::of(key, &pairs(&content))? {
            HashLock::Redisson { .. } | HashLock::RedissonMulti => Self::Redisson {
                channel: format!("redisson_lock__channel:{tagged}"),
                queue: format!("redisson_lock_queue:{tagged}"),
            },
            // The message "1" wakes all waiters of a Redisson process, since several readers may proceed.
            HashLock::RedissonReadWrite { .. } => {
                Self::Publish { channels: vec![format!("redisson_rwlock:{tagged}")], message: "1".into() }
            }
            HashLock::Sidekiq { .. } => return None,
        })
    }

    /// Returns the release steps of every library that could have written this string.
    fn after_string(name: &str, value: &[u8]) -> Vec<Self> {
        let limits = [
            (is_sidekiq_digest(name, value), "the lock itself is the key that ends in :LOCKED, so remove that too"),
            (name.starts_with("rueidislock:"), "rueidislock has several keys for one lock, so remove the others too"),
            (may_count_permits(name, value), PERMITS_ARE_LOST),
        ];
        let mut all: Vec<_> =
            limits.into_iter().filter(|(fits, _)| *fits).map(|(_, text)| Self::Unsupported(text)).collect();
        // The list of python-redis-lock.
        let list = name.strip_prefix("lock:").and_then(|rest| Key::parse(&format!("lock-signal:{rest}")).ok());
        all.extend(list.map(|list| Self::Signal { list, lasts: Duration::from_secs(1), only_if_free: false }));
        if str::from_utf8(value).is_ok_and(is_uuid) {
            all.push(Self::Publish { channels: spring_channels(name), message: name.into() });
        }
        all
    }
}

/// Whether this string is a number that is neither a Unix time nor `BullMQ`'s.
fn may_count_permits(name: &str, value: &[u8]) -> bool {
    is_number(value) && value.len() < UNIX_TIME_DIGITS && !name.starts_with("bull:")
}

/// What shows that a further key belongs to a lock, and so may be removed with it.
#[derive(Clone)]
pub(in crate::store::redis) enum Evidence {
    /// The key is a string with one of these values.
    Value(Vec<Vec<u8>>),
    /// The key is a sorted set with this member. Only the member belongs to the lock.
    Member(String),
    /// The key is a list in which jobs wait for the lock. They may be alive, so it is never removed.
    Queue,
    /// Only the key's name fits, so it is never removed.
    None,
}

/// Returns the further keys that the library of the lock `found` at `key` may keep for it.
pub(in crate::store::redis) fn related(key: &Key, found: &Foreign) -> Vec<(Key, Evidence)> {
    let mut names = Vec::new();
    if let Some(digest) = sidekiq_digest(key, found) {
        names.push((digest.into(), Evidence::Value(found.seen.iter().step_by(2).cloned().collect())));
        names.extend(SIDEKIQ_INDEXES.map(|index| (index.into(), Evidence::Member(digest.into()))));
        names.extend([":INFO", ":PRIMED"].map(|end| (format!("{digest}{end}"), Evidence::None)));
        names.push((format!("{digest}:QUEUED"), Evidence::Queue));
    } else if found.kind.name() == "string" && is_sidekiq_digest(key.as_str(), &found.value) {
        names.push((format!("{key}:QUEUED"), Evidence::Queue));
    }
    for follow_up in FollowUp::after(key, found) {
        match follow_up {
            FollowUp::Signal { list, .. } => names.push((list.to_string(), Evidence::None)),
            FollowUp::Redisson { queue, .. } => {
                let others = ["timeout", "token"].map(|part| format!("redisson_lock_{part}:{}", tagged(key)));
                names.extend([queue].into_iter().chain(others).map(|name| (name, Evidence::None)));
            }
            FollowUp::Publish { .. } | FollowUp::Unsupported(_) => {}
        }
    }
    // The queue of sidekiq-unique-jobs is also its list for wake-ups.
    names.dedup_by(|later, earlier| later.0 == earlier.0);
    names.into_iter().filter_map(|(name, evidence)| Some((Key::parse(&name).ok()?, evidence))).collect()
}

/// If `found` may be a lock of sidekiq-unique-jobs, returns its key without `:LOCKED`. An application can choose the
/// prefix, which the library follows with a hash of the job.
fn sidekiq_digest<'a>(key: &'a Key, found: &Foreign) -> Option<&'a str> {
    if found.kind.name() != "hash" {
        return None;
    }
    let digest = key.as_str().strip_suffix(":LOCKED")?;
    let hash = digest.strip_suffix(":RUN").unwrap_or(digest).rsplit(':').next()?.as_bytes();
    let has_job = found.seen.first()?.len() == JOB_ID_LENGTH;
    (digest.contains(SIDEKIQ) || has_job && (is_hex(hash, 32) || is_hex(hash, 64))).then_some(digest)
}

/// Returns `key` as Redisson writes it into the names of a lock's other keys.
fn tagged(key: &Key) -> String {
    if key.hash_tag().is_some() { key.to_string() } else { format!("{{{key}}}") }
}

/// Returns every unlock channel that old or new Spring versions may use for the key `name`. Spring's registry name may
/// end at any colon of the key.
fn spring_channels(name: &str) -> Vec<String> {
    let registries = name.match_indices(':').map(|(at, _)| &name[..at]);
    registries.flat_map(|registry| [format!("{registry}-channel"), format!("{registry}-channel:{name}")]).collect()
}
