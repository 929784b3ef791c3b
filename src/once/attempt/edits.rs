//! An attempt's look at the job's other schedules.
//!
//! It lists the records of the first key before a start. A record that counts is copied to the ID of this period, so
//! that later ticks, and earlier releases, find it with one read.

use super::{Attempt, KeyState, Request, Step};
use crate::clock::ms;
use crate::once::edit::Cadence;
use crate::once::job::{JobNote, StoredId};
use crate::once::{self, JobRecord, OnceRecord};

impl Attempt {
    fn cadence(&self) -> Option<&Cadence> {
        self.occasion.as_ref()?.cadence.as_ref().filter(|_| !self.once.again)
    }

    /// Takes the store's answer to [`Request::List`].
    pub(crate) fn on_list(&mut self, records: Vec<JobRecord>) {
        let own = self.record_on(&self.keys[0]);
        // What the job's last attempt here has passed over, as with `--again`, does not count later.
        let is_wanted = |record: &JobRecord| match own {
            Some(own) => record.done && record.at_ms >= own.at_ms,
            None => record.done || self.once.attempts.is_some(),
        };
        let job = (&self.note, StoredId::parse(&self.once.id).name);
        self.precedent = self.cadence().and_then(|it| it.precedent(&once::current(records), job, is_wanted));
        self.has_listed = true;
    }

    /// Only a schedule without a record of this period or the last one is worth a list before the lock.
    pub(super) fn inherit_before_lock(&self) -> Option<Step> {
        if self.records().any(|(_, record)| !record.done) {
            return None;
        }
        let id = self.previous_id()?;
        match self.keys[0].answers.get(&id) {
            None => Some(Step::Ask(0, Request::Read(id))),
            Some(Some(_)) => None,
            // An attempt without a success may still run.
            Some(None) if self.precedent.as_ref().is_some_and(|it| !it.record.done) => None,
            Some(None) => self.inherit(),
        }
    }

    fn previous_id(&self) -> Option<String> {
        let previous = self.cadence()?.previous()?;
        Some(StoredId { id: &previous.id, ..StoredId::parse(&self.once.id) }.to_string())
    }

    /// A list may have 1,100 records. A frequent job goes without it for as long as it leaves out no period.
    fn list(&self) -> Option<Step> {
        let previous = self.previous_id().filter(|_| self.cadence().is_some_and(Cadence::is_frequent));
        match previous.map(|id| (self.keys[0].answers.get(&id), id)) {
            Some((None, id)) => Some(Step::Ask(0, Request::Read(id))),
            Some((Some(Some(_)), _)) => None,
            _ => Some(Step::Ask(0, Request::List)),
        }
    }

    /// The next step towards a copy of the record that counts, on each key that lacks one.
    pub(super) fn inherit(&self) -> Option<Step> {
        if self.cadence().is_none() || self.started().next().is_some() {
            return None;
        }
        if !self.has_listed {
            return self.list();
        }
        let original = &self.precedent.as_ref().filter(|precedent| precedent.counts)?.record;
        let lacks = |key: &KeyState| self.record_on(key).is_none_or(|own| original.done && !own.done);
        let index = self.keys.iter().position(lacks)?;
        Some(Step::Ask(index, Request::Offer(self.copy(original, &self.keys[index]))))
    }

    /// A success is no start under this ID. It therefore outranks none that is made meanwhile.
    fn copy(&self, original: &JobRecord, key: &KeyState) -> JobRecord {
        let (round, starts, _) = self.record_on(key).map(JobRecord::rank).unwrap_or_default();
        let is_taken = key.record(&self.once.id).is_some_and(|common| self.is_own(common) == Some(false));
        let record = OnceRecord {
            id: if is_taken { self.apart_id(&self.note) } else { self.once.id.clone() },
            round,
            attempts: if original.done { starts } else { original.attempts },
            keep_ms: ms(self.once.keep),
            ..original.record.clone()
        };
        let note = original.job.clone().unwrap_or_else(|| self.note.clone());
        JobRecord { record, job: Some(JobNote { after: (0, 0, false), ends_ms: self.note.ends_ms, ..note }) }
    }
}
