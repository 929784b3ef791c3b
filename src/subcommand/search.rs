//! Finds keys and reads their logs, with a progress line if that takes long.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::time::Duration;

use super::batches::KeyBatches;
use super::client::{RetryingClient, catch_sigint};
use super::damage::{Damage, why_damaged};
use super::read_ahead::{ReadAhead, logs_at_once};
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::job::History;
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::report::{KeyView, Logger, Notice};
use crate::settings::Patterns;
use crate::store::{Found, KeyStatus, OtherKey, Scope, SearchQuery, bulk, glob};
use crate::sys;

/// How long a search runs before it shows a progress line.
pub(super) const PROGRESS_AFTER: Duration = Duration::from_millis(500);
pub(super) const PROGRESS_EVERY: Duration = Duration::from_millis(100);

struct ProgressLine {
    logger: Logger,
    cancel: Cancel,
    redraw_at: BootInstant,
    is_drawn: bool,
}

impl ProgressLine {
    /// Redraws the progress line if that is due. Returns false after Ctrl-C.
    fn show(&mut self, notice: &Notice<'_>) -> bool {
        if BootInstant::now() >= self.redraw_at && self.logger.output().quiet == 0 && self.logger.can_be_live() {
            if !self.is_drawn {
                // Ctrl-C must now erase the line. If the handler cannot be installed, the line just stays.
                let _ = catch_sigint(&self.cancel);
            }
            self.redraw_at = BootInstant::now() + PROGRESS_EVERY;
            self.is_drawn = true;
            self.logger.live(notice);
        }
        !(self.is_drawn && self.cancel.is_fired())
    }
}

/// A search for the keys that match any of the patterns on the command line.
pub(super) struct KeySearch<'a, 'b> {
    client: &'a mut RetryingClient<'b>,
    patterns: &'a Patterns,
    progress: ProgressLine,
    damage: Damage,
    others: BTreeSet<OtherKey>,
    /// The named keys that count as found only if they turn out to have a log, each with the scope of its search.
    presumed: HashMap<Key, Scope>,
}

/// Runs `work`, then removes the progress line. Also returns the keys that were left out as damaged.
pub(super) fn search<'a, 'b, T>(
    client: &'a mut RetryingClient<'b>,
    patterns: &'a Patterns,
    work: impl FnOnce(&mut KeySearch<'a, 'b>) -> anyhow::Result<T>,
) -> anyhow::Result<(T, Damage)> {
    let mut search = KeySearch::new(client, patterns);
    let done = work(&mut search);
    let damage = search.finish()?;
    Ok((done?, damage))
}

impl<'a, 'b> KeySearch<'a, 'b> {
    fn new(client: &'a mut RetryingClient<'b>, patterns: &'a Patterns) -> Self {
        let logger = client.logger.clone();
        let cancel = client.cancel.clone();
        let progress = ProgressLine { logger, cancel, redraw_at: BootInstant::now() + PROGRESS_AFTER, is_drawn: false };
        Self {
            client,
            patterns,
            progress,
            damage: Damage::default(),
            others: BTreeSet::new(),
            presumed: HashMap::new(),
        }
    }

    fn finish(self) -> anyhow::Result<Damage> {
        if self.progress.is_drawn {
            self.progress.logger.finish(PROGRESS_AFTER);
            // Restore the default action, so that Ctrl-C works while a pager blocks our output.
            sys::set_disposition(libc::SIGINT, false)
                .map_err(|e| ExitKind::Os.error(format!("cannot reset SIGINT: {e}")))?;
            anyhow::ensure!(!self.progress.cancel.is_fired(), ExitKind::Interrupted.error("interrupted"));
        }
        if let Some(warning) = self.client.store.take_warning() {
            self.client.logger.log(&Notice::Warning(&warning));
        }
        Ok(self.damage)
    }

    /// A `summary` of each key in `scope`.
    pub(super) fn held_as<T>(
        &mut self,
        scope: Scope,
        summary: impl Fn(KeyView) -> T,
    ) -> anyhow::Result<BTreeMap<Key, T>> {
        let name = self.client.store.name();
        let keep = |key: &Key, status| summary(KeyView::of(key.as_str(), &name, &status));
        self.find(scope, false, keep)
    }

