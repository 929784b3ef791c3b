//! What `inspect` shows of a key's records of `--once`.

use serde::Serialize;

use crate::job::once::OnceRecord;
use crate::job::once::job::{LONGEST_NAME, StoredId};
use crate::text::{instant, shown};

/// An ID of --once or --once-per.
#[derive(Clone, Debug, Serialize)]
pub struct OnceView {
    /// The ID.
    pub id: String,
    /// How often the command was started under this ID.
    pub attempts: u32,
    /// The host of the last attempt.
    pub host: String,
    /// When the last attempt succeeded, or else when it began, by the store's clock.
    pub recorded_at: String,
    /// Whether the ID has a success or, with 0 attempts, was skipped because its cron expression was new.
    pub done: bool,
    /// The job's --name.
    pub name: Option<String>,
    /// The program of the last attempt, if that is recorded.
    pub cmd: Option<String>,
    /// How many keys the job has, if that is recorded.
    pub key_count: Option<usize>,
}

impl OnceView {
    /// Returns the ID that was done last, and the ID that was started last if it is newer and has no success.
    pub(crate) fn latest(records: &[OnceRecord]) -> (Option<Self>, Option<Self>) {
        let done = records.iter().filter(|record| record.done).max_by_key(|record| record.at_ms);
        let started = records.iter().max_by_key(|record| record.at_ms).filter(|record| !record.done);
        (done.map(Self::new), started.map(Self::new))
    }

    pub(crate) fn new(record: &OnceRecord) -> Self {
        let StoredId { id, name, .. } = StoredId::parse(&record.id);
        Self {
            id: id.into(),
            attempts: record.attempts,
            host: record.host.clone(),
            recorded_at: instant(record.at_ms),
            done: record.done,
            name: name.map(Into::into),
            cmd: record.job.as_ref().map(|job| job.cmd.clone()),
            key_count: record.job.as_ref().map(|job| job.key_count),
        }
    }

    /// Formats the ID for `inspect`, as in `2026-03-01, attempt 2 on db1 at 2026-03-01T02:10:07.312Z (backup)`.
    pub(super) fn line(&self) -> String {
        let id = StoredId { id: &self.id, name: self.name.as_deref(), keys: None }.shown();
        let keys = self.key_count.filter(|count| *count > 1).map(|count| format!(", {count} keys")).unwrap_or_default();
        let job = self.cmd.as_ref().map(|cmd| format!(" ({}{keys})", shown(cmd, LONGEST_NAME))).unwrap_or_default();
        let attempt = if self.attempts == 0 { "skipped as new".into() } else { format!("attempt {}", self.attempts) };
        format!("{id}, {attempt} on {} at {}{job}", shown(&self.host, 64), self.recorded_at)
    }
}
