//! rlock's view of the signals that the keeper and its witness get.

use super::Keeper;
use crate::clock::BootInstant;
use crate::sys::proc;

/// The signals that rlock's helpers have read.
#[derive(Debug, Default)]
pub(crate) struct Sightings {
    /// Each signal as often as the witness has read it, with the earliest time at which that may have been.
    pub(crate) witness: Vec<(i32, BootInstant)>,
    /// The keeper's signals, one bit each.
    pub(crate) keeper: u64,
}

/// The signals that rlock's helpers have got but not yet read, one bit each.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnreadSignals {
    pub(crate) witness: u64,
    pub(crate) keeper: u64,
}

impl Keeper {
    /// Whether the signals of the keeper and its witness say anything about the command's.
    pub(crate) fn is_witnessing(&self) -> bool {
        self.shared.is_witnessing() && !self.is_gone
    }

    /// The signals that the keeper and its witness have read since the last call.
    pub(crate) fn take_sightings(&self) -> Sightings {
        let witness = self.shared.seen_by_witness().take().map(|(signal, at)| (signal, BootInstant::at(at))).collect();
        Sightings { witness, keeper: self.shared.take_seen_by_keeper() }
    }

    pub(crate) fn unread_signals(&self) -> UnreadSignals {
        // A stopped witness may have had its signals for long.
        let witness = self.shared.witness().filter(|pid| !proc::is_stopped(*pid));
        UnreadSignals { witness: witness.map_or(0, proc::pending_signals), keeper: proc::pending_signals(self.pid) }
    }
}
