//! The log entry that says why the lock of `acquire --follow-job` is still held after its CI job has ended.

use super::{History, LogEntry, LogEvent, RunResult};
use crate::claim::ClaimId;
use crate::claim::metadata::OwnerMembers;

impl LogEntry {
    /// Creates the entry for the holder with this `metadata`. `id` is an unused claim id, so every release of rlock
    /// clears the result, and logs the entry without counting a run.
    pub(crate) fn outlived(id: ClaimId, metadata: String, why: String) -> Self {
        Self {
            event: LogEvent::Outlived,
            id: Some(id),
            metadata,
            result: Some(RunResult::Released),
            reason: Some(why),
            ..Self::default()
        }
    }

    pub(crate) fn why_outlived(&self) -> Option<&str> {
        if self.event == LogEvent::Outlived { self.reason.as_deref() } else { None }
    }
}

impl History {
    /// Why the holder with this `metadata` still has the key, if its CI job has ended.
    pub(crate) fn why_outlived(&self, metadata: &str) -> Option<&str> {
        let job = |metadata| OwnerMembers::of(metadata).map(|owner| (owner.host, owner.pid, owner.ci_job));
        self.entries
            .iter()
            .rfind(|it| it.why_outlived().is_some() && job(&it.metadata) == job(metadata))?
            .why_outlived()
    }
}
