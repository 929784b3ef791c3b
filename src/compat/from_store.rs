//! Adapts a library user's [`Store`] to the [`Backend`] trait that a run needs.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use super::store::{Operation, SearchEvent, Store};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::history::{History, Totals};
use crate::key::Key;
use crate::net::extended_wait::Scout;
use crate::once::JobRecord;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::transfer::{Transfers, Work};
use crate::store::{
    Backend, Batches, ClaimOutcome, ConnectionState, Features, Foreign, Found, Inspection, Liveness, Locking, LogKind,
    Obstacle, OpRequest, Outcome, PastClaim, Records, Recovers, Repairs, Scope, SearchQuery, StoreError, StoreResult,
    Visit, Voter,
};

pub(crate) struct FromStore(pub(crate) Box<dyn Store>);

impl Locking for FromStore {
    fn name(&self) -> String {
        self.0.name()
    }

    fn features(&self) -> Features {
        let log = match (self.0.keeps_records(), self.0.has_separate_log()) {
            (false, _) => LogKind::None,
            (true, false) => LogKind::WithLocks,
            (true, true) => LogKind::Separate,
        };
        Features { locks: self.0.can(), options: self.0.option_support(), log, logs_out: false, reasons: Vec::new() }
    }

    fn connection(&self) -> ConnectionState {
        self.0.line()
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        None
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        let result = self.0.obey_noted(request.key, request.op, request.note, deadline);
        Outcome { detail: self.0.detail(), recovery: self.0.recovery(), ..Outcome::of(result, self) }
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.0.wait(claims, until)
    }

    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        self.0.rest(position, next_expiry)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Inspection> {
        self.0.look(key, deadline).map(Inspection::from)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.0.remove_foreign(key, shown, deadline)
    }

    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        self.0.examine(request, request_timeout)
    }

    fn take_warning(&mut self) -> Option<String> {
        self.0.warning()
    }
}

impl Records for FromStore {
    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        self.0.history(keys, newest, deadline)
    }

    fn read_once(&mut self, key: &Key, id: &str, deadline: BootInstant) -> StoreResult<Option<JobRecord>> {
        Ok(self.once_records(key, deadline)?.into_iter().find(|record| record.id == id))
    }

    fn offer_once(&mut self, key: &Key, offer: &JobRecord, deadline: BootInstant) -> StoreResult<JobRecord> {
        self.0.offer_once(key, offer, deadline).map(Into::into)
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<JobRecord>> {
        Ok(self.0.once_records(key, deadline)?.into_iter().map(Into::into).collect())
    }

    fn trace(&mut self, claim: PastClaim<'_>, deadline: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        self.0.retrace(claim.key, claim.id, claim.grant, deadline)
    }
}

/// `export` and `import` always fail on a store that a library user has implemented, since only runs use such a store.
impl Transfers for FromStore {
    fn read_work(&mut self, _: &Key, _: BootInstant) -> StoreResult<Work> {
        Err(no_transfers())
    }

    fn merge_once(&mut self, _: &Key, _: &[JobRecord], _: BootInstant) -> StoreResult<()> {
        Err(no_transfers())
    }

    fn merge_build(&mut self, _: &Key, _: &str, _: BootInstant) -> StoreResult<()> {
        Err(no_transfers())
    }

    fn merge_totals(&mut self, _: &Key, _: &Totals, _: BootInstant) -> StoreResult<()> {
        Err(no_transfers())
    }

    fn has_clock_tokens(&self) -> bool {
        false
    }
}

fn no_transfers() -> StoreError {
    StoreError::Config("this store can neither export nor import".into())
}

impl Backend for FromStore {
    fn search(&mut self, query: SearchQuery<'_>, visit: Visit<'_>) -> StoreResult<()> {
        let search = match query.scope {
            Scope::InUse | Scope::InUseOrBlocked | Scope::InUseOrOther => Store::search,
            Scope::Logged | Scope::Recorded => Store::search_logs,
            Scope::Either => Store::search_known,
        };
        search(self.0.as_mut(), query.pattern, query.request_timeout, &mut |event| match event {
            SearchEvent::Key(listed) => visit(Found::Key(listed.key, listed.look.into())),
            SearchEvent::Searched(searched, all) => visit(Found::Progress(searched, all)),
        })
    }

    fn obstacles(&mut self, _: &Key, _: BootInstant) -> StoreResult<Vec<Obstacle>> {
        Ok(Vec::new())
    }

    fn batches(&mut self) -> Option<&mut dyn Batches> {
        if self.0.batches() { Some(self) } else { None }
    }

    fn liveness(&mut self) -> Option<&mut dyn Liveness> {
        Some(self)
    }

    fn recovers(&mut self) -> Option<&mut dyn Recovers> {
        // Offer no way to set the recovery grace: the library user who opened the store has already set it.
        None
    }

    fn repairs(&mut self) -> Option<&mut dyn Repairs> {
        None
    }

    fn voter(&mut self) -> Option<&mut dyn Voter> {
        None
    }
}

impl Batches for FromStore {
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        let batch: Vec<_> =
            batch.iter().map(|one| Operation { key: one.key, op: one.op.clone(), note: one.note.cloned() }).collect();
        let results = self.0.obey_together(&batch, deadline)?;
        let mut outcome = |(result, recovery, detail)| Outcome { detail, recovery, ..Outcome::of(result, self) };
        Ok(results.into_iter().map(|result| result.map(&mut outcome)).collect())
    }
}

impl Liveness for FromStore {
    fn register(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.0.enrol(id)
    }

    fn register_adopter(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.0.join(id)
    }
}
