//! Makes a missed run happen once, although two lines may do it: the edited one, and the former one on a host that lacks
//! the edit, or once the edit is undone. Whichever succeeds first marks the period as done for both.

use super::{Attempt, KeyState, OnceRequest, Step};
use crate::job::once::OnceRecord;
use crate::job::once::edit::FirstRun;
use crate::job::once::job::{FormerPeriod, JobMatch, JobNote, StoredId};

impl Attempt {
    /// The period of the job's former line whose work this run does, until that period is over.
    pub(super) fn former(&self) -> Option<&FormerPeriod> {
        let key = &self.keys[0];
        let former = if let Some(FirstRun::CatchesUp(former)) = &self.first_run {
            former.as_ref()
        } else if let Some(own) = self.record_on(key) {
            // The catch-up has failed, and this is its retry.
            former_in(own).filter(|_| !own.is_closed())
        } else {
            // The missed run has waited for this period.
            let id = StoredId { id: &self.cadence()?.previous()?.id, ..StoredId::parse(&self.once.id) }.to_string();
            key.record(&id)
                .filter(|previous| previous.is_closed() && self.is_own(previous) == Some(true))
                .and_then(former_in)
        };
        former.filter(|former| self.invocation.as_ref().is_some_and(|it| it.now_ms() < former.ends_ms))
    }

    /// The former line's success, once it has been read.
    pub(super) fn former_success(&self) -> Option<&OnceRecord> {
        self.keys[0].record(&self.former()?.id).filter(|it| it.done && !it.is_closed() && self.is_former(it))
    }

    /// Whether `record`, which has the former line's ID, is not that of a second job.
    fn is_former(&self, record: &OnceRecord) -> bool {
        let is_manual = record.job.as_ref().is_some_and(|job| job.begins_ms.is_none() || job.is_mark());
        let has_command = match self.note.match_record(record) {
            JobMatch::Same => true,
            // `invoice web2` on web2 is the same job. `make prune` on this host is not.
            JobMatch::Unsure => record.host != self.host,
            JobMatch::Other => false,
        };
        self.is_own(record) != Some(false) && (is_manual || has_command)
    }

    /// Returns the next request that finds out whether the former line has done the work, or that copies its success.
    pub(super) fn check_former(&self) -> Option<Step> {
        let former = self.former().filter(|_| !self.once.again && self.started().next().is_none())?;
        if !self.keys[0].answers.contains_key(&former.id) {
            return Some(Step::Send(0, OnceRequest::Read(former.id.clone())));
        }
        let OnceRecord { claim, host, at_ms, .. } = self.former_success()?.clone();

        let (index, key) =
            self.keys.iter().enumerate().find(|(_, key)| self.record_on(key).is_none_or(|it| !it.done))?;
        let own = self.record_on(key).cloned().unwrap_or_else(|| self.placed(self.record(key), key));
        let job = own.job.map(|job| JobNote { former: Some(former.clone()), ..job });
        let copy = OnceRecord { done: true, attempts: own.attempts.max(1), claim, host, at_ms, job, ..own };
        Some(Step::Send(index, OnceRequest::Offer(copy)))
    }

    /// After this run's success, returns the next record that marks the former line's period, with its key's index.
    pub(super) fn mark_of_former(&self) -> Option<(usize, OnceRecord)> {
        let former = self.former().filter(|_| !self.is_overtaken())?;
        let (_, own) = self.started().next()?;
        let is_open = |key: &KeyState| key.record(&former.id).is_none_or(|it| !it.done && self.is_former(it));
        let (index, key) = self.keys.iter().enumerate().find(|(_, key)| is_open(key))?;

        let (round, attempts, _) = key.record(&former.id).map(OnceRecord::rank).unwrap_or_default();
        let (begins_ms, ends_ms) = (Some(former.begins_ms), Some(former.ends_ms));
        let job = JobNote { begins_ms, ends_ms, schedule: None, spelling: key.spelling.clone(), ..self.note.clone() };
        // The run's own record stays the job's latest.
        let (id, at_ms) = (former.id.clone(), own.at_ms.saturating_sub(1));
        let mark = OnceRecord { id, round, attempts: attempts.max(1), done: true, at_ms, ..self.record(key) };
        Some((index, OnceRecord { job: Some(job), ..mark }))
    }
}

fn former_in(record: &OnceRecord) -> Option<&FormerPeriod> {
    record.job.as_ref()?.former.as_ref()
}
