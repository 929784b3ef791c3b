//! A store for the worker's tests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry};
use crate::key::Key;
use crate::net::extended_wait::Scout;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::transfer::{Merge, Transfers, Work};
use crate::store::{
    Appended, Backend, Batches, ClaimOutcome, ConnectionState, Features, Foreign, KeyStatus, Liveness, Locking,
    Obstacle, OpRequest, Outcome, PastClaim, Records, Recovers, Repairs, SearchQuery, StoreError, StoreResult, Visit,
    Voter,
};

/// A store that fails every request with one error.
pub(super) struct FailingStore {
    pub(super) error: StoreError,
    /// The claim of each operation, in order.
    pub(super) senders: Arc<Mutex<Vec<ClaimId>>>,
}

impl Locking for FailingStore {
    fn name(&self) -> String {
        "failing".into()
    }

    fn features(&self) -> Features {
        unreachable!("the worker does not ask for them")
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState::default()
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        None
    }

    fn apply(&mut self, request: OpRequest<'_>, _: BootInstant) -> Outcome {
        self.senders.lock().unwrap().push(request.op.id());
        Outcome::of(Err(self.error.clone()), self)
    }

    fn wait(&mut self, _: &[(&Key, ClaimId)], _: BootInstant) -> StoreResult<Option<ClaimId>> {
        Err(self.error.clone())
    }

    fn refresh_interval(&self, _: usize, _: Option<Duration>) -> Duration {
        Duration::ZERO
    }

    fn inspect(&mut self, _: &Key, _: BootInstant) -> StoreResult<KeyStatus> {
        Err(self.error.clone())
    }

    fn remove_foreign(&mut self, _: &Key, _: &Foreign, _: BootInstant) -> StoreResult<bool> {
        Err(self.error.clone())
    }

    fn diagnose(&mut self, _: &DoctorRequest, _: Duration) -> StoreResult<DoctorReport> {
        Err(self.error.clone())
    }

    fn take_warning(&mut self) -> Option<String> {
        None
    }
}

impl Records for FailingStore {
    fn append(&mut self, _: &Key, _: &LogEntry, _: BootInstant) -> Outcome<Appended> {
        Outcome::of(Err(self.error.clone()), self)
    }

    fn history(&mut self, _: &[Key], _: usize, _: BootInstant) -> StoreResult<Vec<History>> {
        Err(self.error.clone())
    }

    fn read_once(&mut self, _: &Key, _: &str, _: BootInstant) -> StoreResult<Option<OnceRecord>> {
        Err(self.error.clone())
    }

    fn offer_once(&mut self, _: &Key, _: &OnceRecord, _: BootInstant) -> StoreResult<OnceRecord> {
        Err(self.error.clone())
    }

    fn once_records(&mut self, _: &Key, _: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        Err(self.error.clone())
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        Err(self.error.clone())
    }
}

impl Transfers for FailingStore {
    fn read_work(&mut self, _: &[Key], _: BootInstant) -> StoreResult<Vec<Work>> {
        Err(self.error.clone())
    }

    fn merge(&mut self, _: &[(Key, Merge)], _: BootInstant) -> StoreResult<()> {
        Err(self.error.clone())
    }

    fn has_clock_tokens(&self) -> bool {
        false
    }
}

impl Backend for FailingStore {
    fn search(&mut self, _: SearchQuery<'_>, _: Visit<'_>) -> StoreResult<()> {
        Err(self.error.clone())
    }

    fn obstacles(&mut self, _: &Key, _: BootInstant) -> StoreResult<Vec<Obstacle>> {
        Err(self.error.clone())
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
