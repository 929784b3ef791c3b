//! A wrapper that makes a store panic.

use std::time::Duration;

use rlock::claim::{ClaimId, Op};
use rlock::clock::BootInstant;
use rlock::job::once::OnceRecord;
use rlock::job::{History, LogEntry};
use rlock::key::Key;
use rlock::net::extended_wait::Scout;
use rlock::store::doctor::{DoctorReport, DoctorRequest};
use rlock::store::transfer::{Merge, Transfers, Work};
use rlock::store::{
    Appended, Backend, Batches, ClaimOutcome, ConnectionState, Features, Foreign, KeyStatus, Liveness, Locking,
    Obstacle, OpRequest, Outcome, PastClaim, Records, Recovers, Repairs, SearchQuery, StoreResult, Visit, Voter,
};

/// A store that panics on a renewal or, with `at_once`, on the acquire.
pub(super) struct Panics {
    pub(super) store: Box<dyn Backend>,
    pub(super) at_once: bool,
}

impl Locking for Panics {
    fn name(&self) -> String {
        self.store.name()
    }

    fn features(&self) -> Features {
        self.store.features()
    }

    fn connection(&self) -> ConnectionState {
        self.store.connection()
    }

    fn scout(&self, keys: &[&Key]) -> Option<Scout> {
        self.store.scout(keys)
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        match request.op {
            Op::Acquire(_) => assert!(!self.at_once, "an ask\nthat failed"),
            Op::Renew(_) => panic!("a renewal\nthat failed"),
            _ => {}
        }
        self.store.apply(request, deadline)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.store.wait(claims, until)
    }

    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        self.store.refresh_interval(position, next_expiry)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.store.inspect(key, deadline)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.store.remove_foreign(key, shown, deadline)
    }

    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        self.store.diagnose(request, request_timeout)
    }

    fn take_warning(&mut self) -> Option<String> {
        self.store.take_warning()
    }
}

impl Records for Panics {
    fn append(&mut self, key: &Key, entry: &LogEntry, deadline: BootInstant) -> Outcome<Appended> {
        self.store.append(key, entry, deadline)
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        self.store.history(keys, newest, deadline)
    }

    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<OnceRecord>> {
        self.store.read_once(key, id, deadline)
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        self.store.offer_once(key, offer, deadline)
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        self.store.once_records(key, deadline)
    }

    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        self.store.trace(claim, deadline)
    }
}

impl Transfers for Panics {
    fn read_work(&mut self, keys: &[Key], deadline: BootInstant) -> StoreResult<Vec<Work>> {
        self.store.read_work(keys, deadline)
    }

    fn merge(&mut self, merges: &[(Key, Merge)], deadline: BootInstant) -> StoreResult<()> {
        self.store.merge(merges, deadline)
    }

    fn has_clock_tokens(&self) -> bool {
        self.store.has_clock_tokens()
    }
}

impl Backend for Panics {
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        self.store.search(query, visit)
    }

    fn obstacles(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<Obstacle>> {
        self.store.obstacles(key, deadline)
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        self.store.batches()
    }

    fn liveness(&mut self) -> Option<&mut dyn Liveness> {
        self.store.liveness()
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        self.store.recovers()
    }

    fn repairs(&mut self) -> Option<&mut dyn Repairs> {
        self.store.repairs()
    }

    fn voter(&mut self) -> Option<&mut dyn Voter> {
        self.store.voter()
    }
}
