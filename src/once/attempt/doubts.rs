//! Which doubts an attempt says. A scheduler's tick leaves a mark for each on the first key, and keeps silent if
//! another has left it before.

use super::{Attempt, Request, Step};
use crate::once::doubt::{Doubt, Mark};
use crate::once::job::StoredId;
use crate::once::{JobRecord, OnceRecord};

impl Attempt {
    /// What the run has to say if this record has `refused` it, or else when it starts.
    pub(crate) fn doubts(&self, refused: Option<&JobRecord>) -> Vec<Doubt> {
        let is_new = |doubt: &Doubt| {
            self.mark(doubt).is_none_or(|mark| {
                let OnceRecord { id, claim, .. } = &mark.record.record;
                let was_known = self.marks_found.get(id).is_some_and(|found| mark.is_known_from(found));
                !was_known && self.keys[0].record(id).is_none_or(|stored| stored.claim == *claim)
            })
        };
        self.all_doubts(refused).filter(is_new).collect()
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
        let request =
            self.all_doubts(refused).filter_map(|doubt| self.mark(&doubt)).find_map(|Mark { record, .. }| {
                match self.keys[0].answers.get(&record.id) {
                    None => Some(Request::Read(record.record.id)),
                    Some(stored) if stored.as_ref().is_some_and(|stored| stored.rank() >= record.rank()) => None,
                    Some(_) => Some(Request::Offer(record)),
                }
            });
        request.map_or(last, |request| Step::Ask(0, request))
    }

    fn all_doubts(&self, refused: Option<&JobRecord>) -> impl Iterator<Item = Doubt> {
        let is_refused = refused.is_some();
        let precedent = self.precedent.as_ref().filter(|precedent| precedent.counts == is_refused);
        let of_records = [refused.and_then(|record| self.note.doubt(record)), precedent.map(|it| it.doubt.clone())];
        let given = self.occasion.iter().flat_map(|occasion| &occasion.doubts);
        let given = given.filter(move |doubt| is_refused || matches!(doubt, Doubt::Setting(_)));
        of_records.into_iter().flatten().chain(given.cloned())
    }

    /// `None` for a doubt that is said every time. `--again` is given by hand, and each ID of `--once` is new work.
    fn mark(&self, doubt: &Doubt) -> Option<Mark> {
        let occasion = self.occasion.as_ref().filter(|_| self.is_tick && *doubt != Doubt::OuterAgain)?;
        let StoredId { id, name, .. } = StoredId::parse(&self.once.id);
        let id = if occasion.cadence.is_some() { "" } else { id };
        let words = [&self.note.keys, name.unwrap_or_default(), id, &self.note.cmd, &doubt.subject()];
        Some(Mark::new(&words, self.keys[0].claim, &self.host, occasion.now_ms(), self.once.keep))
    }
}
