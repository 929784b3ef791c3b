//! What other programs, operators and eviction do to a key: as commands for the server, and as a change to the model.

use crate::store::redis::layout;
use kit::Random;
use redis::Cmd;

use crate::claim::{ClaimId, Entry, Limit, MANY_TOMBSTONES, State, Tombstone};
use crate::key::Key;

/// Represents another program's value among the model's holders.
pub(crate) const FOREIGN: ClaimId = ClaimId::from_bits(u128::MAX);
/// The expiry of a value without a TTL.
pub(crate) const NEVER: u64 = 1 << 53;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Interference {
    Delete,
    /// Takes a free key until this instant, in milliseconds.
    SetIfFree(u64),
    /// Overwrites the key, with this expiry.
    Set(u64),
    /// Replaces the key with a hash.
    Hash,
    /// Other claims leave nearly [`MANY_TOMBSTONES`] tombstones, with this expiry.
    Tombstones(u64),
    /// Deletes the Redis key that stores this part of the lock, such as `queue`.
    Evict(&'static str),
}

impl Interference {
    pub(crate) fn random(now: u64, rng: &mut Random) -> Self {
        let end = now + rng.pick(&[700, 3000, 20_000]);
        match rng.below(100) {
            0..3 => Self::Tombstones(end),
            3..30 => Self::Delete,
            30..50 => Self::SetIfFree(end),
            50..58 => Self::Set(end),
            58..62 => Self::Set(NEVER),
            62..66 => Self::Hash,
            66..91 => Self::Evict(rng.pick(&["holders", "token", "gone", "index"])),
            _ => Self::Evict(rng.pick(&["queue", "waiters"])),
        }
    }

    pub(crate) fn commands(self, key: &Key, rng: &mut Random) -> Vec<Cmd> {
        let del = Cmd::del(key.as_str());
        let mut set = Cmd::set(key.as_str(), foreign_value(rng));
        match self {
            Self::Delete => vec![del],
            Self::SetIfFree(end) => vec![set.arg("NX").arg("PXAT").arg(end).clone()],
            Self::Set(NEVER) => vec![set],
            Self::Set(end) => vec![set.arg("PXAT").arg(end).clone()],
            Self::Hash => vec![del, Cmd::hset(key.as_str(), "field", 1)],
            Self::Tombstones(end) => {
                let gone = layout::side_key(key, "gone");
                let members: Vec<_> = other_claims().map(|id| (end, id.to_string())).collect();
                let expire = redis::cmd("PEXPIREAT").arg(&gone).arg(end).clone();
                vec![Cmd::del(&gone), Cmd::zadd_multiple(&gone, &members), expire]
            }
            Self::Evict(name) => vec![Cmd::del(layout::side_key(key, name))],
        }
    }

    pub(crate) fn apply(self, State { holders, last_token: token, tombstones, queue }: &mut State) {
        match self {
            Self::Delete => holders.clear(),
            Self::SetIfFree(_) if !holders.is_empty() => {}
            Self::SetIfFree(end) | Self::Set(end) => *holders = vec![foreign(end)],
            Self::Hash => *holders = vec![foreign(NEVER)],
            Self::Tombstones(until_ms) => {
                *tombstones = other_claims().map(|id| Tombstone { id, until_ms, revoked: false }).collect();
            }
            // An exclusive holder is stored in the key itself. Other holders leave only a placeholder there, which now
            // counts as another program's value.
            Self::Evict("holders") if holders.iter().any(|held| held.limit.is_exclusive()) => {}
            Self::Evict("holders") => {
                *holders = Vec::from_iter(holders.iter().map(|it| it.until_ms).max().map(foreign));
            }
            Self::Evict("index") => {}
            Self::Evict("token") => *token = 0,
            Self::Evict("gone") => tombstones.clear(),
            Self::Evict(_) => queue.clear(),
        }
    }
}

fn other_claims() -> impl Iterator<Item = ClaimId> {
    (1..MANY_TOMBSTONES as u128).map(ClaimId::from_bits)
}

fn foreign(until_ms: u64) -> Entry {
    let limit = Limit::EXCLUSIVE;
    let metadata = String::new();
    Entry { id: FOREIGN, limit, process: false, token: 0, since_ms: 0, until_ms, ttl_ms: 0, metadata }
}

/// A value that is not rlock's, often a near miss of an entry.
fn foreign_value(rng: &mut Random) -> String {
    let near = layout::entry_text(&foreign(0));
    match rng.below(8) {
        0 => "x".repeat(layout::LONGEST_VALUE + 1),
        1 => near.replace(r#""rlock":1"#, r#""rlock":2"#),
        2 => near.replace("ffff", "FFFF"),
        3 => near.replace(r#""process":0"#, r#""process":7"#),
        4 => near.replace('}', ""),
        5 => String::new(),
        6 => near.replace('}', &format!(r#","label":"{}"}}"#, "x".repeat(layout::LONGEST_VALUE))),
        _ => "4f2b-another-library".into(),
    }
}
