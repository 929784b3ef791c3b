//! The model's rule for freezes, from "Alarms" in docs/reference/freezes.md.
//!
//! The model knows a job's usual deadline only as two readings, the earliest and the latest that the manual allows.

use std::ops::Range;

use super::crontab::Line;
use super::model::{OVERDUE_AFTER, SHORTEST_DAY};

/// The times at which a key was frozen, or is meant to be.
#[derive(Default)]
pub(super) struct Windows(Vec<Range<u64>>);

impl Windows {
    /// Adds a freeze, or moves the end of the one that is in force.
    pub(super) fn set(&mut self, freeze: Range<u64>) {
        let start = self.0.pop_if(|last| freeze.start <= last.end).map_or(freeze.start, |last| last.start);
        self.0.push(start..freeze.end);
    }

    pub(super) fn overlap(&self, period: Range<u64>) -> bool {
        self.0.iter().any(|freeze| freeze.start < period.end && period.start < freeze.end)
    }

    /// The earliest time at which the job may be overdue, if it is due at `next_time`.
    pub(super) fn earliest(&self, line: &Line, next_time: Option<u64>, readings: [u64; 2]) -> u64 {
        self.postponed(line, next_time, readings)[0]
    }

    pub(super) fn latest(&self, line: &Line, next_time: Option<u64>, readings: [u64; 2]) -> u64 {
        self.postponed(line, next_time, readings)[1]
    }

    fn postponed(&self, line: &Line, mut next_time: Option<u64>, mut readings: [u64; 2]) -> [u64; 2] {
        let allowances = readings.map(|deadline| next_time.map_or(line.intervals[0], |due| deadline - due));
        for freeze in &self.0 {
            if readings[1] < freeze.start || next_time >= Some(freeze.end) {
                continue;
            }
            let is_due_inside = next_time.is_some_and(|due| freeze.contains(&due));
            let [first, last] = readings;
            readings = match line.times().filter(|_| line.intervals[1] < SHORTEST_DAY) {
                // Short periods are excused, so the job is next due after the freeze.
                Some(times) => {
                    let due = times.next(freeze.end);
                    next_time = if first < freeze.start { next_time } else { Some(due) };
                    [
                        due + OVERDUE_AFTER,
                        if allowances[1] == OVERDUE_AFTER { due + OVERDUE_AFTER } else { times.next(due) },
                    ]
                }
                None if is_due_inside || last <= freeze.end => allowances.map(|allowance| freeze.end + allowance),
                None if first <= freeze.end => [freeze.end, last.max(freeze.end + allowances[1])],
                None => readings,
            };
            // A job that was overdue before stays so.
            readings[0] = if first < freeze.start { first } else { readings[0] };
        }
        readings
    }
}
