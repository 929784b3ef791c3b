//! Where a job stands in its timetable. Each scheduled run works that out.
//!
//! `store/redis/lua/jobs.lua` has the same rule.

use serde::{Deserialize, Serialize};

use super::is_default;

/// As a run notes it at its end, and as the totals keep it. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Due {
    /// A checksum of the timetable, to tell an edit.
    pub(super) timetable: u32,
    /// The scheduled time of the latest run.
    pub(super) period_ms: u64,
    /// The first scheduled time that has no success.
    pub(super) next_ms: u64,
    /// The end of its period, if the last success has lasted beyond its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next_end_ms: Option<u64>,
    /// How long after `next_ms` the job is overdue, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) after_ms: Option<u64>,
    /// Whether `--overdue-after` says so. The limit then also holds for a job that is running.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) chosen: bool,
}

impl Due {
    /// After the first run under this timetable. `is_done`: its period has a success.
    pub(super) fn first(self, is_done: bool) -> Self {
        if is_done { self } else { Self { next_ms: self.period_ms, next_end_ms: None, ..self } }
    }

    /// After a later run that has noted `new`.
    pub(super) fn followed_by(self, new: Self, is_done: bool) -> Self {
        if self.timetable != new.timetable {
            return new.first(is_done);
        }
        // A retry or a skip does not take back that the period has had a start on time.
        let earlier_limit = self.after_ms.filter(|_| self.period_ms == new.period_ms);
        let Self { next_ms, next_end_ms, .. } = if is_done { new } else { self };
        Self { next_ms, next_end_ms, after_ms: new.after_ms.or(earlier_limit), ..new }
    }

    /// With the same limit, once every period before `next_ms..end_ms` is done.
    pub(super) fn moved_to(self, (next_ms, end_ms): (u64, u64)) -> Self {
        Self { next_ms, next_end_ms: Some(end_ms), ..self }
    }

    /// The first scheduled time that a `success` has left without one.
    pub(super) fn missed_before(self, success: Self) -> Option<u64> {
        (self.timetable == success.timetable && self.next_ms < success.period_ms).then_some(self.next_ms)
    }

    pub(crate) fn next_ms(self) -> u64 {
        self.next_ms
    }

    /// When the job is overdue. `usual_ms` is when it has had no success for a whole period.
    pub(crate) fn overdue_at_ms(self, usual_ms: u64, is_running: bool) -> u64 {
        let usual_ms = usual_ms.max(self.next_end_ms.unwrap_or(0));
        match self.after_ms.map(|after_ms| self.next_ms.saturating_add(after_ms)) {
            Some(limit_ms) if self.chosen || !is_running => limit_ms,
            Some(limit_ms) => limit_ms.max(usual_ms),
            None => usual_ms,
        }
    }
}
