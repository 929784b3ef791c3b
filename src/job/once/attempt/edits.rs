//! Finds out whether the job's schedule or name is new, and records a period that the run must not start.
//!
//! A schedule without a record of this period or the previous one may be new, so it lists the records of the first key.
//! A closed period gets a record under its own ID, so that later runs find it with one read.

use super::{Attempt, KeyState, OnceRequest, Step};
use crate::job::once::catch_up::LateRun;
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
        let records = records.filter(|records| !self.was_refused_without_name(records)).map(once::current);
        let job = (&self.note, StoredId::parse(&self.once.id).name);
        self.first_run = self.cadence().and_then(|it| it.first_run(records.as_ref()?, job, self.once.attempts));
        self.listed = Some(records.unwrap_or_default());
    }

    /// Decides anew what a late run does, now that the key's totals are known.
    pub(super) fn judge_late_run(&mut self) {
        if let (Some(FirstRun::Late), Some(cadence), Some(entry), Some(records), Some(totals)) =
            (&self.first_run, self.cadence(), &self.entry, &self.listed, &self.totals)
        {
            self.first_run = Some(LateRun { cadence, note: &self.note, entry, records, totals }.judge());
        }
    }

    /// Whether `record` keeps this run from starting.
    pub(super) fn is_done(&self, record: &OnceRecord) -> bool {
        match self.cadence() {
            // A later run has closed the period while this one, which was on time, waited for the lock.
            Some(cadence) if record.is_closed() => cadence.is_late_for_cron(),
            // `--once ID` makes up a period that is closed, since no run has done it.
            None if record.is_closed() => false,
            _ => record.done,
        }
    }

    /// Returns the next request that decides whether the period is closed, or that closes it on a further key. Unless
    /// the run `is_locked`, the old schedule's last attempt may still be running.
    pub(super) fn close_if_new(&self, is_locked: bool) -> Option<Step> {
        if let Some(request) = self.list_if_new(self.cadence()?) {
            return Some(Step::Send(0, request));
        }
        if self.first_run == Some(FirstRun::Late) && self.needs_totals() {
            return Some(Step::Send(0, OnceRequest::Totals));
        }

        let index = self.keys.iter().position(|key| self.record_on(key).is_none())?;
        let key = &self.keys[index];
        let copy = |other: &OnceRecord| {
            let OnceRecord { done, attempts, claim, host, at_ms, .. } = other.clone();
            OnceRecord { done, attempts, claim, host, at_ms, ..self.record(key) }
        };
        let is_partly_closed = self.records().any(|(_, record)| record.is_closed() && self.is_done(record));
        let record = match &self.first_run {
            Some(FirstRun::UsedUp(failure)) if is_locked => copy(failure),
            Some(FirstRun::DoneWithoutName(success)) => copy(success),
            Some(FirstRun::Late | FirstRun::Moved(_) | FirstRun::Unrecorded) => {
                OnceRecord { done: true, ..self.record(key) }
            }
            _ if is_partly_closed => OnceRecord { done: true, ..self.record(key) },
            _ => return None,
        };
        Some(Step::Send(index, OnceRequest::Offer(self.placed(record, key))))
    }

    /// Requests all records of the key if the job's `--once-per` schedule may have changed. There may be 1,100, so it
    /// first looks for the previous period's record, which would rule that out.
    fn list_if_new(&self, cadence: &Cadence) -> Option<OnceRequest> {
        if self.listed.is_some() || self.records().next().is_some() {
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
    pub(super) fn placed(&self, record: OnceRecord, key: &KeyState) -> OnceRecord {
        let id = if key.record(&self.once.id).is_some() { self.separate_id(&self.note) } else { record.id.clone() };
        let owed = self.first_run == Some(FirstRun::Unrecorded);
        let former = if let Some(FirstRun::Moved(former)) = &self.first_run { former.clone() } else { None };
        let job = JobNote { spelling: key.spelling.clone(), owed, former, ..self.note.clone() };
        OnceRecord { id, job: Some(job), ..record }
    }
}
