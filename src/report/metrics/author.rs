//! Which run without a name has written a metrics file. A run cannot ask the store which jobs its key has, so a comment
//! in the file lets it judge much as `status` does.

use serde::{Deserialize, Serialize};

use crate::claim::Owner;
use crate::job::OUTLASTS_MS;
use crate::job::once::job::MARK;

const COMMENT: &str = "# The run without a name: ";

/// What tells one job without a name from another.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Author {
    /// The program; `None` if any success ends its failure.
    program: Option<String>,
    /// The checksum of the command line.
    args: Option<u64>,
    /// The checksum of the scheduled times, or else the expected interval.
    schedule: Option<u64>,
    /// The ID of `--once`.
    once: Option<String>,
    /// The other programs that had failed before this run did, and when.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<(Author, u64)>,
}

/// What a named run does with the metrics that a run without a name has left for its key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnnamedMetrics {
    /// They may be the job's own, from before it had a name or from a release that ignored names.
    TakeOver,
    /// They belong to another job.
    Keep,
    /// They come from a run that may never be repeated, and would only grow old.
    Remove,
}

impl Author {
    /// `is_lasting` is whether a failure of this run outlasts the success of another program.
    pub(crate) fn new(run: &Owner, is_lasting: bool) -> Self {
        let program = run.cmd.clone().filter(|_| is_lasting);
        let schedule = run.timetable.or(run.expect_ms);
        Self { program, args: run.args, schedule, once: run.once.clone(), earlier: Vec::new() }
    }

    pub(super) fn in_file(text: &str) -> Option<Self> {
        serde_json::from_slice(text.lines().find_map(|line| line.strip_prefix(COMMENT))?.as_bytes()).ok()
    }

    pub(super) fn comment(&self) -> String {
        format!("{COMMENT}{}\n", serde_json::to_string(self).unwrap_or_default())
    }

    /// Whether this run's success ends a failure of `failed` that is `age_ms` old.
    pub(super) fn ends_failure_of(&self, failed: &Self, age_ms: u64) -> bool {
        failed.program.is_none()
            || [failed.program.as_deref(), Some(MARK)].contains(&self.program.as_deref())
            || failed.schedule.is_some() && failed.schedule == self.schedule
            || failed.once.is_some() && failed.once == self.once
            || age_ms >= OUTLASTS_MS
    }

    /// The failures of other programs that this run leaves open, oldest first. `last` has failed at `failed_ms`.
    pub(super) fn left_open(&self, last: &Self, failed_ms: u64, now_ms: u64) -> Vec<(Self, u64)> {
        let all = last.earlier.iter().cloned().chain([(Self { earlier: Vec::new(), ..last.clone() }, failed_ms)]);
        all.filter(|(failed, at_ms)| !self.ends_failure_of(failed, now_ms.saturating_sub(*at_ms))).collect()
    }

    pub(super) fn with_earlier(self, earlier: Vec<(Self, u64)>) -> Self {
        Self { earlier, ..self }
    }

    /// The author of a file that this run takes from `earlier`. A manual run leaves the job's schedule alone.
    pub(super) fn after(&self, earlier: Option<&Self>) -> Self {
        Self { schedule: self.schedule.or_else(|| earlier?.schedule), ..self.clone() }
    }

    /// What this named run does with the metrics of `other`, which may have an open failure from `failed_ms`.
    pub(super) fn judge(
        &self,
        other: Option<&Self>,
        failed_ms: Option<u64>,
        now_ms: u64,
        has_succeeded: bool,
    ) -> UnnamedMetrics {
        let Some(other) = other else { return UnnamedMetrics::TakeOver };
        let stays = |failed, at_ms| !(has_succeeded && self.ends_failure_of(failed, now_ms.saturating_sub(at_ms)));
        if other.earlier.iter().any(|(failed, at_ms)| stays(failed, *at_ms)) {
            UnnamedMetrics::Keep
        } else if other.args == self.args {
            UnnamedMetrics::TakeOver
        } else if other.schedule.is_some() || failed_ms.is_some_and(|at_ms| stays(other, at_ms)) {
            UnnamedMetrics::Keep
        } else {
            UnnamedMetrics::Remove
        }
    }
}
