//! Decides which keys a waiter inspects to find a deadlock, and when it is sure of one. No I/O.
//!
//! A *look* begins with the keys that the waiter keeps, and goes on to the keys that their waiters keep. Keys are read
//! one after another, and a dead waiter stays in its queue for a while. So a deadlock counts only once a later look has
//! found the same waiters, and each has proved to be alive.

use std::collections::{BTreeMap, HashSet};
use std::mem;
use std::time::Duration;

use super::{CycleCertainty, KeyWait, Knot, keys_kept_by};
use crate::claim::{ClaimId, Entry};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::{Features, KeyStatus, StoreError, StoreResult};
use crate::timing;

/// The pause between two looks is a quarter of the wait so far, within these bounds. The first also spares a short wait
/// any request.
const LEAST_PAUSE: Duration = Duration::from_millis(900);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// How far a waiter's expiry must move to show a refresh. The local store's times vary by a rounding error.
const LEAST_REFRESH: Duration = Duration::from_millis(100);

/// The search for a deadlock on behalf of one waiter.
pub(in crate::lock) struct CycleWatch {
    own: ClaimId,
    kept: Vec<Key>,
    /// Whether a waiter's expiry shows its refreshes. Otherwise a dead waiter stays queued for its ttl.
    shows_refreshes: bool,
    queued_at: Option<BootInstant>,
    looked_at: Option<BootInstant>,
    /// The keys that the present look has yet to read.
    unread: Vec<Key>,
    read: BTreeMap<Key, KeyStatus>,
    /// The keys that this login may not read.
    refused: HashSet<Key>,
    suspicion: Option<Suspicion>,
    /// Whether the watch has reported a possible cycle, which it does once.
    has_named: bool,
}

/// The waiters of a deadlock, as the first look that found it saw them.
struct Suspicion {
    since: BootInstant,
    certainty: CycleCertainty,
    waiters: BTreeMap<ClaimId, Entry>,
}

impl CycleWatch {
    /// Creates the watch of the claim `own` on `key`. `None` if the claim would never be chosen to give up, or if the
    /// store does not show its waiters.
    pub(in crate::lock) fn of(
        own: ClaimId,
        key: &Key,
        metadata: &str,
        features: impl FnOnce() -> Features,
    ) -> Option<Self> {
        let kept = keys_kept_by(metadata);
        let features = kept.iter().any(|kept| kept > key).then(features)?;
        features.ordered.then(|| Self {
            own,
            kept,
            shows_refreshes: features.grant_window,
            queued_at: None,
            looked_at: None,
            unread: Vec::new(),
            read: BTreeMap::new(),
            refused: HashSet::new(),
            suspicion: None,
            has_named: false,
        })
    }

    /// Notes that the store has confirmed the claim's place in the queue, and begins a look if one is due.
    pub(in crate::lock) fn on_queued(&mut self, now: BootInstant) {
        let queued_at = *self.queued_at.get_or_insert(now);
        let usual = (now.since(queued_at) / 4).clamp(LEAST_PAUSE, LONGEST_PAUSE);
        let pause = if self.suspicion.is_some() { LEAST_PAUSE } else { usual };
        if self.unread.is_empty() && now.since(self.looked_at.unwrap_or(queued_at)) >= pause {
            self.looked_at = Some(now);
            self.read.clear();
            self.plan(self.kept.clone());
        }
    }

    fn plan(&mut self, keys: Vec<Key>) {
        for key in keys {
            if !self.read.contains_key(&key) && !self.unread.contains(&key) && !self.refused.contains(&key) {
                self.unread.push(key);
            }
        }
    }

    /// The key to inspect next, during a look.
    pub(in crate::lock) fn next_key(&self) -> Option<&Key> {
        self.unread.last()
    }

    /// Takes the status of [`Self::next_key`]. Returns a certain cycle if the claim must give up, and at most once a
    /// possible one.
    pub(in crate::lock) fn on_read(
        &mut self,
        status: StoreResult<KeyStatus>,
        now: BootInstant,
    ) -> Option<(CycleCertainty, Vec<KeyWait>)> {
        let key = self.unread.pop()?;
        match status {
            Ok(status) => {
                let keys = status.queue.iter().flat_map(|waiter| keys_kept_by(&waiter.metadata)).collect();
                self.read.insert(key, status);
                self.plan(keys);
            }
            Err(StoreError { kind: Refused | Config, .. }) => _ = self.refused.insert(key),
            Err(_) => {
                self.unread.clear();
                return None;
            }
        }
        if self.unread.is_empty() { self.conclude(now) } else { None }
    }

    /// The cycle that this claim has to report. Of a certain deadlock, only the waiter that gives up says anything.
    fn knot<'a>(&self, keys: &'a BTreeMap<Key, KeyStatus>) -> Option<(CycleCertainty, Knot<'a>)> {
        match Knot::around(self.own, keys, CycleCertainty::Certain) {
            Some(knot) => (knot.loser() == Some(self.own)).then_some((CycleCertainty::Certain, knot)),
            None if self.has_named => None,
            None => Some((CycleCertainty::Possible, Knot::around(self.own, keys, CycleCertainty::Possible)?)),
        }
    }

    fn conclude(&mut self, now: BootInstant) -> Option<(CycleCertainty, Vec<KeyWait>)> {
        let keys = mem::take(&mut self.read);
        let earlier = self.suspicion.take();
        let (certainty, knot) = self.knot(&keys)?;
        let waiters: BTreeMap<_, _> = knot.waiters.iter().map(|it| (it.entry().id, it.entry().clone())).collect();
        let is_same = |earlier: &Suspicion| earlier.certainty == certainty && earlier.waiters.keys().eq(waiters.keys());
        let Some(earlier) = earlier.filter(is_same) else {
            self.suspicion = Some(Suspicion { since: now, certainty, waiters });
            return None;
        };

        let lasted = self.looked_at?.since(earlier.since);
        let is_alive = |(before, waiter): (&Entry, &Entry)| {
            if self.shows_refreshes {
                waiter.until_ms > before.until_ms.saturating_add(ms(LEAST_REFRESH))
            } else {
                ms(lasted) > waiter.ttl_ms.saturating_add(ms(timing::WINDOW))
            }
        };
        if earlier.waiters.values().zip(waiters.values()).filter(|(it, _)| it.id != self.own).all(is_alive) {
            self.has_named = true;
            return Some((certainty, knot.cycle(self.own)));
        }
        self.suspicion = Some(earlier);
        None
    }
}
