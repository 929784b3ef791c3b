//! rlock's view of the signals that the keeper and its witness get.

use super::Keeper;
use crate::clock::BootInstant;
use crate::sys::proc;

/// The signals that rlock's helpers have got, one bit each.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sightings {
    pub(crate) witness: u64,
    pub(crate) keeper: u64,
    /// When the witness read the first of them.
    pub(crate) since: Option<BootInstant>,
}

impl Keeper {
    /// Whether the signals of the keeper and its witness say anything about the command's.
    pub(crate) fn is_witnessing(&self) -> bool {
        self.shared.is_witnessing() && !self.is_gone
    }

    /// Whether the keeper or its witness has noted a signal since the last [`Self::take_sightings`].
    pub(crate) fn has_sightings(&self) -> bool {
        self.shared.has_sightings()
    }

    /// The signals that the keeper and its witness have got since the last call, even if they have yet to read them.
    pub(crate) fn take_sightings(&self) -> Sightings {
        // A stopped witness may have had its signals for long.
        let witness = self.shared.witness().filter(|pid| !proc::is_stopped(*pid));
        let [witness, keeper] = [witness, Some(self.pid)].map(|pid| pid.map_or(0, proc::pending_signals));
        let noted = self.shared.take_sightings();
        Sightings { witness: witness | noted.witness, keeper: keeper | noted.keeper, ..noted }
    }
}
