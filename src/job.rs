//! The rules for jobs. No clock, no I/O.
//!
//! A store logs an *entry* for each run that ends, and *folds* it into the key's *totals*. The totals, the holders and
//! the config file then give the *health* of each job.
//!
//! | module | subject |
//! |---|---|
//! | `log` | a key's entries |
//! | `run` | what an entry says about its run, typed |
//! | `identity` | **which job a run belongs to:** `Jobs::identify` |
//! | `failures` | **which success ends a failure:** `Success::ends` |
//! | `jobs` | the state of each job, and how a run changes it |
//! | `totals` | counting and folding, and merging the totals of two stores |
//! | `schedule` | cron expressions, periods, and when a job is due |
//! | `once` | the IDs of `--once`, and whether a run may do one |
//! | `health` | the problems that `status`, `check` and `metrics` report |
//! | `stored` | what earlier releases have stored |
//!
//! | term | meaning |
//! |---|---|
//! | job | The runs on a key that are expected, fail and succeed together. A key can have several. |
//! | line | A `--name` and a schedule, as on a line of a crontab. Either may be absent. |
//! | schedule | The interval or the times of `--expect` or `--once-per`. |
//! | program | The name of the command's first word, such as `make`. |
//! | command line | A checksum of the program and its arguments, without the present date and time. |
//! | manual run | A run that counts for a job without having its line. It never changes the job's schedule. |
//! | reader, writer | A run with a shared lock, and any other run. |
//! | skip | A run that neither started its command nor timed out waiting. |
//! | step | A run under the claim of an `acquire`. |
//! | monitored | A job is monitored until it is retired. |

mod declared;
mod failures;
mod health;
mod identity;
mod jobs;
mod log;
pub mod once;
mod run;
pub(crate) mod schedule;
mod stored;
mod totals;

pub(crate) use self::declared::{DeclaredRun, SCHEDULING_OPTIONS, UNFIT_FOR_RETRY};
pub(crate) use self::failures::{OUTLASTS_MS, ResolutionTimes};
pub use self::health::RetireTarget;
pub(crate) use self::health::{
    Caveat, Configured, Deadline, Failure, Health, JobState, MOST_AHEAD_MS, MOST_FREEZE_WAIT_MS, MOST_KEPT_OPEN_MS,
    NamedJob, OnceId, Owing, Problem, Remedy, attempts_left, host_of,
};
pub(crate) use self::identity::{JobSchedule, SHARED};
use self::jobs::{
    Job, MOST_HOSTS, MOST_PROGRAMS, OwedCause, OwedRun, ProgramSuccess, make_room, name_in, remembered_for_ms,
};
pub(crate) use self::jobs::{Jobs, MOST_JOBS};
pub(crate) use self::log::{
    ALREADY_DONE, FAILURE_KEPT_FOR, KEPT_FAILURES, LeaseEnd, Losses, MOST_MINOR_ENTRIES, RECENT_RUNS, RetiredItems,
    Span, keep_newest,
};
pub use self::log::{
    Cause, History, LogEntry, LogEvent, LossDating, MOST_ENTRIES, Retention, RunResult, RunVerdict, word,
};
use self::run::Run;
#[cfg(test)]
pub(crate) use self::schedule::due::Due;
pub(crate) use self::schedule::once_per::{KeySet, OncePer};
pub(crate) use self::stored::Preview;
pub(crate) use self::totals::Excerpt;
use self::totals::Freezes;
pub use self::totals::{BUCKETS_MS, Histogram, Totals};
pub(crate) use self::totals::{FoldUrgency, QueuedEntry};

/// The members of a stored object that only a newer rlock knows. They are written back as they are.
type Unknown = std::collections::BTreeMap<String, serde_json::Value>;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
