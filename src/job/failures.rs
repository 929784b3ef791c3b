//! Decides which success ends a failure.

mod programs;
mod resolution;

pub(super) use self::programs::FailedPrograms;
pub(crate) use self::programs::OUTLASTS_MS;
pub(crate) use self::resolution::ResolutionTimes;
