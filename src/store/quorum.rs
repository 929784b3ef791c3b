//! A quorum of independent servers (Redlock): a claim holds while a majority of them has it.
//!
//! Every request goes to all servers at once and is done when a majority agrees. An acquire request is a series of
//! numbered tries:
//!
//! 1. *Vote.* Each server where the claim may hold reserves the key for a moment, and proposes a token.
//! 2. *Write-back.* With a majority, the greatest token goes to all with the full lease. A server takes it if the claim
//!    may hold there and, if exclusive, its token is the greatest so far. With a majority again, it is granted. Any two
//!    majorities share a server, so holders exclude each other and tokens grow.
//! 3. *Undo*, otherwise, and a random pause. The number of the try keeps a late undo from removing a later grant.
//!
//! A server that started less than the longest lease ago may have forgotten a lease, so it *sits out*: it takes no part
//! in a try. Its uptime comes from jemalloc, which no step of the clock affects, or else from its wall clock.
//!
//! There is no queue: servers that saw the waiters in different orders would each serve a different waiter, for ever.
//! Waiters poll at least every second instead. There are no permits: with two permits on each of three servers, three
//! claims can each have a majority.

pub mod contender;
mod doctor;
mod health;
mod history;
mod inspect;
mod once;
mod ops;
mod pool;
mod related;
pub mod tally;
mod transfer;
mod url;
mod wait;
mod worker;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use self::contender::Contender;
use self::pool::{STRAGGLER, WorkerPool};
pub(crate) use self::url::QuorumUrl;
use super::StoreErrorKind::Unavailable;
use super::bulk::BulkValues;
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    Appended, Backend, Batches, ClaimOutcome, ConnectionState, Features, Foreign, KeyStatus, Limits, Liveness, Locking,
    Obstacle, OpRequest, Options, Outcome, Pace, PastClaim, Records, Recovers, Repairs, SearchQuery, SharesKeys,
    StoreResult, Visit, Voter, WriteFault, policy,
};
use crate::claim::ClaimId;
use crate::clock::{self, BootInstant};
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry, Totals};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::timing;

/// A store of independent Redis servers, of which a majority decides.
struct Quorum {
    url: QuorumUrl,
    options: Options,
    cancel: Cancel,
    /// One worker thread per server. The first request starts them, because a store is opened before the keeper is
    /// forked, when no thread may exist.
    pool: Option<Arc<WorkerPool>>,
    contenders: HashMap<(Key, ClaimId), Contender>,
    /// The claims whose last acquire request returned `Waiting`. `pause` is the backoff of the most recent of them.
    waiting: HashSet<ClaimId>,
    pause: Duration,
    /// The start of the current polling interval of each holder that cannot listen for wake-ups and renews instead.
    renewal_due_from: HashMap<ClaimId, BootInstant>,
    woken: HashSet<ClaimId>,
}

impl Quorum {
    fn new(url: QuorumUrl, options: Options, cancel: Cancel) -> Self {
        Self {
            url,
            options,
            cancel,
            pool: None,
            contenders: HashMap::new(),
            waiting: HashSet::new(),
            pause: Duration::ZERO,
            renewal_due_from: HashMap::new(),
            woken: HashSet::new(),
        }
    }
}

impl Locking for Quorum {
    fn name(&self) -> String {
        self.url.to_string()
    }

    fn features(&self) -> Features {
        Features {
            greatest_ttl: self.url.max_ttl.unwrap_or(timing::GREATEST_ACQUIRED_TTL),
            limits: Limits::ExclusiveAndShared,
            ordered: false,
            grant_window: true,
            remembers: true,
            reasons: self.reasons(),
            ..Features::plain()
        }
    }

    fn connection(&self) -> ConnectionState {
        let up = self.pool.iter().flat_map(|pool| &pool.workers).filter(|worker| worker.state().connection.is_up);
        let readings = up.clone().filter_map(|worker| worker.state().connection.clock);
        let mut clocks: Vec<_> =
            readings.map(|(then_ms, at)| then_ms + clock::ms(BootInstant::now().since(at))).collect();
        clocks.sort_unstable();
        ConnectionState {
            ttl: None,
            round_trip: self.pool.as_ref().and_then(|pool| pool.round_trip(STRAGGLER)),
            is_up: up.count() >= tally::majority(&self.url.servers),
            clock: None,
            now_ms: clocks.get(clocks.len() / 2).copied().unwrap_or_else(clock::wall_ms),
        }
    }

