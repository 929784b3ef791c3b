//! The log entry that says which processes keep a lock after its command or its CI job has ended.

use std::collections::HashSet;

use super::{HOLDER, History, LogEntry, LogEvent, RunResult};
use crate::claim::{ClaimId, Owner};

impl LogEntry {
    /// Creates the entry for the run with this `metadata`. `id` is an unused claim id, so every release of rlock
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

    /// Makes the entry say that a run under the claim `holder` has waited so long for its background work, or with
    /// `None` that it waits no more.
    pub(crate) fn with_wait(self, holder: ClaimId, waited_ms: Option<u64>) -> Self {
        Self { waited_ms, ..self }.with_field(HOLDER, Some(holder))
    }

    pub(crate) fn why_outlived(&self) -> Option<&str> {
        if self.event == LogEvent::Outlived { self.reason.as_deref() } else { None }
    }

    fn holder(&self) -> Option<ClaimId> {
        self.field(HOLDER)
    }
}

/// A run that stays open for its command's background work.
#[derive(Clone, Copy)]
pub(crate) struct BackgroundWait<'a> {
    /// When the command's first process exited.
    pub(crate) since_ms: u64,
    /// The text that names the process.
    pub(crate) why: &'a str,
}

impl History {
    /// Why the claim `holder` with this `metadata` still has the key, if its command or its CI job has ended.
    pub(crate) fn why_outlived(&self, holder: ClaimId, metadata: &str) -> Option<&str> {
        let job = |metadata| Owner::of(metadata).and_then(|owner| Some((owner.host, owner.pid, owner.ci_job?)));
        let own = job(metadata);
        let of_job =
            self.entries.iter().rfind(|it| it.why_outlived().is_some() && own.is_some() && job(&it.metadata) == own);
        of_job.and_then(LogEntry::why_outlived).or_else(|| Some(self.background_wait(holder)?.why))
    }

    /// The longest wait for background work among the runs under the claim `holder`.
    pub(crate) fn background_wait(&self, holder: ClaimId) -> Option<BackgroundWait<'_>> {
        let mut runs = HashSet::new();
        let latest = self.entries.iter().rev().filter(|it| it.holder() == Some(holder) && runs.insert(&it.metadata));
        latest
            .filter_map(|it| {
                Some(BackgroundWait { since_ms: it.at_ms.saturating_sub(it.waited_ms?), why: it.why_outlived()? })
            })
            .min_by_key(|wait| wait.since_ms)
    }

    /// Whether the last entry about the background work of the run of `entry` says the same.
    pub(crate) fn has_wait(&self, entry: &LogEntry) -> bool {
        let last = self.entries.iter().rfind(|it| it.holder() == entry.holder() && it.metadata == entry.metadata);
        last.is_some_and(|last| last.reason == entry.reason)
    }
}
