//! What a library's own release does besides deleting its key. No I/O.

use super::{HashLock, NUMBER, by_format, is_sidekiq_digest, is_uuid};
use crate::key::Key;
use crate::store::Foreign;

/// A step of a library's release after its key is deleted. Every step is harmless if the lock is held again by then.
pub(in crate::store::redis) enum FollowUp {
    /// Publish `message` on each channel.
    Publish { channels: Vec<String>, message: String },
    /// Wake Redisson's waiters on `channel`. If the lock is fair, they are in the list `queue`, and have own channels.
    Redisson { channel: String, queue: String },
    /// Push to the list on which the waiters of python-redis-lock sleep.
    Signal(Key),
    /// Remove the other keys of this digest of sidekiq-unique-jobs, and wake its next job.
    Sidekiq(String),
    /// rlock cannot complete the release, and prints this warning instead.
    Unsupported(&'static str),
}

const PERMITS_ARE_LOST: &str = "if it was a semaphore, its program must set up the permits again";

impl FollowUp {
    /// Returns the steps to take after `removed` was deleted from `key`. Empty for libraries whose waiters poll.
    pub(in crate::store::redis) fn after(key: &Key, removed: &Foreign) -> Vec<Self> {
        match removed.kind.as_str() {
            "hash" => Self::after_hash(key, &removed.seen).into_iter().collect(),
            "string" => Self::after_string(key.as_str(), &removed.value),
            _ => Vec::new(),
        }
    }

    fn after_hash(key: &Key, content: &[Vec<u8>]) -> Option<Self> {
        let pairs: Vec<_> = content.chunks_exact(2).map(|pair| (&pair[0][..], &pair[1][..])).collect();
        let tagged = if key.hash_tag().is_some() { key.to_string() } else { format!("{{{key}}}") };
        Some(match HashLock::of(key, &pairs)? {
            HashLock::Redisson { .. } | HashLock::RedissonMulti => Self::Redisson {
                channel: format!("redisson_lock__channel:{tagged}"),
                queue: format!("redisson_lock_queue:{tagged}"),
            },
            // The message "1" wakes all waiters of a Redisson process, since several readers may proceed.
            HashLock::RedissonReadWrite { .. } => {
                Self::Publish { channels: vec![format!("redisson_rwlock:{tagged}")], message: "1".into() }
            }
            HashLock::Sidekiq { digest, .. } => Self::Sidekiq(digest.into()),
            HashLock::RedisSemaphore => Self::Unsupported(PERMITS_ARE_LOST),
        })
    }

    /// Returns the release steps of every library that could have written this string.
    fn after_string(name: &str, value: &[u8]) -> Vec<Self> {
        let limits = [
            (is_sidekiq_digest(name, value), "the lock itself is the key that ends in :LOCKED, so remove that too"),
            (name.starts_with("rueidislock:"), "rueidislock has several keys for one lock, so remove the others too"),
            (by_format(value) == NUMBER, PERMITS_ARE_LOST),
        ];
        let mut all: Vec<_> =
            limits.into_iter().filter(|(fits, _)| *fits).map(|(_, text)| Self::Unsupported(text)).collect();
        let signal = name.strip_prefix("lock:").and_then(|rest| Key::parse(&format!("lock-signal:{rest}")).ok());
        all.extend(signal.map(Self::Signal));
        if str::from_utf8(value).is_ok_and(is_uuid) {
            all.push(Self::Publish { channels: spring_channels(name), message: name.into() });
        }
        all
    }
}

/// Returns every unlock channel that old or new Spring versions may use for the key `name`. Spring's registry name may
/// end at any colon of the key.
fn spring_channels(name: &str) -> Vec<String> {
    let registries = name.match_indices(':').map(|(at, _)| &name[..at]);
    registries.flat_map(|registry| [format!("{registry}-channel"), format!("{registry}-channel:{name}")]).collect()
}