    fn scout(&self, keys: &[&Key]) -> Option<Scout> {
        let key = (*keys.last()?).clone();
        let url = self.url.clone();
        let options = self.options.clone();
        let open = move |cancel: &Cancel| Self::new(url.clone(), options.clone(), cancel.clone());
        Some(policy::scout(open, move |quorum, deadline| quorum.pool()?.probe(&key, deadline)))
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        let mut recovery = None;
        let result = self.operate(request, &mut recovery, deadline);
        let pace = self.pool.as_ref().is_some_and(|pool| pool.is_full()).then_some(Pace::Full);
        Outcome { recovery, pace, ..Outcome::of(result, self) }
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.pool()?.inspect(key, deadline)
    }

    fn diagnose(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        self.diagnosis(request, step)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let key = key.clone();
        let shown = shown.clone();
        let servers =
            self.pool()?.query_all(deadline, move |store, deadline| store.remove_foreign(&key, &shown, deadline))?;
        Ok(servers.iter().any(|(_, removed)| *removed == Ok(true)))
    }

    fn refresh_interval(&self, _: usize, next_expiry: Option<Duration>) -> Duration {
        next_expiry.map_or(self.pause, |next_expiry| next_expiry.min(self.pause))
    }

    /// Reports a fault only if no majority takes writes. A server that does not answer takes none.
    fn write_fault(&mut self, key: Option<&Key>, deadline: BootInstant) -> Option<WriteFault> {
        let key = key.cloned();
        let ask = move |store: &mut dyn Backend, deadline| match store.write_fault(key.as_ref(), deadline) {
            Some(WriteFault::Refuses(why) | WriteFault::CannotLog(why)) => Err(Unavailable.error(why)),
            None => Ok(()),
        };
        Some(WriteFault::Refuses(self.pool().ok()?.query_all(deadline, ask).err()?.text))
    }

    fn take_warning(&mut self) -> Option<String> {
        self.pool.as_ref()?.take_warning()
    }

    fn writes_on_close(&self) -> bool {
        self.pool.iter().flat_map(|pool| &pool.workers).any(|worker| worker.state().writes_on_close)
    }
}

impl Records for Quorum {
    fn append(&mut self, key: &Key, entry: &LogEntry, deadline: BootInstant) -> Outcome<Appended> {
        policy::append_by_release(self, key, entry, deadline)
    }

    fn append_all(&mut self, entries: &[(&Key, &LogEntry)], deadline: BootInstant) -> StoreResult<Vec<bool>> {
        policy::append_all_by_release(self, entries, deadline)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        self.read_logs(keys, newest, deadline)
    }

    fn totals(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Totals> {
        self.read_totals(key, deadline)
    }

    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        self.read_once_record(key, id, deadline)
    }

    fn peek_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        self.peek_once_record(key, id, deadline)
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        self.offer(key, offer, deadline)
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.read_once_records(key, deadline, |store, key, deadline| store.once_records(key, deadline))
    }

    fn list_once(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.read_once_records(key, deadline, |store, key, deadline| store.list_once(key, deadline))
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        Ok(None)
    }
}

impl Backend for Quorum {
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        self.search_all(query, &[query.pattern], visit)
    }

    fn search_each(&mut self, query: SearchQuery<'_>, patterns: &[Option<&str>], visit: Visit<'_>) -> StoreResult<()> {
        self.search_all(query, patterns, visit)
    }

    fn statuses(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        self.pool()?.statuses(keys, deadline)
    }

    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        self.sit_out(key, deadline).map(Vec::from_iter)
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        self.contenders.is_empty().then_some(self)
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

    fn shares_keys(&mut self) -> Option<&mut dyn SharesKeys> {
        Some(self)
    }
}
