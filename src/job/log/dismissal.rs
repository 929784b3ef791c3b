//! The log entries of `rlock retire`. A *retirement* ends all of a key's expectations and failures. A *dismissal* ends
//! only the jobs and failures that it lists.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ENDS, LogEntry, LogEvent};
use crate::claim::ClaimId;
use crate::job::{JobSchedule, Totals};

/// The jobs and failures that a log entry of `rlock retire` clears.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RetiredItems {
    pub(crate) jobs: Vec<JobSchedule>,
    /// The claims of the failed runs.
    pub(crate) failures: Vec<ClaimId>,
    /// The runs whose leases `rlock retire` saw as lost. If the store has not logged such a loss yet, it does so before
    /// it logs the retirement.
    pub(crate) lost: Vec<ClaimId>,
    /// The value of `retire --host`, which `rlock history` shows.
    pub(crate) host: Option<String>,
    /// For `retire --dismiss`: the labels of jobs, each with the time up to which it owes no success.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) excused: BTreeMap<String, u64>,
}

impl RetiredItems {
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.failures.is_empty() && self.excused.is_empty()
    }
}

impl LogEntry {
    /// Creates the entry that retires a whole key. `metadata` is the caller's metadata, and `id` an unused claim id.
    pub(crate) fn retirement(id: ClaimId, metadata: String) -> Self {
        Self { event: LogEvent::Retired, id: Some(id), metadata, ..Self::default() }
    }

    pub(crate) fn dismissal(id: ClaimId, metadata: String) -> Self {
        Self { event: LogEvent::Dismissed, ..Self::retirement(id, metadata) }
    }

    pub(crate) fn is_retirement(&self) -> bool {
        self.event == LogEvent::Retired
    }

    pub(crate) fn is_dismissal(&self) -> bool {
        self.event == LogEvent::Dismissed
    }

    pub(crate) fn ends(&self) -> RetiredItems {
        self.field(ENDS).unwrap_or_default()
    }

    pub(crate) fn with_ends(self, ends: &RetiredItems) -> Self {
        let is_empty = ends.is_empty() && ends.lost.is_empty();
        self.with_field(ENDS, (!is_empty).then_some(ends))
    }

    /// The runs that this `retire` entry lists as having lost their lease, but the key's totals still lack.
    pub(crate) fn uncounted_losses(&self, totals: &Totals) -> Vec<ClaimId> {
        self.ends().lost.into_iter().filter(|id| !totals.has_lost(*id)).collect()
    }
}
