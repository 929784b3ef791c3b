//! What a host's config file says about the jobs of a key.

use std::time::Duration;

use crate::claim::Declaration;
use crate::exit::Error;
use crate::job::JobSchedule;
use crate::job::schedule::timetable::Timetable;

/// What this host's config file says about the health of a job.
#[derive(Clone, Debug, Default)]
pub(crate) struct Configured {
    /// The longest time allowed between two successes. For a job with a schedule, that is two periods.
    pub(crate) every: Option<Duration>,
    pub(crate) timetable: Option<Timetable>,
    pub(crate) warn_held: Option<Duration>,
    /// The name and the schedule of the job that the key's config table expects.
    pub(crate) line: Option<JobSchedule>,
    /// Whether a `hold` counts as a run of the expected job. False if the table has the run-only `once-per` or `name`.
    pub(crate) counts_holds: bool,
    /// The settings of the file that would refuse, delay or reschedule a retry with `--once`.
    pub(crate) unfit_for_retry: Vec<&'static str>,
    /// The file, if the key's table has a command.
    pub(crate) declaration: Option<Declaration>,
    /// The ID that the table's `once-per` gives a run now.
    pub(crate) present_id: Option<String>,
    /// The config error with which a run without options would fail.
    pub(crate) refusal: Option<Error>,
    /// The error with which `run` and `hold` would reject the configured ttl, which may still suit `acquire`.
    pub(crate) ttl_refusal: Option<Error>,
}
