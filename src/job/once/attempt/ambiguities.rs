//! Decides which warnings an attempt prints. A scheduled run stores a warning record for each on its first key, and
//! omits a warning that another run has already stored.

use super::{Attempt, OnceRequest, Step};
use crate::job::once::OnceRecord;
use crate::job::once::ambiguity::{Ambiguity, WarningRecord};
use crate::job::once::edit::FirstRun;
use crate::job::once::job::StoredId;

impl Attempt {
    /// The warnings to print. `refused` is the record that skips the run, or `None` if the command starts.
    pub(crate) fn ambiguities(&self, refused: Option<&OnceRecord>) -> Vec<Ambiguity> {
        let is_new = |ambiguity: &Ambiguity| {
            self.warning_record(ambiguity).is_none_or(|warning_record| {
                let OnceRecord { id, claim, .. } = &warning_record.record;
                let was_known = self.warnings_found.get(id).is_some_and(|found| warning_record.is_known_from(found));
                !was_known && self.keys[0].record(id).is_none_or(|stored| stored.claim == *claim)
            })
        };
        self.all_ambiguities(refused).filter(is_new).collect()
    }

    /// Stops tracking in the store which warnings were already printed, after such a request has failed. The run
    /// continues, and prints all its warnings.
    pub(crate) fn disable_warning_records(&mut self) {
        self.has_warning_records = false;
    }

    /// Returns the next request that notes this run's warnings in the store, so that later runs do not repeat them.
    /// Once all are noted, returns `last`, the decision to run or skip.
    pub(super) fn after_warning_records(&self, last: Step) -> Step {
        let refused = match &last {
            Step::Refuse(_, record) => Some(record),
            Step::Proceed => None,
            Step::Send(..) | Step::Await(..) | Step::Object(..) => return last,
        };
        let request = self.all_ambiguities(refused).filter_map(|ambiguity| self.warning_record(&ambiguity)).find_map(
            |WarningRecord { record, .. }| match self.keys[0].answers.get(&record.id) {
                None => Some(OnceRequest::Read(record.id)),
                Some(stored) if stored.as_ref().is_some_and(|stored| stored.rank() >= record.rank()) => None,
                Some(_) => Some(OnceRequest::Offer(record)),
            },
        );
        request.map_or(last, |request| Step::Send(0, request))
    }

    fn all_ambiguities(&self, refused: Option<&OnceRecord>) -> impl Iterator<Item = Ambiguity> {
        let is_refused = refused.is_some();
        let of_schedule = match (refused, &self.first_run) {
            (None, Some(FirstRun::Repeats(id))) => Some(Ambiguity::NotCounted(id.clone())),
            (Some(_), Some(FirstRun::Late | FirstRun::UsedUp(_))) => {
                self.cadence().map(|cadence| Ambiguity::NotCaughtUp(cadence.next()))
            }
            (Some(_), Some(FirstRun::Moved(_))) => self.cadence().map(|cadence| Ambiguity::Moved(cadence.next())),
            (Some(_), Some(FirstRun::Unrecorded)) => Some(Ambiguity::Unrecorded),
            (Some(_), Some(FirstRun::DoneWithoutName(_))) => Some(Ambiguity::DoneWithoutName),
            (Some(_), _) => self.former_success().map(|success| Ambiguity::DoneByFormerLine(success.id.clone())),
            _ => None,
        };
        let of_records = [refused.and_then(|record| self.note.ambiguity(record)), of_schedule];
        let given = self.invocation.iter().flat_map(|invocation| &invocation.ambiguities);
        let given = given.filter(move |ambiguity| is_refused || matches!(ambiguity, Ambiguity::Setting(_)));
        of_records.into_iter().flatten().chain(given.cloned())
    }

    /// The record that suppresses repeats of `ambiguity`; `None` if it is always printed, as for the manual `--again`.
    /// All periods of `--once-per` share a record, but each ID of `--once` has its own.
    fn warning_record(&self, ambiguity: &Ambiguity) -> Option<WarningRecord> {
        if !self.is_tick || !self.has_warning_records {
            return None;
        }
        let invocation = self.invocation.as_ref()?;
        let StoredId { id, name, .. } = StoredId::parse(&self.once.id);
        let id = if invocation.cadence.is_some() { "" } else { id };
        let words = [&self.note.keys, name.unwrap_or_default(), id, &self.note.cmd, &ambiguity.subject()?];
        Some(WarningRecord::new(&words, self.keys[0].claim, &self.host, invocation.now_ms(), self.once.keep))
    }
}
