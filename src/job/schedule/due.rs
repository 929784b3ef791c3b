//! Tracks when a scheduled job is next due. Each scheduled run computes this and logs it.

use serde::{Deserialize, Serialize};

use crate::job::is_default;

/// When a scheduled job is next due and overdue. A run logs this at its end, and the store keeps it with the key's
/// totals. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Due {
    /// A checksum of the timetable, to detect edits.
    pub(in crate::job) timetable: u32,
    /// The scheduled time of the latest run.
    pub(in crate::job) period_ms: u64,
    /// The first scheduled time that has no success.
    pub(in crate::job) next_ms: u64,
    /// The end of the period that begins at `next_ms`. Set if the last success ran past the end of its own period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::job) next_end_ms: Option<u64>,
    /// How long after `next_ms` the job is overdue, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::job) after_ms: Option<u64>,
    /// Whether `after_ms` comes from `--overdue-after`. If so, it also applies while the job is running.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::job) chosen: bool,
}

impl Due {
    /// Returns when the job is due after its first run on this schedule. `is_done` is whether that run's period has a
    /// success.
    pub(in crate::job) fn first(self, is_done: bool) -> Self {
        if is_done { self } else { Self { next_ms: self.period_ms, next_end_ms: None, ..self } }
    }

    /// Returns when the job is due after a later run that logged `new`. `is_done` is whether that run's period has a
    /// success.
    pub(in crate::job) fn followed_by(self, new: Self, is_done: bool) -> Self {
        if self.timetable != new.timetable {
            return new.first(is_done);
        }
        // Keep the delay after which the job is overdue, if a punctual run in the same period has set it: a late retry
        // or a skip must not clear it.
        let earlier_limit = if self.period_ms == new.period_ms { self.after_ms } else { None };
        let Self { next_ms, next_end_ms, .. } = if is_done { new } else { self };
        Self { next_ms, next_end_ms, after_ms: new.after_ms.or(earlier_limit), ..new }
    }

    /// Makes the job next due in the period `next_ms..end_ms`, treating all earlier periods as done. The delay after
    /// which it is overdue stays the same.
    pub(crate) fn moved_to(self, (next_ms, end_ms): (u64, u64)) -> Self {
        Self { next_ms, next_end_ms: Some(end_ms), ..self }
    }

    /// The first scheduled time that was missed before `success`, if any.
    pub(in crate::job) fn missed_before(self, success: Self) -> Option<u64> {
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
