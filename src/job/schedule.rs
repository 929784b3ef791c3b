//! When a job should run: cron expressions, periods, and the times at which it is due and overdue.

pub(crate) mod cron;
pub(super) mod due;
pub(super) mod expectation;
pub(super) mod once_per;
pub(crate) mod period;
pub(crate) mod timetable;
