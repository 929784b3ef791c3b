//! Adapts a built-in [`Backend`] to the public [`Store`] trait.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use super::store::{BatchResult, Listed, Operation, SearchEvent, Store};
use crate::claim::{ClaimId, Detail, Limit, Op, OpResult};
use crate::clock::BootInstant;
use crate::history::{History, LogEntry, LogEvent, RunResult};
use crate::key::Key;
use crate::once::OnceRecord;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::{
    Backend, Ballot, Capabilities, ClaimOutcome, ConnectionState, Foreign, Found, Intent, KeyStatus, LogKind,
    OpRequest, OptionSupport, Outcome, PastClaim, Recovery, Requirement, Scope, SearchQuery, StoreError, StoreResult,
};

/// A backend wrapped as a [`Store`]. Caches the parts of the last [`Outcome`], which the caller fetches one by one.
pub(super) struct ToStore {
    backend: Box<dyn Backend>,
    detail: Option<Detail>,
    recovery: Option<Recovery>,
    warning: Option<String>,
    /// Whether the backend supports batches. Cached, because asking the backend needs `&mut`.
    batches: bool,
}

impl ToStore {
    pub(super) fn boxed(mut backend: Box<dyn Backend>) -> Box<dyn Store> {
        let batches = backend.batches().is_some();
        Box::new(Self { backend, detail: None, recovery: None, warning: None, batches })
    }

    fn keep(&mut self, outcome: Outcome) -> StoreResult<OpResult> {
        self.detail = outcome.detail;
        self.recovery = outcome.recovery;
        self.warning = outcome.warning.or(self.warning.take());
        self.batches = self.backend.batches().is_some();
        outcome.result
    }

    fn search_in(&mut self, query: SearchQuery<'_>, on_event: &mut dyn FnMut(SearchEvent) -> bool) -> StoreResult<()> {
        let mut result = Ok(());
        self.backend.search(query, &mut |found| match found {
            Found::Damaged(_, why) => {
                result = Err(StoreError::Config(why));
                true
            }
            Found::Key(key, found) => on_event(SearchEvent::Key(Box::new(Listed { key, look: found.status }))),
            // Skip the keys of other programs, which `list --all` shows: no search of `Store` asks for them.
            Found::Other(_) => true,
            Found::Progress(searched, all) => on_event(SearchEvent::Searched(searched, all)),
        })?;
        result
    }
}

/// Builds a backend request. Whether it comes from `force-release`, `release` or the end of a run is inferred from the
/// log entry `note`, since [`Store`] has no parameter for that.
fn request<'a>(key: &'a Key, op: &'a Op, note: Option<&'a LogEntry>) -> OpRequest<'a> {
    let intent = match note {
        Some(LogEntry { event: LogEvent::Condemned, .. }) => Intent::ForceRelease,
        Some(LogEntry { result: Some(RunResult::Released), .. }) => Intent::Release,
        Some(LogEntry { event: LogEvent::Finished, .. }) => Intent::EndOfRun,
        _ => Intent::Other,
    };
    OpRequest { note, intent, ..OpRequest::new(key, op) }
}

#[deny(clippy::missing_trait_methods)]
impl Store for ToStore {
    fn name(&self) -> String {
        self.backend.name()
    }

    fn can(&self) -> Capabilities {
        self.backend.features().locks
    }

    fn refusal(&self, requirement: Requirement) -> Option<String> {
        self.backend.features().refusal(requirement)
    }

    fn option_support(&self) -> OptionSupport {
        self.backend.features().options
    }

    fn line(&self) -> ConnectionState {
        self.backend.connection()
    }

    fn obey(&mut self, key: &Key, op: &Op, deadline: BootInstant) -> StoreResult<OpResult> {
        self.obey_noted(key, op, None, deadline)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.backend.wait(claims, until)
    }

    fn look(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        Ok(self.backend.inspect(key, deadline)?.status)
    }

    fn search(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_in(SearchQuery { scope: Scope::InUse, pattern, request_timeout }, on_event)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        self.backend.remove_foreign(key, shown, deadline)
    }

    fn obey_noted(
        &mut self,
        key: &Key,
        op: &Op,
        note: Option<&LogEntry>,
        deadline: BootInstant,
    ) -> StoreResult<OpResult> {
        let outcome = self.backend.apply(request(key, op, note), deadline);
        self.keep(outcome)
    }

    fn batches(&self) -> bool {
        self.batches
    }

    fn obey_together(&mut self, batch: &[Operation<'_>], deadline: BootInstant) -> StoreResult<Vec<BatchResult>> {
        let Some(backend) = self.backend.batches() else { return Ok(vec![None; batch.len()]) };
        let requests: Vec<_> = batch.iter().map(|one| request(one.key, &one.op, one.note.as_ref())).collect();
        let outcomes = backend.apply_all(&requests, deadline)?.into_iter();
        Ok(outcomes.map(|outcome| Some((self.keep(outcome?), self.recovery(), self.detail()))).collect())
    }

    fn keeps_records(&self) -> bool {
        self.backend.features().log != LogKind::None
    }

    fn has_separate_log(&self) -> bool {
        self.backend.features().log == LogKind::Separate
    }

    fn offer_once(&mut self, key: &Key, offer: &OnceRecord, deadline: BootInstant) -> StoreResult<OnceRecord> {
        Ok(self.backend.offer_once(key, &offer.clone().into(), deadline)?.record)
    }

    fn once_records(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        let records = self.backend.once_records(key, deadline)?.into_iter().map(|stored| stored.record);
        Ok(records.filter(|record| !crate::once::ambiguity::is_warning_record(&record.id)).collect())
    }

    fn history(&mut self, keys: &[Key], newest: usize, deadline: BootInstant) -> StoreResult<Vec<History>> {
        self.backend.history(keys, newest, deadline)
    }

    fn search_logs(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_in(SearchQuery { scope: Scope::Logged, pattern, request_timeout }, on_event)
    }

    fn search_known(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        self.search_in(SearchQuery { scope: Scope::Either, pattern, request_timeout }, on_event)
    }

    fn retrace(
        &mut self,
        key: &Key,
        id: ClaimId,
        grant: Option<(Limit, u64)>,
        deadline: BootInstant,
    ) -> StoreResult<Option<ClaimOutcome>> {
        self.backend.trace(PastClaim { key, id, grant }, deadline)
    }

    fn vote(&mut self, key: &Key, op: &Op, ballot: &Ballot, deadline: BootInstant) -> StoreResult<OpResult> {
        let Some(voter) = self.backend.voter() else { return Err(StoreError::no_voter(&self.name())) };
        voter.vote(key, op, ballot, deadline).result
    }

    fn examine(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        self.backend.diagnose(request, request_timeout)
    }

    fn enrol(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.backend.liveness()?.register(id)
    }

    fn join(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        self.backend.liveness()?.register_adopter(id)
    }

    fn rest(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        self.backend.refresh_interval(position, next_expiry)
    }

    fn warning(&mut self) -> Option<String> {
        self.warning.take().or_else(|| self.backend.take_warning())
    }

    fn set_recovery_grace(&mut self, grace: Duration) {
        if let Some(backend) = self.backend.recovers() {
            backend.set_grace(grace);
        }
    }

    fn detail(&mut self) -> Option<Detail> {
        self.detail.take()
    }

    fn recovery(&mut self) -> Option<Recovery> {
        self.recovery.take()
    }
}
