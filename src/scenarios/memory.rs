//! A store in memory. It keeps logs and the records of `--once` by rlock's own rules. The fleet moves its claims.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::claim::{ClaimId, Entry};
use crate::clock::BootInstant;
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry, Retention, keep_newest};
use crate::key::Key;
use crate::net::extended_wait::Scout;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::transfer::{Merge, Transfers, Work};
use crate::store::{
    Appended, Backend, Batches, ClaimOutcome, ConnectionState, Features, Foreign, Found, KeyStatus, Liveness, Locking,
    Obstacle, OpRequest, Outcome, PastClaim, Records, Recovers, Repairs, SearchQuery, StoreErrorKind, StoreResult,
    Visit, Voter, WriteFault, glob,
};

/// What the store has of one key.
#[derive(Default)]
pub(super) struct StoredKey {
    pub(super) holders: Vec<Entry>,
    pub(super) queue: Vec<Entry>,
    pub(super) log: History,
    pub(super) records: BTreeMap<String, OnceRecord>,
}

/// The contents of the store, which all its clients share.
#[derive(Default)]
pub(super) struct StoreContents {
    pub(super) now_ms: u64,
    pub(super) keys: BTreeMap<Key, StoredKey>,
    /// Whether the store tells monitors that it takes no writes.
    pub(super) is_full: bool,
    /// Whether runs may not list the records of `--once`.
    pub(super) hides_records: bool,
    /// A planted bug, which changes or drops each entry on its way into a log.
    pub(super) garble: Option<fn(LogEntry) -> Option<LogEntry>>,
}

/// A client of the store.
#[derive(Clone, Default)]
pub(super) struct MemoryStore {
    contents: Arc<Mutex<StoreContents>>,
    retention: Retention,
}

impl MemoryStore {
    /// Another client of the same store, which keeps so much of each log.
    pub(super) fn client(&self, retention: Retention) -> Self {
        Self { contents: Arc::clone(&self.contents), retention }
    }

    pub(super) fn contents(&self) -> MutexGuard<'_, StoreContents> {
        self.contents.lock().unwrap()
    }

    pub(super) fn with_key<T>(&self, key: &Key, work: impl FnOnce(&mut StoredKey) -> T) -> T {
        work(self.contents().keys.entry(key.clone()).or_default())
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.contents().now_ms
    }

    pub(super) fn status(&self, key: &Key) -> KeyStatus {
        let (holders, queue) = self.with_key(key, |stored| (stored.holders.clone(), stored.queue.clone()));
        KeyStatus { holders, queue, now_ms: self.now_ms(), ..KeyStatus::default() }
    }

    pub(super) fn log(&self, key: &Key) -> History {
        History { now_ms: self.now_ms(), ..self.with_key(key, |stored| stored.log.clone()) }
    }

    /// Logs `entry`. `is_open` is whether it is the first to report the end of a claim that has held the key.
    pub(super) fn write(&self, key: &Key, entry: LogEntry, is_open: bool) {
        let garble = self.contents().garble.unwrap_or(Some);
        let at_ms = self.now_ms();
        let Some(entry) = garble(LogEntry { at_ms, ..entry }) else { return };
        let Retention { entries, age } = self.retention;
        if entries == 0 {
            return;
        }

        let oldest_ms = at_ms.saturating_sub(crate::clock::ms(age));
        self.with_key(key, |StoredKey { log, .. }| {
            log.entries.extend(log.totals.add(entry, is_open));
            log.entries.retain(|entry| entry.at_ms >= oldest_ms);
            keep_newest(&mut log.entries, entries, entries);
            log.totals.forget_failures_before(oldest_ms);
        });
    }

    /// Removes the claim `id` from the key's holders or its queue. Returns it if it has held the key.
    pub(super) fn remove(&self, key: &Key, id: ClaimId) -> Option<Entry> {
        self.with_key(key, |stored| {
            stored.queue.retain(|waiter| waiter.id != id);
            stored.holders.extract_if(.., |holder| holder.id == id).next()
        })
    }
}

/// The answer to a request that no scenario makes. Only the fleet moves claims, and it does so directly.
fn not_simulated<T>() -> StoreResult<T> {
    Err(StoreErrorKind::Config.error("the store in memory does not simulate this request"))
}

