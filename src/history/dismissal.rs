//! The notes of `rlock retire`. A *retirement* ends all that a key expects, and all its failures. A *dismissal* ends
//! only the jobs and failures that it lists; it is an event of its own, which earlier releases ignore.

use serde::{Deserialize, Serialize};

use super::jobs::Line;
use super::{ENDS, LogEntry, LogEvent, Totals};
use crate::claim::ClaimId;

const RETIRED: &str = "retired";
const DISMISSED: &str = "dismissed";

/// What a note of `rlock retire` ends.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ends {
    pub(crate) jobs: Vec<Line>,
    /// The claims of the failed runs.
    pub(crate) failures: Vec<ClaimId>,
    /// The runs that the user has seen as lost. A store that has yet to log such a loss does so before this note.
    pub(crate) lost: Vec<ClaimId>,
    /// The value of `--host`, for `history`.
    pub(crate) host: Option<String>,
}

impl LogEntry {
    /// The note by which the owner of `record` retires a whole key. `id` is an unused claim.
    pub(crate) fn retirement(id: ClaimId, record: String) -> Self {
        Self { event: LogEvent::Other(RETIRED.into()), id: Some(id), record, ..Self::default() }
    }

    pub(crate) fn dismissal(id: ClaimId, record: String) -> Self {
        Self { event: LogEvent::Other(DISMISSED.into()), ..Self::retirement(id, record) }
    }

    pub(crate) fn is_retirement(&self) -> bool {
        matches!(&self.event, LogEvent::Other(name) if name == RETIRED)
    }

    pub(crate) fn is_dismissal(&self) -> bool {
        matches!(&self.event, LogEvent::Other(name) if name == DISMISSED)
    }

    pub(crate) fn ends(&self) -> Ends {
        self.field(ENDS).unwrap_or_default()
    }

    pub(crate) fn with_ends(self, ends: &Ends) -> Self {
        let is_empty = ends.jobs.is_empty() && ends.failures.is_empty() && ends.lost.is_empty();
        self.with_field(ENDS, (!is_empty).then_some(ends))
    }

    /// The losses that this note has seen, and that the `totals` have not counted.
    pub(crate) fn uncounted_losses(&self, totals: &Totals) -> Vec<ClaimId> {
        self.ends().lost.into_iter().filter(|id| !totals.has_lost(*id)).collect()
    }
}
