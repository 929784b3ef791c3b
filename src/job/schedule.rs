//! When a job should run: cron expressions, periods, and the times at which it is due and overdue.

pub(crate) mod cron;
pub(super) mod due;
pub(super) mod expectation;
pub(super) mod once_per;
pub(crate) mod period;
pub(crate) mod timetable;

use std::time::Duration;

/// The longest period. The records of `--once` last just as long.
pub(super) const LONGEST_PERIOD: Duration = Duration::from_secs(400 * 24 * 3600);
