//! Finds out whether the job's schedule is new, and closes a period that it must not catch up.
//!
//! A schedule without a record of this period or the previous one may be new, so it lists the records of the first key.
//! A closed period gets a record under its own ID, so that later runs find it with one read.

use super::{Attempt, KeyState, OnceRequest, Step};
use crate::job::once::edit::{Cadence, FirstRun};
use crate::job::once::job::{JobNote, StoredId};
use crate::job::once::{self, OnceRecord};

impl Attempt {
    pub(super) fn cadence(&self) -> Option<&Cadence> {
        if self.once.again {
            return None;
        }
        self.invocation.as_ref()?.cadence.as_ref()
    }

    /// Handles the store's reply to [`OnceRequest::List`], which is `None` if the login may not list records.
    pub(crate) fn on_list(&mut self, records: Option<Vec<OnceRecord>>) {
        let job = (&self.note, StoredId::parse(&self.once.id).name);
        let records = records.filter(|records| !self.is_refused_without_name(records));
        self.first_run = self.cadence().and_then(|it| it.first_run(&once::current(records?), job, self.once.attempts));
        self.has_listed = true;
    }

    /// Whether `record` keeps this run from starting. A later run may have closed the period while a run that was on
    /// time waited for the lock.
    pub(super) fn is_done(&self, record: &OnceRecord) -> bool {
        record.done && !(record.is_closed() && self.cadence().is_some_and(|it| !it.is_late_for_cron()))
    }

    /// Returns the next request that decides whether the period is closed, or that closes it on a further key. Unless
    /// the run `is_locked`, the old schedule's last attempt may still be running.
    pub(super) fn close_if_new(&self, is_locked: bool) -> Option<Step> {
        if let Some(request) = self.list_if_new(self.cadence()?) {
            return Some(Step::Send(0, request));
        }
        let index = self.keys.iter().position(|key| self.record_on(key).is_none())?;
        let key = &self.keys[index];
        let is_partly_closed = self.records().any(|(_, record)| record.is_closed() && self.is_done(record));
        let record = match &self.first_run {
            Some(FirstRun::UsedUp(failure)) if is_locked => {
                let OnceRecord { attempts, claim, host, at_ms, .. } = (**failure).clone();
                OnceRecord { attempts, claim, host, at_ms, ..self.record(key) }
            }
            first_run if is_partly_closed || *first_run == Some(FirstRun::Late) => {
                OnceRecord { done: true, ..self.record(key) }
            }
            _ => return None,
        };
        Some(Step::Send(index, OnceRequest::Offer(self.placed(record, key))))
    }

    /// Requests all records of the key if the job's `--once-per` schedule may have changed. There may be 1,100, so it
    /// first looks for the previous period's record, which would rule that out.
    fn list_if_new(&self, cadence: &Cadence) -> Option<OnceRequest> {
        if self.has_listed || self.records().next().is_some() {
            return None;
        }
        let id = StoredId { id: &cadence.previous()?.id, ..StoredId::parse(&self.once.id) }.to_string();
        match self.keys[0].answers.get(&id) {
            None => Some(OnceRequest::Read(id)),
            Some(Some(previous)) if cadence.has_written(previous) && self.is_own(previous) != Some(false) => None,
            Some(_) => Some(OnceRequest::List),
        }
    }

    /// Makes `record` this job's, under an ID that no job with other keys has taken.
    fn placed(&self, record: OnceRecord, key: &KeyState) -> OnceRecord {
        let id = if key.record(&self.once.id).is_some() { self.separate_id(&self.note) } else { record.id.clone() };
        OnceRecord { id, job: Some(JobNote { spelling: key.spelling.clone(), ..self.note.clone() }), ..record }
    }
}
