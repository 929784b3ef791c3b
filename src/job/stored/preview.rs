//! What 0.8.0 must see of an entry that waits in Redis's queue. It reads only the members of the totals.

use serde::Serialize;

use crate::claim::metadata;
use crate::job::{LogEntry, RunResult};

/// A member of the totals that the store sets when it queues an entry.
#[derive(Serialize)]
pub(crate) struct Preview {
    member: &'static str,
    value: PreviewValue,
    /// A member that prevents this if it is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    unless: Option<&'static str>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum PreviewValue {
    /// The entry as JSON text.
    Entry,
    /// When the run ended.
    Time,
    /// When it got the key, and when it ended.
    Span,
    Yes,
}

impl LogEntry {
    pub(crate) fn previews(&self) -> Vec<Preview> {
        let set = |member, value| Preview { member, value, unless: None };
        let is_reader = self.is_reader();
        // 0.8.0 discards the jobs if these two differ.
        let success = ["last_success_ms", "jobs_success_ms"].map(|member| set(member, PreviewValue::Time));

        let mut previews = Vec::new();
        if self.is_failure() {
            // The run may be killed before its fold.
            previews.push(set(if is_reader { "reader_failure" } else { "writer_failure" }, PreviewValue::Entry));
        } else if self.result == Some(RunResult::Succeeded) && is_reader {
            previews.push(set("reader_success_ms", PreviewValue::Time));
            previews.extend(success.map(|it| Preview { unless: Some("has_writer"), ..it }));
        } else if self.result == Some(RunResult::Succeeded) {
            // `check --max-age` must not wait for the next fold.
            previews.push(set("has_writer", PreviewValue::Yes));
            previews.extend(success);
        } else if self.result == Some(RunResult::Released) && metadata::is_hold(&self.metadata) {
            previews.push(set("last_hold_ms", PreviewValue::Span));
        }
        previews
    }
}
