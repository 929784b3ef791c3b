//! Which doubts an attempt says. A scheduler's tick leaves a mark for each on the first key, and keeps silent if
//! another has left it before.

use super::{Attempt, Request, Step};
use crate::once::ambiguity::{Ambiguity, WarningRecord};
use crate::once::job::StoredId;
use crate::once::{JobRecord, OnceRecord};

impl Attempt {
    /// What the run has to say if this record has `refused` it, or else when it starts.
    pub(crate) fn ambiguities(&self, refused: Option<&JobRecord>) -> Vec<Ambiguity> {
        let is_new = |ambiguity: &Ambiguity| {
            self.mark(ambiguity).is_none_or(|mark| {
                let OnceRecord { id, claim, .. } = &mark.record.record;
                let was_known = self.marks_found.get(id).is_some_and(|found| mark.is_known_from(found));
                !was_known && self.keys[0].record(id).is_none_or(|stored| stored.claim == *claim)
            })
        };
        self.all_ambiguities(refused).filter(is_new).collect()
    }

    /// The store has failed to keep a mark. That is no reason to fail, or to keep silent.
    pub(crate) fn forgo_marks(&mut self) {
        self.is_tick = false;
    }

    /// The `last` step of a decision, once its doubts have their marks.
    pub(super) fn after_marks(&self, last: Step) -> Step {
        let refused = match &last {
            Step::Refuse(_, record) => Some(record),
            Step::Proceed => None,
            Step::Ask(..) | Step::Await(..) => return last,
        };
        let request = self.all_ambiguities(refused).filter_map(|ambiguity| self.mark(&ambiguity)).find_map(
            |WarningRecord { record, .. }| match self.keys[0].answers.get(&record.id) {
                None => Some(Request::Read(record.record.id)),
                Some(stored) if stored.as_ref().is_some_and(|stored| stored.rank() >= record.rank()) => None,
                Some(_) => Some(Request::Offer(record)),
            },
        );
        request.map_or(last, |request| Step::Ask(0, request))
    }

    fn all_ambiguities(&self, refused: Option<&JobRecord>) -> impl Iterator<Item = Ambiguity> {
        let is_refused = refused.is_some();
        let precedent = self.precedent.as_ref().filter(|precedent| precedent.counts == is_refused);
        let of_records =
            [refused.and_then(|record| self.note.ambiguity(record)), precedent.map(|it| it.ambiguity.clone())];
        let given = self.invocation.iter().flat_map(|invocation| &invocation.ambiguities);
        let given = given.filter(move |ambiguity| is_refused || matches!(ambiguity, Ambiguity::Setting(_)));
        of_records.into_iter().flatten().chain(given.cloned())
    }

    /// `None` for a doubt that is said every time. `--again` is given by hand, and each ID of `--once` is new work.
    fn mark(&self, ambiguity: &Ambiguity) -> Option<WarningRecord> {
        let invocation = self.invocation.as_ref().filter(|_| self.is_tick && *ambiguity != Ambiguity::OuterAgain)?;
        let StoredId { id, name, .. } = StoredId::parse(&self.once.id);
        let id = if invocation.cadence.is_some() { "" } else { id };
        let words = [&self.note.keys, name.unwrap_or_default(), id, &self.note.cmd, &ambiguity.subject()];
        Some(WarningRecord::new(&words, self.keys[0].claim, &self.host, invocation.now_ms(), self.once.keep))
    }
}
