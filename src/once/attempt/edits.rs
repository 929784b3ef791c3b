//! Looks for records that the job wrote under another schedule.
//!
//! A schedule without a record of this period or the previous one may be new, so it lists the records of the first key.
//! A record that counts is copied to the ID of this period, so that later runs, and earlier releases, find it with one
//! read.

use super::{Attempt, KeyState, OnceRequest, Step};
use crate::clock::ms;
use crate::once::edit::Cadence;
use crate::once::job::{JobNote, StoredId};
use crate::once::{self, OnceRecord};

impl Attempt {
    fn cadence(&self) -> Option<&Cadence> {
        if self.once.again {
            return None;
        }
        self.invocation.as_ref()?.cadence.as_ref()
    }

    /// Handles the store's reply to [`OnceRequest::List`].
    pub(crate) fn on_list(&mut self, records: Vec<OnceRecord>) {
        let job = (&self.note, StoredId::parse(&self.once.id).name);
        self.prior_record =
            self.cadence().and_then(|it| it.prior_record(&once::current(records), job, self.once.attempts));
        self.has_listed = true;
    }

    /// Like [`Self::inherit`], which copies the job's record from another `--once-per` schedule, but copies only a
    /// success. Without the lock, that schedule's last attempt may still be running.
    pub(super) fn inherit_before_lock(&self) -> Option<Step> {
        self.inherit().filter(|_| self.prior_record.as_ref().is_none_or(|prior_record| prior_record.record.done))
    }

    /// Returns the next request that copies the job's record from another `--once-per` schedule to each key without a
    /// record, if that record counts for this period.
    pub(super) fn inherit(&self) -> Option<Step> {
        if !self.has_listed {
            return self.list_if_new().map(|request| Step::Send(0, request));
        }
        let original = &self.prior_record.as_ref().filter(|prior_record| prior_record.counts)?.record;
        let index = self.keys.iter().position(|key| self.record_on(key).is_none())?;
        Some(Step::Send(index, OnceRequest::Offer(self.copy(original, &self.keys[index]))))
    }

    /// Requests all records of the key if the job's `--once-per` schedule may have changed. There may be 1,100, so it
    /// first looks for the previous period's record, which would rule that out.
    fn list_if_new(&self) -> Option<OnceRequest> {
        if self.records().next().is_some() {
            return None;
        }
        let cadence = self.cadence()?;
        let id = StoredId { id: &cadence.previous()?.id, ..StoredId::parse(&self.once.id) }.to_string();
        match self.keys[0].answers.get(&id) {
            None => Some(OnceRequest::Read(id)),
            Some(Some(previous)) if cadence.has_written(previous) => None,
            Some(_) => Some(OnceRequest::List),
        }
    }

    /// Copies `original`, a record of another `--once-per` schedule, to this period's ID. A copied success has zero
    /// attempts, so that the store prefers an attempt that starts concurrently.
    fn copy(&self, original: &OnceRecord, key: &KeyState) -> OnceRecord {
        let is_taken = key.record(&self.once.id).is_some();
        let JobNote { ends_ms, schedule, .. } = self.note;
        let spelling = key.spelling.clone();
        OnceRecord {
            id: if is_taken { self.separate_id(&self.note) } else { self.once.id.clone() },
            round: 0,
            attempts: if original.done { 0 } else { original.attempts },
            keep_ms: ms(self.once.keep),
            job: original.job.clone().map(|note| JobNote { after: (0, 0, false), ends_ms, schedule, spelling, ..note }),
            ..original.clone()
        }
    }
}