    /// Returns a `summary` of each key that any program holds, and whether the list was truncated.
    pub(super) fn all_as<T>(&mut self, summary: impl Fn(KeyView) -> T) -> anyhow::Result<(BTreeMap<Key, T>, bool)> {
        let mut found = self.held_as(Scope::InUseOrOther, &summary)?;
        let others = mem::take(&mut self.others);
        let is_cut = others.len() > OtherKey::MOST;
        let all = u64::try_from(others.len().min(OtherKey::MOST)).ok();
        let mut refusal = None;
        let uninspected = others.iter().take(OtherKey::MOST).map(|other| &other.key);
        let mut statuses = ReadAhead::new(uninspected.filter(|key| !found.contains_key(key)));
        for (searched, OtherKey { key, .. }) in (0..).zip(others).take(OtherKey::MOST) {
            let goes_on = self.progress.show(&Notice::Searching { searched, all, found: found.len() });
            if !goes_on {
                break;
            }
            let Entry::Vacant(place) = found.entry(key) else { continue };
            match statuses.inspect(self.client, place.key()) {
                Err(error) if ExitKind::of(&error) == ExitKind::Refused => refusal = Some(error),
                Ok(status) if status.is_unknown() => {}
                status => {
                    let view = self.client.view(place.key(), &status?);
                    place.insert(summary(view));
                }
            }
        }
        match refusal {
            Some(error) if found.is_empty() => return Err(error),
            Some(error) => {
                self.client.logger.log(&Notice::Warning(&format!("some matching keys are left out: {error}")));
            }
            None => {}
        }
        Ok((found, is_cut))
    }

    /// The keys that have a holder, a waiter or a log.
    pub(super) fn known(&mut self) -> anyhow::Result<BTreeMap<Key, KeyStatus>> {
        self.find(Scope::Either, false, |_, status| status)
    }

