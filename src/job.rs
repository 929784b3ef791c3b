//! The rules for jobs: what a run says, which job it belongs to, failures, schedules, IDs, totals and health. No clock,
//! no I/O.

mod health;
mod history;
pub mod once;
pub(crate) mod schedule;

pub use self::health::RetireTarget;
pub(crate) use self::health::{
    Caveat, Configured, Deadline, Failure, Health, JobState, MOST_AHEAD_MS, MOST_FREEZE_WAIT_MS, MOST_KEPT_OPEN_MS,
    NamedJob, OnceId, Problem, Remedy, attempts_left, host_of,
};
pub(crate) use self::history::jobs::{JobSchedule, Jobs, KeySet, MOST_JOBS, OncePer, SHARED};
pub(crate) use self::history::{
    ALREADY_DONE, KEPT_FAILURES, LeaseEnd, Losses, MOST_MINOR_ENTRIES, OUTLASTS_MS, RECENT_RUNS, ResolutionTimes, Span,
    keep_newest,
};
pub use self::history::{
    BUCKETS_MS, Cause, Histogram, History, LogEntry, LogEvent, LossDating, MOST_ENTRIES, Retention, RunResult,
    RunVerdict, Totals, word,
};
#[cfg(test)]
pub(crate) use self::{history::FAILURE_KEPT_FOR, history::RetiredItems, schedule::due::Due};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
