//! Simulates `freeze` and `unfreeze`. They take keys instead of patterns, and each key is frozen on its own.

use super::{Fleet, Progress};
use crate::claim::{Entry, Limit, Owner, metadata};
use crate::clock::ms;
use crate::exit::{Exit, ExitKind};
use crate::job::LogEntry;
use crate::key::Key;
use crate::report::job;
use crate::settings::{FreezeSettings, Patterns, Settings};
use crate::testing::host;
use crate::timing;

fn keys(patterns: &Patterns) -> impl Iterator<Item = Key> {
    patterns.given().iter().map(|key| Key::parse(key).unwrap())
}

impl Fleet {
    pub(super) fn freeze(&mut self, host: &str, freeze: &FreezeSettings) -> Progress {
        let label = freeze.reason.clone();
        let owner = Owner { host: Some(host.into()), label, acquired: true, freeze: true, ..Owner::default() };
        let length_ms = ms(freeze.length);
        let mut progress = Progress::Exited(0);

        for key in keys(&freeze.patterns) {
            let claim = self.freeze_claim(&owner);
            if let Some(held) = self.freeze_of(&key) {
                let until_ms = held.until_ms.max(self.now_ms() + length_ms);
                self.hold_frozen(&key, Entry { metadata: claim.metadata, ..held }, until_ms);
            } else if self.store.status(&key).is_unknown() {
                self.hold_frozen(&key, claim, self.now_ms() + length_ms);
            } else {
                self.waiting_freezes.insert(claim.id, length_ms);
                self.store.with_key(&key, |stored| stored.queue.push(claim));
                progress = Progress::Waiting;
            }
        }
        progress
    }

    pub(super) fn unfreeze(&mut self, settings: &Settings, patterns: &Patterns) -> Exit {
        for key in keys(patterns) {
            let held = self.freeze_of(&key).expect("a frozen key");
            self.hold_frozen(&key, held, self.now_ms());
            for line in job::owed(key.as_str(), &self.store.log(&key), &settings.audit.configured(&key)) {
                host::capture(&(line + "\n"));
            }
        }
        ExitKind::Ok.exit()
    }

    /// Freezes `key`, which no run may hold, until `until_ms`. If it is frozen, moves the end of that freeze.
    pub(in crate::scenarios) fn freeze_until(&mut self, key: &Key, until_ms: u64) {
        let claim = self.freeze_claim(&Owner { pid: Some(1), acquired: true, freeze: true, ..Owner::default() });
        self.hold_frozen(key, self.freeze_of(key).unwrap_or(claim), until_ms);
    }

    /// Completes each freeze that is first in the queue of a free key.
    pub(super) fn grant_freezes(&mut self) {
        let keys: Vec<_> = self.store.contents().keys.keys().cloned().collect();
        for key in keys {
            let status = self.store.status(&key);
            let Some(first) = status.queue.first().filter(|_| status.is_free()) else { continue };
            let Some(length_ms) = self.waiting_freezes.remove(&first.id) else { continue };
            self.hold_frozen(&key, Entry { since_ms: status.now_ms, ..first.clone() }, status.now_ms + length_ms);
        }
    }

    /// The claim of a freeze that has just begun. Its short lease shows that it still waits.
    fn freeze_claim(&mut self, owner: &Owner) -> Entry {
        let (id, now_ms) = (self.next_id(), self.now_ms());
        let ttl_ms = ms(timing::LONGEST_UNFINISHED_FREEZE);
        Entry {
            id,
            limit: Limit::EXCLUSIVE,
            process: false,
            token: 1,
            since_ms: now_ms,
            until_ms: now_ms + ttl_ms,
            ttl_ms,
            metadata: owner.to_members(),
        }
    }

    fn freeze_of(&self, key: &Key) -> Option<Entry> {
        self.store.status(key).holders.into_iter().find(|holder| metadata::is_freeze(&holder.metadata))
    }

    /// Makes the `claim` of a freeze hold `key` until `until_ms`, and logs that.
    fn hold_frozen(&mut self, key: &Key, claim: Entry, until_ms: u64) {
        let left_ms = until_ms - self.now_ms();
        self.store.remove(key, claim.id);
        self.store.write(key, LogEntry::frozen(claim.id, claim.metadata.clone(), left_ms), true);
        if left_ms > 0 {
            self.store.with_key(key, |stored| stored.holders.push(Entry { until_ms, ttl_ms: left_ms, ..claim }));
        }
    }
}
