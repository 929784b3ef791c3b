//! The calls that only Linux has.

pub(crate) mod proc;
pub(crate) mod reaper;
pub(crate) mod spawn;
