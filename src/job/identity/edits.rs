//! Tracks a job's former crontab lines, to distinguish an edited line from an additional line.
//!
//! While an edit spreads, some hosts run the old line after others have run the new one. If a single host does both in
//! that order, the edit was undone. But if the other line then returns in time too, the crontab has both.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::JobSchedule;
use crate::job::{MOST_HOSTS, Run, make_room};

const MOST_LINES: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Edits {
    /// The job's former names and schedules, oldest first.
    lines: Vec<JobSchedule>,
    /// When each host first ran the job under its current name and schedule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hosts: BTreeMap<String, u64>,
    /// The last host that ran the job under a former name or schedule but never the current one, and when it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    behind: Option<(String, u64)>,
    /// If the last edit went back to a former line: when the line that it replaced would have been overdue.
    #[serde(skip_serializing_if = "Option::is_none")]
    lapses_ms: Option<u64>,
}

impl Edits {
    pub(crate) fn add(&mut self, replaced: JobSchedule) {
        self.lines.push(replaced);
        self.lines.drain(..self.lines.len().saturating_sub(MOST_LINES));
        self.hosts.clear();
        self.lapses_ms = None;
    }

    pub(crate) fn note_reversal(&mut self, restored: &JobSchedule, lapses_ms: Option<u64>) {
        self.lapses_ms = lapses_ms;
        self.forget(restored);
    }

    /// Whether a `run` under a former line follows a reversal so soon that its line has probably never been removed.
    pub(crate) fn takes_turns_with(&self, run: &Run<'_>) -> bool {
        Some(run.entry.began_ms()) < self.lapses_ms
    }

    pub(crate) fn has(&self, line: &JobSchedule) -> bool {
        self.lines.iter().any(|replaced| replaced.matches(line))
    }

    /// Notes that the run's host uses the job's current name and schedule.
    pub(crate) fn on_present(&mut self, run: &Run<'_>) {
        let host = run.host();
        self.behind.take_if(|(behind, _)| *behind == host);
        if !self.lines.is_empty() && !self.hosts.contains_key(&host) {
            make_room(&mut self.hosts, MOST_HOSTS, |at_ms| *at_ms);
            self.hosts.insert(host, run.entry.began_ms());
        }
    }

    /// Whether the run's host had used the job's current name and schedule before the run began.
    pub(crate) fn has_reached(&self, run: &Run<'_>) -> bool {
        self.hosts.get(&run.host()).is_some_and(|since_ms| run.entry.began_ms() >= *since_ms)
    }

    /// When the first known run under the current name and schedule began, if the job had others before.
    pub(crate) fn since_ms(&self) -> Option<u64> {
        self.hosts.values().min().copied()
    }

    /// Notes the host of a run under a former name or schedule, unless that host has used the current one.
    pub(crate) fn note_behind(&mut self, run: &Run<'_>) {
        if !self.hosts.contains_key(&run.host()) {
            self.behind = Some((run.host(), run.entry.at_ms));
        }
    }

    /// Stops treating `line` as replaced.
    pub(crate) fn forget(&mut self, line: &JobSchedule) {
        self.lines.retain(|replaced| !replaced.matches(line));
        if self.lines.is_empty() {
            *self = Self::default();
        }
    }

    pub(crate) fn behind(&self) -> Option<&(String, u64)> {
        self.behind.as_ref()
    }
}
