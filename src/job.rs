//! The rules for jobs: what a run says, which job it belongs to, failures, schedules, IDs, totals and health. No clock,
//! no I/O.

mod failures;
mod health;
mod identity;
mod jobs;
mod log;
pub mod once;
mod run;
pub(crate) mod schedule;
mod totals;

pub(crate) use self::failures::{OUTLASTS_MS, ResolutionTimes};
pub use self::health::RetireTarget;
pub(crate) use self::health::{
    Caveat, Configured, Deadline, Failure, Health, JobState, MOST_AHEAD_MS, MOST_FREEZE_WAIT_MS, MOST_KEPT_OPEN_MS,
    NamedJob, OnceId, Problem, Remedy, attempts_left, host_of,
};
pub(crate) use self::identity::{JobSchedule, SHARED};
use self::jobs::{Job, MOST_HOSTS, ProgramSuccess, make_room, name_in};
pub(crate) use self::jobs::{Jobs, MOST_JOBS};
pub(crate) use self::log::{
    ALREADY_DONE, KEPT_FAILURES, LeaseEnd, Losses, MOST_MINOR_ENTRIES, RECENT_RUNS, Span, keep_newest,
};
pub use self::log::{
    Cause, History, LogEntry, LogEvent, LossDating, MOST_ENTRIES, Retention, RunResult, RunVerdict, word,
};
use self::run::Run;
pub(crate) use self::schedule::once_per::{KeySet, OncePer};
use self::totals::Freezes;
pub use self::totals::{BUCKETS_MS, Histogram, Totals};
#[cfg(test)]
pub(crate) use self::{log::FAILURE_KEPT_FOR, log::RetiredItems, schedule::due::Due};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
