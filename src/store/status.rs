//! The state of a key, as a store reports it.

use std::time::Duration;

use super::{StoreResult, policy};
use crate::claim::freeze::{Freeze, FreezeList};
use crate::claim::{ClaimId, Entry};
use crate::job::LogEntry;

/// How sure a store is that another program's value is a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Certainty {
    /// The value is rlock's own, or takes part in the store's protocol for locks.
    #[default]
    Known,
    /// The value has the name or the structure of a library's lock.
    Recognised,
    MayBeData,
}

/// Who holds a key and who waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyStatus {
    /// The holders whose leases have not expired.
    pub holders: Vec<Entry>,
    /// The number of holders that are not listed in `holders`.
    pub more: usize,
    /// The waiters whose heartbeats have not expired, oldest first.
    pub queue: Vec<Entry>,
    /// Whether waiters race for the key, so that the queue is empty however many there are.
    pub is_unordered: bool,
    /// The number of waiters, in a store that can count but not list them.
    pub unlisted_waiters: Option<usize>,
    /// The revoked claims among holders and waiters.
    pub revoked: Vec<ClaimId>,
    /// The log's entry on who revoked the caller's own claim. No store sets it.
    pub revocation: Option<Box<LogEntry>>,
    /// The key's last token, or 0 if unknown.
    pub last_token: u64,
    /// Another program's lock on the key. Where programs can share a key, it may stand beside holders.
    pub foreign: Option<Foreign>,
    /// How sure the store is that `foreign` is a lock.
    pub certainty: Certainty,
    /// Other programs' waiters, oldest first: the position among all waiters, from 1, and a description.
    pub foreign_queue: Vec<(usize, String)>,
    /// Store-specific details for `inspect -v`: a name of at most 7 letters, and a text.
    pub facts: Vec<(String, String)>,
    /// The store's clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// How far [`Self::at`] has advanced that clock since the store's report.
    pub age_ms: u64,
    /// Whose keys these are, if the store keeps them per user: "root's directory /run/rlock".
    pub whose: Option<String>,
    /// The name and the view of each server, if the store is a quorum.
    pub servers: Vec<(String, StoreResult<KeyStatus>)>,
}

impl KeyStatus {
    /// Returns this status advanced to a later `now_ms` of the store's clock, with the same holders.
    #[must_use]
    pub fn at(&self, now_ms: u64) -> Self {
        let passed_ms = now_ms.saturating_sub(self.now_ms);
        let mut later = Self { now_ms, age_ms: self.age_ms + passed_ms, ..self.clone() };
        if let Some(Foreign { left: Some(left), .. }) = &mut later.foreign {
            *left = left.saturating_sub(Duration::from_millis(passed_ms));
        }
        later
    }

    /// Time until the key's last lease expires; `None` if it is free or never expires.
    pub fn left(&self) -> Option<Duration> {
        let last =
            self.holders.iter().map(|held| Duration::from_millis(held.until_ms.saturating_sub(self.now_ms))).max();
        self.foreign.as_ref().map_or(last, |foreign| foreign.left.and(foreign.left.max(last)))
    }

    /// Removes and returns `foreign` if it stands for a wait for lost holders, rather than another program's lock.
    pub(crate) fn take_recovery(&mut self) -> Option<Foreign> {
        self.foreign.take_if(|found| found.kind == ForeignKind::Recovery)
    }

    pub(crate) fn holder(&self, id: ClaimId) -> Option<&Entry> {
        self.holders.iter().find(|held| held.id == id)
    }

    pub(crate) fn holder_ids(&self) -> Vec<ClaimId> {
        self.holders.iter().map(|held| held.id).collect()
    }

    /// Whether nobody holds the key.
    pub fn is_free(&self) -> bool {
        self.holders.is_empty() && self.foreign.is_none()
    }

    /// The freezes that hold the key, and then those in its queue.
    pub(crate) fn freezes(&self) -> Vec<Freeze> {
        self.holders.iter().chain(&self.queue).flat_map(|claim| FreezeList::of(claim, self.now_ms).all).collect()
    }

    /// Whether a freeze holds the key or waits for it.
    pub(crate) fn has_freeze(&self) -> bool {
        self.holders.iter().chain(&self.queue).any(Entry::is_freeze)
    }

    /// Whether the key is held by freezes that all still wait for other keys.
    pub(crate) fn is_freeze_unfinished(&self) -> bool {
        let mut lists = self.holders.iter().map(|held| FreezeList::of(held, self.now_ms));
        lists.any(|freezes| !freezes.all.is_empty() && freezes.longest().is_none())
    }

    /// Whether a holder whose run has not ended is older than `most`. Another program's lock has no known age, so it
    /// counts only if it never expires. A freeze is meant to be long.
    pub fn is_held_longer_than(&self, most: Duration) -> bool {
        let age = |held: &Entry| Duration::from_millis(self.now_ms.saturating_sub(held.since_ms));
        self.holders.iter().any(|held| age(held) > most && !policy::has_ended(held) && !held.is_freeze())
            || self.foreign.as_ref().is_some_and(|foreign| foreign.left.is_none())
    }

    /// Whether the key has neither a holder nor a waiter.
    pub fn is_unknown(&self) -> bool {
        self.is_free() && self.queue.is_empty()
    }
}

/// A condition other than a lock that delays or refuses runs on a key.
pub enum Obstacle {
    /// The server has just started or been promoted, and grants nothing new for this much longer.
    Grace(Duration),
    /// A recovery grace of this length will begin with the next request.
    PendingGrace(Duration),
    /// Restarted servers keep a majority of the quorum from voting for this much longer.
    SitOut(Duration),
    /// The metadata of the highest build that has held the key, and how much longer it is kept (`None`: for ever).
    Build(String, Option<Duration>),
    /// The server is a replica.
    Replica,
}

/// How a claim ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    /// `rlock release` has ended the claim.
    Released,
    /// The claim's lease expired.
    Expired {
        /// Whether the key was afterwards granted to a conflicting claim.
        was_overtaken: bool,
    },
    /// The store has no trace of how the claim ended, most likely because of a later grant.
    Untraced,
}

/// A value that another program, or a newer rlock, has stored at the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    pub kind: ForeignKind,
    /// A description: "another program's string", "a newer rlock's lock".
    pub what: String,
    /// The part of the value to display, unescaped; empty if it was not read.
    pub value: Vec<u8>,
    /// Time until the value expires; `None` if it never does.
    pub left: Option<Duration>,
    /// A snapshot that the store compares before removing the value; empty if the value cannot be removed.
    pub seen: Vec<Vec<u8>>,
}

/// What blocks a key in place of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForeignKind {
    /// A stored value, with its type in the store: `string`, `hash`, `list`, …
    Value(String),
    /// A lock delay that the store itself imposes, and that nobody can renew.
    Delay,
    /// The store's wait for lost holders to reclaim the key.
    Recovery,
}

impl ForeignKind {
    /// The word in messages and in JSON.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Value(name) => name,
            Self::Delay => "delay",
            Self::Recovery => "recovery",
        }
    }
}

impl Foreign {
    /// Returns a placeholder for the unknown holders of a key whose state file cannot be read.
    pub(crate) fn damaged_state_file() -> Self {
        let what = "a damaged record".into();
        Self { kind: ForeignKind::Value("record".into()), what, value: Vec::new(), left: None, seen: vec![Vec::new()] }
    }
}

impl Obstacle {
    /// Returns the metadata of the highest build, or `None` for any other obstacle.
    pub(super) fn into_build(self) -> Option<String> {
        if let Self::Build(metadata, _) = self { Some(metadata) } else { None }
    }
}