impl Locking for MemoryStore {
    fn name(&self) -> String {
        "the store".into()
    }

    fn features(&self) -> Features {
        Features::all()
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState { is_up: true, now_ms: self.now_ms(), ..ConnectionState::default() }
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        None
    }

    fn apply(&mut self, _: OpRequest<'_>, _: BootInstant) -> Outcome {
        Outcome::new(not_simulated(), self.connection())
    }

    fn wait(&mut self, _: &[(&Key, ClaimId)], _: BootInstant) -> StoreResult<Option<ClaimId>> {
        not_simulated()
    }

    fn refresh_interval(&self, _: usize, _: Option<Duration>) -> Duration {
        crate::timing::REFRESH
    }

    fn inspect(&mut self, key: &Key, _: BootInstant) -> StoreResult<KeyStatus> {
        Ok(self.status(key))
    }

    fn remove_foreign(&mut self, _: &Key, _: &Foreign, _: BootInstant) -> StoreResult<bool> {
        not_simulated()
    }

    fn diagnose(&mut self, _: &DoctorRequest, _: Duration) -> StoreResult<DoctorReport> {
        not_simulated()
    }

    fn take_warning(&mut self) -> Option<String> {
        None
    }

    fn write_fault(&mut self, _: Option<&Key>, _: BootInstant) -> Option<WriteFault> {
        self.contents().is_full.then(|| WriteFault::Refuses("it is full".into()))
    }
}

impl Records for MemoryStore {
    fn append(&mut self, key: &Key, entry: &LogEntry, _: BootInstant) -> Outcome<Appended> {
        self.write(key, entry.clone(), false);
        Outcome::new(Ok(Appended::Sent), self.connection())
    }

    fn history(&mut self, keys: &[Key], newest: usize, _: BootInstant) -> StoreResult<Vec<History>> {
        let mut logs: Vec<_> = keys.iter().map(|key| self.log(key)).collect();
        for log in &mut logs {
            keep_newest(&mut log.entries, newest, newest);
        }
        Ok(logs)
    }

    fn read_once(&mut self, key: &Key, id: &str, _: BootInstant) -> StoreResult<Option<OnceRecord>> {
        Ok(self.with_key(key, |stored| stored.records.get(id).cloned()))
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, _: BootInstant) -> StoreResult<OnceRecord> {
        let dated = offer.dated(self.now_ms());
        Ok(self.with_key(key, |stored| {
            let record = stored.records.entry(offer.id.clone()).or_insert_with(|| dated.clone());
            if offer.replaces(record) {
                *record = dated;
            }
            record.clone()
        }))
    }

    fn once_records(&mut self, key: &Key, _: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        if self.contents().hides_records {
            return Err(StoreErrorKind::Refused.error("this login may not list records"));
        }
        Ok(self.with_key(key, |stored| stored.records.values().cloned().collect()))
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }
}

impl Transfers for MemoryStore {
    fn read_work(&mut self, _: &[Key], _: BootInstant) -> StoreResult<Vec<Work>> {
        not_simulated()
    }

    fn merge(&mut self, _: &[(Key, Merge)], _: BootInstant) -> StoreResult<()> {
        not_simulated()
    }

    fn has_clock_tokens(&self) -> bool {
        false
    }
}

impl Backend for MemoryStore {
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        let keys: Vec<_> = self.contents().keys.keys().cloned().collect();
        for key in keys.into_iter().filter(|key| glob::selects(query.pattern, key.as_str())) {
            let status = self.status(&key);
            let is_in_use = query.scope.has_keys_in_use() && !status.is_unknown();
            let is_logged = query.scope.has_logged_keys() && self.log(&key).exists();
            if is_in_use || is_logged {
                visit(Found::Key(key, status));
            }
        }
        Ok(())
    }

    fn obstacles(&mut self, _: &Key, _: BootInstant) -> StoreResult<Vec<Obstacle>> {
        Ok(Vec::new())
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        None
    }

    fn liveness(&mut self) -> Option<&mut dyn Liveness> {
        None
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        None
    }

    fn repairs(&mut self) -> Option<&mut dyn Repairs> {
        None
    }

    fn voter(&mut self) -> Option<&mut dyn Voter> {
        None
    }
}
