//! Reads the status of one key, or of all that match a pattern.

use std::time::Duration;

use super::client::key_dir::{DirAccess, KeyDir, key_in, name_of};
use super::layout::newer::NewerState;
use super::layout::{Decoded, queue};
use super::{Local, builds, history, lasting};
use crate::claim::{Entry, State};
use crate::clock::{self, BootInstant};
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::{Found, KeyStatus, Obstacle, StoreError, StoreResult, Visit, glob};
use crate::{text, timing};

impl Local {
    pub(super) fn key_status(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.root = None;
        self.restore_freeze(key, deadline)?;
        let found = self.retry_if_empty(deadline, |store| store.inspect_dir(&name_of(key), Some(key), deadline))?;
        let status =
            found.map_or_else(|| KeyStatus { now_ms: clock::wall_ms(), ..KeyStatus::default() }, |(_, status)| status);
        Ok(KeyStatus { whose: Some(self.url.whose()), ..status })
    }

    pub(super) fn search_keys(&mut self, pattern: Option<&str>, step: Duration, each: Visit<'_>) -> StoreResult<()> {
        self.root = None;
        self.restore_freezes(pattern, step);
        let mut names = KeyDir::names(self.root(false)?.as_deref(), &self.url)?;
        // A damaged or stuck key must not fail a search for others.
        names.retain(|name| key_in(name).is_none_or(|key| glob::selects(pattern, &key)));
        let all = names.len() as u64;
        for (name, searched) in names.into_iter().zip(0..) {
            if !each(Found::Progress(searched, Some(all))) {
                break;
            }
            let deadline = BootInstant::now() + step;
            let found = match self.retry_if_empty(deadline, |store| store.inspect_dir(&name, None, deadline)) {
                Ok(Some((key, status))) if !status.is_unknown() && glob::selects(pattern, &key) => {
                    Key::parse(&key).ok().map(|key| Found::Key(key, status))
                }
                Ok(_) => None,
                Err(StoreError { kind: Config, text: why, .. }) => history::damaged(&self.url, &name, pattern, why),
                Err(error) => return Err(error),
            };
            let Some(found) = found else { continue };
            if !each(found) {
                break;
            }
        }
        Ok(())
    }

    /// The holders in the state file of `key`, even if their leases have expired, and whether each is known to be dead.
    /// A live one that is lasting keeps its distant expiry.
    pub(super) fn stored_holders(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<(Entry, bool)>> {
        self.restore_freeze(key, deadline)?;
        let host = self.host()?;
        let Some(key_dir) = self.lock(&name_of(key), DirAccess::Read, deadline)? else { return Ok(Vec::new()) };
        let (state_file, fifos) = self.read(&key_dir, DirAccess::Read)?;
        let Decoded::Known(saved) = self.decode(&key_dir, &state_file, Some(key), &fifos)? else {
            return Err(self.url.config(format!("a newer rlock has `{key}`")));
        };
        let store_ms = saved.now_us(&host) / 1000;
        let mut holders = saved.state.holders;
        lasting::expire_unseen(&mut holders, &fifos, store_ms);
        let is_dead = |held: &Entry| held.process && fifos.is_dead(held.id);
        holders.iter_mut().filter(|held| is_dead(held)).for_each(|held| _ = lasting::make_timed(held));
        to_wall_clock(&mut holders, store_ms, clock::wall_ms());
        Ok(holders.iter().map(|held| (held.clone(), is_dead(held))).collect())
    }

    pub(super) fn has_damaged_state_file(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<bool> {
        let Some(key_dir) = self.lock(&name_of(key), DirAccess::Read, deadline)? else { return Ok(false) };
        let (state_file, fifos) = self.read(&key_dir, DirAccess::Read)?;
        Ok(self.decode_unless_damaged(&key_dir, &state_file, Some(key), &fifos, None)?.is_err())
    }

    pub(super) fn highest_build(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Option<Obstacle>> {
        let host = self.host()?;
        let name = name_of(key);
        let mut highest = self.synced_build(key, deadline)?;
        let mut store_ms = clock::wall_ms();
        if let Some(key_dir) = self.lock(&name, DirAccess::Read, deadline)? {
            let (state_file, fifos) = self.read(&key_dir, DirAccess::Read)?;
            let Decoded::Known(saved) = self.decode(&key_dir, &state_file, Some(key), &fifos)? else { return Ok(None) };
            store_ms = saved.now_us(&host) / 1000;
            highest = builds::later(highest, saved.memory.highest);
        }
        Ok(highest.map(|highest| {
            let age = Duration::from_millis(store_ms.saturating_sub(highest.at_ms));
            Obstacle::Build(highest.metadata, Some(timing::BUILD_KEPT_FOR.saturating_sub(age)))
        }))
    }

    /// The key stored in directory `name` and its state; `None` if there is no such directory.
    pub(super) fn inspect_dir(
        &mut self,
        name: &str,
        key: Option<&Key>,
        deadline: BootInstant,
    ) -> StoreResult<Option<(String, KeyStatus)>> {
        let host = self.host()?;
        let Some(key_dir) = self.lock(name, DirAccess::Read, deadline)? else { return Ok(None) };
        let (state_file, fifos) = self.read(&key_dir, DirAccess::Read)?;
        let mut saved = match self.decode(&key_dir, &state_file, key, &fifos)? {
            Decoded::Known(saved) => saved,
            Decoded::Foreign(NewerState { key, token, foreign }) => {
                let status = KeyStatus {
                    last_token: token,
                    foreign: Some(foreign),
                    now_ms: clock::wall_ms(),
                    ..KeyStatus::default()
                };
                return Ok(Some((key.or_else(|| text::decode(name)).unwrap_or_else(|| name.to_owned()), status)));
            }
        };
        drop(state_file);

        queue::load_all(&key_dir, &mut saved).map_err(self.url.cannot("read the queue"))?;
        let store_ms = saved.now_us(&host) / 1000;
        let now_ms = clock::wall_ms();
        drop(key_dir);

        let State { last_token: token, mut holders, mut queue, tombstones } = saved.state;
        lasting::expire_unseen(&mut holders, &fifos, store_ms);
        for entries in [&mut holders, &mut queue] {
            entries.retain(|entry| entry.until_ms > store_ms && !(entry.process && fifos.is_dead(entry.id)));
            for_display(entries, store_ms, now_ms);
        }
        let revocations = tombstones
            .iter()
            .filter(|tombstone| tombstone.revoked && tombstone.until_ms > store_ms)
            .map(|tombstone| tombstone.id);
        let revoked = revocations.filter(|id| holders.iter().any(|held| held.id == *id)).collect();
        Ok(Some((saved.key, KeyStatus { holders, queue, revoked, last_token: token, now_ms, ..KeyStatus::default() })))
    }
}

/// Gives `entries` their real times, by the wall clock.
pub(super) fn for_display(entries: &mut [Entry], store_ms: u64, wall_ms: u64) {
    for entry in &mut *entries {
        lasting::make_timed(entry);
    }
    to_wall_clock(entries, store_ms, wall_ms);
}

/// Converts store times, given both clocks at one instant: they differ once the wall clock has been set.
pub(super) fn to_wall_clock(entries: &mut [Entry], store_ms: u64, wall_ms: u64) {
    for ms in entries.iter_mut().flat_map(|entry| [&mut entry.since_ms, &mut entry.until_ms]) {
        *ms = wall_ms.saturating_add(*ms).saturating_sub(store_ms);
    }
}
