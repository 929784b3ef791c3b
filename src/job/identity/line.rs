//! A job's name and one of its schedules, as on a line of a crontab.

use serde::{Deserialize, Serialize};

use crate::job::schedule::period::Period;
use crate::job::schedule::timetable::Timetable;

/// The job name for unnamed runs with a shared lock, so that their successes never count for the key's other runs.
pub(crate) const SHARED: &str = "shared runs";

/// A job's name and optional schedule, as on a crontab line. The schedule is a timetable or the interval of `--expect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JobSchedule {
    /// The job's name; empty for an unnamed job.
    name: String,
    /// The checksum of the scheduled times.
    #[serde(skip_serializing_if = "Option::is_none")]
    timetable: Option<u64>,
    /// The cron expression or the period.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    every_ms: Option<u64>,
}

impl JobSchedule {
    pub(crate) fn new(name: String, timetable: Option<u64>, schedule: Option<String>, every_ms: Option<u64>) -> Self {
        Self { name, timetable, schedule, every_ms: every_ms.filter(|ms| *ms > 0 && timetable.is_none()) }
    }

    /// Builds the name and schedule of a job that a table in the config file describes.
    pub(crate) fn of_table(name: String, timetable: Option<&Timetable>, every_ms: u64) -> Self {
        Self::new(name, timetable.map(|it| it.checksum().into()), timetable.map(Timetable::schedule), Some(every_ms))
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The name, if the user has given one.
    pub(crate) fn given_name(&self) -> Option<&str> {
        Some(self.name()).filter(|name| !["", SHARED].contains(name))
    }

    /// The name that the job's IDs belong to. Shared runs have no IDs, so here any name is the user's.
    pub(crate) fn name_of_ids(&self) -> Option<&str> {
        Some(self.name()).filter(|name| !name.is_empty())
    }

    pub(crate) fn is_scheduled(&self) -> bool {
        self.timetable.is_some() || self.is_interval()
    }

    pub(crate) fn is_interval(&self) -> bool {
        self.every_ms.is_some()
    }

    pub(crate) fn timetable(&self) -> Option<u64> {
        self.timetable
    }

    pub(crate) fn every_ms(&self) -> Option<u64> {
        self.every_ms
    }

    pub(crate) fn schedule(&self) -> Option<&str> {
        self.schedule.as_deref()
    }

    /// Whether `self` and `other` have the same schedule, by checksum (which ignores spelling) or by text (which
    /// ignores the time zone).
    pub(crate) fn has_schedule_of(&self, other: &Self) -> bool {
        (self.timetable, self.every_ms) == (other.timetable, other.every_ms)
            || self.schedule.is_some() && self.schedule == other.schedule
    }

    pub(crate) fn matches(&self, other: &Self) -> bool {
        self.name == other.name && self.has_schedule_of(other)
    }

    /// `NAME@SCHEDULE`, as `retire --job` takes it. Either part may be empty.
    pub(crate) fn label(&self) -> String {
        format!("{}@{}", self.name, self.schedule_text())
    }

    pub(crate) fn schedule_text(&self) -> String {
        let interval = self.every_ms.map(|ms| format!("every {}", Period::Fixed(ms / 1000).text()));
        let schedule = self.schedule.clone().or(interval).or(self.timetable.map(|sum| sum.to_string()));
        schedule.unwrap_or_default()
    }
}
