//! Folds the entries that a store has only counted and queued, and says how long each may wait for that.

use super::Totals;
use crate::claim::{ClaimId, metadata};
use crate::job::schedule::expectation::Expectation;
use crate::job::{Job, JobSchedule, LogEntry, LogEvent};

/// An entry that is counted, but not folded yet.
pub(crate) struct QueuedEntry {
    pub(crate) entry: LogEntry,
    /// Whether its run had been counted as lost before.
    pub(crate) was_lost: bool,
    /// Whether a later entry is folded already. Such entries come first in a queue.
    pub(crate) is_late: bool,
}

/// How soon an entry must be folded. Every reader folds the queue too, so this matters only for how long the store
/// keeps the totals, for what a full queue may drop, and for readers that know no queue.
pub(crate) enum FoldUrgency {
    Never,
    /// At once if it changes what is [`Watched`].
    IfWatched,
    AtOnce,
    /// At once, and it may never be dropped.
    Vital,
}

impl LogEntry {
    /// Whether the entry goes through the count of runs, which finds duplicates.
    pub(crate) fn is_end_of_run(&self) -> bool {
        !(self.is_step() || self.is_retirement() || self.is_dismissal())
    }

    /// Whether the entry sets the end of a freeze.
    pub(crate) fn moves_freeze(&self) -> bool {
        self.event == LogEvent::Frozen || self.event == LogEvent::Revoked && metadata::is_freeze(&self.metadata)
    }

    pub(crate) fn urgency(&self) -> FoldUrgency {
        if self.is_failure() || self.is_retirement() || self.is_dismissal() || self.moves_freeze() {
            // `-- ./backup` has failed, or an operator has acted.
            FoldUrgency::Vital
        } else if self.owner().is_some_and(|owner| owner.expect_ms.is_some()) {
            // `--once-per day -- ./backup` moves a deadline, even if it is skipped.
            FoldUrgency::AtOnce
        } else if self.is_skip() {
            // `--skip -- ./sync` has found the key busy.
            FoldUrgency::Never
        } else {
            // `-- ./backup` has succeeded. That may end a failure, or be a manual run of a scheduled job.
            FoldUrgency::IfWatched
        }
    }
}

/// The parts of the totals that can raise an alarm.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Watched {
    /// The claims of the key's open failures, and of those of its programs and lines.
    failures: Vec<Option<ClaimId>>,
    /// The key's own expectation, or its retirement.
    expected: Option<Expectation>,
    scheduled: Vec<Job>,
    failed: Vec<WatchedFailure>,
}

/// A failure of a job without a schedule.
#[derive(PartialEq, Eq)]
struct WatchedFailure {
    id: Option<ClaimId>,
    /// The job's line and command, which decide what later runs belong to it.
    line: JobSchedule,
    command: (Option<String>, Option<u64>),
    /// Whether the job has succeeded since, on another host.
    has_succeeded: bool,
}

impl Watched {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Totals {
    pub(crate) fn fold_queue(&mut self, queue: &[QueuedEntry]) {
        let (late, in_order) = queue.split_at(queue.partition_point(|queued| queued.is_late));
        self.fold_late(late);
        for queued in in_order {
            self.fold(&queued.entry, queued.was_lost);
        }
    }

    pub(crate) fn watched(&self) -> Watched {
        let mut watched = Watched::default();
        watched.failures.extend(self.failures().into_iter().chain(self.failed_programs()).map(|run| run.id));
        watched.failures.extend(self.failed_lines().map(|run| run.id));
        if self.expected.retired || self.expected.every_ms > 0 {
            watched.expected = Some(self.expected);
        }
        for (line, job) in self.jobs().iter() {
            if line.is_scheduled() {
                watched.scheduled.push(job.clone());
            } else {
                watched.failed.extend(job.failures().map(|run| WatchedFailure {
                    id: run.id,
                    line: line.clone(),
                    command: (job.program().map(Into::into), job.args()),
                    has_succeeded: job.success_ms() > Some(run.at_ms),
                }));
            }
        }
        watched
    }
}
