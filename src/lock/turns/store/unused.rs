//! The parts of a store that turns lack: a log, records and a search. No run asks its turn for them.

use super::TurnStore;
use crate::clock::BootInstant;
use crate::job::once::OnceRecord;
use crate::job::{History, LogEntry};
use crate::key::Key;
use crate::store::StoreErrorKind::Config;
use crate::store::transfer::{Merge, Transfers, Work};
use crate::store::{
    Appended, Backend, Batches, ClaimOutcome, Liveness, Obstacle, Outcome, PastClaim, Records, Recovers, Repairs,
    SearchQuery, StoreResult, Visit, Voter,
};

pub(super) fn refuse<T>() -> StoreResult<T> {
    Err(Config.error("the turns of nested runs are only locks"))
}

impl Records for TurnStore {
    fn append(&mut self, _: &Key, _: &LogEntry, _: BootInstant) -> Outcome<Appended> {
        Outcome::of(refuse(), self)
    }

    fn history(&mut self, _: &[Key], _: usize, _: BootInstant) -> StoreResult<Vec<History>> {
        refuse()
    }

    fn read_once(&mut self, _: &Key, _: &str, _: BootInstant) -> StoreResult<Option<OnceRecord>> {
        refuse()
    }

    fn offer_once(&mut self, _: &Key, _: &OnceRecord, _: BootInstant) -> StoreResult<OnceRecord> {
        refuse()
    }

    fn once_records(&mut self, _: &Key, _: BootInstant) -> StoreResult<Vec<OnceRecord>> {
        refuse()
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        refuse()
    }
}

impl Transfers for TurnStore {
    fn read_work(&mut self, _: &[Key], _: BootInstant) -> StoreResult<Vec<Work>> {
        refuse()
    }

    fn merge(&mut self, _: &[(Key, Merge)], _: BootInstant) -> StoreResult<()> {
        refuse()
    }

    fn has_clock_tokens(&self) -> bool {
        false
    }
}

impl Backend for TurnStore {
    fn search(&mut self, _: SearchQuery<'_>, _: Visit<'_>) -> StoreResult<()> {
        refuse()
    }

    fn obstacles(&mut self, _: &Key, _: BootInstant) -> StoreResult<Vec<Obstacle>> {
        refuse()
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
