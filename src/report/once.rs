//! What `inspect` shows of a key's records of `--once`.

use serde::Serialize;

use crate::once::{LONGEST_ID, OnceRecord};
use crate::text::{instant, shown};

/// An ID of --once or --once-per.
#[derive(Clone, Debug, Serialize)]
pub struct OnceView {
    /// The ID.
    pub id: String,
    /// How often it was started.
    pub attempts: u32,
    /// The host of the last attempt.
    pub host: String,
    /// When that succeeded, or else when it began, by the store's clock.
    pub recorded_at: String,
}

impl OnceView {
    /// The ID that was done last, and the one that was started last if that is later and has no success.
    pub(crate) fn latest(records: &[OnceRecord]) -> (Option<Self>, Option<Self>) {
        let done = records.iter().filter(|record| record.done).max_by_key(|record| record.at_ms);
        let started = records.iter().max_by_key(|record| record.at_ms).filter(|record| !record.done);
        (done.map(Self::new), started.map(Self::new))
    }

    fn new(record: &OnceRecord) -> Self {
        let OnceRecord { id, attempts, host, at_ms, .. } = record.clone();
        Self { id, attempts, host, recorded_at: instant(at_ms) }
    }

    /// `2026-03-01, attempt 2 on db1 at 2026-03-01T02:10:07.312Z`.
    pub(super) fn line(&self) -> String {
        let id = shown(&self.id, LONGEST_ID);
        format!("{id}, attempt {} on {} at {}", self.attempts, shown(&self.host, 64), self.recorded_at)
    }
}
