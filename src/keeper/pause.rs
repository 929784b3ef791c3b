//! `--on-lost pause` in the keeper: instead of killing the command's process tree when the lease runs out, stop it
//! until a renewal.
//!
//! `rule` decides when the tree stops, runs or dies. `driver` carries that out with [`crate::child::Freezer`], which
//! knows how to stop a tree and nothing about leases.

mod driver;
mod rule;

use std::os::fd::RawFd;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(super) use self::driver::PauseDriver;
pub use self::rule::{PauseRule, PauseStep};
use crate::child::PauseBlocker;

/// The mode of a claim file while its run is paused; otherwise it is 0600.
pub const PAUSED_MODE: u32 = 0o700;

/// The keeper's configuration for pausing.
#[derive(Clone, Debug)]
pub struct PauseSpec {
    /// The longest pause before the command's process tree is killed (`--pause-at-most`).
    pub at_most: Duration,
    /// The run's claim files. The keeper sets their mode to [`PAUSED_MODE`] during a pause, so that `inspect` sees the
    /// pause even if rlock is stopped.
    pub claim_files: Vec<RawFd>,
}

/// A change in a pause. Instants are times since boot, because rlock may read them much later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PauseEvent {
    /// The command's whole process tree has stopped. The value is the instant at which the pause was due.
    Paused(Duration),
    /// The command's process tree was continued at this instant.
    Resumed(Duration),
    /// This process prevents the pause. The command's process tree will be killed unless the lease is renewed first.
    Failed(PauseBlocker),
}