    /// Returns the keys in `scope` and the `expected` keys, for [`Self::read_logs`]. Only the former have a status. A
    /// named key may be among them although [nothing is known](Self::is_unknown) of it.
    pub(super) fn jobs<'k>(
        &mut self,
        scope: Scope,
        expected: impl IntoIterator<Item = &'k Key>,
    ) -> anyhow::Result<BTreeMap<Key, Option<KeyStatus>>> {
        let mut found = self.find(scope, true, |_, status| Some(status))?;
        for key in expected {
            self.presumed.remove(key);
            found.entry(key.clone()).or_default();
        }
        Ok(found)
    }

    /// Whether `key` was named, and neither its status nor the logs read so far show that the store knows it.
    pub(super) fn is_unknown(&self, key: &Key) -> bool {
        self.presumed.contains_key(key)
    }

    /// Calls [`Self::read_logs`] for all keys that have a log, in sorted order.
    pub(super) fn logs(&mut self, newest: usize, each: impl FnMut(&Key, History)) -> anyhow::Result<()> {
        let keys: Vec<_> = self.find(Scope::Logged, true, |_, _| ())?.into_keys().collect();
        self.read_logs(&keys, newest, each)
    }

    /// A `summary` of the lock of each key in `scope`, which must have the keys with records to export. It may miss a
    /// key that a pattern names literally.
    pub(super) fn recorded<T>(
        &mut self,
        scope: Scope,
        summary: impl Fn(KeyView) -> T,
    ) -> anyhow::Result<BTreeMap<Key, T>> {
        let name = self.client.store.name();
        self.find(scope, true, |key, status| summary(KeyView::of(key.as_str(), &name, &status)))
    }

    /// Calls `each` with the `newest` entries of each key's log. Skips damaged logs, and logs that this user may not
    /// read. Fails with the permission error if no log was read.
    pub(super) fn read_logs(
        &mut self,
        keys: &[Key],
        newest: usize,
        mut each: impl FnMut(&Key, History),
    ) -> anyhow::Result<()> {
        let mut batches = KeyBatches::new(keys, logs_at_once(newest));
        let mut read = 0;
        let mut refusal = None;
        while let Some(batch) = batches.take_next() {
            let goes_on = self.progress.show(&Notice::ReadingLogs { read, all: keys.len() });
            if !goes_on {
                break;
            }
            match self.client.request(|store, deadline| store.history(batch, newest, deadline)) {
                Ok(logs) => {
                    read += batch.len();
                    for (key, log) in batch.iter().zip(logs) {
                        if log.exists() {
                            self.presumed.remove(key);
                        }
                        if !self.is_unknown(key) {
                            each(key, log);
                        }
                    }
                }
                Err(error) if ExitKind::of(&error) != ExitKind::Refused && why_damaged(&error).is_none() => {
                    return Err(error);
                }
                Err(_) if batch.len() > 1 => batches.retry_in_parts(batch),
                Err(error) if why_damaged(&error).is_some() => self.damage.add(&batch[0], format!("{error:#}")),
                Err(error) => {
                    // Search for the name after all: the store decides whether the key exists, and whether this
                    // refusal is an error.
                    if let Some(&scope) = self.presumed.get(&batch[0]) {
                        let mut is_found = false;
                        let name = glob::escaped(batch[0].as_str());
                        self.scan_store(scope, &[Some(&name)], &mut |_, _| !mem::replace(&mut is_found, true))?;
                        if is_found {
                            self.presumed.remove(&batch[0]);
                        }
                    }
                    refusal = Some(error);
                }
            }
        }
        refusal.filter(|_| read == 0).map_or(Ok(()), Err)
    }

    fn find<T>(
        &mut self,
        scope: Scope,
        presumes: bool,
        keep: impl Fn(&Key, KeyStatus) -> T,
    ) -> anyhow::Result<BTreeMap<Key, T>> {
        let mut found = BTreeMap::new();
        self.scan(scope, presumes, &mut |key, status| {
            let kept = keep(&key, status);
            found.insert(key, kept).is_none()
        })?;
        Ok(found)
    }

    /// Passes each key in `scope` to `add`, which returns whether the key is new. A store may return a key twice, and a
    /// failed search starts over.
    ///
    /// Several names are looked up together. If the caller `presumes`, it also gets the names that may have a log.
    fn scan(
        &mut self,
        scope: Scope,
        presumes: bool,
        add: &mut dyn FnMut(Key, KeyStatus) -> bool,
    ) -> anyhow::Result<()> {
        let mut patterns = Vec::new();
        let mut names = Vec::new();
        for pattern in self.patterns.globs() {
            match pattern.and_then(|pattern| Key::parse(&glob::literal(pattern)?).ok()) {
                Some(key) if self.patterns.given().len() > 1 => {
                    names.push((pattern, self.client.settings.url.canonical(&key).unwrap_or(key)));
                }
                _ => patterns.push(pattern),
            }
        }

        let mut free = Vec::new();
        for names in names.chunks(bulk::MOST_KEYS) {
            let keys: Vec<_> = names.iter().map(|(_, key)| key.clone()).collect();
            for ((pattern, key), status) in names.iter().zip(self.statuses(scope, &keys)?) {
                match status {
                    Some(status) if !status.holders.is_empty() || !status.queue.is_empty() => {
                        add(key.clone(), status);
                    }
                    Some(status) if status.is_unknown() && !scope.has_logged_keys() => {}
                    Some(status) if status.is_unknown() && presumes => free.push((key.clone(), status)),
                    // Each store has its own rules for errors, and for the locks of other programs.
                    _ => patterns.push(*pattern),
                }
            }
        }

        if !patterns.is_empty() {
            self.scan_store(scope, &patterns, add)?;
        }
        for (key, status) in free {
            let is_new = add(key.clone(), status);
            self.presumed.extend(is_new.then_some((key, scope)));
        }
        Ok(())
    }

    /// Reads in bulk what a search in `scope` needs to know of the locks of `keys`.
    fn statuses(&mut self, scope: Scope, keys: &[Key]) -> anyhow::Result<bulk::BulkValues<KeyStatus>> {
        if !scope.has_keys_in_use() {
            return Ok(vec![Some(KeyStatus::default()); keys.len()]);
        }
        match self.client.request(|store, deadline| store.statuses(keys, deadline)) {
            Err(error) if ExitKind::of(&error) == ExitKind::Refused || why_damaged(&error).is_some() => {
                Ok(vec![None; keys.len()])
            }
            statuses => statuses,
        }
    }

    /// Has the store search for `patterns`. It keeps them apart, since a user's permissions may cover only those
    /// prefixes.
    fn scan_store(
        &mut self,
        scope: Scope,
        patterns: &[Option<&str>],
        add: &mut dyn FnMut(Key, KeyStatus) -> bool,
    ) -> anyhow::Result<()> {
        let mut found = 0;
        let mut visit = |event| match event {
            Found::Key(key, status) => {
                found += usize::from(add(key, status));
                true
            }
            Found::Other(other) => {
                self.others.insert(other);
                true
            }
            Found::Damaged(key, why) => {
                self.damage.add(&key, why);
                true
            }
            Found::Progress(searched, all) => self.progress.show(&Notice::Searching { searched, all, found }),
        };
        self.client.request(|store, deadline| {
            store.search_each(
                SearchQuery { scope, pattern: None, request_timeout: deadline.left() },
                patterns,
                &mut visit,
            )
        })
    }
}
